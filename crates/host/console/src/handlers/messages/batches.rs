//! Iterates over the records that a fetch response has for one partition.

use std::ops::{ControlFlow, Range};

use ottla_client::admin::offsets::IsolationLevel;
use ottla_client::fetched::{Batch, Walk, fetched_bytes};
use ottla_protocol::ids::Offset;
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::records::{
    BatchView, Record, RecordError, WalkLimits, entries, records, upconvert,
};

/// The size limit of a decompressed batch. It is low because the console shares the broker's memory.
const INFLATED_BYTES_MAX: u64 = if cfg!(test) { 64 << 10 } else { 32 << 20 };
const LIMITS: WalkLimits = WalkLimits { inflated_bytes_max: INFLATED_BYTES_MAX };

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

/// The offset after the last complete batch; `None` without one. After a malformed batch it is the largest
/// offset, so that the caller goes on to [`read`], which reports the error.
pub(super) fn end_offset(data: &PartitionData) -> Option<i64> {
    let last = entries(fetched_bytes(data)).last()?.unwrap_or_default();
    let last = upconvert(last, Offset::ZERO, &LIMITS).unwrap_or_default();
    Some(BatchView::parse(&last).map_or(i64::MAX, |batch| batch.header().next_offset().0))
}

/// Passes the entries in `range` to `visit` until it breaks. Skips transaction markers and, for
/// `ReadCommitted`, aborted records. `data` must be a result of `Scan::fetch` for the start of the range.
pub(super) fn read(
    data: &PartitionData,
    range: Range<i64>,
    isolation: IsolationLevel,
    mut visit: impl FnMut(Entry<'_>, &Batch<'_>) -> ControlFlow<()>,
) -> Progress {
    if end_offset(data).is_none_or(|end| end <= range.start) {
        return read_empty(data, range, isolation);
    }
    let mut walk = Walk::new(data, isolation, LIMITS);
    let mut rest = range.clone();
    while !rest.is_empty() {
        rest.start = rest.start.max(walk.next_base_offset().unwrap_or(Offset::ZERO).0);
        let read = match walk.next_batch(Offset::ZERO) {
            Ok(Some(batch)) => {
                read_batch(&batch, &mut rest, &mut visit).map_err(|it| it.to_string())
            }
            Ok(None) => break,
            Err(error) => Err(error.to_string()),
        };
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
    batch: &Batch<'_>,
    rest: &mut Range<i64>,
    visit: &mut impl FnMut(Entry<'_>, &Batch<'_>) -> ControlFlow<()>,
) -> Result<ControlFlow<()>, RecordError> {
    let header = batch.view.header();
    rest.start = rest.start.max(header.base_offset.0);
    if rest.is_empty() || !batch.is_visible {
        rest.start = rest.start.max(header.next_offset().0);
        return Ok(ControlFlow::Continue(()));
    }
    let limits =
        WalkLimits { inflated_bytes_max: INFLATED_BYTES_MAX.max(batch.view.size() as u64) };
    let (mut unread, mut flow) = (header.base_offset.0, ControlFlow::Continue(()));
    for record in records(&batch.view, &limits)? {
        let record = match record {
            Err(RecordError::InflatedTooLarge { .. }) => {
                if unread < rest.end.min(header.next_offset().0) {
                    flow = visit(Entry::TooLarge(unread), batch);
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
            if visit(Entry::Record(&record), batch).is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
    }
    rest.start = rest.start.max(header.next_offset().0);
    Ok(flow)
}
