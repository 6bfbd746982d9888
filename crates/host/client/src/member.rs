//! Membership in a consumer group: join, sync, heartbeat and leave.

mod assignor;
mod consumer_protocol;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_protocol::codec::{ApiRequest, Message, decode_prefix, encode_to_bytes};
use ottla_protocol::messages::consumer_protocol_assignment::TopicPartition as AssignedTopic;
use ottla_protocol::messages::consumer_protocol_subscription::TopicPartition as OwnedTopic;
use ottla_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use ottla_protocol::messages::leave_group_request::MemberIdentity;
use ottla_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use ottla_protocol::messages::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, HeartbeatRequest, JoinGroupRequest,
    JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest,
};
use ottla_protocol::{ApiKey, ByteString, ErrorCode};

pub use self::assignor::Assignor;
use self::assignor::{PartitionCounts, Subscriber};
use self::consumer_protocol::Reconciliation;
use crate::cluster::attempt::within;
use crate::failure::{Failure, Outcome, check, failed};
use crate::partition::{expand, index_entries};
use crate::{
    Cluster, Connection, Coordinator, RETRY_PAUSE, Target, TopicPartition, is_retriable, millis,
};

const PROTOCOL_TYPE: &str = "consumer";
/// The highest JoinGroup and SyncGroup versions used. Later ones add fields that this member does not handle.
const JOIN_MAX: i16 = 5;
const SYNC_MAX: i16 = 3;
/// The highest Heartbeat and LeaveGroup versions used.
const HEARTBEAT_MAX: i16 = 3;
const LEAVE_MAX: i16 = 4;
/// The version of the subscriptions and assignments that this member writes.
const EMBEDDED_VERSION: i16 = 2;

/// How a consumer takes part in its group.
#[derive(Debug, Clone)]
pub struct MemberSettings {
    /// The `session.timeout.ms` of the classic protocol.
    pub session_timeout: Duration,
    /// The `heartbeat.interval.ms` of the classic protocol.
    pub heartbeat_interval: Duration,
    /// The `max.poll.interval.ms`.
    pub rebalance_timeout: Duration,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<ByteString>,
    /// The assignors of the classic protocol, in order of preference.
    pub assignors: Vec<Assignor>,
    /// Whether `group.protocol` is `consumer` (KIP-848) instead of `classic`.
    pub is_consumer_protocol: bool,
    /// The `group.remote.assignor` of the consumer protocol.
    pub remote_assignor: Option<ByteString>,
}

impl Default for MemberSettings {
    /// The Java consumer's defaults.
    fn default() -> Self {
        Self {
            session_timeout: Duration::from_secs(45),
            heartbeat_interval: Duration::from_secs(3),
            rebalance_timeout: Duration::from_secs(300),
            instance_id: None,
            assignors: vec![Assignor::Range, Assignor::CooperativeSticky],
            is_consumer_protocol: false,
            remote_assignor: None,
        }
    }
}

/// A member of a consumer group.
#[derive(Debug)]
pub struct Member {
    group: ByteString,
    topics: Vec<String>,
    id: ByteString,
    settings: MemberSettings,
    /// The generation, or the member epoch in the consumer protocol.
    generation: i32,
    /// The metadata from which this member computed the group's assignment; empty unless it is the leader.
    assigned_counts: PartitionCounts,
    reconciliation: Reconciliation,
    /// The partitions assigned to this member.
    pub assignment: Vec<TopicPartition>,
    /// A dedicated connection to the coordinator, because JoinGroup blocks until the other members join.
    connection: Option<Connection>,
    last_heartbeat: Instant,
}

impl Member {
    /// Creates a member without a subscription. It joins the group with [`Self::rejoin`].
    #[must_use]
    pub fn new(group: &str, settings: MemberSettings) -> Self {
        Self {
            group: group.into(),
            topics: Vec::new(),
            id: ByteString::new(),
            settings,
            generation: -1,
            assigned_counts: PartitionCounts::new(),
            reconciliation: Reconciliation::default(),
            assignment: Vec::new(),
            connection: None,
            last_heartbeat: Instant::now(),
        }
    }

    /// Sets the subscription. Returns whether the member must rejoin: the subscription has changed, or the member
    /// is the leader and the partitions of the group's topics have changed.
    pub async fn subscribe(&mut self, cluster: &mut Cluster, topics: Vec<String>) -> Outcome<bool> {
        if self.topics != topics {
            self.topics = topics;
            return Ok(true);
        }
        let watched: Vec<_> = self.assigned_counts.keys().cloned().collect();
        Ok(!watched.is_empty()
            && partition_counts(cluster, &watched).await? != self.assigned_counts)
    }

    /// The generation and the member id, which offset commits carry.
    pub fn identity(&self) -> (i32, ByteString) {
        (self.generation, self.id.clone())
    }

    /// Takes part in a rebalance, and updates `assignment`.
    pub async fn rejoin(&mut self, cluster: &mut Cluster) -> Outcome {
        let deadline = cluster.deadline();
        loop {
            let is_settled = if self.settings.is_consumer_protocol {
                self.reconcile(cluster).await
            } else {
                self.try_join(cluster).await
            };
            match is_settled {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(failure) if is_retriable(&failure) && Instant::now() < deadline => {
                    self.connection = None;
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                Err(failure) => return Err(failure),
            }
        }
    }

    /// Runs one round of JoinGroup and SyncGroup. Returns false if another round is needed.
    async fn try_join(&mut self, cluster: &mut Cluster) -> Outcome<bool> {
        let joined = self.call(cluster, &self.join_request()?, JOIN_MAX).await?;
        if self.prepare_rejoin(joined.error_code, &joined.member_id) {
            return Ok(false);
        }
        check(format_args!("failed to join group {}", self.group), joined.error_code, None)?;
        self.id = joined.member_id.clone();
        self.generation = joined.generation_id;
        let mut offered = self.settings.assignors.iter().copied();
        let assignor = offered.find(|one| joined.protocol_name.as_deref() == Some(one.name()));
        let assignor = assignor.ok_or_else(|| failed("the group chose an unknown assignor"))?;
        self.assigned_counts.clear();
        let assignments = if joined.leader == joined.member_id {
            self.assign(cluster, assignor, &joined).await?
        } else {
            Vec::new()
        };
        let request = SyncGroupRequest {
            group_id: self.group.clone(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            group_instance_id: self.settings.instance_id.clone(),
            assignments,
            ..Default::default()
        };
        let synced = self.call(cluster, &request, SYNC_MAX).await?;
        if self.prepare_rejoin(synced.error_code, &ByteString::new()) {
            return Ok(false);
        }
        check(format_args!("failed to join group {}", self.group), synced.error_code, None)?;
        let previous =
            std::mem::replace(&mut self.assignment, read_assignment(&synced.assignment)?);
        self.last_heartbeat = Instant::now();
        // In a cooperative group, revoked partitions get their new owner in a second round.
        Ok(assignor != Assignor::CooperativeSticky
            || previous.iter().all(|partition| self.assignment.contains(partition)))
    }

    fn join_request(&self) -> Outcome<JoinGroupRequest> {
        let protocol = |assignor: &Assignor| {
            // An eager member gives up all its partitions before it joins.
            let is_cooperative = *assignor == Assignor::CooperativeSticky;
            let owned = if is_cooperative { &self.assignment[..] } else { &[] };
            let metadata = encode_embedded(&ConsumerProtocolSubscription {
                topics: self.topics.iter().map(|topic| topic.as_str().into()).collect(),
                owned_partitions: index_entries(owned, |topic, partitions| OwnedTopic {
                    topic,
                    partitions,
                }),
                generation_id: self.generation,
                ..Default::default()
            })?;
            Ok(JoinGroupRequestProtocol {
                name: assignor.name().into(),
                metadata,
                ..Default::default()
            })
        };
        Ok(JoinGroupRequest {
            group_id: self.group.clone(),
            session_timeout_ms: millis(self.settings.session_timeout),
            rebalance_timeout_ms: millis(self.settings.rebalance_timeout),
            member_id: self.id.clone(),
            group_instance_id: self.settings.instance_id.clone(),
            protocol_type: PROTOCOL_TYPE.into(),
            protocols: self.settings.assignors.iter().map(protocol).collect::<Outcome<_>>()?,
            ..Default::default()
        })
    }

    /// Updates the member id and the assignment as an error code requires. Returns whether the member can recover from
    /// that code by rejoining.
    fn prepare_rejoin(&mut self, code: i16, assigned_id: &ByteString) -> bool {
        match ErrorCode::from_code(code) {
            Some(ErrorCode::MemberIdRequired) => self.id = assigned_id.clone(),
            Some(ErrorCode::UnknownMemberId) => {
                self.id = ByteString::new();
                self.assignment.clear();
            }
            Some(ErrorCode::IllegalGeneration) => self.assignment.clear(),
            Some(ErrorCode::RebalanceInProgress) => {}
            _ => return false,
        }
        true
    }

    /// Computes the assignment of all members, as the group leader.
    async fn assign(
        &mut self,
        cluster: &mut Cluster,
        assignor: Assignor,
        joined: &JoinGroupResponse,
    ) -> Outcome<Vec<SyncGroupRequestAssignment>> {
        let mut members: Vec<_> = joined.members.iter().collect();
        // Static members come first, by instance id, so that their order survives a restart. The others sort by id.
        members.sort_by_key(|member| member.group_instance_id.as_ref().ok_or(&member.member_id));
        let mut subscribers = Vec::new();
        for member in &members {
            let subscription: ConsumerProtocolSubscription = decode_embedded(&member.metadata)?;
            let owned = subscription.owned_partitions.iter();
            subscribers.push(Subscriber {
                topics: subscription.topics.iter().map(ToString::to_string).collect(),
                owned: owned.flat_map(|topic| expand(&topic.topic, &topic.partitions)).collect(),
            });
        }
        let topics: BTreeSet<_> = subscribers.iter().flat_map(|one| one.topics.clone()).collect();
        self.assigned_counts = partition_counts(cluster, &Vec::from_iter(topics)).await?;
        let assigned = assignor.assign(&subscribers, &self.assigned_counts);
        let members = members.iter().zip(&assigned).map(|(member, own)| {
            let assigned_partitions =
                index_entries(own, |topic, partitions| AssignedTopic { topic, partitions });
            let own = ConsumerProtocolAssignment { assigned_partitions, ..Default::default() };
            let (member_id, assignment) = (member.member_id.clone(), encode_embedded(&own)?);
            Ok(SyncGroupRequestAssignment { member_id, assignment, ..Default::default() })
        });
        members.collect()
    }

    /// Sends a heartbeat if one is due. Returns whether the member must rejoin.
    pub async fn poll_heartbeat(&mut self, cluster: &mut Cluster) -> Outcome<bool> {
        if self.last_heartbeat.elapsed() < self.settings.heartbeat_interval {
            return Ok(false);
        }
        let must_rejoin = if self.settings.is_consumer_protocol {
            self.consumer_heartbeat(cluster).await
        } else {
            self.classic_heartbeat(cluster).await
        };
        if must_rejoin.as_ref().is_err_and(is_retriable) {
            self.connection = None;
            cluster.invalidate_coordinator(Coordinator::Group, &self.group);
            // The next coordinator still knows the member, so the assignment holds for a session.
            return Ok(self.last_heartbeat.elapsed() >= self.settings.session_timeout);
        }
        must_rejoin
    }

    async fn classic_heartbeat(&mut self, cluster: &mut Cluster) -> Outcome<bool> {
        let request = HeartbeatRequest {
            group_instance_id: self.settings.instance_id.clone(),
            group_id: self.group.clone(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            ..Default::default()
        };
        let code = self.call(cluster, &request, HEARTBEAT_MAX).await?.error_code;
        if !crate::is_retriable_code(code) {
            self.last_heartbeat = Instant::now();
        }
        if self.prepare_rejoin(code, &ByteString::new()) {
            return Ok(true);
        }
        check(format_args!("heartbeat to group {} failed", self.group), code, None).map(|()| false)
    }

    /// Leaves the group, so that the other members need not wait for the session timeout. A static member keeps
    /// its partitions until that timeout.
    pub async fn leave(mut self, cluster: &mut Cluster) -> Outcome {
        // Drop the connection: the coordinator may have moved since the last heartbeat.
        self.connection = None;
        if self.id.is_empty() {
            return Ok(());
        }
        if self.settings.is_consumer_protocol {
            return self.consumer_leave(cluster).await;
        }
        if self.settings.instance_id.is_some() {
            return Ok(());
        }
        let request = LeaveGroupRequest {
            group_id: self.group.clone(),
            members: vec![MemberIdentity { member_id: self.id.clone(), ..Default::default() }],
            ..Default::default()
        };
        self.call(cluster, &request, LEAVE_MAX).await.map(|_| ())
    }

    async fn call<R: ApiRequest>(
        &mut self,
        cluster: &mut Cluster,
        request: &R,
        max: i16,
    ) -> Outcome<R::Response> {
        let limit = cluster.attempt_timeout().or(Some(cluster.target.timeout));
        let mut connection = if let Some(open) = self.connection.take().filter(|it| !it.is_closed())
        {
            open
        } else {
            // The coordinator may have moved since the last connection.
            cluster.invalidate_coordinator(Coordinator::Group, &self.group);
            let id = cluster.coordinator(Coordinator::Group, &self.group).await?;
            let timeout = self.settings.rebalance_timeout + cluster.target.timeout;
            let (address, target) =
                (cluster.address_of(id)?, Target { timeout, ..cluster.target.clone() });
            target.open(&address, limit).await?
        };
        // JoinGroup waits for the other members, and SyncGroup for the group's leader.
        let limit = match R::API {
            ApiKey::JoinGroup => None,
            ApiKey::SyncGroup => Some(cluster.target.timeout),
            _ => limit,
        };
        let address = connection.address.clone();
        let response = within(limit, &address, connection.call(request, max)).await?;
        self.connection = Some(connection);
        Ok(response)
    }
}

/// Encodes a consumer protocol subscription or assignment: its version, then the message.
fn encode_embedded<M: Message>(message: &M) -> Outcome<Bytes> {
    let body = encode_to_bytes(message, EMBEDDED_VERSION).map_err(failed)?;
    Ok([&EMBEDDED_VERSION.to_be_bytes()[..], &body].concat().into())
}

/// Decodes a consumer protocol subscription or assignment of any version; later versions only append fields.
pub(crate) fn decode_embedded<M: Message>(bytes: &Bytes) -> Outcome<M> {
    let wrong = |why: &dyn std::fmt::Display| {
        Failure::Failed(format!("failed to decode a member's {}: {why}", M::NAME))
    };
    let version = bytes.first_chunk().ok_or_else(|| wrong(&"it is empty"))?;
    let version = i16::from_be_bytes(*version).clamp(*M::VERSIONS.start(), *M::VERSIONS.end());
    decode_prefix(bytes.slice(2..), version).map_err(|error| wrong(&error))
}

/// Decodes the partitions of an assignment. Empty bytes are an empty assignment.
pub fn read_assignment(bytes: &Bytes) -> Outcome<Vec<TopicPartition>> {
    if bytes.is_empty() {
        return Ok(Vec::new());
    }
    let assignment: ConsumerProtocolAssignment = decode_embedded(bytes)?;
    let topics = assignment.assigned_partitions.iter();
    Ok(topics.flat_map(|topic| expand(&topic.topic, &topic.partitions)).collect())
}

/// Looks up the partition counts; a topic that does not exist has none.
async fn partition_counts(cluster: &mut Cluster, topics: &[String]) -> Outcome<PartitionCounts> {
    let found = cluster.topic_metadata(topics, false).await?.into_iter();
    Ok(found.filter_map(|topic| Some((topic.name?.to_string(), topic.partitions.len()))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn embedded_messages_are_decoded_and_truncated_ones_rejected() {
        let mut bytes = encode_embedded(&ConsumerProtocolSubscription {
            topics: vec!["t".into()],
            ..Default::default()
        })
        .unwrap()
        .to_vec();
        let should_rejoin: ConsumerProtocolSubscription =
            decode_embedded(&bytes.clone().into()).unwrap();
        assert_eq!(should_rejoin.topics, ["t"]);
        assert!(decode_embedded::<ConsumerProtocolSubscription>(&Bytes::new()).is_err());
        bytes.truncate(5);
        assert!(decode_embedded::<ConsumerProtocolSubscription>(&bytes.into()).is_err());
        assert_eq!(read_assignment(&Bytes::new()).unwrap(), []);
    }
}
