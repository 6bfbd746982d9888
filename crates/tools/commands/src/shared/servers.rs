//! The options that select a cluster and the credentials for it.
//!
//! Flags override environment variables, which override the default profile. A profile's credentials go to other
//! servers than its own only if flags name both.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::builder::TypedValueParser;
use clap::parser::ValueSource;

use super::admin_listener::AdminTarget;
use crate::client::advice::{OTTLA, command_start};
use crate::client::{Access, Target};
use crate::failure::{Failure, Outcome, print_error};
use crate::profiles::{Profiles, bootstrap_servers};
use crate::properties::Properties;

const ADMIN_LISTENER: &str = "ottla.admin.listener";

/// The bootstrap servers and the client credentials.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Servers {
    /// Bootstrap servers [default: localhost:9092, or bootstrap.servers from --client-config]
    #[arg(
        short,
        long,
        global = true,
        env = "OTTLA_BROKERS",
        alias = "bootstrap-server",
        value_name = "HOST:PORT,...",
        value_parser = WithSource,
        help_heading = "Global options"
    )]
    brokers: Option<Given>,
    #[command(flatten)]
    client: ClientArgs,
}

/// The options that name a client configuration.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct ClientArgs {
    /// Client configuration file with authentication and TLS settings, in Java or librdkafka format
    #[arg(
        short = 'C',
        long,
        global = true,
        env = "OTTLA_CLIENT_CONFIG",
        alias = "command-config",
        value_name = "FILE",
        value_parser = WithSource,
        help_heading = "Global options"
    )]
    client_config: Option<Given>,
    /// Connection profile; see `ottla profile`
    #[arg(
        long,
        global = true,
        env = "OTTLA_PROFILE",
        value_name = "NAME",
        value_parser = WithSource,
        help_heading = "Global options"
    )]
    profile: Option<Given>,
}

/// The options that apply.
#[derive(Debug, Clone, Default)]
pub(crate) struct Selection {
    /// The address that overrides the one in the file.
    pub(crate) address: Option<String>,
    /// The client configuration.
    pub(crate) file: Option<PathBuf>,
    /// The profile that the file belongs to.
    profile: Option<String>,
    is_profile_flag: bool,
    /// Whether `address` comes from the environment, although a flag names `file`.
    is_variable_beside_file: bool,
    /// The option that names `file`, if that is not the global one.
    pub(crate) file_option: Option<&'static str>,
}

/// An option's value, from a flag or from the environment.
#[derive(Debug, Clone)]
struct Given {
    value: OsString,
    is_flag: bool,
}

/// Parses an option into a [`Given`].
#[derive(Clone)]
struct WithSource;

impl Servers {
    pub(crate) fn select(&self) -> Outcome<Selection> {
        let selection = self.client.select_with(self.brokers.as_ref())?;
        OTTLA.select(&selection.options());
        Ok(selection)
    }
}

impl ClientArgs {
    pub(crate) fn select(&self) -> Outcome<Selection> {
        self.select_with(None)
    }

    fn select_with(&self, address: Option<&Given>) -> Outcome<Selection> {
        if self.client_config.as_ref().is_some_and(|file| file.is_flag && file.value.is_empty()) {
            return Err(Failure::Usage(
                "--client-config is empty, so it selects no cluster; name a file, or omit the option".to_owned(),
            ));
        }
        let file = self.client_config.as_ref().filter(|file| !file.value.is_empty());
        let name = self.profile_name(address, file)?;
        Ok(Selection {
            address: address.filter(|given| given.is_flag || name.is_none()).map(Given::text),
            file: match &name {
                Some(name) => Some(Profiles::of_user()?.find(name)?),
                None => file.map(|file| PathBuf::from(&file.value)),
            },
            profile: name,
            is_profile_flag: is_flag(self.profile.as_ref()),
            is_variable_beside_file: address.is_some_and(|given| !given.is_flag) && is_flag(file),
            file_option: None,
        })
    }

    /// The profile that applies beside the given address and client configuration.
    fn profile_name(
        &self,
        address: Option<&Given>,
        file: Option<&Given>,
    ) -> Outcome<Option<String>> {
        let is_direct = address.is_some() || file.is_some();
        // An empty flag stays an error: it is usually a script's unset variable.
        let profile =
            self.profile.as_ref().filter(|name| name.is_flag || names_connection(&name.text()));
        let Some(profile) = profile else {
            if is_direct {
                return Ok(None);
            }
            return Profiles::of_user().map_or(Ok(None), |all| all.default());
        };
        if profile.is_flag && is_flag(file) {
            return Err(Failure::Usage(
                "--profile cannot be combined with --client-config".to_owned(),
            ));
        }
        if profile.is_flag || !is_direct {
            return Ok(Some(profile.text()));
        }
        // The profile comes from the environment, so a flag overrides it.
        if is_flag(address) || is_flag(file) {
            return Ok(None);
        }
        Err(Failure::Usage(
            "OTTLA_PROFILE is set together with OTTLA_BROKERS or OTTLA_CLIENT_CONFIG; \
             unset one, or pass --profile"
                .to_owned(),
        ))
    }
}

/// Returns a variable that selects another cluster than the profile `name` while that is the default.
pub(crate) fn overriding_variable(name: &str) -> Option<&'static str> {
    let overrides = |variable: &&str| {
        let value = std::env::var_os(variable).unwrap_or_default();
        let value = value.to_string_lossy();
        if *variable == "OTTLA_PROFILE" {
            return names_connection(&value) && value != name;
        }
        !value.is_empty()
    };
    ["OTTLA_BROKERS", "OTTLA_CLIENT_CONFIG", "OTTLA_PROFILE"].into_iter().find(overrides)
}

fn is_flag(option: Option<&Given>) -> bool {
    option.is_some_and(|given| given.is_flag)
}

/// Returns a connection setting that exists only with a prefix, as in a file of MirrorMaker 2.
fn ignored_prefixed_key(settings: &Properties) -> Option<String> {
    let keys: Vec<_> = settings.clone().into_iter().map(|(key, _)| key).collect();
    for name in ["security.protocol", "bootstrap.servers"] {
        let suffix = format!(".{name}");
        if settings.get(name).is_none()
            && let Some(key) = keys.iter().find(|key| key.ends_with(&suffix))
        {
            return Some(key.clone());
        }
    }
    None
}

/// Whether a value of `OTTLA_PROFILE` means a connection profile. The Compose files take it as Cargo's profile.
fn names_connection(value: &str) -> bool {
    match value {
        "" => false,
        "release" | "optimized" => Profiles::of_user().is_ok_and(|all| all.find(value).is_ok()),
        _ => true,
    }
}

impl Selection {
    pub(crate) fn settings(&self) -> Outcome<Properties> {
        self.file.as_deref().map(Properties::read).transpose()?.unwrap_or_default().resolved()
    }

    /// Makes a child process of this program select the same cluster. It inherits the variables and the default.
    pub(crate) fn pass_to(&self, child: &mut std::process::Command) {
        child.args(self.address.iter().flat_map(|address| ["-b", address]));
        match (&self.profile, &self.file) {
            (Some(name), _) if self.is_profile_flag => child.args(["--profile", name]),
            (None, Some(file)) => child.arg("-C").arg(file),
            _ => child,
        };
    }

    /// Returns a command for the user to paste, which selects this cluster whatever the default profile is by then.
    pub(crate) fn command(&self, words: &str) -> String {
        format!("{} {words}", command_start(&self.options()))
    }

    fn options(&self) -> Vec<(&'static str, String)> {
        let mut options = Vec::from_iter(self.address.iter().map(|it| ("-b", it.clone())));
        match (&self.profile, &self.file) {
            (Some(name), _) => options.push(("--profile", name.clone())),
            (None, Some(file)) => options.push(("-C", file.display().to_string())),
            (None, None) => {}
        }
        options
    }

    pub(crate) fn target(&self, timeout: Duration) -> Outcome<Target> {
        self.target_with(&self.settings()?, timeout)
    }

    pub(crate) fn target_with(&self, settings: &Properties, timeout: Duration) -> Outcome<Target> {
        if let (Some(path), Some(key)) = (&self.file, ignored_prefixed_key(settings)) {
            print_error(format_args!(
                "ottla: warning: {}: {key} and the other settings with a prefix have no effect; copy one cluster's \
                 settings to a file of their own, without the prefix",
                path.display()
            ));
        }
        let brokers = self.address.as_deref().or(bootstrap_servers(settings));
        let brokers = self.or_local(brokers, "bootstrap.servers", "localhost:9092")?;
        let mut target = Target::parse(brokers, timeout).map_err(Failure::Usage)?;
        if self.is_variable_beside_file
            && let Some(own) = bootstrap_servers(settings).filter(|own| *own != brokers)
        {
            target.overridden =
                Target::parse(own, timeout).map(|it| it.brokers).unwrap_or_default();
        }
        if self.file_option.is_none() {
            let mut options = vec![("--bootstrap-server", brokers.to_owned())];
            options
                .extend(self.file.iter().map(|it| ("--command-config", it.display().to_string())));
            OTTLA.select_for_kafka_tools(&options);
        }
        let access = Access::new(settings).map_err(|error| {
            match self.file.as_deref().map(Path::display) {
                Some(path) => Failure::Failed(format!("{path}: {error}")),
                None => Failure::Failed(error),
            }
        })?;
        Ok(target.with_access(access.with_config_option(self.file_option)))
    }

    /// The admin listener to use, which is the `named` one, the profile's, or without a profile the `local` one.
    /// It has the client configuration to log in with, unless the listener is foreign to the profile.
    pub(crate) fn admin_listener(
        &self,
        named: Option<&str>,
        local: &str,
    ) -> Outcome<AdminTarget<'_>> {
        if self.profile.is_none() {
            let address = named.unwrap_or(local).to_owned();
            return Ok(AdminTarget {
                address,
                is_named: named.is_some(),
                settings: self.file.as_deref(),
            });
        }
        let settings = self.settings()?;
        let own = settings.first(&[ADMIN_LISTENER]);
        let address = self.or_local(named.or(own), ADMIN_LISTENER, local)?;
        let is_trusted = own == Some(address) || self.is_profile_flag;
        let file = if is_trusted { self.file.as_deref() } else { None };
        Ok(AdminTarget { address: address.to_owned(), is_named: true, settings: file })
    }

    /// Falls back to the `local` address, except for a profile, which may stand for another cluster.
    fn or_local<'a>(
        &self,
        address: Option<&'a str>,
        key: &str,
        local: &'a str,
    ) -> Outcome<&'a str> {
        match (address, &self.profile) {
            (None, Some(name)) => Err(Failure::Failed(format!(
                "profile {name} has no {key}; run `ottla profile set {name} {key}=HOST:PORT`"
            ))),
            _ => Ok(address.unwrap_or(local)),
        }
    }
}

impl Given {
    fn text(&self) -> String {
        self.value.to_string_lossy().into_owned()
    }
}

impl TypedValueParser for WithSource {
    type Value = Given;

    fn parse_ref(
        &self,
        command: &clap::Command,
        arg: Option<&clap::Arg>,
        value: &OsStr,
    ) -> Result<Given, clap::Error> {
        self.parse_ref_(command, arg, value, ValueSource::CommandLine)
    }

    fn parse_ref_(
        &self,
        _: &clap::Command,
        _: Option<&clap::Arg>,
        value: &OsStr,
        source: ValueSource,
    ) -> Result<Given, clap::Error> {
        Ok(Given { value: value.to_owned(), is_flag: source == ValueSource::CommandLine })
    }
}
