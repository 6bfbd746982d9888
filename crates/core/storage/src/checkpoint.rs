//! Offset checkpoint files, like Kafka's `OffsetCheckpointFile`: text files with one offset per
//! partition, which are replaced atomically.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use ottla_protocol::Uuid;
use ottla_protocol::ids::{Offset, PartitionIndex};

use crate::dirs::{DirsError, files};
use crate::disk::Disk;

/// The checkpoint of recovery points. A log is durable below its recovery point, and crash recovery
/// scans the rest.
pub const RECOVERY_POINT: &str = "recovery-point-offset-checkpoint";
/// The checkpoint of high watermarks.
pub const HIGH_WATERMARK: &str = "replication-offset-checkpoint";
/// The checkpoint file of log start offsets. It lists only the partitions whose log start offset is
/// above their first segment's base offset.
pub const LOG_START: &str = "log-start-offset-checkpoint";
/// The checkpoint of each compacted partition's first dirty offset.
pub const CLEANER: &str = "cleaner-offset-checkpoint";

/// The topic of an entry in [`RECOVERY_POINT`] that says that the file's writer leaves no gaps between segments. No
/// topic can have this name, so Kafka and earlier releases ignore the entry, and drop it when they write the file.
pub const OWN_ROLLS: &str = "ottla:own-rolls";

/// Each entry of [`LOG_START`] has a second one with its checksum, whose topic has this prefix. Like [`OWN_ROLLS`], those are
/// gone once Kafka or an earlier release has written the file.
const CHECKSUM_PREFIX: &str = "ottla:crc:";

/// The topic of the entry that holds the checksum of all other entries, in the files that have one.
const FILE_CHECKSUM: &str = "ottla:crc";
/// A wrong entry in these files would prove a loss, expose uncommitted records, or make compaction revive deleted keys.
const WITH_FILE_CHECKSUM: [&str; 3] = [RECOVERY_POINT, HIGH_WATERMARK, CLEANER];

/// The prefix of the topic in an entry of [`RECOVERY_POINT`] that holds a log's [`gapless_from`](crate::Log::gapless_from).
pub const GAPLESS_PREFIX: &str = "ottla:gapless:";
/// The prefix of the topic in an entry of [`RECOVERY_POINT`] that repeats an entry of [`LOG_START`], a few seconds later.
pub const LOG_START_PREFIX: &str = "ottla:start:";
/// The prefix of the topic in an entry of [`RECOVERY_POINT`] that holds the base offset of a log's first segment, unless that is 0.
pub const FIRST_SEGMENT_PREFIX: &str = "ottla:first:";
/// The prefix of the topic in an entry of [`RECOVERY_POINT`] that holds the [`fingerprint`] of a log's topic id.
pub const TOPIC_ID_PREFIX: &str = "ottla:id:";
/// The prefix of the topic in an entry of [`RECOVERY_POINT`] that holds a log's [`epochs_checksum`](crate::Log::epochs_checksum).
pub const EPOCHS_PREFIX: &str = "ottla:epochs:";

/// Offsets by topic and partition.
pub type Offsets = BTreeMap<(String, PartitionIndex), Offset>;

/// The result of reading a checkpoint file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Checkpoint {
    /// The checkpointed offsets; empty if the file is missing or corrupt.
    pub offsets: Offsets,
    /// A warning for the caller to log if the file is corrupt. A corrupt file is treated as
    /// missing, which causes extra recovery, replication or compaction work.
    pub damage: Option<String>,
    /// The entries that contradict their checksums. They are not among `offsets`.
    pub corrupt: Offsets,
    /// The entries with the [`GAPLESS_PREFIX`], by their topics' names, if the file is verified. They are not among `offsets`.
    pub gapless: Offsets,
    /// Likewise, the entries with the [`LOG_START_PREFIX`].
    pub log_starts: Offsets,
    /// Likewise, the entries with the [`FIRST_SEGMENT_PREFIX`].
    pub first_segments: Offsets,
    /// Likewise, the entries with the [`TOPIC_ID_PREFIX`].
    pub topic_ids: Offsets,
    /// Likewise, the entries with the [`EPOCHS_PREFIX`].
    pub epoch_checksums: Offsets,
    /// Whether the file has a correct checksum of all its entries, so that this release was the last to write it.
    pub is_verified: bool,
}

/// An error in the text of a checkpoint file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidCheckpoint {
    /// The first line is not the supported format version.
    #[error("unsupported version {0:?} in line 1, expected 0")]
    Version(String),
    /// The second line is not the number of entries.
    #[error("line 2 is {0:?}, expected the number of entries")]
    Count(String),
    /// An entry line is malformed.
    #[error("line {line} is {text:?}, expected {expected:?}")]
    Entry {
        /// The line number, starting at 1.
        line: usize,
        /// The first characters of the line.
        text: String,
        /// The expected format of an entry.
        expected: &'static str,
    },
    /// The last line lacks its newline, so the file may be truncated.
    #[error("the last line has no newline and may be truncated")]
    Cut,
    /// The number of entries differs from the declared count.
    #[error("found {found} entries, but line 2 declares {stated}")]
    Entries {
        /// The number of entries in the file.
        found: usize,
        /// The number of entries that line 2 declares.
        stated: usize,
    },
}

/// Reads the checkpoint file `name` in the log directory `dir`.
///
/// # Errors
/// An I/O error. A corrupt file is reported in [`Checkpoint::damage`] instead.
pub fn read(disk: &dyn Disk, dir: &Path, name: &str) -> Result<Checkpoint, DirsError> {
    let path = dir.join(name);
    let parsed = match files::read_text(disk, &path) {
        Ok(None) => return Ok(Checkpoint::default()),
        Ok(Some(text)) => parse(&text).map_err(|it| it.to_string()).and_then(|it| verify(name, it)),
        Err(DirsError::Malformed { what, .. }) => Err(what),
        Err(error) => return Err(error),
    };
    Ok(parsed.unwrap_or_else(|what| {
        let damage = format!("ignoring the corrupt file {}: {what}", path.display());
        Checkpoint { damage: Some(damage), ..Checkpoint::default() }
    }))
}

/// Atomically and durably replaces the checkpoint file `name` in the log directory `dir`.
///
/// # Errors
/// An I/O error. The file then has either its old or its new content.
pub fn write<'a>(
    disk: &dyn Disk,
    dir: &Path,
    name: &str,
    offsets: impl IntoIterator<Item = (&'a str, PartitionIndex, Offset)>,
) -> Result<(), DirsError> {
    let mut entries = Vec::from_iter(offsets);
    if WITH_FILE_CHECKSUM.contains(&name) && !entries.is_empty() {
        entries.push((FILE_CHECKSUM, PartitionIndex(0), file_checksum(entries.iter().copied())));
    }
    // A wrong log start offset would delete records, on the followers too.
    let protected = entries.iter().filter(|_| name == LOG_START);
    let checksums = Vec::from_iter(
        protected.map(|&(topic, index, offset)| (checksum_key(topic), index, checksum(offset))),
    );
    let checksums =
        checksums.iter().map(|(key, index, checksum)| (key.as_str(), *index, *checksum));
    let text = render(entries.iter().copied().chain(checksums));
    files::replace(disk, &dir.join(name), text.as_bytes())
}

/// Compares the entries with their checksums, if the file has any.
fn verify(name: &str, mut entries: Offsets) -> Result<Checkpoint, String> {
    let stored = entries.remove(&(FILE_CHECKSUM.to_owned(), PartitionIndex(0)));
    let others = entries.iter().map(|((topic, index), offset)| (topic.as_str(), *index, *offset));
    let is_verified = stored.is_some_and(|stored| stored == file_checksum(others));
    // The other logs still need their recovery points, so there a wrong checksum only voids the evidence.
    if stored.is_some() && !is_verified && name != RECOVERY_POINT {
        return Err("its checksum is wrong".to_owned());
    }
    let mut take_evidence = |prefix: &str| {
        let found = entries.extract_if(.., |(topic, _), _| topic.starts_with(prefix));
        let renamed =
            found.map(|((topic, index), at)| ((topic.replacen(prefix, "", 1), index), at));
        Offsets::from_iter(renamed.filter(|_| is_verified))
    };
    let (gapless, log_starts) = (take_evidence(GAPLESS_PREFIX), take_evidence(LOG_START_PREFIX));
    let first_segments = take_evidence(FIRST_SEGMENT_PREFIX);
    let topic_ids = take_evidence(TOPIC_ID_PREFIX);
    let epoch_checksums = take_evidence(EPOCHS_PREFIX);
    let (checksums, offsets): (Offsets, Offsets) =
        entries.into_iter().partition(|((topic, _), _)| topic.starts_with(CHECKSUM_PREFIX));
    let (offsets, corrupt) = offsets.into_iter().partition(|((topic, index), offset)| {
        checksums.is_empty()
            || checksums.get(&(checksum_key(topic), *index)) == Some(&checksum(*offset))
    });
    Ok(Checkpoint {
        offsets,
        damage: None,
        corrupt,
        gapless,
        log_starts,
        first_segments,
        topic_ids,
        epoch_checksums,
        is_verified,
    })
}

/// Returns the checksum of the entries in the order of their names. As in [`parse`], a repeated name keeps its last offset.
fn file_checksum<'a>(entries: impl Iterator<Item = (&'a str, PartitionIndex, Offset)>) -> Offset {
    let sorted =
        BTreeMap::from_iter(entries.map(|(topic, index, offset)| ((topic, index), offset)));
    let text = render(sorted.into_iter().map(|((topic, index), offset)| (topic, index, offset)));
    Offset(ottla_protocol::crc32c(text.as_bytes()).into())
}

/// Returns a number that tells a topic from others with the same name.
#[must_use]
pub fn fingerprint(topic_id: Uuid) -> Offset {
    Offset(ottla_protocol::crc32c(&topic_id.0).into())
}

fn checksum_key(topic: &str) -> String {
    format!("{CHECKSUM_PREFIX}{topic}")
}

fn checksum(offset: Offset) -> Offset {
    Offset(ottla_protocol::crc32c(&offset.0.to_be_bytes()).into())
}

/// Parses an offset checkpoint. An empty file has no entries.
///
/// # Errors
/// The text is malformed; the error names the line.
pub fn parse(text: &str) -> Result<Offsets, InvalidCheckpoint> {
    let entry = |line: &str| {
        let mut words = line.split_ascii_whitespace();
        let (topic, partition, offset) = (words.next()?, words.next()?, words.next()?);
        let partition = partition.parse().ok().filter(|&partition| partition >= 0)?;
        let offset = offset.parse().ok()?;
        let key = (topic.to_owned(), PartitionIndex(partition));
        words.next().is_none().then_some((key, Offset(offset)))
    };
    Ok(parse_lines(text, "topic partition offset", entry)?.into_iter().collect())
}

/// Formats `offsets` as the text of a checkpoint file.
pub fn render<'a>(offsets: impl IntoIterator<Item = (&'a str, PartitionIndex, Offset)>) -> String {
    render_lines(offsets.into_iter().map(|(topic, partition, offset)| {
        move |text: &mut String| write!(text, "{topic} {partition} {offset}")
    }))
}

/// Parses the layout that all checkpoint files share: version 0, the entry count, and one entry per
/// line.
///
/// # Errors
/// The text is malformed; the error names the line, and quotes `expected` as the entry format.
pub fn parse_lines<T>(
    text: &str,
    expected: &'static str,
    entry: impl Fn(&str) -> Option<T>,
) -> Result<Vec<T>, InvalidCheckpoint> {
    let short = |line: Option<&str>| line.unwrap_or_default().chars().take(80).collect::<String>();
    let mut lines = text.lines();
    let Some(version) = lines.next() else { return Ok(Vec::new()) };
    if version.trim() != "0" {
        return Err(InvalidCheckpoint::Version(short(Some(version))));
    }
    let count = lines.next();
    let stated: usize = count
        .and_then(|line| line.trim().parse().ok())
        .ok_or_else(|| InvalidCheckpoint::Count(short(count)))?;
    let mut found = Vec::new();
    for (i, line) in lines.enumerate().filter(|(_, line)| !line.trim().is_empty()) {
        let invalid =
            || InvalidCheckpoint::Entry { line: i + 3, text: short(Some(line)), expected };
        found.push(entry(line).ok_or_else(invalid)?);
    }
    if !text.ends_with('\n') {
        return Err(InvalidCheckpoint::Cut); // The last number may have lost digits.
    }
    if found.len() != stated {
        return Err(InvalidCheckpoint::Entries { found: found.len(), stated });
    }
    Ok(found)
}

/// Formats `entries` in the layout that [`parse_lines`] reads.
pub fn render_lines<E>(entries: impl Iterator<Item = E>) -> String
where
    E: FnOnce(&mut String) -> std::fmt::Result,
{
    let (mut lines, mut count) = (String::new(), 0usize);
    for entry in entries {
        // Writing to a string does not fail.
        let _ = entry(&mut lines);
        lines.push('\n');
        count += 1;
    }
    format!("0\n{count}\n{lines}")
}
