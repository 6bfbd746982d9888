//! Elections after every in-sync replica may have lost records.

use ottla_fixtures::controller::{Cluster, dir, incarnation, registration};
use ottla_metadata::{Lineage, LogReport};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex};
use ottla_protocol::messages as m;

/// Creates two clusters, with and without ELR, in which all three replicas are fenced. Broker 3 was
/// the last leader.
fn crashed() -> [Cluster; 2] {
    [1, 0].map(|level| {
        let mut cluster = Cluster::brokers(&[1, 2, 3]);
        set_elr_level(&mut cluster, level);
        cluster.create("t", &[&[1, 2, 3]]);
        for id in 1..=3 {
            cluster.send_heartbeat(id, true, false);
        }
        cluster
    })
}

fn set_elr_level(cluster: &mut Cluster, level: i16) {
    let update = m::update_features_request::FeatureUpdateKey {
        feature: "eligible.leader.replicas.version".into(),
        max_version_level: level,
        upgrade_type: if level == 0 { 3 } else { 1 },
        ..Default::default()
    };
    cluster.run(m::UpdateFeaturesRequest { feature_updates: vec![update], ..Default::default() });
    assert_eq!(cluster.image().elr_enabled(), level == 1);
}

fn unclean(cluster: &Cluster, id: i32) -> m::BrokerRegistrationRequest {
    registration(id, incarnation(100 + cluster.next.0 as u128))
}

fn restart(cluster: &mut Cluster, ids: &[i32]) {
    for id in ids {
        cluster.run(unclean(cluster, *id));
    }
}

fn log(cluster: &Cluster, last_epoch: i32, log_end: i64) -> LogReport {
    LogReport {
        topic_id: cluster.image().topic("t").unwrap().id,
        partition: PartitionIndex(0),
        leader_epoch: cluster.partition().leader_epoch,
        last_epoch: LeaderEpoch(last_epoch),
        log_end: Offset(log_end),
    }
}

/// Sends a heartbeat and returns the leader.
fn send(cluster: &mut Cluster, id: i32, reports: &[LogReport]) -> i32 {
    let mut request = cluster.heartbeat(id);
    LogReport::attach(reports, &mut request);
    cluster.run(request);
    cluster.partition().leader.0
}

fn report(cluster: &mut Cluster, id: i32, log_end: i64) -> i32 {
    send(cluster, id, &[log(cluster, if log_end == 0 { -1 } else { 0 }, log_end)])
}

#[test]
fn the_most_complete_replica_is_elected_once_all_have_reported() {
    for (what, logs, want) in [
        ("intact disks", [(0, 100), (0, 100), (0, 100)], 3),
        ("no records", [(-1, 0), (-1, 0), (-1, 0)], 3),
        ("wiped, same directory id", [(0, 100), (0, 100), (-1, 0)], 1),
        ("emptied by retention", [(0, 90), (0, 95), (-1, 100)], 3),
        ("emptied, last leader wiped", [(0, 90), (-1, 100), (-1, 0)], 2),
        ("emptied before an unclean election", [(0, 90), (-1, 150), (2, 120)], 3),
        (
            "damaged, after its records were deleted",
            [(0, 10), (0, 10), (LogReport::EMPTIED.0, 110)],
            3,
        ),
        ("lost page cache", [(0, 90), (0, 100), (0, 95)], 2),
        ("restored, with a divergent tail", [(1, 100), (1, 99), (0, 500)], 1),
    ] {
        for mut cluster in crashed() {
            for id in [3, 1, 2] {
                assert_eq!(cluster.partition().leader(), None, "{what}");
                restart(&mut cluster, &[id]);
                let (epoch, end) = logs[id as usize - 1];
                let report = log(&cluster, epoch, end);
                send(&mut cluster, id, &[report]);
            }
            let partition = cluster.partition();
            assert_eq!(partition.leader.0, want, "{what}");
            assert_eq!(partition.isr, [partition.leader], "{what}");
        }
    }
}

#[test]
fn an_abandoned_epoch_loses_to_a_log_with_committed_records() {
    // The epochs with their start offsets, the log end offset, and the high watermark, unless it is not reported.
    type Log = (&'static [(i32, i64)], i64, Option<i64>);
    const WITH_X: &[(i32, i64)] = &[(0, 0)];
    const WITH_Y: &[(i32, i64)] = &[(0, 0), (1, 1)];
    let rows: [(&str, [Log; 3], i32); 5] = [
        (
            "the last leader has X",
            [(WITH_X, 2, Some(0)), (WITH_Y, 2, Some(1)), (WITH_X, 2, Some(0))],
            3,
        ),
        ("X is committed", [(WITH_X, 2, Some(2)), (WITH_Y, 2, Some(1)), (WITH_X, 1, Some(1))], 1),
        (
            "Y extends the last leader",
            [(WITH_X, 1, Some(1)), (WITH_Y, 2, Some(1)), (WITH_X, 1, Some(1))],
            2,
        ),
        ("Y is committed", [(WITH_X, 2, Some(0)), (WITH_Y, 2, Some(2)), (WITH_X, 2, Some(0))], 2),
        (
            "an earlier release has Y",
            [(WITH_X, 2, Some(2)), (WITH_Y, 2, None), (WITH_X, 2, Some(2))],
            2,
        ),
    ];
    for (what, logs, want) in rows {
        for mut cluster in crashed() {
            restart(&mut cluster, &[1, 2, 3]);
            for (id, (epochs, end, high_watermark)) in (1..).zip(logs) {
                let mut request = cluster.heartbeat(id);
                LogReport::attach(&[log(&cluster, epochs[epochs.len() - 1].0, end)], &mut request);
                let epochs =
                    epochs.iter().map(|&(epoch, start)| (LeaderEpoch(epoch), Offset(start)));
                let lineage = high_watermark
                    .map(|at| Lineage { high_watermark: Offset(at), epochs: epochs.collect() });
                Lineage::attach(&lineage, &mut request.unknown_tagged_fields);
                cluster.run(request);
            }
            assert_eq!(cluster.partition().leader.0, want, "{what}");
        }
    }
}

#[test]
fn a_replaced_directory_is_not_trusted_after_clean_restarts() {
    for mut cluster in crashed() {
        for _ in 0..2 {
            cluster.run(m::BrokerRegistrationRequest {
                log_dirs: vec![dir(30)],
                previous_broker_epoch: cluster.heartbeat(3).broker_epoch,
                ..unclean(&cluster, 3)
            });
            cluster.assign(3, dir(30));
            cluster.send_heartbeat(3, false, false);
            assert_eq!(cluster.partition().leader(), None);
            cluster.send_heartbeat(3, true, false);
        }
        report(&mut cluster, 3, 0);
        report(&mut cluster, 1, 100);
        assert_eq!(report(&mut cluster, 2, 100), 1);
    }
}

#[test]
fn a_broker_that_was_unregistered_is_not_trusted() {
    for mut cluster in crashed() {
        cluster.run(m::UnregisterBrokerRequest { broker_id: 3, ..Default::default() });
        restart(&mut cluster, &[3]);
        assert_eq!(report(&mut cluster, 3, 0), -1);
    }
}

#[test]
fn reports_of_an_earlier_process_or_leader_epoch_do_not_count() {
    for mut cluster in crashed() {
        restart(&mut cluster, &[1, 2, 3]);
        report(&mut cluster, 1, 100);
        cluster.send_heartbeat(1, true, false);
        restart(&mut cluster, &[1]);
        let stale = LogReport { leader_epoch: LeaderEpoch(0), ..log(&cluster, 0, 100) };
        send(&mut cluster, 1, &[stale]);
        report(&mut cluster, 2, 90);
        assert_eq!(report(&mut cluster, 3, 80), -1);
        assert_eq!(report(&mut cluster, 1, 0), 2);
    }
}

#[test]
fn an_empty_last_leader_replaces_absent_replicas_unless_it_was_emptied() {
    for (epoch, end, want) in
        [(-1, 0, 3), (LogReport::EMPTIED.0, 0, -1), (LogReport::EMPTIED.0, 100, -1)]
    {
        for mut cluster in crashed() {
            cluster.millis += 10_000;
            restart(&mut cluster, &[2, 3]);
            report(&mut cluster, 2, 0);
            let logs = [log(&cluster, epoch, end)];
            send(&mut cluster, 3, &logs);
            cluster.millis += 300_000;
            assert_eq!(send(&mut cluster, 3, &logs), want);
        }
    }
}

#[test]
fn an_unregistered_broker_leaves_the_elr() {
    let [mut cluster, _] = crashed();
    cluster.run(m::UnregisterBrokerRequest { broker_id: 3, ..Default::default() });
    assert_eq!(cluster.partition().elr, []);
}

#[test]
fn a_forced_election_takes_the_most_complete_live_replica() {
    for mut cluster in crashed() {
        restart(&mut cluster, &[2, 3]);
        report(&mut cluster, 2, 100);
        report(&mut cluster, 3, 0);
        cluster.run(m::ElectLeadersRequest {
            election_type: 1,
            topic_partitions: None,
            ..Default::default()
        });
        assert_eq!(cluster.partition().leader.0, 2);
    }
}

#[test]
fn a_last_leader_that_cannot_report_is_elected_as_in_kafka() {
    for mut cluster in crashed() {
        cluster.start_broker(3, incarnation(33));
        assert_eq!(cluster.partition().leader.0, 3);
    }
}

#[test]
fn without_a_last_leader_every_replica_is_awaited() {
    let [mut cluster, _] = crashed();
    cluster.append(&[ottla_metadata::VersionedRecord::v0(m::ClearElrRecord::default())]);
    for _ in 0..3 {
        cluster.millis += 3_600_000;
        report(&mut cluster, 1, 90);
        assert_eq!(report(&mut cluster, 2, 90), -1);
    }
    assert_eq!(report(&mut cluster, 3, 100), 3);
}

/// Creates a cluster with min ISR 2, in which broker 3 leads alone and broker 2 is in the ELR.
fn below_min_isr() -> Cluster {
    let mut cluster = Cluster::brokers(&[1, 2, 3]);
    cluster.create("t", &[&[1, 2, 3]]);
    cluster.configure("min.insync.replicas", "2");
    cluster.send_heartbeat(1, true, false);
    cluster.send_heartbeat(2, true, false);
    cluster
}

#[test]
fn an_offline_partition_keeps_its_elr_until_a_leader_can_commit_under_the_new_min_isr() {
    for (min_isr, eligible) in [("1", 0), ("2", 1), ("3", 1)] {
        let mut cluster = below_min_isr();
        cluster.send_heartbeat(3, true, false);
        let offline = cluster.partition().clone();
        cluster.configure("min.insync.replicas", min_isr);
        assert_eq!(cluster.partition(), &offline, "{min_isr}");
        assert_eq!(report(&mut cluster, 1, 10), -1, "{min_isr}");
        assert_eq!(report(&mut cluster, 2, 110), 2, "{min_isr}");
        assert_eq!(cluster.partition().elr.len(), eligible, "{min_isr}");
    }
}

#[test]
fn enabling_elr_again_does_not_trust_the_members_that_a_leader_has_left_behind() {
    let mut cluster = below_min_isr();
    set_elr_level(&mut cluster, 0);
    cluster.configure("min.insync.replicas", "1");
    set_elr_level(&mut cluster, 1);
    cluster.send_heartbeat(3, true, false);
    assert_eq!(report(&mut cluster, 2, 10), -1);
}

#[test]
fn the_last_leader_outlasts_later_changes_of_an_offline_partition() {
    let mut cluster = below_min_isr();
    cluster.send_heartbeat(3, true, false);
    restart(&mut cluster, &[3, 2]);
    assert_eq!(cluster.partition().elr, []);
    assert_eq!(cluster.partition().last_known_elr, [BrokerId(3)]);
}

#[test]
fn several_last_known_replicas_name_no_last_leader() {
    let [mut cluster, _] = crashed();
    cluster.append(&[ottla_metadata::VersionedRecord::new(
        m::PartitionChangeRecord {
            topic_id: cluster.image().topic("t").unwrap().id,
            partition_id: 0,
            eligible_leader_replicas: Some(Vec::new()),
            last_known_elr: Some(vec![2, 3]),
            ..Default::default()
        },
        2,
    )]);
    cluster.send_heartbeat(2, false, false);
    assert_eq!(cluster.partition().leader(), None);
}

#[test]
fn an_unclean_election_clears_the_elr() {
    let mut cluster = Cluster::brokers(&[1, 2, 3]);
    cluster.create("t", &[&[1, 2, 3]]);
    cluster.configure("min.insync.replicas", "2");
    cluster.configure("unclean.leader.election.enable", "true");
    for id in 1..=3 {
        cluster.send_heartbeat(id, true, false);
    }
    assert_eq!(report(&mut cluster, 1, 5), 1);
    assert_eq!(cluster.partition().elr, []);
}

#[test]
fn a_leader_that_is_assigned_to_an_offline_directory_is_replaced() {
    let mut cluster = Cluster::brokers(&[1, 2]);
    cluster.create("t", &[&[1, 2]]);
    cluster.assign(1, ottla_protocol::Uuid::LOST_DIRECTORY);
    assert_eq!((cluster.partition().leader.0, cluster.partition().isr.len()), (2, 1));
}

#[test]
fn a_last_leader_whose_directory_returns_is_elected_without_log_reports() {
    for mut cluster in crashed() {
        let log_dirs = vec![dir(30)];
        cluster.run(m::BrokerRegistrationRequest { log_dirs, ..unclean(&cluster, 3) });
        cluster.send_heartbeat(3, false, false);
        assert_eq!(cluster.partition().leader(), None);
        cluster.send_heartbeat(3, true, false);
        cluster.start_broker(3, incarnation(33));
        assert_eq!(cluster.partition().leader.0, 3);
    }
}

#[test]
fn an_offline_partition_keeps_its_elr_when_the_feature_is_disabled() {
    let [mut cluster, _] = crashed();
    set_elr_level(&mut cluster, 0);
    assert_eq!(report(&mut cluster, 1, 5), -1);
    assert_eq!(report(&mut cluster, 3, 100), 3);
}

#[test]
fn an_absent_replica_is_awaited_for_thirty_seconds() {
    for (ends, want) in [([100, 100], 3), ([100, 99], 2), ([0, 0], 3), ([100, 0], 2)] {
        for mut cluster in crashed() {
            cluster.millis += 600_000;
            restart(&mut cluster, &[2, 3]);
            report(&mut cluster, 2, ends[0]);
            for (millis, want) in [(0, -1), (29_000, -1), (1000, want)] {
                cluster.millis += millis;
                assert_eq!(report(&mut cluster, 3, ends[1]), want, "{millis} {ends:?}");
            }
        }
    }
}

#[test]
fn the_last_leader_and_a_broker_that_opens_its_logs_are_awaited_beyond_the_timeout() {
    for (present, starting) in [(2, None), (3, Some(1))] {
        for mut cluster in crashed() {
            restart(&mut cluster, &[1, 2, 3]);
            for _ in 0..50 {
                cluster.millis += 2000;
                if let Some(id) = starting {
                    cluster.run(m::BrokerHeartbeatRequest {
                        current_metadata_offset: -1,
                        ..cluster.heartbeat(id)
                    });
                }
                assert_eq!(report(&mut cluster, present, 100), -1, "{starting:?}");
            }
        }
    }
}

#[test]
fn a_follower_that_cannot_report_is_elected_only_if_all_reported_logs_are_empty() {
    for (log_end, want) in [(0, 1), (100, 3)] {
        for mut cluster in crashed() {
            restart(&mut cluster, &[1, 2, 3]);
            report(&mut cluster, 2, log_end);
            assert_eq!(report(&mut cluster, 3, log_end), -1, "{log_end}");
            cluster.send_heartbeat(1, false, false);
            assert_eq!(cluster.partition().leader.0, want, "{log_end}");
        }
    }
}
