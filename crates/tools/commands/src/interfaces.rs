//! Lists the commands, flags and settings, including hidden ones, for `scripts/stability/check`.

use clap::{Arg, ArgAction, Command, CommandFactory};
use ottla_config::{KeyDef, Kind, QuotaEntity, Support, UpdateMode};

use crate::args::Args;
use crate::failure::Outcome;
use crate::io::output::{Format, Out};
use crate::kafka_tools::TOOLS;

/// Prints a line for each fact: the area, the subject and the fact, separated by tabs.
pub(crate) fn print() -> Outcome {
    let mut text = String::new();
    let mut add = |area: &str, subject: &str, facts: Vec<String>| {
        text.extend(facts.iter().map(|fact| format!("{area}\t{subject}\t{fact}\n")));
    };
    let mut root = Args::command();
    root.build();
    let mut commands = vec![&root];
    while let Some(command) = commands.pop() {
        add("commands", command.get_bin_name().unwrap_or("ottla"), command_facts(command));
        let is_listed = |child: &&Command| !["help", "interfaces"].contains(&child.get_name());
        commands.extend(command.get_subcommands().filter(is_listed));
    }
    for (name, spec, _) in TOOLS {
        add("commands", name, spec.syntax());
    }
    for kind in Kind::ALL {
        for key in kind.keys() {
            add("settings", &format!("{} {}", kind.name(), key.name), setting_facts(key));
        }
    }
    for key in QuotaEntity::UserOrClient.keys().iter().chain(QuotaEntity::Ip.keys()) {
        add("settings", &format!("quota {}", key.name), setting_facts(key));
    }
    let mut out = Out::new(Format::Table);
    out.raw(text.as_bytes())?;
    out.flush()
}

fn command_facts(command: &Command) -> Vec<String> {
    let aliases = command.get_all_aliases().map(|alias| format!("alias {alias}"));
    aliases.chain(command.get_arguments().flat_map(argument_facts)).collect()
}

fn argument_facts(arg: &Arg) -> Vec<String> {
    let name = match (arg.get_long(), arg.get_short()) {
        (Some(long), _) => format!("--{long}"),
        (None, Some(short)) => format!("-{short}"),
        (None, None) => format!("argument {}", arg.get_index().unwrap_or_default()),
    };
    let value = if arg.get_action().takes_values() { " VALUE" } else { "" };
    let mut facts = vec![format!("{name}{value}")];
    // Such a flag still works without a value, because it never takes the next word.
    if arg.is_require_equals_set() && arg.get_num_args().is_some_and(|it| it.min_values() == 0) {
        facts.push(name.clone());
    }
    let aliases = arg.get_all_aliases().unwrap_or_default();
    facts.extend(aliases.iter().map(|alias| format!("--{alias}{value}")));
    let shorts = arg.get_short().into_iter().chain(arg.get_all_short_aliases().unwrap_or_default());
    facts.extend(shorts.map(|short| format!("-{short} = {name}")));
    facts.extend(arg.get_env().map(|variable| format!("${} = {name}", variable.display())));
    for choice in arg.get_possible_values() {
        facts.extend(choice.get_name_and_aliases().map(|choice| format!("{name}={choice}")));
    }
    if matches!(arg.get_action(), ArgAction::Append) {
        facts.push(format!("{name} repeats"));
    }
    if arg.is_required_set() {
        facts.push(format!("requires {name}"));
    }
    facts
}

fn setting_facts(key: &KeyDef) -> Vec<String> {
    let mut facts = vec![key.ty.name().to_ascii_lowercase()];
    facts.extend(key.synonyms.iter().map(|name| format!("synonym {name}")));
    let abilities = [
        ("accepted", !matches!(key.support, Support::Refused)),
        ("applied", matches!(key.support, Support::Read)),
        ("dynamic", !matches!(key.update, UpdateMode::ReadOnly)),
        ("cluster-wide", matches!(key.update, UpdateMode::ClusterWide)),
    ];
    facts.extend(abilities.iter().filter(|(_, holds)| *holds).map(|(fact, _)| (*fact).to_owned()));
    facts
}
