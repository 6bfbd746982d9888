//! What clients know of who leads what. Where there is one broker, that is nothing.

use std::collections::BTreeMap;

use ottla_protocol::ErrorCode;
use ottla_testkit::Rng;

/// A node's number.
pub(crate) type BrokerNumber = i32;

/// Whichever node answers: none has this number as a broker.
pub(crate) const ANY: BrokerNumber = 0;

/// Internal topics, of which a cluster in the simulation has one partition each: their leaders are the
/// coordinators.
pub(crate) const GROUPS: &str = "__consumer_offsets";
pub(crate) const TRANSACTIONS: &str = "__transaction_state";
pub(crate) const SHARE_STATES: &str = "__share_group_state";

/// What all clients of a run know of leaders, as one client's metadata would tell: it is old at times,
/// and never gets older.
#[derive(Default)]
pub(crate) struct LeaderCache {
    /// There are several, and leaders move.
    pub(crate) is_cluster: bool,
    /// Leader epoch and leader, by topic and partition.
    leaders: BTreeMap<String, BTreeMap<i32, (i32, BrokerNumber)>>,
    /// The brokers that no fault affects.
    pub(crate) healthy: Vec<BrokerNumber>,
}

impl LeaderCache {
    /// Somebody told who leads a partition.
    pub(crate) fn learn(&mut self, topic: &str, index: i32, epoch: i32, leader: BrokerNumber) {
        let known = self.leaders.entry(topic.to_owned()).or_default().entry(index).or_default();
        if epoch >= known.0 && leader > 0 {
            *known = (epoch, leader);
        }
    }

    /// A healthy broker, if there is one: a client eventually finds it among its bootstrap servers.
    pub(crate) fn any_healthy(&self, rng: &mut Rng) -> BrokerNumber {
        if self.healthy.is_empty() { ANY } else { *rng.pick(&self.healthy) }
    }

    pub(crate) fn leader(&self, topic: &str, index: i32) -> BrokerNumber {
        let known = self.leaders.get(topic).and_then(|partitions| partitions.get(&index));
        known.map_or(ANY, |(_, leader)| *leader)
    }

    /// The newest known leader epoch, or -1. Without it a follower serves a fetch too (KIP-392).
    pub(crate) fn leader_epoch(&self, topic: &str, index: i32) -> i32 {
        let known = self.leaders.get(topic).and_then(|partitions| partitions.get(&index));
        known.map_or(-1, |(epoch, _)| *epoch)
    }

    /// All partitions that clients know of.
    pub(crate) fn partitions(&self) -> Vec<(String, i32)> {
        let of = |(topic, partitions): (&String, &BTreeMap<i32, _>)| {
            partitions.keys().map(|index| (topic.clone(), *index)).collect::<Vec<_>>()
        };
        self.leaders.iter().flat_map(of).collect()
    }

    /// Who coordinates what is stored in an internal topic.
    pub(crate) fn coordinator(&self, topic: &str) -> BrokerNumber {
        self.leader(topic, 0)
    }

    /// Whether an error is over once leaders, coordinators and replicas have settled.
    pub(crate) fn is_retriable(&self, code: ErrorCode) -> bool {
        use ErrorCode as E;
        self.is_cluster
            && matches!(
                code,
                E::NotLeaderOrFollower
                    | E::NotCoordinator
                    | E::CoordinatorLoadInProgress
                    | E::CoordinatorNotAvailable
                    | E::LeaderNotAvailable
                    | E::UnknownTopicOrPartition
                    | E::UnknownTopicId
                    | E::OffsetNotAvailable
                    | E::NotEnoughReplicas
                    | E::NotEnoughReplicasAfterAppend
                    | E::RequestTimedOut
                    | E::NetworkException
                    | E::KafkaStorageError
            )
    }
}
