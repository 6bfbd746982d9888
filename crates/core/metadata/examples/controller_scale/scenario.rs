//! The operations of the benchmark, in order, and the invariants that hold after each.

use ottla_metadata::{ConfigResource, Image, PartitionImage};
use ottla_protocol::ids::BrokerId;
use ottla_protocol::messages as m;

use super::cluster::{Cluster, Cost, Meter, RACKS};

const PARTITIONS_PER_TOPIC: i32 = 100;
/// A request may create 10,000 partitions.
const TOPICS_PER_REQUEST: usize = 100;
/// Longer than the intervals of the checks for preferred and unclean elections.
const ELECTION_CHECK_SECONDS: u64 = 310;

/// Runs all operations, and passes the name and cost of each to `report`.
pub(super) fn run(brokers: i32, partitions: i32, meter: Meter, mut report: impl FnMut(&str, Cost)) {
    let mut cluster = Cluster::new(meter);
    let mut operation = |name: &str, run: &mut dyn FnMut(&mut Cluster)| {
        cluster.cost = Cost::default();
        run(&mut cluster);
        let image = cluster.image();
        assert_eq!(count(image, |one| !image.is_alive(one.leader)), 0, "offline after: {name}");
        assert!(image == cluster.follower_image(), "a follower's image differs after: {name}");
        report(name, cluster.cost);
    };
    let all: Vec<i32> = (0..brokers).collect();
    let rack: Vec<i32> = (0..brokers).filter(|id| id % RACKS == 0).collect();
    let names = (0..partitions / PARTITIONS_PER_TOPIC).map(|number| format!("topic-{number}"));
    let topics: Vec<String> = names.collect();
    operation("Register all brokers", &mut |cluster| start(cluster, &all, false));
    operation("Create the topics", &mut |cluster| create(cluster, &topics));
    operation("Heartbeats and ticks for five minutes", &mut |cluster| {
        configure(cluster, "ottla.self.healing.delay.ms", "60000");
        configure(cluster, "ottla.self.healing.moves.max", "200");
        configure(cluster, "ottla.self.healing.enable", "true");
        cluster.wait(ELECTION_CHECK_SECONDS);
    });
    operation("Fence one broker", &mut |cluster| fence(cluster, &[1]));
    operation("Unfence it, expand the ISRs", &mut |cluster| start(cluster, &[1], false));
    operation("Fence a rack", &mut |cluster| fence(cluster, &rack));
    operation("Unfence it, expand the ISRs", &mut |cluster| start(cluster, &rack, false));
    operation("Periodic preferred elections", &mut |cluster| {
        cluster.wait(ELECTION_CHECK_SECONDS + u64::from(partitions.unsigned_abs()) / 1000);
        assert_eq!(count(cluster.image(), |one| one.leader != one.preferred_leader()), 0);
    });
    operation("Controlled shutdown", &mut |cluster| cluster.stop(0));
    operation("Rolling restart", &mut |cluster| {
        start(cluster, &[0], true);
        for id in 1..brokers {
            cluster.stop(id);
            start(cluster, &[id], true);
        }
    });
    operation("ElectLeaders for all partitions", &mut |cluster| {
        cluster.submit(m::ElectLeadersRequest { topic_partitions: None, ..Default::default() });
        assert_eq!(count(cluster.image(), |one| one.leader != one.preferred_leader()), 0);
    });
    operation("Fence a broker for good", &mut |cluster| fence(cluster, &[2]));
    operation("Self-healing replaces a broker", &mut |cluster| replace(cluster, 2));
    operation("Self-healing begins to fill a broker", &mut |cluster| fill(cluster, 2));
    let (mut snapshot, mut loaded) = (Vec::new(), Image::default());
    operation("Write a snapshot", &mut |cluster| snapshot = cluster.write_snapshot());
    operation("Load the snapshot", &mut |cluster| {
        loaded = cluster.load_snapshot(&std::mem::take(&mut snapshot));
        assert!(loaded == *cluster.image(), "the snapshot's image differs");
    });
    operation("Controller failover", &mut |cluster| {
        cluster.fail_over(std::mem::take(&mut loaded));
        cluster.wait(10);
        assert!(all.iter().all(|id| cluster.image().is_alive(BrokerId(*id))));
    });
    operation("All brokers crash and recover", &mut |cluster| crash(cluster, &all));
    operation("Delete all topics in one request", &mut |cluster| {
        let topic_names = topics.iter().map(|name| name.as_str().into()).collect();
        cluster.submit(m::DeleteTopicsRequest { topic_names, timeout_ms: 1, ..Default::default() });
        assert_eq!(cluster.image().topic_count(), 0);
    });
}

fn count(image: &Image, matches: impl Fn(&PartitionImage) -> bool) -> usize {
    image.topics().flat_map(|topic| topic.partitions()).filter(|(_, one)| matches(one)).count()
}

fn configure(cluster: &mut Cluster, key: &str, value: &str) {
    cluster.call(|_| (vec![ConfigResource::default_broker().config_record(key, Some(value))], ()));
}

fn create(cluster: &mut Cluster, topics: &[String]) {
    let topic = |name: &String| m::create_topics_request::CreatableTopic {
        name: name.as_str().into(),
        num_partitions: PARTITIONS_PER_TOPIC,
        replication_factor: 3,
        ..Default::default()
    };
    for names in topics.chunks(TOPICS_PER_REQUEST) {
        let topics = names.iter().map(topic).collect();
        cluster.submit(m::CreateTopicsRequest { topics, timeout_ms: 1, ..Default::default() });
    }
    assert_eq!(cluster.image().topic_count(), topics.len());
}

/// Starts brokers, and brings their replicas into the ISRs.
fn start(cluster: &mut Cluster, brokers: &[i32], was_shutdown_clean: bool) {
    brokers.iter().for_each(|id| cluster.start(*id, was_shutdown_clean));
    cluster.wait_until(1, |now| brokers.iter().all(|id| now.image().is_alive(BrokerId(*id))));
    cluster.expand_isrs();
    assert_eq!(count(cluster.image(), |one| one.isr.len() < one.replicas.len()), 0);
}

fn fence(cluster: &mut Cluster, brokers: &[i32]) {
    brokers.iter().for_each(|id| cluster.kill(*id));
    cluster.wait_until(4, |now| brokers.iter().all(|id| !now.image().is_alive(BrokerId(*id))));
    let image = cluster.image();
    assert_eq!(count(image, |one| one.isr.iter().any(|id| !image.is_alive(*id))), 0);
}

fn replicas_on(cluster: &Cluster, id: i32) -> usize {
    count(cluster.image(), |one| one.replicas.contains(&BrokerId(id)))
}

/// Completes the moves of self-healing until a dead broker has no replicas.
fn replace(cluster: &mut Cluster, id: i32) {
    cluster.wait(60);
    cluster.wait_until(3600, |cluster| {
        cluster.expand_isrs();
        replicas_on(cluster, id) == 0
    });
    assert_eq!(count(cluster.image(), |one| one.isr.len() != 3), 0);
}

/// Starts an empty broker, and disables self-healing after the first moves.
fn fill(cluster: &mut Cluster, id: i32) {
    cluster.start(id, false);
    cluster.wait_until(60, |cluster| replicas_on(cluster, id) > 0);
    cluster.expand_isrs();
    configure(cluster, "ottla.self.healing.enable", "false");
    cluster.wait(10);
}

/// Kills all brokers, and restarts one per second. Each partition then needs unclean recovery.
fn crash(cluster: &mut Cluster, brokers: &[i32]) {
    brokers.iter().for_each(|id| cluster.kill(*id));
    cluster.wait(4);
    assert_eq!(count(cluster.image(), |one| one.leader().is_some()), 0);
    for id in brokers {
        cluster.read_log_positions();
        cluster.start(*id, false);
        cluster.wait(1);
    }
    cluster.read_log_positions();
    cluster.wait(1);
    cluster.read_log_positions();
    cluster.expand_isrs();
}
