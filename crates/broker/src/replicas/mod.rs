//! Replicas in a cluster: what the metadata assigns to this broker, the in-sync replicas of what it leads
//! ([`isr`]), and the fetches of what it follows ([`fetch`]), which a new leader calls for ([`followers`]).

mod count;
mod fetch;
mod followers;
mod isr;
mod leaderless;
mod lost;
mod throttle;

use std::time::Duration;

pub(crate) use fetch::{Fetched, Fetchers, FitReplica};
pub(crate) use followers::Followers;
pub(crate) use isr::{Proposals, alter_partition, partition_errors};
pub(crate) use leaderless::Leaderless;
use ottla_config::keys;
use ottla_metadata::PartitionImage;
use ottla_replication::LeaderState;
pub(crate) use throttle::{Side, Throttles};

use crate::Broker;
use crate::partition::Assignment;

/// The `partition_max_bytes` with which a follower reports that it cannot store records. It still learns the high
/// watermark and the log start offset, so that DeleteRecords frees its disk.
pub(crate) const STALLED_FETCH_BYTES: i32 = 0;

impl Broker {
    /// What the metadata says of this broker's replica of a partition.
    pub(crate) fn assignment(&self, partition: &PartitionImage) -> Assignment {
        let me = self.node_id();
        let lag_ms = self.config().get(keys::REPLICA_LAG_TIME_MAX_MS);
        Assignment {
            leader_epoch: partition.leader_epoch,
            leads: partition.leader == me,
            state: LeaderState {
                me,
                replicas: partition.replicas.to_vec(),
                isr: partition.isr.iter().copied().collect(),
                partition_epoch: partition.partition_epoch,
            },
            lag_max: Duration::from_millis(u64::try_from(lag_ms).unwrap_or(0)),
        }
    }
}
