//! The metadata quorum, and brokers that join its cluster.

use super::*;
use ottla_protocol::records::BatchPlace;

#[test]
fn a_broker_joins_the_cluster_of_another_controller() {
    let cluster = Cluster::start(2);
    let image = cluster.node(2).broker.image();
    let brokers: Vec<_> = image.brokers().map(|broker| (broker.id.0, broker.fenced)).collect();
    assert_eq!(brokers, [(1, false), (2, false)]);
}

#[test]
fn a_quorum_outlives_its_leaders_one_after_the_other() {
    let mut cluster = Cluster::start_quorum(3);
    for round in 0..6 {
        let leader = cluster.controller(1);
        let other = leader % 3 + 1;
        cluster.kill(leader);
        let is_leader = |cluster: &Cluster| ![leader, -1].contains(&cluster.controller(other));
        cluster.until(is_leader, "led by another controller");
        let topic = CreatableTopic {
            name: format!("t{round}").into(),
            num_partitions: 1,
            replication_factor: 2,
            ..Default::default()
        };
        let request =
            CreateTopicsRequest { topics: vec![topic], timeout_ms: 3000, ..Default::default() };
        let response = cluster.ask(other, 5, &request).expect("a response");
        assert_eq!(response.topics[0].error_code, 0, "{response:?}");
        cluster.start_node(leader);
    }
    cluster.step(1000);
    for id in 1..=3 {
        assert_eq!(cluster.node(id).broker.image().topics().count(), 6, "on node {id}");
    }
}

#[test]
fn a_controller_joins_the_voters_by_itself_also_with_a_new_disk() {
    let mut cluster = Cluster::stopped(3, 3);
    cluster.changes = true;
    let endpoint = Endpoint { listener: "CONTROLLER".into(), host: "localhost".into(), port: 9011 };
    let first = Voter {
        key: ReplicaKey { id: BrokerId(1), directory_id: directory_of(1) },
        endpoints: vec![endpoint],
        kraft_versions: KRAFT_VERSIONS,
    };
    let later = |id, directory| formatted_to_change((id, directory), &VoterSet::default());
    cluster.disks = vec![
        formatted_to_change((1, directory_of(1)), &VoterSet::new([first])),
        later(2, directory_of(2)),
        later(3, directory_of(3)),
    ];
    let voters = |cluster: &Cluster| {
        let now = cluster.node(1).broker.env().now();
        let voters = cluster.node(1).broker.quorum.describe(now).voters.into_iter();
        voters.map(|voter| voter.key.directory_id).collect::<Vec<_>>()
    };
    cluster.start_nodes([1]);
    assert_eq!(voters(&cluster), [directory_of(1)]);
    for id in [2, 3] {
        cluster.start_nodes([id]);
        let all: Vec<_> = (1..=id).map(directory_of).collect();
        cluster.until(|cluster| voters(cluster) == all, "a quorum with one more");
    }
    cluster.kill(3);
    cluster.disks[2] = later(3, directory_of(4));
    cluster.start_nodes([3]);
    let all = [1, 2, 4].map(directory_of);
    cluster.until(|cluster| voters(cluster) == all, "a quorum with the new disk");
}

#[test]
fn a_static_quorum_upgrades_to_a_dynamic_one() {
    let mut cluster = Cluster::start_quorum(3);
    let update = FeatureUpdateKey {
        feature: "kraft.version".into(),
        max_version_level: 1,
        upgrade_type: 1,
        ..Default::default()
    };
    let request = UpdateFeaturesRequest {
        timeout_ms: 3000,
        feature_updates: vec![update],
        ..Default::default()
    };
    for round in ["raised", "repeated"] {
        let response = cluster.ask(2, 2, &request).expect("a response");
        assert_eq!(response.error_code, 0, "{round}: {response:?}");
    }
    let is_dynamic = |cluster: &Cluster| {
        (1..=3).all(|id| {
            let quorum = &cluster.node(id).broker.quorum;
            let voters = quorum.describe(cluster.node(id).broker.env().now()).voters;
            quorum.kraft_version() == 1
                && voters.iter().all(|voter| !voter.key.directory_id.is_zero())
        })
    };
    cluster.until(is_dynamic, "told of the voters");
    let leader = cluster.controller(1);
    cluster.kill(leader);
    let other = leader % 3 + 1;
    let is_leader = |cluster: &Cluster| ![leader, -1].contains(&cluster.controller(other));
    cluster.until(is_leader, "led by another controller");
    cluster.start_node(leader);
    assert!(is_dynamic(&cluster), "after a start");
}

#[test]
fn a_broker_that_starts_again_at_once_does_not_wait_for_its_old_session() {
    let mut cluster = Cluster::start(2);
    cluster.step(1000);
    let time = |cluster: &Cluster| cluster.node(1).broker.env().now().monotonic;
    cluster.kill(2);
    let before = time(&cluster);
    cluster.start_node(2);
    // This is simulated time; the session lasts three seconds.
    assert!(time(&cluster).since(before).as_millis() < 1000);
}

#[test]
fn heartbeats_to_a_silent_controller_reach_its_successor() {
    let mut cluster = Cluster::start_quorum(3);
    let leader = cluster.controller(1);
    let other = leader % 3 + 1;
    cluster.silent.push(leader as usize - 1);
    // Run for the fetch timeout and two broker session timeouts.
    for _ in 0..1000 {
        cluster.step(10);
    }
    let image = cluster.node(other).broker.image();
    let live: Vec<_> = image.brokers().filter(|b| !b.fenced).map(|b| b.id.0).collect();
    let want: Vec<_> = (1..=3).filter(|id| *id != leader).collect();
    assert_eq!(live, want);
}

#[test]
fn a_controller_that_truncates_after_its_snapshot_keeps_committed_records() {
    let mut cluster = Cluster::start_quorum(3);
    let leader = cluster.controller(1);
    let create = |cluster: &mut Cluster, names: std::ops::Range<i32>| {
        let topic = |number| CreatableTopic {
            name: format!("t{number}").into(),
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        };
        let request = CreateTopicsRequest {
            topics: names.map(topic).collect(),
            timeout_ms: 10,
            ..Default::default()
        };
        cluster.ask(leader, 5, &request);
        (0..100).for_each(|_| cluster.step(10));
    };
    // Trigger a snapshot on every node, and commit one topic after it.
    create(&mut cluster, 0..30);
    create(&mut cluster, 30..31);
    let others: Vec<_> = (1..=3).filter(|id| *id != leader).collect();
    others.iter().for_each(|id| cluster.kill(*id));
    // Append enough for another snapshot. Without a majority, these records stay uncommitted.
    create(&mut cluster, 31..60);
    cluster.silent.push(leader as usize - 1);
    cluster.start_nodes(others);
    cluster.silent.clear();
    let disk = cluster.disks[leader as usize - 1].clone();
    let own = disk.tree().into_iter().find(|name| name.ends_with(".checkpoint"));
    disk.record_ops();
    (0..100).for_each(|_| cluster.step(10));
    assert_ne!(cluster.controller(leader), leader);
    let written = disk.take_ops().into_iter().map(|op| op.path);
    let older = written.filter(|path| path.ends_with(".part") && Some(path) < own.as_ref());
    let older = older.filter(|path| !path.contains("synced-end"));
    assert_eq!(older.collect::<Vec<_>>(), [""; 0], "own: {own:?}");
}

pub(super) fn creation(name: &str) -> CreateTopicsRequest {
    let (num_partitions, replication_factor) = (1, 1);
    let name = name.into();
    let topic = CreatableTopic { name, num_partitions, replication_factor, ..Default::default() };
    CreateTopicsRequest { topics: vec![topic], timeout_ms: 3000, ..Default::default() }
}

/// Makes writes of `quorum-state` fail as on a full disk.
fn full_for_votes() -> Fault {
    Fault::on(OpKind::Write).path("*/quorum-state*").error(Errno::NoSpace)
}

#[test]
fn a_controller_that_cannot_persist_its_successors_epoch_resigns() {
    let mut cluster = Cluster::start_quorum(3);
    let leader = cluster.controller(1);
    let other = leader % 3 + 1;
    cluster.silent.push(leader as usize - 1);
    let is_leader = |cluster: &Cluster| ![leader, -1].contains(&cluster.controller(other));
    cluster.until(is_leader, "led by another controller");
    cluster.disks[leader as usize - 1].fail(full_for_votes());
    cluster.silent.clear();
    cluster.until(|cluster| cluster.controller(leader) != leader, "led by one controller");
    let node = cluster.node(leader);
    let mut client = node.connect_to("CONTROLLER", ListenerKind::Controller, 9093);
    let response = client.call(node, 5, &creation("t"));
    assert_eq!(response.topics[0].error_code, ErrorCode::NotController.code());
    // Let all broker sessions expire: a controller that stayed active would retry fencing forever.
    (0..400).for_each(|_| cluster.step(10));
    let broker = &cluster.node(leader).broker;
    assert!(broker.tick() > broker.env().monotonic());
}

#[test]
fn a_controller_with_a_full_disk_does_not_spin() {
    let mut cluster = Cluster::start(3);
    let full = Fault::on(OpKind::Write).path("*/__cluster_metadata-0/*").error(Errno::NoSpace);
    cluster.disks[0].fail(full);
    cluster.kill(3);
    (0..400).for_each(|_| cluster.step(10));
    let broker = &cluster.node(1).broker;
    assert!(broker.tick() > broker.env().monotonic(), "the dead broker is to be fenced");
    cluster.disks[0].clear_faults();
    let is_fenced = |c: &Cluster| c.node(1).broker.image().broker(BrokerId(3)).unwrap().fenced;
    cluster.until(is_fenced, "rid of a dead broker");
}

#[test]
fn a_broker_waits_for_a_controller_with_a_full_disk() {
    let mut cluster = Cluster::start(3);
    cluster.kill(3);
    (0..100).for_each(|_| cluster.step(10));
    let full = Fault::on(OpKind::Write).path("*/__cluster_metadata-0/*").error(Errno::NoSpace);
    cluster.disks[0].fail(full.times(2));
    cluster.start_node(3);
}

#[test]
fn a_controller_follows_no_epoch_that_it_cannot_persist() {
    let mut cluster = Cluster::start_quorum(3);
    let leader = cluster.controller(1);
    let full = leader % 3 + 1;
    cluster.disks[full as usize - 1].fail(full_for_votes());
    cluster.kill(leader);
    cluster.start_node(leader);
    cluster.ask(leader, 5, &creation("t"));
    cluster.kill(full);
    cluster.disks[full as usize - 1].clear_faults();
    cluster.start_node(full);
}

#[test]
fn two_wiped_voters_do_not_bootstrap_the_cluster_again_beside_an_intact_one() {
    for intact in 1..=3 {
        let mut cluster = Cluster::start_quorum(3);
        assert_eq!(cluster.ask(1, 5, &creation("t")).unwrap().topics[0].error_code, 0);
        cluster.run_for(500);
        (1..=3).for_each(|id| cluster.kill(id));
        for id in (1..=3).filter(|id| *id != intact) {
            cluster.disks[id as usize - 1] = formatted_for(id, true);
            cluster.prepare(id);
        }
        cluster.run_for(1000);
        cluster.start_node(intact);
        cluster.run_for(1000);
        assert!(cluster.node(1).broker.image().topic("t").is_some(), "voter {intact} was intact");
    }
}

#[test]
fn a_majority_of_empty_voters_bootstraps_a_cluster_without_the_others() {
    let mut cluster = Cluster::stopped(3, 3);
    cluster.start_nodes(1..=2);
    assert_eq!(cluster.ask(1, 5, &creation("t")).unwrap().topics[0].error_code, 0);
}

#[test]
fn a_broker_does_not_adopt_the_metadata_of_a_controller_that_lost_its_log() {
    let mut cluster = Cluster::start(2);
    cluster.create("t", &[2]);
    cluster.kill(1);
    cluster.disks[0] = formatted();
    cluster.start_node(1);
    cluster.until(|cluster| cluster.node(2).world.gave_up().is_some(), "without broker 2");
    cluster.kill(2);
    let settings = settings(2, 1, false);
    let settings: Vec<_> = settings.iter().map(|(key, value)| (*key, value.as_str())).collect();
    let restart = || Node::prepare(&cluster.disks[1], &settings, usize::MAX).map(drop);
    let error = restart().unwrap_err().to_string();
    let marker = "/data/__cluster_metadata-0/controller-diverged";
    assert!(error.contains(marker), "{error}");
    cluster.disks[1].remove_file(Path::new(marker)).unwrap();
    restart().unwrap();
}

#[test]
fn a_broker_that_was_down_keeps_the_metadata_that_the_controller_lost() {
    let mut cluster = Cluster::start(2);
    cluster.create("t", &[2]);
    cluster.kill(2);
    cluster.kill(1);
    cluster.disks[0] = formatted();
    cluster.start_node(1);
    cluster.prepare(2);
    cluster.until(|cluster| cluster.node(2).world.gave_up().is_some(), "without broker 2");
    cluster.kill(2);
    let disk = &cluster.disks[1];
    disk.remove_file(Path::new("/data/__cluster_metadata-0/controller-diverged")).unwrap();
    let stored = ottla_broker::quorum::stored_image(disk, Path::new("/data")).unwrap();
    assert!(stored.topic("t").is_some());
}

#[test]
fn a_new_leader_reports_no_high_watermark_before_its_first_commit() {
    let mut cluster = Cluster::start_quorum(3);
    let old = cluster.controller(1);
    cluster.holds = |_, call| is_api(call, ApiKey::Fetch);
    cluster.kill(old);
    let successor = |c: &Cluster| (1..=3).find(|id| *id != old && c.controller(*id) == *id);
    cluster.until(|cluster| successor(cluster).is_some(), "led by another controller");
    let broker = &cluster.node(successor(&cluster).unwrap()).broker;
    let epoch = broker.quorum.leader("CONTROLLER").epoch;
    let fetch = ottla_broker::quorum::LogFetch {
        replica: ReplicaKey { id: BrokerId(9), directory_id: directory_of(9) },
        leader_epoch: epoch,
        offset: broker.quorum.stats().log_end,
        last_epoch: epoch,
        bytes_max: 1000,
    };
    let read = broker.quorum.handle_fetch(&fetch, broker.env().now(), None);
    assert!(read.found.is_ok());
    assert_eq!(read.high_watermark, Offset::NONE);
}

fn snapshot_files(disk: &MemDisk) -> Vec<String> {
    let is_snapshot = |name: &String| name.contains("metadata-0/") && name.ends_with(".checkpoint");
    disk.tree().into_iter().filter(is_snapshot).collect()
}

/// Starts a single node that writes a snapshot after every commit.
fn snapshotting_node(disk: &MemDisk) -> Node {
    let settings = [("metadata.log.max.record.bytes.between.snapshots", "1")];
    let node = Node::start_with(disk, &settings).unwrap();
    node.connect().call(&node, 5, &creation("t"));
    node.run_jobs();
    node
}

#[test]
fn a_diverged_log_is_not_replayed_onto_a_snapshot_of_a_later_epoch() {
    let disk = formatted();
    let node = snapshotting_node(&disk);
    let name = snapshot_files(&disk).pop().unwrap();
    let snapshot = disk.get(&name).unwrap();
    node.connect().call(&node, 5, &creation("diverged"));
    let disk = disk.crash_keep_all();
    snapshot_files(&disk).iter().for_each(|name| disk.remove_file(Path::new(name)).unwrap());
    disk.put(name.replace("1.checkpoint", "5.checkpoint"), &snapshot);
    let stored = ottla_broker::quorum::stored_image(&disk, Path::new("/data")).unwrap();
    let (node, _) = Node::prepare(&disk, &[], usize::MAX).unwrap();
    for image in [node.broker.quorum.image(), stored] {
        assert_eq!(["t", "diverged"].map(|name| image.topic(name).is_some()), [true, false]);
    }
}

#[test]
fn a_node_does_not_start_from_a_truncated_snapshot_that_its_log_does_not_replace() {
    let disk = formatted();
    let _node = snapshotting_node(&disk);
    let disk = disk.crash_keep_all();
    let name = snapshot_files(&disk).pop().unwrap();
    let snapshot = disk.get(&name).unwrap();
    disk.put(&name, &snapshot[..snapshot.len() / 2]);
    disk.put("/data/__cluster_metadata-0/00000000000000000000.log", &[]);
    let error = Node::prepare(&disk, &[], usize::MAX).map(drop).unwrap_err().to_string();
    assert!(error.contains("the snapshot is truncated"), "{error}");
}

#[test]
fn a_node_does_not_start_without_the_snapshot_that_precedes_its_log() {
    let disk = formatted();
    disk.put("/data/__cluster_metadata-0/00000000000000000100.log", &[]);
    let error = Node::prepare(&disk, &[], usize::MAX).map(drop).unwrap_err().to_string();
    assert!(error.contains("no snapshot reaches"), "{error}");
    assert!(ottla_broker::quorum::stored_image(&disk, Path::new("/data")).is_err());
}

#[test]
fn startup_deletes_partial_snapshots() {
    let disk = formatted();
    let path = "/data/__cluster_metadata-0/00000000000000000100-0000000001.checkpoint.part";
    disk.put(path, b"partial");
    Node::start(&disk).unwrap();
    assert_eq!(disk.get(path), None);
}

#[test]
fn a_follower_fetches_again_after_a_corrupt_batch_or_one_of_a_later_epoch() {
    use m::fetch_response::{FetchableTopicResponse, PartitionData};
    use ottla_raft::{ControlRecord, encode_control};
    for is_corrupt in [false, true] {
        let mut cluster = Cluster::start(2);
        cluster.holds = |from, call| from == 2 && is_api(call, ApiKey::Fetch);
        cluster.until(|cluster| !cluster.held.is_empty(), "fetching");
        let broker = cluster.node(2).broker.clone();
        let (base, leader) = (broker.quorum.stats().log_end, broker.quorum.leader("CONTROLLER"));
        let mut place = BatchPlace { base, epoch: leader.epoch, timestamp: Timestamp(0) };
        place.epoch.0 += i32::from(!is_corrupt);
        let mut batch = encode_control(&[ControlRecord::KRaftVersion(0)], place).unwrap();
        *batch.last_mut().unwrap() ^= u8::from(is_corrupt);
        let mut data =
            PartitionData { records: Some(Records::Bytes(batch.into())), ..<_>::default() };
        (data.current_leader.leader_id, data.current_leader.leader_epoch) = (1, leader.epoch.0);
        let responses = vec![FetchableTopicResponse { partitions: vec![data], ..<_>::default() }];
        let response = m::FetchResponse { responses, ..<_>::default() };
        let body = ottla_protocol::codec::encode_to_bytes(&response, 17).unwrap();
        let header = [0_u8; 5];
        cluster.held.remove(0).1.complete(&broker, Ok([&header[..], &body[..]].concat().into()));
        cluster.step(10);
        assert_eq!(broker.quorum.stats().log_end, base, "corrupt: {is_corrupt}");
        cluster.heal();
        cluster.create("t", &[2]);
        assert!(cluster.node(2).world.gave_up().is_none());
    }
}

/// A stopped dynamic quorum without auto-join. Each of the first `voters` nodes has an endpoint per
/// entry of `listeners`, which gives the name and the last digit of the port.
fn dynamic_quorum(nodes: i32, voters: i32, listeners: &[(&str, i32)]) -> Cluster {
    let voter = |id: i32| {
        let endpoint = |&(name, digit): &(&str, i32)| Endpoint {
            listener: name.into(),
            host: "localhost".into(),
            port: (PORTS + 10 * id + digit) as u16,
        };
        let key = ReplicaKey { id: BrokerId(id), directory_id: directory_of(id) };
        Voter {
            key,
            endpoints: listeners.iter().map(endpoint).collect(),
            kraft_versions: KRAFT_VERSIONS,
        }
    };
    let voters = VoterSet::new((1..=voters).map(voter));
    let disks =
        (1..=nodes).map(|id| formatted_to_change((id, directory_of(id)), &voters)).collect();
    let overrides =
        (1..=nodes).map(|id| (id, "controller.quorum.auto.join.enable", "false")).collect();
    Cluster { changes: true, disks, overrides, ..Cluster::stopped(nodes, nodes) }
}

#[test]
fn voters_connect_to_the_endpoint_of_their_controller_listener() {
    let mut cluster = dynamic_quorum(2, 2, &[("OTHER", 0), ("CONTROLLER", 1)]);
    cluster.start_nodes(1..=2);
    assert_ne!(cluster.controller(1), -1);
}

#[test]
fn only_a_reachable_controller_becomes_a_voter() {
    use m::add_raft_voter_request::Listener;
    let mut cluster = dynamic_quorum(2, 1, &[("CONTROLLER", 1)]);
    cluster.start_node(1);
    cluster.start_node(2);
    cluster.run_for(1000);
    let listener = Listener {
        name: "CONTROLLER".into(),
        host: "localhost".into(),
        port: 9021,
        ..<_>::default()
    };
    let request = m::AddRaftVoterRequest {
        cluster_id: None,
        voter_id: 2,
        voter_directory_id: directory_of(2),
        timeout_ms: 1000,
        listeners: vec![listener],
        ..<_>::default()
    };
    cluster.silent.push(1);
    let response = cluster.ask(1, 1, &request).unwrap();
    assert_eq!(response.error_code, ErrorCode::RequestTimedOut.code());
    assert!(cluster.node(1).broker.quorum.is_alone());
    cluster.silent.clear();
    cluster.kill(2);
    cluster.start_node(2);
    let response = cluster.node(2).connect_controller().call(cluster.node(2), 1, &request);
    assert_eq!(response.error_code, ErrorCode::NotLeaderOrFollower.code());
    assert_eq!(cluster.ask(1, 1, &request).unwrap().error_code, 0);
}

#[test]
fn update_raft_voter_is_validated_and_does_not_wait_for_the_senders_fetch() {
    use m::update_raft_voter_request::Listener;
    for mut cluster in [Cluster::stopped(2, 2), dynamic_quorum(2, 2, &[("CONTROLLER", 1)])] {
        cluster.start_nodes(1..=2);
        let leader = cluster.node(1).broker.quorum.leader("CONTROLLER");
        let (node, voter_id) = (cluster.node(leader.id.0), 3 - leader.id.0);
        let invalid = ErrorCode::InvalidRequest;
        for (listeners, max, want) in [(0, 1, invalid), (1, -1, invalid), (1, 1, ErrorCode::None)] {
            let mut request = m::UpdateRaftVoterRequest {
                cluster_id: None,
                current_leader_epoch: leader.epoch.0,
                voter_id,
                voter_directory_id: directory_of(voter_id),
                listeners: vec![
                    Listener { name: "CONTROLLER".into(), ..<_>::default() };
                    listeners
                ],
                ..<_>::default()
            };
            request.kraft_version_feature.max_supported_version = max;
            let response = node.connect_controller().call(node, 0, &request);
            assert_eq!(response.error_code, want.code(), "{request:?}");
        }
    }
}
