//! One node's wall clock deletes nothing.

use super::*;

const YEAR_MS: i64 = 365 * 86_400_000;

/// Node 1 leads `t`, whose one record is fresh.
fn start(brokers: i32) -> Cluster {
    let mut cluster = Cluster::stopped(brokers, 1);
    for id in 1..=brokers {
        cluster.overrides.push((id, "log.initial.task.delay.ms", "1000"));
        cluster.overrides.push((id, "log.retention.check.interval.ms", "1000"));
        cluster.start_node(id);
    }
    cluster.create("t", &Vec::from_iter(1..=brokers));
    assert_eq!(cluster.produce(1, "t", "x"), Some((0, 0)));
    cluster
}

/// Restarts node 1 with a clock that is a year ahead from the first moment.
fn restart_a_year_ahead(cluster: &mut Cluster) {
    cluster.kill(1);
    ottla_test_node::node::set_wall_clock_lead(YEAR_MS);
    cluster.start_node(1);
    ottla_test_node::node::set_wall_clock_lead(0);
}

fn pass_minutes(cluster: &mut Cluster, minutes: i64) {
    (0..minutes * 30).for_each(|_| cluster.step(2000));
}

#[test]
fn a_jump_suspends_retention_for_an_hour_of_running_time_across_a_restart() {
    let mut cluster = start(1);
    cluster.node(1).world.step_wall_clock(YEAR_MS);
    pass_minutes(&mut cluster, 30);
    assert_eq!(cluster.issues(1, "wall-clock").len(), 1);
    restart_a_year_ahead(&mut cluster);
    pass_minutes(&mut cluster, 29);
    assert_eq!(cluster.log_start(1, "t"), 0);
    pass_minutes(&mut cluster, 3);
    assert_eq!(cluster.log_start(1, "t"), 1);
    assert_eq!(cluster.issues(1, "wall-clock"), [""; 0]);
}

#[test]
fn a_size_limit_applies_during_the_hold() {
    let mut cluster = start(1);
    cluster.node(1).world.step_wall_clock(YEAR_MS);
    cluster.configure((2, "t"), &[("retention.bytes", "0")]);
    cluster.run_for(3000);
    assert_eq!(cluster.log_start(1, "t"), 1);
}

#[test]
fn a_node_that_starts_with_a_wrong_clock_is_outvoted_only_by_two_others() {
    for (brokers, log_start) in [(3, 0), (2, 1)] {
        let mut cluster = start(brokers);
        cluster.overrides.push((1, "log.initial.task.delay.ms", "5000"));
        restart_a_year_ahead(&mut cluster);
        cluster.run_for(20_000);
        assert_eq!(cluster.log_start(1, "t"), log_start, "{brokers} brokers");
        assert_eq!(cluster.issues(1, "wall-clock").len(), usize::from(brokers == 3));
        assert_eq!(cluster.issues(2, "wall-clock"), [""; 0]);
    }
}
