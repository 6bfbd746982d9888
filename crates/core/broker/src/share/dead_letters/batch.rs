//! Packs the dead letters of share partitions into one batch per dead-letter partition.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_coordinator::{DeadLetters, TopicPartition};
use ottla_protocol::ids::Now;
use ottla_protocol::records::{BatchBuilder, BatchOptions, Record, RecordHeader};

use super::content::{Content, Contents};
use super::target::Target;
use super::{Omitted, Source, WriteError};
use crate::share::{SharePartitionManager, SharedPartition};

/// The maximum size of a batch with several records. It fits the smallest segment.
pub(super) const BATCH_BYTES_MAX: usize = 1 << 20;

pub(super) const TOPIC_HEADER: &str = "__dlq.errors.topic";
pub(super) const GROUP_HEADER: &str = "__dlq.errors.group";

/// The size from which a write takes no further sources.
const WRITE_BYTES_MAX: usize = 4 << 20;

/// The maximum dead letters of one source in a batch.
const RECORDS_MAX: usize = 10_000;

/// An upper bound on the size of a batch with one dead letter, excluding its key, value and group id.
const OVERHEAD_BYTES: usize = 700;

/// The sources in a batch, each with the last of its offsets that the batch covers.
pub(super) type Parts = Vec<(Source, i64)>;

/// The batches of one write.
#[derive(Default)]
pub(super) struct Batches {
    pub(super) by_partition: BTreeMap<TopicPartition, Batch>,
}

pub(super) struct Batch {
    pub(super) parts: Parts,
    builder: BatchBuilder,
    is_full: bool,
}

impl Batches {
    /// Returns the batch for `target`, unless it or the write is full.
    pub(super) fn open(&mut self, target: &Target) -> Option<&mut Batch> {
        let bytes: usize =
            self.by_partition.values().map(|batch| batch.builder.uncompressed_size()).sum();
        if bytes >= WRITE_BYTES_MAX {
            return None;
        }
        let batch = self.by_partition.entry(target.partition.clone()).or_insert_with(|| Batch {
            parts: Parts::new(),
            builder: BatchBuilder::new(BatchOptions::default()),
            is_full: false,
        });
        (!batch.is_full).then_some(batch)
    }
}

impl Batch {
    pub(super) const fn is_full(&self) -> bool {
        self.is_full
    }

    /// Encodes the records; `None` if the parts cover only offsets that need no dead letter.
    pub(super) fn build(self) -> (Option<Result<Bytes, WriteError>>, Parts) {
        let records = (self.builder.count() > 0).then(|| {
            self.builder
                .build()
                .map(Bytes::from)
                .map_err(|error| WriteError::Permanent(error.to_string()))
        });
        (records, self.parts)
    }
}

impl SharePartitionManager {
    /// Adds a source's dead letters until the batch is full or a read has to wait. Returns the last offset covered.
    pub(super) fn fill_batch(
        &self,
        batch: &mut Batch,
        source: &mut Source,
        target: &Target,
        now: Now,
    ) -> Option<i64> {
        let letters = source
            .remaining
            .iter()
            .flat_map(|range| (range.first..=range.last).map(|offset| (offset, *range)));
        let letters: BTreeMap<_, _> = letters.take(RECORDS_MAX).collect();
        let overhead = OVERHEAD_BYTES + source.shared.key.group.len();
        let is_compacted = source.shared.partition.topic_settings().cleanup_policy.compact;
        // Even without a copy, a read must show which offsets have no record: compacted ones and resumed markers.
        let reads_log = target.copy_records || is_compacted || source.is_resumed;
        // The loop reads the log at each offset that `contents` does not cover.
        let covered_until = if reads_log { -1 } else { i64::MAX };
        let mut contents = Contents::missing(covered_until);
        source.omitted = Omitted::default();
        let mut last = None;
        for (&offset, range) in &letters {
            if !contents.covers(offset) {
                let Some(read) = self.read_contents(source, target, offset, &letters, now) else {
                    break;
                };
                contents = read;
            }
            // A member that rejects a record expects its dead letter, whatever compaction has done since.
            if contents.is_marker(offset) || (contents.is_removed(offset) && !range.rejected) {
                source.omitted.absent += 1;
                last = Some(offset);
                continue;
            }
            // Omit a key and value that exceed the topic's limits.
            let found = contents.take(offset).unwrap_or_default();
            let fits = overhead + found.bytes() <= target.record_bytes_max;
            let content = if target.copy_records && fits { found } else { Content::default() };
            let bytes = batch.builder.uncompressed_size() + overhead + content.bytes();
            if batch.builder.count() > 0 && bytes > target.batch_bytes_max.min(BATCH_BYTES_MAX) {
                batch.is_full = true;
                break;
            }
            let headers = headers(&source.shared, range, offset);
            let record = Record {
                offset: batch.builder.next_offset(),
                timestamp: now.wall,
                key: content.key.map(Cow::Owned),
                value: content.value.map(Cow::Owned),
                headers: headers.iter().map(header).collect(),
            };
            if target.is_compacted && record.key.is_none() {
                // The topic would reject the whole batch.
                self.report_discarded(source, &target.missing_key_message());
                source.omitted.discarded += 1;
            } else if let Err(error) = batch.builder.append_record(&record) {
                self.report_discarded(source, &error.to_string());
                source.omitted.discarded += 1;
            }
            last = Some(offset);
        }
        last
    }
}

/// Returns the KIP-1191 headers that give a dead letter's origin and cause.
fn headers(
    shared: &SharedPartition,
    letters: &DeadLetters,
    offset: i64,
) -> [(&'static str, String); 6] {
    let reason = if letters.rejected {
        "Offset rejected by client."
    } else {
        "Offset delivery count exceeded the threshold."
    };
    [
        (TOPIC_HEADER, shared.partition.name.topic.to_string()),
        ("__dlq.errors.partition", shared.key.partition.to_string()),
        ("__dlq.errors.offset", offset.to_string()),
        (GROUP_HEADER, shared.key.group.to_string()),
        ("__dlq.errors.delivery.count", letters.count.to_string()),
        ("__dlq.errors.message", reason.to_owned()),
    ]
}

fn header<'a>((name, value): &'a (&'static str, String)) -> RecordHeader<'a> {
    RecordHeader {
        key: Cow::Borrowed(name.as_bytes()),
        value: Some(Cow::Borrowed(value.as_bytes())),
    }
}
