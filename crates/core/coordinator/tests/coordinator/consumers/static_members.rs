//! Static members (KIP-345) that restart, with the same protocol or the other one.

use ottla_coordinator::{GroupOperation, GroupResponse};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::LeaveGroupRequest;
use ottla_protocol::messages::leave_group_request::MemberIdentity;

use super::{Classic, Group, heartbeat, image, join, with_instance};

#[test]
fn a_consumer_member_replaces_its_classic_predecessor_even_in_a_full_group() {
    for size_max in [10, 1] {
        let mut group = Group::new(&[(1, 4)], 0);
        group.node.config.consumer.size_max = size_max;
        group.node.reload(false);
        group.start_classic("i");
        assert_eq!(group.heartbeat(with_instance(join("a", "t1"))), "1 [1-0 1-1 1-2 1-3]");
        assert_eq!((group.describe().members.len(), &*group.state()), (1, "Stable 1/1"));
    }
}

#[test]
fn an_upgrade_by_replacement_completes_an_unfinished_assignment() {
    let mut group = Group::new(&[(1, 2)], 0);
    assert!(group.classic_join(&mut Classic::of_instance("i"), &[]).is_none());
    assert_eq!(group.heartbeat(with_instance(join("a", "t1"))), "1 [1-0 1-1]");

    let mut group = Group::new(&[(1, 4)], 0);
    group.start_classic("i");
    group.node.delete_topics(image(&[(1, 5)]));
    assert_eq!(group.heartbeat(with_instance(join("a", "t1"))), "2 [1-0 1-1 1-2 1-3 1-4]");
}

#[test]
fn replacing_the_last_consumer_member_downgrades_the_group_without_a_rebalance() {
    let mut group = Group::new(&[(1, 4)], 0);
    group.heartbeat(with_instance(join("a", "t1")));
    group.heartbeat(with_instance(heartbeat("a", -2, None)));
    group.node.fail_next_append();
    assert_eq!(
        group.classic_join(&mut Classic::of_instance("i"), &[]).unwrap().error_code,
        ErrorCode::CoordinatorNotAvailable.code()
    );
    assert_eq!(group.types(), ["consumer"]);
    let mut x = Classic::of_instance("i");
    let joined = group.classic_join(&mut x, &[]).unwrap();
    assert_eq!(group.types(), ["classic"]);
    assert_eq!((&joined.leader, joined.skip_assignment, joined.members.len()), (&x.id, true, 1));
    group.node.advance(0);
    assert_eq!(group.classic_sync(&x, &[]), "[0, 1, 2, 3]");
    group.node.reload(false);
    assert_eq!(group.classic_heartbeat(&x), ErrorCode::None);
}

#[test]
fn a_downgrade_by_replacement_rebalances_if_the_assignment_is_outdated() {
    for (topics, partitions) in [("t1,t2", 4), ("t1", 5)] {
        let mut group = Group::new(&[(1, 4), (2, 1)], 0);
        group.heartbeat(with_instance(join("a", topics)));
        group.node.delete_topics(image(&[(1, partitions), (2, 1)]));
        let mut x = Classic::of_instance("i");
        group.classic_join(&mut x, &[]);
        group.node.advance(0);
        assert_eq!(group.classic_heartbeat(&x), ErrorCode::RebalanceInProgress, "{topics}");
        assert_eq!(group.classic_join(&mut x, &[]).unwrap().leader, x.id);
    }
}

#[test]
fn a_replaced_member_cannot_take_its_instance_id_back() {
    let mut group = Group::new(&[(1, 4)], 0);
    group.heartbeat(join("a", "t1"));
    let (mut old, mut new) = (Classic::of_instance("i"), Classic::of_instance("i"));
    group.classic_join(&mut old, &[]);
    group.classic_join(&mut new, &[]);
    let old_id = old.id.clone();
    assert_eq!(
        group.classic_join(&mut old, &[]).unwrap().error_code,
        ErrorCode::FencedInstanceId.code()
    );
    (old.id, old.instance) = (old_id, Some("unknown".into()));
    assert_eq!(
        group.classic_join(&mut old, &[]).unwrap().error_code,
        ErrorCode::UnknownMemberId.code()
    );
    assert_eq!(group.classic_join(&mut new, &[]).unwrap().error_code, 0);
}

#[test]
fn a_member_that_closes_during_a_revocation_releases_those_partitions() {
    let mut group = Group::new(&[(1, 2)], 0);
    group.heartbeat(with_instance(join("a", "t1")));
    group.heartbeat(join("b", "t1"));
    assert_eq!(group.heartbeat(heartbeat("a", 2, None)), "2 [1-0]");
    group.heartbeat(with_instance(heartbeat("a", -2, None)));
    assert_eq!(group.heartbeat(heartbeat("b", 3, None)), "3 [1-1]");
    assert_eq!(group.heartbeat(with_instance(join("c", "t1"))), "3 [1-0]");
}

#[test]
fn a_member_that_restarts_in_its_first_rebalance_may_wait_beyond_its_session() {
    let mut group = Group::new(&[(1, 4)], 0);
    let slow = group.start_classic("slow");
    for _ in 0..2 {
        assert!(group.classic_join(&mut Classic::of_instance("i"), &[]).is_none());
    }
    for _ in 0..3 {
        assert!(group.node.advance(5_000).is_empty(), "the JoinGroup was rejected");
        assert_eq!(group.classic_heartbeat(&slow), ErrorCode::RebalanceInProgress);
    }
}

#[test]
fn a_stored_consumer_group_with_only_classic_members_is_downgraded_after_loading() {
    let mut group = Group::new(&[(1, 4)], 0);
    group.node.config.consumer.may_downgrade = false;
    group.node.reload(false);
    group.heartbeat(with_instance(join("a", "t1")));
    let mut x = Classic::of_instance("i");
    assert_eq!(group.classic_join(&mut x, &[]).unwrap().error_code, 0);
    group.node.reload(false);
    group.node.advance(0);
    assert_eq!(group.types(), ["consumer"], "the policy forbids a downgrade");

    group.node.config.consumer.may_downgrade = true;
    group.node.reload(false);
    group.node.fail_next_append();
    group.node.advance(0);
    assert_eq!(group.types(), ["consumer"]);
    group.node.advance(5_000);
    assert_eq!(group.types(), ["classic"]);
    group.node.advance(0);
    assert_eq!(group.classic_heartbeat(&x), ErrorCode::RebalanceInProgress);
    assert_eq!(group.classic_join(&mut x, &[]).unwrap().leader, x.id);
}

#[test]
fn a_member_that_repeats_a_protocol_can_rejoin_after_a_downgrade() {
    let mut group = Group::new(&[(1, 4)], 0);
    group.heartbeat(join("a", "t1"));
    let mut member = Classic::of_instance("i");
    let mut request = member.join(&[]);
    request.protocols.extend_from_within(..);
    let (_, mut responses) = group.node.handle(GroupOperation::JoinGroup(request), 9);
    let GroupResponse::JoinGroup(joined) = responses.remove(0).1 else { panic!() };
    member.id = joined.member_id;
    group.heartbeat(heartbeat("a", -1, None));
    group.node.advance(0);
    assert_eq!(group.types(), ["classic"]);
    assert_eq!(group.classic_join(&mut member, &[]).unwrap().error_code, 0);
}

#[test]
fn leave_group_rejects_an_instance_id_with_the_id_of_another_member() {
    for (member_id, instance, want) in [
        ("a", Some("i"), ErrorCode::None),
        ("", Some("i"), ErrorCode::None),
        ("a", None, ErrorCode::None),
        ("b", Some("i"), ErrorCode::FencedInstanceId),
        ("a", Some("j"), ErrorCode::UnknownMemberId),
        ("b", None, ErrorCode::UnknownMemberId),
    ] {
        let mut group = Group::new(&[(1, 4)], 0);
        group.heartbeat(with_instance(join("a", "t1")));
        let members = vec![MemberIdentity {
            member_id: member_id.into(),
            group_instance_id: instance.map(Into::into),
            ..Default::default()
        }];
        let request = LeaveGroupRequest { group_id: "g".into(), members, ..Default::default() };
        let Some(GroupResponse::LeaveGroup(response)) =
            group.send(GroupOperation::LeaveGroup(request), 5)
        else {
            panic!("no response for {member_id:?} {instance:?}")
        };
        assert_eq!(response.members[0].error_code, want.code(), "{member_id:?} {instance:?}");
    }
}
