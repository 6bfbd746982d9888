//! Parses options as Kafka's tools do: `--name value`, `--name=value`, and unambiguous prefixes of names.

use std::cell::OnceCell;
use std::str::FromStr;

use super::join_with;
use crate::failure::{Failure, Outcome};
use crate::properties::Properties;

/// Whether an option takes a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Arity {
    /// No value.
    Flag,
    /// One value; the option may be repeated.
    Value,
    /// An optional value.
    Optional,
}

/// An option's name and help text.
pub(super) type OptionHelp = (&'static str, &'static str);

/// The connection option that nearly all tools share.
pub(super) const BOOTSTRAP_SERVER: OptionHelp =
    ("bootstrap-server", "The bootstrap servers: HOST1:PORT1,HOST2:PORT2");
/// The name that some tools had for `--bootstrap-server` before Kafka 4.0.
pub(super) const BROKER_LIST: OptionHelp = ("broker-list", "Deprecated: use --bootstrap-server");
/// The option of the tools that can connect directly to controllers, even if no broker is running (KIP-919).
pub(super) const BOOTSTRAP_CONTROLLER: OptionHelp =
    ("bootstrap-controller", "The controllers to connect to instead of brokers");
/// The client configuration option that nearly all tools share.
pub(super) const COMMAND_CONFIG: OptionHelp = ("command-config", "A file of client properties");

#[derive(Debug)]
pub(crate) struct Spec {
    /// The tool's one-line description.
    pub(super) about: &'static str,
    pub(super) flags: &'static [OptionHelp],
    pub(super) values: &'static [OptionHelp],
    pub(super) optional: &'static [OptionHelp],
}

/// The column where descriptions start in `--help`.
const HELP_COLUMN: usize = 34;
const WIDTH: usize = 100;

#[derive(Debug, Default)]
pub(super) struct Options {
    given: Vec<(&'static str, Option<String>)>,
    /// The positional arguments.
    pub(super) words: Vec<String>,
    /// The client properties, loaded on first use.
    pub(super) client: OnceCell<Properties>,
}

impl Spec {
    /// Every option's name, help text and arity.
    pub(super) fn words(&self) -> impl Iterator<Item = (OptionHelp, Arity)> {
        let with =
            |words: &'static [OptionHelp], arity| words.iter().map(move |word| (*word, arity));
        with(self.flags, Arity::Flag)
            .chain(with(self.values, Arity::Value))
            .chain(with(self.optional, Arity::Optional))
            .chain([
                (("help", "Print this help"), Arity::Flag),
                (("version", "Print the version"), Arity::Flag),
            ])
    }

    fn all(&self) -> impl Iterator<Item = (&'static str, Arity)> {
        self.words().map(|((name, _), arity)| (name, arity))
    }

    /// Each accepted form of an option, and the subcommands that the usage line lists in braces.
    pub(crate) fn syntax(&self) -> Vec<String> {
        let listed = self.about.split(['{', '}']).nth(1).unwrap_or_default();
        let mut forms: Vec<_> =
            listed.split_terminator(',').map(|name| format!("command {}", name.trim())).collect();
        for (name, arity) in self.all() {
            forms.extend((arity != Arity::Value).then(|| format!("--{name}")));
            forms.extend((arity != Arity::Flag).then(|| format!("--{name} VALUE")));
        }
        forms
    }

    /// Finds an option by its name or an unambiguous prefix.
    fn find(&self, name: &str) -> Result<(&'static str, Arity), String> {
        if let Some(exact) = self.all().find(|(known, _)| *known == name) {
            return Ok(exact);
        }
        let mut beginning = self.all().filter(|(known, _)| known.starts_with(name));
        match (beginning.next(), beginning.next()) {
            (Some(one), None) => Ok(one),
            (None, _) if name == "zookeeper" => Err(format!(
                "{name} is not a recognized option, so nothing was done; run this command with \
                 --bootstrap-server HOST:PORT after the broker has started"
            )),
            (None, _) => Err(format!("{name} is not a recognized option")),
            (Some(_), Some(_)) => Err(format!("{name} is not a unique option")),
        }
    }

    /// Renders the `--help` text.
    pub(super) fn help(&self) -> String {
        let mut options: Vec<_> = self.words().collect();
        options.sort_unstable_by_key(|((name, _), _)| *name);
        let line = |((name, words), arity)| {
            let option = match arity {
                Arity::Flag => format!("  --{name}"),
                Arity::Value => format!("  --{name} <value>"),
                Arity::Optional => format!("  --{name} [value]"),
            };
            help_entry(option, words)
        };
        let lines = join_with(options.into_iter().map(line), "\n");
        format!("{}\nOptions, as in Apache Kafka:\n{lines}", self.about)
    }
}

/// Formats an option with its description beside it, or below it if the option is too long.
fn help_entry(mut text: String, words: &str) -> String {
    if text.len() + 2 > HELP_COLUMN {
        text.push('\n');
    }
    let mut column = text.rsplit('\n').next().unwrap_or_default().len();
    for word in words.split(' ') {
        if column > HELP_COLUMN && column + 1 + word.len() > WIDTH {
            text.push('\n');
            column = 0;
        }
        let space = if column < HELP_COLUMN { HELP_COLUMN - column } else { 1 };
        text.push_str(&" ".repeat(space));
        text.push_str(word);
        column += space + word.len();
    }
    text
}

/// Replaces short option names with their long names.
pub(super) fn long_names(arguments: &[String], short: &[(&str, &str)]) -> Vec<String> {
    let long = |word: &String| {
        let known = short.iter().find(|(short, _)| word == short);
        known.map_or_else(|| word.clone(), |(_, long)| (*long).to_owned())
    };
    arguments.iter().map(long).collect()
}

impl Options {
    pub(super) fn parse(spec: &Spec, arguments: &[String]) -> Result<Self, String> {
        let mut options = Self::default();
        let mut rest = arguments.iter().peekable();
        while let Some(argument) = rest.next() {
            if argument == "--" {
                options.words.extend(rest.cloned());
                break;
            }
            // Kafka's parser also accepts long names with a single hyphen.
            let name = argument.strip_prefix("--").or_else(|| argument.strip_prefix('-'));
            let Some(name) = name.filter(|name| !name.is_empty()) else {
                options.words.push(argument.clone());
                continue;
            };
            let (name, inline) = match name.split_once('=') {
                Some((name, value)) => (name, Some(value.to_owned())),
                None => (name, None),
            };
            let (name, arity) = spec.find(name)?;
            let value = match arity {
                Arity::Flag => None,
                Arity::Value => {
                    let value = inline.or_else(|| rest.next().cloned());
                    Some(value.ok_or_else(|| format!("Option {name} requires an argument"))?)
                }
                Arity::Optional => {
                    inline.or_else(|| rest.next_if(|next| !next.starts_with('-')).cloned())
                }
            };
            let name = if name == BROKER_LIST.0 && spec.values.contains(&BROKER_LIST) {
                BOOTSTRAP_SERVER.0
            } else {
                name
            };
            options.given.push((name, value));
        }
        Ok(options)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.given.iter().any(|(given, _)| *given == name)
    }

    /// Kafka's error message for the first of these required options that is absent.
    pub(super) fn missing(&self, required: &[&str]) -> Option<String> {
        let name = required.iter().find(|name| !self.has(name))?;
        Some(format!("Missing required argument \"[{name}]\""))
    }

    /// The last value of an option.
    pub(super) fn value(&self, name: &str) -> Option<&str> {
        self.values(name).last().copied()
    }

    /// Like [`Self::value`], but an absent option is an error, worded as in Kafka's argparse4j-based tools.
    pub(super) fn required(&self, name: &str) -> Outcome<&str> {
        self.value(name).ok_or_else(|| Failure::Usage(format!("argument --{name} is required")))
    }

    /// All values of an option, in command-line order.
    pub(super) fn values(&self, name: &str) -> Vec<&str> {
        let of_name = self.given.iter().filter(|(given, _)| *given == name);
        of_name.filter_map(|(_, value)| value.as_deref()).collect()
    }

    /// All options and their values, in command-line order.
    pub(super) fn in_order(&self) -> impl Iterator<Item = (&'static str, Option<&str>)> {
        self.given.iter().map(|(name, value)| (*name, value.as_deref()))
    }

    /// Parses the `name=value` arguments of these options.
    pub(super) fn pairs(&self, names: &[&str]) -> Vec<(String, String)> {
        let values = names.iter().flat_map(|name| self.values(name));
        let pairs = values.map(|text| text.split_once('=').unwrap_or((text, "")));
        pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    /// Like [`Self::parse_number`], with the error as a usage failure.
    pub(super) fn number<T: FromStr>(&self, name: &str) -> Outcome<Option<T>> {
        self.parse_number(name).map_err(Failure::Usage)
    }

    pub(super) fn parse_number<T: FromStr>(&self, name: &str) -> Result<Option<T>, String> {
        let parse = |text: &str| {
            text.parse().map_err(|_| format!("Cannot parse argument '{text}' of option {name}"))
        };
        self.value(name).map(parse).transpose()
    }

    /// Parses an option's principals, such as `User:alice`, into type and name.
    pub(super) fn principals(&self, name: &str) -> Outcome<Vec<(String, String)>> {
        let split = |text: &str| match text.trim().split_once(':') {
            Some((kind, name)) if !kind.is_empty() => Ok((kind.to_owned(), name.to_owned())),
            _ => Err(Failure::Failed(format!(
                "expected a string in format principalType:principalName but got {text}"
            ))),
        };
        self.values(name).into_iter().map(split).collect()
    }

    /// The error message for the first pair of conflicting options. Each rule is (option, excluded options).
    pub(super) fn conflict(&self, rules: &[(&str, &[&str])]) -> Option<String> {
        let given = rules.iter().filter(|(name, _)| self.has(name));
        let mut pairs =
            given.flat_map(|(name, others)| others.iter().map(move |other| (name, other)));
        let (name, other) = pairs.find(|(_, other)| self.has(other))?;
        Some(format!("Option \"[{name}]\" can't be used with option \"[{other}]\""))
    }

    /// Kafka's error message if more than one of these mutually exclusive options is given.
    pub(super) fn exclusive(&self, names: &[&str]) -> Option<String> {
        let mut given = names.iter().filter(|name| self.has(name));
        self.conflict(&[(given.next()?, &[given.next()?])])
    }

    /// The error message for the first option that is given twice. Options in `lists` may be repeated.
    pub(super) fn repeated(&self, lists: &[&str]) -> Option<String> {
        let mut once = self.given.iter().filter(|(name, value)| {
            value.is_some() && !lists.contains(name) && self.values(name).len() > 1
        });
        let (name, _) = once.next()?;
        Some(format!("Found multiple arguments for option {name}, but you asked for only one"))
    }

    /// The selected action. Fails unless exactly one of `actions` is given.
    pub(super) fn action<'a>(&self, actions: &[&'a str]) -> Result<&'a str, String> {
        let mut given = actions.iter().filter(|action| self.has(action));
        match (given.next(), given.next()) {
            (Some(action), None) => Ok(action),
            _ => {
                let list = join_with(actions.iter().map(|action| format!("--{action}")), ", ");
                Err(format!("Command must include exactly one action: {list}"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPEC: Spec = Spec {
        about: "",
        flags: &[("list", "List"), ("describe", "Describe"), ("delete", "Delete")],
        values: &[("topic", "A topic"), ("config", "A setting of a topic that has many of them")],
        optional: &[("state", "A state")],
    };

    fn parse(line: &str) -> Result<Options, String> {
        let words: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
        Options::parse(&SPEC, &words)
    }

    #[test]
    fn values_follow_or_are_joined_and_names_may_be_cut() {
        let options = parse("--list --topic a --top=b --config x=1 --state --desc word").unwrap();
        assert!(options.has("list") && options.has("describe") && options.has("state"));
        assert_eq!(options.values("topic"), ["a", "b"]);
        assert_eq!(options.pairs(&["config"]), [("x".to_owned(), "1".to_owned())]);
        assert_eq!(options.value("state"), None);
        assert_eq!(options.words, ["word"]);
        assert_eq!(parse("--state Stable").unwrap().value("state"), Some("Stable"));
    }

    #[test]
    fn the_help_has_words_beside_each_option() {
        let help = SPEC.help();
        assert!(help.contains("\n  --topic <value>                 A topic\n"), "{help}");
        let long =
            help_entry("  --a-name-that-leaves-no-room <value>".to_owned(), &"word ".repeat(20));
        let lines: Vec<_> = long.lines().collect();
        assert_eq!(lines.len(), 3, "{long}");
        assert!(lines.iter().all(|line| line.len() <= WIDTH), "{long}");
        assert!(lines.iter().skip(1).all(|line| line.find("word") == Some(HELP_COLUMN)), "{long}");
    }

    #[test]
    fn one_hyphen_is_enough_and_two_alone_end_the_options() {
        let options = parse("-list -topic -a -state -desc - -- --delete").unwrap();
        assert!(options.has("list") && options.has("describe") && !options.has("delete"));
        assert_eq!((options.value("topic"), options.value("state")), (Some("-a"), None));
        assert_eq!(options.words, ["-", "--delete"]);
    }

    #[test]
    fn options_that_exclude_each_other_or_are_there_twice_are_named() {
        let options = parse("--list --topic a --topic b --config c=1 --config d=2").unwrap();
        let rules = [("describe", &["topic"][..]), ("config", &["delete", "list"])];
        let conflict = options.conflict(&rules).unwrap();
        assert_eq!(conflict, r#"Option "[config]" can't be used with option "[list]""#);
        let repeated = options.repeated(&["config"]).unwrap();
        assert!(repeated.starts_with("Found multiple arguments for option topic,"), "{repeated}");
        assert_eq!(options.repeated(&["config", "topic"]), None);
    }

    #[test]
    fn what_is_no_option_is_named() {
        let error = |line| parse(line).unwrap_err();
        assert_eq!(error("--nope"), "nope is not a recognized option");
        assert_eq!(error("--de"), "de is not a unique option");
        assert_eq!(error("--topic"), "Option topic requires an argument");
        let actions = parse("--list --delete").unwrap().action(&["list", "delete"]).unwrap_err();
        assert_eq!(actions, "Command must include exactly one action: --list, --delete");
    }
}
