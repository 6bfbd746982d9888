//! Splits a plan into batches.

use ottla_metadata::planner::Change;

/// By default, a batch has at most this many partitions that copy more than `SMALL_BYTES`.
const AT_A_TIME: usize = 5;
/// By default, a batch has up to `SMALL_MAX` partitions if the additional ones copy at most `SMALL_BYTES` each.
const SMALL_MAX: usize = 100;
const SMALL_BYTES: u64 = 64 << 10;
/// The most changes of the preferred leader in one batch; they copy nothing.
const REORDERS_MAX: usize = 1000;
/// The journal's space for one batch. Kafka limits a config value to 32,767 bytes.
const JOURNAL_BYTES_MAX: usize = 20_000;

/// Whether the change keeps the same replicas.
pub(crate) fn is_reorder(change: &Change) -> bool {
    change.adding().chain(change.removing()).next().is_none()
}

/// Splits changes into batches: first those that move replicas, then the reorders.
pub(super) fn split(changes: Vec<Change>, at_a_time: Option<usize>) -> Vec<Vec<Change>> {
    let (reorders, moves): (Vec<_>, Vec<_>) = changes.into_iter().partition(is_reorder);
    let (large_max, all_max) = at_a_time.map_or((AT_A_TIME, SMALL_MAX), |count| (count, count));
    let mut batches: Vec<Vec<Change>> = Vec::new();
    // The large moves and the journal space of the last batch.
    let (mut large, mut journal_bytes) = (0, 0);
    for change in moves {
        let is_large = usize::from(change.bytes > SMALL_BYTES && change.adding().next().is_some());
        // An upper estimate: the topic's name twice, and each replica as a list entry and an id.
        let entry_bytes = 2 * change.topic.len() + 60 + 20 * (change.from.len() + change.to.len());
        large += is_large;
        journal_bytes += entry_bytes;
        match batches.last_mut() {
            Some(last)
                if last.len() < all_max
                    && large <= large_max
                    && journal_bytes <= JOURNAL_BYTES_MAX =>
            {
                last.push(change);
            }
            _ => {
                large = is_large;
                journal_bytes = entry_bytes;
                batches.push(vec![change]);
            }
        }
    }
    batches.extend(reorders.chunks(REORDERS_MAX).map(<[Change]>::to_vec));
    batches
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sizes(groups: &[(i32, u64, i32)], topic: &str, at_a_time: Option<usize>) -> Vec<usize> {
        let changes = groups.iter().flat_map(|&(count, bytes, first)| {
            (0..count).map(move |index| Change {
                topic: topic.into(),
                index,
                from: vec![1, 2],
                to: vec![first, 1],
                bytes,
                loses_rack: false,
            })
        });
        split(changes.collect(), at_a_time).iter().map(Vec::len).collect()
    }

    #[test]
    fn batches_are_limited_by_what_they_copy_and_by_the_journal() {
        let (large, empty, reorders) = ((12, 1 << 30, 3), (150, 0, 3), (1500, 1 << 30, 2));
        assert_eq!(sizes(&[reorders, large, empty], "t", None), [5, 5, 100, 52, 1000, 500]);
        assert_eq!(sizes(&[(7, 0, 3)], "t", Some(3)), [3, 3, 1]);
        assert_eq!(sizes(&[(2, 0, 3)], "t", Some(0)), [1, 1]);
        assert_eq!(sizes(&[(40, 0, 3)], &"t".repeat(249), Some(1000)), [31, 9]);
    }
}
