//! `ottla schema import`: copies another registry through the REST API.
//!
//! The import first runs on an in-memory copy of the destination, which finds the conflicts and is the dry run.

mod plan;
mod visibility;
mod write;

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_schema::records::{Client, Source as _};
use ottla_schema::subject::{self, DEFAULT_CONTEXT};
use serde_json::json;

use self::plan::{Plan, Step};
use self::write::Writer;
use super::inventory::Inventory;
use super::rest::{Remote, Rest};
use super::source::SourceArgs;
use crate::failure::{Failure, Outcome, failed};
use crate::io::output::Out;

pub(super) const EXAMPLES: &str = "\
Repeat the command to continue after an interruption, or to copy later additions to the source.
It removes nothing from the destination. The exit code is 1 if there is a conflict.

Examples:
  ottla schema import --from http://old:8081 --dry-run
  ottla schema import --from https://hosted.example.com --from-config hosted.properties";

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    source: SourceArgs,
    /// Only check for conflicts, and show what would be imported
    #[arg(long)]
    dry_run: bool,
    /// Import the rest despite conflicts; the exit code is still 1
    #[arg(long)]
    skip_conflicts: bool,
    /// Reuse ids that the destination has permanently deleted, even for other schemas
    #[arg(long)]
    force: bool,
    /// Also change the configs and modes that apply to the destination's own schemas
    #[arg(long)]
    overwrite_settings: bool,
    /// Also copy the config and mode of this subject, even if it has no versions; may be repeated
    #[arg(long, value_name = "SUBJECT")]
    settings_of: Vec<String>,
}

/// The verified result of an import.
struct Report<'a> {
    done: Vec<Step<'a>>,
    conflicts: Vec<String>,
    warnings: Vec<String>,
    present: usize,
}

pub(super) fn run(args: &Args, client: Client, timeout: Duration, out: &mut Out) -> Outcome {
    if client.context().is_some() {
        return Err(Failure::Usage(
            "an import keeps each subject's context; remove /contexts/ from the destination's URL"
                .to_owned(),
        ));
    }
    write::defer_signals();
    let named = args.settings_of.iter().map(|name| subject::qualify(DEFAULT_CONTEXT, name));
    let mut remote = args.source.connect(timeout)?.rest;
    let source = Inventory::read(&mut remote, named.collect())?;
    let hidden = visibility::check(&mut remote, &source)?;
    let mut destination = Remote::destination(client, timeout);
    let before = Inventory::read(&mut destination, source.scopes.clone())?;
    let printer = source.to_registry();
    let plan = Plan::new(&source, &printer, &before, args.overwrite_settings);
    let import = |rest: &mut dyn Rest| -> Outcome<Report<'_>> {
        let applied = Writer { rest, before: &before, force: args.force }.apply(&plan.steps)?;
        let after = Inventory::read(rest, source.scopes.clone())?;
        let Plan { steps, mut conflicts, warnings, .. } =
            Plan::new(&source, &printer, &after, args.overwrite_settings);
        conflicts.extend(hidden.clone());
        let mut explained = BTreeSet::new();
        for (step, reason) in &applied.rejected {
            conflicts.push(format!("failed to {step}: {reason}"));
            explained.insert(step.to_string());
        }
        let missing = steps.iter().map(Step::to_string).filter(|step| !explained.contains(step));
        conflicts.extend(
            missing
                .map(|step| format!("failed to {step}: the destination does not show the change")),
        );
        let lost = before.versions.keys().filter(|slot| !after.versions.contains_key(slot));
        conflicts.extend(lost.map(|slot| format!("{slot} disappeared from the destination")));
        Ok(Report { done: applied.done, conflicts, warnings, present: plan.present })
    };
    let mut report = import(&mut before.to_registry())?;
    let executes = !args.dry_run && (report.conflicts.is_empty() || args.skip_conflicts);
    if executes && !plan.steps.is_empty() {
        report = import(&mut destination)?;
    }
    let printed = report.print(args.dry_run, executes, out);
    match report.conflicts.len() {
        0 => printed,
        count if executes => Err(failed(format!(
            "the import is incomplete; resolve the {count} conflict(s), and repeat it"
        ))),
        count => Err(failed(format!(
            "found {count} conflict(s), and changed nothing; resolve them, or pass --skip-conflicts"
        ))),
    }
}

impl Report<'_> {
    fn print(&self, dry_run: bool, executed: bool, out: &mut Out) -> Outcome {
        let Self { done, conflicts, warnings, present } = self;
        let others = done.iter().filter(|step| !matches!(step, Step::Register(..)));
        let changes: Vec<_> = others.map(Step::to_string).collect();
        let versions = done.len() - changes.len();
        let value = json!({
            "dry_run": dry_run,
            "executed": executed,
            "new_versions": versions,
            "existing_versions": present,
            "changes": changes,
            "warnings": warnings,
            "conflicts": conflicts,
        });
        out.report(&value, || {
            let mut lines = Vec::new();
            for (label, items) in [("Change", &changes), ("Warning", warnings), ("Conflict", conflicts)] {
                lines.extend(items.iter().map(|item| format!("{label}: {}", crate::client::text::escape(item))));
            }
            let verb = if executed { "Imported" } else { "Would import" };
            lines.push(format!("{verb} {versions} version(s), with {} other change(s); {present} version(s) already existed.", changes.len()));
            lines.join("\n")
        })
    }
}
