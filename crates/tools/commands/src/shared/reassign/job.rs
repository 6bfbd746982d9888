//! Plans a goal, and decides which of the planned changes may run.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_metadata::planner::{BrokerState, Change, Goal, Layout, Obstacle, Partition};

use super::Options;
use super::survey::{View, target, topics_of};
use crate::client::TopicPartition;
use crate::client::admin::reassignments::Assignment;
use crate::client::advice::{OTTLA, kafka_tool};
use crate::failure::{Failure, Outcome};
use crate::shared::messages::{list, warn};

/// The most blocked partitions that a message names.
const NAMED_MAX: usize = 10;

/// A goal, and how to reach it.
#[derive(Debug)]
pub(crate) struct Job {
    pub(crate) goal: Goal,
    pub(crate) options: Options,
    /// After this time the command exits and leaves its current moves running.
    pub(crate) wait: Option<Duration>,
    /// Whether partitions with more replicas than the goal's replication factor lose some.
    pub(crate) may_decrease: bool,
}

/// A plan, split by what can happen now. The goal is reached when only warnings remain.
#[derive(Debug, Default)]
pub(crate) struct Review {
    pub(crate) changes: Vec<Change>,
    /// The targets of the ongoing reassignments that the goal depends on.
    pub(crate) awaited: Assignment,
    pub(super) warnings: Vec<Warning>,
    blocked: BTreeMap<Reason, Vec<TopicPartition>>,
    /// The topics that the goal may concern, but that this client may not describe.
    denied: Vec<String>,
    /// Further topics that a drain may concern; see [`View::hidden`].
    hidden: Option<String>,
}

/// A drawback of a plan that does not block it.
#[derive(Debug)]
pub(super) struct Warning {
    pub(super) kind: WarningKind,
    pub(super) text: String,
}

/// The cause of a warning, without its partitions. A run prints each kind once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum WarningKind {
    FewerRacks,
    SharedRack,
    ExtraReplicas,
    TooFewRunning,
    DeadBroker { id: i32, replicas: usize },
}

/// Why partitions are blocked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reason {
    Planner(Obstacle),
    /// A drain leaves only this many brokers for the replicas.
    BrokersLeft(usize),
    /// The same for a broker that is down, which is better rebuilt than drained.
    NoSpareFor(i32),
    /// The controller would wait for this broker, which is down, before it completes the change.
    WaitsFor(i32),
    /// The change loses a rack only because this broker cannot take or keep the replica.
    RackOf(i32),
}

impl Job {
    pub(crate) fn review(&self, view: &View) -> Review {
        let mut review = Review::default();
        let layout = &view.layout;
        let plan = match self.goal {
            Goal::Balance => {
                ottla_metadata::planner::plan(&review.with_stuck_frozen(layout), &self.goal)
            }
            Goal::ReplicationFactor { count, .. } if !self.may_decrease => {
                ottla_metadata::planner::plan(
                    &self.with_larger_frozen(layout, count, &mut review),
                    &self.goal,
                )
            }
            _ => ottla_metadata::planner::plan(layout, &self.goal),
        };
        for blocked in plan.blocked {
            if let Some(reason) = self.reason(blocked.obstacle, layout) {
                review.block(reason, TopicPartition::new(&*blocked.topic, blocked.index));
            }
        }
        let min_isr = min_isr_by_topic(layout);
        let mut narrowed = Vec::new();
        let mut crowded = Vec::new();
        for change in plan.changes {
            let min_isr = min_isr.get(&*change.topic).copied().unwrap_or(1);
            let is_up = |id| layout.state(id) != BrokerState::Down;
            if let Some(broker) = waits_for(&change.from, &change.to, min_isr, is_up) {
                review.block(Reason::WaitsFor(broker), name(&change));
                continue;
            }
            let broker_in_unused_rack = self.unused_rack(layout, &change);
            // Without a broker in an unused rack, a rack loss is unavoidable and gets only a warning.
            if change.loses_rack
                && !self.options.allow_rack_loss
                && let Some(broker) = broker_in_unused_rack
            {
                review.block(Reason::RackOf(broker), name(&change));
                continue;
            }
            if change.loses_rack {
                narrowed.push(name(&change));
            }
            let grows = change.to.len() > change.from.len();
            if grows && broker_in_unused_rack.is_some() {
                crowded.push(name(&change));
            }
            review.changes.push(change);
        }
        review.warn_of(
            WarningKind::FewerRacks,
            &narrowed,
            "will span fewer racks, because the lost rack has no eligible broker",
        );
        review.warn_of(
            WarningKind::SharedRack,
            &crowded,
            &format!("will have several replicas in one rack, because another rack has no eligible broker; \
             run `{OTTLA} cluster balance` when it has one"),
        );
        if self.goal == Goal::Balance {
            review.warn_of_dead_brokers(layout);
        }
        for (partition, ongoing) in &view.status.ongoing {
            if self.concerns(partition, &ongoing.replicas) {
                review.awaited.insert(partition.clone(), target(ongoing));
            }
        }
        review.denied = self.denied_topics(view);
        review.hidden.clone_from(&view.hidden);
        review
    }

    /// The topics that the goal may concern, but that this client may not describe.
    fn denied_topics(&self, view: &View) -> Vec<String> {
        let denied = view.denied.iter().filter(|(_, hosts)| match &self.goal {
            // A broker that is down cannot report which topics it stores.
            Goal::Drain(ids) => ids
                .iter()
                .any(|id| hosts.contains(id) || view.layout.state(*id) == BrokerState::Down),
            _ => true,
        });
        denied.map(|(topic, _)| topic.clone()).collect()
    }

    /// Returns a layout in which the planner leaves alone the partitions with more than `count` replicas, and
    /// warns of them.
    fn with_larger_frozen(&self, layout: &Layout, count: usize, review: &mut Review) -> Layout {
        let mut movable = layout.clone();
        let mut larger = Vec::new();
        for partition in &mut movable.partitions {
            let name = TopicPartition::new(&*partition.topic, partition.index);
            if partition.replicas.len() > count && self.concerns(&name, &partition.replicas) {
                freeze(partition);
                larger.push(name);
            }
        }
        review.warn_of(
            WarningKind::ExtraReplicas,
            &larger,
            &format!("keep more than {count} replica(s) unless you add --decrease"),
        );
        movable
    }

    /// Whether this job drains the broker.
    pub(super) fn drains(&self, broker: i32) -> bool {
        matches!(&self.goal, Goal::Drain(brokers) if brokers.contains(&broker))
    }

    fn concerns(&self, partition: &TopicPartition, replicas: &[i32]) -> bool {
        match &self.goal {
            Goal::Drain(_) => replicas.iter().any(|id| self.drains(*id)),
            Goal::ReplicationFactor { topics, .. } => topics.contains(&partition.topic),
            _ => true,
        }
    }

    /// Groups an obstacle with those that have the same remedy; `None` if waiting removes it.
    fn reason(&self, obstacle: Obstacle, layout: &Layout) -> Option<Reason> {
        Some(match obstacle {
            Obstacle::Reassigning => return None,
            Obstacle::DiskSpace { .. } => Reason::Planner(Obstacle::DiskSpace { bytes: 0 }),
            Obstacle::TooFewBrokers { .. } if matches!(self.goal, Goal::Drain(_)) => {
                let others = layout.brokers.iter().filter(|(id, _)| !self.drains(**id));
                let left = others.filter(|(_, broker)| broker.state == BrokerState::Available);
                let mut drained = layout.brokers.keys().filter(|id| self.drains(**id));
                match drained.find(|id| layout.state(**id) == BrokerState::Down) {
                    Some(id) => Reason::NoSpareFor(*id),
                    None => Reason::BrokersLeft(left.count()),
                }
            }
            other => Reason::Planner(other),
        })
    }

    /// For a change whose replicas share a rack, a broker in a rack that they leave unused.
    fn unused_rack(&self, layout: &Layout, change: &Change) -> Option<i32> {
        let racks: BTreeSet<_> = change.to.iter().map(|id| layout.rack(*id)).collect();
        let is_unused = |id: &i32| !self.drains(*id) && !racks.contains(&layout.rack(*id));
        let shares_a_rack = racks.len() < change.to.len();
        if shares_a_rack { layout.brokers.keys().copied().find(is_unused) } else { None }
    }
}

impl Review {
    pub(super) fn is_blocked(&self) -> bool {
        !self.blocked.is_empty() || !self.denied.is_empty() || self.hidden.is_some()
    }

    /// Prints the warnings and the blocked partitions of a plan that is only shown.
    pub(crate) fn report(&self, view: &View) -> Outcome {
        self.warnings.iter().for_each(|warning| warn(&warning.text));
        if self.is_blocked() { Err(self.reject(view, "nothing was changed")) } else { Ok(()) }
    }

    /// Prints the blocked partitions with their remedies, and returns the command's failure.
    pub(super) fn reject(&self, view: &View, consequence: &str) -> Failure {
        self.problems(&view.layout).iter().for_each(|problem| warn(problem));
        let what = match self.blocked.values().map(Vec::len).sum() {
            0 if self.denied.is_empty() => "the topics that ACLs may hide".to_owned(),
            0 => format!("{} topic(s)", self.denied.len()),
            count => format!("{count} partition(s)"),
        };
        Failure::Failed(format!("{what} cannot be reassigned; {consequence}"))
    }

    fn problems(&self, layout: &Layout) -> Vec<String> {
        let blocked = self.blocked.iter();
        let mut problems: Vec<_> = blocked
            .map(|(reason, all)| format!("{}: {}", summarize(all), reason.explain(layout, all)))
            .collect();
        if !self.denied.is_empty() {
            problems.push(format!(
                "{}: this user may not describe the topic; grant it Describe, DescribeConfigs and \
                 AlterConfigs on all topics",
                list(&self.denied)
            ));
        }
        if let Some(hidden) = &self.hidden {
            problems.push(format!(
                "a drained broker may keep replicas: it is down or has an offline log directory, and the user lacks \
                 Describe on {hidden}; run the command as a user who may describe all topics"
            ));
        }
        problems
    }

    fn block(&mut self, reason: Reason, partition: TopicPartition) {
        self.blocked.entry(reason).or_default().push(partition);
    }

    fn warn_of(&mut self, kind: WarningKind, partitions: &[TopicPartition], what: &str) {
        if !partitions.is_empty() {
            let count = partitions.len();
            let text = format!("{count} partition(s) {what}: {}", list(partitions));
            self.warnings.push(Warning { kind, text });
        }
    }

    /// Returns a layout in which the planner leaves alone the partitions whose moves would wait for a dead
    /// broker, and warns of them.
    fn with_stuck_frozen(&mut self, layout: &Layout) -> Layout {
        let mut movable = layout.clone();
        let mut stuck = Vec::new();
        for partition in &mut movable.partitions {
            let up = partition.replicas.iter().filter(|id| layout.state(**id) != BrokerState::Down);
            if up.count() < partition.min_isr.min(partition.replicas.len()) {
                freeze(partition);
                stuck.push(TopicPartition::new(&*partition.topic, partition.index));
            }
        }
        self.warn_of(
            WarningKind::TooFewRunning,
            &stuck,
            "stay in place, because too few of their replicas are running",
        );
        movable
    }

    fn warn_of_dead_brokers(&mut self, layout: &Layout) {
        let mut replicas: BTreeMap<i32, usize> = BTreeMap::new();
        let assigned = layout.partitions.iter().flat_map(|partition| &partition.replicas);
        for id in assigned.filter(|id| layout.state(**id) == BrokerState::Down) {
            *replicas.entry(*id).or_default() += 1;
        }
        for (id, count) in replicas {
            let text = format!(
                "broker {id} is down, and its {count} replica(s) stay on it; if it will not return, \
                 run `{OTTLA} cluster drain {id} --execute`"
            );
            self.warnings
                .push(Warning { kind: WarningKind::DeadBroker { id, replicas: count }, text });
        }
    }
}

impl Reason {
    /// The reason and the remedy for `partitions`.
    fn explain(self, layout: &Layout, partitions: &[TopicPartition]) -> String {
        let topics = topics_of(partitions);
        match self {
            Self::BrokersLeft(0) => {
                "no other broker is running and uncordoned; add, start or uncordon one".to_owned()
            }
            // Fewer replicas of an internal topic would endanger all groups or transactions.
            Self::BrokersLeft(left) if topics.iter().any(|topic| topic.starts_with("__")) => {
                format!(
                    "only {left} other broker(s) are running and uncordoned, too few for the replicas; \
                 add, start or uncordon a broker (docs/OPERATIONS.md#add-a-broker)"
                )
            }
            Self::BrokersLeft(left) => format!(
                "only {left} other broker(s) are running and uncordoned, too few for the replicas; \
                 add, start or uncordon a broker, or lower the replication factor of {} to {left} \
                 (docs/OPERATIONS.md#change-the-replication-factor)",
                topics.join(" ")
            ),
            Self::NoSpareFor(id) => format!(
                "no spare broker can take the replicas of broker {id}, which is down; start it, \
                 rebuild it on an empty disk (docs/OPERATIONS.md#replace-a-disk), or add, start or uncordon another broker"
            ),
            Self::WaitsFor(id) => format!(
                "the reassignment cannot complete while broker {id} is down; start it, or include \
                 it in `{OTTLA} cluster drain`"
            ),
            Self::RackOf(id) => {
                let (state, remedy) = match layout.state(id) {
                    BrokerState::Down => ("is down", "start it".to_owned()),
                    BrokerState::Cordoned => (
                        "is cordoned or has no online log directory",
                        format!("run `{OTTLA} cluster uncordon {id}`"),
                    ),
                    BrokerState::Available => {
                        ("lacks disk space or is out of sync", "free space or wait".to_owned())
                    }
                };
                format!(
                    "the replicas would span fewer racks, because broker {id} in rack {} {state}; \
                     {remedy}, or add --allow-rack-loss",
                    layout.rack(id).unwrap_or("(none)")
                )
            }
            Self::Planner(Obstacle::DiskSpace { .. }) => {
                "no eligible broker has enough disk space; free some, or add a broker".to_owned()
            }
            Self::Planner(obstacle @ Obstacle::Offline) => format!(
                "{obstacle}; start a broker that holds an in-sync replica, or accept data loss with \
                 `{} --election-type unclean --topic TOPIC --partition N` or by deleting the topic",
                kafka_tool("kafka-leader-election")
            ),
            Self::Planner(obstacle @ Obstacle::MinIsr { remaining, .. }) => format!(
                "{obstacle}; wait for the replicas to catch up, run `{OTTLA} topic alter TOPIC -c \
                 min.insync.replicas={remaining}` first, or add --allow-below-min-isr"
            ),
            Self::Planner(obstacle) => format!("{obstacle}; add, start or uncordon a broker"),
        }
    }
}

/// Makes the planner leave a partition unchanged, as it does with one that is being reassigned. A review does not
/// count such a partition as blocked.
const fn freeze(partition: &mut Partition) {
    partition.is_reassigning = true;
}

/// Names a few partitions, and counts more of them by topic.
fn summarize(partitions: &[TopicPartition]) -> String {
    match partitions.len() {
        ..=NAMED_MAX => list(partitions),
        count => format!("{count} partitions of {}", list(topics_of(partitions))),
    }
}

pub(super) fn name(change: &Change) -> TopicPartition {
    TopicPartition::new(&*change.topic, change.index)
}

pub(super) fn min_isr_by_topic(layout: &Layout) -> BTreeMap<String, usize> {
    let first = |partition: &&Partition| partition.index == 0;
    layout
        .partitions
        .iter()
        .filter(first)
        .map(|partition| (partition.topic.to_string(), partition.min_isr))
        .collect()
}

/// The dead broker, if any, without which the controller does not complete a reassignment (KIP-455). The added
/// replicas must be in sync; the other target replicas only if the factor shrinks or min ISR needs them.
pub(super) fn waits_for(
    from: &[i32],
    to: &[i32],
    min_isr: usize,
    is_up: impl Fn(i32) -> bool,
) -> Option<i32> {
    let (up, down): (Vec<i32>, Vec<i32>) = to.iter().partition(|id| is_up(**id));
    if let Some(added) = down.iter().find(|id| !from.contains(id)) {
        return Some(*added);
    }
    let is_reorder = BTreeSet::from_iter(from) == BTreeSet::from_iter(to);
    let shrinks = to.len() < from.len();
    let needs_all = !is_reorder && (shrinks || up.len() < min_isr);
    if needs_all { down.first().copied() } else { None }
}

#[cfg(test)]
mod tests {
    use ottla_metadata::planner::{Broker, Disk};

    use super::*;

    /// Brokers 1, 2 and so on in `racks`, and one partition of topic `t` with min ISR 2.
    fn view(racks: &str, replicas: &[i32], states: &[(i32, BrokerState)]) -> View {
        let mut view = View::default();
        for (id, rack) in (1..).zip(racks.chars()) {
            let state = states.iter().find(|(one, _)| *one == id).map(|(_, state)| *state);
            let (rack, state) = (Some(rack.to_string()), state.unwrap_or_default());
            view.layout.brokers.insert(id, Broker { rack, state, disks: Vec::new() });
        }
        let (replicas, isr) = (replicas.to_vec(), replicas.to_vec());
        let partition = Partition { topic: "t".into(), replicas, isr, ..Default::default() };
        view.layout.partitions.push(Partition { min_isr: 2, bytes: 1 << 20, ..partition });
        view
    }

    fn drain(broker: i32) -> Job {
        Job {
            goal: Goal::Drain([broker].into()),
            options: Options::default(),
            wait: None,
            may_decrease: false,
        }
    }

    fn warnings(review: &Review) -> String {
        review.warnings.iter().map(|warning| warning.text.as_str()).collect()
    }

    fn problem(job: &Job, view: &View) -> String {
        job.review(view).problems(&view.layout).concat()
    }

    #[test]
    fn an_avoidable_loss_of_a_rack_is_blocked_and_an_unavoidable_one_is_a_warning() {
        let mut full = view("abcac", &[1, 2, 3], &[]);
        full.layout.brokers.get_mut(&5).unwrap().disks =
            vec![Disk { total_bytes: 9, free_bytes: 9 }];
        for (view, want) in [
            (view("abcac", &[1, 2, 3], &[(5, BrokerState::Down)]), "5 in rack c is down"),
            (view("abcac", &[1, 2, 3], &[(5, BrokerState::Cordoned)]), "cluster uncordon 5"),
            (full, "lacks disk space"),
        ] {
            let mut job = drain(3);
            assert!(problem(&job, &view).contains(want), "{want}");
            assert_eq!(job.review(&view).changes, []);
            job.options.allow_rack_loss = true;
            assert_eq!(job.review(&view).changes[0].to, [1, 2, 4]);
        }
        let review = drain(3).review(&view("abca", &[1, 2, 3], &[]));
        assert!(
            !review.is_blocked() && review.warnings[0].text.contains("fewer racks"),
            "{review:?}"
        );
    }

    #[test]
    fn new_replicas_that_miss_a_dead_rack_are_a_warning() {
        let topics = ["t".to_owned()].into();
        let goal = Goal::ReplicationFactor { topics, count: 3, allow_below_min_isr: false };
        let job = Job { goal, ..drain(0) };
        let review = job.review(&view("abca", &[1, 2], &[(3, BrokerState::Down)]));
        assert!(warnings(&review).contains("several replicas in one rack"), "{review:?}");
        assert!(job.review(&view("abca", &[1, 2], &[])).warnings.is_empty());
    }

    #[test]
    fn replicas_are_removed_only_on_request() {
        let topics = ["t".to_owned()].into();
        let goal = Goal::ReplicationFactor { topics, count: 2, allow_below_min_isr: false };
        let (mut job, view) = (Job { goal, ..drain(0) }, view("abc", &[1, 2, 3], &[]));
        let review = job.review(&view);
        assert!(review.changes.is_empty() && !review.is_blocked(), "{review:?}");
        assert!(warnings(&review).contains("--decrease"), "{review:?}");
        job.may_decrease = true;
        assert_eq!(job.review(&view).changes[0].to.len(), 2);
    }

    #[test]
    fn a_change_that_the_controller_would_never_complete_is_blocked() {
        let stuck = view("aaa", &[1, 2], &[(2, BrokerState::Down)]);
        assert!(problem(&drain(1), &stuck).starts_with("t-0: the reassignment cannot complete"));
        assert!(!drain(2).review(&stuck).is_blocked());
        let is_up = |id| id != 2;
        assert_eq!(waits_for(&[1, 2, 3], &[1, 2, 4], 2, is_up), None);
        assert_eq!(waits_for(&[1, 2, 3], &[1, 2], 1, is_up), Some(2));
        assert_eq!(waits_for(&[1, 3], &[1, 2], 1, is_up), Some(2));
        assert_eq!(waits_for(&[1, 2], &[2, 1], 2, is_up), None);
    }

    #[test]
    fn the_advice_without_a_spare_broker_keeps_the_replicas_of_a_lost_one_and_of_internal_topics() {
        let lost = problem(&drain(3), &view("aaa", &[1, 2, 3], &[(3, BrokerState::Down)]));
        assert!(lost.contains("#replace-a-disk") && !lost.contains("factor"), "{lost}");
        let mut view = view("aaa", &[1, 2, 3], &[]);
        assert!(problem(&drain(3), &view).contains("lower the replication factor of t to 2"));
        let offsets =
            Partition { topic: "__consumer_offsets".into(), ..view.layout.partitions[0].clone() };
        view.layout.partitions.extend((0..50).map(|index| Partition { index, ..offsets.clone() }));
        let internal = problem(&drain(3), &view);
        assert!(internal.starts_with("51 partitions of __consumer_offsets, t: "), "{internal}");
        assert!(!internal.contains("factor"), "{internal}");
    }

    #[test]
    fn a_topic_that_acls_hide_blocks_the_drain_of_its_brokers() {
        let mut view = view("aaaa", &[1, 2], &[(4, BrokerState::Down)]);
        view.denied.insert("secret".to_owned(), [3].into());
        assert_eq!([2, 3, 4].map(|id| drain(id).review(&view).is_blocked()), [false, true, true]);
    }
}
