//! Generates `docs/reference/configs.md` from the rows.

use std::fmt::Write as _;

use crate::def::{Default, KeyDef};
use crate::keys::{AREAS, Kind, UNLISTED_DEFAULTS};
use crate::quota::QuotaEntity;

const HEAD: &str = "# Configuration reference

Generated from `crates/core/config/src/keys`. Do not edit this page; run
`make docs`.

*Update mode* shows how a broker key can be changed:

- `read-only`: only in the configuration file, with a restart.
- `per-broker`: dynamically, for one broker.
- `cluster-wide`: dynamically, for all brokers or for one.

*Support* shows how Ottla treats a key:

- `read`: Ottla reads and applies the key.
- `not yet`: Ottla accepts and reports the key, but does not implement it yet.
- `no effect`: the key tunes a part of the JVM broker that Ottla does not have.
- `refused`: ignoring the key would be unsafe, so setting it prevents startup.
";

/// Renders the reference page.
pub fn reference_markdown() -> String {
    let mut page = HEAD.to_owned();
    for (title, rows) in AREAS {
        table(&mut page, title, rows.iter());
    }
    if !UNLISTED_DEFAULTS.is_empty() {
        table(&mut page, "Other topic defaults", UNLISTED_DEFAULTS.iter());
    }
    for (kind, title) in [
        (Kind::Topic, "Topic configuration"),
        (Kind::Group, "Group configuration"),
        (Kind::ClientMetrics, "Client metrics subscription configuration"),
    ] {
        table(&mut page, title, kind.keys());
    }
    table(&mut page, "User and client quotas", QuotaEntity::UserOrClient.keys().iter());
    table(&mut page, "IP address quotas", QuotaEntity::Ip.keys().iter());
    page
}

fn table<'a>(page: &mut String, title: &str, rows: impl Iterator<Item = &'a KeyDef>) {
    page.push_str("\n## ");
    page.push_str(title);
    page.push_str(
        "\n\n| Key | Type | Default | Valid values | Update mode | Support | Description |\n",
    );
    page.push_str("| --- | --- | --- | --- | --- | --- | --- |\n");
    for row in rows.filter(|row| !row.internal) {
        // Writing to a String cannot fail.
        let _ = writeln!(
            page,
            "| `{}` | {} | {} | {} | {} | {} | {}{} |",
            row.name,
            row.ty.name().to_ascii_lowercase(),
            default(row),
            row.valid.to_string().replace('|', "\\|"),
            row.update.name(),
            row.support.name(),
            row.doc.replace('|', "\\|"),
            spellings(row),
        );
    }
}

fn default(row: &KeyDef) -> String {
    match row.default {
        Default::Required => "required".to_owned(),
        Default::Null => "none".to_owned(),
        Default::Is("") => "empty".to_owned(),
        Default::Is(text) => format!("`{text}`"),
    }
}

/// Names the broker keys that supply the row's default.
fn spellings(row: &KeyDef) -> String {
    let others: Vec<String> =
        row.synonyms.iter().filter(|n| **n != row.name).map(|n| format!("`{n}`")).collect();
    if others.is_empty() || row.synonyms.contains(&row.name) {
        return String::new();
    }
    format!(" Defaults to {}.", others.join(", then "))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/configs.md");

    #[test]
    fn the_reference_page_is_what_the_rows_say() {
        ottla_testkit::bless::assert_page(PAGE, &reference_markdown());
    }
}
