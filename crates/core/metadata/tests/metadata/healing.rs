//! Self-healing, driven through the controller's public interface.

use std::collections::BTreeMap;

use ottla_fixtures::controller::{Cluster, incarnation};
use ottla_metadata::{ConfigResource, PartitionImage, PlanningMode, PlanningTask, StorageReport};
use ottla_protocol::ids::BrokerId;
use ottla_protocol::messages as m;

const RATE: &str = "follower.replication.throttled.rate";
const THROTTLED: &str = "follower.replication.throttled.replicas";
const DELAY_SECONDS: u64 = 60;
const NOBODY: [i32; 0] = [];

/// A cluster whose running brokers send heartbeats and storage reports.
struct Healing {
    cluster: Cluster,
    /// The free bytes that each running broker reports; `None` for a broker that sends no reports.
    running: BTreeMap<i32, Option<u64>>,
    warnings: Vec<String>,
    /// The planning tasks that have not run; `None` if the steps plan themselves.
    tasks: Option<Vec<PlanningTask>>,
}

impl Healing {
    fn new(brokers: i32, replicas: &[&[i32]]) -> Self {
        let ids: Vec<i32> = (1..=brokers).collect();
        let mut cluster = Cluster::brokers(&ids);
        cluster.create("t", replicas);
        let running = ids.iter().map(|id| (*id, Some(1 << 40))).collect();
        let mut healing = Self { cluster, running, warnings: Vec::new(), tasks: None };
        healing.set("", "ottla.self.healing.delay.ms", &(DELAY_SECONDS * 1000).to_string());
        healing.set("", "ottla.self.healing.enable", "true");
        healing
    }

    fn set(&mut self, broker: &str, key: &str, value: &str) {
        let record =
            ConfigResource::new(ConfigResource::BROKER, broker).config_record(key, Some(value));
        self.cluster.append(&[record]);
    }

    fn kill(&mut self, id: i32) {
        self.running.remove(&id);
        self.cluster.send_heartbeat(id, true, false);
    }

    fn start(&mut self, id: i32) {
        self.running.insert(id, Some(1 << 40));
        if self.cluster.image().broker(BrokerId(id)).is_none() {
            self.cluster.start_broker(id, incarnation(id as u128));
        }
    }

    /// Lets time pass. Added replicas do not catch up by themselves.
    fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.cluster.millis += 1000;
            for (id, free) in self.running.clone() {
                let is_requested =
                    StorageReport::is_requested(&self.cluster.send_heartbeat(id, false, false));
                if let Some(free) = free.filter(|_| is_requested) {
                    self.report(id, free);
                }
            }
            let now = self.cluster.now();
            let mode =
                if self.tasks.is_some() { PlanningMode::Deferred } else { PlanningMode::Inline };
            if let Some(step) = self.cluster.controller.step_healing(now, mode) {
                if let Some(task) = step.planning {
                    self.tasks.as_mut().unwrap().push(task);
                }
                self.cluster.append(&step.records);
                self.warnings.extend(step.warning);
            }
        }
    }

    fn report(&mut self, id: i32, free: u64) {
        let mut report = StorageReport::default();
        report.add_disk(1 << 40, free);
        let topic = self.cluster.image().topic("t").unwrap();
        topic.partitions().for_each(|(index, _)| report.add_replica(topic.id, index, 1 << 20));
        let mut request = self.cluster.heartbeat(id);
        report.attach(&mut request);
        self.cluster.run(request);
    }

    /// Has each leader add its partition's new replicas to the ISR.
    fn catch_up(&mut self) {
        use m::alter_partition_request::{PartitionData, TopicData};
        let topic = self.cluster.image().topic("t").unwrap().clone();
        for (index, state) in topic.partitions().filter(|(_, state)| !state.adding.is_empty()) {
            let partition = PartitionData {
                partition_index: index.0,
                leader_epoch: state.leader_epoch.0,
                partition_epoch: state.partition_epoch,
                new_isr: state.isr.iter().chain(&state.adding).map(|id| id.0).collect(),
                ..Default::default()
            };
            let data =
                TopicData { topic_id: topic.id, partitions: vec![partition], ..Default::default() };
            let response: m::AlterPartitionResponse =
                self.cluster.request(m::AlterPartitionRequest {
                    broker_id: state.leader.0,
                    broker_epoch: self.cluster.heartbeat(state.leader.0).broker_epoch,
                    topics: vec![data],
                    ..Default::default()
                });
            let removes_leader = state.removing.contains(&state.leader);
            let code = response.topics[0].partitions[0].error_code;
            assert!(code == 0 || (code == 108 && removes_leader), "error {code}");
        }
    }

    fn complete(&mut self) {
        for _ in 0..10 {
            self.wait(6);
            self.catch_up();
        }
    }

    fn partitions(&self) -> impl Iterator<Item = &PartitionImage> {
        self.cluster.image().topic("t").unwrap().partitions().map(|(_, state)| state)
    }

    fn adding(&self) -> Vec<i32> {
        self.partitions().flat_map(|state| &state.adding).map(|id| id.0).collect()
    }

    fn replicas_on(&self, id: i32) -> usize {
        self.partitions().filter(|state| state.replicas.contains(&BrokerId(id))).count()
    }

    /// All throttle settings, as `RESOURCE=VALUE`.
    fn throttles(&self) -> Vec<String> {
        let values = self.cluster.image().configs().flat_map(|(resource, values)| {
            let found = [RATE, THROTTLED].into_iter().filter_map(|key| values.get(key));
            found.map(|value| format!("{}={value}", resource.name))
        });
        values.collect()
    }
}

#[test]
fn a_dead_broker_is_replaced_after_the_delay_with_a_throttle() {
    let mut healing = Healing::new(3, &[&[1, 2], &[2, 3], &[3, 1]]);
    healing.kill(3);
    healing.wait(DELAY_SECONDS - 1);
    assert_eq!(healing.adding(), NOBODY);
    healing.wait(10);
    assert_eq!(healing.adding(), [1, 2]);
    assert_eq!(healing.throttles(), ["t=1:1,2:2", "1=52428800", "2=52428800"]);
    healing.complete();
    assert_eq!((healing.replicas_on(3), healing.throttles()), (0, Vec::new()));
    healing.start(3);
    healing.complete();
    assert_eq!([1, 2, 3].map(|id| healing.replicas_on(id)), [2; 3], "it is filled again");
}

/// Kills broker 3, and returns the task that plans its replacement.
fn planning_task(healing: &mut Healing) -> PlanningTask {
    healing.tasks = Some(Vec::new());
    healing.kill(3);
    healing.wait(2 * DELAY_SECONDS);
    let tasks = healing.tasks.as_mut().unwrap();
    assert_eq!(tasks.len(), 1, "one plan is computed at a time");
    tasks.remove(0)
}

#[test]
fn a_plan_skips_the_partitions_that_changed_while_it_was_computed() {
    let mut healing = Healing::new(3, &[&[1, 3], &[2, 3]]);
    let task = planning_task(&mut healing);
    let topic_id = healing.cluster.image().topic("t").unwrap().id;
    let replicas = Some(vec![1]);
    let change =
        m::PartitionChangeRecord { topic_id, partition_id: 0, replicas, ..Default::default() };
    healing.cluster.append(&[ottla_metadata::VersionedRecord::v0(change)]);
    assert_eq!(healing.adding(), NOBODY);
    task.run();
    healing.wait(1);
    assert_eq!(healing.adding(), [1]);
}

#[test]
fn a_plan_is_dropped_if_the_broker_returns_while_it_is_computed() {
    let mut healing = Healing::new(3, &[&[1, 3], &[2, 3]]);
    let task = planning_task(&mut healing);
    healing.start(3);
    task.run();
    healing.wait(10);
    assert_eq!(healing.adding(), NOBODY);
}

#[test]
fn a_planning_task_that_is_dropped_is_repeated() {
    let mut healing = Healing::new(3, &[&[1, 3]]);
    drop(planning_task(&mut healing));
    healing.wait(10);
    healing.tasks.as_mut().unwrap().pop().unwrap().run();
    healing.wait(1);
    assert_eq!(healing.adding(), [2]);
}

#[test]
fn moves_whose_records_were_not_appended_are_planned_again() {
    let mut healing = Healing::new(3, &[&[1, 3]]);
    planning_task(&mut healing).run();
    healing.tasks = None;
    healing.cluster.millis += 1000;
    let now = healing.cluster.now();
    assert!(
        !healing
            .cluster
            .controller
            .step_healing(now, PlanningMode::Inline)
            .unwrap()
            .records
            .is_empty()
    );
    healing.wait(5);
    assert_eq!(healing.adding(), [2]);
}

#[test]
fn self_healing_is_off_by_default() {
    let mut cluster = Cluster::brokers(&[1, 2]);
    cluster.millis += 1 << 30;
    let now = cluster.now();
    assert!(cluster.controller.step_healing(now, PlanningMode::Inline).is_none());
}

#[test]
fn a_restart_within_the_delay_starts_it_again() {
    let mut healing = Healing::new(3, &[&[1, 3], &[2, 3]]);
    for _ in 0..3 {
        healing.kill(3);
        healing.wait(DELAY_SECONDS - 5);
        healing.start(3);
        healing.wait(1);
    }
    assert_eq!((healing.adding(), healing.replicas_on(3)), (Vec::new(), 2));
}

#[test]
fn nothing_moves_while_several_brokers_are_down() {
    let mut healing = Healing::new(4, &[&[1, 3], &[2, 4]]);
    healing.kill(3);
    healing.kill(4);
    healing.wait(10 * DELAY_SECONDS);
    assert_eq!(healing.adding(), NOBODY);
    assert!(matches!(&healing.warnings[..], [one] if one.contains("brokers [3, 4] are down")));
    healing.start(4);
    healing.wait(DELAY_SECONDS - 10);
    assert_eq!(healing.adding(), NOBODY, "the other broker may be about to return");
    healing.wait(20);
    assert_eq!(healing.adding().len(), 1);
}

#[test]
fn two_dead_brokers_are_replaced_at_the_configured_rate_if_the_limit_allows_it() {
    let mut healing = Healing::new(4, &[&[1, 3], &[2, 4]]);
    healing.set("", "ottla.self.healing.dead.brokers.max", "2");
    healing.set("", "ottla.self.healing.bytes.per.second", "777");
    healing.kill(3);
    healing.wait(DELAY_SECONDS / 2);
    healing.kill(4);
    healing.wait(DELAY_SECONDS - 1);
    assert_eq!(healing.adding(), NOBODY, "the second broker may still return");
    healing.wait(10);
    assert_eq!(healing.throttles(), ["t=0:2,1:1", "1=777", "2=777"]);
}

#[test]
fn a_new_controller_releases_only_the_throttles_that_self_healing_set() {
    let mut healing = Healing::new(3, &[&[1, 3], &[2, 3]]);
    healing.cluster.configure(THROTTLED, "0:2,7:7");
    healing.set("1", RATE, "1000");
    let before = healing.throttles();
    healing.kill(3);
    healing.wait(DELAY_SECONDS + 10);
    assert_eq!(healing.throttles(), ["t=0:2,7:7,1:1", "1=1000", "2=52428800"]);
    let now = healing.cluster.now();
    healing.cluster.controller.resign();
    healing.cluster.controller.activate(now);
    healing.complete();
    assert_eq!((healing.replicas_on(3), healing.throttles()), (0, before));
}

#[test]
fn disabling_cancels_the_moves_and_removes_all_state() {
    let mut healing = Healing::new(3, &[&[1, 3], &[2, 3]]);
    healing.kill(3);
    healing.wait(DELAY_SECONDS + 10);
    assert_eq!(healing.adding().len(), 2);
    healing.set("", "ottla.self.healing.enable", "false");
    healing.wait(2);
    assert_eq!((healing.adding(), healing.throttles()), (Vec::new(), Vec::new()));
    healing.cluster.millis += 1 << 30;
    let now = healing.cluster.now();
    assert!(healing.cluster.controller.step_healing(now, PlanningMode::Inline).is_none());
}

#[test]
fn a_broker_that_is_full_or_reports_no_disk_space_receives_nothing() {
    let mut healing = Healing::new(4, &[&[1, 2], &[3, 4]]);
    healing.running.extend([(3, Some(1000)), (4, None)]);
    healing.kill(2);
    healing.wait(3 * DELAY_SECONDS);
    assert_eq!(healing.adding(), NOBODY);
    assert!(
        matches!(&healing.warnings[..], [one] if one.contains("t-0: no eligible broker has enough disk"))
    );
    healing.start(3);
    healing.wait(DELAY_SECONDS);
    assert_eq!(healing.adding(), [3]);
}

#[test]
fn a_move_to_a_broker_that_dies_is_replanned() {
    let mut healing = Healing::new(3, &[&[1, 2]]);
    healing.wait(10);
    healing.kill(2);
    healing.wait(DELAY_SECONDS + 10);
    assert_eq!(healing.adding(), [3]);
    healing.kill(3);
    healing.start(4);
    healing.wait(DELAY_SECONDS + 20);
    assert_eq!(healing.adding(), [4]);
    assert_eq!(healing.throttles(), ["t=0:4", "4=52428800"]);
}

#[test]
fn a_new_broker_is_filled_once_within_the_limit_on_moves() {
    let mut healing = Healing::new(2, &[&[1, 2][..]; 12]);
    healing.set("", "ottla.self.healing.moves.max", "3");
    healing.wait(10);
    healing.start(3);
    healing.wait(10);
    assert_eq!(healing.adding(), [3; 3]);
    healing.complete();
    assert_eq!([1, 2, 3].map(|id| healing.replicas_on(id)), [8; 3]);
    let led = healing.partitions().filter(|state| state.preferred_leader() == BrokerId(3));
    assert_eq!(led.count(), 4);
    healing.cluster.create("u", &[&[1, 2][..]; 12]);
    let offset = healing.cluster.next;
    healing.wait(10 * DELAY_SECONDS);
    assert_eq!(healing.cluster.next, offset, "an operator's later placement stays");
}

#[test]
fn a_move_that_waits_for_a_dead_replica_replaces_that_replica() {
    let mut healing = Healing::new(2, &[&[1, 2][..]; 6]);
    healing.cluster.configure("min.insync.replicas", "2");
    healing.set("", "ottla.self.healing.moves.max", "1");
    healing.wait(10);
    healing.start(3);
    healing.wait(10);
    let source = healing.partitions().find_map(|state| state.removing.first()).unwrap().0;
    let dead = 3 - source;
    healing.kill(dead);
    healing.catch_up();
    assert_eq!(healing.adding(), [3], "the move would end below min ISR");
    healing.wait(DELAY_SECONDS + 10);
    healing.complete();
    assert_eq!([dead, source, 3].map(|id| healing.replicas_on(id)), [0, 6, 6]);
}

#[test]
fn a_throttle_list_that_a_client_replaces_is_restored() {
    let mut healing = Healing::new(3, &[&[1, 3]]);
    healing.kill(3);
    healing.wait(DELAY_SECONDS + 10);
    healing.cluster.configure(THROTTLED, "7:7");
    healing.wait(2);
    assert_eq!(healing.throttles(), ["t=7:7,0:2", "2=52428800"]);
    healing.complete();
    assert_eq!(healing.throttles(), ["t=7:7"]);
}

#[test]
fn a_rate_that_a_tool_overrides_and_restores_is_still_removed() {
    let mut healing = Healing::new(3, &[&[1, 3]]);
    healing.kill(3);
    healing.wait(DELAY_SECONDS + 10);
    healing.set("2", RATE, "1000");
    healing.complete();
    assert_eq!(healing.throttles(), ["2=1000"]);
    healing.set("2", RATE, "52428800");
    healing.wait(10);
    assert_eq!(healing.throttles(), Vec::<String>::new());
}

#[test]
fn cordoning_a_broker_cancels_the_moves_to_it() {
    let mut healing = Healing::new(2, &[&[1, 2][..]; 6]);
    healing.wait(10);
    healing.start(3);
    healing.wait(10);
    assert_eq!(healing.adding(), [3; 4]);
    let cordoned_log_dirs = Some(vec![ottla_fixtures::controller::dir(3)]);
    let heartbeat = healing.cluster.heartbeat(3);
    healing.cluster.run(m::BrokerHeartbeatRequest { cordoned_log_dirs, ..heartbeat });
    healing.wait(10);
    assert_eq!((healing.replicas_on(3), healing.throttles()), (0, Vec::new()));
}

#[test]
fn throttles_are_released_after_a_client_deletes_the_stored_state() {
    let mut healing = Healing::new(3, &[&[1, 3]]);
    healing.kill(3);
    healing.wait(DELAY_SECONDS + 10);
    assert_eq!(healing.adding(), [2]);
    // AlterConfigs deletes every setting that the request omits.
    let keys = ["ottla.self.healing.enable", "ottla.self.healing.state"];
    let cluster_wide = ConfigResource::new(ConfigResource::BROKER, "");
    healing.cluster.append(&keys.map(|key| cluster_wide.config_record(key, None)));
    healing.wait(2);
    assert_eq!((healing.adding(), healing.throttles()), (Vec::new(), Vec::new()));
}

#[test]
fn a_reassignment_that_keeps_a_dead_broker_is_reported() {
    use m::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
    let mut healing = Healing::new(4, &[&[1, 2]]);
    let partition = ReassignablePartition { replicas: Some(vec![2, 3]), ..Default::default() };
    let topic =
        ReassignableTopic { name: "t".into(), partitions: vec![partition], ..Default::default() };
    healing
        .cluster
        .run(m::AlterPartitionReassignmentsRequest { topics: vec![topic], ..Default::default() });
    healing.kill(2);
    healing.wait(2 * DELAY_SECONDS);
    assert!(matches!(&healing.warnings[..], [one] if one.contains("t-0: another reassignment")));
}

#[test]
fn a_blocked_plan_is_repeated_less_often_in_a_large_cluster() {
    let mut healing = Healing::new(2, &[&[1, 2]]);
    healing.cluster.create("u", &vec![&[1][..]; 5000]);
    healing.wait(10);
    healing.kill(2);
    while healing.warnings.is_empty() {
        assert!(healing.cluster.millis < 1_000_000, "no plan is made");
        healing.wait(1);
    }
    healing.start(3);
    healing.wait(19);
    assert_eq!(healing.adding(), NOBODY);
    healing.wait(20);
    assert_eq!(healing.adding(), [3]);
}

#[test]
fn a_full_throttle_list_does_not_stop_a_move() {
    let mut healing = Healing::new(3, &[&[1, 3]]);
    let full = vec!["7:7"; 8192].join(",");
    healing.cluster.append(&[ConfigResource::topic("t").config_record(THROTTLED, Some(&full))]);
    healing.kill(3);
    healing.wait(DELAY_SECONDS + 10);
    assert_eq!(healing.adding(), [2]);
}

#[test]
fn a_move_that_has_lost_its_leader_does_not_block_the_other_partitions() {
    let mut healing = Healing::new(1, &[&[1][..]; 6]);
    healing.set("", "ottla.self.healing.moves.max", "1");
    healing.start(2);
    healing.wait(10);
    assert_eq!(healing.adding(), [2]);
    healing.start(3);
    healing.cluster.create("u", &[&[3, 1], &[3, 1]]);
    healing.kill(1);
    healing.wait(DELAY_SECONDS + 10);
    let others = healing.cluster.image().topic("u").unwrap().partitions();
    assert_eq!(others.filter(|(_, state)| state.is_reassigning()).count(), 1);
    assert_eq!(healing.adding(), [2], "the partial copy may be all that is left");
}
