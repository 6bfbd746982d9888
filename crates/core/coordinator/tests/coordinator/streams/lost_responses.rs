//! A response has the tasks and the endpoints only if they have changed. A member that misses such
//! a response must still learn of the change.

use ottla_protocol::messages::streams_group_heartbeat_request::Endpoint;
use ottla_protocol::messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};

use super::{Group, heartbeat, join};

const ALL: &str = "0_0 0_1 1_0 1_1";
const KEPT: &str = "0_0 1_0";

/// Member `a` runs all four tasks in epoch 2, and `b` has just joined in epoch 3.
fn joined() -> Group {
    let mut group = Group::new(&[("in", 2), ("a-repartition", 2), ("a-changelog", 2)], 0);
    group.heartbeat(join("a"));
    group.node.advance(3_000);
    assert_eq!(group.heartbeat(heartbeat("a", 1, None)), format!("2 [{ALL}] ()"));
    assert_eq!(group.heartbeat(join("b")), "3 [] ()");
    group
}

fn join_with_endpoint(member: &str) -> StreamsGroupHeartbeatRequest {
    let user_endpoint = Some(Endpoint { host: member.into(), ..Default::default() });
    StreamsGroupHeartbeatRequest { user_endpoint, ..join(member) }
}

fn hosts(response: StreamsGroupHeartbeatResponse) -> Option<String> {
    assert_eq!(response.error_code, 0);
    let endpoints = response.partitions_by_user_endpoint?;
    let mut hosts: Vec<&str> = endpoints.iter().map(|one| &*one.user_endpoint.host).collect();
    hosts.sort_unstable();
    Some(hosts.join(" "))
}

#[test]
fn a_revocation_is_repeated_while_the_member_reports_the_tasks() {
    let mut group = joined();
    for _ in 0..2 {
        assert_eq!(group.heartbeat(heartbeat("a", 2, Some(ALL))), format!("2 [{KEPT}] ()"));
    }
    assert_eq!(group.heartbeat(heartbeat("a", 2, Some(KEPT))), "3 null ()");
}

#[test]
fn tasks_that_were_assigned_within_an_epoch_are_repeated() {
    let mut group = joined();
    group.heartbeat(heartbeat("a", 2, None));
    group.heartbeat(heartbeat("a", 2, Some(KEPT)));
    for _ in 0..2 {
        assert_eq!(group.heartbeat(heartbeat("b", 3, Some(""))), "3 [0_1 1_1] ()");
        group.node.reload(false);
    }
    assert_eq!(group.heartbeat(heartbeat("b", 3, Some("0_1 1_1"))), "3 null ()");
}

#[test]
fn tasks_that_were_assigned_with_a_new_epoch_are_repeated() {
    let mut group = joined();
    group.heartbeat(heartbeat("a", 2, None));
    group.heartbeat(heartbeat("a", 2, Some(KEPT)));
    group.heartbeat(heartbeat("b", -1, None));
    for _ in 0..3 {
        assert_eq!(group.heartbeat(heartbeat("a", 3, Some(KEPT))), format!("4 [{ALL}] ()"));
    }
    assert_eq!(group.heartbeat(heartbeat("a", 4, Some(ALL))), "4 null ()");
}

#[test]
fn endpoints_are_repeated_until_the_member_has_their_epoch() {
    let mut group = Group::new(&[], 0);
    let known = group.send(join_with_endpoint("a")).endpoint_information_epoch;
    let latest = group.send(join_with_endpoint("b")).endpoint_information_epoch;
    for (epoch, want) in [(known, Some("a b")), (known, Some("a b")), (latest, None)] {
        let mut request = heartbeat("a", 1, None);
        request.endpoint_information_epoch = epoch;
        assert_eq!(hosts(group.send(request)).as_deref(), want, "epoch {epoch}");
    }
}

#[test]
fn a_new_coordinator_sends_the_endpoints_that_a_member_has_missed() {
    let mut group = Group::new(&[], 0);
    let mut request = heartbeat("a", 1, None);
    request.endpoint_information_epoch =
        group.send(join_with_endpoint("a")).endpoint_information_epoch;
    for (newcomer, want) in [("b", "a b"), ("c", "a b c")] {
        group.send(join_with_endpoint(newcomer));
        group.node.advance(100);
        group.node.reload(false);
        let response = group.send(request.clone());
        request.member_epoch = response.member_epoch;
        request.endpoint_information_epoch = response.endpoint_information_epoch;
        assert_eq!(hosts(response).as_deref(), Some(want));
        assert_eq!(hosts(group.send(request.clone())), None);
    }
}

#[test]
fn a_joining_member_gets_the_endpoints_whatever_epoch_it_remembers() {
    for epoch in -1..3 {
        let mut group = Group::new(&[], 0);
        let mut request = join_with_endpoint("a");
        request.endpoint_information_epoch = epoch;
        assert_eq!(hosts(group.send(request)).as_deref(), Some("a"), "epoch {epoch}");
    }
}
