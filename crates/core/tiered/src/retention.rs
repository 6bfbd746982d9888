//! Decides which remote segments a leader deletes, and how far its log start offset advances.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_config::TopicSettings;
use ottla_protocol::Uuid;
use ottla_protocol::ids::{LeaderEpoch, Offset, Timestamp};
use ottla_storage::SegmentSummary;

use crate::{Lineage, Located, RemoteLog, RemoteSegment, SegmentState};

/// A consistent snapshot of a leader's log.
#[derive(Debug, Clone)]
pub(crate) struct LeaderLog {
    pub(crate) lineage: Lineage,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) high_watermark: Offset,
    /// The offset below which retention or DeleteRecords has certainly released the records. It is the log start
    /// offset, unless damage may have raised that.
    pub(crate) released_end: Offset,
    pub(crate) local: Vec<SegmentSummary>,
}

/// `retention.ms` and `retention.bytes`; -1 is unlimited.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Retention {
    pub(crate) ms: i64,
    pub(crate) bytes: i64,
}

impl Retention {
    pub(crate) const UNLIMITED: Self = Self { ms: -1, bytes: -1 };

    pub(crate) fn of(config: &TopicSettings) -> Self {
        if config.cleanup_policy.delete {
            Self { ms: config.retention_ms, bytes: config.retention_bytes }
        } else {
            Self::UNLIMITED
        }
    }
}

/// The extent to which `retention.*` waits, because the cluster metadata may be older than the catalog.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RetentionHold {
    /// The catalog has not been read yet.
    All,
    /// The catalog cannot be read. Local segments still expire, so that the disks do not fill.
    Remote,
    /// The catalog cannot be read after a known rollback. Only the topics that are not being copied expire.
    Copied,
    /// The catalog has a longer retention for these topics, and for no others.
    Topics(BTreeSet<Uuid>),
}

impl RetentionHold {
    pub(crate) const NONE: Self = Self::Topics(BTreeSet::new());

    pub(crate) fn covers_remote(&self, topic: Uuid) -> bool {
        match self {
            Self::All | Self::Remote | Self::Copied => true,
            Self::Topics(topics) => topics.contains(&topic),
        }
    }

    pub(crate) fn covers_local(&self, topic: Uuid) -> bool {
        *self != Self::Remote && self.covers_remote(topic)
    }

    /// Like [`Self::covers_local`], for a topic that is untiered or has its copying disabled.
    pub(crate) fn covers_uncopied(&self, topic: Uuid) -> bool {
        *self != Self::Copied && self.covers_local(topic)
    }
}

/// The outcome of [`plan`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RetentionPlan {
    /// The new log start offset, which the leader applies before it deletes anything.
    pub(crate) log_start: Offset,
    /// The limit that the last expired segment exceeds, as a setting and its value.
    pub(crate) exceeded: Option<(&'static str, i64)>,
    /// The segments to delete, oldest first.
    pub(crate) obsolete: Vec<Arc<RemoteSegment>>,
    /// The first retained offsets that are in neither tier, as an inclusive range.
    pub(crate) gap: Option<(Offset, Offset)>,
    /// A lower bound on the size of the log in both tiers, before the deletions.
    pub(crate) total_bytes: u64,
}

impl RetentionPlan {
    /// Keeps the obsolete copies of retained records while their replacement has not been found in this broker's
    /// store. The broker that replaced a copy, and perhaps began its deletion, may have had another store.
    pub(crate) fn keep_unreplaced(
        &mut self,
        remote: &RemoteLog,
        lineage: &Lineage,
        is_found: impl Fn(&RemoteSegment) -> bool,
    ) {
        let found_end = remote.first_uncopied_among(lineage, is_found).max(self.log_start);
        let unverified = found_end..remote.first_uncopied(lineage);
        self.obsolete.retain(|it| !(unverified.contains(&it.end) && lineage.contains(it)));
    }
}

/// A remote segment that continues the leader's log.
struct Link {
    /// The first offset that no earlier link holds.
    first: Offset,
    located: Located,
}

impl Link {
    /// Counts a segment only if all its records are new to the chain. Overlaps thus never make the log look
    /// larger than it is, which would delete retained records (KAFKA-20732).
    fn bytes(&self) -> u64 {
        let Located { segment, end } = &self.located;
        let is_whole = segment.start == self.first && segment.end == *end;
        if is_whole { u64::from(segment.size_bytes) } else { 0 }
    }

    fn next(&self) -> Offset {
        self.located.end.plus(1)
    }
}

/// Applies `retention` to the remote segments of a partition at the time `now`.
pub(crate) fn plan(
    remote: &RemoteLog,
    leader: &LeaderLog,
    retention: Retention,
    now: Timestamp,
) -> RetentionPlan {
    let lineage = &leader.lineage;
    let chain = chain(remote, lineage);
    let chain_end = chain.last().map_or(lineage.log_start, Link::next);
    let local_only = leader.local.iter().filter(|segment| segment.base >= chain_end);
    let local_bytes: u64 = local_only.map(|segment| u64::from(segment.size_bytes)).sum();
    let total_bytes = local_bytes + chain.iter().map(Link::bytes).sum::<u64>();

    // An earlier leader may have deleted segments without this replica learning its log start offset. A gap
    // alone proves nothing: the metadata may be incomplete, and a skipped record never comes back.
    let available = chain.first().map_or(lineage.local_start, |link| link.first);
    let deleted_end = remote.deleted_through().plus(1);
    let mut log_start = available.min(lineage.local_start).min(deleted_end).max(lineage.log_start);

    let is_expired = |segment: &RemoteSegment| {
        retention.ms >= 0 && now.0.saturating_sub(segment.max_timestamp.0) > retention.ms
    };
    let mut remaining = total_bytes;
    let mut exceeded = None;
    for link in chain.iter().take_while(|link| link.next() <= leader.high_watermark) {
        remaining -= link.bytes();
        let is_too_old = is_expired(&link.located.segment);
        let is_excess = u64::try_from(retention.bytes).is_ok_and(|limit| remaining >= limit);
        if !is_too_old && !is_excess {
            break;
        }
        log_start = link.next();
        exceeded = Some(if is_too_old {
            ("retention.ms", retention.ms)
        } else {
            ("retention.bytes", retention.bytes)
        });
    }

    let gap = first_gap(&chain, log_start, lineage.local_start);
    let covered_end = gap.map_or_else(|| remote.first_uncopied(lineage), |(first, _)| first);
    let is_obsolete = |segment: &&Arc<RemoteSegment>| {
        if segment.state == SegmentState::DeleteStarted {
            return true;
        }
        // Corruption may have raised the log start offset above these records, so only their age releases them.
        let may_be_retained = (leader.released_end..lineage.log_start).contains(&segment.end);
        if may_be_retained {
            return is_expired(segment);
        }
        if is_before(segment, leader, log_start, is_expired(segment)) {
            return true;
        }
        // The leader of an interrupted copy may still confirm it, so other segments must hold its records.
        let is_interrupted = segment.state == SegmentState::CopyStarted;
        is_interrupted && segment.end < covered_end && lineage.contains(segment)
    };
    let obsolete = remote.segments().filter(is_obsolete).cloned().collect();
    RetentionPlan { log_start, exceeded, obsolete, gap, total_bytes }
}

/// Returns the segments that hold the lineage's offsets, in order. The chain continues after a gap.
fn chain(remote: &RemoteLog, lineage: &Lineage) -> Vec<Link> {
    let mut links = Vec::new();
    let mut next = lineage.log_start;
    loop {
        if let Some(located) = remote.find(next, lineage) {
            let link = Link { first: next, located };
            next = link.next();
            links.push(link);
            continue;
        }
        let later = remote.finished_from(next).filter(|segment| segment.start > next);
        let shared = later.filter(|segment| lineage.shared_end(segment).is_some());
        let Some(start) = shared.map(|segment| segment.start).min() else { return links };
        next = start;
    }
}

/// Whether some retained offsets of a replica are in neither tier.
pub(crate) fn has_gap(remote: &RemoteLog, lineage: &Lineage) -> bool {
    first_gap(&chain(remote, lineage), lineage.log_start, lineage.local_start).is_some()
}

fn first_gap(chain: &[Link], log_start: Offset, local_start: Offset) -> Option<(Offset, Offset)> {
    let mut next = log_start;
    for link in chain.iter().filter(|link| link.next() > log_start) {
        if link.first > next {
            let end = link.first.min(local_start);
            return (next < end).then(|| (next, end.plus(-1)));
        }
        next = link.next();
    }
    (next < local_start).then(|| (next, local_start.plus(-1)))
}

/// Whether a segment precedes the log that starts at `log_start`, by its offsets or by its epochs.
///
/// A segment with a later epoch may belong to a newer leader, whatever its offsets. Unlike Kafka, the leader
/// keeps a segment with an earlier epoch until it expires: if an empty replica is elected, such segments are
/// the only copy of the partition's history.
fn is_before(
    segment: &RemoteSegment,
    leader: &LeaderLog,
    log_start: Offset,
    is_expired: bool,
) -> bool {
    let epochs = &leader.lineage.epochs;
    let at = epochs.partition_point(|entry| entry.start_offset <= log_start).saturating_sub(1);
    let first = epochs.get(at);
    let last_epoch = segment.last_epoch();
    if segment.end < log_start {
        return last_epoch <= first.map_or(leader.leader_epoch, |first| first.epoch);
    }
    // A lineage that begins above the log start offset says nothing about the records below it.
    is_expired
        && first.is_some_and(|first| first.start_offset <= log_start && last_epoch < first.epoch)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{finished, lineage, segment};

    const FOREVER: Retention = Retention { ms: -1, bytes: -1 };

    /// A leader in its latest epoch whose local segments hold ten offsets and 100 bytes each.
    fn leader(epochs: &[(i32, i64)], offsets: [i64; 3]) -> LeaderLog {
        let lineage = lineage(epochs, offsets);
        let bases = (lineage.local_start.0..lineage.log_end.0).step_by(10);
        let summary = |base| SegmentSummary {
            base: Offset(base),
            next: Offset(base + 10),
            size_bytes: 100,
            is_sealed: true,
        };
        LeaderLog {
            leader_epoch: lineage.epochs.last().unwrap().epoch,
            high_watermark: lineage.log_end,
            released_end: lineage.log_start,
            local: bases.map(summary).collect(),
            lineage,
        }
    }

    fn outcome(plan: &RetentionPlan) -> (i64, Vec<(i64, i64)>) {
        (plan.log_start.0, plan.obsolete.iter().map(|s| (s.start.0, s.end.0)).collect())
    }

    fn in_epoch_0(ranges: &[(i64, i64)]) -> RemoteLog {
        finished(ranges.iter().map(|&(start, end)| segment(start, end, &[(0, start)])))
    }

    #[test]
    fn size_retention_counts_records_in_both_tiers_once() {
        let remote = in_epoch_0(&[(0, 9), (10, 19), (20, 29), (30, 39)]);
        let leader = leader(&[(0, 0)], [0, 0, 50]);
        let plan = plan(&remote, &leader, Retention { ms: -1, bytes: 350 }, Timestamp(0));
        assert_eq!(plan.total_bytes, 500);
        assert_eq!(outcome(&plan), (10, vec![(0, 9)]));
    }

    #[test]
    fn overlapping_segments_neither_inflate_the_size_nor_stop_retention() {
        let remote = in_epoch_0(&[(0, 9), (5, 14), (10, 19), (15, 24), (25, 34)]);
        let leader = leader(&[(0, 0)], [0, 35, 45]);
        let by_size = plan(&remote, &leader, Retention { ms: -1, bytes: 450 }, Timestamp(0));
        assert_eq!(outcome(&by_size), (0, vec![]));
        // A segment's largest timestamp is its end offset.
        let by_time = plan(&remote, &leader, Retention { ms: 80, bytes: -1 }, Timestamp(100));
        assert_eq!(outcome(&by_time), (20, vec![(0, 9), (5, 14), (10, 19)]));
    }

    #[test]
    fn retention_stops_at_the_high_watermark() {
        let remote = in_epoch_0(&[(0, 9), (10, 19)]);
        let leader = LeaderLog { high_watermark: Offset(15), ..leader(&[(0, 0)], [0, 0, 20]) };
        let plan = plan(&remote, &leader, Retention { ms: 0, bytes: 0 }, Timestamp(100));
        assert_eq!(outcome(&plan), (10, vec![(0, 9)]));
    }

    #[test]
    fn a_gap_advances_the_log_start_only_if_its_segments_were_deleted() {
        let segments =
            || in_epoch_0(&[(20, 29)]).segments().map(|s| (**s).clone()).collect::<Vec<_>>();
        let leader = leader(&[(0, 0)], [0, 30, 40]);
        for (deleted_through, log_start, gap) in
            [(-1, 0, Some((0, 19))), (9, 10, Some((10, 19))), (19, 20, None), (25, 20, None)]
        {
            let remote = RemoteLog::restore(segments(), Offset(deleted_through));
            let plan = plan(&remote, &leader, FOREVER, Timestamp(0));
            assert_eq!(outcome(&plan), (log_start, vec![]), "deleted through {deleted_through}");
            assert_eq!(plan.gap, gap.map(|(first, last)| (Offset(first), Offset(last))));
        }
    }

    #[test]
    fn a_former_leader_keeps_the_segments_of_its_successor() {
        let remote = finished([segment(0, 9, &[(0, 0)]), segment(5, 14, &[(0, 5), (3, 8)])]);
        let plan = plan(&remote, &leader(&[(0, 20)], [20, 20, 30]), FOREVER, Timestamp(0));
        assert_eq!(outcome(&plan), (20, vec![(0, 9)]));
    }

    #[test]
    fn a_discarded_branch_is_deleted_once_it_precedes_the_log_and_has_expired() {
        let remote = finished([segment(0, 19, &[(0, 0)]), segment(20, 39, &[(0, 20)])]);
        let shares_a_prefix = leader(&[(0, 0), (1, 10)], [0, 10, 30]);
        assert_eq!(outcome(&plan(&remote, &shares_a_prefix, FOREVER, Timestamp(0))), (0, vec![]));
        let elected_empty = leader(&[(1, 0)], [0, 0, 10]);
        assert_eq!(outcome(&plan(&remote, &elected_empty, FOREVER, Timestamp(100))), (0, vec![]));
        let expiring =
            plan(&remote, &elected_empty, Retention { ms: 70, bytes: -1 }, Timestamp(100));
        assert_eq!(outcome(&expiring), (0, vec![(0, 19)]));
        let passed = plan(&remote, &leader(&[(1, 25)], [25, 25, 30]), FOREVER, Timestamp(100));
        assert_eq!(outcome(&passed), (25, vec![(0, 19)]));
    }

    #[test]
    fn a_lineage_that_lacks_its_first_epochs_deletes_no_retained_segment() {
        let remote = in_epoch_0(&[(0, 9), (10, 19)]);
        let plan = plan(&remote, &leader(&[(2, 20)], [0, 20, 30]), FOREVER, Timestamp(0));
        assert_eq!(outcome(&plan), (0, vec![]));
        assert_eq!(plan.gap, Some((Offset(0), Offset(19))));
    }

    #[test]
    fn an_interrupted_copy_is_deleted_only_after_another_copy_has_finished() {
        let mut remote = in_epoch_0(&[(0, 9)]);
        for (start, end) in [(2, 7), (5, 14)] {
            remote.apply(crate::MetadataEvent::Add(segment(start, end, &[(0, start)])));
        }
        let plan = plan(&remote, &leader(&[(0, 0)], [0, 0, 20]), FOREVER, Timestamp(0));
        assert_eq!(outcome(&plan), (0, vec![(2, 7)]));
    }

    #[test]
    fn a_replaced_copy_stays_until_its_replacement_is_found_in_the_store() {
        let leader = leader(&[(0, 0)], [0, 0, 20]);
        for state in [SegmentState::CopyStarted, SegmentState::DeleteStarted] {
            let segments =
                [(0, 9, SegmentState::CopyFinished), (2, 7, state)].map(|(start, end, state)| {
                    RemoteSegment { state, ..segment(start, end, &[(0, start)]) }
                });
            let remote = RemoteLog::restore(segments, Offset::NONE);
            for (is_found, obsolete) in [(false, vec![]), (true, vec![(2, 7)])] {
                let mut plan = plan(&remote, &leader, FOREVER, Timestamp(0));
                plan.keep_unreplaced(&remote, &leader.lineage, |_| is_found);
                assert_eq!(outcome(&plan), (0, obsolete), "{state:?}");
            }
        }
    }

    #[test]
    fn a_log_start_that_damage_may_have_raised_deletes_nothing() {
        let leader = LeaderLog { released_end: Offset(10), ..leader(&[(0, 30)], [30, 30, 40]) };
        let plan = plan(&in_epoch_0(&[(0, 9), (10, 19)]), &leader, FOREVER, Timestamp(0));
        assert_eq!(outcome(&plan), (30, vec![(0, 9)]));
    }
}
