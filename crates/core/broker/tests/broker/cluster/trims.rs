//! DeleteRecords up to the log end offset, with followers that are in sync or have diverged.

use ottla_protocol::ids::{ProducerEpoch, ProducerId};

use super::*;

/// The first batch of producer 7, with `acks=1`.
fn idempotent_request() -> ProduceRequest {
    let mut batch = BatchBuilder::new(BatchOptions {
        producer_id: ProducerId(7),
        producer_epoch: ProducerEpoch(0),
        base_sequence: 0,
        ..BatchOptions::default()
    });
    batch.append(Timestamp(1_700_000_000_000), None, Some(b"v")).unwrap();
    let mut request = ProduceRequest { acks: 1, ..produce_request("t", "") };
    request.topic_data[0].partition_data[0].records =
        Some(Records::Bytes(batch.build().unwrap().into()));
    request
}

impl Cluster {
    fn producer_count(&self, id: i32) -> usize {
        self.replica(id, "t").with_replica(|log, _| log.producer_count()).unwrap()
    }

    fn fail_over(&mut self, from: i32, to: i32) {
        self.held.clear();
        self.kill(from);
        self.heal();
        self.until(|cluster| cluster.leader("t") == to, "led by another broker");
        self.run_for(200);
    }
}

#[test]
fn a_follower_that_diverged_below_the_log_start_offset_drops_its_producer_state() {
    for diverged_batches in [1, 2] {
        let mut cluster = Cluster::start(3);
        cluster.create("t", &[2, 3]);
        assert_eq!(cluster.produce(2, "t", "shared"), Some((0, 0)));
        cluster.holds = |from, call| from == 3 && call.to.port.is_multiple_of(10);
        cluster.run_for(600);
        cluster.ask(2, 9, &idempotent_request()).unwrap();
        if diverged_batches == 2 {
            cluster.ask(2, 9, &ProduceRequest { acks: 1, ..produce_request("t", "lost") }).unwrap();
        }
        cluster.fail_over(2, 3);
        assert_eq!(cluster.produce(3, "t", "other"), Some((0, 1)));
        assert_eq!(cluster.delete_records(3, "t", 2), (0, 2));
        cluster.start_node(2);
        cluster.until(|cluster| cluster.isr("t").contains(&2), "in sync");
        assert_eq!((cluster.log_start(2, "t"), cluster.log_end(2, "t")), (2, Offset(2)));
        assert_eq!(cluster.producer_count(2), 0, "{diverged_batches} diverged batches");
    }
}

/// Sends broker 3 the Fetch of broker 2, whose log has one record of epoch 0. Returns the diverging end offset.
fn fetch_as_follower(cluster: &mut Cluster, topic: &'static str) -> i64 {
    let partition = m::fetch_request::FetchPartition {
        current_leader_epoch: -1,
        fetch_offset: 1,
        last_fetched_epoch: 0,
        log_start_offset: 0,
        partition_max_bytes: 1 << 20,
        ..Default::default()
    };
    let topics = vec![m::fetch_request::FetchTopic {
        topic: topic.into(),
        partitions: vec![partition],
        ..Default::default()
    }];
    let request = m::FetchRequest { replica_id: 2, topics, ..Default::default() };
    cluster.ask(3, 12, &request).unwrap().responses[0].partitions[0].diverging_epoch.end_offset
}

#[test]
fn a_follower_that_must_restart_its_log_does_not_join_the_isr_by_an_earlier_fetch() {
    let mut cluster = Cluster::start(3);
    for topic in ["t", "other"] {
        cluster.create(topic, &[2, 3]);
        assert_eq!(cluster.produce(2, topic, "shared"), Some((0, 0)));
    }
    cluster.fail_over(2, 3);
    cluster.holds = |from, call| {
        (from == 2 && call.to.port.is_multiple_of(10)) || is_api(call, ApiKey::AlterPartition)
    };
    cluster.start_node(2);
    cluster.run_for(200);
    // The proposal for "t" waits behind the one for "other".
    assert_eq!(["other", "t"].map(|topic| fetch_as_follower(&mut cluster, topic)), [-1, -1]);
    cluster.delete_records(3, "t", 1);
    assert_eq!(fetch_as_follower(&mut cluster, "t"), 0);

    cluster.holds = |from, call| from == 2 && call.to.port.is_multiple_of(10);
    cluster.fail_held(CallError::NoAnswer);
    cluster.until(|cluster| cluster.isr("other").contains(&2), "in sync");
    cluster.run_for(1000);
    assert_eq!(cluster.isr("t"), [3]);
}

#[test]
fn unclean_recovery_prefers_a_trimmed_last_leader_to_a_longer_log_that_has_diverged() {
    let mut cluster = Cluster::start(3);
    cluster.create("t", &[2, 3]);
    assert_eq!(cluster.produce(2, "t", "shared"), Some((0, 0)));
    cluster.holds = |from, call| from == 3 && call.to.port.is_multiple_of(10);
    cluster.run_for(600);
    for _ in 0..3 {
        cluster.ask(2, 9, &ProduceRequest { acks: 1, ..produce_request("t", "lost") }).unwrap();
    }
    cluster.fail_over(2, 3);
    assert_eq!(cluster.produce(3, "t", "committed"), Some((0, 1)));
    assert_eq!(cluster.delete_records(3, "t", 2), (0, 2));
    // The last leader must still know its epoch after the first restart has rewritten its checkpoints.
    for _ in 0..2 {
        cluster.run_for(61_000);
        cluster.kill(3);
        cluster.until(|cluster| cluster.leader("t") == -1, "offline");
        cluster.start_node(3);
    }
    cluster.start_node(2);
    cluster.until(|cluster| cluster.isr("t").len() == 2, "in sync");
    assert_eq!([2, 3].map(|id| cluster.log_end(id, "t")), [Offset(2); 2]);
}

#[test]
fn a_follower_keeps_the_producer_state_of_deleted_records_that_it_shares_with_the_leader() {
    let mut cluster = Cluster::start(4);
    cluster.create("t", &[2, 3, 4]);
    cluster.ask(2, 9, &idempotent_request()).unwrap();
    cluster.run_for(1000);
    // Broker 2 has applied the trim, and returns from outside the ISR.
    assert_eq!(cluster.delete_records(2, "t", 1), (0, 1));
    cluster.run_for(61_000);
    cluster.fail_over(2, 3);
    cluster.start_node(2);
    cluster.until(|cluster| cluster.isr("t").contains(&2), "in sync");
    assert_eq!(cluster.producer_count(2), 1);

    // Broker 4 is in the ISR, and first fetches from the new leader after the trim.
    assert_eq!(cluster.produce(3, "t", "next"), Some((0, 1)));
    cluster.run_for(1000);
    cluster.holds = |from, call| from == 4 && call.to.port.is_multiple_of(10);
    cluster.kill(3);
    cluster.until(|cluster| cluster.leader("t") == 2, "led by another broker");
    cluster.run_for(200);
    cluster.delete_records(2, "t", 2);
    cluster.heal();
    cluster.until(|cluster| cluster.log_start(4, "t") == 2, "trimmed");
    assert_eq!(cluster.producer_count(4), 1);
}

#[test]
fn a_trim_to_the_log_end_rolls_no_small_segment() {
    let mut cluster = Cluster::start(2);
    cluster.create("t", &[1, 2]);
    for end in 1..=5 {
        assert_eq!(cluster.produce(1, "t", "x"), Some((0, end - 1)));
        assert_eq!(cluster.delete_records(1, "t", end), (0, end));
    }
    for id in [1, 2] {
        let bases = |log: &ottla_storage::Log, _| log.segment_bases().collect::<Vec<_>>();
        assert_eq!(cluster.replica(id, "t").with_replica(bases).unwrap(), [Offset::ZERO]);
    }
}

#[test]
fn a_trim_applies_no_other_retention() {
    let mut cluster = Cluster::start(1);
    cluster.create("t", &[1]);
    cluster.configure((2, "t"), &[("retention.bytes", "0")]);
    (0..3).for_each(|offset| assert_eq!(cluster.produce(1, "t", "x"), Some((0, offset))));
    cluster.delete_records(1, "t", 1);
    cluster.run_for(1000);
    assert_eq!(cluster.log_start(1, "t"), 1);
}

#[test]
fn a_small_segment_of_deleted_records_is_freed_once_its_disk_is_low_on_space() {
    let mut cluster = Cluster::start(2);
    cluster.create("t", &[1, 2]);
    assert_eq!(cluster.produce(1, "t", "x"), Some((0, 0)));
    assert_eq!(cluster.delete_records(1, "t", 1), (0, 1));
    for disk in &cluster.disks {
        disk.put("/ballast", &vec![0; 9_700_000]);
        disk.set_capacity(Some(10_000_000));
    }
    let size = |cluster: &Cluster, id| {
        cluster.replica(id, "t").with_replica(|log, _| log.size_bytes()).unwrap()
    };
    assert!(size(&cluster, 1) > 0 && size(&cluster, 2) > 0);
    cluster.run_for(11_000);
    assert_eq!([1, 2].map(|id| size(&cluster, id)), [0, 0]);
}

#[test]
fn the_leader_and_its_follower_log_deleted_records() {
    let mut cluster = Cluster::start(3);
    cluster.create("t", &[2, 3]);
    (0..3).for_each(|offset| assert_eq!(cluster.produce(2, "t", "v"), Some((0, offset))));
    let log = crate::captured_log::CapturedLog::start();
    assert_eq!(cluster.delete_records(2, "t", 2), (0, 2));
    assert_eq!(
        log.take(r#"records of topic "t" partition 0 below offset 2 (offsets 0 to 1) deleted by"#)
            .len(),
        1
    );
    let line = "deleted offsets 0 to 1, as the leader did; the log start offset is 2 partition=t-0";
    assert_eq!(log.take("deleted"), [line]);
}
