//! The released shards, commands and configurations work through their successors.

use ottla_coordinator::{
    AddPartitions, Command, GroupAction, GroupConfig, GroupShard, Machine, Response, ShareKey,
    ShareStateAction, ShareStateAsk, ShareStateCommand, ShareStateConfig, ShareStateShard,
    TopicPartition, TransactionConfig, TransactionShard, TxnAction, TxnCommand, TxnResponse,
};
use ottla_protocol::ids::{Offset, ProducerEpoch, ProducerId};
use ottla_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use ottla_protocol::messages::{
    EndTxnRequest, InitProducerIdRequest, JoinGroupRequest, ShareGroupHeartbeatRequest,
};
use ottla_protocol::{ErrorCode, Uuid};

use crate::consumers::image;
use crate::node::Node;

fn call<M: Machine>(node: &mut Node<M>, command: M::Command) -> M::Response {
    node.handle(command, 4).1.remove(0).1
}

fn key(partition: i32) -> ShareKey {
    ShareKey { group: "g".into(), topic_id: Uuid::from_u128(1), partition }
}

#[test]
fn a_released_group_shard_rolls_back_a_failed_append() {
    let mut node =
        Node::<GroupShard>::new(GroupConfig { session_timeout_ms_min: 10, ..Default::default() });
    let join = Command::JoinGroup(JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms: 10,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".into(), ..Default::default() }],
        ..Default::default()
    });
    node.fail_next_append();
    call(&mut node, join.clone());
    assert_eq!(node.shard.summaries().count(), 0);
    let Response::JoinGroup(response) = call(&mut node, join) else { panic!() };
    assert_eq!(response.error_code, ErrorCode::MemberIdRequired.code());
    node.reload(false);
    assert_eq!(node.shard.summaries().count(), 1);
}

#[test]
fn a_partition_in_both_lists_of_change_share_group_is_initialized_again() {
    let mut node = Node::<GroupShard>::new(GroupConfig::default());
    node.delete_topics(image(&[(1, 3)]));
    for (begun, ended) in
        [(vec![key(0), key(1), key(2)], vec![]), (vec![key(0), key(1)], vec![key(1), key(2)])]
    {
        let command = Command::ChangeShareGroup { group: "g".into(), begun, ended };
        assert_eq!(call(&mut node, command), Response::ShareBegun(ErrorCode::None));
    }
    let Response::ShareGroup(Ok(state)) = call(&mut node, Command::LookAtShareGroup("g".into()))
    else {
        panic!()
    };
    assert_eq!(state.partitions, [key(0), key(1)]);
    node.advance(5_000);
    let [GroupAction::BeginShare { key: begun, .. }] = &node.actions[..] else {
        panic!("{:?}", node.actions)
    };
    assert_eq!(*begun, key(1));
}

#[test]
fn a_released_group_shard_uses_its_nested_settings() {
    let mut config = GroupConfig::default();
    config.share.heartbeat_interval.default = 7_000;
    let request = ShareGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        subscribed_topic_names: Some(vec!["t1".into()]),
        ..Default::default()
    };
    let mut node = Node::<GroupShard>::new(config);
    node.delete_topics(image(&[(1, 1)]));
    let response = call(&mut node, Command::ShareGroupHeartbeat(request.into()));
    let Response::ShareGroupHeartbeat(response) = response else { panic!() };
    assert_eq!(response.heartbeat_interval_ms, 7_000);
}

#[test]
fn renamed_commands_fail_with_their_released_responses() {
    let error = ErrorCode::NotCoordinator;
    for (command, expected) in [
        (Command::DescribeConsumerGroups(vec![]), Response::DescribeConsumerGroups(vec![])),
        (Command::DescribeShareGroups(vec![]), Response::DescribeShareGroups(vec![])),
        (Command::DescribeStreamsGroups(vec![]), Response::DescribeStreamsGroups(vec![])),
        (Command::ShareBegun(key(0)), Response::ShareBegun(error)),
        (Command::UninitializeShareGroup("g".into()), Response::ShareGroup(Err(error))),
    ] {
        assert_eq!(command.refuse(error).for_version(0), expected, "{command:?}");
    }
    let mut response = Response::ShareBegun(ErrorCode::None);
    response.fail(error);
    assert_eq!(response, Response::ShareBegun(error));
}

#[test]
fn a_released_transaction_shard_commits_a_transaction() {
    let config = TransactionConfig { timeout_ms_max: 2_000_000, ..Default::default() };
    let mut node = Node::<TransactionShard>::new(config);
    let request = InitProducerIdRequest {
        transactional_id: Some("t".into()),
        transaction_timeout_ms: 2_000_000,
        ..Default::default()
    };
    let init = |spare| TxnCommand::InitProducerId { request: request.clone(), spare };
    assert_eq!(call(&mut node, init(None)), TxnResponse::NeedProducerId);
    call(&mut node, init(Some(ProducerId(7))));
    let partitions = vec![TopicPartition { topic: "t1".into(), partition: 0 }];
    let add = AddPartitions {
        transactional_id: "t".into(),
        producer_id: ProducerId(7),
        producer_epoch: ProducerEpoch(0),
        partitions: partitions.clone(),
    };
    let added = call(&mut node, TxnCommand::AddPartitions { add, batched: false });
    assert_eq!(added, TxnResponse::AddPartitions(ErrorCode::None));
    let request = EndTxnRequest {
        transactional_id: "t".into(),
        producer_id: 7,
        producer_epoch: 0,
        committed: true,
        ..Default::default()
    };
    call(&mut node, TxnCommand::EndTxn { request, spare: None });
    let TxnAction::WriteMarkers(markers) = node.actions.remove(0);
    assert_eq!((markers.commit, markers.partitions), (true, partitions));
    assert_eq!(node.shard.ids_by_state(), [("PrepareCommit", 1)].into());
}

#[test]
fn a_released_share_shard_stores_and_prunes_state() {
    let mut node = Node::<ShareStateShard>::new(ShareStateConfig { updates_per_snapshot: 0 });
    let mut submit = |ask| call(&mut node, ShareStateCommand { key: key(0), ask });
    submit(ShareStateAsk::Initialize { state_epoch: 2, start_offset: 10 });
    submit(ShareStateAsk::Read { leader_epoch: 3 });
    let state = submit(ShareStateAsk::Summarize);
    assert_eq!((state.state_epoch, state.leader_epoch, state.start_offset), (2, 3, 10));
    node.advance(600_000);
    assert_eq!(node.actions, [ShareStateAction::Trim(Offset(1))]);
}
