//! Checks that every replica gives a `read_committed` consumer the same state and the same last stable offset.
//!
//! The view of a replica comes from its own segments, transaction index and producer state, as it would if the replica
//! led. It needs no model of the records, so it also covers the coordinators' topics.

use std::collections::{BTreeMap, BTreeSet};

use ottla_broker::Partition;
use ottla_metadata::PartitionImage;
use ottla_protocol::ids::Offset;

use super::recovery::{read_log, unreadable};
use crate::clients::fetch::Aborted;
use crate::driver::Simulation;
use crate::model::PartitionId;
use crate::violation::{Violation, ViolationKind};
use crate::{reader, records};

/// What a `read_committed` consumer gets from a replica's local log.
struct CommittedView {
    /// The first offset that is both retained and local.
    start: i64,
    last_stable: i64,
    /// The records below the last stable offset, without markers.
    records: Vec<StoredRecord>,
}

struct StoredRecord {
    offset: i64,
    key: Vec<u8>,
    is_tombstone: bool,
    is_aborted: bool,
}

impl CommittedView {
    fn of(replica: &Partition, log: &[Vec<u8>]) -> Result<Self, Violation> {
        let state = replica.with_replica(|log, offsets| {
            let start = offsets.log_start.max(log.local_log_start_offset());
            (start, offsets.last_stable, log.reader().aborted_transactions(start, offsets.log_end))
        });
        let (Offset(start), Offset(last_stable), aborted) = state.map_err(unreadable)?;
        let aborted = aborted.map_err(unreadable)?;
        let mut aborted =
            Aborted::new(aborted.iter().map(|txn| (txn.first_offset.0, txn.producer_id.0)));
        let corrupt = |cause| ViolationKind::RecordCorrupt.with(cause);
        let (bytes, mut records) = (log.concat(), Vec::new());
        for batch in reader::batches(&bytes).map_err(corrupt)? {
            if batch.is_control() {
                aborted.hides(&batch, &records::open(&batch).map_err(corrupt)?);
                continue;
            }
            let is_aborted = aborted.hides(&batch, &[]);
            let all = batch.records().map_err(corrupt)?;
            let readable =
                all.iter().filter(|record| (start..last_stable).contains(&record.offset));
            records.extend(readable.map(|record| StoredRecord {
                offset: record.offset,
                key: record.key.unwrap_or_default().to_vec(),
                is_tombstone: record.value.is_none(),
                is_aborted,
            }));
        }
        Ok(Self { start, last_stable, records })
    }

    /// The offsets from `start` on that make up the consumer's state. In a compacted log, which each replica cleans
    /// at its own pace, those are the last values of the keys that are not deleted.
    fn state(&self, start: i64, is_compacted: bool) -> BTreeSet<i64> {
        let visible =
            self.records.iter().filter(|record| record.offset >= start && !record.is_aborted);
        if !is_compacted {
            return visible.map(|record| record.offset).collect();
        }
        let latest: BTreeMap<_, _> = visible.map(|record| (&record.key, record)).collect();
        latest
            .into_values()
            .filter(|record| !record.is_tombstone)
            .map(|record| record.offset)
            .collect()
    }

    /// Describes how a follower's view differs from this one, the leader's.
    fn difference(&self, follower: &Self, is_compacted: bool) -> Option<String> {
        if follower.last_stable != self.last_stable {
            let (found, expected) = (follower.last_stable, self.last_stable);
            return Some(format!("the last stable offset is {found} instead of {expected}"));
        }
        let start = self.start.max(follower.start);
        let [expected, found] = [self, follower].map(|view| view.state(start, is_compacted));
        let offset = expected.symmetric_difference(&found).next()?;
        let owner = if expected.contains(offset) { "leader" } else { "follower" };
        Some(format!("read_committed ends with the record at offset {offset} only on the {owner}"))
    }
}

impl Simulation {
    /// Compares the views of a partition's replicas, which must have reached the same log end offset.
    pub(super) fn compare_committed_views(
        &mut self,
        partition_id: PartitionId,
        partition: &PartitionImage,
    ) -> Result<(), Violation> {
        let Some(leader) = self.replica(partition.leader, partition_id) else { return Ok(()) };
        let is_compacted = self.topology.cleanup(&leader.name.topic).compacts();
        if !self.must_have_equal_views(partition_id, is_compacted) {
            return Ok(());
        }
        let expected = CommittedView::of(&leader, &read_log(&leader)?.0)?;
        for &id in partition.replicas.iter().filter(|id| **id != partition.leader) {
            let replica = self.replica(id, partition_id).expect("an open replica");
            let view = CommittedView::of(&replica, &read_log(&replica)?.0)?;
            if let Some(difference) = expected.difference(&view, is_compacted) {
                return Err(
                    ViolationKind::ReplicasDiverged.with(format!("broker {id}: {difference}"))
                );
            }
        }
        self.record_outcomes(partition_id, &expected, &read_log(&leader)?.0)
    }

    fn must_have_equal_views(&self, partition_id: PartitionId, is_compacted: bool) -> bool {
        let history = self.model.ledger.partitions.get(&partition_id);
        let is_plain = history.is_some_and(|history| !history.is_transactional);
        // Once the transactional clients have stopped, a transaction may stay open below a log start offset.
        let may_hang = !is_plain
            && self.clients.has_lost_history
            && history.is_some_and(|it| it.start_max() > 0);
        // As in Kafka, a replica may have compacted a record in favor of one that it later truncated.
        let has_truncated = is_compacted && self.invariants.lossy.contains(&partition_id);
        !(may_hang || has_truncated || self.invariants.has_lost_delete.contains(&partition_id))
    }

    /// Compares the outcomes of the view's transactions with the model.
    fn record_outcomes(
        &mut self,
        partition_id: PartitionId,
        view: &CommittedView,
        log: &[Vec<u8>],
    ) -> Result<(), Violation> {
        let history = self.model.ledger.partitions.get(&partition_id);
        if self.clients.has_lost_history || !history.is_some_and(|history| history.is_transactional)
        {
            return Ok(());
        }
        let entries: BTreeMap<_, _> = super::recovery::entries(log)?.into_iter().collect();
        let outcomes =
            view.records.iter().map(|it| (it.offset, entries[&it.offset], !it.is_aborted));
        self.model.seen(partition_id, outcomes);
        self.model.violation().cloned().map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::fixtures::{ID, cluster};

    /// Each letter is a record of one key: a value, a tombstone, an aborted value, or one that compaction has removed.
    fn view(records: &str, last_stable: i64) -> CommittedView {
        let stored = (0..).zip(records.chars()).filter(|(_, kind)| *kind != '-');
        let record = |(offset, kind)| StoredRecord {
            offset,
            key: Vec::new(),
            is_tombstone: kind == 't',
            is_aborted: kind == 'a',
        };
        CommittedView { start: 0, last_stable, records: stored.map(record).collect() }
    }

    #[test]
    fn a_loss_excuses_different_views_only_with_compaction() {
        let mut simulation = cluster();
        assert!(simulation.must_have_equal_views(ID, true));
        simulation.invariants.lossy.insert(ID);
        assert!(!simulation.must_have_equal_views(ID, true));
        assert!(simulation.must_have_equal_views(ID, false));
    }

    #[test]
    fn replicas_may_differ_only_in_what_compaction_removes() {
        for (case, leader, follower, is_equal) in [
            ("a replaced value", "-v", "vv", true),
            ("an expired tombstone", "--", "vt", true),
            ("a removed aborted record", "v-", "va", true),
            ("a value without its tombstone", "--", "v-", false),
            ("an aborted record without its marker", "v-", "vv", false),
            ("a lost value", "vv", "v-", false),
        ] {
            let difference = view(leader, 2).difference(&view(follower, 2), true);
            assert_eq!(difference.is_none(), is_equal, "{case}");
        }
        assert!(view("-v", 2).difference(&view("vv", 2), false).is_some(), "without compaction");
        assert!(view("v", 2).difference(&view("v", 1), true).is_some(), "an open transaction");
    }
}
