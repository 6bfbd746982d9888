//! Decides whether retention explains the records that the source has below the destination's log start offset.
//!
//! Each cluster deletes whole segments, and rolls them at its own offsets. So the destination may delete an expired
//! record sooner than the source, but no batch whose timestamp is within `retention.ms`. That includes the markers.

use std::ops::Range;

use ottla_client::failure::{Outcome, failed};
use ottla_client::now_millis;

use super::comparison::Missing;
use super::reader::Reader;
use crate::batches::Fetched;
use crate::offsets::Bound;
use crate::topics::Settings;

/// The source's batches below the destination's log start offset.
#[derive(Debug, Default)]
struct Expired {
    has_records: bool,
    /// The offset of the first committed batch or marker that is within `retention.ms`.
    first_recent: Option<i64>,
    last_recent_marker: Option<i64>,
}

/// Fails if `settings` should have kept records at the `expired` offsets. `copy` has read from its log start offset
/// to the mirrored `end`.
pub(super) async fn check(
    settings: &Settings,
    original: &mut Reader<'_>,
    copy: &mut Reader<'_>,
    expired: Range<i64>,
    end: i64,
) -> Outcome {
    let since_ms = settings.retention_ms().map_or(i64::MIN, |ms| now_millis().saturating_sub(ms));
    let tombstone_retention_ms = settings.tombstone_retention_ms();
    // Compaction may since have shrunk a log that exceeded its size limit.
    if tombstone_retention_ms.is_some() && settings.retention_bytes().is_some() {
        return Ok(());
    }
    let mut found = Expired::default();
    let mut add = |batch: &Fetched<'_>| {
        found.add(batch, &expired, since_ms);
        Ok(())
    };
    original.seek(expired.start);
    while original.advance(expired.end, &mut add).await? {}
    if !found.has_records {
        return Ok(());
    }
    let Some(recent) = found.first_recent else { return Ok(()) };

    let is_explained = if let Some(limit) = settings.retention_bytes() {
        has_bytes(copy, limit).await?
    } else if tombstone_retention_ms.is_some() {
        let mut missing = Missing::new("destination", tombstone_retention_ms);
        original.seek(expired.start);
        while let Some(record) = original.peek(expired.end).await? {
            original.take(record.offset);
            if record.timestamp_ms >= since_ms || Some(record.offset) < found.last_recent_marker {
                missing.on_absent(&record, expired.start, now_millis())?;
            } else {
                missing.on_present(&record);
            }
        }
        // The comparison has covered the later records.
        original.find_replacements(&mut missing, end).await?;
        missing.is_empty()
    } else {
        false
    };
    if is_explained {
        return Ok(());
    }
    Err(failed(format_args!(
        "the destination has deleted offsets {} to {}, although the source has records there and its retention \
         settings keep offset {recent}; copy the missing records before the source deletes them",
        expired.start,
        expired.end - 1
    )))
}

/// Whether the log has at least `limit` bytes, as it does after `retention.bytes` has deleted a segment.
async fn has_bytes(log: &mut Reader<'_>, limit: u64) -> Outcome<bool> {
    let end = log.offset(Bound::LastStable).await?;
    while log.read_bytes < limit && log.advance(end, &mut |_| Ok(())).await? {}
    Ok(log.read_bytes >= limit)
}

impl Expired {
    fn add(&mut self, fetched: &Fetched<'_>, expired: &Range<i64>, since_ms: i64) {
        let header = fetched.batch.header();
        let offset = header.base_offset.0.max(expired.start);
        if offset >= expired.end || !(fetched.is_visible || fetched.is_marker()) {
            return;
        }
        self.has_records |= fetched.is_visible;
        if header.max_timestamp.0 >= since_ms {
            self.first_recent.get_or_insert(offset);
            if fetched.is_marker() {
                self.last_recent_marker = Some(offset);
            }
        }
    }
}
