//! Chooses the brokers for additional replicas.

use std::collections::BTreeMap;

pub(super) use crate::client::admin::reassignments::Assignment;

/// The rack of each broker.
pub(super) type Brokers = BTreeMap<i32, Option<String>>;

/// Adds replicas to each partition that has fewer than `count`. Existing replicas keep their order, so no
/// leader changes. New replicas go to unused racks first, then to the brokers with the fewest of the topic.
pub(super) fn raise(current: &Assignment, brokers: &Brokers, count: usize) -> Assignment {
    let mut loads: BTreeMap<(&str, i32), usize> = BTreeMap::new();
    let mut totals: BTreeMap<i32, usize> = BTreeMap::new();
    for (partition, replicas) in current {
        for broker in replicas {
            *loads.entry((&partition.topic, *broker)).or_default() += 1;
            *totals.entry(*broker).or_default() += 1;
        }
    }
    let mut raised = Assignment::new();
    for (partition, replicas) in current.iter().filter(|(_, replicas)| replicas.len() < count) {
        let mut replicas = replicas.clone();
        while replicas.len() < count {
            let in_rack = |rack: &Option<String>| {
                let racks = replicas.iter().filter_map(|id| brokers.get(id));
                racks.filter(|other| rack.is_some() && *other == rack).count()
            };
            let load = |id: i32| loads.get(&(partition.topic.as_str(), id)).copied().unwrap_or(0);
            let total = |id: i32| totals.get(&id).copied().unwrap_or(0);
            let free = brokers.iter().filter(|(id, _)| !replicas.contains(id));
            let best = free.min_by_key(|(id, rack)| (in_rack(rack), load(**id), total(**id), **id));
            let Some((&id, _)) = best else { break };
            replicas.push(id);
            *loads.entry((&partition.topic, id)).or_default() += 1;
            *totals.entry(id).or_default() += 1;
        }
        raised.insert(partition.clone(), replicas);
    }
    raised
}

/// `min.insync.replicas` for an internal topic: 2, as in Kafka, or 1 if it has fewer than three replicas.
pub(super) fn min_isr(replicas: usize) -> usize {
    replicas.saturating_sub(1).clamp(1, 2)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::TopicPartition;

    fn alone(topic: &str, count: i32) -> Assignment {
        (0..count).map(|index| (TopicPartition::new(topic, index), vec![1])).collect()
    }

    fn brokers(racks: &[&str]) -> Brokers {
        let rack = |name: &&str| (!name.is_empty()).then(|| (*name).to_owned());
        (1..).zip(racks.iter().map(rack)).collect()
    }

    fn loads(assignment: &Assignment) -> Vec<usize> {
        let mut loads = BTreeMap::new();
        assignment.values().flatten().for_each(|id| *loads.entry(*id).or_default() += 1);
        loads.into_values().collect()
    }

    #[test]
    fn replicas_are_added_evenly_behind_those_that_are_there() {
        let raised = raise(&alone("t", 50), &brokers(&["", "", "", "", ""]), 3);
        assert!(raised.values().all(|replicas| replicas.len() == 3 && replicas[0] == 1));
        assert_eq!(loads(&raised), [50, 25, 25, 25, 25]);
        let raised = raise(&alone("t", 2), &brokers(&["", "", ""]), 3);
        assert!(raised.values().all(|replicas| replicas.len() == 3));
    }

    #[test]
    fn racks_come_before_even_loads() {
        // The second rack has one broker, so it gets a replica of every partition.
        let raised = raise(&alone("t", 10), &brokers(&["a", "a", "a", "b"]), 2);
        assert_eq!(loads(&raised), [10, 10]);
        assert!(raised.values().all(|replicas| *replicas == [1, 4]));
        let raised = raise(&alone("t", 10), &brokers(&["a", "a", "a", "b"]), 3);
        assert_eq!(loads(&raised), [10, 5, 5, 10]);
    }

    #[test]
    fn partitions_with_enough_replicas_are_unchanged() {
        let mut current = alone("t", 1);
        current.insert(TopicPartition::new("t", 1), vec![3, 2, 1]);
        current.insert(TopicPartition::new("t", 2), vec![3, 2]);
        let raised = raise(&current, &brokers(&["", "", ""]), 2);
        assert_eq!(raised.keys().map(|one| one.partition).collect::<Vec<_>>(), [0]);
        let raised = raise(&current, &brokers(&["", "", ""]), 3);
        assert_eq!(raised[&TopicPartition::new("t", 2)], [3, 2, 1]);
        assert_eq!(raised.len(), 2);
    }

    #[test]
    fn one_replica_of_an_internal_topic_may_be_missing() {
        assert_eq!([1, 2, 3, 5].map(min_isr), [1, 1, 2, 2]);
    }
}
