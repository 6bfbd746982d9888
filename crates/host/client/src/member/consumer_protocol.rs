//! The consumer group protocol (KIP-848), in which heartbeats carry the coordinator's assignment.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ottla_protocol::messages::ConsumerGroupHeartbeatRequest;
use ottla_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use ottla_protocol::{ErrorCode, Uuid};

use super::Member;
use crate::failure::{Outcome, check};
use crate::{Cluster, TopicPartition, millis};

const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;
/// The epoch with which a static member leaves and keeps its assignment.
const STATIC_LEAVE_EPOCH: i32 = -2;
/// The longest heartbeat interval while the member waits for partitions.
const UNASSIGNED_INTERVAL: Duration = Duration::from_millis(500);

/// The partitions that the member consumes, and those that the coordinator wants it to consume.
#[derive(Debug, Default)]
pub(super) struct Reconciliation {
    owned: BTreeMap<Uuid, BTreeSet<i32>>,
    target: BTreeMap<Uuid, BTreeSet<i32>>,
}

impl Member {
    /// Adopts the target assignment and acknowledges it. Returns false if the target has changed again.
    pub(super) async fn reconcile(&mut self, cluster: &mut Cluster) -> Outcome<bool> {
        if self.id.is_empty() {
            self.id = crate::random_id()?;
        }
        let topics = cluster.metadata(Some(&self.topics)).await?.topics;
        let Reconciliation { owned, target } = &mut self.reconciliation;
        owned.clear();
        self.assignment.clear();
        // A topic that this broker does not know yet stays in the target, and the next heartbeat reports it.
        for topic in topics {
            if let (Some(name), Some(indexes)) = (topic.name, target.get(&topic.topic_id)) {
                owned.insert(topic.topic_id, indexes.clone());
                self.assignment.extend(indexes.iter().map(|at| TopicPartition::new(&*name, *at)));
            }
        }
        let adopted = target.clone();
        self.consumer_heartbeat(cluster).await?;
        Ok(self.generation != JOIN_EPOCH && self.reconciliation.target == adopted)
    }

    /// Sends a heartbeat. Returns whether the member must reconcile.
    pub(super) async fn consumer_heartbeat(&mut self, cluster: &mut Cluster) -> Outcome<bool> {
        let request = self.heartbeat_request(self.generation.max(JOIN_EPOCH));
        let response = self.call(cluster, &request, i16::MAX).await?;
        let code = ErrorCode::from_code(response.error_code);
        if matches!(code, Some(ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch)) {
            (self.generation, self.reconciliation) = (JOIN_EPOCH, Reconciliation::default());
            return Ok(true);
        }
        let what = format!("heartbeat to group {} failed", self.group);
        check(what, response.error_code, response.error_message.as_deref())?;
        self.generation = response.member_epoch;
        let Reconciliation { owned, target } = &mut self.reconciliation;
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.into_iter();
            *target = topics.map(|t| (t.topic_id, BTreeSet::from_iter(t.partitions))).collect();
        }
        let interval = Duration::from_millis(response.heartbeat_interval_ms.unsigned_abs().into());
        self.settings.heartbeat_interval =
            if target.is_empty() { interval.min(UNASSIGNED_INTERVAL) } else { interval };
        self.last_heartbeat = Instant::now();
        Ok(owned != target)
    }

    pub(super) async fn consumer_leave(&mut self, cluster: &mut Cluster) -> Outcome {
        let is_static = self.settings.instance_id.is_some();
        let epoch = if is_static { STATIC_LEAVE_EPOCH } else { LEAVE_EPOCH };
        self.call(cluster, &self.heartbeat_request(epoch), i16::MAX).await.map(drop)
    }

    /// Builds a full heartbeat, which is also valid after a lost response.
    fn heartbeat_request(&self, member_epoch: i32) -> ConsumerGroupHeartbeatRequest {
        let owned = self.reconciliation.owned.iter().map(|(id, indexes)| TopicPartitions {
            topic_id: *id,
            partitions: indexes.iter().copied().collect(),
            ..Default::default()
        });
        ConsumerGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.id.clone(),
            member_epoch,
            instance_id: self.settings.instance_id.clone(),
            rebalance_timeout_ms: millis(self.settings.rebalance_timeout),
            subscribed_topic_names: Some(self.topics.iter().map(|t| t.as_str().into()).collect()),
            server_assignor: self.settings.remote_assignor.clone(),
            topic_partitions: Some(owned.collect()),
            ..Default::default()
        }
    }
}
