//! Consumer group tests (KIP-848): heartbeat sequences with Kafka's responses, and seeded
//! simulations.
//!
//! The fixture formats what it observes as short strings:
//!
//! - `heartbeat`: `"3 [1-0 1-1]"` is member epoch 3 with partitions 0 and 1 of topic 1. `"3 null"` is a
//!   response without an assignment, which the member takes as unchanged.
//! - `state`: `"Assigning 4/3"` is the group's state, its epoch, and the epoch of its target assignment.
//! - `records`: `"8T 7T 5T 3"` lists the types of the appended records. `T` marks a tombstone.
//!
//! | Type | Record |
//! | --- | --- |
//! | 1 | `OffsetCommit` |
//! | 2 | `GroupMetadata`, of a classic group |
//! | 3 | `ConsumerGroupMetadata`: the group epoch |
//! | 4 | `ConsumerGroupPartitionMetadata` |
//! | 5 | `ConsumerGroupMemberMetadata`: a subscription |
//! | 6 | `ConsumerGroupTargetAssignmentMetadata`: the assignment epoch |
//! | 7 | `ConsumerGroupTargetAssignmentMember` |
//! | 8 | `ConsumerGroupCurrentMemberAssignment` |
//! | 16 | `ConsumerGroupRegularExpression` |

mod commits;
mod events;
mod group_types;
mod incremental;
mod migration;
mod patterns;
mod simulation;
mod static_members;
mod timers;

use std::collections::BTreeMap;

use ottla_coordinator::{
    GroupCoordinatorConfig, GroupCoordinatorShard, GroupOperation, GroupResponse, Machine,
    TopicFilter,
};
use ottla_metadata::Image;
use ottla_protocol::log_record::{GroupRecordValue, key_type};
use ottla_protocol::messages::consumer_group_describe_response::DescribedGroup;
use ottla_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use ottla_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use ottla_protocol::messages::leave_group_request::MemberIdentity;
use ottla_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use ottla_protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerProtocolAssignment, ConsumerProtocolSubscription,
    HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, OffsetCommitRequest,
    PartitionRecord, SyncGroupRequest, TopicRecord,
};
use ottla_protocol::{ByteString, ErrorCode, MetadataRecord, Uuid, codec};

use crate::node::{Entry, GroupNode};

/// A test fixture that sends requests for the group `g` to one shard.
struct Group {
    node: GroupNode,
    shown: usize,
}

/// Builds a metadata image with a topic `t<id>` for each pair of id and partition count.
pub(crate) fn image(topics: &[(u128, i32)]) -> Image {
    let mut image = Image::default();
    for (id, partitions) in topics {
        let topic_id = Uuid::from_u128(*id);
        let record = TopicRecord { name: format!("t{id}").into(), topic_id, ..Default::default() };
        image.replay(&MetadataRecord::Topic(record)).unwrap();
        for partition_id in 0..*partitions {
            let record = PartitionRecord { partition_id, topic_id, ..Default::default() };
            image.replay(&MetadataRecord::Partition(record)).unwrap();
        }
    }
    image
}

fn error(code: i16) -> ErrorCode {
    ErrorCode::from_code(code).unwrap()
}

/// Builds a joining heartbeat that subscribes to the comma-separated `topics`.
fn join(member: &str, topics: &str) -> ConsumerGroupHeartbeatRequest {
    let names = topics.split(',').filter(|name| !name.is_empty());
    ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: member.into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(names.map(Into::into).collect()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    }
}

/// Builds a regular heartbeat, which optionally reports the owned partitions of topic 1.
fn heartbeat(member: &str, epoch: i32, owned: Option<&[i32]>) -> ConsumerGroupHeartbeatRequest {
    let owned = owned.map(|partitions| {
        let (topic_id, partitions) = (Uuid::from_u128(1), partitions.to_vec());
        vec![TopicPartitions { topic_id, partitions, ..Default::default() }]
    });
    ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: member.into(),
        member_epoch: epoch,
        topic_partitions: owned,
        ..Default::default()
    }
}

impl Group {
    fn new(topics: &[(u128, i32)], interval: i32) -> Self {
        let mut config =
            GroupCoordinatorConfig { initial_rebalance_delay_ms: 0, ..Default::default() };
        config.consumer.assignment_interval.default = interval;
        let mut group = Self { node: GroupNode::new(config), shown: 0 };
        group.node.delete_topics(image(topics));
        group.node.advance(0);
        group
    }

    fn send(&mut self, command: GroupOperation, version: i16) -> Option<GroupResponse> {
        let (ticket, done) = self.node.handle(command, version);
        done.into_iter().find(|(one, _)| *one == ticket).map(|(_, response)| response)
    }

    /// Sends a heartbeat, and formats the response as its epoch and assignment, or its error's name.
    fn heartbeat(&mut self, request: ConsumerGroupHeartbeatRequest) -> String {
        let filter = TopicFilter::default();
        let command = GroupOperation::ConsumerGroupHeartbeat { request: Box::new(request), filter };
        let Some(GroupResponse::ConsumerGroupHeartbeat(response)) = self.send(command, 1) else {
            panic!()
        };
        if response.error_code != 0 {
            return format!("error {}", error(response.error_code).name());
        }
        let partitions = response.assignment.map(|assignment| {
            let topics = assignment.topic_partitions.into_iter();
            let all = topics.flat_map(|topic| {
                let id = u128::from_be_bytes(topic.topic_id.0);
                topic.partitions.into_iter().map(move |partition| format!("{id}-{partition}"))
            });
            all.collect::<Vec<_>>().join(" ")
        });
        format!(
            "{} {}",
            response.member_epoch,
            partitions.map_or("null".into(), |p| format!("[{p}]"))
        )
    }

    fn describe(&mut self) -> DescribedGroup {
        let command = GroupOperation::ConsumerGroupDescribe(vec!["g".into()]);
        let response = self.node.query(command);
        let GroupResponse::ConsumerGroupDescribe(mut groups) = response else { panic!() };
        groups.remove(0)
    }

    fn state(&mut self) -> String {
        let group = self.describe();
        format!("{} {}/{}", group.group_state, group.group_epoch, group.assignment_epoch)
    }

    /// The key types of the records since the last call; T for a tombstone.
    fn records(&mut self) -> String {
        let new = self.node.log[self.shown..].iter().filter_map(|entry| match entry {
            Entry::Record(_, record) => {
                let deleted = if record.value.is_none() { "T" } else { "" };
                Some(format!("{}{deleted}", key_type(&record.key).unwrap()))
            }
            Entry::Marker(..) => None,
        });
        let new = new.collect::<Vec<_>>().join(" ");
        self.shown = self.node.log.len();
        new
    }

    fn commit(&mut self, member: &str, epoch: i32, partition: i32) -> ErrorCode {
        let partitions =
            vec![OffsetCommitRequestPartition { partition_index: partition, ..Default::default() }];
        let (name, topic_id) = ("t1".into(), Uuid::from_u128(1));
        let topic = OffsetCommitRequestTopic { name, topic_id, partitions, ..Default::default() };
        let request = OffsetCommitRequest {
            group_id: "g".into(),
            generation_id_or_member_epoch: epoch,
            member_id: member.into(),
            topics: vec![topic],
            ..Default::default()
        };
        let Some(GroupResponse::OffsetCommit(response)) =
            self.send(GroupOperation::OffsetCommit(request), 9)
        else {
            panic!()
        };
        error(response.topics[0].partitions[0].error_code)
    }
}

#[test]
fn two_members_share_a_topic_step_by_step() {
    let mut group = Group::new(&[(1, 4)], 0);
    assert_eq!(group.heartbeat(join("a", "t1")), "2 [1-0 1-1 1-2 1-3]");
    assert_eq!(group.records(), "5 3 7 6 8");
    assert_eq!(group.heartbeat(heartbeat("a", 2, Some(&[0, 1, 2, 3]))), "2 null");
    assert_eq!(group.records(), "", "nothing changed");
    assert_eq!(group.heartbeat(join("b", "t1")), "3 []");
    assert_eq!(group.records(), "5 3 7 7 6 8");
    assert_eq!(group.state(), "Reconciling 3/3");
    assert_eq!(group.heartbeat(heartbeat("a", 2, None)), "2 [1-0 1-1]");
    assert_eq!(group.heartbeat(heartbeat("b", 3, None)), "3 null");
    assert_eq!(group.heartbeat(heartbeat("a", 2, None)), "2 null", "null proves nothing");
    assert_eq!(group.heartbeat(heartbeat("a", 2, Some(&[0, 1, 2, 3]))), "2 [1-0 1-1]");
    assert_eq!(group.commit("a", 2, 3), ErrorCode::None, "it still has it");
    assert_eq!(group.heartbeat(heartbeat("a", 2, Some(&[0, 1]))), "3 null");
    assert_eq!(group.heartbeat(heartbeat("b", 3, None)), "3 [1-2 1-3]");
    assert_eq!(group.state(), "Stable 3/3");
    assert_eq!(group.commit("a", 2, 1), ErrorCode::None, "assigned since epoch 2");
    assert_eq!(group.commit("a", 2, 3), ErrorCode::StaleMemberEpoch, "not its own any more");
    assert_eq!(group.commit("b", 2, 3), ErrorCode::StaleMemberEpoch, "before its time");
    group.records();
    assert_eq!(group.heartbeat(heartbeat("a", -1, None)), "-1 null");
    assert_eq!(group.records(), "8T 7T 5T 3");
    assert_eq!(group.state(), "Assigning 4/3");
    assert_eq!(group.heartbeat(heartbeat("b", 3, None)), "4 [1-0 1-1 1-2 1-3]");
    assert_eq!(group.state(), "Stable 4/4");
    group.records();
    assert_eq!(group.heartbeat(heartbeat("b", -1, None)), "-1 null");
    assert_eq!(group.records(), "8T 7T 5T 3 6");
    assert_eq!(group.state(), "Empty 5/5");
    let Some(GroupResponse::DeleteGroups(done)) =
        group.send(GroupOperation::DeleteGroups(vec!["g".into()]), 3)
    else {
        panic!()
    };
    assert_eq!((done[0].error_code, &*group.records()), (0, "1T 1T 6T 4T 3T"));
}

#[test]
fn only_the_current_or_previous_member_epoch_is_accepted() {
    let mut group = Group::new(&[(1, 2)], 0);
    group.heartbeat(join("a", "t1"));
    assert_eq!(
        group.heartbeat(heartbeat("a", 3, None)),
        "error FENCED_MEMBER_EPOCH",
        "it never had that epoch"
    );
    assert_eq!(group.heartbeat(heartbeat("b", 2, None)), "error UNKNOWN_MEMBER_ID");
    group.heartbeat(join("b", "t1"));
    group.heartbeat(heartbeat("a", 2, None));
    assert_eq!(group.heartbeat(heartbeat("a", 2, Some(&[0]))), "3 null");
    assert_eq!(group.heartbeat(heartbeat("a", 2, Some(&[0]))), "3 [1-0]", "the response was lost");
    assert_eq!(group.heartbeat(heartbeat("a", 2, None)), "error FENCED_MEMBER_EPOCH");
    assert_eq!(group.heartbeat(join("a", "t1")), "3 [1-0]", "it joins again and keeps what it has");
    assert_eq!(group.state(), "Reconciling 3/3");
}

#[test]
fn joining_soon_after_another_waits_for_the_next_assignment() {
    let mut group = Group::new(&[(1, 2)], 1000);
    assert_eq!(group.heartbeat(join("a", "t1")), "2 [1-0 1-1]");
    group.records();
    assert_eq!(group.heartbeat(join("b", "t1")), "2 []");
    assert_eq!((group.records(), group.state()), ("5 3 8".into(), "Assigning 3/2".into()));
    group.node.advance(1000);
    assert_eq!(group.heartbeat(heartbeat("b", 2, None)), "3 null");
    assert_eq!(group.heartbeat(heartbeat("a", 2, None)), "2 [1-0]");
}

#[test]
fn members_are_fenced_after_their_session_or_rebalance_timeout() {
    let mut group = Group::new(&[(1, 2)], 0);
    group.heartbeat(join("a", "t1"));
    group.heartbeat(join("b", "t1"));
    assert_eq!(group.heartbeat(heartbeat("a", 2, None)), "2 [1-0]");
    for _ in 0..6 {
        group.node.advance(9_999);
        assert_eq!(group.heartbeat(heartbeat("b", 3, None)), "3 null");
        assert_eq!(
            group.heartbeat(heartbeat("a", 2, None)),
            "2 null",
            "alive, but it gives nothing back"
        );
    }
    group.node.advance(10);
    assert_eq!(group.heartbeat(heartbeat("a", 2, None)), "error UNKNOWN_MEMBER_ID");
    assert_eq!(group.heartbeat(heartbeat("b", 3, None)), "4 [1-0 1-1]");
    group.node.advance(44_999);
    assert_eq!(group.state(), "Stable 4/4");
    // The append of the member's removal fails, and is retried after 5 s.
    group.node.failures.push(ErrorCode::NotEnoughReplicas);
    group.node.advance(1);
    assert_eq!(group.state(), "Stable 4/4");
    group.node.advance(5_000);
    assert_eq!(group.state(), "Empty 5/5");
}

#[test]
fn a_restarted_static_member_keeps_its_partitions() {
    let mut group = Group::new(&[(1, 2)], 0);
    let named = |mut request: ConsumerGroupHeartbeatRequest| {
        request.instance_id = Some("i".into());
        request
    };
    group.heartbeat(named(join("a", "t1")));
    group.heartbeat(join("b", "t1"));
    group.heartbeat(named(heartbeat("a", 2, None)));
    assert_eq!(group.heartbeat(named(heartbeat("a", 2, Some(&[0])))), "3 null");
    assert_eq!(group.heartbeat(named(join("c", "t1"))), "error UNRELEASED_INSTANCE_ID");
    assert_eq!(group.heartbeat(named(heartbeat("a", -2, None))), "-2 null");
    group.records();
    assert_eq!(group.heartbeat(named(join("c", "t1"))), "3 [1-0]");
    assert_eq!(group.records(), "8T 7T 5T 5 7 8");
    assert_eq!(group.heartbeat(named(heartbeat("a", 3, None))), "error FENCED_INSTANCE_ID");
    assert_eq!(group.state(), "Reconciling 3/3");
    assert_eq!(group.heartbeat(heartbeat("b", 3, None)), "3 [1-1]");
    assert_eq!(group.state(), "Stable 3/3");
}

#[test]
fn a_regex_subscription_follows_created_and_deleted_topics() {
    let mut group = Group::new(&[(1, 2)], 0);
    let mut by_pattern = join("a", "");
    by_pattern.subscribed_topic_regex = Some("t[12]".into());
    assert_eq!(group.heartbeat(by_pattern), "2 [1-0 1-1]");
    assert_eq!(group.records(), "5 16 3 7 6 8");
    group.node.delete_topics(image(&[(1, 3), (2, 1), (12, 1)]));
    group.node.advance(1000);
    assert_eq!(group.heartbeat(heartbeat("a", 2, None)), "3 [1-0 1-1 1-2 2-0]");
    assert_eq!(group.records(), "16 3 7 6 8");
    group.node.delete_topics(image(&[(2, 1)]));
    group.node.advance(1000);
    // The member reports that it no longer owns the deleted topic, so it reconciles in one step.
    assert_eq!(group.heartbeat(heartbeat("a", 3, Some(&[]))), "4 [2-0]");
    let mut invalid = join("b", "");
    invalid.subscribed_topic_regex = Some("t[".into());
    assert_eq!(group.heartbeat(invalid), "error INVALID_REGULAR_EXPRESSION");
    let mut other = heartbeat("a", 4, Some(&[]));
    (other.subscribed_topic_names, other.subscribed_topic_regex) = (Some(vec![]), Some("".into()));
    group.records();
    assert_eq!(group.heartbeat(other), "5 []");
    assert_eq!(group.records(), "5 16T 3 7 6 8");
}

#[test]
fn a_group_survives_a_coordinator_reload() {
    let mut group = Group::new(&[(1, 4)], 0);
    group.heartbeat(join("a", "t1"));
    group.heartbeat(join("b", "t1"));
    group.heartbeat(heartbeat("a", 2, None));
    let before = group.describe();
    group.node.reload(false);
    assert_eq!(group.describe(), before);
    assert_eq!(group.heartbeat(heartbeat("a", 2, Some(&[0, 1]))), "3 null");
    assert_eq!(group.heartbeat(heartbeat("b", 3, None)), "3 [1-2 1-3]");
}

/// A classic-protocol consumer with the cooperative assignor, which reports its owned partitions.
#[derive(Default)]
struct Classic {
    id: ByteString,
    generation: i32,
    instance: Option<ByteString>,
}

fn with_instance(request: ConsumerGroupHeartbeatRequest) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest { instance_id: Some("i".into()), ..request }
}

fn blob(version: i16, message: &impl codec::Message) -> bytes::Bytes {
    let body = codec::encode_to_bytes(message, version).unwrap();
    [&version.to_be_bytes(), &*body].concat().into()
}

impl Classic {
    fn of_instance(instance: &str) -> Self {
        Self { instance: Some(instance.into()), ..Self::default() }
    }

    fn join(&self, owned: &[i32]) -> JoinGroupRequest {
        use ottla_protocol::messages::consumer_protocol_subscription::TopicPartition;
        let owned = TopicPartition { topic: "t1".into(), partitions: owned.to_vec() };
        let subscription = ConsumerProtocolSubscription {
            topics: vec!["t1".into()],
            owned_partitions: vec![owned],
            ..Default::default()
        };
        let metadata = blob(1, &subscription);
        JoinGroupRequest {
            group_id: "g".into(),
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 20_000,
            member_id: self.id.clone(),
            group_instance_id: self.instance.clone(),
            protocol_type: "consumer".into(),
            protocols: vec![JoinGroupRequestProtocol {
                name: "cooperative-sticky".into(),
                metadata,
                ..Default::default()
            }],
            ..Default::default()
        }
    }
}

impl Group {
    /// The type of each group that ListGroups returns.
    fn types(&mut self) -> Vec<String> {
        let command = GroupOperation::ListGroups { states: Vec::new(), types: Vec::new() };
        let GroupResponse::ListGroups(response) = self.node.query(command) else { panic!() };
        response.groups.iter().map(|group| group.group_type.to_string()).collect()
    }

    /// Makes a static member the only member of a classic group, with four partitions.
    fn start_classic(&mut self, instance: &str) -> Classic {
        let mut member = Classic::of_instance(instance);
        assert!(self.classic_join(&mut member, &[]).is_none());
        let GroupResponse::JoinGroup(joined) = self.node.advance(0).remove(0).1 else { panic!() };
        (member.id, member.generation) = (joined.member_id, joined.generation_id);
        assert_eq!(self.classic_sync(&member, &[0, 1, 2, 3]), "[0, 1, 2, 3]");
        member
    }

    fn classic_join(&mut self, member: &mut Classic, owned: &[i32]) -> Option<JoinGroupResponse> {
        let response = self.send(GroupOperation::JoinGroup(member.join(owned)), 9);
        let Some(GroupResponse::JoinGroup(response)) = response else { return None };
        member.id = response.member_id.clone();
        member.generation = response.generation_id;
        Some(response)
    }

    fn classic_sync(&mut self, member: &Classic, given: &[i32]) -> String {
        use ottla_protocol::messages::consumer_protocol_assignment::TopicPartition;
        let partition = TopicPartition { topic: "t1".into(), partitions: given.to_vec() };
        let assignment =
            ConsumerProtocolAssignment { assigned_partitions: vec![partition], user_data: None };
        let assignment = SyncGroupRequestAssignment {
            member_id: member.id.clone(),
            assignment: blob(1, &assignment),
            ..Default::default()
        };
        let request = SyncGroupRequest {
            group_id: "g".into(),
            generation_id: member.generation,
            member_id: member.id.clone(),
            protocol_type: Some("consumer".into()),
            protocol_name: Some("cooperative-sticky".into()),
            assignments: vec![assignment],
            ..Default::default()
        };
        let Some(GroupResponse::SyncGroup(response)) =
            self.send(GroupOperation::SyncGroup(request), 5)
        else {
            panic!()
        };
        if response.error_code != 0 {
            return format!("error {}", error(response.error_code).name());
        }
        let body = response.assignment.slice(2..);
        let assignment: ConsumerProtocolAssignment = codec::decode_prefix(body, 1).unwrap();
        let partitions = assignment.assigned_partitions.into_iter().flat_map(|t| t.partitions);
        format!("{:?}", partitions.collect::<Vec<_>>())
    }

    fn classic_heartbeat(&mut self, member: &Classic) -> ErrorCode {
        let request = HeartbeatRequest {
            group_id: "g".into(),
            generation_id: member.generation,
            member_id: member.id.clone(),
            ..Default::default()
        };
        let Some(GroupResponse::Heartbeat(response)) =
            self.send(GroupOperation::Heartbeat(request), 4)
        else {
            panic!()
        };
        error(response.error_code)
    }
}

/// Creates a stable classic group with one member.
fn classic_group() -> (Group, Classic) {
    let mut group = Group::new(&[(1, 4)], 0);
    let mut x = Classic::default();
    let response = group.classic_join(&mut x, &[]);
    assert_eq!(
        response.map(|response| response.error_code),
        Some(ErrorCode::MemberIdRequired.code())
    );
    assert!(group.classic_join(&mut x, &[]).is_none(), "the group waits for more members");
    let done = group.node.advance(0);
    let Some((_, GroupResponse::JoinGroup(response))) = done.into_iter().next() else { panic!() };
    x.generation = response.generation_id;
    assert_eq!(group.classic_sync(&x, &[0, 1, 2, 3]), "[0, 1, 2, 3]");
    (group, x)
}

#[test]
fn a_live_group_changes_its_protocol_and_back() {
    let (mut group, mut x) = classic_group();
    group.records();
    assert_eq!(group.heartbeat(join("y", "t1")), "2 []");
    // The classic group goes (2T), x becomes a consumer group member (5 3 7 6 8), and then y joins.
    assert_eq!(group.records(), "2T 5 3 7 6 8 5 3 7 7 6 8");
    let types: BTreeMap<ByteString, i8> =
        group.describe().members.into_iter().map(|m| (m.member_id, m.member_type)).collect();
    assert_eq!(types, BTreeMap::from([(x.id.clone(), 0), ("y".into(), 1)]));
    assert_eq!(group.classic_heartbeat(&x), ErrorCode::RebalanceInProgress);
    let joined = group.classic_join(&mut x, &[0, 1, 2, 3]).unwrap();
    assert_eq!((joined.error_code, joined.generation_id, &*joined.leader), (0, 1, ""));
    assert_eq!(group.classic_sync(&x, &[]), "[0, 1]");
    assert_eq!(
        group.classic_heartbeat(&x),
        ErrorCode::RebalanceInProgress,
        "it has to give partitions back"
    );
    assert_eq!(group.classic_join(&mut x, &[0, 1]).unwrap().generation_id, 2);
    assert_eq!(group.classic_sync(&x, &[]), "[0, 1]");
    assert_eq!(group.classic_heartbeat(&x), ErrorCode::None);
    assert_eq!(group.commit(&x.id, 2, 0), ErrorCode::None);
    assert_eq!(group.commit(&x.id, 1, 3), ErrorCode::IllegalGeneration);
    assert_eq!(group.heartbeat(heartbeat("y", 2, None)), "2 [1-2 1-3]");
    group.node.reload(false);
    assert_eq!(
        (group.classic_heartbeat(&x), group.state()),
        (ErrorCode::None, "Stable 2/2".into())
    );
    group.records();
    assert_eq!(group.heartbeat(heartbeat("y", -1, None)), "-1 null");
    // Both members (8T 7T 5T) and the consumer group (6T 4T 3T) go, and a classic group replaces them.
    assert_eq!(group.records(), "8T 7T 5T 8T 7T 5T 6T 4T 3T 2");
    assert_eq!(group.describe().error_code, ErrorCode::GroupIdNotFound.code());
    group.node.advance(0);
    assert_eq!(group.classic_heartbeat(&x), ErrorCode::RebalanceInProgress);
    let joined = group.classic_join(&mut x, &[0, 1]).unwrap();
    assert_eq!((joined.generation_id, &joined.leader), (3, &x.id));
    assert_eq!(group.classic_sync(&x, &[0, 1, 2, 3]), "[0, 1, 2, 3]");
    assert_eq!(group.classic_heartbeat(&x), ErrorCode::None);
    assert_eq!(group.commit(&x.id, 3, 3), ErrorCode::None);
}

#[test]
fn a_classic_member_must_rejoin_in_time_and_may_leave() {
    let (mut group, x) = classic_group();
    group.heartbeat(join("y", "t1"));
    assert_eq!(group.classic_heartbeat(&x), ErrorCode::RebalanceInProgress);
    for _ in 0..4 {
        group.node.advance(4_999);
        assert_eq!(
            group.classic_heartbeat(&x),
            ErrorCode::RebalanceInProgress,
            "alive, but it does not join again"
        );
    }
    group.node.advance(10);
    assert_eq!(group.classic_heartbeat(&x), ErrorCode::UnknownMemberId);
    assert_eq!(group.heartbeat(heartbeat("y", 2, None)), "3 [1-0 1-1 1-2 1-3]");
    let mut z = Classic::default();
    assert_eq!(
        group.classic_join(&mut z, &[]).unwrap().error_code,
        ErrorCode::MemberIdRequired.code()
    );
    assert_eq!(group.classic_join(&mut z, &[]).unwrap().error_code, 0);
    assert_eq!(group.classic_sync(&z, &[]), "[]");
    let identity = MemberIdentity { member_id: z.id.clone(), ..Default::default() };
    let request =
        LeaveGroupRequest { group_id: "g".into(), members: vec![identity], ..Default::default() };
    let Some(GroupResponse::LeaveGroup(response)) =
        group.send(GroupOperation::LeaveGroup(request), 5)
    else {
        panic!()
    };
    assert_eq!((response.error_code, response.members[0].error_code), (0, 0));
    assert_eq!(group.describe().members.len(), 1);
}

#[test]
fn an_empty_group_takes_the_type_of_its_next_member() {
    let mut group = Group::new(&[(1, 4)], 0);
    group.heartbeat(join("a", "t1"));
    assert_eq!(group.commit("a", 2, 0), ErrorCode::None);
    group.heartbeat(heartbeat("a", -1, None));
    group.records();
    let mut x = Classic::default();
    assert_eq!(
        group.classic_join(&mut x, &[]).unwrap().error_code,
        ErrorCode::MemberIdRequired.code()
    );
    assert_eq!(group.records(), "6T 4T 3T 2");
    group.node.reload(false);
    assert_eq!(group.heartbeat(join("a", "t1")), "2 [1-0 1-1 1-2 1-3]");
    assert_eq!(group.records(), "2T 5 3 7 6 8");
    assert!(group.node.shard.committed().next().is_some(), "offsets stay");
}

#[test]
fn a_subscription_change_revokes_a_deleted_topic_during_another_revocation() {
    let mut group = Group::new(&[(1, 2), (2, 1)], 0);
    group.heartbeat(join("a", "t1,t2"));
    group.heartbeat(join("b", "t1"));
    assert_eq!(group.heartbeat(heartbeat("a", 2, None)), "2 [1-0 2-0]");
    group.node.delete_topics(image(&[(1, 2)]));
    let mut request = heartbeat("a", 2, None);
    assert_eq!(group.heartbeat(request.clone()), "2 null");
    request.subscribed_topic_names = Some(vec!["t1".into()]);
    assert_eq!(group.heartbeat(request), "2 [1-0]");
}

#[test]
fn an_unchanged_target_assignment_is_not_rewritten() {
    let mut group = Group::new(&[(1, 1), (2, 1)], 0);
    group.heartbeat(join("a", "t1"));
    group.records();
    assert_eq!(group.heartbeat(join("b", "t2")), "3 [2-0]");
    assert_eq!(group.records(), "5 3 7 6 8", "only the new member has a record of type 7");
}

/// The expected hash is the one that a Kafka broker wrote for this topic.
#[test]
fn the_metadata_hash_equals_kafkas() {
    let topic_id = Uuid::from_u128(0x2270_c23f_248d_4ecb_b823_2c9f_5843_33b6);
    let mut image = Image::default();
    let record = TopicRecord { name: "ta".into(), topic_id, ..Default::default() };
    image.replay(&MetadataRecord::Topic(record)).unwrap();
    for partition_id in 0..4 {
        let record = PartitionRecord { partition_id, topic_id, ..Default::default() };
        image.replay(&MetadataRecord::Partition(record)).unwrap();
    }
    let mut group = Group::new(&[], 0);
    group.node.delete_topics(image);
    group.heartbeat(join("a", "ta"));
    let Entry::Record(_, record) = group.node.log[1].clone() else { panic!() };
    let value = GroupRecordValue::decode(key_type(&record.key).unwrap(), record.value.unwrap());
    let Ok((GroupRecordValue::ConsumerGroupMetadata(value), _)) = value else { panic!() };
    assert_eq!(value.metadata_hash, -9_036_989_285_835_150_164);
}

#[test]
fn a_classic_heartbeat_gets_not_coordinator_if_the_members_removal_is_never_committed() {
    let (mut group, x) = classic_group();
    group.node.advance(10_000);
    assert_eq!(group.classic_heartbeat(&x), ErrorCode::UnknownMemberId);
    let request = HeartbeatRequest { group_id: "g".into(), member_id: x.id, ..Default::default() };
    let mut response = group.node.query(GroupOperation::Heartbeat(request));
    GroupCoordinatorShard::fail_uncommitted(&mut response, ErrorCode::NotLeaderOrFollower);
    let GroupResponse::Heartbeat(response) = response else { panic!() };
    assert_eq!(response.error_code, ErrorCode::NotCoordinator.code());
}

#[test]
fn an_assignment_is_repeated_after_a_lost_response() {
    let mut group = Group::new(&[(1, 2)], 0);
    group.heartbeat(join("a", "t1"));
    group.heartbeat(join("b", "t1"));
    for _ in 0..2 {
        assert_eq!(group.heartbeat(heartbeat("a", 2, Some(&[0, 1]))), "2 [1-0]", "a revocation");
    }
    assert_eq!(group.heartbeat(heartbeat("a", 2, Some(&[0]))), "3 null");
    for _ in 0..2 {
        assert_eq!(group.heartbeat(heartbeat("b", 3, Some(&[]))), "3 [1-1]", "the same epoch");
    }
    group.heartbeat(heartbeat("b", -1, None));
    for _ in 0..2 {
        assert_eq!(group.heartbeat(heartbeat("a", 3, Some(&[0]))), "4 [1-0 1-1]", "a new epoch");
    }
    assert_eq!(group.heartbeat(heartbeat("a", 4, Some(&[1, 0]))), "4 null");
}
