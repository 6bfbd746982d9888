//! The placement of active tasks.

use std::collections::BTreeSet;

use super::{Member, Placement, Task};

/// Adds `tasks`, ordered by id, to a balanced placement, which stays balanced. `members` is not empty.
pub(super) fn place<'a>(members: &[Member], tasks: &[&'a Task], placement: &mut Placement<'a>) {
    let loads = || members.iter().map(|member| placement.of(*member).len());
    let total = tasks.len() + loads().sum::<usize>();
    let quota = total / members.len();
    let extras = total % members.len() - loads().filter(|load| *load > quota).count();
    let mut placer = Placer { placement, quota, extras };
    let mut left = tasks.to_vec();
    // In this order, an owner above its quota keeps the same share of each subtopology.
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
    /// The task count that every member reaches.
    quota: usize,
    /// How many more members may exceed the quota by one.
    extras: usize,
}

/// One pass of [`Placer::place_at_state`] over the remaining tasks.
struct Search {
    /// Whether to skip processes whose state is older than that of another process, apart from the owner's.
    newest_only: bool,
    may_exceed: bool,
    /// The members tried since the last change, and whether that was for a task of their own.
    visited: BTreeSet<(Member, bool)>,
}

/// A task that looks for a member.
#[derive(Clone, Copy)]
struct Move<'a> {
    task: &'a Task,
    /// The member that it leaves, and the index of the move that takes its place there.
    from: Option<(Member, usize)>,
}

impl<'a> Placer<'a, '_> {
    fn has_capacity(&self, member: Member, may_exceed: bool) -> bool {
        self.placement.of(member).len() < self.quota + usize::from(may_exceed && self.extras > 0)
    }

    fn add(&mut self, member: Member, task: &'a Task) {
        self.extras -= usize::from(self.placement.of(member).len() == self.quota);
        self.placement.add(member, task);
    }

    /// Leaves a task with its owner, if that has capacity.
    fn keep(&mut self, task: &'a Task) -> bool {
        let Some(owner) = task.owner.filter(|owner| self.has_capacity(*owner, true)) else {
            return false;
        };
        self.add(owner, task);
        true
    }

    /// Places a task where its state is. To make space, other tasks may move to where their state is, too (an
    /// augmenting path). A member gives up a task that it owned only for another that it owned.
    fn place_at_state(&mut self, task: &'a Task, search: &mut Search) -> bool {
        let mut moves = vec![Move { task, from: None }];
        let mut index = 0;
        while let Some(Move { task, mut from }) = moves.get(index).copied() {
            let newest = task.state.values().copied().filter(|state| !state.is_active).max();
            let required = newest.filter(|_| search.newest_only);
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

    /// Gives each task of one subtopology to the member with the fewest of them, and among those to the process with
    /// the fewest tasks per member.
    fn spread(&mut self, members: &[Member], tasks: &[&'a Task]) {
        let subtopology = tasks.first().map(|task| task.id.0);
        let mut processes = vec![ProcessLoad::default(); members.len()];
        let mut counts = Vec::with_capacity(members.len());
        for member in members {
            let held = self.placement.of(*member);
            counts
                .push((*member, held.iter().filter(|task| Some(task.id.0) == subtopology).count()));
            if let Some(process) = processes.get_mut(member.process) {
                process.members += 1;
                process.tasks += held.len();
            }
        }
        for task in tasks {
            let candidates =
                counts.iter_mut().filter(|(member, _)| self.has_capacity(*member, true));
            let best = candidates.min_by_key(|(member, count)| {
                // Scaled, so that the integer division keeps fractions apart.
                let load =
                    processes.get(member.process).map(|p| p.tasks * members.len() / p.members);
                (*count, load, self.placement.of(*member).len())
            });
            if let Some((member, count)) = best
                && let Some(process) = processes.get_mut(member.process)
            {
                *count += 1;
                process.tasks += 1;
                self.add(*member, task);
            }
        }
    }
}

#[derive(Clone, Default)]
struct ProcessLoad {
    members: usize,
    tasks: usize,
}
