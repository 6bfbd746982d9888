//! Reads the keys and values that dead letters copy from their source records.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ottla_coordinator::DeadLetters;
use ottla_protocol::ids::{Now, Offset};
use ottla_protocol::records::{WalkLimits, batches, records, upconvert_all};
use ottla_replication::partition::{Isolation, Partition, PartitionError, Read};
use ottla_runtime::wait::{Waiter, Wake};
use ottla_tiered::reader::Poll;

use super::Source;
use super::batch::BATCH_BYTES_MAX;
use crate::observability::health::NodeCause;
use crate::share::SharePartitionManager;

/// How long a read is retried. Archiving records hold back the share partition, so their dead letters are then
/// written without key and value.
const LOCAL_WAIT_MS: i64 = 15_000;
const REMOTE_WAIT_MS: i64 = 120_000;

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
        Self { found: BTreeMap::new(), until }
    }

    pub(super) const fn covers(&self, offset: i64) -> bool {
        offset <= self.until
    }

    pub(super) fn take(&mut self, offset: i64) -> Option<Content> {
        self.found.remove(&offset)
    }

    /// Extracts the `wanted` records from offset `first` on, until they would fill a batch.
    fn parse(bytes: &[u8], first: i64, wanted: &BTreeMap<i64, DeadLetters>) -> Self {
        let (mut contents, mut copied) = (Self::missing(first), 0);
        // Ignore an incomplete last batch: the read may end inside one.
        let converted = upconvert_all(bytes, &LIMITS).unwrap_or_default();
        for batch in batches(&converted).map_while(Result::ok) {
            contents.until = batch.header().last_offset().0.max(first);
            let next = wanted.range(batch.header().base_offset.0..).next();
            if next.is_none_or(|(offset, _)| *offset > contents.until) {
                continue;
            }
            // An unreadable record gets a dead letter without key and value.
            for record in records(&batch, &LIMITS).into_iter().flatten().map_while(Result::ok) {
                let offset = record.offset.0;
                if offset >= first && wanted.contains_key(&offset) {
                    let content = Content {
                        key: record.key.map(Cow::into_owned),
                        value: record.value.map(Cow::into_owned),
                    };
                    copied += content.bytes();
                    contents.found.insert(offset, content);
                    if copied >= BATCH_BYTES_MAX {
                        return Self { until: offset, ..contents };
                    }
                }
            }
        }
        contents
    }
}

impl SharePartitionManager {
    /// Reads the record at `first` and the `wanted` ones near it. Returns `None` if the caller must retry.
    pub(super) fn read_contents(
        &self,
        source: &mut Source,
        first: i64,
        wanted: &BTreeMap<i64, DeadLetters>,
        now: Now,
    ) -> Option<Contents> {
        let partition = &source.shared.partition;
        let read = Read::blocking(Offset(first), Isolation::Uncommitted, READ_BYTES);
        let (bytes, wait_ms) = match partition.read(&read) {
            // The high watermark of a new leader may be below records that its predecessor delivered.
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
        if now.monotonic < source.unreadable_since.get_or_insert(now.monotonic).plus_millis(wait_ms)
        {
            return None;
        }
        let (group, name) = (&source.shared.key.group, &partition.name);
        self.deps.health.record(NodeCause::DeadLetters, group, now, || {
            format!(
                "share group {group} writes dead letters without key and value: failed to read \
                 offset {first} of {name} within {wait_ms} ms: {cause}"
            )
        });
        Some(Contents::missing(wanted.get(&first).map_or(first, |range| range.last)))
    }

    fn read_remote(&self, partition: &Arc<Partition>, read: &Read) -> Result<Bytes, String> {
        let waiter = Waiter::new(Arc::new(NoWake));
        waiter.spend();
        let reader = self.deps.remote.as_ref().ok_or("this broker has no tiered storage")?;
        match reader.read(partition, read, &waiter).map_err(|error| error.to_string())? {
            Poll::Ready(found) => Ok(found.records),
            Poll::Pending => Err("the download from remote storage has not finished".to_owned()),
            Poll::Throttled(_) => Err("remote reads are throttled".to_owned()),
        }
    }
}

/// Ignores wake-ups: the source retries its read on a timer.
struct NoWake;

impl Wake for NoWake {
    fn wake(&self) {}
}
