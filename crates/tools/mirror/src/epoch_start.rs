//! Compares both logs at the start of each leader epoch whose append was never acknowledged.
//!
//! The mirror stores an epoch before it appends its batches. Between the two, a delayed append can fill those offsets
//! with records that the source has since truncated. The stored epoch then describes other records than the log has.

use std::ops::Range;

use ottla_client::failure::{Outcome, check};
use ottla_client::{Cluster, TopicPartition};
use ottla_protocol::ErrorCode;

use crate::batches;
use crate::checkpoint::{Sample, Stop};
use crate::layout::Leader;

/// The committed records of one fetch, and the offsets that it covers.
struct Excerpt {
    offsets: Range<i64>,
    records: Vec<Sample>,
}

/// Compares the first retained records of each epoch, with one fetch from each side. `log_start` is the higher one of
/// both logs. Returns a stop if they differ.
pub(crate) async fn compare(
    [mut source, mut destination]: [(&mut Cluster, Leader); 2],
    name: &TopicPartition,
    epochs: &[Range<i64>],
    log_start: i64,
    is_compacted: bool,
) -> Outcome<Option<Stop>> {
    let retained = epochs.iter().map(|it| it.start.max(log_start)..it.end);
    for offsets in retained.filter(|it| !it.is_empty()) {
        let original = Excerpt::fetch(&mut source, name, &offsets).await?;
        let copy = Excerpt::fetch(&mut destination, name, &offsets).await?;
        if let Some(record) = original.find_difference(&copy, is_compacted) {
            return Ok(Some(record.replaced()));
        }
    }
    Ok(None)
}

impl Excerpt {
    async fn fetch(
        (cluster, leader): &mut (&mut Cluster, Leader),
        name: &TopicPartition,
        offsets: &Range<i64>,
    ) -> Outcome<Self> {
        let (start, mut records) = (offsets.start, Vec::new());
        let fetched = batches::fetch_records(cluster, name, *leader, start, &mut |record| {
            records.push(batches::sample(record));
            Ok(())
        })
        .await;
        let end = match fetched {
            // Retention may have passed the offset, so a retry looks up the log start again.
            Err(failure) if failure.code() == Some(ErrorCode::OffsetOutOfRange) => start,
            fetched => fetched?,
        };
        if end == start {
            let what = format_args!("a leader of {name} returns no record at offset {start}");
            check(what, ErrorCode::OffsetNotAvailable.code(), None)?;
        }
        Ok(Self { offsets: start..end.min(offsets.end), records })
    }

    fn find_difference(&self, other: &Self, is_compacted: bool) -> Option<Sample> {
        let mut records = self.records.iter().chain(&other.records).copied();
        records.find(|record| self.differs_at(other, record.offset, is_compacted))
    }

    /// Whether the excerpts contradict each other at an offset at which at least one has a record.
    fn differs_at(&self, other: &Self, offset: i64, is_compacted: bool) -> bool {
        let is_in_both = self.offsets.contains(&offset) && other.offsets.contains(&offset);
        if !is_in_both {
            return false;
        }
        match (self.get(offset), other.get(offset)) {
            (Some(left), Some(right)) => left != right,
            // Only compaction explains a record that one side lacks.
            _ => !is_compacted,
        }
    }

    fn get(&self, offset: i64) -> Option<&Sample> {
        self.records.get(self.records.binary_search_by_key(&offset, |it| it.offset).ok()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each character is an offset: a record's content, or `-` for none.
    fn excerpt(log: &str) -> Excerpt {
        let records = (0..).zip(log.chars()).filter(|(_, content)| *content != '-');
        let records =
            records.map(|(offset, it)| Sample { offset, timestamp_ms: 0, crc: it.into() });
        Excerpt { offsets: 0..log.len().try_into().unwrap(), records: records.collect() }
    }

    #[test]
    fn only_compaction_or_a_shorter_fetch_explains_a_missing_record() {
        for (left, right, is_compacted, difference) in [
            ("a-c", "a-cd", false, None),
            ("abc", "a-c", false, Some(1)),
            ("abc", "a-c", true, None),
            ("abc", "a-x", true, Some(2)),
        ] {
            for (left, right) in [(left, right), (right, left)] {
                let found = excerpt(left).find_difference(&excerpt(right), is_compacted);
                assert_eq!(found.map(|it| it.offset), difference, "{left} {right}");
            }
        }
    }
}
