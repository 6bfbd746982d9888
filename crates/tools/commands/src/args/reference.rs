//! Generates docs/reference/cli.md from the clap command tree.

use clap::builder::StyledStr;
use clap::{Arg, ArgAction, Command, CommandFactory};

use super::Args;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/cli.md");

const HEAD: &str = "# CLI reference

Generated from the command definitions in `crates/tools/commands/src`. Do not edit; run `make docs`.

Every command accepts `-h` and `--help`. Options that are listed for a command with subcommands also
apply to those subcommands. See [CLI.md](../CLI.md) for exit codes and the `kafka-*` tools.
";

fn reference_markdown() -> String {
    let mut root = Args::command();
    // `build` copies the global options to the subcommands, and gives each subcommand its full name.
    root.build();
    let mut page = format!("{HEAD}\n{}", subcommand_table(&root));
    for command in visible_subcommands(&root) {
        write_section(command, &root, &mut page);
    }
    page
}

fn visible_subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|child| !child.is_hide_set() && child.get_name() != "help")
}

/// Appends the section of `command`, followed by those of its subcommands.
fn write_section(command: &Command, parent: &Command, page: &mut String) {
    let name = command.get_bin_name().unwrap();
    let level = "#".repeat(name.split(' ').count());
    let mut blocks = vec![format!("{level} {name}")];
    let about = plain(command.get_long_about().or(command.get_about()));
    blocks.extend(about.split("\n\n").map(sentence));
    let aliases: Vec<String> = command.get_visible_aliases().map(code).collect();
    if !aliases.is_empty() {
        blocks.push(format!("Aliases: {}.", aliases.join(", ")));
    }
    blocks.push(fenced(&command.clone().render_usage().to_string()));
    blocks.push(subcommand_table(command));
    blocks.push(option_table(command, parent));
    blocks.push(fenced(&plain(command.get_after_help())));
    for block in blocks.iter().filter(|block| !block.is_empty()) {
        page.push_str(&format!("\n{}\n", block.trim_end()));
    }
    for child in visible_subcommands(command) {
        write_section(child, command, page);
    }
}

fn subcommand_table(command: &Command) -> String {
    let rows = visible_subcommands(command).map(|child| {
        let name = child.get_bin_name().unwrap();
        let link = format!("[`{name}`](#{})", name.replace(' ', "-"));
        (link, sentence(&plain(child.get_about())))
    });
    table("Command", rows.collect())
}

/// Lists the arguments of `command`, except the global options that it inherits from `parent`.
fn option_table(command: &Command, parent: &Command) -> String {
    let is_inherited = |arg: &Arg| {
        arg.is_global_set() && parent.get_arguments().any(|other| other.get_id() == arg.get_id())
    };
    let mut args: Vec<&Arg> = command.get_arguments().collect();
    args.retain(|arg| !arg.is_hide_set() && arg.get_long() != Some("help") && !is_inherited(arg));
    args.sort_by_key(|arg| !arg.is_positional());
    table("Option", args.into_iter().map(|arg| (synopsis(arg), description(arg))).collect())
}

fn synopsis(arg: &Arg) -> String {
    match (arg.get_short(), arg.get_long()) {
        (Some(short), Some(_)) => format!("`-{short}`, `{arg}`"),
        _ => format!("`{arg}`"),
    }
}

fn description(arg: &Arg) -> String {
    let help = plain(arg.get_long_help().or(arg.get_help()));
    let mut parts: Vec<String> = help.split("\n\n").map(sentence).collect();
    if matches!(arg.get_action(), ArgAction::Set | ArgAction::Append) {
        let values = arg.get_possible_values();
        let values = values.iter().filter(|value| !value.is_hide_set());
        let values: Vec<String> = values.map(|value| code(value.get_name())).collect();
        if !values.is_empty() {
            parts.push(format!("Values: {}.", values.join(", ")));
        }
        for default in arg.get_default_values() {
            parts.push(format!("Default: `{}`.", default.to_string_lossy()));
        }
    }
    // Show the variable's name but not its value: the page must not depend on the environment.
    if let Some(variable) = arg.get_env() {
        parts.push(format!("Environment variable: `{}`.", variable.to_string_lossy()));
    }
    parts.join(" ")
}

fn table(heading: &str, rows: Vec<(String, String)>) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let mut text = format!("| {heading} | Description |\n|---|---|\n");
    for (name, description) in rows {
        let (name, description) = (name.replace('|', "\\|"), description.replace('|', "\\|"));
        text.push_str(&format!("| {name} | {description} |\n"));
    }
    text
}

/// Help text without styling. Unlike rendered help, it is not wrapped to the terminal's width.
fn plain(text: Option<&StyledStr>) -> String {
    text.map(ToString::to_string).unwrap_or_default()
}

/// Formats a paragraph of help as one line of Markdown that ends with a period.
fn sentence(text: &str) -> String {
    let text = text.trim().trim_end_matches('.').replace('\n', " ").replace('*', "\\*");
    if text.is_empty() { text } else { format!("{text}.") }
}

fn code(text: &str) -> String {
    format!("`{text}`")
}

fn fenced(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!("```text\n{}\n```", text.trim_end()) }
}

#[test]
fn the_reference_page_matches_the_commands() {
    ottla_testkit::bless::assert_page(PAGE, &reference_markdown());
}
