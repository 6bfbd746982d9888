//! Tests share partitions against a per-record model, share groups, and the share coordinator.

use std::collections::BTreeMap;

use ottla_coordinator::{
    Acknowledge, Acquire, AcquireMode, DeadLetters, DeliveryState, GroupCoordinatorAction,
    GroupCoordinatorConfig, GroupOperation, GroupResponse, ShareChange, ShareCoordinatorAction,
    ShareCoordinatorConfig, ShareCoordinatorShard, ShareKey, ShareLimits, SharePartition,
    SharePartitionsUpdate, ShareState, ShareStateOperation, ShareStateRequest, StateBatch,
};
use ottla_protocol::ids::Monotonic;
use ottla_protocol::messages::share_group_heartbeat_response::Assignment;
use ottla_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use ottla_protocol::{ByteString, ErrorCode, Uuid};
use ottla_testkit::Rng;

use crate::consumers::image;
use crate::node::{GroupNode, Node};

const LIMITS: ShareLimits = ShareLimits {
    delivery_count: 5,
    window: 2000,
    lock_ms: 1000,
    dead_letters: false,
    keeps_exhausted: false,
};
const ALL: Acquire = Acquire { mode: AcquireMode::Batches, records_max: 500, batch_size: 500 };

fn at(millis: i64) -> Monotonic {
    Monotonic(0).plus_millis(millis)
}

fn ack(first: i64, last: i64, types: &[i8]) -> Acknowledge {
    Acknowledge { first, last, types: types.to_vec() }
}

fn acquire(partition: &mut SharePartition, consumer: &str, now: i64) -> String {
    let from = partition.next_offset().unwrap();
    let batches = if from < 10 { vec![(0, 9)] } else { vec![] };
    let acquired = partition.acquire(&consumer.into(), &ALL, &batches, at(now));
    let shown = acquired.iter().map(|a| format!("{}-{}:{}", a.first, a.last, a.count));
    shown.collect::<Vec<_>>().join(" ")
}

fn stored(change: Option<ShareChange>) -> String {
    let Some(change) = change else { return String::new() };
    let batches = change.batches.iter();
    let batches = batches.map(|b| format!(" {}-{}={:?}:{}", b.first, b.last, b.state, b.count));
    let batches: String = batches.collect();
    format!("{}/{}{batches}", change.start_offset, change.complete_count)
}

#[test]
fn records_are_redelivered_until_they_reach_a_terminal_state() {
    let mut p = SharePartition::new(LIMITS, 0, &[]);
    let m = ByteString::from("m");
    assert_eq!(acquire(&mut p, "m", 0), "0-9:1");
    let acks = [ack(0, 3, &[1]), ack(4, 5, &[2]), ack(6, 6, &[3])];
    let change = p.acknowledge(&m, &acks, at(0)).unwrap();
    let want = "0/5 0-3=Acknowledged:1 4-5=Available:1 6-6=Archived:1";
    assert_eq!(stored(change), want);
    assert_eq!(acquire(&mut p, "m", 0), "4-5:2");
    assert_eq!(p.next_deadline(), Some(at(1000)));
    assert_eq!(stored(p.expire(at(999))), "");
    assert_eq!(stored(p.expire(at(1000))), "4/1 4-5=Available:2 7-9=Available:1");
    assert_eq!(p.acknowledge(&m, &[ack(7, 7, &[1])], at(1000)), Err(ErrorCode::InvalidRecordState));
    assert_eq!(acquire(&mut p, "m", 1000), "4-5:3 7-9:2");
    let acks = [ack(4, 5, &[1]), ack(8, 9, &[1, 2])];
    let change = p.acknowledge(&m, &acks, at(1000)).unwrap();
    assert_eq!(stored(change), "4/4 4-5=Acknowledged:3 8-8=Acknowledged:2 9-9=Available:2");
    assert_eq!((p.start(), &*acquire(&mut p, "m", 1500)), (7, "9-9:3"));
    assert_eq!(p.acknowledge(&m, &[ack(9, 9, &[4])], at(1900)), Ok(None), "renewed");
    assert_eq!(stored(p.expire(at(2000))), "7/1 7-7=Available:2");
    assert_eq!(stored(p.release(&m, at(2000))), "7/1 9-9=Available:3");
}

#[test]
fn an_invalid_acknowledgement_changes_nothing() {
    let mut p = SharePartition::new(LIMITS, 0, &[]);
    let m = ByteString::from("m");
    acquire(&mut p, "m", 0);
    let before = format!("{p:?}");
    for (acks, error) in [
        (ack(3, 2, &[1]), ErrorCode::InvalidRequest),
        (ack(0, 2, &[1, 1]), ErrorCode::InvalidRequest),
        (ack(0, 2, &[]), ErrorCode::InvalidRequest),
        (ack(0, 0, &[9]), ErrorCode::InvalidRequest),
        (ack(8, 10, &[1]), ErrorCode::InvalidRequest),
        (ack(0, 0, &[1]), ErrorCode::InvalidRecordState),
        (ack(i64::MIN, i64::MAX - 1, &[1]), ErrorCode::InvalidRequest),
        (ack(i64::MAX, i64::MAX, &[1]), ErrorCode::InvalidRequest),
    ] {
        let all = [ack(0, 0, &[1]), acks.clone()];
        assert_eq!(p.acknowledge(&m, &all, at(0)), Err(error), "{acks:?}");
        assert_eq!(format!("{p:?}"), before, "{acks:?}");
    }
    let other = p.acknowledge(&"n".into(), &[ack(0, 0, &[1])], at(0));
    assert_eq!(other, Err(ErrorCode::InvalidRecordState));
    p.acknowledge(&m, &[ack(0, 0, &[1])], at(0)).unwrap();
    assert_eq!(p.acknowledge(&m, &[ack(0, 0, &[1])], at(0)), Ok(None), "done with long ago");
}

#[test]
fn failing_records_are_isolated_and_then_archived() {
    let mut p = SharePartition::new(LIMITS, 0, &[]);
    let mut seen = Vec::new();
    for round in 0.. {
        let got = acquire(&mut p, "m", round);
        if got.is_empty() {
            break;
        }
        seen.push(got);
        p.release(&"m".into(), at(round));
    }
    let want = "0-9:1 0-9:2 0-9:3 0-4:4 0-0:5";
    assert_eq!(seen.get(..5).unwrap().join(" "), want);
    assert_eq!(p.start(), 10, "all were given up: {seen:?}");
    assert_eq!(seen.iter().filter(|got| got.ends_with(":5")).count(), 10);
}

#[test]
fn each_redelivery_halves_the_original_size_once() {
    for batch_len in [64, 4, 1] {
        let batches: Vec<_> =
            (0..64 / batch_len).map(|n| (n * batch_len, (n + 1) * batch_len - 1)).collect();
        let mut p = SharePartition::new(ShareLimits { delivery_count: 10, ..LIMITS }, 0, &[]);
        let deliver = |_| {
            let acquired = p.acquire(&"m".into(), &ALL, &batches, at(0));
            p.release(&"m".into(), at(0));
            acquired.iter().map(|a| a.last - a.first + 1).sum()
        };
        let sizes: Vec<i64> = (0..19).map(deliver).collect();
        assert_eq!(sizes[4..], [64, 32, 16, 8, 4, 1, 1, 1, 1, 4, 1, 1, 1, 1, 8], "{batch_len}");
    }
}

#[test]
fn limits_hold_for_batches_and_for_records() {
    let batches: Vec<(i64, i64)> = (0..10).map(|n| (n * 5, n * 5 + 4)).collect();
    let take = |mode, records_max, batch_size, window| {
        let mut p = SharePartition::new(ShareLimits { window, ..LIMITS }, 0, &[]);
        let want = Acquire { mode, records_max, batch_size };
        let acquired = p.acquire(&"m".into(), &want, &batches, at(0));
        acquired.iter().map(|a| (a.first, a.last)).collect::<Vec<_>>()
    };
    assert_eq!(take(AcquireMode::Batches, 7, 500, 2000), [(0, 9)]);
    assert_eq!(take(AcquireMode::Batches, 20, 10, 2000), [(0, 9), (10, 19)]);
    assert_eq!(take(AcquireMode::Records, 7, 1, 2000), [(0, 4), (5, 6)]);
    assert_eq!(take(AcquireMode::Batches, 500, 500, 12), [(0, 14)], "the last batch may pass it");
}

/// The model's expected state of one record.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
struct ModelRecord {
    holder: Option<usize>,
    deliveries: i16,
    done: bool,
    until: i64,
    /// Whether the record was rejected or reached the delivery count limit.
    failed: bool,
    dead_lettered: bool,
}

impl ModelRecord {
    fn release(&mut self, limit: i16) {
        self.holder = None;
        self.done = self.deliveries >= limit;
        self.failed |= self.done;
    }
}

/// Members acquire, accept, release, reject, renew and abandon records at random, and the leader
/// sometimes restarts from the persisted state. A model checks each record's owner, delivery count
/// and dead letter.
#[test]
#[allow(clippy::too_many_lines, reason = "one story, with its model")]
fn every_record_has_one_owner_and_reaches_a_terminal_state() {
    for seed in crate::seeds(400) {
        let mut rng = Rng::new(seed);
        let limits = ShareLimits {
            delivery_count: *rng.pick(&[2, 5, 10]),
            window: *rng.pick(&[7, 50, 2000]),
            lock_ms: 500,
            dead_letters: rng.chance(1, 2),
            keeps_exhausted: false,
        };
        let mut log: Vec<(i64, i64)> = Vec::new();
        let mut end = 0;
        while end < 60 {
            let last = end + rng.below(9) as i64;
            log.push((end, last));
            end = last + 1;
        }
        let mut records = vec![ModelRecord::default(); end as usize];
        let mut p = SharePartition::new(limits, 0, &[]);
        let mut disk = Disk::default();
        let (mut now, mut steps) = (0_i64, 0);
        while p.start() < end {
            steps += 1;
            assert!(steps < 20_000, "seed {seed}: no end: {p:?}");
            now += rng.below(40) as i64;
            let consumer = rng.below(3) as usize;
            let member = ByteString::from(format!("m{consumer}"));
            let mut change = p.expire(at(now));
            let is_held = |model: &ModelRecord, consumer| model.holder == Some(consumer);
            for model in records.iter_mut().filter(|k| k.holder.is_some() && k.until <= now) {
                model.release(limits.delivery_count);
            }
            disk.persist(change.take());
            if rng.chance(1, 3) && !disk.letters.is_empty() {
                let DeadLetters { first, last, .. } = disk.letters.remove(0);
                let change = p.archive(&[(first, last)]);
                disk.persist(change);
                for record in &mut records[first as usize..=last as usize] {
                    assert!(record.failed, "seed {seed}: {first} to {last}");
                    record.dead_lettered = true;
                }
            }
            match rng.below(8) {
                0..=2 => {
                    let Some(from) = p.next_offset() else { continue };
                    let mode = *rng.pick(&[AcquireMode::Batches, AcquireMode::Records]);
                    let records_max = 1 + rng.below(20) as i64;
                    let want = Acquire { mode, records_max, batch_size: 1 + rng.below(20) as i64 };
                    let found = log.iter().filter(|(_, last)| *last >= from).take(4);
                    let found: Vec<_> = found.copied().collect();
                    let mut total = 0;
                    for taken in p.acquire(&member, &want, &found, at(now)) {
                        total += taken.last - taken.first + 1;
                        for offset in taken.first..=taken.last {
                            let model = &mut records[offset as usize];
                            assert!(model.holder.is_none() && !model.done, "seed {seed}: {offset}");
                            model.deliveries += 1;
                            assert_eq!(model.deliveries, taken.count, "seed {seed}: {offset}");
                            assert!(taken.count <= limits.delivery_count, "seed {seed}: {offset}");
                            (model.holder, model.until) = (Some(consumer), now + limits.lock_ms);
                        }
                    }
                    if mode == AcquireMode::Records {
                        assert!(total <= records_max, "seed {seed}: {total} of {records_max}");
                    }
                }
                3..=5 => {
                    let held = (0..end).filter(|o| is_held(&records[*o as usize], consumer));
                    let acks: Vec<(i64, i8)> = held
                        .filter_map(|offset| {
                            Some((offset, i8::try_from(rng.below(10)).ok().filter(|k| *k < 5)?))
                        })
                        .collect();
                    let all: Vec<_> = acks.iter().map(|(o, kind)| ack(*o, *o, &[*kind])).collect();
                    let change = p.acknowledge(&member, &all, at(now)).unwrap();
                    disk.persist(change);
                    for (offset, kind) in acks {
                        let model = &mut records[offset as usize];
                        match kind {
                            4 => model.until = now + limits.lock_ms,
                            2 => model.release(limits.delivery_count),
                            3 => (model.holder, model.done, model.failed) = (None, true, true),
                            _ => (model.holder, model.done) = (None, true),
                        }
                    }
                }
                6 => {
                    let change = p.release(&member, at(now));
                    disk.persist(change);
                    for model in records.iter_mut().filter(|model| is_held(model, consumer)) {
                        model.release(limits.delivery_count);
                    }
                }
                _ if rng.chance(1, 5) => {
                    let batches: Vec<StateBatch> = disk.batches.values().copied().collect();
                    p = SharePartition::new(limits, disk.start, &batches);
                    disk.letters = p.dead_letters();
                    for (offset, model) in records.iter_mut().enumerate().filter(|(_, k)| !k.done) {
                        // A restart resets the delivery count to its persisted value.
                        model.holder = None;
                        model.deliveries =
                            disk.batches.get(&(offset as i64)).map_or(0, |batch| batch.count);
                    }
                }
                _ => {}
            }
        }
        assert!(records.iter().all(|model| model.done), "seed {seed}");
        let is_right =
            |model: &ModelRecord| model.dead_lettered == (model.failed && limits.dead_letters);
        assert!(records.iter().all(is_right), "seed {seed}: {records:?}");
    }
}

/// A model of the share coordinator's state, per offset, with the pending dead letters.
#[derive(Default)]
struct Disk {
    start: i64,
    batches: BTreeMap<i64, StateBatch>,
    letters: Vec<DeadLetters>,
}

impl Disk {
    fn persist(&mut self, change: Option<ShareChange>) {
        let Some(change) = change else { return };
        self.start = change.start_offset;
        self.letters.extend(change.dead_letters);
        for batch in change.batches {
            assert_ne!(batch.state, DeliveryState::Acquired);
            for offset in batch.first..=batch.last {
                let batch = StateBatch { first: offset, last: offset, ..batch };
                self.batches.insert(offset, batch);
            }
        }
    }
}

/// Sends a ShareGroupHeartbeat. Returns the member epoch, and the size of the assignment if the
/// response has one.
fn heartbeat(node: &mut GroupNode, epoch: i32) -> (i32, Option<usize>) {
    heartbeat_as(node, "m", epoch)
}

fn send(node: &mut GroupNode, member: &'static str, epoch: i32) -> ShareGroupHeartbeatResponse {
    let request = ShareGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: member.into(),
        member_epoch: epoch,
        subscribed_topic_names: (epoch == 0).then(|| vec!["t1".into()]),
        ..Default::default()
    };
    let (_, mut done) = node.handle(GroupOperation::ShareGroupHeartbeat(Box::new(request)), 1);
    let GroupResponse::ShareGroupHeartbeat(response) = done.remove(0).1 else { panic!() };
    response
}

fn heartbeat_as(node: &mut GroupNode, member: &'static str, epoch: i32) -> (i32, Option<usize>) {
    let response = send(node, member, epoch);
    assert_eq!(response.error_code, 0, "{response:?}");
    let partitions = |a: Assignment| a.topic_partitions.iter().map(|t| t.partitions.len()).sum();
    (response.member_epoch, response.assignment.map(partitions))
}

/// Drains the requested state initializations, as pairs of partition and start offset.
fn initializations(node: &mut GroupNode) -> Vec<(i32, i64)> {
    let begin = |action| match action {
        GroupCoordinatorAction::InitializeShareGroupState { key, start_offset, .. } => {
            (key.partition, start_offset)
        }
        other => panic!("{other:?}"),
    };
    node.actions.drain(..).map(begin).collect()
}

#[test]
fn an_assignment_is_repeated_after_a_lost_response() {
    let mut config = GroupCoordinatorConfig::default();
    config.share.assignment_interval.default = 0;
    let mut node = GroupNode::new(config);
    node.delete_topics(image(&[(1, 1)]));
    assert_eq!(heartbeat(&mut node, 0), (2, Some(0)));
    node.advance(0);
    let key = ShareKey { group: "g".into(), topic_id: Uuid::from_u128(1), partition: 0 };
    node.handle(GroupOperation::ShareGroupStateInitialized(key), 0);
    for _ in 0..2 {
        assert_eq!(heartbeat(&mut node, 2), (3, Some(1)));
    }
    assert_eq!(heartbeat(&mut node, 3), (3, None));
}

#[test]
fn initial_partitions_are_assigned_together_and_added_ones_start_at_zero() {
    let mut config = GroupCoordinatorConfig::default();
    config.share.assignment_interval.default = 0;
    let mut node = GroupNode::new(config);
    let begun = |partition| {
        let topic_id = Uuid::from_u128(1);
        GroupOperation::ShareGroupStateInitialized(ShareKey {
            group: "g".into(),
            topic_id,
            partition,
        })
    };
    node.delete_topics(image(&[(1, 2)]));
    assert_eq!(heartbeat(&mut node, 0), (2, Some(0)));
    node.advance(0);
    assert_eq!(initializations(&mut node), [(0, -1), (1, -1)]);
    node.handle(begun(0), 0);
    assert_eq!(heartbeat(&mut node, 2), (2, None), "the other one is not there yet");
    node.advance(500);
    assert_eq!(initializations(&mut node), [(1, -1)], "asked for again");
    node.handle(begun(1), 0);
    assert_eq!(heartbeat(&mut node, 2), (3, Some(2)));
    node.advance(1000);
    assert_eq!(initializations(&mut node), []);
    node.delete_topics(image(&[(1, 3)]));
    heartbeat(&mut node, 3);
    node.advance(0);
    assert_eq!(initializations(&mut node), [(2, 0)], "nothing of a new partition is left out");
    node.handle(begun(2), 0);
    node.reload(false);
    assert_eq!(heartbeat(&mut node, 4), (5, Some(3)));
}

#[test]
fn an_added_partition_is_initialized_although_a_leave_stored_its_metadata_hash() {
    let mut node = GroupNode::new(GroupCoordinatorConfig::default());
    node.delete_topics(image(&[(1, 1)]));
    heartbeat_as(&mut node, "a", 0);
    heartbeat_as(&mut node, "b", 0);
    node.advance(0);
    assert_eq!(initializations(&mut node), [(0, -1)]);
    let key = ShareKey { group: "g".into(), topic_id: Uuid::from_u128(1), partition: 0 };
    node.handle(GroupOperation::ShareGroupStateInitialized(key), 0);
    node.advance(1000);
    let (epoch, _) = heartbeat_as(&mut node, "a", 2);
    node.delete_topics(image(&[(1, 2)]));
    heartbeat_as(&mut node, "b", -1);
    heartbeat_as(&mut node, "a", epoch);
    node.advance(0);
    assert_eq!(initializations(&mut node), [(1, 0)]);
}

#[test]
fn many_topics_are_initialized_with_one_record_and_do_not_wait_for_a_slow_one() {
    let mut node = GroupNode::new(GroupCoordinatorConfig::default());
    node.delete_topics(image(&(1..=100).map(|id| (id, 2)).collect::<Vec<_>>()));
    let request = ShareGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "a".into(),
        subscribed_topic_names: Some((1..=100).map(|id| format!("t{id}").into()).collect()),
        ..Default::default()
    };
    node.handle(GroupOperation::ShareGroupHeartbeat(request.into()), 1);
    node.advance(0);
    let before = node.log.len();
    for action in node.actions.split_off(1) {
        let GroupCoordinatorAction::InitializeShareGroupState { key, .. } = action else {
            panic!("{action:?}")
        };
        node.handle(GroupOperation::ShareGroupStateInitialized(key), 0);
    }
    node.fail_next_append();
    node.advance(2000);
    assert_eq!(node.log.len() - before, 2, "the partitions and the group's hash");
    assert_eq!(heartbeat_as(&mut node, "a", 2), (3, Some(198)));
}

#[test]
fn a_deleted_topic_is_revoked_before_the_next_assignment_is_due() {
    let mut node = GroupNode::new(GroupCoordinatorConfig::default());
    node.delete_topics(image(&[(1, 1)]));
    heartbeat(&mut node, 0);
    node.advance(0);
    let key = ShareKey { group: "g".into(), topic_id: Uuid::from_u128(1), partition: 0 };
    node.handle(GroupOperation::ShareGroupStateInitialized(key), 0);
    node.advance(1000);
    assert_eq!(heartbeat(&mut node, 2), (3, Some(1)));
    node.delete_topics(image(&[]));
    assert_eq!(heartbeat(&mut node, 3), (3, Some(0)));
    assert_eq!(heartbeat(&mut node, 3), (3, None));
}

#[test]
fn a_member_receives_the_assignment_computed_in_another_members_heartbeat() {
    let mut config = GroupCoordinatorConfig::default();
    config.share.assignment_interval.default = 1000;
    let mut node = GroupNode::new(config);
    node.delete_topics(image(&[(1, 2)]));
    assert_eq!(heartbeat_as(&mut node, "a", 0), (2, Some(0)));
    assert_eq!(heartbeat_as(&mut node, "b", 0), (2, Some(0)), "the next assignment is not due");
    node.advance(0);
    for partition in [0, 1] {
        let key = ShareKey { group: "g".into(), topic_id: Uuid::from_u128(1), partition };
        node.handle(GroupOperation::ShareGroupStateInitialized(key), 0);
    }
    node.advance(1000);
    let (epoch, assigned) = heartbeat_as(&mut node, "a", 2);
    assert!(assigned.is_some_and(|count| count > 0));
    assert_eq!(heartbeat_as(&mut node, "b", 2), (epoch, assigned));
    assert_eq!(heartbeat_as(&mut node, "b", epoch), (epoch, None));
}

pub(crate) fn submit(
    node: &mut Node<ShareCoordinatorShard>,
    group: &str,
    operation: ShareStateOperation,
) -> ShareState {
    let key = ShareKey { group: group.into(), topic_id: Uuid::from_u128(7), partition: 3 };
    node.handle(ShareStateRequest { key, operation }, 0).1.remove(0).1
}

#[test]
fn only_state_with_a_current_epoch_is_rewound_to_the_start_of_the_next_epoch() {
    use ottla_protocol::ids::{LeaderEpoch, Offset};
    use ottla_protocol::private_tags::EpochStarts;
    for updates_per_snapshot in [0, 3] {
        for (is_epoch_current, start_offset) in [(true, 10), (false, 110)] {
            let config = ShareCoordinatorConfig { updates_per_snapshot };
            let mut node = Node::<ShareCoordinatorShard>::new(config);
            let begin = ShareStateOperation::Initialize { state_epoch: 0, start_offset: -1 };
            let write = ShareStateOperation::Write {
                state_epoch: 0,
                leader_epoch: 1,
                is_epoch_current,
                start_offset: 110,
                complete_count: 0,
                batches: Vec::new(),
            };
            submit(&mut node, "g", begin);
            submit(&mut node, "g", write);
            node.reload(true);
            let starts = [(1, 0), (2, 10), (3, 160)].map(|(e, o)| (LeaderEpoch(e), Offset(o)));
            let read = ShareStateOperation::Read {
                leader_epoch: 3,
                epoch_starts: EpochStarts(starts.into()),
            };
            assert_eq!(submit(&mut node, "g", read).start_offset, start_offset);
        }
    }
}

#[test]
fn share_state_is_persisted_fenced_and_deleted() {
    let mut node =
        Node::<ShareCoordinatorShard>::new(ShareCoordinatorConfig { updates_per_snapshot: 3 });
    let read =
        |leader_epoch| ShareStateOperation::Read { leader_epoch, epoch_starts: Default::default() };
    let write =
        |state_epoch, leader_epoch, start_offset, first, state| ShareStateOperation::Write {
            state_epoch,
            leader_epoch,
            is_epoch_current: false,
            start_offset,
            complete_count: 1,
            batches: vec![StateBatch { first, last: first + 1, state, count: 1 }],
        };
    let begin = |state_epoch| ShareStateOperation::Initialize { state_epoch, start_offset: -1 };
    assert_eq!(submit(&mut node, "g", read(1)).error, ErrorCode::InvalidRequest);
    assert_eq!(submit(&mut node, "g", ShareStateOperation::ReadSummary).start_offset, -1);
    assert_eq!(submit(&mut node, "g", begin(5)).error, ErrorCode::None);
    assert_eq!(submit(&mut node, "g", begin(4)).error, ErrorCode::FencedStateEpoch);
    assert_eq!(submit(&mut node, "g", read(2)).start_offset, -1);
    assert_eq!(submit(&mut node, "g", read(1)).error, ErrorCode::FencedLeaderEpoch);
    let done = DeliveryState::Acknowledged;
    assert_eq!(submit(&mut node, "g", write(5, 1, 0, 0, done)).error, ErrorCode::FencedLeaderEpoch);
    assert_eq!(submit(&mut node, "g", write(4, 2, 0, 0, done)).error, ErrorCode::FencedStateEpoch);
    for first in [i64::MIN, -1, i64::MAX - 1] {
        let error = submit(&mut node, "g", write(5, 2, 0, first, done)).error;
        assert_eq!(error, ErrorCode::InvalidRequest, "no records are at {first}");
    }
    for first in 0..9 {
        let state = if first % 3 == 0 { done } else { DeliveryState::Available };
        assert_eq!(submit(&mut node, "g", write(5, 2, first, first, state)).error, ErrorCode::None);
        let before = submit(&mut node, "g", read(2));
        node.reload(true);
        assert_eq!(submit(&mut node, "g", read(2)), before);
        assert_eq!(before.start_offset, first);
    }
    submit(&mut node, "other", begin(1));
    // Pruning rewrites old snapshots, so the state must survive the loss of the log's prefix.
    node.advance(3 * 300_000);
    let ShareCoordinatorAction::PruneRecords(offset) = *node.actions.last().unwrap();
    let state = submit(&mut node, "g", read(2));
    node.log.iter_mut().take(offset.0 as usize).for_each(crate::node::Entry::forget);
    node.reload(true);
    assert_eq!(submit(&mut node, "g", read(2)), state);
    assert_eq!(submit(&mut node, "g", ShareStateOperation::Delete).error, ErrorCode::None);
    node.reload(true);
    assert_eq!(submit(&mut node, "g", read(2)).error, ErrorCode::InvalidRequest);
    assert_eq!(submit(&mut node, "other", read(0)).error, ErrorCode::None);
}

#[test]
fn a_deleted_topic_is_dropped_from_the_group_after_a_failed_append() {
    let mut node = GroupNode::new(GroupCoordinatorConfig::default());
    node.delete_topics(image(&[(1, 1), (2, 1)]));
    let key = ShareKey { group: "g".into(), topic_id: Uuid::from_u128(2), partition: 0 };
    let update = SharePartitionsUpdate { initialized: vec![key.clone()], ..Default::default() };
    node.handle(GroupOperation::UpdateSharePartitions { group: "g".into(), update }, 0);
    let (epoch, _) = heartbeat(&mut node, 0);
    node.delete_topics(image(&[(1, 1)]));
    node.fail_next_append();
    for is_listed in [true, false] {
        let (group_id, member_id) = ("g".into(), "m".into());
        let request = ShareGroupHeartbeatRequest {
            group_id,
            member_id,
            member_epoch: epoch,
            ..Default::default()
        };
        node.handle(GroupOperation::ShareGroupHeartbeat(Box::new(request)), 1);
        let response = node.query(GroupOperation::DescribeSharePartitions(key.group.clone()));
        let GroupResponse::SharePartitions(Ok(state)) = response else { panic!() };
        assert_eq!(state.partitions.contains(&key), is_listed);
    }
}

#[test]
fn a_late_write_changes_neither_the_start_offset_nor_its_complete_count() {
    let mut node =
        Node::<ShareCoordinatorShard>::new(ShareCoordinatorConfig { updates_per_snapshot: 2 });
    let initial = submit(
        &mut node,
        "g",
        ShareStateOperation::Initialize { state_epoch: 0, start_offset: -1 },
    );
    let stored =
        [(10, 3), (10, 1), (4, 7), (12, 1), (-1, 6)].map(|(start_offset, complete_count)| {
            let write = ShareStateOperation::Write {
                state_epoch: 0,
                leader_epoch: 0,
                is_epoch_current: false,
                start_offset,
                complete_count,
                batches: Vec::new(),
            };
            submit(&mut node, "g", write);
            node.reload(true);
            let state = submit(&mut node, "g", ShareStateOperation::ReadSummary);
            (state.start_offset, state.complete_count)
        });
    assert_eq!(stored, [(10, 3), (10, 3), (10, 3), (12, 1), (12, 1)]);
    assert_eq!(initial.complete_count, -1);
}

#[test]
fn the_group_id_in_a_share_key_may_contain_colons() {
    for (group, partition, is_valid) in
        [("a:b", 0, true), (":", 0, true), ("g", -1, true), (" ", 0, false), ("", 0, false)]
    {
        let key = ShareKey { group: group.into(), topic_id: Uuid::from_u128(7), partition };
        let found = ottla_coordinator::CoordinatorKind::Share.partition(&key.to_string(), 50);
        assert_eq!(found.is_ok(), is_valid, "{key}");
    }
}

#[test]
fn a_member_leaves_with_epoch_minus_one_and_lower_epochs_are_invalid() {
    let mut node = GroupNode::new(GroupCoordinatorConfig::default());
    node.delete_topics(image(&[(1, 1)]));
    let (epoch, _) = heartbeat(&mut node, 0);
    let errors = [-3, -2, epoch, -1, epoch].map(|epoch| send(&mut node, "m", epoch).error_code);
    assert_eq!(errors, [42, 42, 0, 0, 25]);
}

#[test]
fn aborted_batches_are_archived_and_never_delivered() {
    let mut p = SharePartition::new(LIMITS, 0, &[]);
    let batches = p.give_up(&[(0, 3)]).unwrap().batches;
    let persisted: Vec<_> = batches.iter().map(|b| (b.first, b.last, b.state)).collect();
    assert_eq!(persisted, [(0, 3, DeliveryState::Archived)]);
    assert_eq!((p.start(), &*acquire(&mut p, "m", 0)), (4, "4-9:1"));
}

/// A share coordinator after one write for group `g`, in state epoch 1.
fn with_state(start_offset: i64, batches: Vec<StateBatch>) -> Node<ShareCoordinatorShard> {
    let mut node = Node::new(ShareCoordinatorConfig { updates_per_snapshot: 3 });
    submit(&mut node, "g", ShareStateOperation::Initialize { state_epoch: 1, start_offset: -1 });
    let write = ShareStateOperation::Write {
        state_epoch: 1,
        leader_epoch: 0,
        is_epoch_current: false,
        start_offset,
        complete_count: 0,
        batches,
    };
    assert_eq!(submit(&mut node, "g", write).error, ErrorCode::None);
    node
}

#[test]
fn overlapping_state_batches_merge_by_delivery_count_and_then_by_state() {
    use DeliveryState::{Acknowledged, Available};
    let old = StateBatch { first: 0, last: 9, state: Available, count: 2 };
    for (state, count, wins) in
        [(Available, 3, true), (Acknowledged, 2, true), (Acknowledged, 1, false)]
    {
        let new = StateBatch { first: 3, last: 5, state, count };
        let split = vec![StateBatch { last: 2, ..old }, new, StateBatch { first: 6, ..old }];
        let mut node = with_state(0, vec![old, new]);
        let read = submit(
            &mut node,
            "g",
            ShareStateOperation::Read { leader_epoch: 0, epoch_starts: Default::default() },
        );
        assert_eq!(read.batches, if wins { split } else { vec![old] }, "{new:?}");
    }
}

#[test]
fn initializing_with_a_higher_state_epoch_resets_the_start_offset() {
    let mut node = with_state(10, Vec::new());
    submit(&mut node, "g", ShareStateOperation::Initialize { state_epoch: 2, start_offset: -1 });
    let state = submit(&mut node, "g", ShareStateOperation::ReadSummary);
    assert_eq!((state.state_epoch, state.start_offset), (2, -1));
}

#[test]
fn deleted_state_is_initialized_again_for_a_member_that_joined_meanwhile() {
    // With two partitions, the first is confirmed while its topic is still initializing.
    for partitions in [1, 2] {
        let mut node = GroupNode::new(GroupCoordinatorConfig::default());
        node.delete_topics(image(&[(1, partitions)]));
        let key = ShareKey { group: "g".into(), topic_id: Uuid::from_u128(1), partition: 0 };
        heartbeat(&mut node, 0);
        node.handle(GroupOperation::ShareGroupStateInitialized(key.clone()), 0);
        let update = SharePartitionsUpdate { deleted: vec![key.clone()], ..Default::default() };
        node.handle(GroupOperation::UpdateSharePartitions { group: "g".into(), update }, 0);
        node.actions.clear();
        heartbeat(&mut node, 0);
        node.advance(1000);
        let initializes = |action: &GroupCoordinatorAction| match action {
            GroupCoordinatorAction::InitializeShareGroupState { key: other, .. } => *other == key,
            _ => false,
        };
        assert!(node.actions.iter().any(initializes), "{partitions} partitions");
    }
}

#[test]
fn a_group_recovers_from_an_interrupted_deletion_of_its_offsets() {
    let mut node = GroupNode::new(GroupCoordinatorConfig::default());
    node.delete_topics(image(&[(1, 1)]));
    let key = ShareKey { group: "g".into(), topic_id: Uuid::from_u128(1), partition: 0 };
    let update = SharePartitionsUpdate { initialized: vec![key.clone()], ..Default::default() };
    node.handle(GroupOperation::UpdateSharePartitions { group: "g".into(), update }, 0);
    let update = SharePartitionsUpdate { deleting: vec![key], ..Default::default() };
    node.handle(GroupOperation::UpdateSharePartitions { group: "g".into(), update }, 0);
    node.actions.clear();
    node.reload(false);
    heartbeat(&mut node, 0);
    node.advance(1000);
    assert!(
        node.actions.iter().any(|action| matches!(
            action,
            GroupCoordinatorAction::InitializeShareGroupState { .. }
        ))
    );
}
