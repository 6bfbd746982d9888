//! The guards that all evidence against a broker must pass.

use std::collections::BTreeSet;

use ottla_fixtures::controller::Cluster;
use ottla_metadata::{DiskCondition, DiskReport, Veto};
use ottla_protocol::ids::BrokerId;

#[test]
fn a_broker_with_stale_metadata_is_fenced_only_if_no_partition_needs_it() {
    for (impaired, replicas, is_fenced) in
        [(&[1][..], &[1, 2][..], true), (&[1, 2], &[1, 2], false), (&[1], &[1], false)]
    {
        let mut cluster = Cluster::brokers(&[1, 2, 3]);
        let stale = [1, 2, 3].map(|id| cluster.heartbeat(id));
        cluster.create("t", &[&[1, 2, 3]]);
        cluster.create("other", &[replicas]);
        for mut request in stale.into_iter().cycle().take(15) {
            if impaired.contains(&request.broker_id) {
                DiskReport { condition: DiskCondition::Impaired, stalled: Vec::new() }
                    .attach(&mut request);
            }
            cluster.millis += 300;
            cluster.run(request);
        }
        assert_eq!(!cluster.image().is_alive(BrokerId(1)), is_fenced, "{impaired:?} {replicas:?}");
    }
}

#[test]
fn refused_connections_end_a_session_only_while_half_of_the_brokers_and_a_successor_respond() {
    for (refusing, want) in [
        (&[11][..], Ok(())),
        (&[11, 13], Ok(())),
        (&[11, 12], Err(Veto::NoSuccessor)),
        (&[11, 13, 14], Err(Veto::TooFewBrokers)),
    ] {
        let mut cluster = Cluster::brokers(&[11, 12, 13, 14]);
        cluster.create("t", &[&[11, 12]]);
        let refusing: BTreeSet<_> = refusing.iter().copied().map(BrokerId).collect();
        let connected = &(11..=14).map(BrokerId).collect::<BTreeSet<_>>() - &refusing;
        let epoch = cluster.heartbeat(11).broker_epoch;
        assert_eq!(
            cluster.controller.end_refused_session(BrokerId(11), epoch, &refusing, &connected),
            want,
            "{refusing:?}"
        );
    }
}

#[test]
fn a_fenced_broker_without_a_successor_returns_only_with_current_metadata() {
    let mut cluster = Cluster::brokers(&[1, 2]);
    cluster.create("t", &[&[1, 2]]);
    cluster.send_heartbeat(2, false, false);
    let stale = cluster.heartbeat(1);
    let is_fenced_after = |cluster: &mut Cluster, mut request| {
        DiskReport { condition: DiskCondition::Blocked, stalled: Vec::new() }.attach(&mut request);
        cluster.run(request);
        cluster.millis += 2000;
        !cluster.image().is_alive(BrokerId(1))
    };
    assert!((0..2).all(|_| is_fenced_after(&mut cluster, stale.clone())));
    cluster.send_heartbeat(2, true, false);
    assert!(is_fenced_after(&mut cluster, stale));
    let current = cluster.heartbeat(1);
    assert!(!is_fenced_after(&mut cluster, current));
}

#[test]
fn an_impaired_broker_that_follows_ever_changing_metadata_is_unfenced() {
    for follows in [true, false] {
        let mut cluster = Cluster::brokers(&[1, 2]);
        cluster.create("t", &[&[1, 2]]);
        cluster.send_heartbeat(1, true, false);
        let stale = cluster.heartbeat(1);
        for _ in 0..5 {
            let mut request = if follows { cluster.heartbeat(1) } else { stale.clone() };
            DiskReport { condition: DiskCondition::Impaired, stalled: Vec::new() }
                .attach(&mut request);
            cluster.run(ottla_metadata::ControllerCommand::NoOp);
            cluster.millis += 2000;
            cluster.run(request);
        }
        assert_eq!(cluster.image().is_alive(BrokerId(1)), follows);
    }
}
