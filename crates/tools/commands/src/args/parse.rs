//! Parses the command line, and improves clap's errors for unknown arguments.

use std::ffi::{OsStr, OsString};
use std::io::Write;

use clap::Parser;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use ottla_server::Options as Configuration;
use strsim::levenshtein;

use super::{Args, Command};

const USAGE: i32 = 2;

/// Options that may also precede the subcommand. Each takes a value.
const GLOBAL_OPTIONS: [&str; 10] = [
    "-b",
    "--brokers",
    "--bootstrap-server",
    "-C",
    "--client-config",
    "--command-config",
    "--profile",
    "-o",
    "--output",
    "--timeout-ms",
];

/// Parses the command line, and exits the process on a usage error.
pub(crate) fn parse(words: Vec<OsString>) -> Args {
    let mut words = without_consumer(command_first(words));
    // Other CLIs have a `version` command.
    if let Some(first) = words.get_mut(1).filter(|first| *first == "version") {
        *first = "--version".into();
    }
    Args::try_parse_from(&words).unwrap_or_else(|error| exit_with_usage(error, &words))
}

/// The broker configuration that a command line specifies, or `None` if the command is not `ottla start`.
pub(crate) fn started_with(words: &[OsString]) -> Option<Configuration> {
    match Args::try_parse_from(words).ok()?.command {
        Command::Start(start) => Some(start.options()),
        _ => None,
    }
}

/// Rewrites `ottla -b HOST topic list` as `ottla topic -b HOST list`, so the subcommand parses the options.
fn command_first(mut words: Vec<OsString>) -> Vec<OsString> {
    let mut end = 1;
    while let Some(word) = words.get(end).and_then(|word| word.to_str()) {
        let joined = GLOBAL_OPTIONS.iter().any(|option| match option.strip_prefix("--") {
            Some(_) => word.strip_prefix(option).is_some_and(|rest| rest.starts_with('=')),
            None => word.len() > 2 && word.starts_with(option),
        });
        if joined {
            end += 1;
        } else if GLOBAL_OPTIONS.contains(&word) {
            end += 2;
        } else {
            break;
        }
    }
    // If no subcommand follows, leave the options in place for clap to reject.
    if words.get(end).is_some_and(|word| !word.as_encoded_bytes().starts_with(b"-")) {
        words.get_mut(1..=end).unwrap_or_default().rotate_right(1);
    }
    words
}

/// Rewrites `ottla consumer group`, the spelling of Confluent's CLI, as `ottla group`.
fn without_consumer(words: Vec<OsString>) -> Vec<OsString> {
    if words.get(1).is_none_or(|word| word != "consumer") {
        return words;
    }
    let mut rest = words.clone();
    rest.remove(1);
    rest = command_first(rest);
    match rest.get(1).and_then(|word| word.to_str()) {
        Some("group") => rest,
        None | Some("-h" | "--help") => {
            rest.insert(1, "group".into());
            rest
        }
        Some(_) => words,
    }
}

/// Prints a usage error with advice, and exits.
fn exit_with_usage(mut error: clap::Error, words: &[OsString]) -> ! {
    match error.kind() {
        // Print the help here: clap does not if `OTTLA_BROKERS` is set, which counts as an argument.
        ErrorKind::MissingSubcommand => {
            let help = words.iter().map(OsString::as_os_str).chain([OsStr::new("-h")]);
            if let Err(help) = Args::try_parse_from(help) {
                let _ = write!(std::io::stderr(), "{}", help.render());
            }
            std::process::exit(USAGE)
        }
        ErrorKind::UnknownArgument => {
            drop_distant_suggestion(&mut error);
            if words.get(1).is_some_and(|command| command == "start") {
                advise_settings(&mut error);
            }
            error.exit()
        }
        _ => error.exit(),
    }
}

fn text(error: &clap::Error, kind: ContextKind) -> Option<String> {
    match error.get(kind)? {
        ContextValue::String(text) => Some(text.clone()),
        _ => None,
    }
}

/// Removes clap's "similar argument" tip unless it corrects a typo. For `--port`, clap would suggest
/// `--format`, which formats disks.
fn drop_distant_suggestion(error: &mut clap::Error) {
    if let Some(given) = text(error, ContextKind::InvalidArg)
        && let Some(near) = text(error, ContextKind::SuggestedArg)
        && !is_typo(&given, &near)
    {
        error.remove(ContextKind::SuggestedArg);
    }
}

/// Whether `given` is a typo of `meant`: the edit distance is 1, or up to a third of `meant`'s length.
fn is_typo(given: &str, meant: &str) -> bool {
    let (given, meant) = (given.trim_start_matches('-'), meant.trim_start_matches('-'));
    levenshtein(given, meant) <= (meant.chars().count() / 3).max(1)
}

/// Explains how to pass a broker setting that was given as an option: `ottla start --num.partitions 3`.
fn advise_settings(error: &mut clap::Error) {
    let given = text(error, ContextKind::InvalidArg).unwrap_or_default();
    let key = given.trim_start_matches('-').split('=').next().unwrap_or_default();
    let key = key.replace(['-', '_'], ".");
    let tip = if ottla_config::Kind::Broker.find(&key).is_some() {
        format!("to set this broker setting, use '--set {key}=VALUE'")
    } else {
        "to set a broker setting, use '--set KEY=VALUE'".to_owned()
    };
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_for_every_command_may_stand_before_it() {
        for (line, want) in [
            ("ottla -b h:1 topic list", "ottla topic -b h:1 list"),
            ("ottla -bh:1 --output=json topic list", "ottla topic -bh:1 --output=json list"),
            ("ottla --timeout-ms 5 -o json health", "ottla health --timeout-ms 5 -o json"),
            ("ottla -C a.properties topic list", "ottla topic -C a.properties list"),
            ("ottla topic -b h:1 list", "ottla topic -b h:1 list"),
            ("ottla --help topic", "ottla --help topic"),
            ("ottla -b", "ottla -b"),
            ("ottla -b h:1", "ottla -b h:1"),
            ("ottla", "ottla"),
        ] {
            let words = command_first(line.split(' ').map(OsString::from).collect());
            let words: Vec<_> = words.iter().filter_map(|word| word.to_str()).collect();
            assert_eq!(words.join(" "), want);
        }
    }

    #[test]
    fn only_a_typo_gets_a_suggestion() {
        assert_eq!(levenshtein("kitten", "sitting"), 3);
        assert_eq!(levenshtein("", "abc"), 3);
        assert_eq!(levenshtein("abc", ""), 3);
        for (given, meant, near) in [
            ("--fromat", "--format", true),
            ("--confg", "--config", true),
            ("--jsn", "--json", true),
            ("--port", "--format", false),
            ("--format", "--port", false),
        ] {
            assert_eq!(is_typo(given, meant), near, "{given} {meant}");
        }
    }

    #[test]
    fn an_unknown_option_of_a_start_is_advised_well() {
        let advised = |line: &str| {
            let mut error = Args::try_parse_from(line.split(' ')).unwrap_err();
            drop_distant_suggestion(&mut error);
            advise_settings(&mut error);
            error.to_string()
        };
        let text = advised("ottla start --num-partitions 3");
        assert!(text.contains("--set num.partitions=VALUE"), "{text}");
        let text = advised("ottla start --pot 3");
        assert!(text.contains("'--port'") && !text.contains("--format"), "{text}");
        let text = advised("ottla start --flavour x");
        assert!(text.contains("--set KEY=VALUE"), "{text}");
    }
}
