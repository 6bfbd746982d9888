//! Finds the commands that messages advise in the workspace's source. The integration test that runs them shares this file.

use std::fs;
use std::path::Path;

/// The texts that precede the words of an advised command.
const PREFIXES: [&str; 8] = [
    "`ottla ",
    "format!(\"ottla ",
    "{OTTLA} ",
    "{program} ",
    "kafka_tool(\"",
    ".command(&format!(\"",
    "let words = format!(\"",
    "command(`",
];

/// Returns the product's code, without comments, tests and line continuations.
pub(super) fn product_code() -> String {
    let mut code = String::new();
    for group in ["../../core", "../../host", "../../tools"] {
        collect_code(&Path::new(env!("CARGO_MANIFEST_DIR")).join(group), &mut code);
    }
    code.replace("format!( \"", "format!(\"")
}

/// Returns the words after `ottla` of each advised command, with the placeholders of its format string.
pub(super) fn advised_commands(code: &str) -> Vec<String> {
    let mut commands = Vec::new();
    for prefix in PREFIXES {
        for rest in code.split(prefix).skip(1) {
            if rest.starts_with(|first: char| first.is_ascii_lowercase()) {
                commands.extend(rest.split(['`', '"']).next().map(str::to_owned));
            }
        }
    }
    commands
}

fn collect_code(path: &Path, code: &mut String) {
    let name = path.file_name().unwrap().to_string_lossy();
    let stem = name.trim_end_matches(".rs");
    if ["testing", "tests", "advised_commands", "node_modules"].contains(&stem) {
        return;
    }
    if path.is_dir() {
        fs::read_dir(path).unwrap().for_each(|entry| collect_code(&entry.unwrap().path(), code));
    } else if name.ends_with(".rs") || name.ends_with(".js") {
        let text = fs::read_to_string(path).unwrap();
        let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        for line in product.lines().map(str::trim).filter(|line| !line.starts_with("//")) {
            code.push_str(
                &line.strip_suffix('\\').map_or_else(|| format!("{line} "), str::to_owned),
            );
        }
    }
}
