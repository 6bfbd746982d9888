//! Captures a consistent view of a running node's logs, for a backup.
//!
//! A capture opens each file and notes its length. Logs are append-only, so this equals what a crash would
//! have left at that time. Compaction and retention only rename and unlink files, so open files stay intact.
//!
//! To keep transactions consistent across logs, the lengths of the `__transaction_state` logs are read before
//! and after those of all other logs, and the capture is repeated if they grew. The lengths of the
//! `__consumer_offsets` logs are read before those of the topics that their offsets refer to.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::DirEntryExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use ottla_protocol::ids::Offset;
use ottla_storage::dirs::{LogKind, METADATA_LOG, QUORUM_STATE, parse_dir_name};

use crate::failure::{Failure, Outcome, file_error};

/// How long to retry while transactions or changing files prevent a consistent capture.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How often to try reading a consistent set of log lengths before listing the files again.
const TRIES: u32 = 200;
/// Small files that are copied along with the transaction indexes. The broker rebuilds the other indexes and
/// the later producer snapshots from the records.
const SMALL: [&str; 3] = ["partition.metadata", "leader-epoch-checkpoint", "quorum-state"];

/// A log's files at the time of the capture.
#[derive(Debug)]
pub(super) struct Log {
    /// The index of the data directory in the configuration.
    pub(super) dir: usize,
    /// The name of the log's directory.
    pub(super) name: String,
    /// Segments and metadata snapshots, sorted by name.
    pub(super) files: Vec<FilePrefix>,
    /// The name and content of each transaction index, of the first producer snapshot and of each file in `SMALL`.
    pub(super) small: Vec<(String, Vec<u8>)>,
    /// The inode of each file when it was opened, to detect files that were added, removed or replaced.
    names: Inodes,
}

/// An open file and its captured length.
#[derive(Debug)]
pub(super) struct FilePrefix {
    pub(super) name: String,
    pub(super) file: File,
    pub(super) len: u64,
}

/// The inodes of segments and snapshots, by file name.
type Inodes = BTreeMap<String, u64>;

/// The `files` and `small` fields of a [`Log`].
type Contents = (Vec<FilePrefix>, Vec<(String, Vec<u8>)>);

/// Opens all logs in the data directories, and records a consistent set of their lengths.
pub(super) fn capture(dirs: &[PathBuf]) -> Outcome<Vec<Log>> {
    let deadline = Instant::now() + TIMEOUT;
    let mut logs = Vec::new();
    let mut is_consistent = false;
    loop {
        // The lengths from the previous round count only if no file has been added, removed or replaced since then.
        let has_changed = refresh(dirs, &mut logs)?;
        if is_consistent && !has_changed {
            renew_quorum_state(dirs, &mut logs)?;
            return Ok(logs);
        }
        if Instant::now() > deadline {
            return Err(Failure::Failed(format!(
                "failed to find a consistent backup point within {} s: transactions or log files \
                 kept changing; try again when fewer transactions are running",
                TIMEOUT.as_secs()
            )));
        }
        for _ in 0..TRIES {
            is_consistent = measure(&mut logs, Log::measure)?;
            if is_consistent {
                break;
            }
        }
    }
}

/// Rereads `quorum-state`, because an election may have happened during the capture. A controller does not
/// start if its metadata log has a later epoch than `quorum-state`.
fn renew_quorum_state(dirs: &[PathBuf], logs: &mut [Log]) -> Outcome {
    for log in logs.iter_mut().filter(|log| log.name == METADATA_LOG) {
        let state = log.small.iter_mut().find(|(name, _)| name == QUORUM_STATE);
        if let (Some((_, bytes)), Some(dir)) = (state, dirs.get(log.dir)) {
            let path = dir.join(METADATA_LOG).join(QUORUM_STATE);
            *bytes = fs::read(&path).map_err(|error| file_error(&path, &error))?;
        }
    }
    Ok(())
}

/// Opens new and changed logs, and drops deleted ones. Returns whether anything changed.
fn refresh(dirs: &[PathBuf], logs: &mut Vec<Log>) -> Outcome<bool> {
    let mut before: BTreeMap<(usize, String), Log> =
        logs.drain(..).map(|log| ((log.dir, log.name.clone()), log)).collect();
    let mut has_changed = false;
    for (dir, path) in dirs.iter().enumerate() {
        for entry in fs::read_dir(path).map_err(|error| file_error(path, &error))? {
            let entry = entry.map_err(|error| file_error(path, &error))?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            let is_log = parse_dir_name(&name).is_some_and(|log| log.kind == LogKind::Normal);
            if !is_log && name != METADATA_LOG {
                continue;
            }
            let known = before.remove(&(dir, name.clone()));
            let now = names(&entry.path())?;
            match known {
                Some(log) if now.as_ref() == Some(&log.names) => logs.push(log),
                _ => {
                    has_changed = true;
                    logs.extend(open(&entry.path(), dir, name)?);
                }
            }
        }
    }
    // Set the order in which lengths are read. Committed offsets come first, so that the backup has every
    // consumed record. The metadata log comes last, so that it knows every topic in the backup.
    logs.sort_by_cached_key(|log| {
        let rank = match log.name.as_str() {
            METADATA_LOG => 2,
            name if name.starts_with("__consumer_offsets-") => 0,
            name if name.starts_with("__share_group_state-") => 0,
            _ => 1,
        };
        (rank, log.dir, log.name.clone())
    });
    Ok(has_changed || !before.is_empty())
}

/// Lists a log's segments and snapshots; `None` if it was deleted or its files are being replaced.
fn names(path: &Path) -> Outcome<Option<Inodes>> {
    let mut names = Inodes::new();
    let entries = match fs::read_dir(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        entries => entries.map_err(|error| file_error(path, &error))?,
    };
    for entry in entries {
        let entry = entry.map_err(|error| file_error(path, &error))?;
        let Ok(name) = entry.file_name().into_string() else { continue };
        if name.ends_with(".swap") {
            return Ok(None);
        }
        if name.ends_with(".log") || name.ends_with(".checkpoint") {
            names.insert(name, entry.ino());
        }
    }
    Ok(Some(names))
}

/// Opens a log's files, retrying if they change meanwhile; `None` if the log was deleted.
fn open(path: &Path, dir: usize, name: String) -> Outcome<Option<Log>> {
    let deadline = Instant::now() + TIMEOUT;
    while path.exists() {
        if let Some(names) = names(path)?
            && let Some((files, small)) = open_all(path, &names)?
            && self::names(path)?.as_ref() == Some(&names)
        {
            return Ok(Some(Log { dir, name, files, small, names }));
        }
        if Instant::now() > deadline {
            let path = path.display();
            return Err(Failure::Failed(format!(
                "failed to back up {path}: its files keep being replaced"
            )));
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    Ok(None)
}

/// Opens the listed files of a log; `None` if one was deleted.
fn open_all(path: &Path, names: &Inodes) -> Outcome<Option<Contents>> {
    let mut files = Vec::new();
    for name in names.keys() {
        let path = path.join(name);
        let opened = File::open(&path).and_then(|file| Ok((file.metadata()?.len(), file)));
        match opened {
            Ok((len, file)) => files.push(FilePrefix { name: name.clone(), file, len }),
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(file_error(&path, &error)),
        }
    }
    let mut small = Vec::new();
    let segments = names.keys().filter_map(|name| name.strip_suffix(".log"));
    // The first segment's snapshot has the transactions that began in records that are only in remote storage.
    let first = segments.clone().next().filter(|base| base.bytes().any(|digit| digit != b'0'));
    let snapshot = first.map(|base| format!("{base}.snapshot"));
    let aborted = segments.map(|base| format!("{base}.txnindex"));
    for name in aborted.chain(snapshot).chain(SMALL.map(str::to_owned)) {
        let path = path.join(&name);
        match fs::read(&path) {
            Ok(bytes) if bytes.is_empty() => {}
            Ok(bytes) => small.push((name, bytes)),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(file_error(&path, &error)),
        }
    }
    Ok(Some((files, small)))
}

/// Records the lengths of all logs with `reread`. Returns false if the transaction state changed meanwhile.
fn measure(logs: &mut [Log], reread: impl Fn(&mut Log) -> Outcome<bool>) -> Outcome<bool> {
    let is_state = |log: &Log| log.name.starts_with("__transaction_state-");
    let mut is_same = true;
    for log in logs.iter_mut().filter(|log| is_state(log)) {
        reread(log)?;
    }
    for log in logs.iter_mut().filter(|log| !is_state(log)) {
        reread(log)?;
    }
    for log in logs.iter_mut().filter(|log| is_state(log)) {
        is_same &= !reread(log)?;
    }
    Ok(is_same)
}

impl Log {
    /// The recovery point for the restored log; `None` if it never had a record. It is at the start of the
    /// newest segment, so recovery accepts the older segments: they are complete despite compaction gaps.
    pub(super) fn recovery_point(&self) -> Option<Offset> {
        let newest = self.files.iter().rfind(|piece| piece.name.ends_with(".log"))?;
        let base = newest.name.strip_suffix(".log")?.parse().ok()?;
        let point = Offset(base).plus(i64::from(newest.len > 0));
        (point > Offset::ZERO).then_some(point)
    }

    /// Rereads the length of the active segment, the only one that grows. Returns whether it changed.
    fn measure(&mut self) -> Outcome<bool> {
        let newest = self.files.iter_mut().rfind(|piece| piece.name.ends_with(".log"));
        let Some(newest) = newest else { return Ok(false) };
        let failed = |error| Failure::Failed(format!("{}/{}: {error}", self.name, newest.name));
        let len = newest.file.metadata().map_err(failed)?.len();
        Ok(std::mem::replace(&mut newest.len, len) != len)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use ottla_testkit::scratch;

    use super::*;

    fn append(path: &Path, bytes: &[u8]) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        let mut file = fs::OpenOptions::new().create(true).append(true).open(path).unwrap();
        file.write_all(bytes).unwrap();
    }

    #[test]
    fn a_log_is_kept_as_it_was_when_its_files_are_replaced_later() {
        let dir = scratch("moment");
        let segment = dir.join("orders-0/00000000000000000000.log");
        append(&segment, b"four");
        append(&dir.join("orders-0/00000000000000000000.index"), b"index");
        append(&dir.join("gone-0.0123456789abcdef0123456789abcdef-delete/0.log"), b"x");
        append(&dir.join("lost+found/0.log"), b"x");
        let logs = capture(std::slice::from_ref(&dir)).unwrap();
        append(&segment, b" more");
        fs::remove_dir_all(dir.join("orders-0")).unwrap();
        let [log] = logs.as_slice() else { panic!("{logs:?}") };
        let [piece] = log.files.as_slice() else { panic!("{log:?}") };
        assert_eq!((log.name.as_str(), piece.len), ("orders-0", 4));
        assert_eq!(piece.file.metadata().unwrap().len(), 9);
    }

    #[test]
    fn a_tiered_log_keeps_its_lineage_and_first_snapshot_and_the_store_is_not_a_log() {
        let dir = scratch("moment-tiered");
        for name in ["40.log", "40.snapshot", "50.log", "50.snapshot", "leader-epoch-checkpoint"] {
            append(&dir.join("orders-0").join(name), b"x");
        }
        for name in ["remote-storage/0.log", "remote-log-index-cache/0.log"] {
            append(&dir.join(name), b"x");
        }
        append(&dir.join("remote-log-metadata-7.snapshot"), b"x");
        let logs = capture(std::slice::from_ref(&dir)).unwrap();
        let [log] = logs.as_slice() else { panic!("{logs:?}") };
        let small: Vec<_> = log.small.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(small, ["40.snapshot", "leader-epoch-checkpoint"]);
    }

    #[test]
    fn the_recovery_point_covers_the_segments_before_an_empty_active_one() {
        let dir = scratch("moment-empty-active");
        append(&dir.join("orders-0/00000000000000000000.log"), b"four");
        append(&dir.join("orders-0/00000000000000000009.log"), b"");
        let logs = capture(std::slice::from_ref(&dir)).unwrap();
        let [log] = logs.as_slice() else { panic!("{logs:?}") };
        assert_eq!(log.recovery_point(), Some(Offset(9)));
    }

    #[test]
    fn a_new_segment_and_a_new_log_are_seen() {
        let dir = scratch("moment-roll");
        append(&dir.join("orders-0/00000000000000000000.log"), b"four");
        let dirs = [dir.clone()];
        let mut logs = Vec::new();
        assert!(refresh(&dirs, &mut logs).unwrap());
        assert!(!refresh(&dirs, &mut logs).unwrap());
        append(&dir.join("orders-0/00000000000000000004.log"), b"new");
        assert!(refresh(&dirs, &mut logs).unwrap());
        append(&dir.join("orders-1/00000000000000000000.log"), b"new");
        assert!(refresh(&dirs, &mut logs).unwrap());
        fs::remove_dir_all(dir.join("orders-0")).unwrap();
        assert!(refresh(&dirs, &mut logs).unwrap());
        assert_eq!(logs.len(), 1);
    }

    #[test]
    fn a_transaction_that_changes_meanwhile_is_seen() {
        let dir = scratch("moment-transactions");
        let state = dir.join("__transaction_state-0/00000000000000000000.log");
        append(&state, b"ongoing");
        append(&dir.join("orders-0/00000000000000000000.log"), b"four");
        let mut logs = Vec::new();
        refresh(std::slice::from_ref(&dir), &mut logs).unwrap();
        append(&state, b"before the call");
        assert!(measure(&mut logs, Log::measure).unwrap());
        let commit_meanwhile = |log: &mut Log| {
            if log.name == "orders-0" {
                append(&state, b"prepared");
            }
            log.measure()
        };
        assert!(!measure(&mut logs, commit_meanwhile).unwrap());
        assert!(measure(&mut logs, Log::measure).unwrap());
    }
}
