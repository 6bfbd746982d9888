//! `ottla storage`.

pub(crate) mod backup;
mod capture;

use std::path::{Path, PathBuf};

use ottla_metadata::features::{self, KRAFT_VERSION, METADATA_VERSION, MetadataVersion};
use ottla_server::{FirstVoters, Format, RealDisk};
use ottla_storage::dirs::MetaProperties;

use serde_json::json;

use crate::args::{ConfigArgs, FormatArgs, StandaloneArgs, StorageArgs, StorageCommand};
use crate::failed;
use crate::failure::{Failure, Outcome};
use crate::io::output::Out;
use crate::scram::credential;

pub(crate) fn run(args: StorageArgs) -> Outcome {
    let mut out = Out::new(args.output);
    let done = match args.command {
        StorageCommand::Format(args) => format(&args, &mut out),
        StorageCommand::Info(args) => info(&args, &mut out),
        StorageCommand::Standalone(args) => standalone(&args, &mut out),
        StorageCommand::Backup(args) => backup::backup(&args, &mut out),
        StorageCommand::Restore(args) => backup::restore(&args, &mut out),
        StorageCommand::RandomUuid => {
            let id = ottla_server::random_uuid().to_string();
            out.report(&json!({"id": id}), || id.clone())
        }
    };
    out.flush().and(done)
}

fn format(args: &FormatArgs, out: &mut Out) -> Outcome {
    let levels =
        levels(args.release_version.as_deref(), &args.features).map_err(Failure::Failed)?;
    let voters = first_voters(
        args.standalone,
        args.no_initial_controllers,
        args.initial_controllers.as_deref(),
    )
    .map_err(Failure::Usage)?;
    let credentials = args.add_scram.iter().map(|text| credential(text));
    let credentials = credentials.collect::<Result<_, _>>().map_err(Failure::Usage)?;
    let loaded = args.options().load().map_err(failed)?;
    let mut what = Format {
        cluster_id: args.cluster_id.clone(),
        voters,
        ignore_formatted: args.ignore_formatted,
        levels,
        credentials,
        controller: None,
    };
    if let Some(warning) = what.join_existing_quorum(&loaded.config).map_err(failed)? {
        eprintln!("ottla: {warning}");
    }
    let (cluster_id, done) =
        ottla_server::format(&RealDisk::default(), &loaded.config, &what).map_err(failed)?;
    let row = |path: &PathBuf, state: &str| json!({"directory": path.display().to_string(), "cluster": cluster_id.to_string(), "state": state});
    let new = done.new.iter().map(|path| row(path, "formatted"));
    let rows: Vec<_> = new.chain(done.old.iter().map(|path| row(path, "left"))).collect();
    out.report(&rows.into(), || {
        let new = done
            .new
            .iter()
            .map(|path| format!("Formatted {} for cluster {cluster_id}.\n", path.display()));
        let old =
            done.old.iter().map(|path| format!("Skipped {}: already formatted.\n", path.display()));
        new.chain(old).collect()
    })
}

/// What `--standalone`, `--no-initial-controllers` and `--initial-controllers` say, of which at most one
/// is given.
pub(crate) fn first_voters(
    is_standalone: bool,
    joins_others: bool,
    initial: Option<&str>,
) -> Result<FirstVoters, String> {
    match initial {
        Some(list) => FirstVoters::initial(list),
        None if is_standalone => Ok(FirstVoters::Standalone),
        None if joins_others => Ok(FirstVoters::Others),
        None => Ok(FirstVoters::Configured),
    }
}

/// Feature levels asked for: `--release-version` and `--feature`.
pub(crate) fn levels(
    release: Option<&str>,
    asked: &[(String, String)],
) -> Result<Vec<(String, i16)>, String> {
    let mut levels = Vec::new();
    if let Some(release) = release {
        let version = MetadataVersion::from_name(release).ok_or_else(|| {
            let (oldest, latest) =
                (MetadataVersion::MINIMUM.name(), MetadataVersion::LATEST.name());
            format!(
                "unknown --release-version {release}; supported versions are {oldest} to {latest}"
            )
        })?;
        levels.push((METADATA_VERSION.to_owned(), version.0));
        if version != MetadataVersion::LATEST {
            // What later releases switched on by default is newer than the version asked for.
            let others = features::FEATURES.iter().map(|feature| feature.name);
            let others = others.filter(|name| ![METADATA_VERSION, KRAFT_VERSION].contains(name));
            levels.extend(others.map(|name| (name.to_owned(), default_level(name, version))));
        }
    }
    for (name, level) in asked {
        let feature = features::find(name).ok_or_else(|| {
            let known: Vec<_> = features::FEATURES.iter().map(|feature| feature.name).collect();
            format!("unknown --feature {name}; supported features are {}", known.join(", "))
        })?;
        let range = feature.min..=feature.max;
        let level = level.parse().ok().filter(|level| *level == 0 || range.contains(level));
        let level = level.ok_or_else(|| {
            format!("--feature {name}: expected a level from {} to {}", feature.min, feature.max)
        })?;
        if name == METADATA_VERSION && release.is_some() {
            return Err(
                "--release-version and --feature metadata.version are mutually exclusive".into()
            );
        }
        levels.retain(|(known, _)| known != name);
        levels.push((name.clone(), level));
    }
    Ok(levels)
}

/// The level of a feature in a new cluster of a metadata version, that of the voters among them.
pub(crate) fn level_of(name: &str, version: MetadataVersion) -> i16 {
    if name == KRAFT_VERSION {
        i16::from(MetadataVersion::from_name("3.9").is_some_and(|since| version >= since))
    } else {
        default_level(name, version)
    }
}

/// The level a feature has by default in a cluster that starts with a metadata version.
fn default_level(name: &str, version: MetadataVersion) -> i16 {
    let since = |name| MetadataVersion::from_name(name).is_some_and(|since| version >= since);
    match name {
        features::GROUP_VERSION => i16::from(since("4.0-IV0")),
        features::TRANSACTION_VERSION => 2 * i16::from(since("4.0-IV2")),
        features::ELR_VERSION => i16::from(since("4.1-IV0")),
        features::SHARE_VERSION => i16::from(since("4.2-IV0")) + i16::from(since("4.4-IV0")),
        features::STREAMS_VERSION => i16::from(since("4.2-IV1")),
        _ => 0,
    }
}

fn info(args: &ConfigArgs, out: &mut Out) -> Outcome {
    let loaded = args.options().load().map_err(failed)?;
    let (mut rows, mut text, mut problems) = (Vec::new(), String::new(), Vec::new());
    for dir in loaded.config.log_dirs() {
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
    let loaded = args.config.options().load().map_err(failed)?;
    let found = ottla_server::stand_alone(&loaded.config, args.execute).map_err(failed)?;
    let voters: Vec<_> = found.voters.iter().map(|id| id.0).collect();
    let told = json!({
        "node": found.node.0,
        "voters": voters,
        "log_end": found.log_end.0,
        "epoch": found.epoch.0,
        "executed": args.execute,
    });
    out.report(&told, || {
        let node = found.node;
        let names: Vec<_> = voters.iter().map(ToString::to_string).collect();
        let (names, end, epoch) = (names.join(", "), found.log_end, found.epoch);
        match args.execute {
            true => format!(
                "Node {node} is now the only voter (previous voters: {names}). Start the node.\n"
            ),
            false => format!(
                "Node {node}: voters {names}; the metadata log ends at offset {end}, epoch \
                 {epoch}.\nNothing was changed: add --execute to make this node the only \
                 voter.\n"
            ),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_begins_with_the_feature_levels_that_kafka_gives_it() {
        // As `kafka-storage format --release-version` of 4.4.0 writes them:
        // eligible leader replicas, group, share, streams, transaction.
        for (release, want) in [
            ("3.9", [0, 0, 0, 0, 0]),
            ("4.0-IV0", [0, 1, 0, 0, 0]),
            ("4.0", [0, 1, 0, 0, 2]),
            ("4.1", [1, 1, 0, 0, 2]),
            ("4.2-IV0", [1, 1, 1, 0, 2]),
            ("4.3", [1, 1, 1, 1, 2]),
            ("4.4-IV0", [1, 1, 2, 1, 2]),
            ("4.4", [1, 1, 2, 1, 2]),
        ] {
            let version = MetadataVersion::from_name(release).unwrap();
            let levels = features::FEATURES.iter().map(|feature| feature.name);
            let levels = levels.filter(|name| ![METADATA_VERSION, KRAFT_VERSION].contains(name));
            let levels: Vec<_> = levels.map(|name| default_level(name, version)).collect();
            assert_eq!(levels, want, "{release}");
        }
    }
}
