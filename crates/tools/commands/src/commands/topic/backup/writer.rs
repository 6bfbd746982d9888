//! Writes consumed records to one segment file per partition.

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::Write;
use std::ops::Range;
use std::path::Path;

use ottla_protocol::records::{BatchBuilder, BatchOptions, Compression, Record, TimestampType};

use super::manifest::{Manifest, segment};
use super::ranges::{Ranges, read};
use crate::client::admin::offsets::IsolationLevel;
use crate::client::consume::{Next, Sink};
use crate::client::{Cluster, TopicPartition};
use crate::failure::{Failure, Outcome, failed, file_error};
use crate::io::progress::Progress;
use crate::shared::backup::files::{Hasher, create_log_dir};
use crate::shared::backup::manifest::check_skipped;

/// The uncompressed size at which a batch is written. It is below brokers' default message size limit.
const BATCH_BYTES: usize = 512 << 10;
/// The largest offset delta within a batch. Deltas have 32 bits, and compaction can leave gaps beyond that.
const GAP_MAX: i64 = 1 << 30;
/// The limit on buffered bytes across all partitions.
const OPEN_BYTES: usize = 64 << 20;

/// The segment files of a backup, while they are written.
pub(super) struct Writer<'a> {
    to: &'a Path,
    allow_incomplete: bool,
    /// The offsets that are being copied. Later records are ignored.
    ranges: Ranges,
    /// For each partition, the base offset and the builder of the batch that is not yet written.
    open: BTreeMap<TopicPartition, (i64, BatchBuilder)>,
    open_bytes: usize,
    /// The record count and the checksum of each segment.
    written: BTreeMap<TopicPartition, (u64, Hasher)>,
    bytes: u64,
    /// For each partition, the number of offsets that were deleted before they were read.
    deleted: BTreeMap<TopicPartition, i64>,
    progress: Progress,
}

impl<'a> Writer<'a> {
    pub(super) fn new(to: &'a Path, allow_incomplete: bool) -> Self {
        Self {
            to,
            allow_incomplete,
            ranges: Ranges::new(),
            open: BTreeMap::new(),
            open_bytes: 0,
            written: BTreeMap::new(),
            bytes: 0,
            deleted: BTreeMap::new(),
            progress: Progress::none(),
        }
    }

    /// Appends the committed records in `ranges`.
    pub(super) async fn copy(&mut self, cluster: &mut Cluster, ranges: &Ranges) -> Outcome {
        self.ranges.clone_from(ranges);
        let offsets = ranges.values().map(|range| range.end.abs_diff(range.start));
        self.progress = Progress::of_count(offsets.sum());
        let done = read(cluster, ranges, IsolationLevel::ReadCommitted, self).await;
        self.progress.finish();
        done
    }

    /// Writes the remaining batches, and adds the counts and checksums to the manifest.
    pub(super) fn finish(mut self, manifest: &mut Manifest) -> Outcome {
        self.write_all()?;
        manifest.skipped.extend(self.describe_deleted());
        manifest.bytes = self.bytes;
        let files = manifest.files.insert(BTreeMap::new());
        for topic in &mut manifest.topics {
            for index in 0..topic.partitions {
                let partition = TopicPartition::new(&topic.topic, index);
                if let Some((count, hasher)) = self.written.remove(&partition) {
                    topic.records.insert(index, count);
                    manifest.records += count;
                    files.insert(segment(&partition), hasher.finish());
                }
            }
        }
        Ok(())
    }

    fn describe_deleted(&self) -> Vec<String> {
        let describe = |(partition, count)| {
            format!(
                "partition {partition}: retention or DeleteRecords deleted {count} offset(s) \
                 before the backup read them"
            )
        };
        self.deleted.iter().map(describe).collect()
    }

    fn write(&mut self, partition: &TopicPartition) -> Outcome {
        let Some((_, builder)) = self.open.remove(partition) else { return Ok(()) };
        self.open_bytes = self.open_bytes.saturating_sub(builder.uncompressed_size());
        let path = self.to.join(segment(partition));
        if !self.written.contains_key(partition) {
            create_log_dir(path.parent().unwrap_or(self.to))?;
        }
        let (count, hasher) = self.written.entry(partition.clone()).or_default();
        *count += builder.count() as u64;
        let batch = builder.build().map_err(failed)?;
        hasher.update(&batch);
        self.bytes += batch.len() as u64;
        let file = OpenOptions::new().create(true).append(true).open(&path);
        let written = file.and_then(|mut file| file.write_all(&batch));
        written.map_err(|error| file_error(&path, &error))
    }

    fn write_all(&mut self) -> Outcome {
        let partitions: Vec<_> = self.open.keys().cloned().collect();
        partitions.iter().try_for_each(|partition| self.write(partition))
    }
}

impl Sink for Writer<'_> {
    fn record(
        &mut self,
        partition: &TopicPartition,
        record: &Record<'_>,
        _: TimestampType,
    ) -> Outcome<Next> {
        let offset = record.offset.0;
        if self.ranges.get(partition).is_none_or(|range| offset >= range.end) {
            return Ok(Next::More);
        }
        if self.open.get(partition).is_some_and(|(base, _)| offset - base >= GAP_MAX) {
            self.write(partition)?;
        }
        let options = BatchOptions {
            base_offset: record.offset,
            compression: Compression::Zstd,
            ..BatchOptions::default()
        };
        let begin = || (offset, BatchBuilder::new(options));
        let (_, builder) = self.open.entry(partition.clone()).or_insert_with(begin);
        let before = builder.uncompressed_size();
        builder.append_record(record).map_err(failed)?;
        let size = builder.uncompressed_size();
        self.open_bytes += size - before;
        self.progress.add(1);
        if size >= BATCH_BYTES {
            self.write(partition)?;
        } else if self.open_bytes >= OPEN_BYTES {
            self.write_all()?;
        }
        Ok(Next::More)
    }

    fn flush(&mut self) -> Outcome {
        Ok(())
    }

    fn on_out_of_range(&mut self, partition: &TopicPartition, jump: Range<i64>) -> Outcome {
        // `jump` runs from the rejected position to the offset at which the consumer continues.
        let is_truncated = jump.end <= jump.start;
        if is_truncated {
            return Err(Failure::Failed(format!(
                "partition {partition} was truncated below offset {} during the backup, which an \
                 unclean leader election can cause; try again",
                jump.start
            )));
        }
        let end = self.ranges.get(partition).map_or(jump.end, |range| range.end.min(jump.end));
        *self.deleted.entry(partition.clone()).or_default() += end - jump.start;
        check_skipped(&self.describe_deleted(), self.allow_incomplete)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_that_vanish_during_the_backup_fail_it_or_are_named() {
        let partition = TopicPartition::new("orders", 0);
        let writer = |allow_incomplete| Writer {
            ranges: Ranges::from([(partition.clone(), 0..100)]),
            ..Writer::new(Path::new("unused"), allow_incomplete)
        };
        let failure = writer(false).on_out_of_range(&partition, 10..30).unwrap_err().to_string();
        assert!(failure.contains("orders-0: retention or DeleteRecords deleted 20 "), "{failure}");
        let truncated = Range { start: 10, end: 0 };
        assert!(writer(true).on_out_of_range(&partition, truncated).is_err());

        let (mut allowed, mut manifest) = (writer(true), Manifest::default());
        allowed.on_out_of_range(&partition, 10..30).unwrap();
        allowed.on_out_of_range(&partition, 90..500).unwrap();
        allowed.finish(&mut manifest).unwrap();
        assert!(manifest.skipped.concat().contains("deleted 30 offset(s)"), "{manifest:?}");
    }
}
