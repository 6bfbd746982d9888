//! Reads the committed batches of a fetch response, and converts them for the destination.

use std::ops::Range;

use ottla_client::admin::offsets::IsolationLevel;
use ottla_client::consume::LIMITS;
use ottla_client::failure::{Outcome, check, failed};
use ottla_client::fetched::{Batch, Walk, fetched_bytes};
use ottla_client::{Cluster, TopicPartition};
use ottla_protocol::ids::Offset;
use ottla_protocol::messages::FetchRequest;
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::records::{
    BatchBuilder, BatchOptions, BatchView, EndTxnMarker, Record, TimestampType, batches,
    clear_producer, crc32c, crc32c_append, records,
};

use crate::checkpoint::Sample;
use crate::epochs;
use crate::layout::{Leader, call_leader};

/// The last version of Fetch that names topics instead of using ids.
pub(crate) const FETCH_BY_NAME: i16 = 12;
pub(crate) const READ_COMMITTED: i8 = 1;
/// The most offsets that one empty batch covers. A segment's offsets must fit 31 bits.
const COVER_MAX: i64 = 1 << 30;

/// The batches to append for one partition.
#[derive(Debug, Default)]
pub(crate) struct Converted {
    /// They begin exactly at the destination's log end.
    pub(crate) bytes: Vec<u8>,
    /// The destination's log end after the append.
    pub(crate) end: i64,
    /// The offset after the fetched batches. The offsets from `end` to here have nothing to copy.
    pub(crate) fetched_end: i64,
    /// The number of records, without markers.
    pub(crate) records: u64,
    /// The source's leader epochs, each with its offsets.
    pub(crate) epochs: Vec<(i32, Range<i64>)>,
    /// Whether compaction has removed any of the fetched offsets.
    pub(crate) is_compacted: bool,
    /// The first record of the last batch that has one.
    pub(crate) sample: Option<Sample>,
}

/// How the destination stores the offsets of transaction markers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Markers {
    /// As control batches without a producer id, which end no transaction.
    Copied,
    /// As gaps and empty batches, because release 0.2.1 rejects control batches.
    Omitted,
}

/// A batch of a fetch response.
pub(crate) struct Fetched<'a> {
    pub(crate) batch: BatchView<'a>,
    epoch: i32,
    /// From the end of the previous batch to the end of this one.
    pub(crate) offsets: Range<i64>,
    /// Whether a `read_committed` consumer receives its records.
    pub(crate) is_visible: bool,
}

impl Fetched<'_> {
    pub(crate) fn is_marker(&self) -> bool {
        EndTxnMarker::from_batch(&self.batch).is_some()
    }

    /// Visits the records that a `read_committed` consumer receives from this batch.
    pub(crate) fn visit_committed(&self, visit: &mut dyn FnMut(&Record<'_>) -> Outcome) -> Outcome {
        if self.is_visible { visit_records(&self.batch, self.offsets.start, visit) } else { Ok(()) }
    }
}

/// Converts the response to a fetch at offset `from`, for a destination log that ends at or before that offset.
///
/// Some clients spin or rewind at an empty batch that ends the log. So aborted records at the response's end get their
/// empty batch only together with the next batch to copy, which is their abort marker at the latest.
pub(crate) fn convert(
    data: &PartitionData,
    from: i64,
    log_end: i64,
    markers: Markers,
) -> Outcome<Converted> {
    let bytes = Vec::with_capacity(fetched_bytes(data).len());
    let mut out = Converted { bytes, end: log_end, ..Converted::default() };
    let end = for_each_batch(data, from, &mut |fetched| {
        let is_copied = fetched.is_visible || (markers == Markers::Copied && fetched.is_marker());
        let Fetched { batch, epoch, offsets, .. } = fetched;
        let header = batch.header();
        let first = offsets.start.min(header.base_offset.0);
        out.is_compacted |= i64::from(header.records_count) < offsets.end - first;
        match out.epochs.last_mut() {
            Some((last, known)) if *last == epoch => known.end = offsets.end,
            _ => out.epochs.push((epoch, offsets)),
        }
        if !is_copied {
            return Ok(());
        }
        if first >= from {
            return out.push(&batch);
        }
        out.push(&BatchView::parse(&trim(&batch, from)?).map_err(failed)?)
    })?;
    let last = batches(&out.bytes).flatten().filter(|it| !it.header().is_control()).last();
    out.sample = last.and_then(|batch| Some(sample(&records(&batch, &LIMITS).ok()?.next()?.ok()?)));
    out.fetched_end = end;
    let reaches_high_watermark = (0..=end).contains(&data.high_watermark);
    if markers == Markers::Omitted || reaches_high_watermark {
        // A batch to copy may never follow, so the remaining offsets cannot wait for one.
        out.cover_until(end)?;
    } else {
        // The log start offset can follow the source's only below the log end offset.
        out.cover_until(data.log_start_offset.min(end).max(out.end))?;
    }
    Ok(out)
}

/// Whether the response has another record at the sample's offset; compaction may have left none. Returns `None` if
/// the response does not reach that offset.
pub(crate) fn contradicts(data: &PartitionData, expected: Sample) -> Outcome<Option<bool>> {
    let (offset, mut differs) = (expected.offset, false);
    let end =
        for_each_batch(data, offset, &mut |Fetched { batch, offsets, is_visible, .. }| {
            if !offsets.contains(&offset) || batch.header().records_count == 0 {
                return Ok(());
            }
            visit_records(&batch, offset, &mut |record| {
                differs |= record.offset.0 == offset && !(is_visible && sample(record) == expected);
                Ok(())
            })
        })?;
    Ok((end > offset).then_some(differs))
}

pub(crate) fn sample(record: &Record<'_>) -> Sample {
    let [key, value] =
        [&record.key, &record.value].map(|bytes| bytes.as_deref().unwrap_or_default());
    Sample {
        offset: record.offset.0,
        timestamp_ms: record.timestamp.0,
        crc: crc32c_append(crc32c(key), value),
    }
}

impl Converted {
    fn push(&mut self, batch: &BatchView<'_>) -> Outcome {
        let header = batch.header();
        if header.records_count == 0 {
            return Ok(());
        }
        if self.bytes.is_empty() {
            self.cover_until(header.base_offset.0)?;
        }
        self.bytes.extend_from_slice(&clear_producer(header));
        self.bytes.extend_from_slice(batch.records_payload());
        if !header.is_control() {
            self.records += u64::try_from(header.records_count).unwrap_or(0);
        }
        self.end = header.next_offset().0;
        Ok(())
    }

    /// Advances the end without records, with empty batches like those that compaction leaves.
    fn cover_until(&mut self, end: i64) -> Outcome {
        let start = std::mem::replace(&mut self.end, end);
        // A range that is too wide for one batch gets a batch for its first offset, and one for its last.
        let is_wide = end - start > COVER_MAX;
        let ranges =
            if is_wide { [start..start + 1, end - 1..end] } else { [start..end, end..end] };
        for range in ranges.into_iter().filter(|range| !range.is_empty()) {
            let mut empty = BatchBuilder::new(BatchOptions {
                base_offset: Offset(range.start),
                ..Default::default()
            });
            empty.set_last_offset(Offset(range.end - 1)).map_err(failed)?;
            self.bytes.extend(empty.build().map_err(failed)?);
        }
        Ok(())
    }
}

/// Rebuilds a batch without its records below `from`. DeleteRecords can put the log start inside a batch.
fn trim(batch: &BatchView<'_>, from: i64) -> Outcome<Vec<u8>> {
    let header = batch.header();
    let is_append_time = header.timestamp_type() == TimestampType::LogAppendTime;
    let mut rest = BatchBuilder::new(BatchOptions {
        base_offset: Offset(from),
        compression: header.compression().map_err(failed)?,
        log_append_time: is_append_time.then_some(header.max_timestamp),
        ..Default::default()
    });
    visit_records(batch, from, &mut |record| rest.append_record(record).map_err(failed))?;
    rest.set_last_offset(header.last_offset()).map_err(failed)?;
    rest.build().map_err(failed)
}

/// Fetches one partition once, and visits its committed records. Returns the next offset to fetch.
pub(crate) async fn fetch_records(
    cluster: &mut Cluster,
    name: &TopicPartition,
    leader: Leader,
    from: i64,
    visit: &mut dyn FnMut(&Record<'_>) -> Outcome,
) -> Outcome<i64> {
    let data = &fetch(cluster, name, leader, from).await?;
    for_each_batch(data, from, &mut |fetched| fetched.visit_committed(visit))
}

/// Fetches one partition once, without a session.
pub(crate) async fn fetch(
    cluster: &mut Cluster,
    name: &TopicPartition,
    leader: Leader,
    from: i64,
) -> Outcome<PartitionData> {
    let partitions = vec![FetchPartition {
        partition: name.partition,
        current_leader_epoch: leader.epoch,
        fetch_offset: from,
        partition_max_bytes: 1 << 20,
        ..Default::default()
    }];
    let request = FetchRequest {
        max_wait_ms: 500,
        min_bytes: 1,
        isolation_level: READ_COMMITTED,
        topics: vec![FetchTopic {
            topic: name.topic.as_str().into(),
            partitions,
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = call_leader(cluster, leader.id, &request, FETCH_BY_NAME).await?;
    let data = response.responses.first().and_then(|topic| topic.partitions.first());
    let code = data.map_or(response.error_code, |data| data.error_code);
    check(format_args!("failed to fetch offset {from} of {name}"), code, None)?;
    Ok(data.cloned().unwrap_or_default())
}

fn visit_records(
    batch: &BatchView<'_>,
    from: i64,
    visit: &mut dyn FnMut(&Record<'_>) -> Outcome,
) -> Outcome {
    for record in records(batch, &LIMITS).map_err(failed)? {
        let record = record.map_err(failed)?;
        if record.offset.0 >= from {
            visit(&record)?;
        }
    }
    Ok(())
}

/// Visits the complete batches that reach `from`, and returns their end. A corrupt batch is an error once it is
/// the first, so that the batches before it are not lost.
pub(crate) fn for_each_batch(
    data: &PartitionData,
    from: i64,
    visit: &mut dyn FnMut(Fetched<'_>) -> Outcome,
) -> Outcome<i64> {
    let mut walk = Walk::new(data, IsolationLevel::ReadCommitted, LIMITS);
    let mut next = from;
    loop {
        let Batch { view: batch, is_visible, is_legacy, .. } = match walk.next_batch(Offset(next)) {
            Ok(Some(batch)) => batch,
            Err(error) if next == from => {
                return Err(failed(format_args!("failed to read offset {from}: {error}")));
            }
            _ => return Ok(next),
        };
        let header = *batch.header();
        let is_visible = is_visible && header.records_count != 0;
        // The CRC does not cover the base offset, so the previous batch may be the corrupt one.
        let (base, least) = (header.base_offset.0, if next > from { next } else { 0 });
        let end = base.checked_add(i64::from(header.last_offset_delta) + 1);
        let end = end.filter(|end| base >= least && *end > base).ok_or_else(|| {
            failed(format_args!("the batch at offset {base} is out of order after offset {next}"))
        })?;
        if end > from {
            let epoch = if is_legacy { epochs::UNKNOWN } else { header.partition_leader_epoch.0 };
            visit(Fetched { batch, epoch, offsets: next..end, is_visible })?;
            next = end;
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
