//! The sessions recorded in docs/, run again: the same commands print the same, but for
//! what differs from run to run. `OTTLA_BLESS=1` records it anew.
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::disallowed_methods,
    reason = "a test fails by panicking, and reads the documentation"
)]

mod support;

use std::path::PathBuf;
use std::process::Command;

use ottla_testkit::bless;
use regex::Regex;
use support::{OTTLA, node, run_command, scratch};

const BEGIN: &str = "```console\n";
const END: &str = "```\n";

/// The data directory of the node, as readers have it.
const DATA: &str = "/var/lib/ottla";

#[test]
fn the_sessions_in_the_documentation_are_what_the_commands_print() {
    // One after the other: each sees the topics of the node.
    play("CLI.md");
    play("BACKUP.md");
    play("DISASTER-RECOVERY.md");
}

fn play(page: &str) {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../../docs").join(page);
    let home = scratch(page);
    let page = std::fs::read_to_string(&path).unwrap();
    let mut new = String::new();
    let mut rest = page.as_str();
    while let Some((before, block)) = rest.split_once(BEGIN) {
        let (block, after) = block.split_once(END).unwrap();
        new.push_str(before);
        new.push_str(BEGIN);
        for step in block.split("$ ").filter(|step| !step.is_empty()) {
            let command = step.lines().next().unwrap();
            let got = printed(command, &home);
            let want = step.split_once('\n').map_or("", |(_, output)| output);
            if !bless::is_requested() {
                assert_eq!(masked(&got), masked(want.trim_end()), "$ {command}");
            }
            new.push_str(&format!("$ {command}\n{}\n\n", got.trim_end()));
        }
        new.truncate(new.trim_end().len());
        new.push('\n');
        new.push_str(END);
        rest = after;
    }
    new.push_str(rest);
    if bless::is_requested() {
        std::fs::write(path, new).unwrap();
    }
}

/// What a line of a shell prints, with the address that readers have.
fn printed(line: &str, home: &PathBuf) -> String {
    let (mut command, data) = (Command::new("bash"), node().dir.display().to_string());
    let line = line.replace(DATA, &data);
    let binary = PathBuf::from(OTTLA);
    let path = format!("{}:{}", binary.parent().unwrap().display(), std::env::var("PATH").unwrap());
    command.args(["-c", &format!("{line} 2>&1")]);
    command.env("PATH", path).env("OTTLA_BROKERS", &node().address).env("XDG_DATA_HOME", home);
    command.current_dir(home);
    let done = run_command(command, b"");
    let told = done.out.replace(&node().address, "localhost:9092").replace(&data, DATA);
    told.trim_end().to_owned()
}

/// Without what differs from run to run, and without the widths of columns.
fn masked(text: &str) -> String {
    let masks = [
        (r"\d{4}-\d\d-\d\dT[\d:.]+Z", "TIME"),
        (r"\b\d{13}\b", "TIME"),
        (r"Version: \S+", "VERSION"),
        (r"\b[A-Za-z0-9_-]{22}\b", "ID"),
        (r"\d+(\.\d+)? ms", "MS"),
        (r"\d+(\.\d+)? (B|KiB|MiB|GiB|TiB)", "SIZE"),
        (r"\d+ logs", "N logs"),
        (r"0x[0-9a-f]{1,8}\b", "CRC"),
        (r"limit \S+, can be raised to \S+", "LIMIT"),
        (r"(?m)^(ok|WARNING) +(fsync|space|memory|open files|clock) .*$", "$2"),
        (r"(?m)^(fsync|space|memory|open files|clock): .*$", ""),
        (r"All checks passed\.", ""),
        (r"[ \t]+", " "),
        (r"\n\n+", "\n"),
    ];
    let mut text = text.trim_end().to_owned();
    for (pattern, name) in masks {
        text = Regex::new(pattern).unwrap().replace_all(&text, name).into_owned();
    }
    text.lines().map(str::trim_end).collect::<Vec<_>>().join("\n").trim_end().to_owned()
}
