//! The `sticky` task assignor of streams groups, like Kafka's `StickyTaskAssignor`.
//!
//! The members' numbers of active tasks differ by at most one. The same holds for stateful active
//! tasks. It also holds for standby tasks where possible, but a process never gets two copies of
//! one task.
//!
//! A task stays with its member if this balance allows. Otherwise it preferably goes to the process
//! with the most recent local state for the task.

mod active;
mod standby;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use bytestring::ByteString;

use super::heartbeat::TaskOffset;
use super::{Assignment, Tasks};

/// The assignor's input for one member.
pub(crate) struct MemberSpec<'a> {
    pub(crate) process: &'a ByteString,
    /// The previous target assignment.
    pub(crate) target: Option<&'a Assignment>,
    /// The changelog offsets of the member's local task state, from the last heartbeat that had
    /// them.
    pub(crate) offsets: &'a [TaskOffset],
}

/// Identifies a task by the index of its subtopology and its partition number.
type TaskId = (usize, i32);

/// Identifies a group member, and the Kafka Streams process that it runs in, by their indexes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Member {
    index: usize,
    process: usize,
}

/// Ranks how up to date a process's local state for a task is. An active task ranks highest,
/// followed by a standby task. The changelog offset only breaks ties, because members send their
/// offsets only periodically.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Recency {
    is_active: bool,
    is_standby: bool,
    offset: Option<i64>,
}

/// A task to assign, with the members that had it in the previous target assignment.
#[derive(Default)]
struct Task {
    id: TaskId,
    is_stateful: bool,
    owner: Option<Member>,
    /// The task's rank among the tasks that its previous owner had in the same subtopology, scaled
    /// to between 0 and 1. Sorting by this value interleaves the subtopologies.
    position: f64,
    standbys: Vec<Member>,
    /// The processes that have local state for the task, with how recent that state is.
    state: BTreeMap<usize, Recency>,
    /// The members whose process has local state for the task, newest state first.
    local: Vec<Member>,
}

impl Task {
    fn recency(&self, member: Member) -> Option<Recency> {
        self.state.get(&member.process).copied()
    }
}

/// The tasks assigned to each member, by member index. One `Placement` holds either the active
/// tasks or the standby tasks.
struct Placement<'a>(Vec<Vec<&'a Task>>);

impl<'a> Placement<'a> {
    fn new(members: &[Member]) -> Self {
        Self(vec![Vec::new(); members.len()])
    }

    fn of(&self, member: Member) -> &[&'a Task] {
        self.0.get(member.index).map_or(&[], Vec::as_slice)
    }

    fn add(&mut self, member: Member, task: &'a Task) {
        if let Some(tasks) = self.0.get_mut(member.index) {
            tasks.push(task);
        }
    }

    fn remove(&mut self, member: Member, task: &Task) {
        if let Some(tasks) = self.0.get_mut(member.index)
            && let Some(at) = tasks.iter().rposition(|other| other.id == task.id)
        {
            tasks.remove(at);
        }
    }
}

/// Computes one target assignment per member, in the order of `specs`. `counts` has the task count
/// of each subtopology. Each task of a subtopology in `stateful` gets up to `standbys` standby
/// tasks.
pub(crate) fn assign(
    specs: &[MemberSpec<'_>],
    counts: &BTreeMap<ByteString, i32>,
    stateful: &BTreeSet<ByteString>,
    standbys: usize,
) -> Vec<Assignment> {
    if specs.is_empty() {
        return Vec::new();
    }
    let mut processes = BTreeMap::new();
    let members = specs.iter().enumerate().map(|(index, spec)| Member {
        index,
        process: *processes.entry(spec.process).or_insert(index),
    });
    let members: Vec<Member> = members.collect();
    let tasks = previous_placement(specs, &members, counts, stateful);
    let (stateful, stateless): (Vec<_>, Vec<_>) = tasks.iter().partition(|task| task.is_stateful);
    let mut active = Placement::new(&members);
    active::place(&members, &stateful, &mut active);
    active::place(&members, &stateless, &mut active);
    let standby = standby::place(&members, &stateful, &active, standbys.min(processes.len() - 1));
    let names: Vec<&ByteString> = counts.keys().collect();
    let named = |tasks: &[&Task]| {
        let mut named = Tasks::new();
        for (name, partition) in tasks.iter().filter_map(|t| Some((*names.get(t.id.0)?, t.id.1))) {
            named.entry(name.clone()).or_default().insert(partition);
        }
        named
    };
    let target = |member| Assignment {
        active: named(active.of(member)),
        standby: named(standby.of(member)),
    };
    members.into_iter().map(target).collect()
}

/// Returns all tasks, ordered by id, with their previous owners and local state.
fn previous_placement(
    specs: &[MemberSpec<'_>],
    members: &[Member],
    counts: &BTreeMap<ByteString, i32>,
    stateful: &BTreeSet<ByteString>,
) -> Vec<Task> {
    let mut tasks = BTreeMap::new();
    for (index, (name, count)) in counts.iter().enumerate() {
        let is_stateful = stateful.contains(name);
        let task = |partition| Task { id: (index, partition), is_stateful, ..Task::default() };
        tasks.extend((0..*count).map(|partition| ((name, partition), task(partition))));
    }
    let mut processes: BTreeMap<usize, Vec<Member>> = BTreeMap::new();
    for (spec, member) in specs.iter().zip(members) {
        processes.entry(member.process).or_default().push(*member);
        for (name, partitions) in spec.target.iter().flat_map(|target| &target.active) {
            for (rank, partition) in partitions.iter().enumerate() {
                let Some(task) = tasks.get_mut(&(name, *partition)) else { continue };
                task.owner = Some(*member);
                task.position = (rank as f64 + 0.5) / partitions.len() as f64;
                task.state.entry(member.process).or_default().is_active = true;
            }
        }
        for (name, partitions) in spec.target.iter().flat_map(|target| &target.standby) {
            for partition in partitions {
                let Some(task) = tasks.get_mut(&(name, *partition)) else { continue };
                task.standbys.push(*member);
                task.state.entry(member.process).or_default().is_standby = true;
            }
        }
        for reported in spec.offsets {
            if let Some(task) = tasks.get_mut(&(&reported.subtopology_id, reported.partition)) {
                let recency = task.state.entry(member.process).or_default();
                recency.offset = recency.offset.max(Some(reported.offset));
            }
        }
    }
    for task in tasks.values_mut().filter(|task| task.is_stateful) {
        let local = task.state.keys().filter_map(|process| processes.get(process));
        let mut local: Vec<Member> = local.flatten().copied().collect();
        local
            .sort_by_key(|member| Reverse((task.recency(*member), task.standbys.contains(member))));
        task.local = local;
    }
    tasks.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_are_balanced_and_sticky_with_standbys_on_other_processes() {
        let tasks = BTreeMap::from([("0".into(), 4), ("1".into(), 3)]);
        let stateful = BTreeSet::from(["1".into()]);
        let processes: Vec<ByteString> = vec!["p".into(), "q".into(), "q".into()];
        let mut targets: Vec<Assignment> = Vec::new();
        for members in [1, 2, 3, 2, 3] {
            let workers: Vec<MemberSpec<'_>> = processes
                .iter()
                .take(members)
                .enumerate()
                .map(|(index, process)| MemberSpec {
                    process,
                    target: targets.get(index),
                    offsets: &[],
                })
                .collect();
            let next = assign(&workers, &tasks, &stateful, 1);
            let again: Vec<MemberSpec<'_>> = workers
                .iter()
                .zip(&next)
                .map(|(w, t)| MemberSpec { process: w.process, target: Some(t), offsets: &[] })
                .collect();
            assert_eq!(
                assign(&again, &tasks, &stateful, 1),
                next,
                "nothing moves without a reason"
            );
            let count = |tasks: &Tasks| tasks.values().map(BTreeSet::len).sum::<usize>();
            let active: Vec<usize> = next.iter().map(|target| count(&target.active)).collect();
            assert_eq!(active.iter().sum::<usize>(), 7);
            assert!(active.iter().max().unwrap() - active.iter().min().unwrap() <= 1, "{active:?}");
            let standby: usize = next.iter().map(|target| count(&target.standby)).sum();
            assert_eq!(standby, if members == 1 { 0 } else { 3 }, "{next:?}");
            for (worker, target) in workers.iter().zip(&next) {
                for (id, partitions) in &target.standby {
                    for partition in partitions {
                        let task = (id.clone(), *partition);
                        let same =
                            workers.iter().zip(&next).filter(|(w, _)| w.process == worker.process);
                        assert!(!same.into_iter().any(|(_, t)| t.runs(id, *partition)), "{task:?}");
                    }
                }
            }
            targets = next;
        }
    }
}
