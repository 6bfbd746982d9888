//! Joining and idle followers.

use super::*;

/// Sends a Fetch for `t` to broker 1 in the name of broker 2.
fn fetch_as_follower(
    cluster: &mut Cluster,
    fetch_offset: i64,
    last_fetched_epoch: i32,
) -> m::fetch_response::PartitionData {
    let partitions = vec![FetchPartition {
        fetch_offset,
        last_fetched_epoch,
        current_leader_epoch: cluster.replica(1, "t").leader_epoch().0,
        partition_max_bytes: 1000,
        ..Default::default()
    }];
    let topics = vec![FetchTopic { topic: "t".into(), partitions, ..Default::default() }];
    let request = FetchRequest { replica_id: 2, max_bytes: 1000, topics, ..Default::default() };
    cluster.ask(1, 12, &request).unwrap().responses.remove(0).partitions.remove(0)
}

/// Broker 1 leads `t`, which has one record. A reassignment adds broker 2, whose own fetches never arrive.
fn with_added_replica() -> Cluster {
    let mut cluster = Cluster::start(3);
    cluster.create("t", &[1]);
    assert_eq!(cluster.produce(1, "t", "x"), Some((0, 0)));
    cluster.holds = |from, call| from == 2 && is_api(call, ApiKey::Fetch) && call.to.port % 10 == 0;
    cluster.begin_reassignment("t", &[1, 2], true);
    cluster
}

/// Like [`with_added_replica`], but broker 2 is one round trip behind, and holds the high watermark at 2.
fn with_joining_follower() -> Cluster {
    let mut cluster = with_added_replica();
    fetch_as_follower(&mut cluster, 0, -1);
    assert_eq!(cluster.produce(1, "t", "x"), Some((0, 1)));
    fetch_as_follower(&mut cluster, 1, 0);
    assert_eq!(cluster.produce(1, "t", "x"), None);
    cluster
}

#[test]
fn a_joining_follower_stops_holding_back_the_high_watermark_when_it_is_fenced() {
    let mut cluster = with_joining_follower();
    cluster.kill(2);
    cluster.until(|cluster| cluster.is_fenced(2), "without broker 2");
    cluster.step(10);
    assert_eq!(cluster.replica(1, "t").high_watermark(), Offset(3));
}

#[test]
fn a_joining_follower_holds_back_no_append_after_the_maximum_lag_time() {
    let mut cluster = with_joining_follower();
    cluster.run_for(26_500);
    assert_eq!(cluster.produce(1, "t", "x"), Some((0, 3)));
}

#[test]
fn a_fetch_with_a_diverging_epoch_does_not_count_as_progress() {
    let mut cluster = Cluster::start(3);
    cluster.create("t", &[3, 1, 2]);
    assert_eq!(cluster.produce(3, "t", "x"), Some((0, 0)));
    cluster.holds = |from, call| from == 2 && is_api(call, ApiKey::Fetch) && call.to.port % 10 == 0;
    cluster.kill(3);
    cluster.until(|cluster| cluster.leader("t") == 1, "led by broker 1");
    assert_eq!(cluster.produce(1, "t", "y"), None);
    assert_eq!(fetch_as_follower(&mut cluster, 2, 0).diverging_epoch.end_offset, 1);
    assert!(cluster.replica(1, "t").high_watermark() < Offset(2));
}

#[test]
fn a_follower_that_learns_of_its_replica_before_the_leader_gets_a_retriable_error() {
    let mut cluster = Cluster::start(2);
    cluster.create("t", &[1]);
    let error = fetch_as_follower(&mut cluster, 0, -1).error_code;
    assert_eq!(error, ErrorCode::UnknownLeaderEpoch.code());
}

#[test]
fn the_lag_of_an_idle_follower_counts_from_its_last_fetch() {
    // `replica.lag.time.max.ms` is 30 s, and the leader checks the ISR every 15 s.
    for (silent_ms, want) in [(5000, vec![1, 2]), (31_000, vec![1])] {
        let mut cluster = Cluster::start(2);
        cluster.create("t", &[1, 2]);
        assert_eq!(cluster.produce(1, "t", "x"), Some((0, 0)));
        // The first retention pass, after 30 s, wakes every partition.
        cluster.run_for(35_000);
        let reads = cluster.replica(1, "t").requests.fetch.get();
        cluster.run_for(40_000);
        assert_eq!(cluster.replica(1, "t").requests.fetch.get(), reads);
        cluster.holds =
            |from, call| from == 2 && is_api(call, ApiKey::Fetch) && call.to.port % 10 == 0;
        cluster.run_for(silent_ms);
        assert_eq!(cluster.isr("t"), [1, 2], "the follower lacks no record");
        cluster.produce(1, "t", "y");
        cluster.run_for(16_000);
        assert_eq!(cluster.isr("t"), want);
    }
}

#[test]
fn a_consumer_of_an_idle_follower_learns_its_new_log_start_offset() {
    let mut cluster = Cluster::start(2);
    cluster.create("t", &[1, 2]);
    assert_eq!(cluster.produce(1, "t", "x"), Some((0, 0)));
    cluster.run_for(5000);
    let mut consumer = cluster.node(2).connect();
    let full = FetchRequest { max_wait_ms: 0, session_epoch: 0, ..crate::fetch::fetch(&[1]) };
    let session_id = consumer.call(cluster.node(2), 11, &full).session_id;
    assert_eq!(cluster.delete_records(1, "t", 1), (0, 1));
    let next = FetchRequest { session_id, session_epoch: 1, topics: Vec::new(), ..full };
    let response = consumer.call(cluster.node(2), 11, &next);
    assert_eq!(response.responses[0].partitions[0].log_start_offset, 1);
}

#[test]
fn a_delayed_fetch_does_not_remove_an_idle_follower_from_the_isr() {
    let mut cluster = Cluster::start(2);
    cluster.create("t", &[1, 2]);
    assert_eq!(cluster.produce(1, "t", "x"), Some((0, 0)));
    cluster.run_for(5000);
    let late = FetchRequest {
        replica_id: 2,
        session_epoch: 0,
        max_wait_ms: 0,
        ..crate::fetch::fetch(&[0])
    };
    cluster.ask(1, 12, &late).unwrap();
    let state = |cluster: &Cluster| {
        let image = cluster.node(1).broker.image();
        image.topic("t").unwrap().partitions().map(|(_, state)| state.partition_epoch).max()
    };
    let before = state(&cluster);
    cluster.run_for(50_000);
    assert_eq!(state(&cluster), before, "the ISR has changed");
}
