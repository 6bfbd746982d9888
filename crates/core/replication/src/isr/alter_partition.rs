//! Sends ISR proposals to the controller in batches, with one AlterPartition request in flight (KIP-497).
//!
//! A proposal stays in the leader's maximal ISR until the controller definitely rejects it or the metadata
//! brings a newer partition epoch. A proposal with an unknown outcome is resent unchanged, indefinitely.
//!
//! Kafka's counterpart is `AlterPartitionManager`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_locks::Mutex;
use ottla_metadata::{ControllerCommand, ControllerResponse};
use ottla_protocol::ids::{LeaderEpoch, Monotonic, Now, PartitionIndex};
use ottla_protocol::messages::AlterPartitionRequest;
use ottla_protocol::messages::alter_partition_request::{BrokerState, PartitionData, TopicData};
use ottla_protocol::{ErrorCode, Uuid};
use ottla_runtime::rpc::ControllerReply;
use ottla_runtime::wait::Promise;
use ottla_runtime::{LogLimit, MetadataCache};

use super::paused::PausedChecks;
use crate::partition::{Partition, PartitionId};
use crate::{IsrMember, IsrProposal, ReplicaManager};

/// The backoff after a request with a rejected or undecided proposal, in milliseconds.
const RETRY_BACKOFF_MS: i64 = 50;

/// The queue of ISR changes for the controller. Bounded by this broker's partitions.
#[derive(Default)]
pub(crate) struct Proposals {
    state: Mutex<State>,
    /// This is locked before `state`.
    paused: Mutex<PausedChecks>,
    log_limit: LogLimit,
}

#[derive(Default)]
struct State {
    /// The partitions to check for an ISR change when the next request is built.
    candidates: BTreeSet<PartitionId>,
    /// When the check of a candidate was skipped because its disk had paused.
    skipped_at: BTreeMap<PartitionId, Monotonic>,
    /// The proposals of the request in flight, or those to send again.
    undecided: BTreeMap<PartitionId, PartitionData>,
    in_flight: Option<Arc<Promise<ControllerReply>>>,
    next_at: Monotonic,
}

/// The outcome of one proposal, according to the response.
enum Outcome {
    /// The proposal was committed or is outdated. Either way, wait for a metadata update.
    AwaitMetadata,
    /// The controller did not apply the proposal, although its partition epoch was current.
    Rejected,
    Unknown,
}

impl Outcome {
    fn of(error: Option<ErrorCode>) -> Self {
        match error {
            Some(ErrorCode::IneligibleReplica | ErrorCode::OperationNotAttempted) => Self::Rejected,
            Some(
                ErrorCode::None
                | ErrorCode::UnknownTopicId
                | ErrorCode::UnknownTopicOrPartition
                | ErrorCode::FencedLeaderEpoch
                | ErrorCode::InvalidUpdateVersion
                | ErrorCode::InvalidRequest
                | ErrorCode::NewLeaderElected,
            ) => Self::AwaitMetadata,
            _ => Self::Unknown,
        }
    }
}

impl State {
    fn complete(
        &mut self,
        result: &ControllerReply,
        manager: &ReplicaManager,
        paused: &mut PausedChecks,
        now: Monotonic,
    ) {
        let errors = alter_partition_errors(result);
        for (id, proposal) in std::mem::take(&mut self.undecided) {
            let (topic_id, index) = id;
            let Some(partition) = manager.partitions.get(topic_id, index.0) else { continue };
            match Outcome::of(errors.get(&id).copied()) {
                Outcome::AwaitMetadata => continue,
                // A paused disk holds the partition's lock. Resend the proposal, to handle its next rejection instead.
                Outcome::Rejected if paused.skips(manager, &partition, now) => {
                    self.undecided.insert(id, proposal);
                }
                Outcome::Rejected => {
                    partition
                        .isr_rejected(LeaderEpoch(proposal.leader_epoch), proposal.partition_epoch);
                    self.candidates.insert(id);
                }
                Outcome::Unknown => drop(self.undecided.insert(id, proposal)),
            }
            self.next_at = now.plus_millis(RETRY_BACKOFF_MS);
        }
    }
}

impl Proposals {
    /// Queues partitions for an ISR check on the next tick.
    pub(super) fn add_candidates(&self, ids: impl IntoIterator<Item = PartitionId>) {
        self.state.lock().candidates.extend(ids);
    }

    /// Queues an ISR check for each partition with a follower that may lag.
    pub(super) fn check_lag(&self, manager: &ReplicaManager, now: Monotonic) {
        let mut paused = self.paused.lock();
        let mut lagging = Vec::new();
        for partition in manager.partitions.all() {
            if !paused.skips(manager, &partition, now) && partition.expire_followers(now) {
                lagging.push((partition.name.topic_id, partition.name.index));
            }
        }
        self.add_candidates(lagging);
    }

    /// Handles the controller's response and sends the next request. Returns the next deadline.
    pub(crate) fn tick(&self, manager: &ReplicaManager, now: Now) -> Monotonic {
        let mut paused = self.paused.lock();
        paused.resume(manager, now.monotonic, |partition, skipped_at| {
            partition.expire_followers(skipped_at);
            let id = (partition.name.topic_id, partition.name.index);
            let mut state = self.state.lock();
            state.candidates.insert(id);
            state.skipped_at.insert(id, skipped_at);
        });
        self.send_proposals(manager, &mut paused, now).min(paused.next_retry())
    }

    fn send_proposals(
        &self,
        manager: &ReplicaManager,
        paused: &mut PausedChecks,
        now: Now,
    ) -> Monotonic {
        let mut state = self.state.lock();
        if let Some(in_flight) = &state.in_flight {
            let Some(result) = in_flight.try_take() else { return Monotonic::NEVER };
            state.in_flight = None;
            state.complete(&result, manager, paused, now.monotonic);
        }
        if state.candidates.is_empty() && state.undecided.is_empty() {
            return Monotonic::NEVER;
        }
        if now.monotonic < state.next_at {
            return state.next_at;
        }
        state.undecided.retain(|(topic, index), sent| {
            manager.partitions.get(*topic, index.0).is_some_and(|partition| {
                paused.skips(manager, &partition, now.monotonic)
                    || partition
                        .is_proposing_isr(LeaderEpoch(sent.leader_epoch), sent.partition_epoch)
            })
        });
        let image = manager.cache.image();
        for id @ (topic, index) in std::mem::take(&mut state.candidates) {
            let checked_at = state.skipped_at.remove(&id).unwrap_or(now.monotonic);
            let Some(partition) = manager.partitions.get(topic, index.0) else { continue };
            if paused.skips(manager, &partition, checked_at) {
                continue;
            }
            let may_join = |follower| image.may_join(id, follower);
            if let Some((epoch, proposal)) = partition.propose_isr(checked_at, may_join) {
                self.log(manager, &partition, &proposal, now);
                state.undecided.insert(id, partition_data(manager, index, epoch, &proposal));
            }
        }
        if !state.undecided.is_empty() {
            let proposals = state.undecided.iter().map(|(id, data)| (id.0, data.clone()));
            let response = manager
                .controller
                .submit_command(now, alter_partition_command(&manager.cache, proposals));
            let runtime = Arc::clone(&manager.runtime);
            response.on_complete(move |_| runtime.schedule(runtime.monotonic()));
            state.in_flight = Some(response);
        }
        Monotonic::NEVER
    }

    fn log(
        &self,
        manager: &ReplicaManager,
        partition: &Partition,
        proposal: &IsrProposal,
        now: Now,
    ) {
        let (image, name) = (manager.cache.image(), &partition.name);
        let Some(committed) = image.partition(name.topic_id, name.index) else { return };
        if !self.log_limit.allows("ISR proposals", now.monotonic) {
            return;
        }
        let old: Vec<_> = committed.isr.iter().map(|id| id.0).collect();
        let new: Vec<_> = proposal.isr.iter().map(|member| member.id.0).collect();
        if old.iter().all(|id| new.contains(id)) {
            tracing::info!(
                "expanding the ISR of {name} from {old:?} to {new:?}: a follower caught up"
            );
        } else {
            tracing::info!(
                "shrinking the ISR of {name} from {old:?} to {new:?}: a follower did not catch up within \
                 replica.lag.time.max.ms, cannot write to its disk, or needs a new copy"
            );
        }
    }
}

/// Builds this broker's AlterPartition request from proposals and their topic ids.
pub fn alter_partition_command(
    cache: &MetadataCache,
    proposals: impl IntoIterator<Item = (Uuid, PartitionData)>,
) -> ControllerCommand {
    let mut topics: BTreeMap<Uuid, Vec<PartitionData>> = BTreeMap::new();
    for (topic, proposal) in proposals {
        topics.entry(topic).or_default().push(proposal);
    }
    let topic = |(topic_id, partitions)| TopicData { topic_id, partitions, ..TopicData::default() };
    let mut request = AlterPartitionRequest {
        broker_id: cache.node_id().0,
        broker_epoch: cache.epoch(),
        topics: topics.into_iter().map(topic).collect(),
        ..AlterPartitionRequest::default()
    };
    ottla_metadata::fence_duplicates(&mut request);
    ControllerCommand::AlterPartition(request)
}

/// Returns the error code of each partition in an AlterPartition response; empty if the request failed.
pub fn alter_partition_errors(result: &ControllerReply) -> BTreeMap<PartitionId, ErrorCode> {
    let Ok(ControllerResponse::AlterPartition(response)) = result else { return BTreeMap::new() };
    if response.error_code != 0 {
        return BTreeMap::new();
    }
    let errors = response.topics.iter().flat_map(|topic| {
        topic.partitions.iter().filter_map(|partition| {
            let id = (topic.topic_id, PartitionIndex(partition.partition_index));
            Some((id, ErrorCode::from_code(partition.error_code)?))
        })
    });
    errors.collect()
}

fn partition_data(
    manager: &ReplicaManager,
    index: PartitionIndex,
    leader_epoch: LeaderEpoch,
    proposal: &IsrProposal,
) -> PartitionData {
    let member = |member: &IsrMember| BrokerState {
        broker_id: member.id.0,
        broker_epoch: if member.id == manager.cache.node_id() {
            manager.cache.epoch()
        } else {
            member.broker_epoch
        },
        ..BrokerState::default()
    };
    PartitionData {
        partition_index: index.0,
        leader_epoch: leader_epoch.0,
        new_isr_with_epochs: proposal.isr.iter().map(member).collect(),
        partition_epoch: proposal.partition_epoch,
        ..PartitionData::default()
    }
}
