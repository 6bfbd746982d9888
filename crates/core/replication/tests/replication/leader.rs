//! A leader's rules for the high watermark, the ISR and the preferred read replica.

use std::time::Duration;

use ottla_protocol::ids::{BrokerId, Monotonic, Offset};
use ottla_replication::{FollowerFetch, Leader, LeaderState, ProgressCheck};

const LAG_MAX: Duration = Duration::from_secs(30);

fn at(seconds: u64) -> Monotonic {
    Monotonic(seconds * 1_000_000)
}

fn check(high_watermark: Offset, leader_end: Offset, seconds: u64) -> ProgressCheck {
    ProgressCheck { high_watermark, leader_end, lag_max: LAG_MAX, now: at(seconds) }
}

fn state(isr: &[i32], partition_epoch: i32) -> LeaderState {
    let ids = |ids: &[i32]| ids.iter().map(|id| BrokerId(*id)).collect::<Vec<_>>();
    LeaderState {
        me: BrokerId(1),
        replicas: ids(&[1, 2, 3]),
        min_isr_max: 3,
        isr: ids(isr).into_iter().collect(),
        partition_epoch,
    }
}

fn fetch(leader: &mut Leader, from: i32, offset: i64, end: i64, seconds: u64) {
    let fetch = FollowerFetch {
        offset: Offset(offset),
        log_start: Offset(0),
        broker_epoch: 7,
        may_join: true,
    };
    leader.fetched(BrokerId(from), fetch, Offset(end), at(seconds));
}

fn propose(leader: &mut Leader, (committed, end): (i64, i64), seconds: u64) -> Option<Vec<i32>> {
    let proposal = leader.propose_isr(check(Offset(committed), Offset(end), seconds), |_| true);
    proposal.map(|proposal| proposal.isr.iter().map(|member| member.id.0).collect())
}

#[test]
fn high_watermark_follows_the_slowest_in_sync_replica() {
    let mut leader = Leader::new(state(&[1, 2, 3], 0), Offset(0), at(0));
    let mut known = Offset(0);
    for (from, offset, want) in
        [(2, 4, 0), (3, 7, 4), (2, 9, 7), (2, 3, 7), (2, 10, 7), (3, 10, 10)]
    {
        fetch(&mut leader, from, offset, 10, 1);
        known = leader.next_high_watermark(check(known, Offset(10), 1), 2);
        assert_eq!(known, Offset(want), "broker {from} fetched {offset}");
    }
}

#[test]
fn the_high_watermark_does_not_advance_below_min_isr() {
    let mut leader = Leader::new(state(&[1], 0), Offset(0), at(0));
    let committed = |leader: &Leader, min_isr| {
        leader.next_high_watermark(check(Offset(3), Offset(10), 1), min_isr)
    };
    assert_eq!(committed(&leader, 2), Offset(3));
    assert_eq!(committed(&leader, 1), Offset(10));
    // `min.insync.replicas` is capped at the replication factor.
    leader.replace(state(&[1, 2, 3], 1));
    fetch(&mut leader, 2, 10, 10, 1);
    fetch(&mut leader, 3, 10, 10, 1);
    assert_eq!(committed(&leader, 5), Offset(10));
}

#[test]
fn a_follower_about_to_join_the_isr_holds_back_the_high_watermark() {
    let mut leader = Leader::new(state(&[1, 2], 0), Offset(0), at(0));
    fetch(&mut leader, 2, 10, 10, 1);
    fetch(&mut leader, 3, 5, 5, 1);
    let committed = |leader: &Leader, seconds| {
        leader.next_high_watermark(check(Offset(5), Offset(10), seconds), 1).0
    };
    assert_eq!(committed(&leader, 1), 5, "caught up a moment ago");
    assert_eq!(committed(&leader, 32), 10, "not any more");
}

#[test]
fn a_former_isr_member_holds_back_the_high_watermark_only_after_another_fetch() {
    let mut leader = Leader::new(state(&[1, 2, 3], 0), Offset(0), at(0));
    for follower in [2, 3] {
        fetch(&mut leader, follower, 5, 5, 1);
    }
    let committed =
        |leader: &Leader| leader.next_high_watermark(check(Offset(5), Offset(10), 2), 1).0;
    leader.replace(state(&[1], 1));
    assert_eq!(committed(&leader), 10, "the controller fenced both");
    let fetch =
        FollowerFetch { offset: Offset(5), log_start: Offset(0), broker_epoch: 7, may_join: false };
    leader.fetched(BrokerId(2), fetch, Offset(10), at(2));
    assert_eq!(committed(&leader), 10, "it is shutting down");
    leader.fetched(BrokerId(2), FollowerFetch { may_join: true, ..fetch }, Offset(5), at(2));
    assert_eq!(committed(&leader), 5, "it is back");
}

#[test]
fn a_follower_joins_the_isr_at_the_high_watermark_and_the_epoch_start() {
    let mut leader = Leader::new(state(&[1, 2], 4), Offset(8), at(0));
    fetch(&mut leader, 2, 10, 10, 1);
    for (offset, want) in [(5, None), (7, None), (8, Some(vec![1, 2, 3]))] {
        fetch(&mut leader, 3, offset, 10, 1);
        assert_eq!(propose(&mut leader, (6, 10), 1), want, "it fetched {offset}");
    }
    assert_eq!(propose(&mut leader, (6, 10), 1), None, "one proposal at a time");
    // A proposed ISR member holds back the high watermark: the controller may have added it.
    let committed = leader.next_high_watermark(check(Offset(6), Offset(10), 100), 1);
    assert_eq!(committed, Offset(8));
    leader.on_proposal_rejected();
    assert_eq!(propose(&mut leader, (6, 10), 1), Some(vec![1, 2, 3]));
    leader.replace(state(&[1, 2, 3], 5));
    assert_eq!(propose(&mut leader, (6, 10), 1), None);
}

#[test]
fn a_follower_leaves_the_isr_after_the_maximum_lag_time() {
    let mut leader = Leader::new(state(&[1, 2, 3], 0), Offset(0), at(0));
    fetch(&mut leader, 2, 10, 10, 20);
    fetch(&mut leader, 3, 4, 10, 20);
    assert_eq!(propose(&mut leader, (4, 10), 30), None, "it had 30 s from the beginning");
    assert_eq!(propose(&mut leader, (4, 10), 31), Some(vec![1, 2]));
    leader.on_proposal_rejected();
    // A follower at the log end stays in the ISR, however long the partition is idle.
    fetch(&mut leader, 2, 10, 10, 32);
    fetch(&mut leader, 3, 10, 10, 32);
    assert_eq!(propose(&mut leader, (10, 10), 500), None);
    // A follower that lacks a record stays until 30 s after it was last caught up.
    assert_eq!(propose(&mut leader, (10, 11), 60), None);
    assert_eq!(propose(&mut leader, (10, 11), 63), Some(vec![1]));
}

#[test]
fn a_follower_that_keeps_up_with_a_busy_leader_stays() {
    let mut leader = Leader::new(state(&[1, 2], 0), Offset(0), at(0));
    for second in 1..100 {
        // The follower always reaches the log end offset that the leader had at its previous fetch.
        fetch(&mut leader, 2, (second as i64 - 1) * 10, second as i64 * 10, second);
    }
    assert_eq!(propose(&mut leader, (980, 990), 99), None);
}

#[test]
fn the_preferred_read_replica_is_the_most_caught_up_follower_in_the_rack() {
    let mut leader = Leader::new(state(&[1, 2, 3], 0), Offset(0), at(0));
    fetch(&mut leader, 2, 7, 10, 1);
    fetch(&mut leader, 3, 9, 10, 1);
    for (offset, close, want) in
        [(0, [2, 3], Some(3)), (7, [2, 2], Some(2)), (8, [2, 2], None), (10, [2, 3], None)]
    {
        let is_close = |id: BrokerId| close.contains(&id.0);
        let found = leader.closest(Offset(offset), is_close).map(|id| id.0);
        assert_eq!(found, want, "from {offset}, close are {close:?}");
    }
    leader.replace(state(&[1, 2], 1));
    assert_eq!(leader.closest(Offset(0), |id| id.0 == 3), None, "not in sync");
}

#[test]
fn a_follower_rejoins_only_on_a_new_fetch() {
    let mut leader = Leader::new(state(&[1, 2], 0), Offset(0), at(0));
    fetch(&mut leader, 2, 5, 5, 1);
    leader.replace(state(&[1], 1));
    assert_eq!(
        propose(&mut leader, (5, 6), 40),
        None,
        "below min ISR it still has all that is committed"
    );
    fetch(&mut leader, 2, 5, 6, 41);
    assert_eq!(propose(&mut leader, (5, 6), 41), Some(vec![1, 2]));
}

#[test]
fn a_follower_that_joins_below_the_log_end_has_time_to_catch_up() {
    let mut leader = Leader::new(state(&[1], 0), Offset(0), at(0));
    fetch(&mut leader, 2, 5, 100, 40);
    assert_eq!(propose(&mut leader, (5, 100), 40), Some(vec![1, 2]));
    leader.replace(state(&[1, 2], 1));
    fetch(&mut leader, 3, 0, 100, 41);
    assert_eq!(propose(&mut leader, (5, 100), 41), None);
    assert_eq!(propose(&mut leader, (5, 100), 71), Some(vec![1]));
}

#[test]
fn a_distant_follower_joins_the_isr_while_producers_never_pause() {
    for isr in [&[1][..], &[1, 2]] {
        let mut leader = Leader::new(state(isr, 0), Offset(0), at(0));
        let mut committed = Offset(0);
        // Ten records arrive in each round trip of broker 3. Broker 2 has them at once.
        let joined = (1..10).find(|round| {
            let (end, second) = (round * 10, *round as u64);
            if isr.contains(&2) {
                fetch(&mut leader, 2, end, end, second);
            }
            committed = leader.next_high_watermark(check(committed, Offset(end), second), 1);
            fetch(&mut leader, 3, end - 10, end, second);
            propose(&mut leader, (committed.0, end), second).is_some_and(|isr| isr.contains(&3))
        });
        assert_eq!(joined, Some(3), "beside {isr:?}");
    }
}

#[test]
fn a_follower_that_copies_a_backlog_does_not_hold_back_the_high_watermark() {
    let mut leader = Leader::new(state(&[1, 2], 0), Offset(0), at(0));
    fetch(&mut leader, 2, 90, 90, 1);
    leader.replace(state(&[1], 1));
    // Broker 2 has left the ISR with a full disk, and broker 3 is new.
    for (from, offset) in [(2, 90), (3, 0), (2, 91), (3, 10)] {
        fetch(&mut leader, from, offset, 100, 2);
    }
    assert_eq!(leader.next_high_watermark(check(Offset(90), Offset(100), 2), 1), Offset(100));
}

#[test]
fn a_proposal_skips_the_broker_epoch_check_for_a_member_that_has_not_fetched() {
    let mut leader = Leader::new(state(&[1, 2], 0), Offset(0), at(0));
    fetch(&mut leader, 3, 0, 0, 1);
    let proposal = leader.propose_isr(check(Offset(0), Offset(0), 1), |_| true).unwrap();
    assert_eq!(Vec::from_iter(proposal.isr.iter().map(|member| member.broker_epoch)), [-1, -1, 7]);
}

#[test]
fn metadata_with_an_older_partition_epoch_changes_nothing() {
    let mut leader = Leader::new(state(&[1, 2, 3], 5), Offset(0), at(0));
    leader.replace(state(&[1], 4));
    assert_eq!(*leader.state(), state(&[1, 2, 3], 5));
}
