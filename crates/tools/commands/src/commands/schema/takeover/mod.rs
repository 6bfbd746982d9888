//! `ottla schema check-takeover`: replays another registry's topic in memory, and compares the result with that
//! registry. It needs no Ottla node, so the topic may still be on Kafka.

mod schemas;
mod server;
mod settings;
mod topic;

use std::collections::{BTreeMap, BTreeSet};

use ottla_server::OfflineRegistry;
use serde_json::{Value, json};

use self::server::ServerSettings;
use super::inventory::Inventory;
use super::rest::Remote;
use super::source::SourceArgs;
use crate::failure::{Outcome, failed};
use crate::io::output::{Out, cell, table};
use crate::shared::common::{Common, with_cluster};

pub(super) const EXAMPLES: &str = "\
The check is read-only. It reads the topic from the bootstrap servers, which may run Kafka or Ottla,
and does not use --registry. The exit code is 1 if anything would differ, or could not be checked.

Examples:
  ottla schema check-takeover --from http://old:8081 -b kafka-1:9092
  ottla schema check-takeover --from http://old:8081 --set ottla.schema.registry.topic=schemas";

/// The most rows that the table has for one check.
const ROWS_MAX: usize = 20;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    source: SourceArgs,
    /// Run the check with this ottla.schema.registry.* setting instead of the brokers'
    /// value; may be repeated
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = server::parse_override)]
    overrides: Vec<(String, String)>,
    /// Origin of a web page that calls the registry, to check CORS for; may be repeated
    #[arg(long = "origin", value_name = "ORIGIN")]
    origins: Vec<String>,
}

/// The result of one check.
struct Check {
    /// The message for a check without differences.
    summary: String,
    differences: Vec<Difference>,
}

struct Difference {
    found: String,
    advice: String,
}

/// The old registry, and Ottla's replay of its topic.
struct Pair<'a> {
    old: &'a mut Remote,
    new: &'a mut OfflineRegistry,
    served: &'a Inventory,
    stored: &'a Inventory,
}

#[derive(Default)]
struct Report {
    /// The rows have the fields of `ottla doctor`.
    rows: Vec<Value>,
    differences: usize,
    incomplete_checks: usize,
}

pub(super) fn run(args: &Args, common: &Common) -> Outcome {
    let mut source = args.source.connect(common.timeout())?;
    with_cluster(common, async |cluster, out| {
        let mut report = Report::default();
        let mut server = ServerSettings::new(&args.overrides);
        report.add("brokers", server.read(cluster).await);
        report.add("topic", topic::check(cluster, server.get(server::TOPIC)).await);
        let mut new = OfflineRegistry::default();
        let replayed = topic::replay(cluster, server.get(server::TOPIC), &mut new).await;
        let stored = match replayed {
            Ok(_) => Some(Inventory::read(&mut new, BTreeSet::new())?),
            Err(_) => None,
        };
        report.add("records", replayed);
        if let Some(stored) = &stored {
            report.add("parsing", Ok(schemas::parsing(&new, stored)));
        }
        report.add("group", server.check_group(cluster, &mut source.rest).await);
        match (Inventory::read(&mut source.rest, new.scopes().cloned().collect()), &stored) {
            (Ok(served), Some(stored)) => {
                let mut pair =
                    Pair { old: &mut source.rest, new: &mut new, served: &served, stored };
                report.add("versions", Ok(pair.versions()));
                report.add("ids", pair.ids());
                report.add("lookups", pair.lookups());
                report.add("level", pair.default_level(&server));
                report.add("configs", pair.configs());
                report.add("modes", pair.modes());
                report.add("evolution", pair.evolution());
                report.add("format", server.check_format(&mut source.as_old_client, &served));
            }
            (Err(failure), _) => report.add("responses", Err(failure)),
            (_, None) => report.add("responses", Err(failed("the topic was not read"))),
        }
        report.add("cors", server.check_cors(&source, &args.origins));
        report.finish(out)
    })
}

impl Check {
    fn new(summary: impl Into<String>) -> Self {
        Self { summary: summary.into(), differences: Vec::new() }
    }

    fn differs(&mut self, found: String, advice: &str) {
        self.differences.push(Difference { found, advice: advice.to_owned() });
    }
}

impl Report {
    fn add(&mut self, name: &str, result: Outcome<Check>) {
        let mut row = |result: &str, found: String, advice: Option<String>| {
            self.rows
                .push(json!({"result": result, "check": name, "found": found, "advice": advice}));
        };
        match result {
            Ok(check) if check.differences.is_empty() => row("ok", check.summary, None),
            Ok(check) => {
                self.differences += check.differences.len();
                for difference in check.differences {
                    row("FAILED", difference.found, Some(difference.advice));
                }
            }
            Err(failure) => {
                self.incomplete_checks += 1;
                row("UNKNOWN", failure.to_string(), None);
            }
        }
    }

    fn finish(&self, out: &mut Out) -> Outcome {
        let printed = out.report(&self.rows.as_slice().into(), || self.text());
        let Self { differences, incomplete_checks, .. } = *self;
        if incomplete_checks > 0 {
            return Err(failed(format!(
                "found {differences} difference(s), and failed to complete {incomplete_checks} check(s)"
            )));
        }
        if differences > 0 {
            return Err(failed(format!("found {differences} difference(s)")));
        }
        printed?;
        out.note("\nAll checks passed.")
    }

    fn text(&self) -> String {
        let mut counts = BTreeMap::new();
        let mut rows = Vec::new();
        let mut notes = Vec::new();
        for row in &self.rows {
            let check = cell(row.get("check"));
            let count = counts.entry(check.clone()).or_insert(0);
            *count += 1;
            let advice = if *count > ROWS_MAX {
                Some(format!("only {ROWS_MAX} differences are shown; `-o json` lists all"))
            } else {
                rows.push(row.clone());
                row.get("advice")
                    .filter(|advice| !advice.is_null())
                    .map(|advice| cell(Some(advice)))
            };
            let note = advice
                .map(|advice| format!("\n{check}: {advice}"))
                .filter(|note| !notes.contains(note));
            notes.extend(note);
        }
        table(&["result", "check", "found"], &rows) + &notes.concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::output::Format;

    #[test]
    fn a_takeover_passes_only_without_differences_and_incomplete_checks() {
        let passes = |result: Outcome<Check>| {
            let mut report = Report::default();
            report.add("first", Ok(Check::new("equal")));
            report.add("second", result);
            report.finish(&mut Out::new(Format::Table)).is_ok()
        };
        let mut different = Check::new("equal");
        different.differs("found".to_owned(), "advice");
        assert!(passes(Ok(Check::new("equal"))));
        assert!(!passes(Ok(different)));
        assert!(!passes(Err(failed("no response"))));
    }
}
