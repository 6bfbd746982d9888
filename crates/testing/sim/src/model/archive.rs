//! Every batch that a replica of a tiered partition has held, on any branch of its history.
//!
//! A leader epoch and an offset identify a batch. The archive therefore yields a replica's whole log from its
//! leader epochs, without the brokers' remote log metadata.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use ottla_protocol::records::BatchView;

use super::PartitionId;
use crate::records::{self, Entry};
use crate::topology::NodeId;

/// Counts of what tiered storage did in a run. All are zero without tiered storage.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TieredCounts {
    /// Segments whose objects all reached the bucket.
    pub segments_copied: u64,
    /// Verified Fetch responses with records from below the leader's local log start offset.
    pub remote_fetches: u64,
    /// Times that a replica skipped offsets that are in remote storage.
    pub follower_rebuilds: u64,
    /// Unclean elections in tiered topics.
    pub unclean_elections: u64,
    /// Objects that were deleted from the bucket.
    pub objects_deleted: u64,
    /// Runs in which a fault destroyed committed remote log metadata. They skip the final checks, but not
    /// those of deletions.
    pub lost_metadata: u64,
    /// Times that brokers were given a wrong store.
    pub wrong_stores: u64,
    /// Times that a broker started with emptied, deleted or older files.
    pub damaged_disks: u64,
}

#[derive(Default)]
pub(crate) struct Archive {
    pub(crate) partitions: BTreeMap<PartitionId, Branches>,
    /// The partitions that the final consumers have yet to read, each with its consumer's progress.
    pub(crate) unread: BTreeMap<PartitionId, String>,
    /// The last time that copying, or a reader of the final checks, got further than before.
    pub(crate) progress_at: u64,
    /// The base offset of each partition's highest copied batch.
    pub(crate) furthest_copies: BTreeMap<PartitionId, i64>,
    /// Whether confirmed copies may be in a stale copy of the bucket only.
    pub(crate) has_misplaced_copies: bool,
    /// Whether a broker has well-formed time indexes that lack entries.
    pub(crate) has_wrong_time_indexes: bool,
    pub(crate) counts: TieredCounts,
}

/// The batches and replicas of one partition.
#[derive(Default)]
pub(crate) struct Branches {
    /// By leader epoch and last offset.
    batches: BTreeMap<(i32, i64), Batch>,
    /// The leader of each epoch: its lineage when it was elected, and its latest offsets.
    pub(crate) leaders: BTreeMap<i32, View>,
    /// Every local log start offset that a leader has had, after its leader epoch.
    pub(crate) local_starts: BTreeSet<(i32, i64)>,
    /// The latest state of each replica.
    pub(crate) replicas: BTreeMap<NodeId, View>,
    /// The state of each replica before it lost its leader epochs.
    pub(crate) before_damage: BTreeMap<NodeId, View>,
    /// Disabling tiered storage has allowed the deletion of the offsets below this one.
    pub(crate) released: i64,
    /// The highest log start offset of any replica. The checks have accepted it.
    pub(crate) start_max: i64,
}

pub(crate) struct Batch {
    epoch: i32,
    pub(crate) base: i64,
    pub(crate) last: i64,
    pub(crate) max_timestamp: i64,
    pub(crate) bytes: Bytes,
    /// The producer id, if the batch is part of a transaction or ends one.
    transaction_of: Option<i64>,
    /// Whether the marker commits its transaction; `None` if the batch is not a marker.
    pub(crate) commits: Option<bool>,
    /// The complete remote segments that hold the batch, by the common part of their keys.
    copies: BTreeSet<String>,
    /// Whether a replica has retained the batch only in the bucket.
    pub(crate) is_offloaded: bool,
}

/// Leader epochs with their first offsets, oldest first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Lineage(pub(crate) Vec<(i32, i64)>);

/// The state of a replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct View {
    pub(crate) lineage: Lineage,
    pub(crate) bounds: Bounds,
    /// The leader epoch, if the replica is the leader.
    pub(crate) leads: Option<i32>,
    pub(crate) is_tiered: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Bounds {
    /// The log start offset, or the first offset that the replica can locate if that is higher.
    pub(crate) log_start: i64,
    pub(crate) local_start: i64,
    pub(crate) high_watermark: i64,
    pub(crate) log_end: i64,
}

impl std::ops::AddAssign for TieredCounts {
    fn add_assign(&mut self, other: Self) {
        self.segments_copied += other.segments_copied;
        self.remote_fetches += other.remote_fetches;
        self.follower_rebuilds += other.follower_rebuilds;
        self.unclean_elections += other.unclean_elections;
        self.objects_deleted += other.objects_deleted;
        self.lost_metadata += other.lost_metadata;
        self.wrong_stores += other.wrong_stores;
        self.damaged_disks += other.damaged_disks;
    }
}

impl Archive {
    pub(crate) fn of(&mut self, partition_id: PartitionId) -> &mut Branches {
        self.partitions.entry(partition_id).or_default()
    }

    /// A partition's batches and its leader in one epoch.
    pub(crate) fn leader(&self, id: PartitionId, epoch: i32) -> Option<(&Branches, &View)> {
        let branches = self.partitions.get(&id)?;
        Some((branches, branches.leaders.get(&epoch)?))
    }
}

impl Lineage {
    fn epoch_at(&self, offset: i64) -> Option<i32> {
        self.0.iter().rfind(|(_, start)| *start <= offset).map(|(epoch, _)| *epoch)
    }
}

impl Branches {
    /// Adds a batch unless one with its leader epoch and last offset exists. Returns the one that is kept.
    pub(crate) fn add(&mut self, batch: &BatchView<'_>) -> &mut Batch {
        let header = batch.header();
        let (epoch, last) = (header.partition_leader_epoch.0, header.last_offset().0);
        self.batches.entry((epoch, last)).or_insert_with(|| {
            let entries =
                if header.is_control() { records::open_all(batch.bytes()).ok() } else { None };
            Batch {
                epoch,
                base: header.base_offset.0,
                last,
                max_timestamp: header.max_timestamp.0,
                bytes: Bytes::copy_from_slice(batch.bytes()),
                transaction_of: header.is_transactional().then_some(header.producer_id.0),
                commits: match entries.as_deref() {
                    Some([(_, Entry::Marker { committed, .. })]) => Some(*committed),
                    _ => None,
                },
                copies: BTreeSet::new(),
                is_offloaded: false,
            }
        })
    }

    /// Records that a complete remote segment holds a batch. Returns whether the batch equals the replicas'.
    pub(crate) fn add_copy(&mut self, segment: &str, batch: &BatchView<'_>) -> bool {
        let known = self.add(batch);
        known.copies.insert(segment.to_owned());
        *known.bytes == *batch.bytes()
    }

    /// The retained batches that a replica has left to the bucket, where only `segment` holds them. This ignores the
    /// current leader's lineage, which damage may have changed.
    pub(crate) fn only_in<'a>(&'a self, segment: &'a str) -> impl Iterator<Item = &'a Batch> {
        self.all().filter(move |batch| {
            batch.is_offloaded
                && batch.last >= self.start_max.max(self.released)
                && batch.copies.iter().eq([segment])
        })
    }

    pub(crate) fn remove_copies(&mut self, segment: &str) {
        for batch in self.batches.values_mut() {
            batch.copies.remove(segment);
        }
    }

    /// Replaces the epochs that a replica assumes for its remote records until it has repaired them.
    pub(crate) fn correct_lineage(&self, node: NodeId, view: &mut View) {
        let Some(before) = self.before_damage.get(&node) else { return };
        let Bounds { log_start, local_start, .. } = view.bounds;
        let known = self.walk(&view.lineage, log_start..local_start).last();
        let has_unknown = known.map_or(log_start, |batch| batch.last + 1) < local_start;
        let is_unchanged = local_start == before.bounds.local_start;
        if local_start > before.bounds.log_end || !(has_unknown || is_unchanged) {
            return;
        }
        let mut epochs = before.lineage.0.clone();
        // A power failure can lower the log start offset again. The first epoch's leader knows the earlier epochs.
        if let Some(leader) = epochs.first().and_then(|(epoch, _)| self.leaders.get(epoch)) {
            epochs.splice(..1, leader.lineage.0.iter().copied());
        }
        epochs.retain(|(_, start)| *start < local_start);
        let local = view.lineage.epoch_at(local_start).map(|epoch| (epoch, local_start));
        epochs.extend(local.filter(|local| epochs.last().is_none_or(|last| last.0 < local.0)));
        epochs.extend(view.lineage.0.iter().filter(|(_, start)| *start > local_start));
        view.lineage = Lineage(epochs);
        view.bounds.log_start = log_start.max(before.bounds.log_start.min(local_start));
    }

    /// Records the state of a replica.
    pub(crate) fn update(&mut self, node: NodeId, view: View) {
        let Bounds { log_start, local_start, .. } = view.bounds;
        self.start_max = self.start_max.max(log_start);
        if self.replicas.get(&node).is_none_or(|old| old.bounds.local_start != local_start) {
            for batch in self.batches.values_mut().filter(|batch| !batch.copies.is_empty()) {
                batch.is_offloaded |= (log_start..local_start).contains(&batch.last)
                    && view.lineage.epoch_at(batch.last) == Some(batch.epoch);
            }
        }
        if let Some(epoch) = view.leads {
            // An empty leader that continues after the remote segments takes their lineage.
            self.leaders.retain(|own, View { bounds: old, .. }| {
                *own != epoch || old.log_start < old.log_end || local_start <= old.log_end
            });
            let leader = self.leaders.entry(epoch).or_insert_with(|| {
                let mut first = view.clone();
                if first.lineage.0.last().is_none_or(|(last, _)| *last < epoch) {
                    first.lineage.0.push((epoch, view.bounds.log_end));
                }
                first
            });
            // A leader may restore earlier epochs from the remote segments.
            let known_start = leader.lineage.0.first().map_or(0, |(_, start)| *start);
            let earlier = view.lineage.0.iter().filter(|(_, start)| *start < known_start);
            leader.lineage.0.splice(..0, earlier.copied());
            leader.bounds = view.bounds;
            self.local_starts.insert((epoch, view.bounds.local_start));
        }
        self.replicas.insert(node, view);
    }

    /// The batches of all branches.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Batch> {
        self.batches.values()
    }

    /// The batch that a lineage has at an offset.
    pub(crate) fn at(&self, lineage: &Lineage, offset: i64) -> Option<&Batch> {
        let epoch = lineage.epoch_at(offset)?;
        let (_, batch) = self.batches.range((epoch, offset)..=(epoch, i64::MAX)).next()?;
        (batch.base <= offset).then_some(batch)
    }

    /// The batches that a lineage has at `offsets`, up to the first that no replica has held.
    pub(crate) fn walk<'a>(
        &'a self,
        lineage: &'a Lineage,
        offsets: Range<i64>,
    ) -> impl Iterator<Item = &'a Batch> {
        let end = offsets.end;
        let first = self.at(lineage, offsets.start).filter(|_| offsets.start < end);
        std::iter::successors(first, move |batch| {
            let next = batch.last + 1;
            self.at(lineage, next).filter(|_| next < end)
        })
    }

    /// Whether a batch may be lost: tiered storage was disabled, or some leader's log has stopped including it,
    /// because of its log start offset or because its election discarded the batch.
    pub(crate) fn is_dispensable(&self, batch: &Batch) -> bool {
        batch.last < self.released
            || self.leaders.range(batch.epoch..).any(|(_, leader)| {
                batch.last < leader.bounds.log_start
                    || leader.lineage.epoch_at(batch.last) != Some(batch.epoch)
            })
    }

    /// The first of `offsets` whose batch is neither in the bucket nor dispensable.
    pub(crate) fn first_without_copy(&self, lineage: &Lineage, offsets: Range<i64>) -> Option<i64> {
        let is_safe = |batch: &&Batch| !batch.copies.is_empty() || self.is_dispensable(batch);
        let last = self.walk(lineage, offsets.clone()).take_while(is_safe).last();
        let next = last.map_or(offsets.start, |batch| batch.last + 1);
        (next < offsets.end).then_some(next)
    }

    /// The first offset that a replica retains although it is neither on its disk nor in the bucket.
    pub(crate) fn first_lost(&self, view: &View) -> Option<i64> {
        self.first_without_copy(&view.lineage, view.bounds.log_start..view.bounds.local_start)
    }

    /// Whether the lineage's next marker of the batch's producer aborts the batch's transaction.
    pub(crate) fn is_aborted(&self, lineage: &Lineage, batch: &Batch) -> bool {
        let later = self.walk(lineage, batch.last + 1..i64::MAX);
        let mut own = later.filter(|other| other.transaction_of == batch.transaction_of);
        batch.transaction_of.is_some() && own.find_map(|other| other.commits) == Some(false)
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::records::Compression;

    use super::*;

    /// A batch of one record.
    fn batch(epoch: i32, offset: i64) -> Vec<u8> {
        let mut bytes = records::batch(&[7], 0, None, Compression::None).to_vec();
        bytes[..8].copy_from_slice(&offset.to_be_bytes());
        bytes[12..16].copy_from_slice(&epoch.to_be_bytes());
        bytes
    }

    fn leader(epoch: i32, lineage: &[(i32, i64)], log_start: i64) -> View {
        let bounds = Bounds { log_start, local_start: 2, high_watermark: 2, log_end: 2 };
        View { lineage: Lineage(lineage.to_vec()), bounds, leads: Some(epoch), is_tiered: true }
    }

    #[test]
    fn disabling_tiered_storage_releases_only_the_earlier_batches() {
        let mut branches = Branches { released: 1, ..Branches::default() };
        for bytes in [batch(0, 0), batch(0, 1)] {
            branches.add(&BatchView::parse(&bytes).unwrap());
        }
        assert!(branches.all().map(|batch| branches.is_dispensable(batch)).eq([true, false]));
    }

    #[test]
    fn only_a_replica_that_lost_its_leader_epochs_may_assume_others() {
        let (mut branches, correct) = (Branches::default(), leader(1, &[(0, 0), (1, 1)], 0));
        branches.before_damage.insert(1, correct.clone());
        for (node, is_corrected) in [(1, true), (2, false)] {
            let mut view = leader(1, &[(1, 0)], 0);
            branches.correct_lineage(node, &mut view);
            assert_eq!(view == correct, is_corrected, "node {node}");
        }
    }

    #[test]
    fn a_copy_of_a_discarded_batch_does_not_stand_in_for_its_replacement() {
        let mut branches = Branches::default();
        for bytes in [batch(0, 0), batch(0, 1)] {
            assert!(branches.add_copy("old", &BatchView::parse(&bytes).unwrap()));
        }
        branches.add(&BatchView::parse(&batch(1, 1)).unwrap());
        let (old, new) = (leader(0, &[(0, 0)], 0), leader(1, &[(0, 0), (1, 1)], 0));
        branches.update(1, old.clone());
        branches.update(2, new.clone());
        assert_eq!((branches.first_lost(&old), branches.first_lost(&new)), (None, Some(1)));

        branches.remove_copies("old");
        assert_eq!(branches.first_lost(&old), Some(0));
        branches.update(2, leader(1, &[(1, 1)], 1));
        assert_eq!((branches.first_lost(&old), branches.first_lost(&new)), (None, Some(1)));
    }
}
