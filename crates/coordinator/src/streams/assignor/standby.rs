//! Assigns standby tasks evenly, never to a process that already has the task.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::{Member, Placement, Task, TaskId};

/// The weight of a standby task in a member's load; an active task weighs 1. The members' active
/// task counts differ by at most 1. Active tasks therefore only break ties between members with
/// equally many standby tasks.
const WEIGHT: usize = 2;
/// The maximum number of a member's standby tasks that are compared when choosing one to move to
/// another member. Without this limit, balancing would take quadratic time.
const CANDIDATES_MAX: usize = 64;

/// Assigns `replicas` standby tasks for each of `tasks`. Processes that have local state for a task
/// are preferred, as long as the members' loads stay balanced.
pub(super) fn place<'a>(
    members: &[Member],
    tasks: &[&'a Task],
    active: &Placement<'a>,
    replicas: usize,
) -> Placement<'a> {
    let mut processes = BTreeMap::new();
    for member in members {
        processes.extend(active.of(*member).iter().map(|task| (task.id, vec![member.process])));
    }
    let mut placer = Placer { active, standby: Placement::new(members), processes };
    for task in tasks {
        placer.fill(task, &task.standbys, replicas);
    }
    for task in tasks {
        placer.fill(task, &task.local, replicas);
    }
    for task in tasks {
        placer.fill(task, members, replicas);
    }
    let mut open = members.to_vec();
    while !open.is_empty() {
        placer.relieve_busiest(&mut open);
    }
    placer.standby
}

struct Placer<'a, 'p> {
    active: &'p Placement<'a>,
    standby: Placement<'a>,
    /// For each task, the processes that have it as an active or standby task.
    processes: BTreeMap<TaskId, Vec<usize>>,
}

impl<'a> Placer<'a, '_> {
    fn load(&self, member: Member) -> usize {
        WEIGHT * self.standby.of(member).len() + self.active.of(member).len()
    }

    fn processes(&self, task: &Task) -> &[usize] {
        self.processes.get(&task.id).map_or(&[], Vec::as_slice)
    }

    fn add(&mut self, member: Member, task: &'a Task) {
        self.processes.entry(task.id).or_default().push(member.process);
        self.standby.add(member, task);
    }

    /// Assigns standby replicas of `task` to `candidates` until the task has `replicas` of them.
    /// The candidate with the most recent local state is chosen first. In a tie, the least loaded
    /// one wins.
    fn fill(&mut self, task: &'a Task, candidates: &[Member], replicas: usize) {
        for _ in self.processes(task).len()..=replicas {
            let taken = self.processes(task);
            let free = candidates.iter().copied().filter(|member| !taken.contains(&member.process));
            let best =
                free.min_by_key(|member| (Reverse(task.recency(*member)), self.load(*member)));
            let Some(member) = best else { return };
            self.add(member, task);
        }
    }

    /// Returns the standby tasks that can move from member `from` to member `to` without giving a
    /// process two copies of a task. The most recently assigned task comes first.
    fn movable(&self, from: Member, to: Member) -> impl Iterator<Item = &'a Task> {
        let tasks = self.standby.of(from).iter().rev().copied();
        tasks.filter(move |task| {
            from.process == to.process || !self.processes(task).contains(&to.process)
        })
    }

    /// Moves one standby task from the most loaded member to a less loaded member. `open` holds the
    /// members that are still being balanced. If no direct move is allowed, each member in a chain
    /// passes one task to the next.
    ///
    /// If no such chain exists, no member that the search visited can shed a task either. All
    /// visited members are then removed from `open`.
    fn relieve_busiest(&mut self, open: &mut Vec<Member>) {
        open.sort_by_key(|member| self.load(*member));
        let mut unreached = open.clone();
        let Some(busiest) = unreached.pop() else { return };
        let is_lighter = |member: &Member| self.load(*member) + WEIGHT < self.load(busiest);
        if !unreached.first().is_some_and(is_lighter) {
            return open.clear();
        }
        // Search breadth-first for a chain of task moves. Each entry of `reached` has a member, and
        // the index of the entry whose member would pass it a task.
        let mut reached = vec![(busiest, None)];
        let mut index = 0;
        while let Some((from, _)) = reached.get(index).copied() {
            let can_take = |to: &Member| self.movable(from, *to).next().is_some();
            if let Some(to) = unreached.iter().copied().take_while(is_lighter).find(can_take) {
                let path = std::iter::successors(reached.get(index), |(_, at)| {
                    reached.get::<usize>((*at)?)
                });
                let path: Vec<Member> =
                    [to].into_iter().chain(path.map(|(member, _)| *member)).collect();
                return self.shift(&path);
            }
            reached.extend(unreached.extract_if(.., |to| can_take(to)).map(|to| (to, Some(index))));
            index += 1;
        }
        *open = unreached;
    }

    /// Moves standby tasks along `path`: each member takes one task from the member after it. The
    /// member takes the task for which it has the least state to restore.
    fn shift(&mut self, path: &[Member]) {
        let moves = path.iter().zip(path.iter().skip(1)).filter_map(|(to, from)| {
            let gain = |task: &&Task| (task.recency(*to), Reverse(task.recency(*from)));
            Some((self.movable(*from, *to).take(CANDIDATES_MAX).max_by_key(gain)?, *from, *to))
        });
        for (task, from, to) in moves.collect::<Vec<_>>() {
            self.processes.entry(task.id).or_default().retain(|process| *process != from.process);
            self.standby.remove(from, task);
            self.add(to, task);
        }
    }
}
