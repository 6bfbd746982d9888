//! Assigns active tasks evenly, preferring the previous owner and then processes with local state.

use std::collections::BTreeSet;

use super::{Member, Placement, Task};

/// Adds `tasks`, ordered by id, to a balanced placement, which stays balanced. `members` is not
/// empty.
pub(super) fn place<'a>(members: &[Member], tasks: &[&'a Task], placement: &mut Placement<'a>) {
    let loads = || members.iter().map(|member| placement.of(*member).len());
    let total = tasks.len() + loads().sum::<usize>();
    let quota = total / members.len();
    let extras = total % members.len() - loads().filter(|load| *load > quota).count();
    let mut placer = Placer { placement, quota, extras };
    let mut left = tasks.to_vec();
    // Interleave the subtopologies, so that an owner above its quota keeps the same fraction of
    // each.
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
    /// How many more members may exceed the quota by one.
    extras: usize,
}

/// One pass of [`Placer::place_at_state`] over the remaining tasks.
struct Search {
    /// Whether only the processes with a task's newest state are candidates. The previous owner's
    /// process is always a candidate, and is left out of that comparison.
    newest_only: bool,
    may_exceed: bool,
    /// The members visited since the last placement, each with whether it previously owned the task
    /// that was being placed.
    visited: BTreeSet<(Member, bool)>,
}

/// A task to place or relocate: one node in the search for an augmenting path.
#[derive(Clone, Copy)]
struct Move<'a> {
    task: &'a Task,
    /// The member that the task leaves, and the index of the move that replaces the task there.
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

    /// Assigns a task to its previous owner if that member has capacity. Returns whether it did.
    fn keep(&mut self, task: &'a Task) -> bool {
        let Some(owner) = task.owner.filter(|owner| self.has_capacity(*owner, true)) else {
            return false;
        };
        self.add(owner, task);
        true
    }

    /// Assigns a task to a member whose process has its state. To free capacity, other tasks may
    /// move to other processes with their state (an augmenting path). A member loses a previously
    /// owned task only in exchange for another one that it owned.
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

    /// Gives each task of one subtopology to the member with the fewest of them, and among those to
    /// the process with the fewest tasks per member.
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
                // Tasks per member, scaled up so that integer division does not lose the fraction.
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
