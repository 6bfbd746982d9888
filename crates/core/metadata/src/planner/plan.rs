//! The planner's goals and results.

use std::collections::BTreeSet;
use std::sync::Arc;

/// The state that a plan leads to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Goal {
    /// These brokers, running or not, hold no replicas.
    Drain(BTreeSet<i32>),
    /// Replicas are spread over as many racks as possible, and the available brokers have about the same
    /// bytes, small partitions and preferred leaders. The leaderships of a broker that fails go to the others
    /// evenly. Offline and reassigning partitions stay as they are.
    Balance,
    /// As `Balance`, but replicas move only to `brokers`, and only their partitions change leaders.
    Fill {
        /// The brokers to fill.
        brokers: BTreeSet<i32>,
        /// The most replicas to move, which bounds the planning time.
        moves_max: usize,
    },
    /// Each partition of `topics` has `count` replicas.
    ReplicationFactor {
        /// The names of the topics to change.
        topics: BTreeSet<String>,
        /// The replication factor, at least 1.
        count: usize,
        /// Whether removing replicas may leave fewer in sync than `min.insync.replicas`.
        allow_below_min_isr: bool,
    },
}

/// The reassignments that lead to a goal. The goal is reached when both lists are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// At most one change per partition, in the order of the layout. Any subset is safe, in any order.
    pub changes: Vec<Change>,
    /// The partitions that cannot reach the goal now.
    pub blocked: Vec<Blocked>,
}

/// The reassignment of one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition's index in its topic.
    pub index: i32,
    /// The current replicas.
    pub from: Vec<i32>,
    /// The target replicas, the preferred leader first.
    pub to: Vec<i32>,
    /// The size of one replica.
    pub bytes: u64,
    /// Whether the target spans fewer racks, although it has enough replicas to span as many as before.
    pub loses_rack: bool,
}

/// A partition that cannot reach the goal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Blocked {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition's index in its topic.
    pub index: i32,
    /// The reason.
    pub obstacle: Obstacle,
}

/// Why a partition cannot reach the goal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Obstacle {
    /// No running replica is in sync, so there is nothing to copy from.
    #[error("it has no leader to copy from")]
    Offline,
    /// Another reassignment of the partition has to complete first.
    #[error("another reassignment of it is in progress")]
    Reassigning,
    /// Every available broker already holds a replica.
    #[error("it needs {replicas} replicas, but no further broker is running and uncordoned")]
    TooFewBrokers {
        /// The target replication factor.
        replicas: usize,
    },
    /// Every broker that could take the replica lacks the disk space.
    #[error("no eligible broker has enough disk space for its {bytes} bytes")]
    DiskSpace {
        /// The size of one replica.
        bytes: u64,
    },
    /// Too few in-sync replicas would remain.
    #[error("{remaining} in-sync replica(s) would remain, but min.insync.replicas is {min_isr}")]
    MinIsr {
        /// The in-sync replicas of the target assignment.
        remaining: usize,
        /// The topic's `min.insync.replicas`.
        min_isr: usize,
    },
}

impl Change {
    /// The brokers that receive a replica.
    pub fn adding(&self) -> impl Iterator<Item = i32> {
        self.to.iter().copied().filter(|id| !self.from.contains(id))
    }

    /// The brokers that lose their replica.
    pub fn removing(&self) -> impl Iterator<Item = i32> {
        self.from.iter().copied().filter(|id| !self.to.contains(id))
    }

    /// Whether the change selects another preferred leader.
    #[must_use]
    pub fn changes_leader(&self) -> bool {
        self.from.first() != self.to.first()
    }
}
