//! The validation of members in OffsetCommit, TxnOffsetCommit and OffsetFetch.

use ottla_coordinator::{GroupOperation, GroupResponse, Machine};
use ottla_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::offset_delete_request::OffsetDeleteRequestTopic;
use ottla_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use ottla_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use ottla_protocol::messages::{OffsetCommitRequest, OffsetDeleteRequest, TxnOffsetCommitRequest};
use ottla_protocol::{ErrorCode, Uuid};

use super::{Classic, Group, classic_group, heartbeat, join};
use crate::streams;

/// A consumer group and a streams group, each with member `a`.
fn both_types() -> [Group; 2] {
    let mut groups = [(); 2].map(|()| Group::new(&[(1, 2)], 0));
    groups[0].heartbeat(join("a", "t1"));
    groups[1].send(GroupOperation::StreamsGroupHeartbeat(Box::new(streams::join("a"))), 1);
    groups
}

/// Commits partitions 0 and 1 in a transaction, and returns their error codes.
fn txn_commit(group: &mut Group, epoch: i32, member: &str, version: i16) -> Vec<i16> {
    let partition =
        |partition_index| TxnOffsetCommitRequestPartition { partition_index, ..Default::default() };
    let (name, topic_id, partitions) =
        ("t1".into(), Uuid::from_u128(1), [0, 1].map(partition).into());
    let request = TxnOffsetCommitRequest {
        group_id: "g".into(),
        generation_id_or_member_epoch: epoch,
        member_id: member.into(),
        topics: vec![TxnOffsetCommitRequestTopic {
            name,
            topic_id,
            partitions,
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = group.send(GroupOperation::TxnOffsetCommit(request), version);
    let Some(GroupResponse::TxnOffsetCommit(response)) = response else { panic!() };
    response.topics[0].partitions.iter().map(|partition| partition.error_code).collect()
}

/// Sends an OffsetDelete for partition 0, which has no offset, and returns its error code.
fn delete_offset(group: &mut Group, topic: &str) -> i16 {
    let topic =
        OffsetDeleteRequestTopic { name: topic.into(), partitions: vec![Default::default()] };
    let request = OffsetDeleteRequest { group_id: "g".into(), topics: vec![topic] };
    let response = group.node.query(GroupOperation::OffsetDelete(request));
    let GroupResponse::OffsetDelete(response) = response else { panic!() };
    response.topics[0].partitions[0].error_code
}

#[test]
fn txn_offset_commit_has_specific_errors_from_version_6() {
    for (version, no_group, stale) in [(5, 22, 22), (6, 69, 113)] {
        assert_eq!(txn_commit(&mut Group::new(&[(1, 2)], 0), 9, "a", version), [no_group; 2]);
        for mut group in both_types() {
            assert_eq!(txn_commit(&mut group, 9, "a", version), [stale; 2]);
        }
    }
}

#[test]
fn a_transaction_may_commit_without_naming_a_member() {
    for mut group in both_types() {
        assert_eq!(txn_commit(&mut group, -1, "", 2), [0, 0]);
        assert_eq!(group.commit("", -1, 0), ErrorCode::UnknownMemberId);
    }
}

#[test]
fn one_lost_partition_fails_the_whole_commit_of_an_old_epoch() {
    let [mut group, _] = both_types();
    group.heartbeat(join("b", "t1"));
    assert_eq!(group.heartbeat(heartbeat("a", 2, Some(&[0]))), "3 [1-0]");
    group.records();
    let partition =
        |partition_index| OffsetCommitRequestPartition { partition_index, ..Default::default() };
    let (name, topic_id, partitions) =
        ("t1".into(), Uuid::from_u128(1), [0, 1].map(partition).into());
    let request = OffsetCommitRequest {
        group_id: "g".into(),
        generation_id_or_member_epoch: 2,
        member_id: "a".into(),
        topics: vec![OffsetCommitRequestTopic { name, topic_id, partitions, ..Default::default() }],
        ..Default::default()
    };
    let response = group.send(GroupOperation::OffsetCommit(request), 9);
    let Some(GroupResponse::OffsetCommit(response)) = response else { panic!() };
    let errors: Vec<i16> = response.topics[0].partitions.iter().map(|p| p.error_code).collect();
    assert_eq!(errors, [113, 113]);
    assert_eq!(txn_commit(&mut group, 2, "a", 5), [22, 22]);
    assert_eq!(group.records(), "");
}

#[test]
fn offset_fetch_validates_any_member_id_or_epoch() {
    for Group { mut node, .. } in both_types() {
        for (member, member_epoch, error) in
            [(None, -1, 0), (Some("a"), -1, 113), (Some("b"), -1, 25), (None, 2, 25)]
        {
            let (group_id, member_id) = ("g".into(), member.map(Into::into));
            let group =
                OffsetFetchRequestGroup { group_id, member_id, member_epoch, ..Default::default() };
            let response = node.query(GroupOperation::OffsetFetch { group, require_stable: false });
            let GroupResponse::OffsetFetch(response) = response else { panic!() };
            assert_eq!(response.error_code, error, "{member:?} {member_epoch}");
        }
    }
}

#[test]
fn a_subscription_without_the_fields_of_its_version_protects_only_its_topics() {
    let mut group = Group::new(&[(1, 1), (2, 1)], 0);
    let mut request = Classic::of_instance("i").join(&[]);
    // Version 1 with the topic `t1` and null user data, but no owned partitions.
    request.protocols[0].metadata = b"\0\x01\0\0\0\x01\0\x02t1\xff\xff\xff\xff".to_vec().into();
    group.send(GroupOperation::JoinGroup(request), 9);
    group.node.advance(0);
    assert_eq!(["t1", "t2"].map(|topic| delete_offset(&mut group, topic)), [86, 0]);
}

#[test]
fn offset_delete_is_rejected_for_topics_subscribed_by_name_or_regex() {
    let mut group = Group::new(&[(1, 1), (2, 1), (3, 1)], 0);
    let mut request = join("a", "t1");
    request.subscribed_topic_regex = Some("t[2]".into());
    group.heartbeat(request);
    assert_eq!(["t1", "t2", "t3"].map(|topic| delete_offset(&mut group, topic)), [86, 86, 0]);
}

#[test]
fn a_classic_group_validates_a_commit_with_only_a_member_id_or_a_generation() {
    let (mut group, x) = classic_group();
    assert_eq!(group.commit(&x.id, -1, 0), ErrorCode::IllegalGeneration);
    assert_eq!(txn_commit(&mut group, -1, &x.id, 5), [22, 22]);
    assert_eq!(txn_commit(&mut group, x.generation, "", 5), [25, 25]);
}

#[test]
fn the_offsets_of_a_large_group_expire_in_several_batches() {
    let mut group = Group::new(&[(1, 1)], 0);
    (0..1_200).for_each(|partition| assert_eq!(group.commit("", -1, partition), ErrorCode::None));
    let node = &mut group.node;
    node.sleep(node.config.offsets_retention_ms as u64);
    let output = node.shard.tick(node.now);
    assert_eq!(output.records.len(), 500);
    drop(node.shard.append_failed(output, ErrorCode::NotEnoughReplicas, node.now));
    node.advance(0);
    assert_eq!(node.shard.committed().count(), 1_200, "a failed append waits for the next check");
    node.advance(node.config.retention_check_interval_ms as u64);
    assert_eq!((node.shard.committed().count(), node.shard.summaries().count()), (0, 0));
}
