//! Assigns the active tasks of a streams group evenly. A task preferably stays with its previous
//! owner. The second choice is a process that has local state for the task.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};

use super::{Member, Placement, Task};

/// Assigns `tasks` to `members` as active tasks, by adding them to `placement`. The members' task
/// counts must differ by at most one before the call, and still do afterwards. `tasks` must be
/// sorted by id, and `members` must not be empty.
pub(super) fn place<'a>(members: &[Member], tasks: &[&'a Task], placement: &mut Placement<'a>) {
    let loads = || members.iter().map(|member| placement.of(*member).len());
    let total = tasks.len() + loads().sum::<usize>();
    let quota = total / members.len();
    let extras = total % members.len() - loads().filter(|load| *load > quota).count();
    let mut placer = Placer { placement, quota, extras };
    let mut left = tasks.to_vec();
    // Interleave the tasks of the subtopologies. A member that must give up tasks then keeps the
    // same fraction of its tasks in each subtopology.
    left.sort_by(|a, b| a.position.total_cmp(&b.position));
    left.retain(|task| !placer.keep(task));
    for newest_only in [true, false] {
        for may_exceed in [false, true] {
            let mut search = Search { newest_only, may_exceed, visited: BTreeSet::new() };
            left.retain(|task| !placer.place_at_state(task, &mut search));
        }
    }
    left.sort_by_key(|task| task.id);
    for tasks in left.chunk_by(|a, b| a.id.0 == b.id.0) {
        placer.spread(members, tasks);
    }
}

struct Placer<'a, 'p> {
    placement: &'p mut Placement<'a>,
    /// The minimum number of active tasks for each member.
    quota: usize,
    /// The number of members that may still get one active task more than the minimum, `quota`.
    extras: usize,
}

/// The options and search state for one pass over the unassigned tasks. A pass tries to assign each
/// task to a process that has the task's local state; see [`Placer::place_at_state`].
struct Search {
    /// Whether a task may go only to the process that last ran it, or to those other processes that
    /// have the most recent local state for the task.
    newest_only: bool,
    /// Whether a member may get one task more than the quota.
    may_exceed: bool,
    /// The members that the assignor has already tried to unload to make room for a task, so that
    /// it does not try them again. The `bool` is true if the member previously owned the task that
    /// needed the room. The set is cleared whenever a task is assigned.
    visited: BTreeSet<(Member, bool)>,
}

/// One link in a chain of task moves. The first link is an unassigned task. Each later link is a
/// task that leaves its member to make room for the task of the previous link.
#[derive(Clone, Copy)]
struct Move<'a> {
    task: &'a Task,
    /// The member that gives up `task`, and the index of the `Move` whose task this member gets in
    /// exchange. This is `None` if `task` is not assigned yet.
    from: Option<(Member, usize)>,
}

impl<'a> Placer<'a, '_> {
    fn has_capacity(&self, member: Member, may_exceed: bool) -> bool {
        self.placement.of(member).len() < self.quota + usize::from(may_exceed && self.extras > 0)
    }

    /// Whether the member is below the quota, or may get one of the `extras`.
    fn can_take_task(&self, member: Member) -> bool {
        self.has_capacity(member, true)
    }

    fn add(&mut self, member: Member, task: &'a Task) {
        self.extras -= usize::from(self.placement.of(member).len() == self.quota);
        self.placement.add(member, task);
    }

    /// Assigns a task to its previous owner if that member has capacity. Returns whether it did.
    fn keep(&mut self, task: &'a Task) -> bool {
        let Some(owner) = task.owner.filter(|owner| self.can_take_task(*owner)) else {
            return false;
        };
        self.add(owner, task);
        true
    }

    /// Tries to assign a task to a member whose process has local state for the task. Returns
    /// whether it succeeded.
    ///
    /// If all such members are full, a chain of other tasks may move to make room (an augmenting
    /// path). Each of those tasks also moves to a process that has its local state. A member gives
    /// up a task from its previous assignment only in exchange for another task from that
    /// assignment.
    fn place_at_state(&mut self, task: &'a Task, search: &mut Search) -> bool {
        let mut moves = vec![Move { task, from: None }];
        let mut index = 0;
        while let Some(Move { task, mut from }) = moves.get(index).copied() {
            let newest = task.state.values().copied().filter(|state| !state.is_active).max();
            let required = if search.newest_only { newest } else { None };
            let candidates =
                task.local.iter().copied().take_while(|m| task.recency(*m) >= required);
            if let Some(member) =
                candidates.clone().find(|m| self.has_capacity(*m, search.may_exceed))
            {
                self.add(member, task);
                let mut leaving = task;
                while let Some((member, index)) = from
                    && let Some(arriving) = moves.get(index)
                {
                    self.placement.remove(member, leaving);
                    self.placement.add(member, arriving.task);
                    (leaving, from) = (arriving.task, arriving.from);
                }
                search.visited.clear();
                return true;
            }
            for member in candidates {
                let is_owner = task.owner == Some(member);
                if search.visited.insert((member, is_owner)) {
                    let held = self.placement.of(member).iter();
                    let movable = held.filter(|held| is_owner || held.owner != Some(member));
                    moves.extend(movable.map(|task| Move { task, from: Some((member, index)) }));
                }
            }
            index += 1;
        }
        false
    }

    /// Assigns `tasks`, which all belong to one subtopology. Each task goes to the member with
    /// spare capacity that has the fewest tasks of that subtopology. In a tie, the process with the
    /// fewest tasks per member wins.
    fn spread(&mut self, members: &[Member], tasks: &[&'a Task]) {
        let subtopology = tasks.first().map(|task| task.id.0);
        let mut processes = vec![Process::default(); members.len()];
        for member in members {
            let held = self.placement.of(*member);
            let Some(process) = processes.get_mut(member.process) else { continue };
            process.members += 1;
            process.tasks += held.len();
            if self.can_take_task(*member) {
                let count = held.iter().filter(|task| Some(task.id.0) == subtopology).count();
                process.candidates.push(Reverse((count, held.len(), *member)));
            }
        }
        let next = |process: &mut Process| {
            let Reverse((count, held, member)) = process.candidates.pop()?;
            // A process's load is its number of tasks per member. Scale the load up, so that
            // integer division does not lose the fraction.
            Some(Reverse((count, process.tasks * members.len() / process.members, held, member)))
        };
        let mut best: BinaryHeap<_> = processes.iter_mut().filter_map(next).collect();
        let mut tasks = tasks.iter();
        while let Some(Reverse((count, _, held, member))) = best.pop()
            && let Some(process) = processes.get_mut(member.process)
        {
            if self.can_take_task(member) {
                let Some(task) = tasks.next() else { return };
                self.add(member, task);
                process.tasks += 1;
                process.candidates.push(Reverse((count + 1, held + 1, member)));
            }
            best.extend(next(process));
        }
    }
}

#[derive(Clone, Default)]
struct Process {
    members: usize,
    tasks: usize,
    /// The members that may have capacity, by their tasks of the current subtopology and by all their tasks.
    candidates: BinaryHeap<Reverse<(usize, usize, Member)>>,
}
