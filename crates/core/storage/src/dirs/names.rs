//! Builds and parses the names of partition directories, including the `-delete`, `-future` and
//! `-stray` suffixes, as Kafka's `LocalLog` does.

use std::path::Path;

use ottla_protocol::Uuid;
use ottla_protocol::ids::PartitionIndex;

use super::{At, DirsError};
use crate::disk::Disk;

/// The directory of the metadata log.
pub const METADATA_LOG: &str = "__cluster_metadata-0";

/// The directories of tiered storage in a log directory: Kafka's index cache, and the default object store.
const TIERED_STORAGE: [&str; 2] = ["remote-log-index-cache", "remote-storage"];

/// The file system's limit on the length of a file name.
const NAME_BYTES_MAX: usize = 255;

pub(super) const DELETE: &str = "-delete";
const FUTURE: &str = "-future";
pub(super) const STRAY: &str = "-stray";

/// The role of a partition directory, as given by its suffix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogKind {
    /// The current log of a replica.
    Normal,
    /// A log that awaits deletion. The topic name in its directory name may be truncated.
    Delete,
    /// A future log, which is the destination of a move between log directories. It replaces the
    /// current log once it has caught up.
    Future,
    /// A log that an earlier startup found not to be assigned to this broker. It is kept but not
    /// loaded. The topic name in its directory name may be truncated.
    Stray,
}

/// A partition directory, parsed from its name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundLog {
    /// The topic's name.
    pub topic: String,
    /// The partition index.
    pub partition: PartitionIndex,
    /// The directory's name.
    pub dir_name: String,
    /// The role of the directory.
    pub kind: LogKind,
}

/// The subdirectories of a log directory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Listing {
    /// The partition directories, sorted by name. The metadata log is not included.
    pub logs: Vec<FoundLog>,
    /// Whether the directory contains the metadata log.
    pub has_metadata_log: bool,
    /// Subdirectories that are not partition directories, such as `lost+found`. The caller reports
    /// and ignores them.
    pub odd: Vec<String>,
}

/// Lists the partition logs in the log directory `dir`.
///
/// # Errors
/// An I/O error.
pub fn list_logs(disk: &dyn Disk, dir: &Path) -> Result<Listing, DirsError> {
    let mut listing = Listing::default();
    for entry in disk.list(dir).at("list", dir)?.into_iter().filter(|entry| entry.is_dir) {
        if entry.name == METADATA_LOG {
            listing.has_metadata_log = true;
            continue;
        }
        if TIERED_STORAGE.contains(&entry.name.as_str()) {
            continue;
        }
        match parse_dir_name(&entry.name) {
            Some(log) => listing.logs.push(log),
            None => listing.odd.push(entry.name),
        }
    }
    Ok(listing)
}

/// Parses the name of a partition directory. The last `-` before any suffix separates topic and
/// partition.
#[must_use]
pub fn parse_dir_name(name: &str) -> Option<FoundLog> {
    let (plain, kind) =
        [(DELETE, LogKind::Delete), (FUTURE, LogKind::Future), (STRAY, LogKind::Stray)]
            .into_iter()
            .find_map(|(suffix, kind)| {
                let (plain, id) = name.strip_suffix(suffix)?.rsplit_once('.')?;
                (id.len() == 32 && id.bytes().all(|b| b.is_ascii_hexdigit()))
                    .then_some((plain, kind))
            })
            .unwrap_or((name, LogKind::Normal));
    let (topic, partition) = plain.rsplit_once('-')?;
    let is_number = !partition.is_empty() && partition.bytes().all(|b| b.is_ascii_digit());
    if !is_number {
        return None;
    }
    let partition = PartitionIndex(partition.parse().ok()?);
    let named = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if topic.is_empty() || !topic.bytes().all(named) {
        return None;
    }
    Some(FoundLog { topic: topic.to_owned(), partition, dir_name: name.to_owned(), kind })
}

/// Returns the directory name of a replica's current log.
#[must_use]
pub fn log_dir_name(topic: &str, partition: PartitionIndex) -> String {
    format!("{topic}-{partition}")
}

/// Returns the directory name of a log that awaits deletion. `unique` is a random id.
#[must_use]
pub fn delete_dir_name(topic: &str, partition: PartitionIndex, unique: Uuid) -> String {
    with_suffix(topic, partition, unique, DELETE)
}

/// Returns the directory name of a future log, the target of a move between log directories.
/// `unique` is a random id.
#[must_use]
pub fn future_dir_name(topic: &str, partition: PartitionIndex, unique: Uuid) -> String {
    with_suffix(topic, partition, unique, FUTURE)
}

/// Returns the directory name of a stray log, which is not assigned to this broker. `unique` is a
/// random id.
#[must_use]
pub fn stray_dir_name(topic: &str, partition: PartitionIndex, unique: Uuid) -> String {
    with_suffix(topic, partition, unique, STRAY)
}

/// Deletes a partition directory that was renamed to a [`delete_dir_name`]. This is slow, so run it
/// on a worker thread.
///
/// # Errors
/// An I/O error, or the name lacks the `-delete` suffix.
pub fn remove_log(disk: &dyn Disk, dir: &Path, name: &str) -> Result<(), DirsError> {
    let path = dir.join(name);
    if parse_dir_name(name).is_none_or(|log| log.kind != LogKind::Delete) {
        return Err(DirsError::NotMarked(path));
    }
    disk.remove_dir_all(&path).at("remove", &path)?;
    disk.sync_dir(dir).at("sync", dir)
}

fn with_suffix(topic: &str, partition: PartitionIndex, unique: Uuid, suffix: &str) -> String {
    let tail = format!("-{partition}.{:032x}{suffix}", u128::from_be_bytes(unique.0));
    let topic_len_max = NAME_BYTES_MAX.saturating_sub(tail.len());
    // Topic names are ASCII, so any length is a character boundary.
    let topic = topic.get(..topic_len_max).unwrap_or(topic);
    format!("{topic}{tail}")
}
