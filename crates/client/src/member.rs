//! Membership in a classic consumer group: join, sync, heartbeat and leave.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_protocol::codec::{Message, Request, decode_prefix, encode_to_bytes};
use ottla_protocol::messages::consumer_protocol_assignment::TopicPartition as AssignedTopic;
use ottla_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use ottla_protocol::messages::leave_group_request::MemberIdentity;
use ottla_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use ottla_protocol::messages::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, HeartbeatRequest, JoinGroupRequest,
    JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest,
};
use ottla_protocol::{ByteString, ErrorCode};

#[allow(deprecated, reason = "a released name")]
pub use crate::compat::read_blob;
use crate::failure::{Failure, Outcome, check, failed};
use crate::partition::{expand, index_entries};
use crate::{Cluster, Connection, Coordinator, RETRY_PAUSE, TopicPartition, is_retriable_code};

/// Kafka's defaults: `session.timeout.ms`, `heartbeat.interval.ms`, `max.poll.interval.ms`.
const SESSION_TIMEOUT: Duration = Duration::from_secs(45);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(300);
const PROTOCOL_TYPE: &str = "consumer";
/// The only assignor that this member offers; every client supports it.
const ASSIGNOR: &str = "range";
/// The highest JoinGroup and SyncGroup versions used. Later ones add fields that this member does not handle.
const JOIN_MAX: i16 = 5;
const SYNC_MAX: i16 = 3;
/// The version of the subscriptions and assignments that this member writes.
const EMBEDDED_VERSION: i16 = 0;

/// A member of a classic consumer group.
#[derive(Debug)]
pub struct Member {
    group: ByteString,
    topics: Vec<String>,
    id: ByteString,
    generation: i32,
    /// The partitions assigned to this member.
    pub assignment: Vec<TopicPartition>,
    /// A dedicated connection to the coordinator, because JoinGroup blocks until the other members join.
    connection: Option<Connection>,
    last_heartbeat: Instant,
}

impl Member {
    /// Joins the group and waits for an assignment.
    pub async fn join(cluster: &mut Cluster, group: &str, topics: Vec<String>) -> Outcome<Self> {
        let mut member = Self {
            group: group.into(),
            topics,
            id: ByteString::new(),
            generation: -1,
            assignment: Vec::new(),
            connection: None,
            last_heartbeat: Instant::now(),
        };
        member.rejoin(cluster).await?;
        Ok(member)
    }

    /// The generation and the member id, which offset commits carry.
    pub fn identity(&self) -> (i32, ByteString) {
        (self.generation, self.id.clone())
    }

    /// Takes part in a rebalance, and updates `assignment`.
    pub async fn rejoin(&mut self, cluster: &mut Cluster) -> Outcome {
        let deadline = cluster.deadline();
        loop {
            match self.try_join(cluster).await {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(failure) if crate::is_retriable(&failure) && Instant::now() < deadline => {
                    self.connection = None;
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                Err(failure) => return Err(failure),
            }
        }
    }

    /// Runs one round of JoinGroup and SyncGroup. Returns false if another round is needed.
    async fn try_join(&mut self, cluster: &mut Cluster) -> Outcome<bool> {
        let subscription = ConsumerProtocolSubscription {
            topics: self.topics.iter().map(|topic| topic.as_str().into()).collect(),
            ..Default::default()
        };
        let request = JoinGroupRequest {
            group_id: self.group.clone(),
            session_timeout_ms: SESSION_TIMEOUT.as_millis() as i32,
            rebalance_timeout_ms: REBALANCE_TIMEOUT.as_millis() as i32,
            member_id: self.id.clone(),
            protocol_type: PROTOCOL_TYPE.into(),
            protocols: vec![JoinGroupRequestProtocol {
                name: ASSIGNOR.into(),
                metadata: encode_embedded(&subscription)?,
                ..Default::default()
            }],
            ..Default::default()
        };
        let joined = self.call(cluster, &request, JOIN_MAX).await?;
        if self.should_rejoin(joined.error_code, &joined.member_id) {
            return Ok(false);
        }
        check(format_args!("failed to join group {}", self.group), joined.error_code, None)?;
        self.id = joined.member_id.clone();
        self.generation = joined.generation_id;
        let assignments = if joined.leader == joined.member_id {
            self.assign(cluster, &joined).await?
        } else {
            Vec::new()
        };
        let request = SyncGroupRequest {
            group_id: self.group.clone(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            assignments,
            ..Default::default()
        };
        let synced = self.call(cluster, &request, SYNC_MAX).await?;
        if self.should_rejoin(synced.error_code, &ByteString::new()) {
            return Ok(false);
        }
        check(format_args!("failed to join group {}", self.group), synced.error_code, None)?;
        self.assignment = read_assignment(&synced.assignment)?;
        self.last_heartbeat = Instant::now();
        Ok(true)
    }

    /// Whether the member can recover from this error code by rejoining. If the code requires it, also sets
    /// the member id to `assigned_id` or clears it.
    fn should_rejoin(&mut self, code: i16, assigned_id: &ByteString) -> bool {
        match ErrorCode::from_code(code) {
            Some(ErrorCode::MemberIdRequired) => self.id = assigned_id.clone(),
            Some(ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration) => {
                self.id = ByteString::new()
            }
            Some(ErrorCode::RebalanceInProgress) => {}
            _ => return false,
        }
        true
    }

    /// Computes the range assignment for all members, as the group leader.
    async fn assign(
        &self,
        cluster: &mut Cluster,
        joined: &JoinGroupResponse,
    ) -> Outcome<Vec<SyncGroupRequestAssignment>> {
        let mut subscribers: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for member in &joined.members {
            let subscription: ConsumerProtocolSubscription = decode_embedded(&member.metadata)?;
            for topic in &subscription.topics {
                subscribers.entry(topic.to_string()).or_default().push(&member.member_id);
            }
        }
        let mut counts = BTreeMap::new();
        for topic in cluster.all_topics().await? {
            let name = topic.name.as_deref().unwrap_or_default().to_owned();
            counts.insert(name, topic.partitions.len());
        }
        let assigned = range(&subscribers, &counts);
        let members = joined.members.iter().map(|member| {
            let own = assigned.get(&*member.member_id).map_or(&[][..], Vec::as_slice);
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
        if self.last_heartbeat.elapsed() < HEARTBEAT_INTERVAL {
            return Ok(false);
        }
        let request = HeartbeatRequest {
            group_id: self.group.clone(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            ..Default::default()
        };
        let code = match self.call(cluster, &request, 3).await {
            Ok(response) => response.error_code,
            Err(Failure::Unreachable(_)) => {
                self.connection = None;
                return Ok(true);
            }
            Err(failure) => return Err(failure),
        };
        self.last_heartbeat = Instant::now();
        if is_retriable_code(code) {
            self.connection = None;
            return Ok(true);
        }
        if self.should_rejoin(code, &ByteString::new()) {
            return Ok(true);
        }
        check(format_args!("heartbeat to group {} failed", self.group), code, None).map(|()| false)
    }

    /// Leaves the group, so that the other members need not wait for the session timeout.
    pub async fn leave(mut self, cluster: &mut Cluster) -> Outcome {
        // Drop the connection: it may have an unread response from a cancelled call.
        self.connection = None;
        let request = LeaveGroupRequest {
            group_id: self.group.clone(),
            members: vec![MemberIdentity { member_id: self.id.clone(), ..Default::default() }],
            ..Default::default()
        };
        self.call(cluster, &request, 4).await.map(|_| ())
    }

    async fn call<R: Request>(
        &mut self,
        cluster: &mut Cluster,
        request: &R,
        max: i16,
    ) -> Outcome<R::Response> {
        let connection = match &mut self.connection {
            Some(connection) => connection,
            closed => {
                let id = cluster.coordinator(Coordinator::Group, &self.group).await?;
                let address = cluster.nodes.get(&id).ok_or_else(|| cluster.broker_not_found(id))?;
                let access = &cluster.target.access;
                closed.insert(Connection::open(address, REBALANCE_TIMEOUT, access).await?)
            }
        };
        let response = connection.call(request, max).await;
        if response.is_err() {
            self.connection = None;
            cluster.invalidate_coordinator(Coordinator::Group, &self.group);
        }
        response
    }
}

/// Encodes a consumer protocol subscription or assignment: its version, then the message.
fn encode_embedded<M: Message>(message: &M) -> Outcome<Bytes> {
    let body = encode_to_bytes(message, EMBEDDED_VERSION).map_err(failed)?;
    Ok([&EMBEDDED_VERSION.to_be_bytes()[..], &body].concat().into())
}

/// Decodes a consumer protocol subscription or assignment of any version; later versions only append fields.
pub fn decode_embedded<M: Message>(bytes: &Bytes) -> Outcome<M> {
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

/// The range assignor: splits each topic into equal ranges, and gives the remainder to the first members.
fn range<'a>(
    subscribers: &BTreeMap<String, Vec<&'a str>>,
    counts: &BTreeMap<String, usize>,
) -> BTreeMap<&'a str, Vec<TopicPartition>> {
    let mut assigned: BTreeMap<&str, Vec<TopicPartition>> = BTreeMap::new();
    for (topic, members) in subscribers {
        let mut members = members.clone();
        members.sort_unstable();
        let count = counts.get(topic).copied().unwrap_or(0);
        let (each, more) = (count / members.len().max(1), count % members.len().max(1));
        let mut next = 0;
        for (position, member) in members.into_iter().enumerate() {
            let end = next + each + usize::from(position < more);
            let indexes = (next..end).filter_map(|index| i32::try_from(index).ok());
            let own = assigned.entry(member).or_default();
            own.extend(indexes.map(|index| TopicPartition::new(topic, index)));
            next = end;
        }
    }
    assigned
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_cover_every_partition_once_and_are_even() {
        let subscribers =
            BTreeMap::from([("t".to_owned(), vec!["b", "a", "c"]), ("u".to_owned(), vec!["a"])]);
        let counts = BTreeMap::from([("t".to_owned(), 7), ("u".to_owned(), 2)]);
        let assigned = range(&subscribers, &counts);
        let texts = |member| {
            let parts: &Vec<TopicPartition> = &assigned[member];
            parts.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(texts("a"), "t-0 t-1 t-2 u-0 u-1");
        assert_eq!(texts("b"), "t-3 t-4");
        assert_eq!(texts("c"), "t-5 t-6");
    }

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
