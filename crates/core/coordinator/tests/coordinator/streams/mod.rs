//! Streams group tests (KIP-1071): heartbeat sequences with Kafka's responses.

mod assignor;
mod copartitioning;
mod lost_responses;
mod members;

use ottla_coordinator::{GroupCoordinatorConfig, GroupOperation, GroupResponse};
use ottla_metadata::Image;
use ottla_protocol::messages::create_topics_request::CreatableTopic;
use ottla_protocol::messages::streams_group_heartbeat_request::{
    Subtopology, TaskIds, TopicInfo, Topology,
};
use ottla_protocol::messages::{
    PartitionRecord, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, TopicRecord,
};
use ottla_protocol::{ByteString, MetadataRecord, Uuid};

use crate::node::GroupNode;

struct Group {
    node: GroupNode,
    to_create: Vec<CreatableTopic>,
}

pub(crate) fn image(topics: &[(&str, i32)]) -> Image {
    let mut image = Image::default();
    for (id, (name, partitions)) in (1..).zip(topics) {
        let topic_id = Uuid::from_u128(id);
        let record = TopicRecord { name: (*name).into(), topic_id, ..Default::default() };
        image.replay(&MetadataRecord::Topic(record)).unwrap();
        for partition_id in 0..*partitions {
            let record = PartitionRecord { partition_id, topic_id, ..Default::default() };
            image.replay(&MetadataRecord::Partition(record)).unwrap();
        }
    }
    image
}

/// A topology that repartitions the topic `in` and aggregates it in a state store.
fn topology() -> Topology {
    let info = |name: &str| TopicInfo { name: name.into(), ..Default::default() };
    let first = Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec!["in".into()],
        repartition_sink_topics: vec!["a-repartition".into()],
        ..Default::default()
    };
    let second = Subtopology {
        subtopology_id: "1".into(),
        repartition_source_topics: vec![info("a-repartition")],
        state_changelog_topics: vec![info("a-changelog")],
        ..Default::default()
    };
    Topology { epoch: 0, subtopologies: vec![first, second], ..Default::default() }
}

pub(crate) fn join(member: &str) -> StreamsGroupHeartbeatRequest {
    StreamsGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: member.into(),
        process_id: Some(ByteString::from(format!("process-{member}"))),
        rebalance_timeout_ms: 60_000,
        topology: Some(topology()),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        endpoint_information_epoch: -1,
        ..Default::default()
    }
}

/// Builds a regular heartbeat. `owned` lists active tasks in the form `0_1`.
pub(crate) fn heartbeat(
    member: &str,
    epoch: i32,
    owned: Option<&str>,
) -> StreamsGroupHeartbeatRequest {
    let active = owned.map(|owned| {
        let tasks = owned.split_whitespace().map(|task| {
            let (id, partition) = task.split_once('_').unwrap();
            let partitions = vec![partition.parse().unwrap()];
            TaskIds { subtopology_id: id.into(), partitions, ..Default::default() }
        });
        tasks.collect::<Vec<_>>()
    });
    StreamsGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: member.into(),
        member_epoch: epoch,
        standby_tasks: active.as_ref().map(|_| Vec::new()),
        warmup_tasks: active.as_ref().map(|_| Vec::new()),
        active_tasks: active,
        ..Default::default()
    }
}

impl Group {
    fn new(topics: &[(&str, i32)], interval: i32) -> Self {
        let mut config = GroupCoordinatorConfig::default();
        config.streams.assignment_interval.default = interval;
        let mut group = Self { node: GroupNode::new(config), to_create: Vec::new() };
        group.topics(topics);
        group
    }

    fn topics(&mut self, topics: &[(&str, i32)]) {
        self.node.delete_topics(image(topics));
        self.node.advance(0);
    }

    fn send(&mut self, request: StreamsGroupHeartbeatRequest) -> StreamsGroupHeartbeatResponse {
        let command = GroupOperation::StreamsGroupHeartbeat(Box::new(request));
        let (_, mut done) = self.node.handle(command, 1);
        let GroupResponse::StreamsGroupHeartbeat(response, to_create) = done.remove(0).1 else {
            panic!()
        };
        self.to_create = to_create;
        response
    }

    /// Sends a heartbeat, and formats the response as its epoch, active tasks and status, or its
    /// error.
    fn heartbeat(&mut self, request: StreamsGroupHeartbeatRequest) -> String {
        let response = self.send(request);
        if response.error_code != 0 {
            return format!("error {}", response.error_code);
        }
        let tasks = response.active_tasks.map(|tasks| {
            let all = tasks.into_iter().flat_map(|task| {
                let id = task.subtopology_id;
                task.partitions.into_iter().map(move |partition| format!("{id}_{partition}"))
            });
            format!("[{}]", all.collect::<Vec<_>>().join(" "))
        });
        let status: Vec<String> =
            response.status.unwrap().iter().map(|status| status.status_code.to_string()).collect();
        let tasks = tasks.unwrap_or_else(|| "null".to_owned());
        format!("{} {tasks} ({})", response.member_epoch, status.join(" "))
    }

    fn state(&mut self) -> String {
        let command = GroupOperation::StreamsGroupDescribe(vec!["g".into()]);
        let GroupResponse::StreamsGroupDescribe(groups) = self.node.query(command) else {
            panic!()
        };
        let group = &groups[0];
        format!("{} {}/{}", group.group_state, group.group_epoch, group.assignment_epoch)
    }
}

#[test]
fn two_instances_share_the_tasks_of_an_application() {
    let mut group = Group::new(&[("in", 2)], 0);
    assert_eq!(group.heartbeat(join("a")), "1 [] (5 3)");
    let created: Vec<(&str, i32)> =
        group.to_create.iter().map(|topic| (&*topic.name, topic.num_partitions)).collect();
    assert_eq!(created, [("a-repartition", 2), ("a-changelog", 2)]);
    assert_eq!(group.state(), "NotReady 2/1");
    group.topics(&[("in", 2), ("a-repartition", 2), ("a-changelog", 2)]);
    assert_eq!(group.heartbeat(heartbeat("a", 1, Some(""))), "1 null (5)");
    group.node.advance(3_000);
    let all = "0_0 0_1 1_0 1_1";
    assert_eq!(group.heartbeat(heartbeat("a", 1, None)), format!("3 [{all}] ()"));
    assert_eq!(group.heartbeat(heartbeat("a", 3, Some(all))), "3 null ()");
    assert_eq!(group.heartbeat(join("b")), "4 [] ()");
    assert_eq!(group.heartbeat(heartbeat("a", 3, None)), "3 [0_0 1_0] ()");
    assert_eq!(group.heartbeat(heartbeat("b", 4, None)), "4 null ()");
    assert_eq!(group.heartbeat(heartbeat("a", 3, Some("0_0 1_0"))), "4 null ()");
    assert_eq!(group.heartbeat(heartbeat("b", 4, None)), "4 [0_1 1_1] ()");
    assert_eq!(group.state(), "Stable 4/4");
    group.node.reload(false);
    assert_eq!(group.state(), "Stable 4/4");
    assert_eq!(group.heartbeat(heartbeat("b", -1, None)), "-1 null ()");
    assert_eq!(group.heartbeat(heartbeat("a", 4, None)), format!("5 [{all}] ()"));
    assert_eq!(group.heartbeat(heartbeat("a", -1, None)), "-1 null ()");
    assert_eq!(group.state(), "Empty 6/6");
}

#[test]
fn invalid_heartbeats_and_mismatched_topics_are_reported() {
    let mut group = Group::new(&[("other", 2)], 0);
    assert_eq!(group.heartbeat(join("a")), "1 [] (5 1)");
    assert_eq!(group.heartbeat(heartbeat("a", 7, None)), "error 110");
    assert_eq!(group.heartbeat(heartbeat("b", 1, None)), "error 25");
    let mut changed = join("b");
    changed.topology.as_mut().unwrap().subtopologies.remove(1);
    assert_eq!(group.heartbeat(changed), "error 42");
    assert_eq!(group.heartbeat(heartbeat("a", 1, Some("9_0"))), "error 42");
    group.topics(&[("in", 2), ("a-repartition", 3), ("a-changelog", 2)]);
    let response = group.send(heartbeat("a", 1, None));
    let status = &response.status.unwrap()[1];
    let detail = "Existing internal topic a-repartition has 3 partitions instead of 2.";
    assert_eq!((status.status_code, &*status.status_detail), (2, detail));
    let mut ends = heartbeat("a", 1, None);
    ends.shutdown_application = true;
    assert_eq!(group.heartbeat(ends), "1 null (4 5 2)");
    assert_eq!(group.heartbeat(heartbeat("a", 1, None)), "1 null (4 5 2)");
}

#[test]
fn the_state_filter_accepts_both_spellings_of_not_ready() {
    let mut group = Group::new(&[], 0);
    group.send(join("a"));
    for (state, count) in [("NotReady", 1), ("not_ready", 1), ("NOT_READY", 1), ("stable", 0)] {
        let command = GroupOperation::ListGroups { states: vec![state.into()], types: Vec::new() };
        let GroupResponse::ListGroups(response) = group.node.query(command) else { panic!() };
        assert_eq!(response.groups.len(), count, "{state}");
    }
}
