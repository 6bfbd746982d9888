//! `ottla storage backup`: copies a node's log directories to a backup directory.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use ottla_server::{RealDisk, all_dirs};
use ottla_storage::checkpoint;
use ottla_storage::dirs::{
    META_PROPERTIES, METADATA_LOG, MetaProperties, log_dir_name, parse_dir_name,
};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::capture::{self, Log};
use super::{replicas, segments, tiered};
use crate::failure::{Failure, Outcome, failed, file_error};
use crate::io::output::{Out, show_bytes};
use crate::io::progress::Progress;
use crate::shared::backup::files::{
    Checksum, Checksums, Listing, check_empty, check_space, create_dir, create_log_dir, discard,
};
use crate::shared::backup::manifest::{self, check_skipped, incomplete_note, warn_incomplete};
use crate::shared::node_config::ConfigArgs;
use crate::shared::problems::warn;
use crate::time::{now_millis, show_millis};

pub(crate) const EXAMPLES: &str = "\
The node can be running, and can be an Apache Kafka node. The backup is crash-consistent: it holds
all logs as of one point in time, and its transactions are consistent with their coordinators. Run
the command as the user that owns the files. For a multi-node cluster, use `ottla topic backup`.

The command fails, and leaves no backup, if a log directory is offline or unreadable, if one of the
node's replicas is in none of the directories, or if a record batch is corrupt.

The backup holds only the local segments of tiered topics. Remote storage needs its own backup.

Examples:
  ottla storage backup --to /backup/monday
  ottla storage backup --to /backup/monday --config /etc/kafka/server.properties";

pub(super) const MANIFEST: &str = "backup.json";
/// The files to back up from the top level of a data directory, because a node cannot rebuild them.
const OF_DIRECTORY: [&str; 2] = [META_PROPERTIES, "log-start-offset-checkpoint"];

#[derive(Debug, clap::Args)]
pub(crate) struct BackupArgs {
    /// Backup directory; must be new or empty
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
    /// Succeed despite offline log directories and corrupt batches; the manifest names them
    #[arg(long)]
    allow_incomplete: bool,
    #[command(flatten)]
    config: ConfigArgs,
}

/// The contents of [`MANIFEST`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Manifest {
    pub(super) made: String,
    cluster: String,
    pub(super) node: i32,
    /// The node's data directories. The backup has each in a subdirectory, numbered from 1.
    pub(super) directories: Vec<String>,
    pub(super) logs: usize,
    /// The total size of the segments and snapshots.
    pub(super) bytes: u64,
    #[serde(default)]
    pub(super) skipped: Vec<String>,
    /// The number of records in each log.
    #[serde(default)]
    records: BTreeMap<String, u64>,
    /// `None` in a backup of an older release.
    pub(super) files: Option<Checksums>,
    /// The topics that may have records in remote storage; `None` in a backup of an older release.
    pub(super) tiered_topics: Option<Vec<String>>,
}

/// A data directory that can be backed up.
struct Source {
    path: PathBuf,
    identity: MetaProperties,
    /// Its subdirectory in the backup.
    target: PathBuf,
}

pub(super) fn backup(args: &BackupArgs, out: &mut Out) -> Outcome {
    let dirs = all_dirs(&args.config.load()?);
    let mut skipped = Vec::new();
    let (identity, sources) = find_sources(&dirs, &args.to, &mut skipped)?;
    skipped.extend(sources.iter().filter_map(|source| tiered::skipped_store(&source.path)));
    check_skipped(&skipped, args.allow_incomplete)?;
    check_empty(&args.to)?;
    create_dir(&args.to)?;
    // Owner-only permissions: the backup contains all records and credentials.
    let only_owner = Permissions::from_mode(0o700);
    fs::set_permissions(&args.to, only_owner).map_err(|error| file_error(&args.to, &error))?;
    for Source { target, .. } in &sources {
        // This fails if another backup writes here, so the cleanup below removes only this one's files.
        fs::create_dir(target).map_err(|error| file_error(target, &error))?;
    }
    let mut manifest = Manifest {
        made: String::new(),
        cluster: identity.cluster_id.clone(),
        node: identity.node_id.0,
        directories: dirs.iter().map(|dir| dir.display().to_string()).collect(),
        logs: 0,
        bytes: 0,
        skipped,
        records: BTreeMap::new(),
        files: None,
        tiered_topics: None,
    };
    write_backup(args, &sources, &mut manifest)
        .inspect_err(|_| sources.iter().for_each(|source| discard(&source.target)))?;
    let tiered_topics = manifest.tiered_topics.take().unwrap_or_default();
    warn(tiered::warning(&tiered_topics).as_slice());
    let Manifest { made, cluster, node, directories, logs, bytes, skipped, .. } = manifest;
    warn_incomplete(&skipped);
    let summary = json!({
        "made": made,
        "cluster": cluster,
        "node": node,
        "directories": directories,
        "logs": logs,
        "bytes": bytes,
        "skipped": skipped,
        "tiered_topics": tiered_topics,
    });
    out.report(&summary, || {
        let (bytes, to, note) = (show_bytes(bytes), args.to.display(), incomplete_note(&skipped));
        let from = crate::client::text::shell_word(&to.to_string()).into_owned();
        format!(
            "Backed up {logs} logs ({bytes}) to {to}. To restore them, run `ottla storage \
             restore --from {from}`.{note}\n"
        )
    })
}

/// Returns the node's identity and its usable directories, and describes the others in `skipped`.
fn find_sources(
    dirs: &[PathBuf],
    to: &Path,
    skipped: &mut Vec<String>,
) -> Outcome<(MetaProperties, Vec<Source>)> {
    let (mut sources, mut failures) = (Vec::new(), Vec::new());
    for (path, number) in dirs.iter().zip(1_usize..) {
        let target = to.join(number.to_string());
        match read_identity(path) {
            Ok(identity) => sources.push(Source { path: path.clone(), identity, target }),
            Err(failure) => failures.push(failure),
        }
    }
    let Some(first) = sources.first() else {
        crate::shared::problems::first_failure(failures)?;
        return Err(Failure::Failed("the configuration lists no log directories".to_owned()));
    };
    let node = |source: &Source| {
        format!("node {} of cluster {}", source.identity.node_id, source.identity.cluster_id)
    };
    if let Some(other) = sources.iter().find(|source| node(source) != node(first)) {
        return Err(Failure::Failed(format!(
            "{} belongs to {}, but {} belongs to {}; correct log.dirs",
            other.path.display(),
            node(other),
            first.path.display(),
            node(first)
        )));
    }
    skipped.extend(failures.iter().map(|failure| format!("a log directory is offline: {failure}")));
    Ok((first.identity.clone(), sources))
}

fn read_identity(dir: &Path) -> Outcome<MetaProperties> {
    let identity = MetaProperties::read(&RealDisk::default(), dir).map_err(failed)?;
    let identity = identity.ok_or_else(|| {
        let dir = dir.display();
        Failure::NotFound(format!("{dir} is not a log directory: {META_PROPERTIES} is missing"))
    })?;
    fs::read_dir(dir).map_err(|error| file_error(dir, &error))?;
    Ok(identity)
}

/// Copies the sources, checks the copies, and completes and writes the manifest.
fn write_backup(args: &BackupArgs, sources: &[Source], manifest: &mut Manifest) -> Outcome {
    // Raise the open file limit, because every segment stays open until it is copied.
    ottla_server::raise_open_files();
    let disk = RealDisk::new(std::slice::from_ref(&args.to));
    for source in sources {
        for name in OF_DIRECTORY {
            let path = source.path.join(name);
            match fs::read(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(file_error(&path, &error)),
                Ok(bytes) => write(&source.target.join(name), &bytes)?,
            }
        }
    }
    let paths: Vec<_> = sources.iter().map(|source| source.path.clone()).collect();
    let logs = capture::capture(&paths)?;
    manifest.made = show_millis(now_millis());
    manifest.logs = logs.len();
    manifest.bytes = logs.iter().flat_map(|log| &log.files).map(|segment| segment.len).sum();
    check_space(&args.to, manifest.bytes)?;
    let mut progress = Progress::of_bytes(manifest.bytes);
    for (index, source) in sources.iter().enumerate() {
        let logs: Vec<_> = logs.iter().filter(|log| log.dir == index).collect();
        logs.iter().try_for_each(|log| copy(log, &source.target, &mut progress))?;
        write_recovery_points(&logs, &source.target)?;
    }
    progress.finish();
    let missing = check_metadata(sources, &logs, &mut manifest.tiered_topics)?;
    manifest.skipped.extend(missing);
    let listing = Listing::read(&args.to, MANIFEST)?;
    let scan = segments::scan(&listing);
    for (path, why) in scan.corrupt {
        let segment = path.split_once('/').map_or("", |(_, segment)| segment);
        manifest.skipped.push(format!("the node's {segment} is corrupt {why}"));
    }
    check_skipped(&manifest.skipped, args.allow_incomplete)?;
    manifest.records = scan.records;
    let checksum = |path: String| Checksum::of_file(&args.to.join(&path)).map(|sum| (path, sum));
    manifest.files = Some(listing.files.into_keys().map(checksum).collect::<Outcome<_>>()?);
    manifest::write(&disk, &args.to, MANIFEST, &*manifest)
}

/// Replays the metadata log. Sets `tiered_topics`, and describes the logs that the node should have, but that are
/// in none of the sources.
fn check_metadata(
    sources: &[Source],
    logs: &[Log],
    tiered_topics: &mut Option<Vec<String>>,
) -> Outcome<Option<String>> {
    let metadata = logs.iter().find(|log| log.name == METADATA_LOG);
    let Some((log, source)) = metadata.and_then(|log| Some((log, sources.get(log.dir)?))) else {
        // A formatted broker has no logs at all until its first start.
        let what =
            "the metadata log is in none of the backed-up directories (see metadata.log.dir)";
        return Ok((!logs.is_empty()).then(|| what.to_owned()));
    };
    let image = replicas::replay(&source.target.join(METADATA_LOG), log)?;
    *tiered_topics = Some(tiered::topics(&image));
    let ids: Vec<_> = sources.iter().filter_map(|source| source.identity.directory_id).collect();
    let mut checkpointed = BTreeSet::new();
    for Source { path, .. } in sources {
        let points = checkpoint::read(&RealDisk::default(), path, checkpoint::RECOVERY_POINT);
        let offsets = points.map_err(failed)?.offsets;
        checkpointed.extend(offsets.into_keys().map(|(topic, index)| log_dir_name(&topic, index)));
    }
    let missing = replicas::missing(&image, source.identity.node_id, &ids, &checkpointed, logs);
    Ok((!missing.is_empty()).then(|| {
        format!(
            "{} of the node's replicas are in none of the backed-up directories (see log.dirs): {}",
            missing.len(),
            missing.join(", ")
        )
    }))
}

/// Copies a log's files, each up to the length that it had when the log was captured.
fn copy(log: &Log, to: &Path, progress: &mut Progress) -> Outcome {
    let dir = to.join(&log.name);
    create_log_dir(&dir)?;
    for (name, bytes) in &log.small {
        write(&dir.join(name), bytes)?;
    }
    for segment in &log.files {
        let path = dir.join(&segment.name);
        let copied = File::create_new(&path)
            .and_then(|mut to| io::copy(&mut (&segment.file).take(segment.len), &mut to));
        let copied = copied.map_err(|error| file_error(&path, &error))?;
        if copied < segment.len {
            return Err(Failure::Failed(format!(
                "{}/{} was truncated from {} to {copied} bytes during the backup, which can \
                 happen on a follower after a leader change; try again",
                log.name, segment.name, segment.len
            )));
        }
        progress.add(copied);
    }
    Ok(())
}

fn write_recovery_points(logs: &[&Log], to: &Path) -> Outcome {
    let points = logs.iter().filter_map(|log| {
        let found = parse_dir_name(&log.name)?;
        Some((found.topic, found.partition, log.recovery_point()?))
    });
    let points: Vec<_> = points.collect();
    let points = points.iter().map(|(topic, index, at)| (topic.as_str(), *index, *at));
    write(&to.join(checkpoint::RECOVERY_POINT), checkpoint::render(points).as_bytes())
}

fn write(path: &Path, bytes: &[u8]) -> Outcome {
    fs::write(path, bytes).map_err(|error| file_error(path, &error))
}
