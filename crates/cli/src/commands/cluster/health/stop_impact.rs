//! Which nodes may be stopped.

use std::collections::BTreeMap;

use super::snapshot::{Look, Partition, Quorum};
use crate::client::TopicPartition;

/// What stopping a node would do.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Harm {
    /// Partitions whose only replica it has.
    pub(super) only_here: Vec<TopicPartition>,
    /// Others that would have no leader.
    pub(super) leaderless: Vec<TopicPartition>,
    /// Those that would keep a leader and fall below `min.insync.replicas`.
    pub(super) below_min_isr: Vec<TopicPartition>,
    pub(super) controllers: Option<Controllers>,
}

/// Why there would be no controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Controllers {
    /// There is none now.
    Leaderless,
    /// Those that would be left are no majority.
    Minority { left: usize, all: usize },
}

impl Harm {
    pub(super) fn is_none(&self) -> bool {
        *self == Self::default()
    }
}

/// The harm of stopping each node, one at a time. Nodes that are down do none.
pub(super) fn harm(look: &Look) -> BTreeMap<i32, Harm> {
    let alone = |node: i32| Harm { controllers: controllers(look, node), ..Harm::default() };
    let mut all: BTreeMap<i32, Harm> =
        look.nodes.keys().map(|node| (*node, alone(*node))).collect();
    for part in &look.partitions {
        for node in part.isr.iter().filter(|node| !look.is_down(**node)) {
            if let Some(harm) = all.get_mut(node) {
                add(harm, part, *node, look);
            }
        }
    }
    all
}

fn add(harm: &mut Harm, part: &Partition, node: i32, look: &Look) {
    let left = part.isr.iter().filter(|other| **other != node && look.is_up(**other)).count();
    let list = match left {
        0 if part.replicas.len() == 1 => &mut harm.only_here,
        0 => &mut harm.leaderless,
        _ if left < part.min_isr => &mut harm.below_min_isr,
        _ => return,
    };
    list.push(part.name.clone());
}

fn controllers(look: &Look, node: i32) -> Option<Controllers> {
    let voters = match &look.quorum {
        Quorum::Untold => return None,
        Quorum::Leaderless(_) => return Some(Controllers::Leaderless),
        Quorum::Voters(voters) => voters,
    };
    // A broker that does not answer may be gone, and its controller with it.
    let is_there =
        |id: i32| look.is_up(id) || look.nodes.get(&id).is_some_and(|node| node.broker.is_none());
    let follow = voters.iter().filter(|(id, fault)| fault.is_none() && is_there(**id));
    let (left, all) = (follow.filter(|(id, _)| **id != node).count(), voters.len());
    let is_harm = voters.contains_key(&node) && left <= all / 2;
    is_harm.then_some(Controllers::Minority { left, all })
}

#[cfg(test)]
mod tests {
    use super::super::snapshot::{Broker, Node};
    use super::*;

    /// Nodes 1 to 3, each a broker and a controller, and partitions: name, replicas, ISR, min ISR.
    fn look(partitions: &[(&str, &[i32], &[i32], usize)]) -> Look {
        let node = |id| (id, Node { broker: Some(Broker::Up(Vec::new())) });
        let partition =
            |(name, replicas, isr, min_isr): &(&str, &[i32], &[i32], usize)| Partition {
                name: TopicPartition::new(*name, 0),
                leader: isr[0],
                replicas: replicas.to_vec(),
                isr: isr.to_vec(),
                min_isr: *min_isr,
                missing: Vec::new(),
            };
        Look {
            nodes: (1..=3).map(node).collect(),
            quorum: Quorum::Voters((1..=3).map(|id| (id, None)).collect()),
            topics: partitions.len(),
            partitions: partitions.iter().map(partition).collect(),
        }
    }

    #[test]
    fn a_node_is_kept_by_what_would_be_lost_with_it() {
        let look = look(&[
            ("fine", &[1, 2, 3], &[1, 2, 3], 2),
            ("alone", &[1], &[1], 1),
            ("last", &[1, 2], &[2], 1),
            ("few", &[2, 3], &[2, 3], 2),
        ]);
        let names =
            |all: &[TopicPartition]| all.iter().map(|p| p.topic.clone()).collect::<Vec<_>>();
        let found = harm(&look);
        let of = |node: i32| {
            let Harm { only_here, leaderless, below_min_isr, controllers } = &found[&node];
            assert_eq!(*controllers, None);
            [only_here, leaderless, below_min_isr].map(|all| names(all).join(","))
        };
        assert_eq!(of(1), ["alone", "", ""]);
        assert_eq!(of(2), ["", "last", "few"]);
        assert_eq!(of(3), ["", "", "few"]);
    }

    #[test]
    fn who_does_not_answer_or_follow_does_not_count() {
        let mut look = look(&[("t", &[1, 2, 3], &[1, 2, 3], 2)]);
        assert!(harm(&look).values().all(Harm::is_none));
        let silent = Node { broker: Some(Broker::Silent("gone".into())) };
        look.nodes.insert(3, silent);
        let minority = Some(Controllers::Minority { left: 1, all: 3 });
        let found = harm(&look);
        assert_eq!((found[&1].controllers, found[&1].below_min_isr.len()), (minority, 1));
        assert!(found[&3].is_none(), "the others do without it");
        let node = Node { broker: Some(Broker::Up(Vec::new())) };
        look.nodes.insert(3, node);
        let late = [(1, None), (2, None), (3, Some("late".into()))];
        look.quorum = Quorum::Voters(late.into());
        let found = harm(&look);
        assert_eq!((found[&1].controllers, found[&1].below_min_isr.len()), (minority, 0));
        look.quorum = Quorum::Leaderless("lost".into());
        assert_eq!(harm(&look)[&3].controllers, Some(Controllers::Leaderless));
    }
}
