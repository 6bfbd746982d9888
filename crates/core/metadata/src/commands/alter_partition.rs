//! AlterPartition: a leader changes the ISR (KIP-497, KIP-903); the counterpart of Kafka's
//! `ReplicationControlManager.alterPartition`.
//!
//! Unlike in Kafka, a leader may propose an ISR without itself to hand over the leadership.

use std::collections::BTreeSet;

use ottla_protocol::ids::{BrokerId, PartitionIndex};
use ottla_protocol::messages::alter_partition_request::{self as request, BrokerState};
use ottla_protocol::messages::alter_partition_response as response;
use ottla_protocol::messages::{
    AlterPartitionRequest, AlterPartitionResponse, PartitionChangeRecord,
};
use ottla_protocol::private_tags::{FenceDuplicates, PrivateField};
use ottla_protocol::{ErrorCode, MetadataRecord};

use super::{Env, Run};
use crate::election::{self, PartitionChange};
use crate::image::convert::raw_ids;
use crate::image::replay::NO_LEADER_CHANGE;
use crate::image::{LeaderRecovery, PartitionImage, TopicImage};
use crate::record::VersionedRecord;

/// Tags the request so that the controller bumps the partition epoch if it rejects the ISR change
/// with INELIGIBLE_REPLICA.
///
/// The leader abandons the ISR change on that error, but an earlier, timed-out copy of the request
/// may still be in transit. Without the bump, the controller could accept that copy once the
/// replica is eligible again, and the leader would not know.
pub fn fence_duplicates(request: &mut AlterPartitionRequest) {
    if !fences_duplicates(request) {
        FenceDuplicates.attach(&mut request.unknown_tagged_fields);
    }
}

fn fences_duplicates(request: &AlterPartitionRequest) -> bool {
    FenceDuplicates::is_in(&request.unknown_tagged_fields)
}

impl Run for AlterPartitionRequest {
    type Response = AlterPartitionResponse;

    fn run(&self, env: &mut Env<'_, '_>) -> (Vec<VersionedRecord>, AlterPartitionResponse) {
        if self.topics.is_empty() {
            return (Vec::new(), AlterPartitionResponse::default());
        }
        if let Err(code) = env.broker(self.broker_id, self.broker_epoch) {
            return (
                Vec::new(),
                AlterPartitionResponse { error_code: code.code(), ..Default::default() },
            );
        }
        let mut records = realign_epochs(env, self);
        let mut topics = Vec::new();
        let fences_duplicates = fences_duplicates(self);
        for proposal in &self.topics {
            let topic = env.image.topic_by_id(proposal.topic_id);
            let alter_one_partition = |partition: &request::PartitionData| {
                let altered = alter(env, BrokerId(self.broker_id), topic, partition);
                if fences_duplicates && matches!(altered, Err(ErrorCode::IneligibleReplica)) {
                    let bump = PartitionChangeRecord {
                        topic_id: proposal.topic_id,
                        partition_id: partition.partition_index,
                        leader: NO_LEADER_CHANGE,
                        leader_recovery_state: -1,
                        ..Default::default()
                    };
                    records.push(VersionedRecord::new(
                        bump,
                        env.image.metadata_version().partition_record(),
                    ));
                }
                partition_response(partition.partition_index, altered, &mut records)
            };
            let partitions = proposal.partitions.iter().map(alter_one_partition).collect();
            topics.push(response::TopicData {
                topic_id: proposal.topic_id,
                partitions,
                ..Default::default()
            });
        }
        (records, AlterPartitionResponse { topics, ..Default::default() })
    }
}

/// Builds a PartitionRecord for each partition whose leader sent a partition epoch that differs
/// from the controller's. The record contains the epoch, so all nodes agree after replaying it.
///
/// Usually the leader's metadata only lags, and the record changes nothing. But the epochs can also
/// diverge: each node computes them during replay, and earlier releases did not bump them for a
/// ClearElrRecord. Diverged epochs would block ISR changes forever.
fn realign_epochs(env: &Env<'_, '_>, request: &AlterPartitionRequest) -> Vec<VersionedRecord> {
    /// The controller reconciles its partition epoch with the leader's only if they differ by at
    /// most this much. Without a limit, one request could raise the epoch to `i32::MAX`.
    const DRIFT_MAX: u32 = 100;
    let version = env.image.metadata_version().partition_record();
    let mut records = Vec::new();
    for topic in &request.topics {
        for proposal in &topic.partitions {
            let index = PartitionIndex(proposal.partition_index);
            let Some(state) = env.image.partition(topic.topic_id, index) else { continue };
            let is_leader = state.leader.0 == request.broker_id
                && state.leader_epoch.0 == proposal.leader_epoch;
            let drift = state.partition_epoch.abs_diff(proposal.partition_epoch);
            if is_leader && (1..=DRIFT_MAX).contains(&drift) {
                let mut record = state.to_record(topic.topic_id, index, version);
                // Use a partition epoch above the one in the request. The leader abandons its
                // pending ISR change only when it sees a higher epoch.
                record.partition_epoch =
                    state.partition_epoch.max(proposal.partition_epoch.saturating_add(1));
                records.push(VersionedRecord::new(record, version));
            }
        }
    }
    records
}

/// The result of an ISR change that the controller has accepted.
enum Altered {
    /// The partition keeps its leader. The first field is the PartitionChangeRecord to append, or
    /// `None` if nothing changed. The second field is the resulting partition state.
    Isr(Option<VersionedRecord>, Box<PartitionImage>),
    /// Another member of the ISR becomes the leader.
    HandedOver(VersionedRecord),
}

fn partition_response(
    partition_index: i32,
    altered: Result<Altered, ErrorCode>,
    records: &mut Vec<VersionedRecord>,
) -> response::PartitionData {
    match altered {
        Ok(Altered::HandedOver(record)) => {
            records.push(record);
            let error_code = ErrorCode::NewLeaderElected.code();
            response::PartitionData { partition_index, error_code, ..Default::default() }
        }
        Ok(Altered::Isr(record, after)) => {
            records.extend(record);
            response::PartitionData {
                partition_index,
                leader_id: after.leader.0,
                leader_epoch: after.leader_epoch.0,
                isr: raw_ids(&after.isr),
                leader_recovery_state: after.leader_recovery.code(),
                partition_epoch: after.partition_epoch,
                ..Default::default()
            }
        }
        Err(code) => response::PartitionData {
            partition_index,
            error_code: code.code(),
            ..Default::default()
        },
    }
}

fn alter(
    env: &Env<'_, '_>,
    leader: BrokerId,
    topic: Option<&TopicImage>,
    proposal: &request::PartitionData,
) -> Result<Altered, ErrorCode> {
    let topic = topic.ok_or(ErrorCode::UnknownTopicId)?;
    let index = PartitionIndex(proposal.partition_index);
    let old = topic.partition(index).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let isr = proposed_isr(proposal);
    check(leader, old, proposal)?;
    let min_isr = election::min_isr(env.image, &topic.name, env.config.min_insync_replicas);
    let mut change = PartitionChange::new(env.image, topic, index, old, min_isr);
    let eligible = isr.iter().filter(|(id, epoch)| is_eligible(env, old, *id, *epoch));
    change.isr = eligible.map(|(id, _)| *id).collect();
    let is_handover = isr.iter().all(|(id, _)| *id != leader);
    if is_handover {
        let mut healthy = change.isr.clone();
        healthy.retain(|id| !env.image.has_lost(old, *id) && env.disks.can_lead(old, *id));
        if healthy.is_empty() {
            return Err(ErrorCode::IneligibleReplica);
        }
        // Drop the replicas with a failed or stalled disk, so that none is elected, unless acks=all needs them.
        if healthy.len() >= change.min_isr {
            change.isr = healthy;
        }
        change.without = Some(leader);
        return change.build().map(Altered::HandedOver).ok_or(ErrorCode::IneligibleReplica);
    }
    if change.isr.len() < isr.len() {
        return Err(ErrorCode::IneligibleReplica);
    }
    change.recovery = LeaderRecovery::from_code(proposal.leader_recovery_state);
    let Some(record) = change.build() else { return Ok(Altered::Isr(None, Box::new(old.clone()))) };
    let after = match &record.record {
        MetadataRecord::PartitionChange(body) => {
            old.changed_by(body).map_err(|_| ErrorCode::UnknownServerError)?
        }
        _ => old.clone(),
    };
    // The leader changes here if the new ISR completes a reassignment that removes the current
    // leader from the replicas.
    if after.leader != leader {
        return Ok(Altered::HandedOver(record));
    }
    Ok(Altered::Isr(Some(record), Box::new(after)))
}

/// Returns the proposed ISR members with their broker epochs. Requests before version 3 carry no
/// broker epochs, so each epoch is then -1.
fn proposed_isr(proposal: &request::PartitionData) -> Vec<(BrokerId, i64)> {
    if proposal.new_isr_with_epochs.is_empty() {
        return proposal.new_isr.iter().map(|id| (BrokerId(*id), -1)).collect();
    }
    let member = |state: &BrokerState| (BrokerId(state.broker_id), state.broker_epoch);
    proposal.new_isr_with_epochs.iter().map(member).collect()
}

fn check(
    leader: BrokerId,
    old: &PartitionImage,
    proposal: &request::PartitionData,
) -> Result<(), ErrorCode> {
    if proposal.leader_epoch > old.leader_epoch.0 || proposal.partition_epoch > old.partition_epoch
    {
        // The partition leader knows a newer epoch than this controller does, so another controller
        // has probably become active.
        return Err(ErrorCode::NotController);
    }
    if proposal.leader_epoch < old.leader_epoch.0 {
        return Err(ErrorCode::FencedLeaderEpoch);
    }
    if old.leader != leader {
        return Err(ErrorCode::InvalidRequest);
    }
    if proposal.partition_epoch < old.partition_epoch {
        return Err(ErrorCode::InvalidUpdateVersion);
    }
    let isr = proposed_isr(proposal);
    let distinct: BTreeSet<BrokerId> = isr.iter().map(|(id, _)| *id).collect();
    let replicas_only = distinct.iter().all(|id| old.replicas.contains(id));
    let recovery = LeaderRecovery::from_code(proposal.leader_recovery_state)
        .ok_or(ErrorCode::InvalidRequest)?;
    let recovers = recovery == LeaderRecovery::Recovering;
    let reenters_recovery = recovers && old.leader_recovery == LeaderRecovery::Recovered;
    let is_within_old_isr = !distinct.is_empty() && distinct.iter().all(|id| old.isr.contains(id));
    // A leader that omits itself hands over, which it may do only to members of the current ISR.
    let has_leader = distinct.contains(&leader) || is_within_old_isr;
    let has_duplicates = distinct.len() != isr.len();
    if has_duplicates || !replicas_only || !has_leader || reenters_recovery {
        return Err(ErrorCode::InvalidRequest);
    }
    if recovers && isr.len() > 1 { Err(ErrorCode::InvalidRequest) } else { Ok(()) }
}

/// Whether a replica may be in the proposed ISR. Its broker must be active or the current leader,
/// and must have the given broker epoch (KIP-903). A replica that joins the ISR must also not be in
/// a failed log directory.
fn is_eligible(env: &Env<'_, '_>, old: &PartitionImage, id: BrokerId, epoch: i64) -> bool {
    let Some(broker) = env.image.broker(id) else { return false };
    (broker.is_active() || old.leader == id)
        && (epoch == -1 || epoch == broker.epoch)
        && (old.isr.contains(&id) || !env.image.has_lost(old, id))
}
