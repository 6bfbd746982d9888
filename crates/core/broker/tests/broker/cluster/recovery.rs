//! Offline recovery, and the detection of metadata from another history.

use std::sync::Arc;

use ottla_broker::quorum::recovery::{Plan, Report, Risk, StoppedNode};
use ottla_broker::quorum::stored_image;
use ottla_config::BrokerConfig;
use ottla_metadata::RecoveryHistory;
use ottla_protocol::ids::{ProducerEpoch, ProducerId};
use ottla_protocol::log_record::encode_value;
use ottla_storage::dirs::{LogDirs, OpenDirs};
use ottla_testkit::Rng;

use super::*;

const METADATA: &str = "/data/__cluster_metadata-0";
const SEGMENT: &str = "/data/t-0/00000000000000000000.log";

pub(super) fn endpoints(id: i32) -> Vec<Endpoint> {
    vec![Endpoint {
        listener: "CONTROLLER".into(),
        host: "localhost".into(),
        port: (PORTS + 10 * id + 1) as u16,
    }]
}

impl Cluster {
    /// Starts three brokers, of which the first is the only voter of a dynamic quorum.
    fn start_dynamic() -> Self {
        let key = ReplicaKey { id: BrokerId(1), directory_id: directory_of(1) };
        let voters =
            VoterSet::new([Voter { key, endpoints: endpoints(1), kraft_versions: KRAFT_VERSIONS }]);
        let mut cluster = Self { changes: true, ..Self::stopped(3, 1) };
        cluster.disks[0] = formatted_to_change((1, key.directory_id), &voters);
        (1..=3).for_each(|id| cluster.start_node(id));
        cluster
    }

    /// Kills the nodes, and writes back their page caches.
    pub(super) fn halt(&mut self, ids: &[i32]) {
        for &id in ids {
            self.kill(id);
            self.disks[id as usize - 1] = self.disks[id as usize - 1].crash_keep_all();
        }
    }

    fn read_stopped(&self, id: i32) -> StoppedNode {
        let settings = settings(id, self.controllers, self.changes);
        let mut all = vec![("log.dirs", "/data"), ("controller.quorum.bootstrap.servers", "")];
        all.extend(settings.iter().map(|(key, value)| (*key, value.as_str())));
        let (config, _) = BrokerConfig::load(None, &all).unwrap();
        let disk = Arc::new(self.disks[id as usize - 1].clone());
        let paths = ["/data".into()];
        let open = OpenDirs {
            paths: &paths,
            metadata_dir: &paths[0],
            node_id: BrokerId(id),
            cluster_id: None,
        };
        let dirs = LogDirs::open(disk.clone(), &open, &mut || directory_of(id)).unwrap();
        StoppedNode::read_with_nonce(disk, dirs, &config, endpoints(id), 0).unwrap()
    }

    fn reports(&self, ids: &[i32]) -> Vec<Report> {
        ids.iter().map(|id| self.read_stopped(*id).report().clone()).collect()
    }

    pub(super) fn recover(&self, ids: &[i32]) -> Plan {
        let plan = Plan::new(self.reports(ids)).unwrap();
        for id in ids {
            self.read_stopped(*id).apply(&plan).unwrap();
        }
        plan
    }

    fn stand_alone(&mut self) {
        let node = self.read_stopped(1);
        node.apply(&Plan::standalone(node.report()).unwrap()).unwrap();
        drop(node);
        self.start_node(1);
    }

    fn exit_message(&mut self, id: i32) -> String {
        self.until(|cluster| cluster.node(id).world.gave_up().is_some(), "without the node");
        self.node(id).world.gave_up().unwrap()
    }

    fn write(&mut self, id: i32, offset: i64) {
        assert_eq!(self.produce(id, "t", "x"), Some((0, offset)));
    }
}

/// A stopped cluster in which broker 1 has no record of `t`, broker 2 one and broker 3 two. All have restart proofs.
fn restored() -> Cluster {
    let mut cluster = Cluster::stopped(3, 1);
    cluster.disks.iter().for_each(|disk| disk.set_volume_id(0, 0));
    (1..=3).for_each(|id| cluster.start_node(id));
    cluster.create("t", &[1, 2, 3]);
    cluster.configure((2, "t"), &[("unclean.leader.election.enable", "true")]);
    cluster.run_for(1000);
    let mut snapshots = Vec::new();
    for at in 0..3 {
        snapshots.push(cluster.disks[at].crash_keep_all());
        cluster.write(1, at as i64);
        cluster.create(&format!("later{at}"), &[1, 2, 3]);
    }
    cluster.halt(&[1, 2, 3]);
    cluster.disks = snapshots;
    cluster.disks.iter().for_each(|disk| disk.set_volume_id(0, 0));
    cluster
}

#[test]
fn the_most_complete_replica_leads_even_if_it_starts_last_and_unclean_elections_are_allowed() {
    let mut cluster = restored();
    assert_eq!(cluster.recover(&[1, 2, 3]).source, BrokerId(3));
    cluster.overrides.push((1, "unclean.leader.election.interval.ms", "1000"));
    cluster.start_nodes(1..=2);
    cluster.run_for(40_000);
    assert_eq!(cluster.leader("t"), -1);
    cluster.start_node(3);
    cluster.until(
        |cluster| cluster.isr("t").len() == 3 && cluster.isr("later1").len() == 3,
        "in sync",
    );
    cluster.write(3, 2);
}

#[test]
fn an_absent_broker_is_not_awaited_and_keeps_its_records_when_it_returns() {
    let mut cluster = restored();
    let records = cluster.disks[2].get(SEGMENT);
    assert_eq!(cluster.recover(&[1, 2]).risks[&Risk::AbsentNode], ["3"]);
    cluster.start_nodes(1..=2);
    cluster.run_for(2000);
    cluster.write(2, 1);
    cluster.prepare(3);
    assert!(cluster.exit_message(3).contains("did not apply recovery plan"));
    assert_eq!(cluster.disks[2].get(SEGMENT), records);
}

#[test]
fn logs_that_the_metadata_lacks_are_named_and_kept_and_a_torn_tail_does_not_count() {
    let mut cluster = restored();
    cluster.disks[2].remove_dir_all(Path::new(METADATA)).unwrap();
    let mut records = cluster.disks[2].get(SEGMENT).unwrap();
    *records.last_mut().unwrap() ^= 1;
    cluster.disks[2].put(SEGMENT, &records);
    let plan = cluster.recover(&[1, 2, 3]);
    assert_eq!(plan.risks[&Risk::UnknownLog], ["later1-0 on broker 3"]);
    let partition = plan.partitions.last().unwrap();
    assert_eq!((partition.leader.0, partition.end.0), (2, 1));
    (1..=3).for_each(|id| cluster.start_node(id));
    assert!(cluster.directories(3, "later1")[0].contains("-stray"));
    assert_eq!(RecoveryHistory::read(&cluster.node(3).broker.image()).kept_topics.len(), 1);
}

#[test]
fn a_log_that_a_lost_reassignment_moved_becomes_a_replica_again() {
    let mut cluster = Cluster::start(2);
    cluster.create("t", &[1]);
    let old = cluster.disks[0].crash_keep_all();
    cluster.reassign("t", &[2]);
    cluster.run_for(1000);
    cluster.write(2, 0);
    cluster.halt(&[1, 2]);
    cluster.disks[0] = old;
    cluster.disks[1].remove_dir_all(Path::new(METADATA)).unwrap();
    assert_eq!(cluster.recover(&[1, 2]).risks[&Risk::AddedReplica], ["t-0 on broker 2"]);
    cluster.start_nodes(1..=2);
    cluster.until(|cluster| cluster.isr("t").len() == 2, "in sync");
    cluster.write(2, 1);
}

#[test]
fn a_new_controller_continues_from_a_brokers_metadata_and_a_running_broker_exits() {
    let mut cluster = Cluster::start_dynamic();
    cluster.create("t", &[1, 2, 3]);
    cluster.write(1, 0);
    cluster.halt(&[1, 2]);
    cluster.disks[0] = formatted_to_change((1, directory_of(9)), &VoterSet::default());
    cluster.recover(&[1, 2]);
    cluster.start_nodes(1..=2);
    cluster.until(|cluster| cluster.isr("t") == [1, 2], "in sync");
    cluster.write(2, 1);
    assert!(cluster.exit_message(3).contains("ottla storage recover"));
    assert!(cluster.is_fenced(3));
}

#[test]
fn nodes_that_applied_different_plans_do_not_mix() {
    for (first, second) in [(1, 3), (3, 1)] {
        let mut cluster = restored();
        let plans = [&[1, 2, 3][..], &[1, 3]].map(|ids| Plan::new(cluster.reports(ids)).unwrap());
        cluster.read_stopped(first).apply(&plans[0]).unwrap();
        cluster.read_stopped(second).apply(&plans[1]).unwrap();
        cluster.start_node(1);
        cluster.prepare(3);
        assert!(cluster.exit_message(3).contains("ottla storage recover"));
    }
}

#[test]
fn a_crash_at_any_step_loses_no_file_and_repeating_finishes_the_recovery() {
    let mut cluster = restored();
    let (plan, original) =
        (Plan::new(cluster.reports(&[1, 2, 3])).unwrap(), cluster.disks[0].clone());
    let files = |disk: &MemDisk| -> Vec<_> {
        disk.tree()
            .iter()
            .filter(|path| !path.ends_with("index"))
            .filter_map(|path| disk.get(path))
            .collect()
    };
    let stored =
        |disk: &MemDisk| stored_image(disk, Path::new("/data")).map(|image| image.provenance());
    for step in 0.. {
        let disk = original.crash_keep_all();
        cluster.disks[0] = disk.clone();
        let node = cluster.read_stopped(1);
        disk.crash_after_ops(step);
        let is_done = node.apply(&plan).is_ok();
        for seed in 0..8 {
            cluster.disks[0] = disk.crash(seed);
            match stored(&cluster.disks[0]) {
                Ok(at) if at.epoch == plan.counters.snapshot.epoch => {
                    assert_eq!(
                        cluster.disks[0].list(Path::new(METADATA)).unwrap().len(),
                        4,
                        "{step} {seed}"
                    );
                }
                Ok(at) => assert!(!is_done && at == stored(&original).unwrap(), "{step} {seed}"),
                Err(error) => {
                    assert!(!is_done && error.to_string().contains("interrupted"), "{error}")
                }
            }
            let fresh = Plan::new(cluster.reports(&[1, 2, 3])).unwrap();
            cluster.read_stopped(1).apply(if seed % 2 == 0 { &plan } else { &fresh }).unwrap();
            let kept = files(&cluster.disks[0]);
            assert!(files(&original).iter().all(|file| kept.contains(file)), "{step} {seed}");
            cluster.prepare(1);
            assert!(cluster.node(1).broker.image().topic("later1").is_some());
            cluster.kill(1);
        }
        if is_done {
            break;
        }
    }
}

#[test]
fn producer_ids_advance_past_those_that_only_a_batch_a_snapshot_or_the_transaction_state_has() {
    let mut cluster = Cluster::start(1);
    cluster.create("t", &[1]);
    let now = cluster.node(1).broker.env().now().wall;
    cluster.halt(&[1]);
    let batch = |id, value: &[u8]| {
        let options = BatchOptions {
            producer_id: ProducerId(id),
            producer_epoch: ProducerEpoch(0),
            base_sequence: 0,
            ..<_>::default()
        };
        let mut builder = BatchBuilder::new(options);
        builder.append(now, None, Some(value)).unwrap();
        builder.build().unwrap()
    };
    let highest = |cluster: &Cluster| {
        let plan = Plan::new(cluster.reports(&[1])).unwrap();
        plan.counters.next_producer_id
            - 1_000_000_000
            - plan.id.cast_signed().rem_euclid(1_000_000_000)
    };
    cluster.disks[0].put(SEGMENT, &batch(5000, b"x"));
    assert_eq!(highest(&cluster), 5000);
    cluster.start_node(1);
    cluster.node(1).broker.shut_down();
    cluster.halt(&[1]);
    cluster.disks[0].put(SEGMENT, b"");
    assert_eq!(highest(&cluster), 5000);
    let state =
        encode_value(&m::TransactionLogValue { producer_id: 7000, ..<_>::default() }, 0).unwrap();
    cluster.disks[0].put(SEGMENT.replace("t-0", "__transaction_state-0"), &batch(1, &state));
    assert_eq!(highest(&cluster), 7000);
}

#[test]
fn stale_foreign_and_insufficient_reports_are_rejected() {
    let mut cluster = restored();
    let rejection = |reports| Plan::new(reports).err().unwrap().to_string();
    assert!(rejection(cluster.reports(&[2, 3])).contains("no controller"));
    assert!(rejection(cluster.reports(&[1, 1])).contains("two reports"));
    let plan = Plan::new(cluster.reports(&[1, 2])).unwrap();
    assert_eq!(plan.id, Plan::new(cluster.reports(&[2, 1])).unwrap().id);
    assert!(cluster.read_stopped(3).apply(&plan).unwrap_err().to_string().contains("no report"));
    cluster.start_node(1);
    cluster.halt(&[1]);
    assert!(cluster.read_stopped(1).apply(&plan).unwrap_err().to_string().contains("stale"));
    cluster.disks[2].put("/data/meta.properties", b"version=1\nnode.id=3\ncluster.id=other");
    assert!(rejection(cluster.reports(&[1, 3])).contains("cluster other"));
    cluster.controllers = 3;
    assert!(rejection(cluster.reports(&[1])).contains("controller.quorum.voters"));
}

#[test]
fn a_changed_report_is_rejected_and_never_panics_with_a_matching_checksum() {
    let report = restored().reports(&[1]).remove(0);
    let body = report.bytes().iter().position(|byte| *byte == b'\n').unwrap() + 1;
    for seed in 0..2000 {
        let (mut rng, mut bytes) = (Rng::new(seed), report.bytes().to_vec());
        let at = rng.between(body as u64, bytes.len() as u64 - 1) as usize;
        if rng.chance(1, 4) {
            bytes.truncate(at)
        } else {
            bytes[at] ^= 1 << rng.below(8)
        }
        drop(
            Report::decode(Report::with_checksum(&bytes[body..]))
                .and_then(|it| Plan::new(vec![it])),
        );
        assert!(Report::decode(bytes).is_err(), "seed {seed}");
    }
}

#[test]
fn running_brokers_follow_a_current_standalone_controller_but_not_a_lagging_one() {
    let mut cluster = Cluster::start_dynamic();
    cluster.create("t", &[2, 3]);
    cluster.write(2, 0);
    cluster.halt(&[1]);
    cluster.stand_alone();
    cluster
        .until(|cluster| cluster.replica(2, "t").leader_epoch().0 >= 100_000, "in the new epoch");
    cluster.write(2, 1);
    let lagging = cluster.disks[0].crash_keep_all();
    cluster.create("later", &[2]);
    cluster.halt(&[1]);
    cluster.disks[0] = lagging;
    cluster.stand_alone();
    assert!(cluster.exit_message(2).contains("kept the metadata up to"));
    assert!(cluster.disks[1].exists(Path::new("/data/later-0")).unwrap());
}

#[test]
fn a_log_with_a_higher_epoch_than_the_metadata_takes_no_records_until_a_recovery() {
    let mut cluster = Cluster::start(1);
    cluster.create("t", &[1]);
    let old = cluster.disks[0].crash_keep_all();
    for _ in 0..3 {
        cluster.halt(&[1]);
        cluster.start_node(1);
    }
    cluster.write(1, 0);
    cluster.halt(&[1]);
    old.put(SEGMENT, &cluster.disks[0].get(SEGMENT).unwrap());
    cluster.disks[0] = old;
    cluster.start_node(1);
    assert_eq!(cluster.produce(1, "t", "x").unwrap().0, ErrorCode::NotLeaderOrFollower.code());
    cluster.run_for(11_000);
    assert!(
        cluster
            .node(1)
            .broker
            .health_issues()
            .iter()
            .any(|issue| issue.cause.name() == "stale-metadata")
    );
    cluster.halt(&[1]);
    cluster.recover(&[1]);
    cluster.start_node(1);
    cluster.write(1, 1);
}

#[test]
fn a_broker_detects_a_new_quorum_whose_log_or_snapshot_covers_its_own() {
    for (snapshot_bytes, cause) in [("1000000", "diverges at offset 0"), ("3000", "new quorum")] {
        let mut cluster = Cluster::stopped(2, 1);
        cluster.overrides.push((
            1,
            "metadata.log.max.record.bytes.between.snapshots",
            snapshot_bytes,
        ));
        cluster.start_nodes(1..=2);
        cluster.create("t", &[2]);
        cluster.halt(&[2, 1]);
        cluster.disks[0] = formatted();
        cluster.start_node(1);
        // Every test process draws the same topic ids.
        for _ in 0..1000 {
            cluster.node(1).broker.env().random();
        }
        (0..60).for_each(|number| cluster.create(&format!("new{number}"), &[1]));
        cluster.prepare(2);
        let message = cluster.exit_message(2);
        assert!(message.contains(cause), "{message}");
    }
}

#[test]
fn a_plan_under_which_no_node_has_run_does_not_outrank_newer_metadata() {
    let cluster = restored();
    cluster.recover(&[1]);
    cluster.recover(&[1]);
    assert_eq!(cluster.recover(&[1, 2, 3]).source, BrokerId(3));
}

#[test]
fn the_last_copy_of_a_reassigned_log_is_named_and_kept() {
    let mut cluster = Cluster::start(2);
    cluster.create("t", &[1]);
    cluster.write(1, 0);
    let old = cluster.disks[1].crash_keep_all();
    cluster.reassign("t", &[2]);
    cluster.halt(&[1, 2]);
    cluster.disks[1] = old;
    assert_eq!(cluster.recover(&[1, 2]).risks[&Risk::RemovedLog].len(), 1);
    cluster.start_nodes(1..=2);
    assert!(cluster.directories(1, "t")[0].ends_with("-stray"));
}

#[test]
fn a_shutdown_that_a_lagging_survivor_missed_does_not_make_its_broker_eligible() {
    let mut cluster = Cluster::start_dynamic();
    cluster.create("t", &[2, 3]);
    cluster.run_for(500);
    let lagging = cluster.disks[0].crash_keep_all();
    cluster.node(3).broker.shut_down();
    cluster.halt(&[3]);
    cluster.write(2, 0);
    cluster.halt(&[1, 2]);
    cluster.disks[0] = lagging;
    cluster.stand_alone();
    for id in [2, 3] {
        cluster.disks[id as usize - 1].remove_dir_all(Path::new(METADATA)).unwrap();
        cluster.start_node(id);
    }
    cluster.until(|cluster| cluster.isr("t").len() == 2, "in sync");
    assert_eq!(cluster.log_end(3, "t"), Offset(1));
}

#[test]
fn a_transactional_id_whose_state_is_older_than_its_partition_gets_a_new_producer_id() {
    use m::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
    let begin = |cluster: &mut Cluster| {
        let init = m::InitProducerIdRequest {
            transactional_id: Some("x".into()),
            transaction_timeout_ms: 60_000,
            ..<_>::default()
        };
        let attempt = |_| {
            cluster.run_for(200);
            cluster.ask(1, 1, &init).filter(|response| response.error_code == 0)
        };
        let producer = (0..30).find_map(attempt).expect("the open transaction ends");
        let add = m::AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: "x".into(),
            v3_and_below_producer_id: producer.producer_id,
            v3_and_below_producer_epoch: producer.producer_epoch,
            v3_and_below_topics: vec![AddPartitionsToTxnTopic {
                name: "t".into(),
                partitions: vec![0],
                ..<_>::default()
            }],
            ..<_>::default()
        };
        cluster.ask(1, 1, &add).unwrap();
        producer.producer_id
    };
    let mut cluster = Cluster::start(2);
    cluster.create("__transaction_state", &[1]);
    cluster.create("t", &[2]);
    let old_id = begin(&mut cluster);
    let old = cluster.disks[0].crash_keep_all();
    assert_eq!([begin(&mut cluster), begin(&mut cluster)], [old_id; 2]);
    assert_eq!(cluster.log_end(2, "t"), Offset(2), "two abort markers");
    cluster.halt(&[1, 2]);
    cluster.disks[0] = old;
    cluster.recover(&[1, 2]);
    cluster.start_nodes(1..=2);
    let new_id = begin(&mut cluster);
    assert!(new_id > old_id);
    assert_eq!(begin(&mut cluster), new_id);
}

#[test]
fn a_kafka_fetcher_with_more_metadata_than_the_survivor_gets_no_snapshot() {
    let mut cluster = Cluster::start_dynamic();
    cluster.halt(&[1]);
    let kept = cluster.read_stopped(1).report().position();
    cluster.stand_alone();
    for (ahead, diverges_at) in [(0, -1), (1, kept.end.0)] {
        let partitions = vec![FetchPartition {
            current_leader_epoch: cluster.node(1).broker.quorum.leader("CONTROLLER").epoch.0,
            fetch_offset: kept.end.0 + ahead,
            last_fetched_epoch: kept.epoch.0,
            ..<_>::default()
        }];
        let topics = vec![FetchTopic {
            topic_id: ottla_protocol::Uuid::from_u128(1),
            partitions,
            ..<_>::default()
        }];
        let request = FetchRequest { topics, replica_id: 9, ..<_>::default() };
        let response = cluster.node(1).connect_controller().call(cluster.node(1), 13, &request);
        let partition = &response.responses[0].partitions[0];
        assert_eq!(
            (partition.diverging_epoch.end_offset, partition.snapshot_id.end_offset > 0),
            (diverges_at, ahead == 0)
        );
    }
}
