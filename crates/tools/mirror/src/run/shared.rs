//! The state that the tasks share. No borrow lasts across an `await`.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::{Duration, Instant};

use ottla_client::TopicPartition;
use ottla_protocol::Uuid;
use tokio::sync::Notify;

use super::Options;
use super::gaps::Gaps;
use crate::checkpoint::Checkpoint;
use crate::epochs::Epochs;
use crate::layout::Leader;
use crate::scope::Scope;
use crate::store::Key;
use crate::topics::Origin;

const INTERVAL_MIN: Duration = Duration::from_secs(2);
/// The interval grows with the partitions, so that polling and checkpoints have a bounded cost per second.
const INTERVAL_PER_PARTITION: Duration = Duration::from_millis(2);
/// The most new problems that a round logs.
const LOGGED_MAX: usize = 20;

pub(super) struct Shared {
    pub(super) options: Options,
    /// The owner's name in this instance's checkpoints.
    pub(super) id: String,
    /// The record of its selection that this instance stores.
    pub(super) scope: RefCell<Scope>,
    /// The selected topics that the mirror has created. `None` is one that is promoted, or being promoted.
    pub(super) topics: RefCell<BTreeMap<String, Option<Topic>>>,
    /// The selected topics that only an operator can make work, each with the reason.
    pub(super) rejected: RefCell<BTreeMap<String, String>>,
    /// The destination's ids of the source's mirror topics that `--exclude` leaves out.
    pub(super) excluded: RefCell<BTreeMap<String, Uuid>>,
    /// The partitions that this instance copies.
    pub(super) claims: RefCell<BTreeMap<Key, Rc<Claim>>>,
    /// The partitions that other instances copy.
    pub(super) standby: RefCell<BTreeMap<Key, Checkpoint>>,
    pub(super) wake_leases: Notify,
    pub(super) wake_routing: Notify,
    /// Notifies all waiters after each write of checkpoints.
    pub(super) stored: Notify,
    /// The rate limit allows no fetch before this time.
    pub(super) throttled_until: Cell<Instant>,
    pub(super) copied_records: Cell<u64>,
    pub(super) copied_bytes: Cell<u64>,
    /// The current problems of each task.
    problems: RefCell<BTreeMap<&'static str, BTreeSet<String>>>,
}

/// An active mirror topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Topic {
    /// The id on the destination.
    pub(super) id: Uuid,
    pub(super) origin: Origin,
    pub(super) partitions: i32,
    pub(super) tombstone_retention_ms: Option<i64>,
}

/// A partition whose lease this instance holds.
pub(super) struct Claim {
    pub(super) name: TopicPartition,
    /// The id on the destination.
    pub(super) topic_id: Uuid,
    /// Only the lane of this route may advance the checkpoint. Another may still await a response.
    pub(super) route: Cell<Option<Route>>,
    pub(super) tombstone_retention_ms: Cell<Option<i64>>,
    /// The source's log start offset.
    pub(super) source_start: Cell<i64>,
    /// The last value of `source_start` that the destination may follow; see [`super::validation`].
    pub(super) validated_start: Cell<i64>,
    /// When the last fetch was sent that has found the mirrored records on the source.
    pub(super) validated_ms: Cell<Option<i64>>,
    /// The value of `source_start` before the copied group offsets were read. After a failover, Kafka Streams reads
    /// the later records again, although it has purged them on the source.
    pub(super) purgeable: Cell<i64>,
    /// The skipped offsets that a snapshot of the group offsets may still need.
    pub(super) gaps: RefCell<Gaps>,
    pub(super) checkpoint: RefCell<Checkpoint>,
    pub(super) stored_epochs: RefCell<Epochs>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Route {
    pub(super) source_topic_id: Uuid,
    pub(super) source: Leader,
    pub(super) destination: Leader,
    /// The index of the lane among those of the two leaders.
    pub(super) shard: usize,
}

impl Claim {
    /// Takes a checkpoint that is stored.
    pub(super) fn new(name: TopicPartition, topic_id: Uuid, checkpoint: Checkpoint) -> Self {
        let mut gaps = Gaps::default();
        gaps.push(0..checkpoint.first_offset);
        Self {
            name,
            topic_id,
            route: Cell::new(None),
            source_start: Cell::new(0),
            validated_start: Cell::new(0),
            validated_ms: Cell::new(None),
            purgeable: Cell::new(0),
            gaps: RefCell::new(gaps),
            tombstone_retention_ms: Cell::new(None),
            stored_epochs: RefCell::new(checkpoint.epochs.clone()),
            checkpoint: RefCell::new(checkpoint),
        }
    }

    pub(super) fn are_epochs_stored(&self) -> bool {
        self.checkpoint.borrow().epochs == *self.stored_epochs.borrow()
    }
}

impl Shared {
    pub(super) fn new(options: Options, id: String) -> Self {
        Self {
            scope: RefCell::default(),
            options,
            id,
            topics: RefCell::default(),
            rejected: RefCell::default(),
            excluded: RefCell::default(),
            claims: RefCell::default(),
            standby: RefCell::default(),
            wake_leases: Notify::new(),
            wake_routing: Notify::new(),
            stored: Notify::new(),
            throttled_until: Cell::new(Instant::now()),
            copied_records: Cell::new(0),
            copied_bytes: Cell::new(0),
            problems: RefCell::default(),
        }
    }

    /// The pause between two rounds of a task.
    pub(super) fn interval(&self) -> Duration {
        let partitions: u32 =
            self.topics.borrow().values().flatten().map(|it| it.partitions.unsigned_abs()).sum();
        (INTERVAL_PER_PARTITION * partitions).max(INTERVAL_MIN)
    }

    pub(super) fn log(&self, line: &str) {
        (self.options.log)(line);
    }

    /// Replaces a task's problems, and logs the new ones.
    pub(super) fn report(&self, task: &'static str, problems: Vec<String>) {
        let (problems, mut all) = (BTreeSet::from_iter(problems), self.problems.borrow_mut());
        let known = all.entry(task).or_default();
        let mut new = problems.difference(known);
        new.by_ref().take(LOGGED_MAX).for_each(|problem| self.log(problem));
        match new.count() {
            0 if problems.is_empty() && !known.is_empty() => {
                self.log(&format!("{task}: no problem remains"))
            }
            0 => {}
            more => self.log(&format!("{task}: {more} more problems")),
        }
        *known = problems;
    }

    /// Whether `--skip-gaps` applies to a topic. A pattern that is too slow for its name does not.
    pub(super) fn skips_gaps(&self, topic: &str) -> bool {
        self.options.skip_gaps.contains(topic).unwrap_or(false)
    }

    pub(super) fn problem_count(&self) -> usize {
        self.problems.borrow().values().map(BTreeSet::len).sum()
    }
}
