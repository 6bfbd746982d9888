//! `ottla storage`: formats, inspects, backs up, restores and recovers log directories.

mod args;
mod backup;
mod capture;
mod newer;
mod protection;
mod recover;
mod replicas;
mod restore;
mod segments;
mod tiered;

use std::path::{Path, PathBuf};

use ottla_server::{Format, RealDisk};
use ottla_storage::dirs::{Formatted, MetaProperties};
use serde_json::json;

pub(crate) use self::args::StorageArgs;
use self::args::{FormatArgs, StandaloneArgs, StorageCommand};
use crate::failure::{Failure, Outcome, failed, print_error};
use crate::io::output::Out;
use crate::scram::parse_add_scram;
use crate::shared::node_config::ConfigArgs;
use crate::shared::problems::warn;
use crate::storage_format::{first_voters, levels};

pub(crate) fn run(args: StorageArgs) -> Outcome {
    let mut out = Out::new(args.output);
    let done = match args.command {
        StorageCommand::Format(args) => format(&args, &mut out),
        StorageCommand::Info(args) => info(&args, &mut out),
        StorageCommand::Recover(args) => recover::recover(&args, &mut out),
        StorageCommand::Standalone(args) => standalone(&args, &mut out),
        StorageCommand::Backup(args) => backup::backup(&args, &mut out),
        StorageCommand::Restore(args) => restore::restore(&args, &mut out),
        StorageCommand::RandomUuid => {
            let id = ottla_server::random_uuid().to_string();
            out.report(&json!({"id": id}), || id.clone())
        }
    };
    // A closed output means exit code 0, so it must not hide a failure.
    done.and(out.flush())
}

fn format(args: &FormatArgs, out: &mut Out) -> Outcome {
    let levels =
        levels(args.release_version.as_deref(), &args.features).map_err(Failure::Failed)?;
    let initial = args.initial_controllers.as_deref();
    let voters = first_voters(args.standalone, args.no_initial_controllers, initial)
        .map_err(Failure::Usage)?;
    let credentials = args.add_scram.iter().map(|text| parse_add_scram(text));
    let credentials = credentials.collect::<Result<_, _>>().map_err(Failure::Usage)?;
    let config = args.config.load()?;
    let mut what = Format {
        cluster_id: args.cluster_id.clone(),
        voters,
        ignore_formatted: args.ignore_formatted,
        levels,
        credentials,
        controller: None,
    };
    if let Some(warning) = what.join_existing_quorum(&config).map_err(failed)? {
        print_error(format_args!("ottla: {warning}"));
    }
    if args.dry_run {
        let (cluster_id, plan) =
            ottla_server::plan_format(&RealDisk::default(), &config, &what).map_err(failed)?;
        let is_random = args.cluster_id.is_none() && plan.old.is_empty();
        return show_format_plan((!is_random).then_some(&cluster_id), &plan, out);
    }
    let (cluster_id, done) =
        ottla_server::format(&RealDisk::default(), &config, &what, &[]).map_err(failed)?;
    let row = |path: &PathBuf, state: &str| json!({"directory": path.display().to_string(), "cluster": cluster_id.to_string(), "state": state});
    let new = done.new.iter().map(|path| row(path, "formatted"));
    let rows: Vec<_> = new.chain(done.old.iter().map(|path| row(path, "left"))).collect();
    out.report(&rows.into(), || {
        let new =
            |path: &PathBuf| format!("Formatted {} for cluster {cluster_id}.\n", path.display());
        let old = |path: &PathBuf| format!("Skipped {}: already formatted.\n", path.display());
        done.new.iter().map(new).chain(done.old.iter().map(old)).collect()
    })
}

/// `cluster_id` is `None` if the real run would generate one.
fn show_format_plan(cluster_id: Option<&str>, plan: &Formatted, out: &mut Out) -> Outcome {
    let row = |path: &PathBuf, state: &str| {
        let directory = path.display().to_string();
        json!({"directory": directory, "cluster": cluster_id, "state": state, "dry_run": true})
    };
    let new = plan.new.iter().map(|path| row(path, "formatted"));
    let rows: Vec<_> = new.chain(plan.old.iter().map(|path| row(path, "left"))).collect();
    out.report(&rows.into(), || {
        let cluster =
            cluster_id.map_or_else(|| "a new cluster".to_owned(), |id| format!("cluster {id}"));
        let new = |path: &PathBuf| format!("Would format {} for {cluster}.\n", path.display());
        let old = |path: &PathBuf| format!("Would skip {}: already formatted.\n", path.display());
        plan.new.iter().map(new).chain(plan.old.iter().map(old)).collect()
    })
}

fn info(args: &ConfigArgs, out: &mut Out) -> Outcome {
    let config = args.load()?;
    let (mut rows, mut text, mut problems) = (Vec::new(), String::new(), Vec::new());
    for dir in config.log_dirs() {
        match MetaProperties::read(&RealDisk::default(), Path::new(dir)) {
            Ok(Some(meta)) => {
                let id = meta.directory_id.map(|id| id.to_string());
                text.push_str(&format!(
                    "{dir}: node {}, cluster {}, directory id {}\n",
                    meta.node_id,
                    meta.cluster_id,
                    id.as_deref().unwrap_or("none")
                ));
                rows.push(json!({
                    "directory": dir,
                    "node": meta.node_id.0,
                    "cluster": meta.cluster_id,
                    "directory_id": id,
                }));
            }
            Ok(None) => problems.push(format!("{dir} is not formatted")),
            Err(error) => problems.push(error.to_string()),
        }
    }
    out.report(&rows.into(), || text)?;
    if problems.is_empty() { Ok(()) } else { Err(Failure::Failed(problems.join("; "))) }
}

fn standalone(args: &StandaloneArgs, out: &mut Out) -> Outcome {
    let config = args.config.load()?;
    let found = ottla_server::stand_alone(&config, args.execute).map_err(failed)?;
    if config.has_tiered_storage() {
        warn(&[
            "brokers may delete remote segments according to the retention settings in this node's metadata log; \
             if another controller may have had a longer log, back up the remote storage before you \
             start the node"
                .to_owned(),
        ]);
    }
    let voters: Vec<_> = found.voters.iter().map(|id| id.0).collect();
    let summary = json!({
        "node": found.node.0,
        "voters": voters,
        "log_end": found.log_end.0,
        "epoch": found.epoch.0,
        "executed": args.execute,
    });
    out.report(&summary, || {
        let node = found.node;
        let names: Vec<_> = voters.iter().map(ToString::to_string).collect();
        let (names, end, epoch) = (names.join(", "), found.log_end, found.epoch);
        if args.execute {
            format!(
                "Node {node} is now the only voter (previous voters: {names}). Start the node.\n"
            )
        } else {
            format!(
                "Node {node}: voters {names}; the metadata log ends at offset {end}, epoch \
                 {epoch}.\nNothing was changed: add --execute to make this node the only \
                 voter.\n"
            )
        }
    })
}
