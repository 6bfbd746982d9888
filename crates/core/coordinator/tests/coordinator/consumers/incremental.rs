//! A group follows joins, leaves and metadata changes without recomputing what they leave alone.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ottla_coordinator::{GroupOperation, Machine, TopicFilter};
use ottla_metadata::Image;
use ottla_protocol::messages as m;
use ottla_protocol::{MetadataRecord, Uuid};
use ottla_testkit::Rng;

use super::{Group, heartbeat, join};

fn apply(group: &mut Group, record: impl Into<MetadataRecord>) {
    let mut image = Image::clone(group.node.image.as_ref().unwrap());
    image.replay(&record.into()).unwrap();
    group.node.delete_topics(image);
}

fn create(group: &mut Group, name: &str, id: u128) {
    let topic_id = Uuid::from_u128(id);
    apply(group, m::TopicRecord { name: name.into(), topic_id, ..<_>::default() });
    apply(group, m::PartitionRecord { topic_id, partition_id: 0, ..<_>::default() });
}

fn subscribe(member: &str, topics: &str, regex: &str) -> m::ConsumerGroupHeartbeatRequest {
    m::ConsumerGroupHeartbeatRequest {
        subscribed_topic_regex: Some(regex.into()),
        ..join(member, topics)
    }
}

#[test]
fn a_regex_is_matched_only_against_what_changed() {
    let mut group = Group::new(&[(1, 1), (2, 1), (3, 1)], 0);
    let mut config = group.node.config.clone();
    config.consumer.regex_refresh_ms = 20_000;
    group.node.shard.set_config(config);
    // Returns whether a heartbeat counts as expensive, and how many topics it matches.
    let matched = |group: &mut Group| {
        group.node.advance(1000);
        let count = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&count);
        let filter =
            TopicFilter::new(move |_| counter.fetch_add(1, Ordering::Relaxed) < usize::MAX);
        let request = heartbeat("a", group.describe().members[0].member_epoch, None).into();
        let command = GroupOperation::ConsumerGroupHeartbeat { request, filter };
        let is_expensive = group.node.shard.is_expensive(&command, &group.node.context(1));
        group.send(command, 1);
        (is_expensive, count.load(Ordering::Relaxed))
    };
    group.heartbeat(subscribe("a", "", "t.*"));
    matched(&mut group);
    let topic_id = Uuid::from_u128(1);
    apply(
        &mut group,
        m::PartitionChangeRecord { topic_id, partition_id: 0, leader: 2, ..<_>::default() },
    );
    assert_eq!(matched(&mut group), (false, 0), "after an election");
    create(&mut group, "t4", 4);
    assert_eq!(matched(&mut group), (true, 1), "after a topic creation");
    apply(&mut group, m::AccessControlEntryRecord::default());
    assert_eq!(matched(&mut group), (true, 4), "after a new ACL");
    group.node.advance(18_000);
    assert_eq!([matched(&mut group), matched(&mut group)], [(false, 0), (true, 4)]);
}

#[test]
fn the_assignment_interval_counts_from_the_end_of_a_slow_assignment() {
    let mut group = Group::new(&[(1, 4)], 1000);
    group.heartbeat(join("a", "t1"));
    group.node.sleep(3000);
    group.node.shard.finished(group.node.now);
    group.heartbeat(join("b", "t1"));
    assert_eq!(group.state(), "Assigning 3/2");
    group.node.sleep(1000);
    group.node.shard.finished(group.node.now);
    group.heartbeat(join("c", "t1"));
    assert_eq!(group.state(), "Reconciling 4/4");
}

#[test]
fn an_assignment_that_fails_to_append_waits_for_the_interval_too() {
    let mut group = Group::new(&[(1, 4)], 1000);
    group.heartbeat(join("a", "t1"));
    group.heartbeat(join("b", "t1"));
    group.node.sleep(1000);
    group.node.fail_next_append();
    assert!(group.heartbeat(heartbeat("a", 2, None)).starts_with("error"));
    group.heartbeat(heartbeat("a", 2, None));
    assert_eq!(group.state(), "Assigning 3/2");
    group.node.sleep(1000);
    group.heartbeat(heartbeat("a", 2, None));
    assert_eq!(group.state(), "Reconciling 3/3");
}

#[test]
fn a_regex_that_is_matched_in_steps_misses_no_topic_change_between_them() {
    for seed in crate::seeds(500) {
        let (mut rng, mut group) = (Rng::new(seed), Group::new(&[(1, 1), (2, 1), (3, 1)], 0));
        for _ in 0..6 {
            group.node.advance(1000);
            let (regex, names) = *rng.pick(&[("t[0-2]", ["t0", "t2"]), ("t[134]", ["t3", "t4"])]);
            let count = Arc::new(AtomicUsize::new(0));
            let counter = Arc::clone(&count);
            let filter = TopicFilter::new(move |name| {
                counter.fetch_add(1, Ordering::Relaxed);
                name != "t1"
            });
            let request = subscribe("a", "", regex).into();
            let mut command = GroupOperation::ConsumerGroupHeartbeat { request, filter };
            loop {
                change_metadata(&mut group, &mut rng);
                let steps = Cell::new(rng.below(6) as i32);
                let has_time = || steps.replace(steps.get() - 1) > 0;
                if group.node.shard.prepare(&mut command, group.node.now, &has_time) {
                    break;
                }
            }
            let prepared = count.load(Ordering::Relaxed);
            group.send(command, 1);
            assert_eq!(count.load(Ordering::Relaxed), prepared, "seed {seed}: matched again");
            group.node.advance(1000);
            let (request, filter) =
                (subscribe("a", "", regex).into(), TopicFilter::new(|name| name != "t1"));
            group.send(GroupOperation::ConsumerGroupHeartbeat { request, filter }, 1);
            let image = group.node.image.clone().unwrap();
            let expected: Vec<_> =
                names.into_iter().filter(|name| image.topic(name).is_some()).collect();
            let target = group.describe().members.remove(0).target_assignment.topic_partitions;
            let mut assigned: Vec<&str> = target.iter().map(|topic| &*topic.topic_name).collect();
            assigned.sort_unstable();
            assert_eq!(assigned, expected, "seed {seed}");
        }
    }
}

#[test]
fn a_heartbeat_skips_a_refresh_rather_than_wait_for_it() {
    let mut group = Group::new(&[(1, 1)], 0);
    group.heartbeat(subscribe("a", "", "t.*"));
    create(&mut group, "t2", 2);
    let request = heartbeat("a", 2, None).into();
    let mut command = GroupOperation::ConsumerGroupHeartbeat { request, filter: <_>::default() };
    assert!(group.node.shard.prepare(&mut command, group.node.now, &|| false));
    group.send(command, 1);
    assert_eq!(group.describe().group_epoch, 2);
    assert_eq!(group.heartbeat(heartbeat("a", 2, None)), "3 [1-0 2-0]");
}

fn change_metadata(group: &mut Group, rng: &mut Rng) {
    let (image, name) = (group.node.image.clone().unwrap(), format!("t{}", rng.below(5)));
    let Some(topic) = image.topic(&name) else {
        return create(group, &name, rng.next_u64().into());
    };
    let (topic_id, partition_id, broker_id) =
        (topic.id, topic.partition_count() as i32, rng.below(2) as i32);
    let rack = Some(rng.below(2).to_string().into());
    let (replicas, directories) = (Some(vec![broker_id]), Some(vec![Uuid::ONE]));
    match rng.below(4) {
        0 => apply(group, m::RemoveTopicRecord { topic_id, ..<_>::default() }),
        1 => apply(group, m::PartitionRecord { topic_id, partition_id, ..<_>::default() }),
        2 => apply(group, m::RegisterBrokerRecord { broker_id, rack, ..<_>::default() }),
        _ => apply(
            group,
            m::PartitionChangeRecord {
                topic_id,
                partition_id: 0,
                replicas,
                directories,
                ..<_>::default()
            },
        ),
    }
}

#[test]
fn a_reloaded_group_finds_nothing_that_the_incremental_updates_missed() {
    for seed in crate::seeds(500) {
        let (mut rng, mut group, mut members) =
            (Rng::new(seed), Group::new(&[], 0), BTreeMap::new());
        for _ in 0..rng.below(60) {
            group.node.advance(rng.below(700));
            let id = rng.below(4).to_string();
            let request = match (rng.below(6), members.get(&id)) {
                (0 | 1, _) => {
                    change_metadata(&mut group, &mut rng);
                    continue;
                }
                (2, _) => heartbeat(&id, -1, None),
                (3 | 4, Some(same)) => Clone::clone(same),
                _ => {
                    let regex = ["", "", "t[0-2]", "t[24]"][rng.below(4) as usize];
                    subscribe(&id, &format!("t{},t{}", rng.below(5), rng.below(5)), regex)
                }
            };
            if rng.below(4) == 0 {
                group.node.fail_next_append();
            }
            if !group.heartbeat(request.clone()).starts_with("error") {
                members.insert(id, request);
            }
            group.node.failures.clear();
        }
        let settle = |group: &mut Group| {
            group.node.advance(1000);
            members.values().for_each(|request| drop(group.heartbeat(request.clone())));
            group.describe().group_epoch
        };
        let epoch = settle(&mut group);
        group.node.reload(false);
        assert_eq!(settle(&mut group), epoch, "seed {seed}");
    }
}

#[test]
fn a_topic_that_one_principal_could_not_see_is_found_at_the_next_topic_creation() {
    let mut group = Group::new(&[(1, 1)], 0);
    for _ in 0..2 {
        let (request, filter) = (subscribe("a", "", "t.*").into(), TopicFilter::new(|_| false));
        group.send(GroupOperation::ConsumerGroupHeartbeat { request, filter }, 1);
    }
    create(&mut group, "other", 2);
    group.node.advance(1000);
    assert_eq!(group.heartbeat(heartbeat("a", 2, None)), "3 [1-0]");
}
