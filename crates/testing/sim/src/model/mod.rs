//! The model: a record of what clients sent, what brokers acknowledged and what clients read, with checks
//! that these agree.

mod archive;
mod groups;
mod leaders;
mod ledger;
mod partition;
mod tombstones;
mod transactions;

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::Uuid;

pub use self::archive::TieredCounts;
pub(crate) use self::archive::{Archive, Batch, Bounds, Branches, Lineage, View};
pub(crate) use self::groups::{Assignments, Commits, DeadLetters, Generations};
pub(crate) use self::leaders::{
    ANY, BrokerNumber, GROUPS, LeaderCache, SHARE_STATES, TRANSACTIONS,
};
pub(crate) use self::ledger::Ledger;
pub(crate) use self::partition::{Audit, Durability, Partition, Survival};
pub(crate) use self::tombstones::Tombstones;
pub(crate) use self::transactions::{
    ACCOUNTS, Content, FinalState, Instance, OPENING_BALANCE, Transactions, TxnNumber, check_total,
    content,
};
use crate::profile::Profile;
use crate::records::{Entry, RecordId};
use crate::topology::NodeId;
use crate::traffic::CleanupPolicy;
use crate::violation::{Violation, ViolationKind};

/// The topic that is written without transactions.
pub(crate) const TOPIC: &str = "t";
/// The topic that is deleted and created again.
pub(crate) const RECREATED: &str = "recreated";
/// The topic for which offsets are committed. It is never deleted.
pub(crate) const STABLE: &str = "stable";
/// The further non-transactional topics of a busy run.
pub(crate) const COMPETING: [&str; 5] = ["bulk", "busy1", "busy2", "busy3", "busy4"];
/// The share group's dead-letter topic, which only brokers write to.
pub(crate) const DEAD_LETTERS: &str = "dlq.rejected";

/// The topics that transactional clients write to: arbitrary records, bank balances, and the input and
/// output of the processors.
pub(crate) const JOURNAL: &str = "journal";
pub(crate) const BANK: &str = "bank";
pub(crate) const SOURCE: &str = "source";
pub(crate) const SINK: &str = "sink";
pub(crate) const TRANSACTIONAL: [&str; 4] = [JOURNAL, BANK, SOURCE, SINK];

/// A topic id and a partition index.
pub(crate) type PartitionId = (Uuid, i32);

/// Whether a topic is known to exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Existence {
    /// Its creation was acknowledged, or an audit found it.
    Exists,
    /// Its deletion was requested, and the outcome is unknown.
    Deleting,
    /// Its deletion was acknowledged, or an audit did not find it.
    Deleted,
}

/// The expected state of a topic.
#[derive(Debug)]
pub(crate) struct Topic {
    pub(crate) name: String,
    pub(crate) existence: Existence,
    /// The acknowledged partition count. More partitions may exist.
    pub(crate) count: i32,
    /// The highest requested partition count.
    pub(crate) count_max: i32,
    /// Whether `retention.ms` or `retention.bytes` was ever set. If so, the log may start at any offset.
    pub(crate) retention: bool,
    /// The durability with which new partitions start.
    pub(crate) durability: Durability,
    /// Whether transactional clients write to the topic.
    pub(crate) transactional: bool,
    pub(crate) cleanup: CleanupPolicy,
}

/// The settings of a topic in a CreateTopics request.
#[derive(Clone, Copy)]
pub(crate) struct PendingTopic {
    pub(crate) cleanup: CleanupPolicy,
    pub(crate) count: i32,
    pub(crate) durability: Durability,
    pub(crate) retention: bool,
}

/// The model's state of a record that a producer sent.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sent {
    pub(crate) partition_id: PartitionId,
    /// The number of the producer's session, which lasts as long as its producer id or instance; `None` if it
    /// is not idempotent. Within a session and partition, record ids increase with offsets.
    pub(crate) session: Option<u64>,
    /// The transaction that contains the record.
    pub(crate) transaction: Option<TxnNumber>,
    pub(crate) content: Content,
}

impl Sent {
    /// A non-transactional record.
    pub(crate) const fn plain(partition_id: PartitionId, session: Option<u64>) -> Self {
        Self { partition_id, session, transaction: None, content: Content::Plain }
    }
}

pub(crate) struct DirectoryMove {
    pub(crate) target: &'static str,
    pub(crate) is_accepted: bool,
}

/// The expected state of the cluster, and the first violation of it.
#[derive(Default)]
pub(crate) struct Model {
    pub(crate) topics: BTreeMap<Uuid, Topic>,
    /// The topics whose creation was requested but not confirmed, by name.
    pub(crate) creating: BTreeMap<String, PendingTopic>,
    /// The number of responses to the requests that recreate [`RECREATED`] or add partitions to it.
    pub(crate) creations: u64,
    pub(crate) sent: Vec<Sent>,
    pub(crate) commits: Commits,
    pub(crate) generations: Generations,
    pub(crate) transactions: Transactions,
    pub(crate) leaders: LeaderCache,
    pub(crate) assignments: Assignments,
    pub(crate) dead_letters: DeadLetters,
    /// The latest move that a busy run has requested for each replica.
    pub(crate) directory_moves: BTreeMap<(NodeId, PartitionId), DirectoryMove>,
    /// When each replica last finished a copy of the log: it joined the ISR, or was assigned to another directory.
    pub(crate) copied_at: BTreeMap<(BrokerNumber, PartitionId), u64>,
    pub(crate) ledger: Ledger,
    pub(crate) archive: Archive,
    /// Describes what the transaction verifier still waits for. It must be `None` when the run ends.
    pub(crate) awaited: Option<String>,
    /// The number of times that a single node's process has ended. Always zero in a cluster.
    pub(crate) incarnation: u64,
    /// Whether a single node has or recently had a disk fault, so that storage errors are expected.
    pub(crate) disk_fault: bool,
    /// Whether the faults are over, so that operators start nothing new. The load of a busy run continues.
    pub(crate) is_settling: bool,
    /// Whether the run is ending, so that clients must finish their work and start nothing new.
    pub(crate) stopping: bool,
    pub(crate) counts: Counts,
    pub(crate) coverage: Coverage,
    producer_ids: BTreeSet<i64>,
    violation: Option<Violation>,
    next_session: u64,
}

/// Counts of what happened in a run. Tests use them to verify that the checkers had something to check.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// Records acknowledged.
    pub acknowledged: u64,
    /// Records that consumers read.
    pub fetched: u64,
    /// Records read after restarts.
    pub audited: u64,
    /// Offset commits acknowledged.
    pub commits: u64,
    /// Transactions whose commit was acknowledged.
    pub transactions: u64,
    /// Committed transactions that also committed a group's offsets.
    pub processed: u64,
    /// Transactions that were aborted, abandoned or left to time out.
    pub aborted: u64,
    /// Transactional producer instances that another instance or a timeout fenced.
    pub fenced: u64,
    /// Successful changes of topics, partitions and configurations.
    pub changes: u64,
    /// Starts of the broker in a single-node run. Always zero in a cluster.
    pub starts: u64,
    /// Batches that producers sent again.
    pub retries: u64,
}

/// Counts of rare states. Tests use them to verify that their seeds reach those states.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Coverage {
    /// Batches that were one of five unacknowledged ones, and that a later leader acknowledged.
    pub pipelined_failovers: u64,
    /// Incremental Fetch responses with records, for a partition that the consumer first read from another broker.
    pub session_failovers: u64,
    /// Fetch responses from which compaction had removed records.
    pub compacted_fetches: u64,
    /// Brokers that were fenced while their stale metadata hid an ISR expansion that they had proposed.
    pub frozen_leaders_fenced: u64,
    /// Offline recoveries after a restore of all nodes or the loss of the quorum.
    pub recoveries: u64,
    /// Tombstones that had expired by the end of the run.
    pub expired_tombstones: u64,
    /// Records of aborted transactions that compaction had removed by then.
    pub compacted_aborts: u64,
    /// Retries that a copied replica rejected because compaction had removed their batch.
    pub compacted_retries: u64,
    /// Times that a replica was allowed to miss a tombstone or marker.
    pub lost_deletes: u64,
    /// Markers that had expired by the end of the run.
    pub expired_markers: u64,
    /// Released records of a share group that were delivered again after their retry backoff.
    pub delayed_retries: u64,
    /// Resets of a share group's offset while records waited for their retry backoff.
    pub share_resets: u64,
    /// Records that a share group acquired right after a transaction marker.
    pub shared_markers: u64,
    /// Records that a share group acquired more than its window after a record that waited for its retry backoff.
    pub passed_windows: u64,
    /// Applications whose producers have resumed after their state had expired.
    pub idle_applications: u64,
}

impl std::ops::AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        let Self {
            acknowledged,
            fetched,
            audited,
            commits,
            transactions,
            processed,
            aborted,
            fenced,
            changes,
            starts,
            retries,
        } = other;
        self.acknowledged += acknowledged;
        self.fetched += fetched;
        self.audited += audited;
        self.commits += commits;
        self.transactions += transactions;
        self.processed += processed;
        self.aborted += aborted;
        self.fenced += fenced;
        self.changes += changes;
        self.starts += starts;
        self.retries += retries;
    }
}

impl Model {
    pub(crate) fn new(profile: Profile) -> Self {
        let mut model = Self::default();
        model.leaders.is_cluster = !profile.is_single_node();
        model.leaders.is_tiered = profile.tiering().is_some();
        model.generations.may_recur = !profile.is_single_node();
        model
    }

    /// Records a violation. Only the first is kept.
    pub(crate) fn violate(&mut self, violation: Violation) {
        self.violation.get_or_insert(violation);
    }

    pub(crate) fn violation(&self) -> Option<&Violation> {
        self.violation.as_ref()
    }

    /// Registers a record and returns its id.
    pub(crate) fn new_record(&mut self, sent: Sent) -> RecordId {
        let mut tombstones = self
            .ledger
            .partitions
            .get_mut(&sent.partition_id)
            .and_then(|it| it.tombstones.as_mut());
        loop {
            let id = self.sent.len() as u64;
            self.sent.push(sent);
            if tombstones.as_mut().is_none_or(|tombstones| tombstones.admit(id)) {
                return id;
            }
        }
    }

    /// Whether the entry is a record that is not transactional, or whose transaction is known to be committed.
    pub(crate) fn is_committed(&self, entry: Entry) -> bool {
        let Some(sent) = entry.record().and_then(|id| self.sent.get(id as usize)) else {
            return false;
        };
        sent.transaction.is_none_or(|number| self.transactions.is_committed(number))
    }

    /// Reduces a compacted, transactional `log` and its model to the committed records, because only those must be
    /// retained and may replace others.
    pub(crate) fn keep_committed(
        &mut self,
        partition_id: PartitionId,
        log: &mut Vec<(i64, Entry)>,
    ) {
        let mut partition = std::mem::take(self.ledger.of(partition_id));
        let removed =
            partition.removed_from(log).filter(|id| !self.is_committed(Entry::Record(*id)));
        self.coverage.compacted_aborts += removed.count() as u64;
        partition.retain(|entry| self.is_committed(entry));
        log.retain(|(_, entry)| self.is_committed(*entry));
        *self.ledger.of(partition_id) = partition;
    }

    /// Checks that a newly allocated producer id is unique.
    pub(crate) fn producer_id(&mut self, id: i64) {
        if !self.producer_ids.insert(id) {
            self.violate(
                ViolationKind::ProducerIdReused
                    .with(format!("producer id {id} was allocated twice")),
            );
        }
    }

    /// Allocates a value for [`Sent::session`].
    pub(crate) fn new_session(&mut self) -> u64 {
        self.next_session += 1;
        self.next_session
    }

    /// Whether the run has transactional topics.
    pub(crate) fn transactional(&self) -> bool {
        self.topics.values().any(|topic| topic.transactional)
    }

    /// The partitions that are known to exist.
    pub(crate) fn readable(&self) -> Vec<PartitionId> {
        let topics = self.topics.iter().filter(|(_, t)| t.existence == Existence::Exists);
        topics.flat_map(|(id, topic)| (0..topic.count).map(|index| (*id, index))).collect()
    }

    /// The partitions of a topic; empty until it exists.
    pub(crate) fn partitions_of(&self, name: &str) -> Vec<PartitionId> {
        let mut partition_ids = self.readable();
        partition_ids.retain(|(id, _)| self.topics[id].name == name);
        partition_ids
    }

    /// The leader of a partition, as far as clients know.
    pub(crate) fn leader(&self, (topic, index): PartitionId) -> BrokerNumber {
        self.topics.get(&topic).map_or(ANY, |topic| self.leaders.leader(&topic.name, index))
    }

    /// Records the entries that a `read_committed` consumer fetched. Each item is an offset, its entry, and a
    /// flag that is false if the consumer hid the entry as aborted.
    pub(crate) fn seen(
        &mut self,
        partition_id: PartitionId,
        entries: impl Iterator<Item = (i64, Entry, bool)>,
    ) {
        for (offset, entry, visible) in entries {
            let sent = entry.record().and_then(|id| self.sent.get(usize::try_from(id).ok()?));
            let seen = match sent.and_then(|sent| sent.transaction) {
                Some(number) => self.transactions.seen(number, visible),
                None if visible || entry.record().is_none() => Ok(()),
                None => Err(ViolationKind::RecordLost
                    .with(format!("{entry} is not transactional but is reported as aborted"))),
            };
            if let Err(violation) = seen {
                let name = self.topics.get(&partition_id.0).map_or("", |topic| &topic.name);
                let violation = violation
                    .context(format_args!("{name}-{}, {entry} at offset {offset}", partition_id.1));
                self.violate(violation);
            }
        }
    }

    pub(crate) fn is_usable(&self, (topic, index): PartitionId) -> bool {
        self.topics.get(&topic).is_some_and(|t| t.existence == Existence::Exists && index < t.count)
    }

    /// Whether the broker must still have the partition's producer state: all acknowledged records were
    /// durable, and none were deleted.
    pub(crate) fn survives(&self, (topic, index): PartitionId) -> bool {
        self.topics.get(&topic).is_none_or(|topic| !topic.retention)
            && self.ledger.partitions.get(&(topic, index)).is_some_and(Partition::is_complete)
    }

    /// Whether a broker must recognize every retry of a batch whose offset is at least `offset_min`.
    pub(crate) fn keeps_batch(&self, partition_id: PartitionId, offset_min: i64) -> bool {
        let history = self.ledger.partitions.get(&partition_id);
        self.topics.get(&partition_id.0).is_none_or(|topic| !topic.retention)
            && history.is_some_and(|history| history.keeps_batches_from(offset_min))
    }

    pub(crate) fn cleanup(&self, (topic, _): PartitionId) -> CleanupPolicy {
        self.topics.get(&topic).map(|topic| topic.cleanup).unwrap_or_default()
    }

    /// Records that a requested topic exists.
    pub(crate) fn created(&mut self, name: &str, id: Uuid) {
        let Some(PendingTopic { cleanup, count, durability, retention }) =
            self.creating.remove(name)
        else {
            return;
        };
        let topic = Topic {
            name: name.to_owned(),
            transactional: TRANSACTIONAL.contains(&name),
            existence: Existence::Exists,
            count,
            count_max: count,
            retention,
            durability,
            cleanup,
        };
        if self.topics.insert(id, topic).is_some() {
            self.violate(
                ViolationKind::MetadataDiverged.with(format!("two topics have the id {id}")),
            );
        }
        if !name.starts_with("__") && name != DEAD_LETTERS {
            self.partitions_added(id, count);
        }
    }

    /// Records that a topic has at least `count` partitions.
    pub(crate) fn partitions_added(&mut self, id: Uuid, count: i32) {
        let Some(topic) = self.topics.get_mut(&id) else { return };
        topic.count = topic.count.max(count);
        for index in 0..count {
            self.ledger.partitions.entry((id, index)).or_insert_with(|| Partition::new(topic));
        }
    }

    /// The offset below which a partition is known to be on disk.
    pub(crate) fn durable_end(&self, partition_id: PartitionId) -> i64 {
        self.ledger.partitions.get(&partition_id).map_or(0, Partition::durable_end)
    }

    /// Runs a check on a partition and records its violation, if any.
    pub(crate) fn check(
        &mut self,
        partition_id: PartitionId,
        check: impl FnOnce(&mut Partition, &[Sent]) -> Result<(), Violation>,
    ) {
        let result = match self.ledger.partitions.get_mut(&partition_id) {
            Some(partition) => check(partition, &self.sent),
            None => Err(ViolationKind::MetadataDiverged.with("the partition was never created")),
        };
        if let Err(violation) = result {
            let (id, index) = partition_id;
            let name =
                self.topics.get(&id).map_or_else(|| id.to_string(), |topic| topic.name.clone());
            self.violate(violation.context(format_args!("{name}-{index}")));
        }
    }

    /// Compares the topics of a node that has just started with the model. `found` has the name, id and
    /// partition count of each.
    pub(crate) fn audit_topics(&mut self, found: &[(String, Uuid, i32)]) {
        for (name, id, count) in found {
            if self.creating.contains_key(name) {
                self.created(name, *id);
            }
            let Some(topic) = self.topics.get_mut(id) else {
                self.violate(
                    ViolationKind::MetadataDiverged
                        .with(format!("topic {name} with id {id} was never created")),
                );
                continue;
            };
            let (low, high) = (topic.count, topic.count_max);
            if topic.existence == Existence::Deleted {
                self.violate(
                    ViolationKind::MetadataDiverged
                        .with(format!("topic {name} reappeared after its deletion")),
                );
            } else if !(low..=high).contains(count) {
                self.violate(
                    ViolationKind::MetadataDiverged
                        .with(format!("topic {name} has {count} partitions, not {low} to {high}")),
                );
            } else {
                topic.existence = Existence::Exists;
                topic.count_max = *count;
                self.partitions_added(*id, *count);
            }
        }
        self.creating.clear();
        let mut lost = None;
        for (id, topic) in &mut self.topics {
            if found.iter().any(|(_, found, _)| found == id) {
                continue;
            }
            if topic.existence == Existence::Exists {
                lost = Some(format!(
                    "topic {} is missing although its creation was acknowledged",
                    topic.name
                ));
            }
            topic.existence = Existence::Deleted;
        }
        if let Some(violation) = lost {
            self.violate(ViolationKind::MetadataDiverged.with(violation));
        }
    }

    /// Stops expecting fsync from a topic's current and future partitions.
    pub(crate) fn switch_to_unsynced(&mut self, id: Uuid) {
        let Some(topic) = self.topics.get_mut(&id) else { return };
        topic.durability = Durability::Unsynced;
        self.ledger
            .of_topic(id)
            .for_each(|partition| partition.set_durability(Durability::Unsynced));
    }

    /// Records that the broker acknowledged the config change that enables syncs at time `now`.
    pub(crate) fn switch_to_synced(&mut self, id: Uuid, now: u64) {
        let Some(topic) = self.topics.get_mut(&id) else { return };
        topic.durability = Durability::Synced;
        self.ledger.of_topic(id).for_each(|partition| partition.switch_to_synced(now));
    }
}
