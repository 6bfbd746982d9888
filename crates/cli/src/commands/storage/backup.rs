//! `ottla storage backup` and `ottla storage restore`: copy a node's log directories to and from a backup.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use ottla_server::{RealDisk, all_dirs};
use ottla_storage::dirs::{META_PROPERTIES, MetaProperties, parse_dir_name};
use ottla_storage::{Disk, checkpoint};
use serde_json::{Value, json};

use super::capture::{self, Log};
use crate::args::ConfigArgs;
use crate::failure::{Failure, Outcome, failed, file_error};
use crate::io::input::read_manifest;
use crate::io::output::{Out, array, show_bytes};
use crate::io::progress::Progress;
use crate::time::{now_millis, show_millis};

pub(crate) const EXAMPLES: &str = "\
The node can be running, and can be an Apache Kafka node. The backup is crash-consistent: it holds
all logs as of one point in time, and its transactions are consistent with their coordinators. Run
the command as the user that owns the files. For a multi-node cluster, use `ottla topic backup`.

Examples:
  ottla storage backup --to /backup/monday
  ottla storage backup --to /backup/monday --config /etc/kafka/server.properties
  ottla start --port 19092 --data-dir /backup/monday/1    # inspect the backup; this modifies it";

pub(crate) const RESTORE_EXAMPLES: &str =
    "The log directories must be empty or absent. Existing data is never overwritten.

Examples:
  ottla storage restore --from /backup/monday
  ottla storage restore --from /backup/monday --config /etc/kafka/server.properties";

/// The manifest is written last, so a backup without it is incomplete.
const MANIFEST: &str = "backup.json";
/// The files to back up from the top level of a data directory, because a node cannot rebuild them.
const OF_DIRECTORY: [&str; 2] = [META_PROPERTIES, "log-start-offset-checkpoint"];

#[derive(Debug, clap::Args)]
pub(crate) struct BackupArgs {
    /// Backup directory; must be new or empty
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
    #[command(flatten)]
    config: ConfigArgs,
}

#[derive(Debug, clap::Args)]
pub(crate) struct RestoreArgs {
    /// Backup directory written by `ottla storage backup`
    #[arg(long, value_name = "DIR")]
    from: PathBuf,
    #[command(flatten)]
    config: ConfigArgs,
}

pub(super) fn backup(args: &BackupArgs, out: &mut Out) -> Outcome {
    let dirs = all_dirs(&args.config.load()?);
    let first = dirs.first().map_or(Path::new(""), PathBuf::as_path);
    let identity = MetaProperties::read(&RealDisk::default(), first).map_err(failed)?;
    let identity = identity.ok_or_else(|| {
        let dir = first.display();
        Failure::NotFound(format!("{dir} is not a log directory: {META_PROPERTIES} is missing"))
    })?;
    make_empty(&args.to)?;
    // Raise the open file limit, because every segment stays open until it is copied.
    ottla_server::raise_open_files();
    // Owner-only permissions: the backup contains all records and credentials.
    let only_owner = Permissions::from_mode(0o700);
    fs::set_permissions(&args.to, only_owner).map_err(|error| file_error(&args.to, &error))?;
    let disk = RealDisk::new(std::slice::from_ref(&args.to));
    let mut files = Vec::new();
    for (index, dir) in dirs.iter().enumerate() {
        for name in OF_DIRECTORY {
            match fs::read(dir.join(name)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                read => {
                    let bytes = read.map_err(|error| file_error(&dir.join(name), &error))?;
                    files.push((backup_dir(&args.to, index).join(name), bytes));
                }
            }
        }
    }
    let logs = capture::capture(&dirs)?;
    let made = now_millis();
    let bytes = logs.iter().flat_map(|log| &log.files).map(|segment| segment.len).sum();
    check_space(&args.to, bytes)?;
    let mut progress = Progress::of_bytes(bytes);
    for index in 0..dirs.len() {
        make(&backup_dir(&args.to, index))?;
    }
    for (path, bytes) in files {
        write(&path, &bytes)?;
    }
    for log in &logs {
        copy(log, &backup_dir(&args.to, log.dir), &mut progress)?;
    }
    for index in 0..dirs.len() {
        let points = logs.iter().filter(|log| log.dir == index).filter_map(|log| {
            let found = parse_dir_name(&log.name)?;
            Some((found.topic, found.partition, log.recovery_point()?))
        });
        let points: Vec<_> = points.collect();
        let points = points.iter().map(|(topic, index, at)| (topic.as_str(), *index, *at));
        let path = backup_dir(&args.to, index).join(checkpoint::RECOVERY_POINT);
        write(&path, checkpoint::render(points).as_bytes())?;
    }
    progress.finish();
    sync(&disk, &args.to)?;
    let manifest = json!({
        "made": show_millis(made),
        "cluster": identity.cluster_id,
        "node": identity.node_id.0,
        "directories": dirs.iter().map(|dir| dir.display().to_string()).collect::<Vec<_>>(),
        "logs": logs.len(),
        "bytes": bytes,
    });
    write(&args.to.join(MANIFEST), format!("{manifest:#}\n").as_bytes())?;
    sync(&disk, &args.to)?;
    out.report(&manifest, || {
        let (logs, bytes, to) = (logs.len(), show_bytes(bytes), args.to.display());
        let from = crate::client::text::shell_word(&to.to_string()).into_owned();
        format!(
            "Backed up {logs} logs ({bytes}) to {to}. To restore them, run `ottla storage \
             restore --from {from}`.\n"
        )
    })
}

pub(super) fn restore(args: &RestoreArgs, out: &mut Out) -> Outcome {
    let manifest = read_manifest(&args.from, MANIFEST)?;
    let count = array(&manifest, "directories").len();
    if count == 0 {
        let path = args.from.join(MANIFEST).display().to_string();
        return Err(Failure::Failed(format!("{path} lists no log directories")));
    }
    let dirs = all_dirs(&args.config.load()?);
    if dirs.len() != count {
        return Err(Failure::Failed(format!(
            "the backup has {count} log directories, but the configuration has {}; list the same \
             number in log.dirs, in the same order",
            dirs.len()
        )));
    }
    let sources: Vec<_> = (0..count).map(|index| backup_dir(&args.from, index)).collect();
    let bytes = manifest.get("bytes").and_then(Value::as_u64).unwrap_or(0);
    let mut progress = Progress::of_bytes(bytes);
    dirs.iter().try_for_each(|dir| make_empty(dir))?;
    let mut needed: BTreeMap<u64, (&Path, u64)> = BTreeMap::new();
    for (backup_dir, dir) in sources.iter().zip(&dirs) {
        let of = fs::metadata(dir).map_err(|error| file_error(dir, &error))?.dev();
        needed.entry(of).or_insert((dir, 0)).1 += size(backup_dir)?;
    }
    needed.values().try_for_each(|(dir, bytes)| check_space(dir, *bytes))?;
    let disk = RealDisk::new(&dirs);
    for (backup_dir, dir) in sources.iter().zip(&dirs) {
        // Restore `meta.properties` last, so that no node can start from a partial restore.
        copy_tree(backup_dir, dir, &mut progress)?;
        sync(&disk, dir)?;
        let path = backup_dir.join(META_PROPERTIES);
        let identity = fs::read(&path).map_err(|error| file_error(&path, &error))?;
        write(&dir.join(META_PROPERTIES), &identity)?;
        sync(&disk, dir)?;
    }
    progress.finish();
    let names: Vec<_> = dirs.iter().map(|dir| dir.display().to_string()).collect();
    let node = manifest.get("node").and_then(Value::as_i64).unwrap_or(0);
    let made = manifest.get("made").and_then(Value::as_str).unwrap_or_default();
    out.report(&json!({"node": node, "made": made, "directories": names}), || {
        format!("Restored node {node} as of {made} to {}. Start the node.\n", names.join(", "))
    })
}

/// The backup's subdirectory for the data directory at `index` in the configuration.
fn backup_dir(backup: &Path, index: usize) -> PathBuf {
    backup.join((index + 1).to_string())
}

/// Copies a log's files, each up to the length that it had when the log was captured.
fn copy(log: &Log, to: &Path, progress: &mut Progress) -> Outcome {
    let dir = to.join(&log.name);
    make(&dir)?;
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

/// Copies a directory recursively, except for `meta.properties`.
fn copy_tree(from: &Path, to: &Path, progress: &mut Progress) -> Outcome {
    for entry in fs::read_dir(from).map_err(|error| file_error(from, &error))? {
        let entry = entry.map_err(|error| file_error(from, &error))?;
        let (path, target) = (entry.path(), to.join(entry.file_name()));
        let kind = entry.file_type().map_err(|error| file_error(&path, &error))?;
        if kind.is_dir() {
            make(&target)?;
            copy_tree(&path, &target, progress)?;
        } else if entry.file_name() != META_PROPERTIES {
            progress.add(fs::copy(&path, &target).map_err(|error| file_error(&target, &error))?);
        }
    }
    Ok(())
}

/// The total size of the files under a directory, in bytes.
fn size(path: &Path) -> Outcome<u64> {
    let failed = |error: io::Error| file_error(path, &error);
    let mut bytes = 0;
    for entry in fs::read_dir(path).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        let meta = entry.metadata().map_err(failed)?;
        bytes += if meta.is_dir() { size(&entry.path())? } else { meta.len() };
    }
    Ok(bytes)
}

fn make(dir: &Path) -> Outcome {
    fs::create_dir_all(dir).map_err(|error| file_error(dir, &error))
}

/// Creates a directory. An existing one must be empty, apart from `lost+found`.
fn make_empty(dir: &Path) -> Outcome {
    make(dir)?;
    let mut entries = fs::read_dir(dir).map_err(|error| file_error(dir, &error))?;
    match entries.find(|entry| entry.as_ref().map_or(true, |one| one.file_name() != "lost+found")) {
        None => Ok(()),
        Some(_) => Err(Failure::Failed(format!(
            "{} is not empty; existing data is never overwritten",
            dir.display()
        ))),
    }
}

fn write(path: &Path, bytes: &[u8]) -> Outcome {
    fs::write(path, bytes).map_err(|error| file_error(path, &error))
}

fn check_space(dir: &Path, bytes: u64) -> Outcome {
    let space = RealDisk::default().space(dir).map_err(|error| file_error(dir, &error))?;
    if space.available < bytes {
        return Err(Failure::Failed(format!(
            "not enough disk space: {} required, {} free at {}",
            show_bytes(bytes),
            show_bytes(space.available),
            dir.display()
        )));
    }
    Ok(())
}

/// Flushes everything under a directory to disk.
pub(crate) fn sync(disk: &RealDisk, dir: &Path) -> Outcome {
    match disk.sync_tree(dir, usize::MAX) {
        Ok(true) => Ok(()),
        Ok(false) => sync_each(dir),
        Err(error) => Err(file_error(dir, &error)),
    }
}

fn sync_each(path: &Path) -> Outcome {
    let failed = |error: io::Error| file_error(path, &error);
    let file = File::open(path).map_err(failed)?;
    if file.metadata().map_err(failed)?.is_dir() {
        for entry in fs::read_dir(path).map_err(failed)? {
            sync_each(&entry.map_err(failed)?.path())?;
        }
    }
    file.sync_all().map_err(failed)
}
