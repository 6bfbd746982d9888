//! Reads the source records of dead letters: whether they exist, and their keys and values.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use ottla_coordinator::DeadLetters;
use ottla_protocol::ids::{Now, Offset};
use ottla_protocol::records::{BatchView, WalkLimits, batches, records, upconvert_all};
use ottla_replication::partition::{Isolation, Partition, PartitionError, Read};
use ottla_runtime::wait::Waiter;
use ottla_tiered::reader::Poll;

use super::Source;
use super::batch::BATCH_BYTES_MAX;
use super::target::Target;
use crate::observability::health::NodeCause;
use crate::share::SharePartitionManager;

/// How long a read is retried. Archiving records hold back the share partition, so their dead letters are then
/// written without key and value.
const LOCAL_WAIT_MS: i64 = 15_000;
const REMOTE_WAIT_MS: i64 = 120_000;

/// The same if the read only shows whether the records exist.
const EXISTENCE_WAIT_MS: i64 = 5_000;

/// The bytes per read of the source partition. A larger batch is still read whole.
const READ_BYTES: u32 = 1 << 20;

/// The maximum decompressed size of a source batch.
const LIMITS: WalkLimits = WalkLimits { inflated_bytes_max: 256 << 20 };

#[derive(Default)]
pub(super) struct Content {
    pub(super) key: Option<Vec<u8>>,
    pub(super) value: Option<Vec<u8>>,
}

/// The result of one read of the source partition.
pub(super) struct Contents {
    /// The records by offset; those removed by compaction or retention are missing.
    found: BTreeMap<i64, Content>,
    markers: BTreeSet<i64>,
    /// The offsets whose records compaction has evidently removed. A failed read adds none.
    removed: BTreeSet<i64>,
    /// The last offset that the read covered.
    until: i64,
}

impl Content {
    pub(super) fn bytes(&self) -> usize {
        self.key.iter().chain(&self.value).map(Vec::len).sum()
    }
}

impl Contents {
    pub(super) const fn missing(until: i64) -> Self {
        Self { found: BTreeMap::new(), markers: BTreeSet::new(), removed: BTreeSet::new(), until }
    }

    pub(super) const fn covers(&self, offset: i64) -> bool {
        offset <= self.until
    }

    pub(super) fn take(&mut self, offset: i64) -> Option<Content> {
        self.found.remove(&offset)
    }

    pub(super) fn is_marker(&self, offset: i64) -> bool {
        self.markers.contains(&offset)
    }

    pub(super) fn is_removed(&self, offset: i64) -> bool {
        self.removed.contains(&offset)
    }

    /// Extracts the `wanted` records from offset `first` on, until they would fill a batch.
    fn parse(bytes: &[u8], first: i64, wanted: &BTreeMap<i64, DeadLetters>) -> Self {
        let mut parser = Parser { contents: Self::missing(first), wanted, next: first, copied: 0 };
        // Ignore an incomplete last batch: the read may end inside one.
        let converted = upconvert_all(bytes, &LIMITS).unwrap_or_default();
        for batch in batches(&converted).map_while(Result::ok) {
            parser.add_batch(&batch);
            if parser.is_full() {
                break;
            }
        }
        Self { until: first.max(parser.next - 1), ..parser.contents }
    }
}

struct Parser<'a> {
    contents: Contents,
    wanted: &'a BTreeMap<i64, DeadLetters>,
    /// The first offset that has not been passed.
    next: i64,
    copied: usize,
}

impl Parser<'_> {
    const fn is_full(&self) -> bool {
        self.copied >= BATCH_BYTES_MAX
    }

    fn add_batch(&mut self, batch: &BatchView<'_>) {
        let header = batch.header();
        let end = header.next_offset().0;
        self.pass_removed(header.base_offset.0);
        let is_wanted = self.wanted.range(self.next..).next().is_some_and(|(at, _)| *at < end);
        if is_wanted && !self.add_records(batch) {
            return;
        }
        self.next = self.next.max(end);
    }

    /// Returns `false` if the contents are full before the batch ends. A corrupt batch proves nothing, and its records
    /// get dead letters without key and value.
    fn add_records(&mut self, batch: &BatchView<'_>) -> bool {
        let Ok(records) = records(batch, &LIMITS) else { return true };
        if batch.verify_crc().is_err() {
            return true;
        }
        for record in records {
            let Ok(record) = record else { return true };
            let offset = record.offset.0;
            if offset < self.next {
                continue;
            }
            self.pass_removed(offset);
            self.next = offset + 1;
            if batch.header().is_control() {
                self.contents.markers.insert(offset);
            } else if self.wanted.contains_key(&offset) {
                let key = record.key.map(Cow::into_owned);
                let content = Content { key, value: record.value.map(Cow::into_owned) };
                self.copied += content.bytes();
                self.contents.found.insert(offset, content);
            }
            if self.is_full() {
                return false;
            }
        }
        self.pass_removed(batch.header().next_offset().0);
        true
    }

    /// Notes that the log has no record before `end`.
    fn pass_removed(&mut self, end: i64) {
        if self.next < end {
            let removed = self.wanted.range(self.next..end).map(|(offset, _)| *offset);
            self.contents.removed.extend(removed);
            self.next = end;
        }
    }
}

impl SharePartitionManager {
    /// Reads the record at `first` and the `wanted` ones near it. Returns `None` if the caller must retry.
    ///
    /// `wanted` has a key for every wanted offset. Its value is the whole range that contains the offset.
    pub(super) fn read_contents(
        &self,
        source: &mut Source,
        target: &Target,
        first: i64,
        wanted: &BTreeMap<i64, DeadLetters>,
        now: Now,
    ) -> Option<Contents> {
        let partition = &source.shared.partition;
        let read = Read::blocking(Offset(first), Isolation::Uncommitted, READ_BYTES);
        let (bytes, wait_ms) = match partition.read(&read) {
            // The high watermark of a new leader (`is_young`) may be below records that its predecessor delivered.
            Ok(outcome) if outcome.offsets.is_young && outcome.slice.is_none() => return None,
            Ok(outcome) => {
                let bytes = outcome.slice.map_or(Ok(Vec::new()), |slice| slice.read());
                (bytes.map(Bytes::from).map_err(|error| error.to_string()), LOCAL_WAIT_MS)
            }
            Err(PartitionError::OffsetOutOfRange { start, .. }) => {
                return Some(Contents::missing(first.max(start.0 - 1)));
            }
            Err(PartitionError::MovedToTieredStorage(_)) => {
                (self.read_remote(partition, &read), REMOTE_WAIT_MS)
            }
            Err(error) => (Err(error.to_string()), LOCAL_WAIT_MS),
        };
        let cause = match bytes {
            Ok(bytes) => {
                source.unreadable_since = None;
                return Some(Contents::parse(&bytes, first, wanted));
            }
            Err(cause) => cause,
        };
        let wait_ms = if target.copy_records { wait_ms } else { EXISTENCE_WAIT_MS };
        if now.monotonic < source.unreadable_since.get_or_insert(now.monotonic).plus_millis(wait_ms)
        {
            return None;
        }
        // The wait is over, so the rest of the range that contains `first` is given up too.
        let missing = Contents::missing(wanted.get(&first).map_or(first, |range| range.last));
        if !target.copy_records {
            return Some(missing);
        }
        let (group, name) = (&source.shared.key.group, &partition.name);
        self.deps.health.record(NodeCause::DeadLetters, group, now, || {
            format!(
                "share group {group} writes dead letters without key and value: failed to read \
                 offset {first} of {name} within {wait_ms} ms: {cause}"
            )
        });
        Some(missing)
    }

    fn read_remote(&self, partition: &Arc<Partition>, read: &Read) -> Result<Bytes, String> {
        let waiter = Waiter::polled();
        // Nothing waits for the wake-up, and wait lists drop a spent waiter.
        waiter.spend();
        let reader = self.deps.remote.as_ref().ok_or("this broker has no tiered storage")?;
        match reader.read(partition, read, &waiter).map_err(|error| error.to_string())? {
            Poll::Ready(found) => Ok(found.records),
            Poll::Pending => Err("the download from remote storage has not finished".to_owned()),
            Poll::Throttled(_) => Err("remote reads are throttled".to_owned()),
        }
    }
}
