//! Hands the leadership of replicas that cannot be written to another replica in the ISR.
//!
//! The leader sends AlterPartition with an ISR that omits the leader. The request is built from the metadata
//! alone, because a hung write holds the partition's lock. The request only shrinks the ISR, so a lost
//! response is harmless.

use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::{BrokerRegistration, Image, PartitionImage};
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{BrokerId, Monotonic, Now, PartitionIndex};
use ottla_protocol::messages::alter_partition_request::{BrokerState, PartitionData};
use ottla_replication::partition::Partition;
use ottla_replication::{LocalLogs, alter_partition_command, alter_partition_errors};
use ottla_runtime::LogLimit;
use ottla_runtime::rpc::ControllerReply;
use ottla_runtime::wait::Promise;

use super::{NodeLifecycle, tick_waiter};

/// The shortest time between two searches for partitions to hand over.
const INTERVAL: Duration = Duration::from_secs(1);

/// The maximum number of partitions per request: Kafka's limit on the records of one metadata operation.
const PARTITIONS_MAX: usize = 10_000;

#[derive(Default)]
pub(super) struct Handover {
    in_flight: Option<Arc<Promise<ControllerReply>>>,
    next_at: Monotonic,
    is_unsupported: bool,
    log_limit: LogLimit,
}

impl Handover {
    /// Whether a directory is full or hung and the controller rejects handovers, as a Kafka controller does.
    pub(super) fn is_unsupported(&self) -> bool {
        self.is_unsupported
    }

    pub(super) fn tick(&mut self, node: &NodeLifecycle, now: Now) {
        if let Some(result) = self.in_flight.as_ref().and_then(|sent| sent.take(&tick_waiter(node)))
        {
            self.in_flight = None;
            self.is_unsupported = alter_partition_errors(&result)
                .values()
                .any(|error| *error == ErrorCode::InvalidRequest);
        }
        let directories = node.logs.directories();
        let is_stalled =
            directories.iter().any(|dir| dir.is_stalled_for_syncs() && dir.offline().is_none());
        self.is_unsupported &= is_stalled;
        let is_degraded = is_stalled
            || directories.iter().any(|directory| directory.offline().is_some())
            || node.logs.has_postponed();
        if is_degraded && self.in_flight.is_none() && now.monotonic >= self.next_at {
            self.next_at = now.monotonic.plus(INTERVAL);
            self.send(node, now);
        }
    }

    fn send(&mut self, node: &NodeLifecycle, now: Now) {
        let image = node.cache.image();
        let all = image
            .topics()
            .flat_map(|topic| topic.partitions().map(|(index, state)| (topic.id, index, state)));
        let proposals: Vec<_> = all
            .filter(|(_, _, state)| state.leader == node.cache.node_id())
            .filter_map(|(topic, index, state)| {
                let needed = successors_needed(node.partitions.get(topic, index.0).as_deref())?;
                let proposal = without_leader(&image, index, state);
                let is_enough =
                    proposal.new_isr_with_epochs.len() >= needed.min(state.replicas.len());
                is_enough.then_some((topic, proposal))
            })
            .take(PARTITIONS_MAX)
            .collect();
        if proposals.is_empty() {
            return;
        }
        if self.log_limit.allows("leadership handovers", now.monotonic) {
            tracing::warn!(
                "handing over the leadership of {} partitions: this broker cannot write their logs",
                proposals.len()
            );
        }
        self.in_flight =
            Some(node.quorum.route_command(now, alter_partition_command(&node.cache, proposals)));
    }
}

/// Returns how many other ISR members a handover requires; `None` if the replica is healthy. An offline
/// replica requires one. A replica on a full or hung disk requires `min.insync.replicas`: it still serves
/// reads, whereas a new leader with a smaller ISR could neither accept writes nor advance its high watermark.
fn successors_needed(replica: Option<&Partition>) -> Option<usize> {
    let Some(replica) = replica.filter(|replica| replica.directory().offline().is_none()) else {
        return Some(1);
    };
    let min_isr = usize::try_from(replica.topic_settings().min_insync_replicas).unwrap_or(1).max(1);
    replica.is_stalled().then_some(min_isr)
}

fn without_leader(image: &Image, index: PartitionIndex, state: &PartitionImage) -> PartitionData {
    let can_lead = |id: &&BrokerId| {
        **id != state.leader && image.broker(**id).is_some_and(BrokerRegistration::is_active)
    };
    let member =
        |id: &BrokerId| BrokerState { broker_id: id.0, broker_epoch: -1, ..BrokerState::default() };
    let isr: Vec<_> = state.isr.iter().filter(can_lead).map(member).collect();
    PartitionData {
        partition_index: index.0,
        leader_epoch: state.leader_epoch.0,
        new_isr_with_epochs: isr,
        partition_epoch: state.partition_epoch,
        ..PartitionData::default()
    }
}
