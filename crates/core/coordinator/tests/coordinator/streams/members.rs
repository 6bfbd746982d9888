//! Static members, rebalance timeouts and failed appends.

use ottla_coordinator::Machine;
use ottla_protocol::messages::StreamsGroupHeartbeatRequest;
use ottla_protocol::messages::streams_group_heartbeat_request::Endpoint;

use super::{Group, heartbeat, join};

fn with_instance(request: StreamsGroupHeartbeatRequest) -> StreamsGroupHeartbeatRequest {
    StreamsGroupHeartbeatRequest { instance_id: Some("i".into()), ..request }
}

/// The tasks in a response that [`Group::heartbeat`] has formatted.
fn tasks(response: &str) -> &str {
    response.split(['[', ']']).nth(1).unwrap_or_default()
}

/// Static member `a` has 10 s to revoke three of its six tasks. Also returns those that it keeps.
fn revoking() -> (Group, String) {
    let mut group = Group::new(&[("in", 3), ("a-repartition", 3), ("a-changelog", 3)], 0);
    group.heartbeat(StreamsGroupHeartbeatRequest {
        rebalance_timeout_ms: 10_000,
        ..with_instance(join("a"))
    });
    group.node.advance(3_000);
    group.heartbeat(heartbeat("a", 1, None));
    group.heartbeat(join("b"));
    let kept = tasks(&group.heartbeat(heartbeat("a", 2, None))).to_owned();
    (group, kept)
}

#[test]
fn a_static_member_that_closes_during_a_revocation_releases_those_tasks() {
    let (mut group, kept) = revoking();
    group.heartbeat(with_instance(heartbeat("a", -2, None)));
    assert_eq!(tasks(&group.heartbeat(heartbeat("b", 3, None))).split(' ').count(), 3);
    group.node.reload(false);
    group.node.advance(20_000);
    let successor = StreamsGroupHeartbeatRequest { member_id: "c".into(), ..join("a") };
    assert_eq!(group.heartbeat(with_instance(successor)), format!("3 [{kept}] ()"));
}

#[test]
fn an_unknown_instance_id_is_rejected() {
    let (mut group, _) = revoking();
    for epoch in [3, -2] {
        let mut request = heartbeat("b", epoch, None);
        request.instance_id = Some("unknown".into());
        assert_eq!(group.heartbeat(request), "error 25");
    }
}

#[test]
fn each_revocation_has_its_own_rebalance_timeout() {
    let (mut group, kept) = revoking();
    group.heartbeat(join("c"));
    group.node.advance(6_000);
    group.heartbeat(heartbeat("a", 2, Some(&kept)));
    group.node.advance(9_999);
    assert_eq!(group.heartbeat(heartbeat("a", 3, None)), "3 null ()");
    group.node.advance(1);
    assert_eq!(group.heartbeat(heartbeat("a", 3, None)), "error 25");
}

#[test]
fn a_new_standby_count_survives_a_failed_append() {
    let (mut group, _) = revoking();
    group.node.config.streams.standbys.default = 1;
    group.node.shard.set_config(group.node.config.clone());
    group.node.fail_next_append();
    assert_eq!(group.heartbeat(heartbeat("b", 3, None)), "error 15");
    assert!(
        group.send(heartbeat("b", 3, None)).standby_tasks.is_some_and(|tasks| !tasks.is_empty())
    );
    group.heartbeat(heartbeat("b", 4, None));
    assert_eq!(group.state(), "Reconciling 4/4");
}

#[test]
fn the_endpoint_of_a_departed_member_is_withdrawn_although_no_task_moves() {
    let mut group = Group::new(&[], 0);
    let mut known = 0;
    for member in ["b", "a"] {
        let user_endpoint = Some(Endpoint { host: member.into(), ..Default::default() });
        known = group
            .send(StreamsGroupHeartbeatRequest { user_endpoint, ..join(member) })
            .endpoint_information_epoch;
    }
    group.send(heartbeat("b", -1, None));
    let response = group.send(StreamsGroupHeartbeatRequest {
        endpoint_information_epoch: known,
        ..heartbeat("a", 1, None)
    });
    assert_eq!(response.error_code, 0);
    let hosts: Vec<_> = response
        .partitions_by_user_endpoint
        .unwrap()
        .into_iter()
        .map(|e| e.user_endpoint.host)
        .collect();
    assert_eq!(hosts, ["a"]);
}

#[test]
fn an_expired_member_can_shut_down_only_a_running_application() {
    let mut group = Group::new(&[], 0);
    let leave =
        StreamsGroupHeartbeatRequest { shutdown_application: true, ..heartbeat("a", -1, None) };
    let shuts_down = |group: &mut Group| {
        group.send(join("b")).status.unwrap().iter().any(|status| status.status_code == 4)
    };
    group.send(join("a"));
    group.node.advance(45_000);
    for is_running in [false, true] {
        assert_eq!(group.heartbeat(leave.clone()), "error 25");
        assert_eq!(shuts_down(&mut group), is_running);
    }
}

#[test]
fn the_previous_member_epoch_is_accepted_after_a_lost_response() {
    let (mut group, kept) = revoking();
    assert_eq!(group.heartbeat(heartbeat("a", 2, Some(&kept))), "3 null ()");
    group.node.reload(false);
    assert_eq!(group.send(heartbeat("a", 2, Some(&kept))).member_epoch, 3);
    assert_eq!(group.heartbeat(heartbeat("a", 1, Some(&kept))), "error 110");
}

#[test]
fn active_standby_and_warmup_tasks_are_sent_together() {
    let (mut group, _) = revoking();
    for (request, is_sent) in [(heartbeat("b", 3, None), false), (join("c"), true)] {
        let response = group.send(request);
        let lists = [response.active_tasks, response.standby_tasks, response.warmup_tasks];
        assert_eq!(lists.map(|tasks| tasks.is_some()), [is_sent; 3]);
    }
}

#[test]
fn an_endpoint_lists_the_source_partitions_of_its_active_tasks() {
    let mut group = Group::new(&[("in", 2), ("a-repartition", 2), ("a-changelog", 2)], 0);
    let user_endpoint = Some(Endpoint { host: "a".into(), ..Default::default() });
    group.send(StreamsGroupHeartbeatRequest { user_endpoint, ..join("a") });
    group.node.advance(3_000);
    let mut request = heartbeat("a", 1, None);
    request.endpoint_information_epoch = -1;
    let endpoint = group.send(request).partitions_by_user_endpoint.unwrap().remove(0);
    let active = endpoint.active_partitions.iter();
    let mut active: Vec<_> = active.map(|t| format!("{}{:?}", t.topic, t.partitions)).collect();
    active.sort_unstable();
    assert_eq!(active, ["a-repartition[0, 1]", "in[0, 1]"]);
    assert!(endpoint.standby_partitions.is_empty());
}

#[test]
fn an_application_with_static_members_can_restart_after_a_requested_shutdown() {
    let mut group = Group::new(&[], 0);
    group.send(with_instance(join("a")));
    let leave = with_instance(heartbeat("a", -2, None));
    group.send(StreamsGroupHeartbeatRequest { shutdown_application: true, ..leave });
    let status = group.send(with_instance(join("b"))).status.unwrap();
    assert!(status.iter().all(|status| status.status_code != 4), "{status:?}");
}

#[test]
fn only_a_member_without_tasks_is_told_that_the_assignment_is_delayed() {
    let mut group = Group::new(&[("in", 1), ("a-repartition", 1), ("a-changelog", 1)], 1_000);
    assert_eq!(group.heartbeat(join("a")), "1 [] (5)");
    group.node.advance(3_000);
    assert_eq!(group.heartbeat(heartbeat("a", 1, None)), "2 [0_0 1_0] ()");
    assert_eq!(group.heartbeat(join("b")), "2 [] (5)");
    assert_eq!(group.heartbeat(heartbeat("a", 2, None)), "2 null ()");
}

/// The static members `a` and `b` are in different processes. One runs the stateful task `1_0`, and
/// the other has its standby. Returns the group and those two members, in that order.
fn with_standby() -> (Group, [&'static str; 2]) {
    let mut group = Group::new(&[("in", 1), ("a-repartition", 1), ("a-changelog", 1)], 0);
    group.node.config.streams.standbys.default = 1;
    group.node.shard.set_config(group.node.config.clone());
    group.send(join_as("a", "a"));
    group.send(join_as("b", "b"));
    group.node.advance(3_000);
    let a_runs = group.heartbeat(heartbeat("a", 1, None)).contains("1_0");
    group.send(heartbeat("b", 1, None));
    assert_eq!(group.state(), "Stable 3/3");
    (group, if a_runs { ["a", "b"] } else { ["b", "a"] })
}

/// Builds the join of a static member that runs in the process in which `host` first joined.
fn join_as(instance: &str, host: &str) -> StreamsGroupHeartbeatRequest {
    let process_id = join(host).process_id;
    StreamsGroupHeartbeatRequest {
        instance_id: Some(instance.into()),
        process_id,
        ..join(instance)
    }
}

fn close(group: &mut Group, instance: &str) {
    let mut request = heartbeat(instance, -2, None);
    request.instance_id = Some(instance.into());
    assert_eq!(group.heartbeat(request), "-2 null ()");
}

/// Restarts a static member in the process of `host`. Returns whether it gets `1_0` in any role.
fn gets_stateful_task(group: &mut Group, instance: &str, host: &str) -> bool {
    let member_id = format!("{instance}-restarted").into();
    let response =
        group.send(StreamsGroupHeartbeatRequest { member_id, ..join_as(instance, host) });
    let mut tasks = response.active_tasks.unwrap();
    tasks.extend(response.standby_tasks.unwrap());
    tasks.iter().any(|task| task.subtopology_id == "1")
}

#[test]
fn a_static_member_does_not_bring_a_task_into_a_process_that_has_it() {
    for moves_active in [true, false] {
        let (mut group, [active, standby]) = with_standby();
        let [moving, host] = if moves_active { [active, standby] } else { [standby, active] };
        close(&mut group, moving);
        assert!(!gets_stateful_task(&mut group, moving, host), "active: {moves_active}");
    }
}

#[test]
fn a_static_member_gets_its_task_once_its_new_process_has_released_the_standby() {
    let (mut group, [active, standby]) = with_standby();
    close(&mut group, active);
    assert!(!gets_stateful_task(&mut group, active, standby));
    assert_eq!(group.heartbeat(heartbeat(standby, 3, Some("0_0"))), "4 [0_0] ()");
    assert_eq!(group.heartbeat(heartbeat(&format!("{active}-restarted"), 4, None)), "4 [1_0] ()");
    assert_eq!(group.state(), "Stable 4/4");
}

#[test]
fn of_two_static_members_that_restart_in_one_process_only_the_first_keeps_a_shared_task() {
    let (mut group, [active, standby]) = with_standby();
    close(&mut group, active);
    close(&mut group, standby);
    assert!(gets_stateful_task(&mut group, active, standby));
    assert!(!gets_stateful_task(&mut group, standby, standby));
}
