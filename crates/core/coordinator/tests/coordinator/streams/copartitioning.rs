//! The partition counts of repartition topics.

use ottla_protocol::codec::LogRecord as _;
use ottla_protocol::log_record::key_type;
use ottla_protocol::messages::streams_group_heartbeat_request::{
    CopartitionGroup, Subtopology, TopicInfo,
};
use ottla_protocol::messages::{StreamsGroupHeartbeatRequest, StreamsGroupTopologyKey};
use ottla_testkit::Rng;

use super::{Group, heartbeat, join};
use crate::node::Entry;

/// Parses `inputs>outputs`. Inputs are co-partitioned (`+`) or merged (`,`). Names that start with
/// `r` are repartition topics, and `r=3` has a fixed partition count.
fn subtopology(id: usize, text: &str) -> Subtopology {
    let (inputs, outputs) = text.split_once('>').unwrap_or((text, ""));
    let mut sub = Subtopology { subtopology_id: id.to_string().into(), ..Default::default() };
    sub.repartition_sink_topics = outputs.split_terminator(',').map(Into::into).collect();
    for input in inputs.split(['+', ',']) {
        let (name, count) = input.split_once('=').unwrap_or((input, "0"));
        let (name, partitions) = (name.into(), count.parse().unwrap());
        if input.starts_with('r') {
            sub.repartition_source_topics.push(TopicInfo {
                name,
                partitions,
                ..Default::default()
            });
        } else {
            sub.source_topics.push(name);
        }
    }
    if inputs.contains('+') {
        sub.copartition_groups.push(CopartitionGroup {
            source_topics: (0..sub.source_topics.len() as i16).collect(),
            repartition_source_topics: (0..sub.repartition_source_topics.len() as i16).collect(),
            ..Default::default()
        });
    }
    sub
}

fn join_with(parts: &[&str]) -> StreamsGroupHeartbeatRequest {
    let mut request = join("a");
    request.topology.as_mut().unwrap().subtopologies =
        parts.iter().enumerate().map(|(id, text)| subtopology(id, text)).collect();
    request
}

#[test]
fn partition_counts_do_not_depend_on_the_order_of_subtopologies() {
    let mut rng = Rng::new(0);
    for (topology, existing, expected) in [
        ("six>r1 two+r1", None, "r1=2"),
        ("two>r1 six+r1", None, "r1=6"),
        ("two>r1 six>r2 r1+r2", None, "r1=6 r2=6"),
        ("two>r1 six>r2 r1=3+r2", None, "r1=3 r2=3"),
        ("two>r1 six>r1 r1>r2 r2", None, "r1=6 r2=6"),
        ("six>r1,r2 r1+r2 two+r2", None, "r1=2 r2=2"),
        ("six+r2>r1 two+r1>r2", None, "r1=2 r2=6"),
        ("six>r1 two+r1>r2 r2", None, "r1=2 r2=6"),
        // Kafka creates r2 with either count, depending on the order.
        ("six>r1 two+r1>r2 r2", Some(("r2", 2)), "r1=2"),
        ("six>r1 two+r1>r2 r2", Some(("r2", 6)), "r1=2"),
        ("six>r1 two+r1>r2 r2", Some(("r2", 3)), "mismatch"),
        ("six>r1 two+r1>r2 r2", Some(("r1", 6)), "mismatch"),
        ("six>r1 two+r1=3", None, "mismatch"),
        ("six>r1 two+r1 six+r1", None, "mismatch"),
        ("two+six>r1 r1", None, "mismatch"),
    ] {
        let topics: Vec<_> = [("two", 2), ("six", 6)].into_iter().chain(existing).collect();
        let mut parts: Vec<&str> = topology.split(' ').collect();
        for _ in 0..40 {
            parts.sort_by_cached_key(|_| rng.next_u64());
            let mut group = Group::new(&topics, 0);
            let status = group.send(join_with(&parts)).status.unwrap();
            let created =
                group.to_create.iter().map(|t| format!("{}={}", t.name, t.num_partitions));
            let mismatch =
                status.iter().filter(|s| s.status_code == 2).map(|_| "mismatch".to_owned());
            let mut found: Vec<String> = created.chain(mismatch).collect();
            found.sort();
            assert_eq!(found.join(" "), expected, "{parts:?} {existing:?}");
        }
    }
}

#[test]
fn a_group_that_was_running_on_a_wrong_partition_count_loses_its_tasks() {
    let topics = [("one", 1), ("two", 2), ("r1", 2)];
    let (mut group, mut joined) = (Group::new(&topics, 0), Group::new(&topics, 0));
    group.send(join_with(&["one,r1", "two>r1"]));
    group.node.advance(3_000);
    assert_eq!(group.heartbeat(heartbeat("a", 1, None)), "2 [0_0 0_1 1_0 1_1] ()");
    joined.send(join_with(&["one+r1", "two>r1"]));
    group.node.log.extend(joined.node.log.into_iter().filter(|entry| {
        matches!(entry, Entry::Record(_, r) if key_type(&r.key).unwrap() == StreamsGroupTopologyKey::TYPE)
    }));
    group.node.reload(false);
    assert_eq!(group.heartbeat(heartbeat("a", 2, None)), "2 [] (2)");
    assert_eq!(group.state(), "NotReady 3/3");
}
