//! `ottla profile`: manages named connection profiles.

mod paths;
mod warnings;

use std::path::PathBuf;
use std::time::Duration;

use serde_json::json;

use self::paths::{FILE_KEYS, with_absolute_paths};
use self::warnings::warn_of_ineffective;
use crate::client::{Access, Target};
use crate::failure::{Failure, Outcome, failed, print_error};
use crate::io::input::key_value;
use crate::io::output::{Format, Out};
use crate::profiles::{Profiles, Settings, bootstrap_servers};
use crate::properties::Properties;
use crate::shared::problems::first_failure;

pub(crate) const EXAMPLES: &str = "\
A profile is a client configuration file in $XDG_CONFIG_HOME/ottla/profiles (or
~/.config/ottla/profiles). The default profile applies to commands without -b, -C, --profile or
their environment variables. The kafka-* tools use no profile.

Examples:
  ottla profile create staging -b kafka.staging:9092
  ottla profile create prod -C client.properties
  ottla topic list --profile prod
  ottla profile use staging";

/// The endings of the settings that `describe` shows besides files. Any further setting may hold a secret.
const PUBLIC_KEYS: [&str; 12] = [
    ".servers",
    ".list",
    ".listener",
    ".protocol",
    ".mechanism",
    ".mechanisms",
    ".username",
    ".principal",
    ".type",
    ".algorithm",
    ".id",
    ".ms",
];

#[derive(Debug, clap::Args)]
pub(crate) struct ProfileArgs {
    /// Output format
    #[arg(short, long, global = true, value_enum, default_value_t, value_name = "FORMAT")]
    output: Format,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Create a profile
    Create(CreateArgs),
    /// List profiles
    List,
    /// Show a profile's settings, without secrets
    #[command(visible_alias = "print")]
    Describe {
        /// Profile name
        name: String,
    },
    /// Change settings of a profile
    Set {
        /// Profile name
        name: String,
        /// Client settings
        #[arg(value_name = "KEY=VALUE", value_parser = key_value, required_unless_present = "unset")]
        settings: Vec<(String, String)>,
        /// Setting to remove; may be repeated
        #[arg(long, value_name = "KEY")]
        unset: Vec<String>,
    },
    /// Make a profile the default
    Use {
        /// Profile name
        name: String,
    },
    /// Use no profile by default
    Clear,
    /// Delete a profile
    Delete {
        /// Profile name
        name: String,
    },
}

#[derive(Debug, clap::Args)]
struct CreateArgs {
    /// Profile name
    name: String,
    /// Bootstrap servers [default: bootstrap.servers from --client-config]
    #[arg(short, long, alias = "bootstrap-server", value_name = "HOST:PORT,...")]
    brokers: Option<String>,
    /// Client configuration file to copy, in Java or librdkafka format
    #[arg(short = 'C', long, value_name = "FILE")]
    client_config: Option<PathBuf>,
    /// Client setting; may be repeated
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = key_value)]
    settings: Vec<(String, String)>,
}

pub(crate) fn run(args: ProfileArgs) -> Outcome {
    let mut out = Out::new(args.output);
    execute(args.command, &Profiles::of_user()?, &mut out).and(out.flush())
}

fn execute(command: Command, profiles: &Profiles, out: &mut Out) -> Outcome {
    let (name, result, done) = match command {
        Command::List => return list(profiles, out),
        Command::Describe { name } => return describe(read(profiles, &name)?, out),
        Command::Clear => {
            profiles.set_default(None)?;
            return out
                .report(&json!({"profile": null}), || "No profile is the default.".to_owned());
        }
        Command::Create(args) => (args.name.clone(), create(args, profiles), "created"),
        Command::Set { name, settings, unset } => {
            (name.clone(), update(profiles, &name, settings, &unset), "updated")
        }
        Command::Use { name } => {
            if let Some(variable) = crate::shared::servers::overriding_variable(&name) {
                return Err(failed(format_args!(
                    "{variable} is set, and would override profile {name}; run `unset {variable}` first"
                )));
            }
            (name.clone(), profiles.set_default(Some(&name)), "is now the default")
        }
        Command::Delete { name } => (name.clone(), profiles.delete(&name), "deleted"),
    };
    result?;
    out.report(&json!({"profile": name}), || format!("Profile {name} {done}."))
}

fn read(profiles: &Profiles, name: &str) -> Outcome<Settings> {
    Ok(Properties::read(&profiles.find(name)?)?.into_iter().collect())
}

fn create(args: CreateArgs, profiles: &Profiles) -> Outcome {
    let name = &args.name;
    if profiles.path(name)?.exists() {
        return Err(failed(format_args!(
            "profile {name} already exists; change it with `ottla profile set`"
        )));
    }
    let copied = args.client_config.as_deref().map(Properties::read).transpose()?;
    let brokers = args.brokers.map(|list| ("bootstrap.servers".to_owned(), list));
    let all = copied.into_iter().flatten().chain(args.settings.clone()).chain(brokers);
    save(profiles, name, &all.map(with_absolute_paths).collect(), &args.settings)
}

fn update(
    profiles: &Profiles,
    name: &str,
    changes: Vec<(String, String)>,
    unset: &[String],
) -> Outcome {
    let mut settings = read(profiles, name)?;
    if let Some(key) = unset.iter().find(|key| !settings.contains_key(*key)) {
        return Err(Failure::NotFound(format!("profile {name} has no setting {key}")));
    }
    settings.retain(|key, _| !unset.contains(key));
    settings.extend(changes.iter().cloned().map(with_absolute_paths));
    save(profiles, name, &settings, &changes)
}

fn save(
    profiles: &Profiles,
    name: &str,
    settings: &Settings,
    typed: &[(String, String)],
) -> Outcome {
    let mut properties = Properties::default();
    properties.extend(settings.clone());
    warn_of_ineffective(name, &properties, typed);
    let servers = bootstrap_servers(&properties).ok_or_else(|| {
        Failure::Usage(format!("profile {name} needs bootstrap servers; pass -b HOST:PORT"))
    })?;
    if !servers.contains("${") {
        Target::parse(servers, Duration::ZERO).map_err(Failure::Usage)?;
    }
    // Only warn: a ticket, a provider's variable or a further setting may come later.
    if let Err(failure) = properties.resolved().and_then(|all| Access::new(&all).map_err(failed)) {
        print_error(format_args!("ottla: warning: profile {name} is not usable yet: {failure}"));
    }
    profiles.write(name, settings)
}

fn list(profiles: &Profiles, out: &mut Out) -> Outcome {
    let (default, mut rows, mut failures) = (profiles.default()?, Vec::new(), Vec::new());
    for name in profiles.names()? {
        let path = profiles.path(&name)?;
        let settings = Properties::read(&path).map_err(|failure| failures.push(failure)).ok();
        rows.push(json!({
            "profile": name,
            "default": default.as_ref() == Some(&name),
            "brokers": settings.as_ref().and_then(bootstrap_servers),
            "file": path.display().to_string(),
        }));
    }
    out.rows(&["profile", "default", "brokers", "file"], rows)?;
    first_failure(failures)
}

fn describe(settings: Settings, out: &mut Out) -> Outcome {
    let rows = settings.into_iter().map(|(key, value)| {
        let is_public = ends_with_any(&key, &FILE_KEYS) || ends_with_any(&key, &PUBLIC_KEYS);
        json!({"key": key, "value": if is_public { &value } else { "[hidden]" }})
    });
    out.rows(&["key", "value"], rows.collect())
}

fn ends_with_any(key: &str, endings: &[&str]) -> bool {
    endings.iter().any(|ending| key.ends_with(ending))
}
