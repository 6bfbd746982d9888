//! Rebuilds the leader epochs of a replica's remote records from the metadata of their segments.

use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_storage::{EpochCache, EpochEntry};

use crate::{Lineage, RemoteLog, RemoteSegment};

/// Follows the remote segments back from the local start offset to `start`, or to the first gap. Returns the
/// whole lineage with their epochs; `None` if they change nothing.
///
/// A lost or outdated checkpoint can only understate an epoch. A segment with a lower one is therefore on a
/// discarded branch.
pub(crate) fn rebuild(lineage: &Lineage, remote: &RemoteLog, start: Offset) -> Option<EpochCache> {
    let local = lineage.local_start;
    let later = lineage.epochs.iter().filter(|entry| entry.start_offset >= local);
    let mut epoch = if local < lineage.log_end {
        epoch_at(&lineage.epochs, local)
    } else {
        later.clone().next().map(|entry| entry.epoch)
    };
    // `next` moves back to the lowest offset whose epoch is rebuilt, and `epoch` is the epoch at `next`.
    let (mut next, mut newest_first) = (local, Vec::new());
    newest_first.extend(epoch.map(|epoch| EpochEntry { epoch, start_offset: local }));
    while next > start
        && let Some(segment) = predecessor(lineage, remote, next, epoch)
    {
        let (first, end) = (segment.start.max(start), next);
        for entry in segment.epochs.iter().rev().filter(|entry| entry.start_offset < end) {
            let start_offset = entry.start_offset.max(first);
            if start_offset < next {
                newest_first.push(EpochEntry { start_offset, ..*entry });
                (next, epoch) = (start_offset, Some(entry.epoch));
            }
        }
    }
    let earlier = lineage.epochs.iter().filter(|entry| entry.start_offset < next);
    let mut epochs = EpochCache::default();
    for entry in earlier.chain(newest_first.iter().rev()).chain(later) {
        if Some(entry.epoch) > epochs.latest() {
            epochs.assign(entry.epoch, entry.start_offset);
        }
    }
    (epochs.entries() != lineage.epochs).then_some(epochs)
}

/// Returns the segment with the record before `next`, whose own record has `epoch`.
fn predecessor<'a>(
    lineage: &Lineage,
    remote: &'a RemoteLog,
    next: Offset,
    epoch: Option<LeaderEpoch>,
) -> Option<&'a RemoteSegment> {
    let last = next.plus(-1);
    let lowest = epoch_at(&lineage.epochs, last).unwrap_or(LeaderEpoch(0));
    let possible = lowest..=epoch.unwrap_or(LeaderEpoch(i32::MAX));
    let ranked = remote.holding(last).filter_map(|segment| {
        let own = epoch_at(&segment.epochs, last).filter(|own| possible.contains(own))?;
        // Two logs with the same epoch at an offset are identical up to it.
        let is_certain =
            Some(own) == epoch || (segment.end > last && epoch_at(&segment.epochs, next) == epoch);
        (is_certain || segment.end == last).then_some(((is_certain, own), &**segment))
    });
    ranked.max_by_key(|(rank, _)| *rank).map(|(_, segment)| segment)
}

fn epoch_at(epochs: &[EpochEntry], offset: Offset) -> Option<LeaderEpoch> {
    epochs.iter().rfind(|entry| entry.start_offset <= offset).map(|entry| entry.epoch)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{finished, lineage, segment};

    const TRUE: [(i32, i64); 4] = [(1, 0), (2, 5), (4, 20), (6, 30)];

    fn rebuilt(
        epochs: &[(i32, i64)],
        offsets: [i64; 3],
        remote: &RemoteLog,
    ) -> Option<Vec<(i32, i64)>> {
        let epochs = rebuild(&lineage(epochs, offsets), remote, Offset(0))?;
        Some(epochs.entries().iter().map(|entry| (entry.epoch.0, entry.start_offset.0)).collect())
    }

    #[test]
    fn lost_epochs_are_rebuilt_from_overlapping_segments_and_not_from_a_discarded_branch() {
        let remote = finished([
            segment(0, 9, &[(1, 0), (2, 5)]),
            segment(7, 19, &[(2, 7)]),
            segment(20, 29, &[(2, 20)]),
            segment(12, 24, &[(3, 12)]),
            segment(20, 29, &[(4, 20)]),
        ]);
        let cases: [(&[_], _); 4] = [
            (&[(0, 0), (6, 30)], [0, 30, 40]),
            (&[(1, 0), (6, 30)], [0, 30, 30]),
            (&[(1, 0), (4, 25), (6, 30)], [0, 25, 40]),
            (&[(6, 30)], [30, 30, 40]),
        ];
        for (epochs, offsets) in cases {
            assert_eq!(rebuilt(epochs, offsets, &remote), Some(TRUE.to_vec()), "{epochs:?}");
        }
        assert_eq!(rebuilt(&TRUE, [0, 30, 40], &remote), None);
    }

    #[test]
    fn a_discarded_branch_does_not_fill_a_gap_in_the_metadata() {
        let remote = finished([segment(20, 29, &[(2, 20)])]);
        assert_eq!(rebuilt(&TRUE, [0, 30, 40], &remote), None);
    }
}
