//! `ottla user`: manages SCRAM users (KIP-554). Only the salted hash of a password is sent to the cluster.

use std::io::{self, IsTerminal, Read, Write};
use std::path::{Path, PathBuf};

use ottla_security::sasl::{Hash, Mechanism};
use ottla_security::{Operation, Secret};
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use serde_json::json;

use crate::client::Cluster;
use crate::client::admin::credentials::UserCredentials;
use crate::client::admin::plan::Change;
use crate::client::admin::validate;
use crate::client::advice::{OTTLA, operands};
use crate::client::text::escape;
use crate::failure::{Failure, Outcome, file_error, print_error};
use crate::io::input::Lines;
use crate::io::output::Out;
use crate::scram::{ITERATIONS, ITERATIONS_MAX, credential, parse_mechanism, stable_credential};
use crate::shared::common::{Common, with_cluster};
use crate::shared::consent::Consent;

const EXAMPLES: &str = "On a terminal, the command prompts for the password; otherwise it reads the first line of standard
input. The password is never an argument, because other local users could read it.

Examples:
  ottla user list
  ottla user add alice
  ottla user add alice --password-file /run/secrets/alice
  openssl rand -hex 16 | tee alice.password | ottla user add alice
  ottla user remove alice

Clients authenticate with sasl.mechanism=SCRAM-SHA-512 or SCRAM-SHA-256. Grant permissions with
`ottla acl`. If another credential of the user stays valid, such as a PLAIN password or a delegation
token, `add` warns, and `remove` exits with 1 after it has deleted the SCRAM credentials.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct UserArgs {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List users and their SCRAM mechanisms
    List,
    /// Add a user or change a password
    Add(AddArgs),
    /// Remove a user and close its connections; the user's ACLs are kept
    Remove(RemoveArgs),
}

#[derive(Debug, clap::Args)]
struct RemoveArgs {
    /// User name
    #[arg(value_name = "NAME")]
    user: String,
    /// Remove the user even if nodes authenticate to each other as that user
    #[arg(long)]
    allow_node_user: bool,
    #[command(flatten)]
    consent: Consent,
    /// Check the removal without making it
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, clap::Args)]
struct AddArgs {
    /// User name
    #[arg(value_name = "NAME")]
    user: String,
    /// Read the password from the first line of this file
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// SASL mechanism: SCRAM-SHA-256 or SCRAM-SHA-512; may be repeated [default: both]
    #[arg(short, long = "mechanism", value_name = "MECHANISM", value_parser = parse_mechanism)]
    mechanisms: Vec<Hash>,
    /// SCRAM iteration count; higher values resist brute-force attacks better but slow down
    /// authentication
    #[arg(
        short,
        long,
        value_name = "COUNT",
        default_value_t = ITERATIONS,
        value_parser = clap::value_parser!(i32).range(i64::from(ITERATIONS)..=i64::from(ITERATIONS_MAX))
    )]
    iterations: i32,
    /// Derive the salt from the cluster ID and the user, so that setting the same password again
    /// stores the same credential
    #[arg(long)]
    stable_salt: bool,
    /// Check the change without making it; reads no password
    #[arg(long)]
    dry_run: bool,
}

pub(crate) fn run(args: &UserArgs) -> Outcome {
    // Read the password before connecting, because the user may take a long time to type it.
    let password = match &args.command {
        Command::Add(add) if !add.dry_run => Some(password(add)?),
        _ => None,
    };
    with_cluster(&args.common, async |cluster, out| match &args.command {
        Command::List => list(cluster, out).await,
        Command::Add(add) => {
            let password = password.unwrap_or_else(|| Secret::from(""));
            set(add, &password, cluster, out).await
        }
        Command::Remove(args) => remove(args, cluster, out).await,
    })
}

async fn list(cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let mut rows = Vec::new();
    for (user, credentials) in cluster.describe_user_scram_credentials(None).await? {
        for credential in credentials {
            rows.push(json!({
                "user": user,
                "mechanism": credential.name(),
                "iterations": credential.iterations,
            }));
        }
    }
    out.rows(&["user", "mechanism", "iterations"], rows)
}

async fn set(add: &AddArgs, password: &Secret, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    if let Err(error) = validate::user(&add.user)
        && cluster.describe_user_scram_credentials(Some(&add.user)).await?.is_empty()
    {
        return Err(Failure::Usage(error));
    }
    let hashes = match add.mechanisms.as_slice() {
        [] => &[Hash::Sha256, Hash::Sha512],
        some => some,
    };
    let before = cluster.find_credentials(&add.user).await;
    if add.dry_run {
        warn(&before, hashes);
        let change = if before.has_scram() { "get a new password" } else { "be added" };
        return preview(&add.user, change, cluster, out).await;
    }
    // Send one request per mechanism: a request must not name a user twice.
    for (done, hash) in hashes.iter().enumerate() {
        let made = if add.stable_salt {
            let cluster_id = cluster.id.as_deref().unwrap_or_default();
            stable_credential(cluster_id, &add.user, *hash, password, add.iterations)
        } else {
            credential(&add.user, *hash, password, add.iterations)
        };
        let result = cluster.alter_user_scram_credentials(&add.user, vec![made], Vec::new()).await;
        result.inspect_err(|_| report_partial("set", hashes.iter().take(done)))?;
    }
    warn(&before, hashes);
    let names: Vec<_> = hashes.iter().map(|hash| Mechanism::Scram(*hash).name()).collect();
    out.report(&json!({"user": add.user, "mechanisms": names}), || {
        let note = if before.has_scram() { " Existing connections stay open." } else { "" };
        format!("User {} can authenticate with {}.{note}", escape(&add.user), names.join(" and "))
    })
}

async fn preview(user: &str, change: &str, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    cluster.require_on_cluster(Operation::Alter).await?;
    let text = || format!("User {} would {change}.", escape(user));
    out.report(&json!({"user": user, "dry_run": true}), text)
}

/// Names the credentials that a failed command has already changed.
fn report_partial<'a>(change: &str, done: impl Iterator<Item = &'a Hash>) {
    for name in done.map(|hash| Mechanism::Scram(*hash).name()) {
        print_error(format_args!(
            "ottla: the {name} credential was {change}; repeat the command for the other mechanism"
        ));
    }
}

/// Prints what stays valid after the `changed` credentials were set or deleted.
fn warn(before: &UserCredentials, changed: &[Hash]) {
    for warning in before.warnings(changed) {
        print_error(format_args!("ottla: warning: {warning}"));
    }
}

async fn remove(args: &RemoveArgs, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let user = args.user.as_str();
    let found = cluster.describe_user_scram_credentials(Some(user)).await?;
    let mut hashes: Vec<_> =
        found.iter().flat_map(|(_, all)| all).filter_map(|credential| credential.hash).collect();
    // Users who remove themselves lose their connection with its credential, so that one goes last.
    hashes.sort_by_key(|hash| Some(*hash) == cluster.target.access.scram_hash());
    let before = cluster.find_credentials(user).await;
    if hashes.is_empty() && !before.has_other_login() {
        warn(&before, &hashes);
        let text = format!("user {user} does not exist; run `{OTTLA} user list` to list users");
        return Err(Failure::NotFound(text));
    }
    if let Some(risk) = before.removal_risk().filter(|_| !args.allow_node_user) {
        return Err(Failure::Failed(risk));
    }
    let caller = cluster.target.access.scram_user();
    args.consent.check(cluster, &[Change::RemoveUser { user, caller }]).await?;
    if args.dry_run {
        warn(&before, &hashes);
        return preview(user, "be removed", cluster, out).await;
    }
    for (done, hash) in hashes.iter().enumerate() {
        let result = cluster.alter_user_scram_credentials(user, Vec::new(), vec![*hash]).await;
        result.inspect_err(|_| report_partial("deleted", hashes.iter().take(done)))?;
    }
    warn(&before, &hashes);
    if before.has_other_login() {
        return Err(Failure::Failed(format!(
            "user {user} has no SCRAM credential left, but can still log in; follow the warnings above"
        )));
    }
    out.report(&json!({"user": user}), || {
        format!(
            "Removed user {}. Ottla closes its connections at their next request. Its ACLs are kept; see \
             `{OTTLA} acl list {}`",
            escape(user),
            operands(&[user])
        )
    })
}

/// Reads the password from a file, the terminal or standard input.
fn password(add: &AddArgs) -> Outcome<Secret> {
    let stdin = io::stdin();
    let password = match &add.password_file {
        Some(path) => {
            let file = std::fs::File::open(path).map_err(|error| file_error(path, &error))?;
            first_line(file, path)?
        }
        None if stdin.is_terminal() => {
            let password = prompt(&format!("Password for {}: ", add.user))?;
            if !password.is(prompt("Confirm password: ")?.reveal()) {
                return Err(Failure::Failed("the passwords do not match".to_owned()));
            }
            password
        }
        None => first_line(stdin, Path::new("standard input"))?,
    };
    match password.reveal().trim_ascii() {
        [] => Err(Failure::Failed("the password is empty".to_owned())),
        _ => Ok(password),
    }
}

fn first_line(input: impl Read + Send + 'static, name: &Path) -> Outcome<Secret> {
    let failed = |why: &str| Failure::Failed(format!("{}: {why}", name.display()));
    let mut lines = Lines::named(input, name.display().to_string());
    let line = lines.next()?.ok_or_else(|| failed("no password found"))?;
    let password = ottla_config::text::decode(line.text).map_err(|why| failed(&why))?;
    Ok(password.as_str().into())
}

/// Prompts for a password. Echo is disabled before the prompt appears, so fast typing stays hidden.
fn prompt(label: &str) -> Outcome<Secret> {
    let failed =
        |error: io::Error| Failure::Failed(format!("failed to read from the terminal: {error}"));
    let stdin = io::stdin();
    let usual = tcgetattr(&stdin).map_err(|error| failed(error.into()))?;
    let mut silent = usual.clone();
    silent.local_modes.remove(LocalModes::ECHO);
    tcsetattr(&stdin, OptionalActions::Drain, &silent).map_err(|error| failed(error.into()))?;
    let mut line = String::new();
    let read = write!(io::stderr(), "{label}").and_then(|()| stdin.read_line(&mut line));
    let restored = tcsetattr(&stdin, OptionalActions::Now, &usual);
    let _ = writeln!(io::stderr());
    read.map_err(failed)?;
    restored.map_err(|error| failed(error.into()))?;
    Ok(line.trim_end_matches(['\r', '\n']).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_the_first_line() {
        let name = Path::new("f");
        for (input, want) in [("a b \n", "a b "), ("a\r\nc\n", "a"), ("\u{feff}a", "a"), ("\n", "")]
        {
            assert!(first_line(input.as_bytes(), name).unwrap().is(want.as_bytes()), "{input:?}");
        }
        for input in [&b""[..], b"secr\xe9t", b"a\0b\0", b"\xff\xfea\0b"] {
            let error = first_line(input, name).err().unwrap().to_string();
            assert!(error.starts_with("f: "), "{error}");
        }
    }
}
