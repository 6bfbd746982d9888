//! Checks every command that a message in the workspace advises against the parser.

use std::fs;
use std::path::Path;

use clap::CommandFactory;
use fancy_regex::Regex;

use super::Args;
use crate::client::advice::CLUSTER_COMMANDS;

/// Collects the code of the product's files, without comments, tests and line continuations.
fn collect_code(path: &Path, code: &mut String) {
    let name = path.file_name().unwrap().to_string_lossy();
    if ["testing", "tests", "tests.rs", "advised_commands.rs"].contains(&name.as_ref()) {
        return;
    }
    if path.is_dir() {
        fs::read_dir(path).unwrap().for_each(|entry| collect_code(&entry.unwrap().path(), code));
    } else if name.ends_with(".rs") {
        let text = fs::read_to_string(path).unwrap();
        let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        for line in product.lines().map(str::trim).filter(|line| !line.starts_with("//")) {
            code.push_str(
                &line.strip_suffix('\\').map_or_else(|| format!("{line} "), str::to_owned),
            );
        }
    }
}

#[test]
fn every_advised_command_exists_with_its_options() {
    let mut code = String::new();
    for group in ["../../core", "../../host", "../../tools"] {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(group);
        collect_code(&path, &mut code);
    }
    let mut root = Args::command();
    root.build();
    let advice = Regex::new(r#"(?:`ottla|\{OTTLA\}) ([a-z][^`"]*)"#).unwrap();
    let found = Vec::from_iter(
        advice.captures_iter(&code).map(|it| it.unwrap().get(1).unwrap().as_str().to_owned()),
    );
    assert!(found.len() > 200, "the search found only {} commands", found.len());
    for line in found.iter().filter(|line| !line.starts_with("kafka-")) {
        let mut words = line.split([' ', '{']).peekable();
        let mut command = &root;
        while let Some(next) = words.peek().and_then(|word| command.find_subcommand(word)) {
            command = next;
            words.next();
        }
        let is_word =
            |word: &&str| !word.is_empty() && word.chars().all(|it| it.is_ascii_lowercase());
        assert!(!command.has_subcommands() || !words.peek().is_some_and(is_word), "{line}");
        for option in words.filter_map(|word| word.strip_prefix("--")?.split('=').next()) {
            let is_known = command.get_arguments().any(|it| it.get_long() == Some(option));
            assert!(is_known || option.is_empty(), "{line}");
        }
    }
}

#[test]
fn the_commands_that_get_the_selection_accept_it() {
    let mut root = Args::command();
    root.build();
    for name in CLUSTER_COMMANDS {
        let command = root.find_subcommand(name).unwrap();
        for option in ["brokers", "client-config", "profile"] {
            assert!(
                command.get_arguments().any(|it| it.get_long() == Some(option)),
                "{name} {option}"
            );
        }
    }
}
