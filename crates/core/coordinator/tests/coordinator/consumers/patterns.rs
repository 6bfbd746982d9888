//! Subscriptions by regular expression have the syntax and the meaning that RE2/J gives them.

use ottla_coordinator::{GroupOperation, TopicFilter};
use ottla_protocol::messages::ConsumerGroupHeartbeatRequest;

use super::{Classic, Group, heartbeat, image, join};
use crate::node::Entry;

fn subscribe(member: &str, pattern: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        subscribed_topic_regex: Some(pattern.into()),
        ..join(member, "")
    }
}

#[test]
fn subscriptions_match_the_same_topics_as_re2j() {
    let table = include_str!("../../../testdata/patterns/re2j.txt");
    let mut lines = table.lines().filter(|line| !line.starts_with('#'));
    let topics: Vec<(&str, i32)> = lines.next().unwrap().split(' ').map(|name| (name, 1)).collect();
    for line in lines {
        let (pattern, expected) = line.split_once(" => ").unwrap();
        let mut group = Group::new(&[], 0);
        group.node.delete_topics(crate::streams::image(&topics));
        let found =
            if group.heartbeat(subscribe("a", pattern)) == "error INVALID_REGULAR_EXPRESSION" {
                "invalid".to_owned()
            } else {
                let assigned = group.describe().members.remove(0).assignment.topic_partitions;
                let names: Vec<&str> = assigned.iter().map(|topic| &*topic.topic_name).collect();
                format!("[{}]", names.join(" "))
            };
        assert_eq!(found, expected, "{pattern}");
    }
}

#[test]
fn a_stored_pattern_that_re2j_rejects_keeps_working_in_its_group() {
    let mut group = Group::new(&[(1, 1)], 0);
    assert_eq!(group.heartbeat(subscribe("a", r"(?x)t\d")), "error INVALID_REGULAR_EXPRESSION");
    assert_eq!(group.heartbeat(subscribe("a", r"(?i)t\d")), "2 [1-0]");
    for entry in &mut group.node.log {
        let Entry::Record(_, record) = entry else { continue };
        for bytes in record.value.iter_mut().chain([&mut record.key]) {
            if let Some(at) = bytes.windows(4).position(|window| window == b"(?i)") {
                *bytes = [&bytes[..at], b"(?x)", &bytes[at + 4..]].concat().into();
            }
        }
    }
    group.node.reload(false);
    group.node.delete_topics(image(&[(1, 1), (2, 1)]));
    group.node.advance(1000);
    assert_eq!(group.heartbeat(heartbeat("a", 2, None)), "3 [1-0 2-0]");
    assert_eq!(group.heartbeat(subscribe("b", r"(?x)t\d")), "4 []");
}

#[test]
fn a_pattern_that_takes_too_long_to_case_fold_is_rejected() {
    let result = |flags: &str, class: &str, count: usize| {
        let pattern = format!("{flags}t1|{}", class.repeat(count));
        Group::new(&[(1, 1)], 0).heartbeat(subscribe("a", &pattern))
    };
    for class in [r"\p{Any}", r"[\Da]", r"[\PNa]", "[[:^digit:]a]", r"[\x00-\x{10ffff}]"] {
        assert_eq!(result("(?i)", class, 17), "error INVALID_REGULAR_EXPRESSION", "{class}");
        assert_eq!(result("(?i)", class, 1), "2 [1-0]", "{class}");
        assert_eq!(result("", class, 17), "2 [1-0]", "{class}");
    }
    assert_eq!(result("(?i)", r"\S[^.][\w.-].\pL", 40), "2 [1-0]");
}

#[test]
fn a_classic_join_does_not_add_unauthorized_topics_to_a_regex_subscription() {
    let send = |group: &mut Group, request| {
        let filter = TopicFilter::new(|topic| topic != "t3");
        group
            .send(GroupOperation::ConsumerGroupHeartbeat { request: Box::new(request), filter }, 1);
    };
    let mut group = Group::new(&[(1, 1), (2, 1), (3, 1)], 0);
    send(&mut group, subscribe("a", "t[234]"));
    group.node.delete_topics(image(&[(1, 1), (2, 1), (3, 1), (4, 1)]));
    group.node.advance(1000);
    group.classic_join(&mut Classic::of_instance("i"), &[]);
    send(&mut group, heartbeat("a", 2, None));
    let member = group.describe().members.into_iter().find(|m| m.member_id == "a").unwrap();
    let topics = member.assignment.topic_partitions.into_iter().map(|topic| topic.topic_name);
    assert_eq!(topics.collect::<Vec<_>>(), ["t2", "t4"]);
}

#[test]
fn the_acls_of_a_member_without_a_regex_do_not_limit_a_regex_subscription() {
    let mut group = Group::new(&[(1, 1), (2, 1)], 0);
    group.heartbeat(subscribe("a", "t2"));
    assert_eq!(group.heartbeat(join("b", "t1")), "3 [1-0]");
    group.node.delete_topics(image(&[(1, 1), (2, 1)]));
    group.node.advance(1000);
    let (request, filter) =
        (heartbeat("b", 3, None).into(), TopicFilter::new(|topic| topic != "t2"));
    group.send(GroupOperation::ConsumerGroupHeartbeat { request, filter }, 1);
    assert_eq!(group.heartbeat(heartbeat("a", 2, None)), "3 null");
}

#[test]
fn a_regex_is_resolved_again_without_a_metadata_change() {
    let mut group = Group::new(&[(1, 1), (2, 1)], 0);
    for request in [subscribe("a", "t.*"), heartbeat("a", 2, None)] {
        let filter = TopicFilter::new(|topic| topic != "t2");
        group.send(GroupOperation::ConsumerGroupHeartbeat { request: request.into(), filter }, 1);
        group.node.advance(1000);
    }
    assert!((0..21).any(|_| {
        group.node.advance(30_000);
        group.heartbeat(heartbeat("a", 2, None)) == "3 [1-0 2-0]"
    }));
}

#[test]
fn a_stored_pattern_above_the_size_limit_keeps_its_topics() {
    let mut group = Group::new(&[(1, 1)], 0);
    let pattern = format!("t1{}", "|x[a-z]{1,100}y".repeat(50));
    assert_eq!(group.heartbeat(subscribe("a", &pattern)), "2 [1-0]");
    for entry in &mut group.node.log {
        let Entry::Record(_, record) = entry else { continue };
        for bytes in record.value.iter_mut().chain([&mut record.key]) {
            while let Some(at) = bytes.windows(4).position(|window| window == b"100}") {
                *bytes = [&bytes[..at], b"999}", &bytes[at + 4..]].concat().into();
            }
        }
    }
    group.node.reload(false);
    group.node.delete_topics(image(&[(1, 1)]));
    group.node.advance(1000);
    assert_eq!(group.heartbeat(heartbeat("a", 2, None)), "2 null");
}

#[test]
fn regex_members_with_different_acls_do_not_keep_rebalancing() {
    let mut group = Group::new(&[(1, 2), (2, 2)], 0);
    group.heartbeat(subscribe("a", "t.*"));
    group.node.advance(1000);
    let (request, filter) = (subscribe("b", "t.*").into(), TopicFilter::new(|t| t != "t2"));
    group.send(GroupOperation::ConsumerGroupHeartbeat { request, filter }, 1);
    group.node.advance(1000);
    group.heartbeat(heartbeat("a", 2, None));
    assert_eq!(group.describe().group_epoch, 3);
}
