//! Leaders whose disk fails to read a segment.

use ottla_testkit::{Fault, OpKind};

use super::*;

/// Returns a cluster in which broker 2 leads `t`, and has its record only on its disk.
fn start(replicas: &[i32]) -> Cluster {
    let mut cluster = Cluster::stopped(4, 1);
    cluster.overrides.push((1, "leader.imbalance.check.interval.seconds", "1"));
    cluster.start_nodes(1..=4);
    cluster.create("t", replicas);
    cluster.produce(2, "t", "record").unwrap();
    for id in replicas.iter().rev() {
        cluster.kill(*id);
        cluster.start_node(*id);
        cluster.until(|cluster| cluster.isr("t").len() == replicas.len(), "in sync");
    }
    cluster.until(|cluster| cluster.leader("t") == 2, "led by the preferred leader");
    cluster.run_for(200);
    cluster
}

impl Cluster {
    fn break_segment(&self, id: i32) {
        self.disks[id as usize - 1].fail(Fault::on(OpKind::Read).path("/data/t-0/*.log"));
    }

    /// Fetches the first record from the leader every half second, and returns the leaders in turn.
    fn consume_for(&mut self, seconds: u32) -> Vec<i32> {
        let mut leaders = Vec::new();
        for _ in 0..2 * seconds {
            let leader = self.leader("t");
            leaders.push(leader);
            self.ask(leader, 11, &m::FetchRequest { max_wait_ms: 0, ..crate::fetch::fetch(&[0]) });
            self.run_for(500);
        }
        leaders.dedup();
        leaders
    }

    /// Responds to the held heartbeats without any tagged field.
    fn answer_heartbeats_as_kafka(&mut self) {
        for (from, call) in std::mem::take(&mut self.held) {
            let (correlation_id, is_caught_up) = (&call.frame[8..12], 1);
            let frame = [correlation_id, &[0; 7], &[is_caught_up, 0, 0, 0]].concat();
            call.complete(&self.node(from).broker, Ok(frame.into()));
        }
    }

    fn has_exited(&self, id: i32) -> bool {
        self.node(id).world.gave_up().is_some()
    }
}

#[test]
fn another_isr_member_leads_until_the_preferred_leader_can_read_again() {
    let mut cluster = start(&[2, 3]);
    cluster.break_segment(2);
    assert_eq!(cluster.consume_for(2), [2, 3]);
    assert_eq!(cluster.consume_for(40), [3], "the periodic election skips the replica");
    assert_eq!((cluster.isr("t").len(), cluster.has_exited(2)), (2, false));

    let partitions = m::elect_leaders_request::TopicPartitions {
        topic: "t".into(),
        partitions: vec![0],
        ..Default::default()
    };
    let request =
        m::ElectLeadersRequest { topic_partitions: Some(vec![partitions]), ..Default::default() };
    let result =
        &cluster.ask(1, 2, &request).unwrap().replica_election_results[0].partition_result[0];
    assert_eq!(result.error_code, ErrorCode::PreferredLeaderNotAvailable.code());

    cluster.disks[1].clear_faults();
    assert_eq!(cluster.consume_for(15), [3, 2]);
}

#[test]
fn two_unreadable_replicas_take_turns_every_thirty_seconds_while_requests_fail() {
    let mut cluster = start(&[2, 3]);
    cluster.break_segment(2);
    cluster.break_segment(3);
    assert_eq!(cluster.consume_for(29), [2, 3]);
    assert_eq!(cluster.consume_for(5), [3, 2]);
    cluster.run_for(60_000);
    assert_eq!(cluster.leader("t"), 2, "no request needs the records");
}

#[test]
fn a_readable_replica_is_the_first_choice() {
    let mut cluster = start(&[2, 3, 4]);
    cluster.break_segment(2);
    cluster.break_segment(3);
    assert_eq!(cluster.consume_for(35), [2, 3, 4]);
    assert!(!cluster.has_exited(2) && !cluster.has_exited(3));
}

#[test]
fn the_last_isr_member_keeps_running_while_a_follower_rebuilds_from_it() {
    let mut cluster = start(&[2]);
    cluster.create("healthy", &[2]);
    cluster.produce(2, "healthy", "record").unwrap();
    cluster.break_segment(2);
    cluster.begin_reassignment("t", &[2, 3], true);
    cluster.begin_reassignment("healthy", &[2, 3], true);
    cluster.run_for(40_000);
    assert_eq!((cluster.isr("t"), cluster.isr("healthy").len()), (vec![2], 2));
    assert!(!cluster.has_exited(2));
}

#[test]
fn under_a_controller_that_ignores_the_report_the_directory_fails_if_another_replica_can_lead() {
    for (replicas, exits) in [(&[2, 3][..], true), (&[2], false)] {
        let mut cluster = start(replicas);
        cluster.holds = |from, call| from == 2 && is_api(call, ApiKey::BrokerHeartbeat);
        cluster.break_segment(2);
        cluster.run_for(600);
        cluster.answer_heartbeats_as_kafka();
        cluster.consume_for(1);
        assert_eq!(cluster.has_exited(2), exits, "{replicas:?}");
    }
}

#[test]
fn an_eligible_replica_replaces_a_leader_whose_log_does_not_open() {
    let mut cluster = start(&[2, 3]);
    cluster.configure((2, "t"), &[("min.insync.replicas", "2")]);
    cluster.silent.push(2);
    cluster.until(|cluster| cluster.isr("t") == [2], "without the follower");
    cluster.node(2).broker.shut_down();
    cluster.kill(2);
    cluster.break_segment(2);
    cluster.start_node(2);
    cluster.run_for(5000);
    assert_eq!(cluster.leader("t"), 2);

    cluster.silent.clear();
    cluster.until(|cluster| cluster.leader("t") == 3, "led by the readable replica");
    assert_eq!((cluster.isr("t"), cluster.has_exited(2)), (vec![3], false));
    assert_eq!(cluster.log_end(3, "t"), Offset(1));
}

#[test]
fn a_consumer_is_not_sent_to_the_replica_in_its_rack_while_that_is_unreadable() {
    let mut cluster = start(&[2, 3]);
    let request =
        m::FetchRequest { max_wait_ms: 0, rack_id: "r3".into(), ..crate::fetch::fetch(&[0]) };
    let preferred = |cluster: &mut Cluster| {
        cluster.ask(2, 11, &request).unwrap().responses[0].partitions[0].preferred_read_replica
    };
    cluster.break_segment(3);
    assert_eq!(preferred(&mut cluster), 3);
    cluster.ask(3, 11, &request);
    cluster.run_for(2000);
    assert_eq!(preferred(&mut cluster), -1);

    cluster.disks[2].clear_faults();
    cluster.run_for(15_000);
    assert_eq!(preferred(&mut cluster), 3);
}

#[test]
fn a_replica_joins_no_isr_while_a_bad_sector_keeps_its_truncation_from_completing() {
    let mut cluster = start(&[2, 3]);
    let large = "x".repeat(10_000);
    (1..4).for_each(|offset| assert_eq!(cluster.produce(2, "t", &large), Some((0, offset))));
    cluster.silent = vec![2];
    let request = m::ProduceRequest { acks: 1, ..produce_request("t", "diverging") };
    cluster.ask(2, 9, &request).unwrap();
    cluster.silent = vec![1];
    cluster.disks[1].break_sector("/data/t-0/*.log", 0);
    cluster.until(|cluster| cluster.leader("t") == 3, "led by the former follower");
    cluster.silent.clear();
    cluster.run_for(10_000);
    assert_eq!((cluster.log_end(2, "t"), cluster.isr("t")), (Offset(4), vec![3]));

    cluster.disks[1].clear_faults();
    cluster.until(|cluster| cluster.isr("t").len() == 2, "in sync");
}
