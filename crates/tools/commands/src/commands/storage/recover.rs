//! `ottla storage recover`: exchanges the nodes' reports through files, and shows and applies their plan.

use std::fs;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ottla_config::BrokerConfig;
use ottla_server::recovery::{Plan, Report, Risk};
use ottla_server::{Options, stopped_node};
use serde_json::{Value, json};

use super::protection::{self, Protection};
use super::tiered;
use crate::failure::{Failure, Outcome, failed};
use crate::io::output::Out;
use crate::shared::store::watch;

pub(crate) const EXAMPLES: &str = "\
Stop all nodes first, and include every controller and broker that survives. Nothing is deleted, and
an interrupted run can be repeated. See \"Recover a cluster\" in docs/DISASTER-RECOVERY.md.

After `ottla storage restore`, or with --restored, the plan also suspends the retention by time of
the topics whose records have expired or would within a day, and the schema registry skips a million
IDs.

Examples:
  ottla storage recover --config server.properties --collect reports
  ottla storage recover --config server.properties --from reports
  ottla storage recover --config server.properties --from reports --execute
  ottla storage recover --config 1.properties --config 2.properties --config 3.properties";

const EXTENSION: &str = "report";
/// How many subjects of a risk the text output names.
const SUBJECTS_MAX: usize = 50;

#[derive(Debug, clap::Args)]
pub(crate) struct RecoverArgs {
    /// Configuration file of a stopped node; repeat it for each node on this machine
    #[arg(short, long, value_name = "FILE", required = true)]
    config: Vec<PathBuf>,
    /// Write the node's report to this directory; reports contain the cluster's secrets
    #[arg(long, value_name = "DIR", conflicts_with_all = ["from", "execute"])]
    collect: Option<PathBuf>,
    /// Directory with the reports of all nodes; without it, only the --config nodes are included
    #[arg(long, value_name = "DIR")]
    from: Option<PathBuf>,
    /// IDs of the permanently lost nodes; --execute requires a report from every other node
    #[arg(long, value_name = "IDS", value_delimiter = ',', conflicts_with = "collect")]
    without: Vec<i32>,
    /// How long to protect the existing remote segments from retention and topic deletion
    #[arg(long, value_name = "DURATION", default_value = "3d", conflicts_with = "from", value_parser = crate::shared::units::deletion_delay)]
    deletion_delay: Duration,
    /// The node's files come from a snapshot or a copy; protect its records and schema IDs as a restore does
    #[arg(long, conflicts_with = "from")]
    restored: bool,
    /// Apply the plan instead of only showing it
    #[arg(long)]
    execute: bool,
}

pub(super) fn recover(args: &RecoverArgs, out: &mut Out) -> Outcome {
    let configs = args.config.iter().map(|path| load(path)).collect::<Outcome<Vec<_>>>()?;
    let nodes = configs.iter().map(stopped_node).collect::<Result<Vec<_>, _>>().map_err(failed)?;
    let end = watch::delay_end(args.deletion_delay);
    let own = nodes.iter().zip(&configs).map(|(node, config)| {
        let report = node.report().with_deletion_delay(end).map_err(failed)?;
        let is_restored = args.restored || protection::is_marked(config, &report)?;
        if is_restored { protection::request(config, &report, true) } else { Ok(report) }
    });
    if let Some(dir) = &args.collect {
        let paths = own.map(|report| write_report(dir, &report?));
        let paths = paths.collect::<Outcome<Vec<_>>>()?;
        return out.report(&json!({"reports": paths}), || {
            format!(
                "Wrote {}. Copy the reports of all nodes to each node, and continue with --from.\n",
                paths.join(", ")
            )
        });
    }
    let reports = match &args.from {
        Some(dir) => read_reports(dir)?,
        None => own.collect::<Outcome<_>>()?,
    };
    let plan = Plan::new(reports).map_err(failed)?;
    nodes.iter().try_for_each(|node| node.check(&plan)).map_err(failed)?;
    if args.execute {
        check_absent(&plan, &args.without)?;
    }
    let mut lines = describe(&plan);
    let nodes_to_recover = if args.execute { nodes.as_slice() } else { &[] };
    for node in nodes_to_recover {
        let id = node.report().node_id();
        let previous = node.apply(&plan).map_err(|error| {
            Failure::Failed(format!(
                "failed to recover node {id}: {error}; fix the cause, and run the command again"
            ))
        })?;
        lines.push(format!(
            "Recovered node {id}; its previous metadata is in {}.",
            previous.display()
        ));
    }
    let broker = configs.iter().find(|config| config.is_broker());
    let notes = broker.map(|config| tiered::describe_store(config, &plan)).unwrap_or_default();
    lines.extend(notes.iter().cloned());
    let protection = Protection::of(&plan, broker);
    lines.extend(protection.describe());
    lines.push(if args.execute {
        format!("Start the nodes once all of them have applied plan {:016x}.\n", plan.id)
    } else {
        "Nothing was changed: add --execute to apply this plan.\n".to_owned()
    });
    out.report(&to_json(&plan, &notes, &protection, args.execute), || lines.join("\n"))
}

/// Requires the operator to name the absent nodes. Nodes that each recover alone would form several clusters.
fn check_absent(plan: &Plan, without: &[i32]) -> Outcome {
    if let Some(id) = plan.reports.iter().map(Report::node_id).find(|id| without.contains(&id.0)) {
        return Err(Failure::Failed(format!(
            "--without names node {id}, but the recovery includes that node; remove its report, or \
             remove its ID from --without"
        )));
    }
    let absent = plan.risks.get(&Risk::AbsentNode).map_or(&[][..], Vec::as_slice);
    if absent.iter().all(|id| without.iter().any(|named| named.to_string() == *id)) {
        return Ok(());
    }
    let ids = absent.join(",");
    Err(Failure::Failed(format!(
        "node(s) {ids} have no report, so nothing was changed; pass their reports with --from, or add \
         --without {ids} if they are permanently lost"
    )))
}

fn load(config: &Path) -> Outcome<BrokerConfig> {
    let options = Options { config: Some(config.to_owned()), ..Options::default() };
    Ok(options.load().map_err(failed)?.config)
}

/// Writes a report without an fsync: its checksum reveals a partial file.
fn write_report(dir: &Path, report: &Report) -> Outcome<String> {
    let path = dir.join(format!("node-{}.{EXTENSION}", report.node_id()));
    fs::create_dir_all(dir)
        .and_then(|()| {
            fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(&path)
        })
        .and_then(|mut file| file.write_all(report.bytes()))
        .map_err(|error| Failure::Failed(format!("failed to write {}: {error}", path.display())))?;
    Ok(path.display().to_string())
}

fn read_reports(dir: &Path) -> Outcome<Vec<Report>> {
    let unreadable = |path: &Path, cause: &dyn std::fmt::Display| {
        Failure::Failed(format!("failed to read {}: {cause}", path.display()))
    };
    let mut reports = Vec::new();
    for entry in fs::read_dir(dir).map_err(|error| unreadable(dir, &error))? {
        let path = entry.map_err(|error| unreadable(dir, &error))?.path();
        if path.extension().is_some_and(|extension| extension == EXTENSION) {
            let bytes = fs::read(&path).map_err(|error| unreadable(&path, &error))?;
            reports.push(Report::decode(bytes).map_err(|error| unreadable(&path, &error))?);
        }
    }
    if reports.is_empty() {
        return Err(unreadable(
            dir,
            &"it has no .report file; create one on each node with --collect",
        ));
    }
    Ok(reports)
}

fn describe(plan: &Plan) -> Vec<String> {
    let mut lines = vec![format!("Recovery plan {:016x}", plan.id)];
    for report in &plan.reports {
        let (id, at) = (report.node_id(), report.position());
        let chosen = if id == plan.source { " (chosen)" } else { "" };
        let led = plan.partitions.iter().filter(|partition| partition.leader == id).count();
        lines.push(format!(
            "  Node {id}: metadata up to epoch {}, offset {}{chosen}; will lead {led} partition(s)",
            at.epoch, at.end
        ));
    }
    let voters: Vec<_> = plan.controllers().map(|id| id.to_string()).collect();
    let new = plan.counters;
    lines.push(format!("  Voters: {}", voters.join(", ")));
    lines.push(format!(
        "  Continues at Raft epoch {}, offset {}, leader epoch {}, partition epoch {}, producer ID {}",
        new.snapshot.epoch, new.snapshot.end, new.leader_epoch, new.partition_epoch, new.next_producer_id
    ));
    lines.extend(tiered::describe_delay(plan.kept_until_ms()));
    for (risk, subjects) in &plan.risks {
        // The partitions of internal topics alone would fill the list.
        let mut subjects = subjects.clone();
        subjects.sort_by_key(|subject| subject.starts_with("__"));
        let (shown, rest) = subjects.split_at(subjects.len().min(SUBJECTS_MAX));
        lines.push(format!("{}:\n  {}", risk.describe().1, shown.join(", ")));
        if !rest.is_empty() {
            lines.push(format!("  and {} more; -o json lists all", rest.len()));
        }
    }
    lines
}

fn to_json(plan: &Plan, notes: &[String], protection: &Protection, executed: bool) -> Value {
    let nodes = plan.reports.iter().map(|report| {
        let at = report.position();
        json!({"node": report.node_id().0, "epoch": at.epoch.0, "log_end": at.end.0})
    });
    let partitions = plan.partitions.iter().map(|it| {
        json!({
            "topic": it.topic, "partition": it.index.0, "leader": it.leader.0,
            "epoch": it.last_epoch.0, "log_end": it.end.0,
        })
    });
    let risks = plan
        .risks
        .iter()
        .map(|(risk, subjects)| json!({"risk": risk.describe().0, "subjects": subjects}));
    json!({
        "plan": format!("{:016x}", plan.id),
        "nodes": nodes.collect::<Value>(),
        "source": plan.source.0,
        "voters": plan.controllers().map(|id| id.0).collect::<Value>(),
        "epoch": plan.counters.snapshot.epoch.0,
        "log_end": plan.counters.snapshot.end.0,
        "leader_epoch": plan.counters.leader_epoch.0,
        "partition_epoch": plan.counters.partition_epoch,
        "next_producer_id": plan.counters.next_producer_id,
        "partitions": partitions.collect::<Value>(),
        "risks": risks.collect::<Value>(),
        "kept_until_ms": plan.kept_until_ms(),
        "notes": notes,
        "suspended_retention": protection.suspensions,
        "skipped_schema_id": protection.skipped_schema_id,
        "executed": executed,
    })
}
