//! An admin client that inspects coordinators and changes configurations and partition counts while nodes
//! fail. It only exercises those code paths; the other clients check that their guarantees still hold.

use bytes::Bytes;
use ottla_protocol::codec::ApiRequest;
use ottla_protocol::messages as m;
use ottla_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use ottla_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use ottla_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};

use crate::clients::groups::member::Protocol;
use crate::clients::{Client, Connections, Context};
use crate::model::{ANY, GROUPS, RECREATED, TOPIC, TRANSACTIONS};
use crate::time::SECOND;

const TOPIC_RESOURCE: i8 = 2;
const BROKER_RESOURCE: i8 = 4;

#[derive(Default)]
pub(crate) struct OperationsAdmin {
    connections: Connections,
    is_waiting: bool,
}

impl OperationsAdmin {
    fn send<R: ApiRequest>(&mut self, cx: &mut Context<'_>, request: &R) {
        self.connections.send(cx, *R::VERSIONS.start(), request);
        self.is_waiting = true;
    }

    fn inspect_groups(&mut self, cx: &mut Context<'_>) {
        self.connections.to(cx.model.leaders.coordinator(GROUPS));
        let protocols = [Protocol::Consumer, Protocol::Share, Protocol::Streams];
        let group_ids = protocols.map(|protocol| protocol.group().into()).to_vec();
        match cx.rng.below(5) {
            0 => self.send(cx, &m::ListGroupsRequest::default()),
            1 => {
                self.send(cx, &m::ConsumerGroupDescribeRequest { group_ids, ..Default::default() })
            }
            2 => self.send(cx, &m::ShareGroupDescribeRequest { group_ids, ..Default::default() }),
            3 => self.send(cx, &m::StreamsGroupDescribeRequest { group_ids, ..Default::default() }),
            _ => {
                let group_id = Protocol::Share.group().into();
                let groups = vec![DescribeShareGroupOffsetsRequestGroup {
                    group_id,
                    topics: None,
                    ..Default::default()
                }];
                self.send(
                    cx,
                    &m::DescribeShareGroupOffsetsRequest { groups, ..Default::default() },
                );
            }
        }
    }

    fn inspect_transactions(&mut self, cx: &mut Context<'_>) {
        self.connections.to(cx.model.leaders.coordinator(TRANSACTIONS));
        if cx.rng.chance(1, 2) {
            return self.send(cx, &m::ListTransactionsRequest::default());
        }
        let transactional_ids =
            cx.model.transactions.owners().into_iter().map(Into::into).collect();
        self.send(cx, &m::DescribeTransactionsRequest { transactional_ids, ..Default::default() });
    }

    fn describe_quorum(&mut self, cx: &mut Context<'_>) {
        let partitions = vec![PartitionData::default()];
        let topics = vec![TopicData {
            topic_name: "__cluster_metadata".into(),
            partitions,
            ..Default::default()
        }];
        self.send(cx, &m::DescribeQuorumRequest { topics, ..Default::default() });
    }

    fn add_partitions(&mut self, cx: &mut Context<'_>) {
        let topics = vec![CreatePartitionsTopic {
            name: RECREATED.into(),
            count: 3,
            assignments: None,
            ..Default::default()
        }];
        self.send(
            cx,
            &m::CreatePartitionsRequest { topics, timeout_ms: 2000, ..Default::default() },
        );
    }

    /// Changes `num.replica.fetchers`. The broker rejects a value that is over twice or under half the current one.
    fn resize_fetchers(&mut self, cx: &mut Context<'_>) {
        let configs = vec![AlterableConfig {
            name: "num.replica.fetchers".into(),
            value: Some(cx.rng.between(1, 4).to_string().into()),
            ..Default::default()
        }];
        let resources = vec![AlterConfigsResource {
            resource_type: BROKER_RESOURCE,
            configs,
            ..Default::default()
        }];
        self.send(cx, &m::IncrementalAlterConfigsRequest { resources, ..Default::default() });
    }

    /// Sets or deletes a replication throttle.
    fn throttle(&mut self, cx: &mut Context<'_>) {
        let side = *cx.rng.pick(&["leader", "follower"]);
        let config_operation = i8::from(cx.rng.chance(1, 3));
        let resource = |resource_type, name: &str, key: &str, value: &str| AlterConfigsResource {
            resource_type,
            resource_name: name.into(),
            configs: vec![AlterableConfig {
                name: format!("{side}.replication.throttled.{key}").into(),
                config_operation,
                value: Some(value.into()),
                ..Default::default()
            }],
            ..Default::default()
        };
        let resources = vec![
            resource(TOPIC_RESOURCE, TOPIC, "replicas", "*"),
            resource(
                BROKER_RESOURCE,
                "",
                "rate",
                &cx.load.map_or(100_000, |load| load.bandwidth).to_string(),
            ),
        ];
        self.send(cx, &m::IncrementalAlterConfigsRequest { resources, ..Default::default() });
    }
}

impl Client for OperationsAdmin {
    fn on_timer(&mut self, cx: &mut Context<'_>) {
        self.connections.to(ANY);
        match cx.rng.below(8) {
            _ if cx.model.is_settling => return,
            _ if self.is_waiting => {}
            0 => self.inspect_transactions(cx),
            1 => self.describe_quorum(cx),
            2 => self.add_partitions(cx),
            3 => self.throttle(cx),
            4 => self.send(cx, &m::ListPartitionReassignmentsRequest::default()),
            5 => self.resize_fetchers(cx),
            _ => self.inspect_groups(cx),
        }
        cx.set_timer(SECOND / 10, SECOND);
    }

    fn on_response(&mut self, _cx: &mut Context<'_>, _correlation: i32, _frame: Bytes) {
        self.is_waiting = false;
    }

    fn on_disconnect(&mut self, cx: &mut Context<'_>) {
        self.connections.lost(cx);
        self.is_waiting = false;
    }

    fn name(&self) -> String {
        "operator".to_owned()
    }
}
