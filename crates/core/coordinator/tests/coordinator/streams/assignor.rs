//! Seeded properties of the target assignment: complete, balanced, sticky, and close to local
//! state.

use std::collections::{BTreeMap, BTreeSet};

use ottla_coordinator::{GroupOperation, GroupResponse};
use ottla_protocol::messages::streams_group_describe_response::TaskIds;
use ottla_protocol::messages::streams_group_heartbeat_request::{
    Subtopology, TaskOffset, TopicInfo,
};
use ottla_testkit::Rng;

use super::{Group, heartbeat, join};

/// A subtopology and a partition. Subtopologies with odd numbers are stateful.
type Task = (usize, i32);

/// The tasks of a member or a process.
#[derive(Debug, Default, Clone, PartialEq)]
struct Target {
    process: u64,
    active: BTreeSet<Task>,
    standby: BTreeSet<Task>,
}

impl Target {
    fn stateful(&self) -> BTreeSet<Task> {
        self.active.iter().copied().filter(|task| task.0 % 2 == 1).collect()
    }
}

struct Application {
    group: Group,
    /// The task count of each subtopology.
    counts: Vec<i32>,
    standbys: usize,
    rng: Rng,
}

impl Application {
    fn new(counts: Vec<i32>, standbys: usize, rng: Rng) -> Self {
        let names = [["in0", "log0"], ["in1", "log1"], ["in2", "log2"], ["in3", "log3"]];
        let topics = names.iter().zip(&counts).flat_map(|(names, n)| names.map(|name| (name, *n)));
        let mut group = Group::new(&topics.collect::<Vec<_>>(), 0);
        group.node.config.streams.standbys.default = standbys as i32;
        group.node.reload(false);
        Self { group, counts, standbys, rng }
    }

    fn random(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let counts = (0..rng.between(2, 4)).map(|_| rng.between(1, 14) as i32).collect();
        Self::new(counts, rng.below(3) as usize, rng)
    }

    /// Adds a member that reports the state of `stored`. Its standby tasks are `lag` behind.
    fn join(&mut self, stored: &Target, lag: i64) {
        let mut request = join(&self.rng.next_u64().to_string());
        request.process_id = Some(stored.process.to_string().into());
        let subtopologies = (0..self.counts.len()).map(|id| Subtopology {
            subtopology_id: id.to_string().into(),
            source_topics: vec![format!("in{id}").into()],
            state_changelog_topics: vec![
                TopicInfo {
                    name: format!("log{id}").into(),
                    ..Default::default()
                };
                id % 2
            ],
            ..Default::default()
        });
        request.topology.as_mut().unwrap().subtopologies = subtopologies.collect();
        let offsets = (&stored.stateful() | &stored.standby).into_iter().map(|task| TaskOffset {
            subtopology_id: task.0.to_string().into(),
            partition: task.1,
            offset: if stored.active.contains(&task) { 1000 } else { 1000 - lag },
            ..Default::default()
        });
        request.task_offsets = Some(offsets.collect());
        assert_eq!(self.group.send(request).error_code, 0);
    }

    fn add(&mut self, process: u64) {
        self.join(&Target { process, ..Target::default() }, 0);
    }

    /// Makes the coordinator compute the assignment again.
    fn reassign(&mut self) {
        let command = GroupOperation::StreamsGroupDescribe(vec!["g".into()]);
        let GroupResponse::StreamsGroupDescribe(groups) = self.group.node.query(command) else {
            panic!()
        };
        let member = &groups[0].members[0];
        let mut request = heartbeat(&member.member_id, member.member_epoch, None);
        request.rack_id = Some(self.rng.next_u64().to_string().into());
        assert_eq!(self.group.send(request).error_code, 0);
    }

    fn targets(&mut self) -> BTreeMap<String, Target> {
        let command = GroupOperation::StreamsGroupDescribe(vec!["g".into()]);
        let GroupResponse::StreamsGroupDescribe(groups) = self.group.node.query(command) else {
            panic!()
        };
        let tasks = |ids: &[TaskIds]| {
            let ids = ids.iter().map(|t| (t.subtopology_id.parse().unwrap(), &t.partitions));
            ids.flat_map(|(id, partitions)| partitions.iter().map(move |p| (id, *p))).collect()
        };
        let targets = groups[0].members.iter().map(|member| {
            let target = Target {
                process: member.process_id.parse().unwrap(),
                active: tasks(&member.target_assignment.active_tasks),
                standby: tasks(&member.target_assignment.standby_tasks),
            };
            (member.member_id.to_string(), target)
        });
        targets.collect()
    }

    fn check(&mut self, seed: u64) {
        let targets: Vec<Target> = self.targets().into_values().collect();
        let processes: BTreeSet<u64> = targets.iter().map(|target| target.process).collect();
        let holders = |task: &Task| -> BTreeSet<u64> {
            let all =
                targets.iter().filter(|t| t.active.contains(task) || t.standby.contains(task));
            all.map(|target| target.process).collect()
        };
        for task in self.counts.iter().enumerate().flat_map(|(id, n)| (0..*n).map(move |p| (id, p)))
        {
            let standbys = task.0 % 2 * self.standbys.min(processes.len() - 1);
            let found = (
                targets.iter().filter(|target| target.active.contains(&task)).count(),
                targets.iter().filter(|target| target.standby.contains(&task)).count(),
                holders(&task).len(),
            );
            assert_eq!(found, (1, standbys, 1 + standbys), "seed {seed}: {task:?}");
        }
        for (a, b) in targets.iter().flat_map(|a| targets.iter().map(move |b| (a, b))) {
            assert!(a.active.len() <= b.active.len() + 1, "seed {seed}: active {a:?} {b:?}");
            assert!(
                a.stateful().len() <= b.stateful().len() + 1,
                "seed {seed}: stateful {a:?} {b:?}"
            );
            // Processes of different sizes can make an even spread impossible.
            let can_be_even = processes.len() == targets.len()
                || a.process == b.process
                || a.standby.iter().any(|task| !holders(task).contains(&b.process));
            assert!(
                !can_be_even || a.standby.len() <= b.standby.len() + 1,
                "seed {seed}: standby {a:?} {b:?}"
            );
        }
    }
}

#[test]
fn assignments_stay_balanced_and_sticky_while_members_come_and_go() {
    for seed in crate::seeds(200) {
        let mut app = Application::random(seed);
        let processes = *app.rng.pick(&[2, 4, u64::MAX]);
        app.add(0);
        app.group.node.advance(3_000);
        for _ in 0..12 {
            let before = app.targets();
            let leaves = before.len() > 1 && app.rng.chance(1, 3);
            if leaves {
                app.group.send(heartbeat(before.keys().next().unwrap(), -1, None));
                app.reassign();
            } else {
                let process = app.rng.below(processes);
                app.add(process);
            }
            app.check(seed);
            let after = app.targets();
            for (old, new) in before.iter().filter_map(|(id, old)| Some((old, after.get(id)?))) {
                let (fewer, more) = if leaves { (old, new) } else { (new, old) };
                assert!(
                    fewer.stateful().is_subset(&more.stateful()),
                    "seed {seed}: {old:?} {new:?}"
                );
            }
            app.reassign();
            assert_eq!(app.targets(), after, "seed {seed}: tasks moved without a reason");
        }
    }
}

#[test]
fn after_a_full_restart_stateful_tasks_run_where_their_newest_state_is() {
    for seed in crate::seeds(200) {
        let mut app = Application::random(seed);
        for _ in 0..app.rng.between(2, 8) {
            let process = app.rng.below(5);
            app.add(process);
            app.group.node.advance(3_000);
        }
        let before = app.targets();
        let mut app = Application::new(app.counts, app.standbys, app.rng);
        let lag = *app.rng.pick(&[0, 10]);
        before.values().for_each(|stored| app.join(stored, lag));
        app.group.node.advance(3_000);
        app.check(seed);
        for new in app.targets().values() {
            for task in new.stateful() {
                let is_newest = |old: &Target| {
                    old.active.contains(&task) || (lag == 0 && old.standby.contains(&task))
                };
                let mut local = before.values().filter(|old| old.process == new.process);
                assert!(local.any(is_newest), "seed {seed}: {task:?}");
            }
        }
    }
}

#[test]
fn a_restarted_process_gets_its_stateful_tasks_back() {
    for seed in crate::seeds(20) {
        let mut app = Application::new(vec![5, 12], seed as usize % 2, Rng::new(seed));
        (0..4).for_each(|process| app.add(process));
        app.group.node.advance(3_000);
        let (id, stored) = app.targets().pop_first().unwrap();
        app.group.send(heartbeat(&id, -1, None));
        app.reassign();
        app.join(&stored, 10);
        let new = app.targets().into_values().find(|t| t.process == stored.process).unwrap();
        assert!(new.stateful().is_subset(&(&stored.active | &stored.standby)), "seed {seed}");
    }
}

#[test]
fn scaling_out_spreads_every_subtopology() {
    let mut app = Application::new(vec![12, 12, 24, 36], 0, Rng::new(0));
    for processes in 1..=4 {
        app.add(processes);
        app.group.node.advance(3_000);
        for target in app.targets().values() {
            for (id, count) in app.counts.iter().enumerate() {
                let found = target.active.iter().filter(|task| task.0 == id).count() as u64;
                assert_eq!(found * processes, *count as u64, "{target:?}");
            }
        }
    }
}
