//! Dead letters of share partitions whose coordinator is node 1. Unless a test says otherwise, it also leads them.

use ottla_broker::TrafficClass;
use ottla_broker::coordinator::group::OFFSETS_TOPIC;
use ottla_broker::observability::health::NodeCause;
use ottla_protocol::ids::{PartitionIndex, Timestamp};
use ottla_protocol::records::{BatchBuilder, BatchOptions, WalkLimits, batches, records};
use ottla_protocol::{Records, messages as m};

use super::cluster::{Cluster, Link, TWO_DIRECTORIES, produce_request};
use super::interrupted::alter_offsets;
use super::shares::topic_id;

const RECORDS: i64 = 100;
const DLQ: &str = "dlq.t";
const ACCEPT: i8 = 1;
const REJECT: i8 = 3;
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const GROUP: i8 = 32;

fn configure(cluster: &mut Cluster, (resource_type, name): (i8, &str), key: &str, value: &str) {
    use m::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
    let config =
        AlterableConfig { name: key.into(), value: Some(value.into()), ..Default::default() };
    let resources = vec![AlterConfigsResource {
        resource_type,
        resource_name: name.into(),
        configs: vec![config],
        ..Default::default()
    }];
    let request = m::IncrementalAlterConfigsRequest { resources, ..Default::default() };
    assert_eq!(cluster.call(1, 1, &request).responses[0].error_code, 0);
    cluster.pass(100);
}

fn create_dead_letter_topic(cluster: &mut Cluster, name: &str, replicas: &[i32]) {
    cluster.create_replicated(name, replicas);
    configure(cluster, (TOPIC, name), "errors.deadletterqueue.group.enable", "true");
}

fn start(replicas: &[i32]) -> Cluster {
    prepare(Cluster::for_coordinators(&[]), 1, replicas)
}

/// Each record of topic `t` has its offset as its value. Only the first has no key.
fn prepare(mut cluster: Cluster, source_leader: i32, replicas: &[i32]) -> Cluster {
    for topic in [OFFSETS_TOPIC, "__share_group_state"] {
        cluster.create_replicated(topic, &[1]);
    }
    cluster.create_replicated("t", &[source_leader]);
    create_dead_letter_topic(&mut cluster, DLQ, replicas);
    for first in (0..RECORDS).step_by(10) {
        let mut batch = BatchBuilder::new(BatchOptions::default());
        for offset in first..first + 10 {
            let (key, value) = ((offset > 0).then_some(&b"key"[..]), offset.to_string());
            batch.append(Timestamp(1_700_000_000_000), key, Some(value.as_bytes())).unwrap();
        }
        let mut request = produce_request("t", BatchOptions::default());
        request.topic_data[0].partition_data[0].records =
            Some(Records::Bytes(batch.build().unwrap().into()));
        cluster.call(source_leader, 9, &request);
    }
    cluster
}

fn source_leader(cluster: &Cluster) -> i32 {
    let image = cluster.node(1).broker.image();
    image.topic("t").unwrap().partition(PartitionIndex(0)).unwrap().leader().unwrap().0
}

/// The only member of a group. It has acquired all records.
struct Member {
    group: &'static str,
    session_epoch: i32,
}

impl Member {
    fn new(cluster: &mut Cluster, group: &'static str, topic: &str) -> Self {
        configure(cluster, (GROUP, group), "errors.deadletterqueue.topic.name", topic);
        configure(cluster, (GROUP, group), "errors.deadletterqueue.copy.record.enable", "true");
        assert_eq!(cluster.call(1, 0, &alter_offsets(group)).error_code, 0);
        let mut member = Self { group, session_epoch: 0 };
        member.acknowledge(cluster, 0, &[]);
        member
    }

    /// Sends a ShareFetch with one acknowledgement type for each offset from `first_offset` on.
    fn acknowledge(&mut self, cluster: &mut Cluster, first_offset: i64, types: &[i8]) {
        assert_eq!(self.fetch(cluster, first_offset, types), (0, 0));
    }

    /// Like [`Self::acknowledge`], but returns the errors of the fetch and of the acknowledgement.
    fn fetch(&mut self, cluster: &mut Cluster, first_offset: i64, types: &[i8]) -> (i16, i16) {
        use m::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
        let batch = (!types.is_empty()).then(|| AcknowledgementBatch {
            first_offset,
            last_offset: first_offset + types.len() as i64 - 1,
            acknowledge_types: types.to_vec(),
            ..Default::default()
        });
        let partitions = vec![FetchPartition {
            acknowledgement_batches: Vec::from_iter(batch),
            ..Default::default()
        }];
        let request = m::ShareFetchRequest {
            group_id: Some(self.group.into()),
            member_id: Some("m".into()),
            share_session_epoch: self.session_epoch,
            max_wait_ms: 500,
            max_bytes: 1 << 20,
            max_records: 500,
            topics: vec![FetchTopic {
                topic_id: topic_id(cluster),
                partitions,
                ..Default::default()
            }],
            ..Default::default()
        };
        self.session_epoch += 1;
        let found = &cluster.call(source_leader(cluster), 1, &request).responses[0].partitions[0];
        (found.error_code, found.acknowledge_error_code)
    }

    fn reject_each(&mut self, cluster: &mut Cluster) {
        (0..RECORDS).for_each(|offset| self.acknowledge(cluster, offset, &[REJECT]));
    }

    fn lag(&self, cluster: &mut Cluster) -> i64 {
        use m::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup as Group;
        let groups =
            vec![Group { group_id: self.group.into(), topics: None, ..Default::default() }];
        let request = m::DescribeShareGroupOffsetsRequest { groups, ..Default::default() };
        cluster.call(1, 1, &request).groups[0].topics[0].partitions[0].lag
    }
}

/// Returns the values in each committed batch of the dead-letter topic.
fn written(cluster: &mut Cluster, leader: i32) -> Vec<Vec<i64>> {
    use m::fetch_request::{FetchPartition, FetchTopic};
    let partitions = vec![FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }];
    let topics = vec![FetchTopic { topic: DLQ.into(), partitions, ..Default::default() }];
    let response = cluster.call(leader, 11, &m::FetchRequest { topics, ..Default::default() });
    let bytes = response.responses[0].partitions[0].records.as_ref().unwrap().as_bytes().unwrap();
    let limits = WalkLimits { inflated_bytes_max: 1 << 20 };
    let all = batches(bytes).map(|batch| {
        let batch = batch.unwrap();
        let values = records(&batch, &limits).unwrap().map(|record| record.unwrap().value.unwrap());
        values.map(|value| str::from_utf8(&value).unwrap().parse().unwrap()).collect()
    });
    all.collect()
}

fn is_reported(cluster: &Cluster, text: &str) -> bool {
    let issues = cluster.node(source_leader(cluster)).broker.health_issues();
    issues.iter().any(|issue| issue.cause == NodeCause::DeadLetters && issue.message.contains(text))
}

fn carries_dead_letters(link: Link) -> bool {
    link.line == TrafficClass::DeadLetters
}

#[test]
fn the_rejections_of_all_groups_share_the_next_request() {
    let mut cluster = start(&[2]);
    let mut members = ["a", "b"].map(|group| Member::new(&mut cluster, group, DLQ));
    cluster.stalled = carries_dead_letters;
    members.iter_mut().for_each(|member| member.reject_each(&mut cluster));
    cluster.pass(100);
    assert_eq!(cluster.outstanding(carries_dead_letters), 1);
    cluster.stalled = |_| false;
    cluster.pass(100);
    assert_eq!(written(&mut cluster, 2).iter().map(Vec::len).collect::<Vec<_>>(), [1, 199]);
    assert_eq!(members.map(|member| member.lag(&mut cluster)), [0, 0]);
}

#[test]
fn scattered_rejections_form_one_batch_and_are_archived_when_it_is_replicated() {
    for leader in [1, 2] {
        let mut cluster = start(&[leader, 3]);
        let mut member = Member::new(&mut cluster, "g", DLQ);
        cluster.stalled = |link| link.line == TrafficClass::Replicas;
        member.acknowledge(&mut cluster, 0, &[REJECT, ACCEPT].repeat(50));
        cluster.pass(100);
        assert_eq!(member.lag(&mut cluster), 50, "leader {leader}");
        cluster.stalled = |_| false;
        cluster.pass(20);
        assert_eq!(member.lag(&mut cluster), 0, "leader {leader}");
        assert_eq!(written(&mut cluster, leader), [Vec::from_iter((0..RECORDS).step_by(2))]);
    }
}

#[test]
fn dead_letters_for_a_paused_directory_delay_none_for_another_directory_of_that_broker() {
    for leader in [2, 1] {
        let mut cluster = prepare(Cluster::for_coordinators(&[TWO_DIRECTORIES]), 1, &[leader]);
        let replica = |cluster: &Cluster, topic: &str| {
            let broker = &cluster.node(leader).broker;
            broker.partitions.get(broker.image().topic(topic).unwrap().id, 0).unwrap()
        };
        // The source and its share state are on the first directory of node 1.
        let candidates = [DLQ, "dlq.second", "dlq.third"];
        for topic in &candidates[1..] {
            create_dead_letter_topic(&mut cluster, topic, &[leader]);
        }
        cluster.pass(1000);
        let topic_in = |path: &str| {
            let is_there = |topic: &&&str| replica(&cluster, topic).directory().path == *path;
            *candidates.iter().find(is_there).unwrap()
        };
        let (healthy_topic, paused_topic) = (topic_in("/data"), topic_in("/more"));
        let mut waiting = Member::new(&mut cluster, "a", paused_topic);
        let mut healthy = Member::new(&mut cluster, "b", healthy_topic);
        cluster.node(leader).world.set_paused_dir(Some("/more".into()));
        if leader == 2 {
            cluster.stalled = |link| carries_dead_letters(link) && link.channel.0 == 0;
        }
        waiting.acknowledge(&mut cluster, 0, &[REJECT; RECORDS as usize]);
        cluster.pass(100);
        healthy.acknowledge(&mut cluster, 0, &[REJECT; RECORDS as usize]);
        cluster.pass(100);
        let ends = |cluster: &Cluster| {
            [paused_topic, healthy_topic].map(|it| cluster.log_end(leader, it).0)
        };
        assert_eq!(ends(&cluster), [0, RECORDS], "leader {leader}");
        cluster.node(leader).world.set_paused_dir(None);
        cluster.stalled = |_| false;
        cluster.pass(100);
        assert_eq!(ends(&cluster), [RECORDS; 2], "leader {leader}");
    }
}

#[test]
fn batches_stay_within_the_size_limit_of_the_topic() {
    let mut cluster = start(&[2]);
    configure(&mut cluster, (TOPIC, DLQ), "max.message.bytes", "3000");
    let mut members = ["a", "b"].map(|group| Member::new(&mut cluster, group, DLQ));
    members.iter_mut().for_each(|member| member.reject_each(&mut cluster));
    cluster.pass(500);
    let mut values = written(&mut cluster, 2).concat();
    values.sort_unstable();
    assert_eq!(values, Vec::from_iter((0..RECORDS).flat_map(|offset| [offset; 2])));
}

#[test]
fn dead_letters_outlast_an_outage_unless_the_group_gives_them_up() {
    let mut cluster = start(&[2]);
    let mut members = ["a", "b"].map(|group| Member::new(&mut cluster, group, DLQ));
    cluster.broken = carries_dead_letters;
    members.iter_mut().for_each(|member| member.reject_each(&mut cluster));
    cluster.pass(30_000);
    configure(&mut cluster, (GROUP, "b"), "errors.deadletterqueue.topic.name", "");
    cluster.pass(6000);
    assert_eq!(members.map(|member| member.lag(&mut cluster)), [RECORDS, 0]);
    assert!(is_reported(&cluster, "broker 2 did not respond"));
    cluster.broken = |_| false;
    cluster.pass(6000);
    assert_eq!(written(&mut cluster, 2).concat(), Vec::from_iter(0..RECORDS));
}

#[test]
fn a_local_write_that_is_never_replicated_times_out() {
    let mut cluster = start(&[1, 3]);
    let mut member = Member::new(&mut cluster, "g", DLQ);
    cluster.broken = |link| link.from == 3 || link.to == 3;
    member.reject_each(&mut cluster);
    cluster.pass(55_000);
    assert!(is_reported(&cluster, "min.insync.replicas"));
    assert_eq!(member.lag(&mut cluster), RECORDS);
}

#[test]
fn a_write_that_waits_for_a_follower_does_not_block_other_topics() {
    let mut cluster = start(&[2, 3]);
    create_dead_letter_topic(&mut cluster, "dlq.slow", &[2, 4]);
    let mut members = [("a", "dlq.slow"), ("b", DLQ)]
        .map(|(group, topic)| Member::new(&mut cluster, group, topic));
    cluster.stalled = |link| link.from == 4 && link.line == TrafficClass::Replicas;
    members.iter_mut().for_each(|member| member.reject_each(&mut cluster));
    cluster.pass(500);
    assert_eq!(members.map(|member| member.lag(&mut cluster)), [RECORDS, 0]);
}

#[test]
fn a_record_that_a_compacted_topic_rejects_does_not_fail_its_batch() {
    let mut cluster = start(&[2]);
    configure(&mut cluster, (TOPIC, DLQ), "cleanup.policy", "compact");
    let mut member = Member::new(&mut cluster, "g", DLQ);
    member.acknowledge(&mut cluster, 0, &[REJECT; 3]);
    cluster.pass(100);
    assert_eq!(written(&mut cluster, 2), [[1, 2]]);
    assert!(is_reported(&cluster, "no key"));
}

#[test]
fn a_permanent_rejection_does_not_hold_back_the_group() {
    for leader in [1, 2] {
        let mut cluster = start(&[leader]);
        configure(&mut cluster, (TOPIC, DLQ), "max.message.bytes", "100");
        let mut member = Member::new(&mut cluster, "g", DLQ);
        member.acknowledge(&mut cluster, 0, &[REJECT; 20]);
        cluster.pass(600);
        assert_eq!(member.lag(&mut cluster), RECORDS - 20, "leader {leader}");
        assert!(is_reported(&cluster, "archives records without"));
    }
}

#[test]
fn a_topic_that_the_controller_rejects_does_not_hold_back_the_group() {
    let mut cluster = start(&[2]);
    configure(
        &mut cluster,
        (BROKER, ""),
        "errors.deadletterqueue.auto.create.topics.enable",
        "true",
    );
    // The two names collide.
    cluster.create_replicated("dlq.a_b", &[2]);
    let mut members = ["a", "b"].map(|group| Member::new(&mut cluster, group, "dlq.a.b"));
    members.iter_mut().for_each(|member| member.reject_each(&mut cluster));
    cluster.pass(1000);
    assert_eq!(members.map(|member| member.lag(&mut cluster)), [0, 0]);
    assert!(is_reported(&cluster, "failed to create"));
}

#[test]
fn a_batch_is_built_again_if_the_size_limit_drops_while_it_is_in_flight() {
    let mut cluster = start(&[2]);
    let mut member = Member::new(&mut cluster, "g", DLQ);
    cluster.stalled = carries_dead_letters;
    member.acknowledge(&mut cluster, 0, &[REJECT; RECORDS as usize]);
    configure(&mut cluster, (TOPIC, DLQ), "max.message.bytes", "3000");
    cluster.stalled = |_| false;
    cluster.pass(1000);
    assert_eq!(written(&mut cluster, 2).concat(), Vec::from_iter(0..RECORDS));
}

#[test]
fn a_batch_is_built_again_if_the_size_limit_drops_during_a_retry() {
    let mut cluster = start(&[2]);
    let mut member = Member::new(&mut cluster, "g", DLQ);
    cluster.broken = carries_dead_letters;
    member.acknowledge(&mut cluster, 0, &[REJECT; RECORDS as usize]);
    cluster.pass(100);
    cluster.broken = |_| false;
    cluster.stalled = carries_dead_letters;
    cluster.pass(2000);
    assert_eq!(cluster.outstanding(carries_dead_letters), 1);
    configure(&mut cluster, (TOPIC, DLQ), "max.message.bytes", "3000");
    cluster.stalled = |_| false;
    cluster.pass(6000);
    assert_eq!(written(&mut cluster, 2).concat(), Vec::from_iter(0..RECORDS));
}

#[test]
fn an_offset_reset_applies_while_dead_letters_are_pending() {
    let mut cluster = start(&[2]);
    let mut member = Member::new(&mut cluster, "g", DLQ);
    cluster.broken = carries_dead_letters;
    member.acknowledge(&mut cluster, 0, &[REJECT; RECORDS as usize]);
    let close = m::ShareAcknowledgeRequest {
        group_id: Some("g".into()),
        member_id: Some("m".into()),
        share_session_epoch: -1,
        ..Default::default()
    };
    assert_eq!(cluster.call(1, 1, &close).error_code, 0);
    assert_eq!(cluster.call(1, 0, &alter_offsets("g")).error_code, 0);
    member.session_epoch = 0;
    if member.fetch(&mut cluster, 0, &[]) != (0, 0) {
        member.acknowledge(&mut cluster, 0, &[]);
    }
    member.acknowledge(&mut cluster, 0, &[ACCEPT; RECORDS as usize]);
    assert_eq!(member.lag(&mut cluster), 0);
}

/// Allows `User:broker` an operation on a resource.
fn grant(cluster: &mut Cluster, operation: i8, (resource_type, name): (i8, &str)) {
    let creations = vec![m::create_acls_request::AclCreation {
        resource_type,
        resource_name: name.into(),
        resource_pattern_type: 3,
        principal: "User:broker".into(),
        host: "*".into(),
        operation,
        permission_type: 3,
        ..Default::default()
    }];
    let request = m::CreateAclsRequest { creations, ..Default::default() };
    assert_eq!(cluster.call(1, 3, &request).results[0].error_code, 0);
}

#[test]
fn denied_dead_letters_are_kept_until_each_missing_acl_is_granted() {
    const WRITE: i8 = 4;
    const CREATE: i8 = 5;
    const CLUSTER_ACTION: i8 = 9;
    let cluster = Cluster::for_coordinators(&[
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", "User:ANONYMOUS"),
        ("errors.deadletterqueue.auto.create.topics.enable", "true"),
    ]);
    let mut cluster = prepare(cluster, 2, &[3]);
    grant(&mut cluster, CLUSTER_ACTION, (4, "kafka-cluster"));
    cluster.pass(100);
    cluster.principal = "User:broker";
    let mut members = [("a", DLQ), ("b", "dlq.new")]
        .map(|(group, topic)| Member::new(&mut cluster, group, topic));
    for member in &mut members {
        member.acknowledge(&mut cluster, 0, &[REJECT; RECORDS as usize]);
    }
    cluster.pass(20_000);
    assert!(is_reported(&cluster, "`ottla acl add 'User:broker' write topic dlq.t`"));
    assert!(is_reported(&cluster, "`ottla acl add 'User:broker' create topic dlq.new`"));
    assert_eq!(members.each_ref().map(|member| member.lag(&mut cluster)), [RECORDS; 2]);

    grant(&mut cluster, WRITE, (TOPIC, DLQ));
    cluster.pass(7000);
    assert_eq!(written(&mut cluster, 3).concat(), Vec::from_iter(0..RECORDS));
    assert!(!is_reported(&cluster, DLQ) && is_reported(&cluster, "dlq.new"));

    for operation in [WRITE, CREATE] {
        grant(&mut cluster, operation, (TOPIC, "dlq.new"));
    }
    cluster.pass(18_000);
    assert_eq!(members.map(|member| member.lag(&mut cluster)), [0, 0]);
    assert!(!is_reported(&cluster, ""));
}
