//! Assigns standby tasks evenly, never to a process that already has the task.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::{Member, Placement, Task, TaskId};

/// The weight of a standby task in a member's load. Active tasks weigh 1 and their counts differ by
/// at most 1, so they only break ties.
const WEIGHT: usize = 2;
/// How many of a member's standby tasks are compared for one move, so that the cost does not grow
/// quadratically.
const CANDIDATES_MAX: usize = 64;

/// Assigns `replicas` standby tasks for each task, preferring processes with its state as far as
/// the balance allows.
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
    /// The processes that have each task, in either role.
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

    /// Assigns the task's missing standby replicas to the `candidates` with the newest state, and
    /// then the least load.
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

    /// The standby tasks of `from` that `to` may take, the last added first.
    fn movable(&self, from: Member, to: Member) -> impl Iterator<Item = &'a Task> {
        let tasks = self.standby.of(from).iter().rev().copied();
        tasks.filter(move |task| {
            from.process == to.process || !self.processes(task).contains(&to.process)
        })
    }

    /// Moves one standby task from the most loaded member of `open` to a less loaded one, through a
    /// chain of members if necessary. If no chain exists, none exists for any member that the
    /// search reached either, so all of those are removed from `open`.
    fn relieve_busiest(&mut self, open: &mut Vec<Member>) {
        open.sort_by_key(|member| self.load(*member));
        let mut unreached = open.clone();
        let Some(busiest) = unreached.pop() else { return };
        let is_lighter = |member: &Member| self.load(*member) + WEIGHT < self.load(busiest);
        if !unreached.first().is_some_and(is_lighter) {
            return open.clear();
        }
        // Breadth-first search: each entry is a member, and the index of the member that gives it a
        // task.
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

    /// Gives each member of `path` the standby task of the next member that costs the least
    /// restoration.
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
