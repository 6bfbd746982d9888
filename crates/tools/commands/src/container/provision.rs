//! `ottla container provision`: runs the commands of the Helm chart's hook, in an image that may have no shell.

use std::collections::BTreeSet;
use std::net::ToSocketAddrs;
use std::process::{Command, Stdio};
use std::time::Duration;

use clap::Parser;

use crate::args::Command as Parsed;
use crate::client::text::shell_word;
use crate::failure::{Failure, Outcome, failed, print_error};
use crate::io::input::key_value;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

pub(super) const EXAMPLES: &str = r#"The command first checks the options of all commands, and whether one would delete existing records
or lock a user out. Such a command needs --replaces with the current value. It stops at the first
command that fails.

Example:
  ottla container provision '["topic","create","orders","--if-not-exists"]' '["acl","add","shop","write","topic","orders"]'"#;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// First wait until this host name has that many addresses; may be repeated
    #[arg(long = "wait-for", value_name = "HOST=COUNT", value_parser = parse_rollout)]
    rollouts: Vec<Rollout>,
    /// Make the checks that precede the first command, and list the commands without running them
    #[arg(long)]
    dry_run: bool,
    /// The arguments of each command, as a JSON array of strings
    #[arg(value_name = "ARGUMENTS", required = true)]
    commands: Vec<String>,
}

/// A command to run.
struct Line {
    words: Vec<String>,
    command: Parsed,
}

/// A headless Service that selects the ready pods of one revision.
#[derive(Debug, Clone)]
struct Rollout {
    host: String,
    pods: usize,
}

pub(super) fn run(args: &Args) -> Outcome {
    let commands: Vec<_> =
        args.commands.iter().map(|it| parse_command(it)).collect::<Outcome<_>>()?;
    args.rollouts.iter().for_each(Rollout::wait);
    let program = std::env::current_exe()
        .map_err(|error| failed(format_args!("failed to find the ottla executable: {error}")))?;
    check_all(&commands, args.dry_run)?;
    if args.dry_run {
        for line in &commands {
            print_error(format_args!("Would run: {}", command_line(&line.words)));
        }
        return Ok(());
    }
    for (done, command) in commands.iter().enumerate() {
        let (words, line) = (&command.words, command_line(&command.words));
        print_error(format_args!("$ {line}"));
        command.check(&command.losses()?, done)?;
        let status = Command::new(&program).args(words).stdin(Stdio::null()).status();
        let status =
            status.map_err(|error| failed(format_args!("failed to start `{line}`: {error}")))?;
        if !status.success() {
            return Err(failed(format_args!(
                "`{line}` failed ({status}), after {done} of {} commands had succeeded; correct the cause above, \
                 and run all commands again",
                commands.len()
            )));
        }
    }
    Ok(())
}

/// Plans the lines that do not depend on earlier ones. Each line is planned again before it runs.
fn check_all(lines: &[Line], is_dry_run: bool) -> Outcome {
    let mut has_changed_acls = false;
    for line in lines {
        let is_acl = matches!(line.command, Parsed::Acl(_));
        if is_acl && has_changed_acls {
            continue;
        }
        has_changed_acls |= is_acl;
        match line.losses() {
            Ok(losses) => line.check(&losses, 0)?,
            Err(failure @ Failure::Usage(_)) => return Err(failure),
            Err(failure @ (Failure::Unreachable(_) | Failure::Access(_))) if is_dry_run => {
                return Err(failure);
            }
            // An earlier command may remove the cause of a failure, such as a missing ACL.
            Err(failure) if is_dry_run => {
                print_error(format_args!(
                    "ottla: `{}` is not planned yet: {failure}",
                    command_line(&line.words)
                ));
            }
            Err(_) => {}
        }
    }
    Ok(())
}

impl Line {
    fn losses(&self) -> Outcome<Vec<String>> {
        match &self.command {
            Parsed::Topic(args) => args.unattended_losses(),
            Parsed::Config(args) => args.unattended_losses(),
            Parsed::Acl(args) => args.unattended_losses(),
            _ => Ok(Vec::new()),
        }
    }

    /// Fails if there are `losses`. `done` commands have run before.
    fn check(&self, losses: &[String], done: usize) -> Outcome {
        if losses.is_empty() {
            return Ok(());
        }
        Err(failed(format_args!(
            "provisioning stopped after {done} command(s), because `{}` needs consent: {}",
            command_line(&self.words),
            losses.join("; ")
        )))
    }
}

impl Rollout {
    fn wait(&self) {
        let mut reported = None;
        loop {
            // The name does not exist while no pod is ready.
            let addresses = (self.host.as_str(), 0).to_socket_addrs().unwrap_or_default();
            let ready = BTreeSet::from_iter(addresses).len();
            if ready >= self.pods {
                return;
            }
            if reported.replace(ready) != Some(ready) {
                print_error(format_args!(
                    "ottla: waiting for the rollout: {} has {ready} of {} ready pods",
                    self.host, self.pods
                ));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

fn parse_rollout(text: &str) -> Result<Rollout, String> {
    let (host, count) = key_value(text)?;
    let pods = count.parse().map_err(|_| format!("{count} is not a number of addresses"))?;
    Ok(Rollout { host, pods })
}

fn parse_command(json: &str) -> Outcome<Line> {
    let words: Vec<String> = serde_json::from_str(json).map_err(|error| {
        Failure::Usage(format!("{json} is not a JSON array of strings: {error}"))
    })?;
    let line = std::iter::once("ottla").chain(words.iter().map(String::as_str));
    let invalid = |cause: String| {
        let line = command_line(&words);
        Failure::Usage(format!("no command was run, because `{line}` is invalid: {cause}"))
    };
    if words.iter().any(|word| word == "--allow-loss") {
        let cause = "--allow-loss would also accept the losses of later runs; use --replaces";
        return Err(invalid(cause.to_owned()));
    }
    let parsed = crate::args::Args::try_parse_from(line);
    let command = parsed.map_err(|error| invalid(cause_in_one_line(&error)))?.command;
    Ok(Line { words, command })
}

/// The first paragraph of the error. The others are the usage and a hint to `--help`.
fn cause_in_one_line(error: &clap::Error) -> String {
    let text = error.to_string();
    let lines = text.trim_start_matches("error: ").lines();
    let paragraph: Vec<&str> = lines.map(str::trim).take_while(|line| !line.is_empty()).collect();
    paragraph.join(" ")
}

fn command_line(words: &[String]) -> String {
    let quote = |word: &String| match word.split_once('=') {
        Some((key, _)) if is_secret_key(key) => format!("{}=HIDDEN", shell_word(key)),
        _ => shell_word(word).into_owned(),
    };
    let quoted: Vec<_> = words.iter().map(quote).collect();
    format!("ottla {}", quoted.join(" "))
}

/// Whether a setting may hold a secret, which the Job's log must not show.
fn is_secret_key(key: &str) -> bool {
    ["password", "secret", "jaas", "keystore.key", "access.key"]
        .iter()
        .any(|part| key.contains(part))
}
