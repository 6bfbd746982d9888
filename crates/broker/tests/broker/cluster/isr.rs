//! Followers outside the ISR, as their leader sees them.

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
    cluster.holds =
        |from, call| from == 2 && is_api(call, ApiKeys::Fetch) && call.to.port % 10 == 0;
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
    cluster.holds =
        |from, call| from == 2 && is_api(call, ApiKeys::Fetch) && call.to.port % 10 == 0;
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
