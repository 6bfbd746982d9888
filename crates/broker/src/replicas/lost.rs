//! What a replica loses because its leader does not have it.

use ottla_metadata::LeaderRecovery;
use ottla_protocol::ids::Offset;
use ottla_replication::PartitionKey;

use crate::Broker;
use crate::partition::{FollowerLog, Partition};

impl Broker {
    /// Says which offsets a log had and has no more, now that it is as its leader's.
    pub(crate) fn tell_lost(
        &self,
        (key, partition): (PartitionKey, &Partition),
        end: Offset,
        log: &FollowerLog,
    ) {
        if log.end >= end {
            return;
        }
        let image = self.image();
        let topic = image.topic_by_id(key.topic_id);
        let now = topic.and_then(|topic| topic.partition(key.index));
        let (first, last) = (log.end, end.0 - 1);
        // The leader is in that state until another replica is in sync with it.
        if now.is_some_and(|now| now.leader_recovery == LeaderRecovery::Recovering) {
            tracing::error!(
                partition = %partition.name,
                "offsets {first} to {last} are lost: the leader does not have them after an \
                 unclean leader election"
            );
        } else {
            tracing::info!(
                partition = %partition.name,
                "truncated offsets {first} to {last}, which the leader does not have"
            );
        }
    }
}
