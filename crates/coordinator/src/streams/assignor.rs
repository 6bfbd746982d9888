//! Who is to run which task: active tasks stay where they are, as far as all have about the same number,
//! and standby copies are kept in other processes.

use std::collections::{BTreeMap, BTreeSet};

use bytestring::ByteString;

use super::{Assignment, Tasks};

/// The assignor's input for one member: its process and previous target assignment.
pub(crate) struct MemberSpec<'a> {
    pub(crate) process: &'a ByteString,
    /// What it was to have until now.
    pub(crate) target: Option<&'a Assignment>,
}

type Task = (ByteString, i32);

fn has(tasks: &Tasks, task: &Task) -> bool {
    tasks.get(&task.0).is_some_and(|partitions| partitions.contains(&task.1))
}

fn add(tasks: &mut Tasks, task: &Task) {
    tasks.entry(task.0.clone()).or_default().insert(task.1);
}

/// What each member is to have, in their order. `tasks` says how many tasks each subtopology has,
/// `stateful` which of them have state worth `standbys` copies.
pub(crate) fn assign(
    members: &[MemberSpec<'_>],
    tasks: &BTreeMap<ByteString, i32>,
    stateful: &BTreeSet<ByteString>,
    standbys: usize,
) -> Vec<Assignment> {
    let mut targets = vec![Assignment::default(); members.len()];
    if members.is_empty() {
        return targets;
    }
    let all: Vec<Task> =
        tasks.iter().flat_map(|(id, count)| (0..*count).map(|p| (id.clone(), p))).collect();
    let share = all.len().div_ceil(members.len());
    let mut loads = vec![0_usize; members.len()];
    let give = |targets: &mut [Assignment], task: &Task, to: usize, loads: &mut [usize]| {
        if let (Some(target), Some(load)) = (targets.get_mut(to), loads.get_mut(to)) {
            add(&mut target.active, task);
            *load += 1;
        }
    };
    let mut left = Vec::new();
    for task in &all {
        let owner = members.iter().position(|m| m.target.is_some_and(|t| has(&t.active, task)));
        match owner.filter(|owner| loads.get(*owner).is_some_and(|load| *load < share)) {
            Some(owner) => give(&mut targets, task, owner, &mut loads),
            None => left.push(task),
        }
    }
    for task in left {
        let least = |candidates: &mut dyn Iterator<Item = usize>| {
            candidates.min_by_key(|member| (loads.get(*member).copied(), *member))
        };
        let is_standby = |m: &MemberSpec<'_>| m.target.is_some_and(|t| has(&t.standby, task));
        let warm =
            members.iter().enumerate().filter(|(_, m)| is_standby(m)).map(|(index, _)| index);
        let mut warm = warm.filter(|member| loads.get(*member).is_some_and(|load| *load < share));
        let to = least(&mut warm).or_else(|| least(&mut (0..members.len())));
        if let Some(to) = to {
            give(&mut targets, task, to, &mut loads);
        }
    }
    // Not more than one task apart, wherever the first ones came to be.
    loop {
        let most = (0..members.len()).max_by_key(|member| loads.get(*member).copied());
        let least = (0..members.len()).min_by_key(|member| loads.get(*member).copied());
        let (Some(most), Some(least)) = (most, least) else { break };
        let gap = loads.get(most).copied().unwrap_or(0) - loads.get(least).copied().unwrap_or(0);
        let task = targets
            .get_mut(most)
            .filter(|_| gap > 1)
            .and_then(|target| take_last(&mut target.active));
        let Some(task) = task else { break };
        if let Some(load) = loads.get_mut(most) {
            *load -= 1;
        }
        give(&mut targets, &task, least, &mut loads);
    }
    let stateful: Vec<&Task> = all.iter().filter(|task| stateful.contains(&task.0)).collect();
    (0..standbys).for_each(|_| add_copies(members, &stateful, &mut targets, &mut loads));
    targets
}

/// Gives each task a copy in a process that has none, where there is one.
fn add_copies(
    members: &[MemberSpec<'_>],
    tasks: &[&Task],
    targets: &mut [Assignment],
    loads: &mut [usize],
) {
    for task in tasks {
        let taken: BTreeSet<&ByteString> = members
            .iter()
            .zip(&*targets)
            .filter(|(_, t)| has(&t.active, task) || has(&t.standby, task))
            .map(|(member, _)| member.process)
            .collect();
        let free = members.iter().enumerate().filter(|(_, m)| !taken.contains(m.process));
        let to = free.min_by_key(|(index, member)| {
            let had = member.target.is_some_and(|t| has(&t.standby, task) || has(&t.active, task));
            (!had, loads.get(*index).copied(), *index)
        });
        if let Some((to, _)) = to
            && let (Some(target), Some(load)) = (targets.get_mut(to), loads.get_mut(to))
        {
            add(&mut target.standby, task);
            *load += 1;
        }
    }
}

fn take_last(tasks: &mut Tasks) -> Option<Task> {
    let mut last = tasks.last_entry()?;
    let (id, partition) = (last.key().clone(), last.get_mut().pop_last());
    if last.get().is_empty() {
        last.remove();
    }
    Some((id, partition?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_are_spread_stay_and_have_copies_elsewhere() {
        let tasks = BTreeMap::from([("0".into(), 4), ("1".into(), 3)]);
        let stateful = BTreeSet::from(["1".into()]);
        let processes: Vec<ByteString> = vec!["p".into(), "q".into(), "q".into()];
        let mut targets: Vec<Assignment> = Vec::new();
        for members in [1, 2, 3, 2, 3] {
            let workers: Vec<MemberSpec<'_>> = processes
                .iter()
                .take(members)
                .enumerate()
                .map(|(index, process)| MemberSpec { process, target: targets.get(index) })
                .collect();
            let next = assign(&workers, &tasks, &stateful, 1);
            let again: Vec<MemberSpec<'_>> = workers
                .iter()
                .zip(&next)
                .map(|(w, t)| MemberSpec { process: w.process, target: Some(t) })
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
                        assert!(!same.into_iter().any(|(_, t)| has(&t.active, &task)), "{task:?}");
                    }
                }
            }
            targets = next;
        }
    }
}
