//! Iterates over the records that a fetch response has for one partition.

use std::borrow::Cow;
use std::ops::{ControlFlow, Range};

use ottla_client::aborted::Aborted;
use ottla_client::admin::offsets::IsolationLevel;
use ottla_protocol::codec::Records;
use ottla_protocol::ids::Offset;
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::records::{
    BatchError, BatchHeader, BatchView, Record, RecordError, WalkLimits, entries, records,
    upconvert,
};

/// The size limit of a decompressed batch. It is low because the console shares the broker's memory.
const INFLATED_BYTES_MAX: u64 = if cfg!(test) { 64 << 10 } else { 32 << 20 };

/// The part of a batch that is visible to a reader.
pub(super) enum Entry<'a> {
    Record(&'a Record<'a>),
    /// The rest of a batch that exceeds [`INFLATED_BYTES_MAX`], from this offset on. The offset does not
    /// depend on where the read started, so it may be below the range.
    TooLarge(i64),
}

/// How far a read got.
pub(super) struct Progress {
    /// The first offset that was not read.
    pub(super) position: i64,
    /// Why the offset at `position` cannot be read.
    pub(super) error: Option<String>,
}

fn bytes(data: &PartitionData) -> &[u8] {
    data.records.as_ref().and_then(Records::as_bytes).map_or(&[], |bytes| bytes)
}

/// Returns a log entry of any message format as a record batch.
fn as_batch(entry: Result<&[u8], BatchError>) -> Result<Cow<'_, [u8]>, String> {
    let limits = WalkLimits { inflated_bytes_max: INFLATED_BYTES_MAX };
    let entry = entry.map_err(|error| error.to_string())?;
    upconvert(entry, Offset::ZERO, &limits).map_err(|error| error.to_string())
}

/// The offset after the last complete batch; `None` without one. After a malformed batch it is the largest
/// offset, so that the caller goes on to [`read`], which reports the error.
pub(super) fn end_offset(data: &PartitionData) -> Option<i64> {
    let last = as_batch(entries(bytes(data)).last()?).unwrap_or_default();
    Some(BatchView::parse(&last).map_or(i64::MAX, |batch| batch.header().next_offset().0))
}

/// Passes the entries in `range` to `visit` until it breaks. Skips transaction markers and, for
/// `ReadCommitted`, aborted records. `data` must be a result of `Scan::fetch` for the start of the range.
pub(super) fn read(
    data: &PartitionData,
    range: Range<i64>,
    isolation: IsolationLevel,
    mut visit: impl FnMut(Entry<'_>, &BatchHeader) -> ControlFlow<()>,
) -> Progress {
    if end_offset(data).is_none_or(|end| end <= range.start) {
        return read_empty(data, range, isolation);
    }
    let mut aborted = Aborted::new(data.aborted_transactions.as_deref());
    let mut rest = range.clone();
    for entry in entries(bytes(data)) {
        let read = as_batch(entry).and_then(|batch| {
            let batch = BatchView::parse(&batch).map_err(|error| error.to_string())?;
            let header = batch.header();
            rest.start = rest.start.max(header.base_offset.0);
            if rest.is_empty() {
                return Ok(ControlFlow::Break(()));
            }
            batch.verify_crc().map_err(|error| error.to_string())?;
            let limits =
                WalkLimits { inflated_bytes_max: INFLATED_BYTES_MAX.max(batch.size() as u64) };
            let is_hidden = match isolation {
                IsolationLevel::ReadCommitted => aborted.skips(&batch, &limits),
                IsolationLevel::ReadUncommitted => header.is_control(),
            };
            if is_hidden {
                rest.start = rest.start.max(header.next_offset().0);
                return Ok(ControlFlow::Continue(()));
            }
            read_batch(&batch, &limits, &mut rest, &mut visit).map_err(|error| error.to_string())
        });
        match read {
            Ok(ControlFlow::Continue(())) => {}
            Err(error) if !rest.is_empty() => {
                let error = format!("the batch at offset {} is corrupt: {error}", rest.start);
                return Progress { position: rest.start, error: Some(error) };
            }
            _ => break,
        }
    }
    Progress { position: rest.start.min(range.end), error: None }
}

/// A response without a batch means that compaction removed the range, unless the log has become shorter.
fn read_empty(data: &PartitionData, range: Range<i64>, isolation: IsolationLevel) -> Progress {
    let end = match isolation {
        IsolationLevel::ReadCommitted => data.last_stable_offset,
        IsolationLevel::ReadUncommitted => data.high_watermark,
    };
    if end >= range.end {
        return Progress { position: range.end, error: None };
    }
    let error = format!("the leader's end offset fell to {end} during the request");
    Progress { position: range.start, error: Some(error) }
}

/// Visits the entries of one batch that are in `rest`, and moves the start of `rest` past them.
fn read_batch(
    batch: &BatchView<'_>,
    limits: &WalkLimits,
    rest: &mut Range<i64>,
    visit: &mut impl FnMut(Entry<'_>, &BatchHeader) -> ControlFlow<()>,
) -> Result<ControlFlow<()>, RecordError> {
    let header = batch.header();
    let (mut unread, mut flow) = (header.base_offset.0, ControlFlow::Continue(()));
    for record in records(batch, limits)? {
        let record = match record {
            Err(RecordError::InflatedTooLarge { .. }) => {
                if unread < rest.end.min(header.next_offset().0) {
                    flow = visit(Entry::TooLarge(unread), header);
                }
                break;
            }
            record => record?,
        };
        if record.offset.0 >= rest.end {
            rest.start = rest.end;
            return Ok(ControlFlow::Break(()));
        }
        unread = record.offset.0 + 1;
        if record.offset.0 >= rest.start {
            rest.start = unread;
            if visit(Entry::Record(&record), header).is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
    }
    rest.start = rest.start.max(header.next_offset().0);
    Ok(flow)
}
