//! A group has one type, also after failed appends.

use ottla_coordinator::GroupOperation;
use ottla_protocol::ErrorCode;

use super::{Classic, Group, heartbeat, join};
use crate::node::Entry;
use crate::streams;

/// A group of the given type with either a member or an offset.
fn group_of(kind: &str, has_member: bool) -> Group {
    let mut group = Group::new(&[(1, 4)], 0);
    match kind {
        "classic" => drop(group.start_classic("i")),
        "consumer" => drop(group.heartbeat(join("a", "t1"))),
        _ => {
            drop(group.send(GroupOperation::StreamsGroupHeartbeat(Box::new(streams::join("a"))), 1))
        }
    }
    if !has_member {
        group.node.advance(60_000);
        assert_eq!(group.commit("", -1, 0), ErrorCode::None);
    }
    group
}

#[test]
fn a_failed_first_join_leaves_the_group_as_it_was() {
    for kind in ["consumer", "streams"] {
        let mut group = group_of(kind, false);
        group.node.fail_next_append();
        assert_eq!(
            group.classic_join(&mut Classic::of_instance("i"), &[]).unwrap().error_code,
            ErrorCode::CoordinatorNotAvailable.code()
        );
        assert_eq!(group.types(), [kind]);
        let x = group.start_classic("i");
        group.records();
        group.node.reload(false);
        assert_eq!(group.records(), "", "the log needs no repair");
        assert_eq!(group.types(), ["classic"]);
        assert_eq!(group.commit(&x.id, x.generation, 0), ErrorCode::None);
    }
}

#[test]
fn a_log_with_two_types_loads_as_one_group_and_is_repaired() {
    for (first, second, expected) in [
        (("consumer", false), ("classic", true), "classic"),
        (("consumer", false), ("classic", false), "classic"),
        (("streams", false), ("classic", true), "classic"),
        (("consumer", true), ("classic", false), "consumer"),
        (("consumer", false), ("streams", false), "streams"),
        (("streams", false), ("consumer", false), "consumer"),
    ] {
        let mut group = group_of(first.0, first.1);
        group.node.log.extend(group_of(second.0, second.1).node.log);
        group.records();
        group.node.fail_next_append();
        for is_repaired_now in [false, true, false] {
            group.node.reload(false);
            assert_eq!(group.types(), [expected], "{first:?} {second:?}");
            // Kafka cannot load the tombstones of another type after a classic group.
            let has_tombstones = is_repaired_now && expected != "classic";
            assert_eq!(!group.records().is_empty(), has_tombstones, "{first:?} {second:?}");
            assert_eq!(group.node.shard.committed().count(), 1);
        }
        if first.1 {
            assert_eq!(group.heartbeat(heartbeat("a", 2, None)), "2 null");
        }
    }
}

#[test]
fn a_deletion_also_removes_the_partition_metadata_that_kafka_4_0_writes() {
    let mut group = group_of("consumer", false);
    group.send(GroupOperation::DeleteGroups(vec!["g".into()]), 2);
    let last = group.node.log.last_chunk::<3>().unwrap();
    let types = last.each_ref().map(|entry| match entry {
        Entry::Record(_, record) => (record.key[1], record.value.is_none()),
        Entry::Marker(..) => panic!("expected a record"),
    });
    assert_eq!(types, [(6, true), (4, true), (3, true)]);
}
