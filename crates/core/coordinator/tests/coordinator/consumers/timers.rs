//! Session and rebalance timeouts across revocations, conversions and failed appends.

use ottla_protocol::ErrorCode;

use super::{Classic, Group, classic_group, heartbeat, join};

/// Member `a` has 10 s to revoke partitions 3 to 5.
fn revoking() -> Group {
    let mut group = Group::new(&[(1, 6)], 0);
    let mut first = join("a", "t1");
    first.rebalance_timeout_ms = 10_000;
    group.heartbeat(first);
    group.heartbeat(join("b", "t1"));
    assert_eq!(group.heartbeat(heartbeat("a", 2, None)), "2 [1-0 1-1 1-2]");
    group
}

#[test]
fn each_revocation_has_its_own_rebalance_timeout() {
    let mut group = revoking();
    group.heartbeat(join("c", "t1"));
    group.node.advance(6_000);
    assert_eq!(group.heartbeat(heartbeat("a", 2, Some(&[0, 1, 2]))), "2 [1-0 1-1]");
    group.node.advance(9_999);
    assert_eq!(group.heartbeat(heartbeat("a", 2, None)), "2 null");
    group.node.advance(1);
    assert_eq!(group.heartbeat(heartbeat("a", 2, None)), "error UNKNOWN_MEMBER_ID");
}

#[test]
fn a_failed_append_does_not_cancel_the_rebalance_timeout() {
    for request in [heartbeat("a", 2, Some(&[0, 1, 2])), heartbeat("a", -1, None)] {
        let mut group = revoking();
        group.node.fail_next_append();
        assert_eq!(group.heartbeat(request), "error COORDINATOR_NOT_AVAILABLE");
        group.node.advance(10_000);
        assert_eq!(group.heartbeat(heartbeat("a", 2, None)), "error UNKNOWN_MEMBER_ID");
    }
}

#[test]
fn heartbeats_do_not_postpone_the_retry_of_a_failed_removal() {
    let mut group = revoking();
    group.node.fail_next_append();
    group.node.advance(10_000);
    assert_eq!(group.heartbeat(heartbeat("a", 2, None)), "2 null");
    group.node.advance(5_000);
    assert_eq!(group.heartbeat(heartbeat("a", 2, None)), "error UNKNOWN_MEMBER_ID");
}

#[test]
fn members_that_waited_in_join_group_expire_after_an_upgrade() {
    let (mut group, mut x) = classic_group();
    let mut slow = Classic::of_instance("slow");
    group.classic_join(&mut slow, &[]);
    let members = group.classic_join(&mut x, &[]).unwrap().members;
    slow.id = members.into_iter().map(|m| m.member_id).find(|id| *id != x.id).unwrap();
    slow.generation = x.generation;
    assert!(group.classic_join(&mut Classic::of_instance("new"), &[]).is_none());
    assert!(group.classic_join(&mut x, &[]).is_none());
    for _ in 0..3 {
        group.node.advance(5_000);
        assert_eq!(group.classic_heartbeat(&slow), ErrorCode::RebalanceInProgress);
    }
    group.heartbeat(join("a", "t1"));
    group.node.advance(9_999);
    assert_eq!(group.describe().members.len(), 4);
    group.node.advance(1);
    assert_eq!(group.describe().members.len(), 1);
}

#[test]
fn a_rebalance_timeout_ends_with_the_downgrade() {
    let (mut group, mut x) = classic_group();
    group.heartbeat(join("a", "t1"));
    assert_eq!(group.classic_heartbeat(&x), ErrorCode::RebalanceInProgress);
    group.heartbeat(heartbeat("a", -1, None));
    group.node.advance(0);
    group.classic_join(&mut x, &[]);
    group.classic_sync(&x, &[0, 1, 2, 3]);
    for _ in 0..3 {
        group.node.advance(6_000);
        assert_eq!(group.classic_heartbeat(&x), ErrorCode::None);
    }
    group.heartbeat(join("b", "t1"));
    group.node.advance(3_000);
    assert_eq!(group.classic_heartbeat(&x), ErrorCode::RebalanceInProgress);
}

#[test]
fn the_rebalance_after_a_downgrade_survives_a_reload() {
    let mut group = Group::new(&[(1, 4)], 0);
    group.heartbeat(join("a", "t1"));
    let mut x = Classic::of_instance("i");
    group.classic_join(&mut x, &[]);
    assert_eq!(group.classic_sync(&x, &[]), "[]");
    group.heartbeat(heartbeat("a", -1, None));
    group.node.reload(true);
    assert_eq!(group.classic_heartbeat(&x), ErrorCode::RebalanceInProgress);
}

#[test]
fn a_downgraded_group_rebalances_without_waiting_for_a_tick() {
    let (mut group, _) = classic_group();
    group.heartbeat(join("a", "t1"));
    group.heartbeat(heartbeat("a", -1, None));
    assert_eq!(group.node.shard.summaries().next().unwrap().state, "PreparingRebalance");
}
