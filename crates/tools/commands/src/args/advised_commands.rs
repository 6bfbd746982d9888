//! Checks every command that a message in the workspace advises against the parser.

mod source;

use clap::CommandFactory;

use super::Args;
use crate::client::advice::CLUSTER_COMMANDS;

#[test]
fn every_advised_command_exists_with_its_options() {
    let mut root = Args::command();
    root.build();
    let found = source::advised_commands(&source::product_code());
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
