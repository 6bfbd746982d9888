//! Assigns standby tasks evenly, never to a process that already has the task.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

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
    let mut placer =
        Placer { active, standby: Placement::new(members), processes, open: BTreeSet::new() };
    for task in tasks {
        placer.fill(task, &task.standbys, replicas);
    }
    for task in tasks {
        placer.fill(task, &task.local, replicas);
    }
    placer.open = members.iter().map(|member| (placer.load(*member), *member)).collect();
    for task in tasks {
        placer.fill_anywhere(task, replicas);
    }
    while !placer.open.is_empty() {
        placer.relieve_busiest();
    }
    placer.standby
}

struct Placer<'a, 'p> {
    active: &'p Placement<'a>,
    standby: Placement<'a>,
    /// For each task, the processes that have it as an active or standby task.
    processes: BTreeMap<TaskId, Vec<usize>>,
    /// The members that are being balanced, by their load.
    open: BTreeSet<(usize, Member)>,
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
        self.change(member, |standby| standby.add(member, task));
    }

    /// Changes a member's standby tasks, and updates its place in `open`.
    fn change(&mut self, member: Member, change: impl FnOnce(&mut Placement<'a>)) {
        let is_open = self.open.remove(&(self.load(member), member));
        change(&mut self.standby);
        if is_open {
            self.open.insert((self.load(member), member));
        }
    }

    fn by_load(&self) -> impl Iterator<Item = Member> {
        self.open.iter().map(|(_, member)| *member)
    }

    /// Assigns the standby replicas that `task` still lacks to the least loaded members.
    fn fill_anywhere(&mut self, task: &'a Task, replicas: usize) {
        for _ in self.processes(task).len()..=replicas {
            let taken = self.processes(task);
            let Some(member) = self.by_load().find(|member| !taken.contains(&member.process))
            else {
                return;
            };
            self.add(member, task);
        }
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

    /// Moves one standby task from the most loaded member to a less loaded member. If no direct move is
    /// allowed, each member in a chain passes one task to the next.
    ///
    /// If no such chain exists, no member that the search visited can shed a task either. All
    /// visited members are then removed from `open`.
    fn relieve_busiest(&mut self) {
        let Some((load, busiest)) = self.open.last().copied() else { return };
        let lighter = || self.by_load().take_while(|member| self.load(*member) + WEIGHT < load);
        if lighter().next().is_none() {
            return self.open.clear();
        }
        // Most moves are direct, and need no list of all members.
        let mut unreached: Option<Vec<Member>> = None;
        // Search breadth-first for a chain of task moves. Each entry of `reached` has a member, and
        // the index of the entry whose member would pass it a task.
        let mut reached = vec![(busiest, None)];
        let mut index = 0;
        while let Some((from, _)) = reached.get(index).copied() {
            let can_take = |to: &Member| self.movable(from, *to).next().is_some();
            let found = lighter().find(can_take);
            if let Some(to) = found {
                let path = std::iter::successors(reached.get(index), |(_, at)| {
                    reached.get::<usize>((*at)?)
                });
                let path: Vec<Member> =
                    [to].into_iter().chain(path.map(|(member, _)| *member)).collect();
                return self.shift(&path);
            }
            let unreached = unreached.get_or_insert_with(|| {
                self.by_load().filter(|member| *member != busiest).collect()
            });
            reached.extend(unreached.extract_if(.., |to| can_take(to)).map(|to| (to, Some(index))));
            index += 1;
        }
        for (member, _) in reached {
            self.open.remove(&(self.load(member), member));
        }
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
            self.change(from, |standby| standby.remove(from, task));
            self.add(to, task);
        }
    }
}
