//! The model: a record of what clients sent, what brokers acknowledged and what clients read, with checks
//! that these agree.

mod archive;
mod groups;
mod leaders;
mod ledger;
mod partition;
mod transactions;

use std::collections::BTreeMap;

use ottla_protocol::Uuid;

pub use self::archive::TieredCounts;
pub(crate) use self::archive::{Archive, Batch, Bounds, Branches, Lineage, View};
pub(crate) use self::groups::{Assignments, Commits, Generations};
pub(crate) use self::leaders::{
    ANY, BrokerNumber, GROUPS, LeaderCache, SHARE_STATES, TRANSACTIONS,
};
pub(crate) use self::ledger::Ledger;
pub(crate) use self::partition::{Audit, Durability, Partition, Survival};
pub(crate) use self::transactions::{
    ACCOUNTS, Content, FinalState, Instance, OPENING_BALANCE, Transactions, TxnNumber, check_total,
    content,
};
use crate::records::{Entry, RecordId};
use crate::violation::{Violation, ViolationKind};

/// The topic that is written without transactions.
pub(crate) const TOPIC: &str = "t";
/// The topic that is deleted and created again.
pub(crate) const RECREATED: &str = "recreated";
/// The topic for which offsets are committed. It is never deleted.
pub(crate) const STABLE: &str = "stable";

/// The topics that only transactional clients write to: arbitrary records, bank balances, and the input and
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
    /// Whether only transactional clients write to the topic. No records of such a topic are deleted.
    pub(crate) transactional: bool,
    pub(crate) partitions: BTreeMap<i32, Partition>,
}

/// The settings of a topic in a CreateTopics request.
#[derive(Clone, Copy)]
pub(crate) struct PendingTopic {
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

/// The expected state of the cluster, and the first violation of it.
#[derive(Default)]
pub(crate) struct Model {
    pub(crate) topics: BTreeMap<Uuid, Topic>,
    /// The topics whose creation was requested but not confirmed, by name.
    pub(crate) creating: BTreeMap<String, PendingTopic>,
    pub(crate) sent: Vec<Sent>,
    pub(crate) commits: Commits,
    pub(crate) generations: Generations,
    pub(crate) transactions: Transactions,
    pub(crate) leaders: LeaderCache,
    pub(crate) assignments: Assignments,
    pub(crate) ledger: Ledger,
    pub(crate) archive: Archive,
    /// Describes what the transaction verifier still waits for. It must be `None` when the run ends.
    pub(crate) awaited: Option<String>,
    /// The number of times that a single node's process has ended. Always zero in a cluster.
    pub(crate) incarnation: u64,
    /// Whether a single node has or recently had a disk fault, so that storage errors are expected.
    pub(crate) disk_fault: bool,
    /// Whether the run is ending, so that clients must finish their work and start nothing new.
    pub(crate) stopping: bool,
    pub(crate) counts: Counts,
    producer_ids: std::collections::BTreeSet<i64>,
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
    /// Records a violation. Only the first is kept.
    pub(crate) fn violate(&mut self, violation: Violation) {
        self.violation.get_or_insert(violation);
    }

    pub(crate) fn violation(&self) -> Option<&Violation> {
        self.violation.as_ref()
    }

    /// Registers a record and returns its id.
    pub(crate) fn new_record(&mut self, sent: Sent) -> RecordId {
        self.sent.push(sent);
        self.sent.len() as u64 - 1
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

    /// The partitions that non-transactional clients may write to.
    pub(crate) fn writable(&self) -> Vec<PartitionId> {
        let mut partition_ids = self.readable();
        partition_ids.retain(|(id, _)| !self.topics[id].transactional);
        partition_ids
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
    /// synced, and none were deleted.
    pub(crate) fn survives(&self, (topic, index): PartitionId) -> bool {
        let partition = self
            .topics
            .get(&topic)
            .and_then(|topic| topic.partitions.get(&index).filter(|_| !topic.retention));
        partition.is_some_and(|p| p.always_synced() && p.delete_requested == 0)
    }

    /// Records that a requested topic exists.
    pub(crate) fn created(&mut self, name: &str, id: Uuid) {
        let Some(PendingTopic { count, durability, retention }) = self.creating.remove(name) else {
            return;
        };
        let partitions = (0..count).map(|index| (index, Partition::new(durability))).collect();
        let topic = Topic {
            name: name.to_owned(),
            transactional: TRANSACTIONAL.contains(&name),
            existence: Existence::Exists,
            count,
            count_max: count,
            retention,
            durability,
            partitions,
        };
        if self.topics.insert(id, topic).is_some() {
            self.violate(
                ViolationKind::MetadataDiverged.with(format!("two topics have the id {id}")),
            );
        }
    }

    /// Records that a topic has at least `count` partitions.
    pub(crate) fn partitions_added(&mut self, id: Uuid, count: i32) {
        let Some(topic) = self.topics.get_mut(&id) else { return };
        topic.count = topic.count.max(count);
        for index in 0..count {
            let durability = topic.durability;
            topic.partitions.entry(index).or_insert_with(|| Partition::new(durability));
        }
    }

    /// The offset below which a partition is known to be on disk.
    pub(crate) fn durable_end(&self, (id, index): PartitionId) -> i64 {
        let partition = self.topics.get(&id).and_then(|topic| topic.partitions.get(&index));
        partition.map_or(0, Partition::durable_end)
    }

    /// Runs a check on a partition and records its violation, if any.
    pub(crate) fn check(
        &mut self,
        partition_id: PartitionId,
        check: impl FnOnce(&mut Partition, &[Sent]) -> Result<(), Violation>,
    ) {
        let Some(topic) = self.topics.get_mut(&partition_id.0) else {
            return self.violate(
                ViolationKind::MetadataDiverged
                    .with(format!("topic {} was never created", partition_id.0)),
            );
        };
        let name = topic.name.clone();
        let Some(partition) = topic.partitions.get_mut(&partition_id.1) else {
            return self.violate(
                ViolationKind::MetadataDiverged
                    .with(format!("{name}-{} was never created", partition_id.1)),
            );
        };
        if let Err(violation) = check(partition, &self.sent) {
            self.violate(violation.context(format_args!("{name}-{}", partition_id.1)));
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
}

impl Topic {
    /// Sets the durability of all current and future partitions.
    pub(crate) fn set_durability(&mut self, durability: Durability) {
        self.durability = durability;
        for partition in self.partitions.values_mut() {
            partition.set_durability(durability);
        }
    }

    /// Records that the broker acknowledged the config change to `flush.messages=1` at time `now`.
    pub(crate) fn switch_to_synced(&mut self, now: u64) {
        self.durability = Durability::Synced;
        for partition in self.partitions.values_mut() {
            partition.switch_to_synced(now);
        }
    }
}
