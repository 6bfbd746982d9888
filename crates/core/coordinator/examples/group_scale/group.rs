//! A shard without a log, and the members of one group of any type, who follow their protocol.

use std::sync::Arc;

use ottla_coordinator::{
    CommandContext, GroupCoordinatorAction, GroupCoordinatorConfig, GroupCoordinatorShard,
    GroupOperation, GroupResponse, Machine, Output, Ticket,
};
use ottla_metadata::Image;
use ottla_protocol::ids::{LeaderEpoch, Monotonic, Now, Offset, ProducerId, Timestamp};
use ottla_protocol::messages as m;
use ottla_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use ottla_protocol::messages::streams_group_heartbeat_request::{
    Subtopology, TaskIds, TopicInfo, Topology,
};
use ottla_protocol::{ByteString, Uuid};

/// Every group reads this many topics.
pub(crate) const TOPICS: usize = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Classic,
    Consumer,
    /// A consumer group whose members subscribe to different subsets of the topics.
    MixedConsumer,
    Share,
    Streams,
}

pub(crate) struct Group {
    pub(crate) id: ByteString,
    kind: Kind,
    shard: GroupCoordinatorShard,
    now: Now,
    members: Vec<Member>,
    /// The responses that no member has read yet. A ticket is the member's index.
    responses: Vec<(Ticket, GroupResponse)>,
    records: i64,
    commands: u128,
}

#[derive(Default)]
struct Member {
    id: ByteString,
    epoch: i32,
    partitions: Vec<TopicPartitions>,
    active: Vec<TaskIds>,
    standby: Vec<TaskIds>,
}

impl Group {
    pub(crate) fn new(kind: Kind, partitions: usize) -> Self {
        let mut config = GroupCoordinatorConfig::default();
        (config.share.size_max, config.streams.standbys.default) = (usize::MAX, 1);
        let mut image = Image::default();
        for number in 0..2 * TOPICS {
            let topic_id = Uuid::from_u128(1 + number as u128);
            image
                .replay(&m::TopicRecord { name: topic(number), topic_id, ..<_>::default() }.into())
                .unwrap();
            for partition_id in 0..(partitions / TOPICS) as i32 {
                image
                    .replay(&m::PartitionRecord { partition_id, topic_id, ..<_>::default() }.into())
                    .unwrap();
            }
        }
        let now = Now { monotonic: Monotonic(0), wall: Timestamp(1_700_000_000_000) };
        let mut shard = GroupCoordinatorShard::new(config);
        shard.set_image(&Arc::new(image));
        drop(shard.loaded(LeaderEpoch(0), now));
        let (members, responses) = <_>::default();
        Self { id: "group".into(), kind, shard, now, members, responses, records: 0, commands: 0 }
    }

    /// Adds or removes members, and runs the rebalance until a round of heartbeats changes nothing.
    pub(crate) fn resize(&mut self, size: usize) {
        for index in (size..self.members.len()).rev() {
            self.members[index].epoch = -1;
            self.heartbeat(index);
        }
        self.members.resize_with(size, Member::default);
        if self.kind == Kind::Classic {
            return self.rebalance_classic();
        }
        loop {
            let before = self.records;
            (0..size).rev().for_each(|index| self.heartbeat(index));
            self.advance(5_000);
            if self.records == before {
                return;
            }
        }
    }

    /// Lets the sessions of all members expire.
    pub(crate) fn expire(&mut self) {
        self.members.clear();
        self.advance(60_000);
    }

    fn advance(&mut self, millis: i64) {
        let wall = Timestamp(self.now.wall.0 + millis);
        self.now = Now { monotonic: self.now.monotonic.plus_millis(millis), wall };
        while self.shard.next_deadline().is_some_and(|at| at <= self.now.monotonic) {
            let output = self.shard.tick(self.now);
            self.apply(output);
        }
    }

    pub(crate) fn call(&mut self, command: GroupOperation) -> GroupResponse {
        self.send(0, command);
        self.responses.pop().unwrap().1
    }

    fn send(&mut self, member: usize, command: GroupOperation) {
        self.commands += 1;
        let (client_id, client_host, principal) = <_>::default();
        let ctx = CommandContext {
            now: self.now,
            client_id,
            client_host,
            principal,
            api_version: 2,
            random: self.commands,
        };
        let output = self.shard.handle(Ticket(member as u64), command, &ctx);
        self.apply(output);
    }

    fn apply(&mut self, output: Output<GroupCoordinatorShard>) {
        for record in &output.records {
            self.shard.replay(record, Offset(self.records), ProducerId::NONE).unwrap();
            self.records += 1;
        }
        self.responses.extend(output.completions);
        for action in output.actions {
            if let GroupCoordinatorAction::InitializeShareGroupState { key, .. } = action {
                self.call(GroupOperation::ShareGroupStateInitialized(key));
            }
        }
    }

    fn rebalance_classic(&mut self) {
        use m::join_group_request::JoinGroupRequestProtocol;
        for index in (0..self.members.len()).rev() {
            let request = m::JoinGroupRequest {
                group_id: self.id.clone(),
                member_id: self.members[index].id.clone(),
                session_timeout_ms: 45_000,
                rebalance_timeout_ms: 45_000,
                protocol_type: "consumer".into(),
                protocols: vec![JoinGroupRequestProtocol {
                    name: "range".into(),
                    ..<_>::default()
                }],
                ..<_>::default()
            };
            self.send(index, GroupOperation::JoinGroup(request));
        }
        while self.responses.len() < self.members.len() {
            self.advance(3_000);
        }
        for (Ticket(index), response) in std::mem::take(&mut self.responses) {
            let GroupResponse::JoinGroup(joined) = response else { panic!("{response:?}") };
            self.members[index as usize].id = joined.member_id.clone();
            let assignments = joined.members.into_iter().map(|member| {
                m::sync_group_request::SyncGroupRequestAssignment {
                    member_id: member.member_id,
                    assignment: vec![0; 40].into(),
                    ..<_>::default()
                }
            });
            let request = m::SyncGroupRequest {
                group_id: self.id.clone(),
                generation_id: joined.generation_id,
                member_id: joined.member_id,
                assignments: assignments.collect(),
                ..<_>::default()
            };
            self.send(index as usize, GroupOperation::SyncGroup(request));
        }
        let is_synced = |(_, response): &(Ticket, GroupResponse)| match response {
            GroupResponse::SyncGroup(synced) => synced.error_code == 0,
            _ => false,
        };
        assert_eq!(self.responses.drain(..).filter(is_synced).count(), self.members.len());
    }

    fn heartbeat(&mut self, index: usize) {
        if self.members[index].id.is_empty() {
            self.members[index].id = format!("member-{}", self.commands).into();
        }
        let response = self.call(self.request(index));
        let member = &mut self.members[index];
        let error;
        (error, member.epoch) = match response {
            GroupResponse::LeaveGroup(response) => (response.error_code, -1),
            GroupResponse::ShareGroupHeartbeat(response) => {
                (response.error_code, response.member_epoch)
            }
            GroupResponse::ConsumerGroupHeartbeat(response) => {
                if let Some(assignment) = response.assignment {
                    let topics =
                        assignment.topic_partitions.into_iter().map(|topic| TopicPartitions {
                            topic_id: topic.topic_id,
                            partitions: topic.partitions,
                            ..<_>::default()
                        });
                    member.partitions = topics.collect();
                }
                (response.error_code, response.member_epoch)
            }
            GroupResponse::StreamsGroupHeartbeat(response, _) => {
                for (owned, assigned) in [
                    (&mut member.active, response.active_tasks),
                    (&mut member.standby, response.standby_tasks),
                ] {
                    let Some(assigned) = assigned else { continue };
                    let tasks = assigned.into_iter().map(|tasks| TaskIds {
                        subtopology_id: tasks.subtopology_id,
                        partitions: tasks.partitions,
                        ..<_>::default()
                    });
                    *owned = tasks.collect();
                }
                (response.error_code, response.member_epoch)
            }
            other => panic!("{other:?}"),
        };
        assert_eq!(error, 0);
    }

    fn request(&self, index: usize) -> GroupOperation {
        let member = &self.members[index];
        let (group_id, member_id, member_epoch) =
            (self.id.clone(), member.id.clone(), member.epoch);
        let joins = member_epoch == 0;
        let rebalance_timeout_ms = if joins { 45_000 } else { -1 };
        let subscribes = |bit: &usize| {
            self.kind != Kind::MixedConsumer || (1 + index * 389 % 1023) >> bit & 1 == 1
        };
        let subscribed_topic_names =
            joins.then(|| (0..TOPICS).filter(subscribes).map(topic).collect());
        match self.kind {
            Kind::Classic => GroupOperation::LeaveGroup(m::LeaveGroupRequest {
                group_id,
                member_id,
                ..<_>::default()
            }),
            Kind::Consumer | Kind::MixedConsumer => {
                let request = m::ConsumerGroupHeartbeatRequest {
                    group_id,
                    member_id,
                    member_epoch,
                    rebalance_timeout_ms,
                    subscribed_topic_names,
                    topic_partitions: Some(member.partitions.clone()),
                    ..<_>::default()
                };
                GroupOperation::ConsumerGroupHeartbeat {
                    request: request.into(),
                    filter: <_>::default(),
                }
            }
            Kind::Share => {
                GroupOperation::ShareGroupHeartbeat(Box::new(m::ShareGroupHeartbeatRequest {
                    group_id,
                    member_id,
                    member_epoch,
                    subscribed_topic_names,
                    ..<_>::default()
                }))
            }
            Kind::Streams => {
                GroupOperation::StreamsGroupHeartbeat(Box::new(m::StreamsGroupHeartbeatRequest {
                    group_id,
                    member_id,
                    member_epoch,
                    rebalance_timeout_ms,
                    process_id: joins.then(|| format!("process-{}", index / 4).into()),
                    topology: joins.then(topology),
                    active_tasks: Some(member.active.clone()),
                    standby_tasks: Some(member.standby.clone()),
                    warmup_tasks: Some(Vec::new()),
                    ..<_>::default()
                }))
            }
        }
    }
}

pub(crate) fn topic(number: usize) -> ByteString {
    format!("topic-{number}").into()
}

/// One stateful subtopology per topic.
fn topology() -> Topology {
    let subtopology = |number: usize| Subtopology {
        subtopology_id: number.to_string().into(),
        source_topics: vec![topic(number)],
        state_changelog_topics: vec![TopicInfo { name: topic(TOPICS + number), ..<_>::default() }],
        ..<_>::default()
    };
    Topology { subtopologies: (0..TOPICS).map(subtopology).collect(), ..<_>::default() }
}
