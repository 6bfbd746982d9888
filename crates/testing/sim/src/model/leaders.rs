//! The partition leaders that clients know. The cache stays empty on a single node.

use std::collections::BTreeMap;

use ottla_protocol::ErrorCode;
use ottla_testkit::Rng;

/// A broker id, or [`ANY`].
pub(crate) type BrokerNumber = i32;

/// Stands for a random broker. No broker has this id.
pub(crate) const ANY: BrokerNumber = 0;

/// The internal topics. In a simulated cluster each has one partition, whose leader is the coordinator.
pub(crate) const GROUPS: &str = "__consumer_offsets";
pub(crate) const TRANSACTIONS: &str = "__transaction_state";
pub(crate) const SHARE_STATES: &str = "__share_group_state";

/// The metadata cache that the clients of a run share. It may be stale, but its leader epochs never decrease.
#[derive(Default)]
pub(crate) struct LeaderCache {
    /// Whether the run simulates a cluster, in which leaders can move.
    pub(crate) is_cluster: bool,
    /// Whether the run has tiered storage, whose metadata a leader may still be loading.
    pub(crate) is_tiered: bool,
    /// Whether remote reads may fail, because of a wrong store or of metadata that has lost a deletion.
    pub(crate) may_miss_objects: bool,
    /// The leader epoch and leader, by topic and partition.
    leaders: BTreeMap<String, BTreeMap<i32, (i32, BrokerNumber)>>,
    /// The brokers that no fault affects.
    pub(crate) healthy: Vec<BrokerNumber>,
}

impl LeaderCache {
    /// Records a leader from a Metadata response, unless its epoch is stale.
    pub(crate) fn learn(&mut self, topic: &str, index: i32, epoch: i32, leader: BrokerNumber) {
        let known = self.leaders.entry(topic.to_owned()).or_default().entry(index).or_default();
        if epoch >= known.0 && leader > 0 {
            *known = (epoch, leader);
        }
    }

    /// A random healthy broker, as a client would find among its bootstrap servers; `ANY` if there is none.
    pub(crate) fn any_healthy(&self, rng: &mut Rng) -> BrokerNumber {
        if self.healthy.is_empty() { ANY } else { *rng.pick(&self.healthy) }
    }

    pub(crate) fn leader(&self, topic: &str, index: i32) -> BrokerNumber {
        let known = self.leaders.get(topic).and_then(|partitions| partitions.get(&index));
        known.map_or(ANY, |(_, leader)| *leader)
    }

    /// The newest known leader epoch, or -1. A Fetch includes it so that a former leader rejects the request
    /// instead of serving it as a follower (KIP-392).
    pub(crate) fn leader_epoch(&self, topic: &str, index: i32) -> i32 {
        let known = self.leaders.get(topic).and_then(|partitions| partitions.get(&index));
        known.map_or(-1, |(epoch, _)| *epoch)
    }

    /// The topic name and index of every known partition.
    pub(crate) fn partitions(&self) -> Vec<(String, i32)> {
        let of = |(topic, partitions): (&String, &BTreeMap<i32, _>)| {
            partitions.keys().map(|index| (topic.clone(), *index)).collect::<Vec<_>>()
        };
        self.leaders.iter().flat_map(of).collect()
    }

    /// The coordinator that stores its state in the given internal topic.
    pub(crate) fn coordinator(&self, topic: &str) -> BrokerNumber {
        self.leader(topic, 0)
    }

    /// Whether the run is a cluster and `code` is a temporary error that a failover can cause.
    pub(crate) fn is_retriable(&self, code: ErrorCode) -> bool {
        use ErrorCode as E;
        if code == E::UnknownServerError {
            return self.may_miss_objects;
        }
        if code == E::ReplicaNotAvailable {
            return self.is_tiered;
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_retriable_only_in_the_runs_that_can_cause_it() {
        let cluster = || LeaderCache { is_cluster: true, ..LeaderCache::default() };
        for (code, with_cause, without_cause) in [
            (ErrorCode::NotLeaderOrFollower, cluster(), LeaderCache::default()),
            (
                ErrorCode::ReplicaNotAvailable,
                LeaderCache { is_tiered: true, ..cluster() },
                cluster(),
            ),
            (
                ErrorCode::UnknownServerError,
                LeaderCache { may_miss_objects: true, ..cluster() },
                cluster(),
            ),
        ] {
            assert!(with_cause.is_retriable(code) && !without_cause.is_retriable(code), "{code}");
        }
        assert!(!cluster().is_retriable(ErrorCode::CorruptMessage));
    }
}
