//! Tests of the minimum replication factor and the maximum partition count.

use ottla_config::BrokerConfig;
use ottla_config::topic_limits::{PARTITIONS_MAX, REPLICATION_FACTOR_MIN};
use ottla_fixtures::controller::{Cluster, config, incarnation};
use ottla_metadata::{
    CommandContext, ConfigResource, ControllerConfig, MutationQuota, QuotaExceeded, SplitMix64,
};
use ottla_protocol::ids::BrokerId;
use ottla_protocol::messages as m;
use ottla_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use ottla_protocol::messages::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsTopic,
};
use ottla_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};

const POLICY_VIOLATION: i16 = 44;
const TOO_FEW: &str =
    "replication factor 1 is below the cluster's limit ottla.topic.replication.factor.min=2";
const TOO_MANY: &str =
    "partition count 4 is above the cluster's limit ottla.topic.partitions.max=3";

/// Sets or deletes a default of all brokers.
fn configure(cluster: &mut Cluster, name: &str, value: Option<&str>) {
    let config = AlterableConfig {
        name: name.into(),
        config_operation: i8::from(value.is_none()),
        value: value.map(Into::into),
        ..Default::default()
    };
    let resource = AlterConfigsResource {
        resource_type: ConfigResource::BROKER,
        configs: vec![config],
        ..Default::default()
    };
    let request =
        m::IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    let response: m::IncrementalAlterConfigsResponse = cluster.request(request);
    assert_eq!(response.responses[0].error_code, 0, "{response:?}");
}

/// Three brokers that require two replicas and allow three partitions. Topic `t` is older than the limits.
fn limited(older: &[&[i32]]) -> Cluster {
    let mut cluster = Cluster::brokers(&[1, 2, 3]);
    cluster.create("t", older);
    configure(&mut cluster, REPLICATION_FACTOR_MIN, Some("2"));
    configure(&mut cluster, PARTITIONS_MAX, Some("3"));
    cluster
}

fn topic(name: &str, num_partitions: i32, replication_factor: i16) -> CreatableTopic {
    CreatableTopic { name: name.into(), num_partitions, replication_factor, ..Default::default() }
}

fn assigned(name: &str, partitions: i32, brokers: &[i32]) -> CreatableTopic {
    let assignment = |partition_index| CreatableReplicaAssignment {
        partition_index,
        broker_ids: brokers.to_vec(),
        ..Default::default()
    };
    CreatableTopic { assignments: (0..partitions).map(assignment).collect(), ..topic(name, -1, -1) }
}

/// Returns the error code and the error message.
fn create(cluster: &mut Cluster, topic: CreatableTopic, validate_only: bool) -> (i16, String) {
    let request =
        m::CreateTopicsRequest { topics: vec![topic], validate_only, ..Default::default() };
    let result = cluster.request::<m::CreateTopicsResponse>(request).topics.remove(0);
    (result.error_code, result.error_message.as_deref().unwrap_or_default().to_owned())
}

fn growth(name: &str, count: i32) -> CreatePartitionsTopic {
    CreatePartitionsTopic { name: name.into(), count, assignments: None, ..Default::default() }
}

fn grow(cluster: &mut Cluster, topic: CreatePartitionsTopic, validate_only: bool) -> (i16, String) {
    let request = m::CreatePartitionsRequest {
        topics: vec![topic],
        timeout_ms: 1000,
        validate_only,
        ..Default::default()
    };
    let result = cluster.request::<m::CreatePartitionsResponse>(request).results.remove(0);
    (result.error_code, result.error_message.as_deref().unwrap_or_default().to_owned())
}

#[test]
fn a_new_topic_that_violates_a_limit_gets_the_limit_and_the_value() {
    let cluster = &mut limited(&[&[1]]);
    for (what, topic, message) in [
        ("replicas", topic("new", 1, 1), TOO_FEW),
        ("the default replicas", topic("new", -1, -1), TOO_FEW),
        ("assigned replicas", assigned("new", 1, &[1]), TOO_FEW),
        ("partitions", topic("new", 4, 2), TOO_MANY),
        ("assigned partitions", assigned("new", 4, &[1, 2]), TOO_MANY),
    ] {
        for validate_only in [true, false] {
            let found = create(cluster, topic.clone(), validate_only);
            assert_eq!(found, (POLICY_VIOLATION, message.to_owned()), "{what}");
        }
    }
    assert!(cluster.image().topic("new").is_none());
    assert_eq!(create(cluster, topic("counted", 3, 2), false).0, 0);
    assert_eq!(create(cluster, assigned("assigned", 3, &[1, 2]), false).0, 0);
    configure(cluster, REPLICATION_FACTOR_MIN, None);
    configure(cluster, PARTITIONS_MAX, None);
    assert_eq!(create(cluster, topic("new", 4, 1), false).0, 0);
}

#[test]
fn other_errors_precede_a_violation_as_with_kafkas_policy() {
    let cluster = &mut limited(&[&[1]]);
    for (topic, code) in [
        (topic("t", 4, 1), 36),
        (topic("a b", 4, 1), 17),
        (topic("new", 0, 1), 37),
        (topic("new", 4, 9), 38),
        (assigned("new", 4, &[9]), 39),
    ] {
        assert_eq!(create(cluster, topic, false).0, code);
    }
}

#[test]
fn a_violation_affects_neither_the_quota_nor_the_other_topics_of_the_request() {
    struct Counter(usize);
    impl MutationQuota for Counter {
        fn record(&mut self, partitions: usize) -> Result<(), QuotaExceeded> {
            self.0 += partitions;
            Ok(())
        }

        fn pause_ms(&self) -> i32 {
            0
        }
    }
    let (mut cluster, mut counter, mut random) = (limited(&[&[1]]), Counter(0), SplitMix64(2));
    let mut ctx = CommandContext {
        now: cluster.now(),
        next_offset: cluster.next,
        random: &mut random,
        principal: "User:team",
        client_host: "127.0.0.1",
        mutations: Some(&mut counter),
    };
    let topics = vec![topic("few", 1, 1), topic("many", 4, 2), topic("fine", 2, 2)];
    let request = m::CreateTopicsRequest { topics, ..Default::default() };
    let result = cluster.controller.execute(request, &mut ctx).unwrap();
    cluster.append(&result.records);
    assert_eq!((counter.0, cluster.image().topic_count()), (2, 2));
}

#[test]
fn added_partitions_count_against_the_maximum_only() {
    let cluster = &mut limited(&[&[1]]);
    assert_eq!(grow(cluster, growth("t", 3), false).0, 0, "although the topic has one replica");
    let assignment = CreatePartitionsAssignment { broker_ids: vec![2], ..Default::default() };
    for assignments in [None, Some(vec![assignment])] {
        for validate_only in [true, false] {
            let topic =
                CreatePartitionsTopic { assignments: assignments.clone(), ..growth("t", 4) };
            assert_eq!(
                grow(cluster, topic, validate_only),
                (POLICY_VIOLATION, TOO_MANY.to_owned())
            );
        }
    }
    assert_eq!(cluster.image().topic("t").unwrap().partition_count(), 3);
}

#[test]
fn a_topic_beyond_the_limits_can_be_configured_and_reassigned() {
    let cluster = &mut limited(&[&[1, 2], &[1, 2], &[1, 2], &[1, 2]]);
    cluster.configure("retention.ms", "5");
    let retention = cluster.image().config_value(&ConfigResource::topic("t"), "retention.ms");
    assert_eq!(retention, Some("5"));
    let partition = ReassignablePartition { replicas: Some(vec![1]), ..Default::default() };
    let topic =
        ReassignableTopic { name: "t".into(), partitions: vec![partition], ..Default::default() };
    cluster.run(m::AlterPartitionReassignmentsRequest {
        topics: vec![topic],
        allow_replication_factor_change: true,
        ..Default::default()
    });
    assert_eq!(cluster.partition().replicas, [BrokerId(1)]);
}

#[test]
fn only_the_exact_names_of_the_clusters_own_topics_are_exempt() {
    let cluster = &mut limited(&[&[1]]);
    configure(cluster, ottla_config::SCHEMA_TOPICS_IN_USE, Some("earlier,registry"));
    for name in [
        "__consumer_offsets",
        "__transaction_state",
        "__share_group_state",
        "__remote_log_metadata",
        "__ottla_mirror",
        "_schemas",
        "registry",
    ] {
        let upper = name.to_uppercase();
        for similar in [format!("{name}2"), format!("{name}-x"), format!("_{name}"), upper] {
            let (code, _) = create(cluster, topic(&similar, 1, 1), false);
            assert_eq!(code, POLICY_VIOLATION, "{similar}");
        }
        assert_eq!(create(cluster, topic(name, 4, 1), false).0, 0, "{name}");
        assert_eq!(grow(cluster, growth(name, 5), false).0, 0, "{name}");
    }
}

#[test]
fn the_file_of_a_dedicated_controller_applies_until_a_dynamic_value_overrides_it() {
    let file = "process.roles=controller\nnode.id=1\ncontroller.listener.names=C\n\
                controller.quorum.voters=1@h:2\nlisteners=C://h:2";
    let settings = [(REPLICATION_FACTOR_MIN, "2"), ("ottla.schema.registry.topic", "schemas")];
    let broker = BrokerConfig::load(Some(file), &settings).unwrap().0.into();
    let cluster = &mut Cluster::with(ControllerConfig { broker, ..config() });
    cluster.start_broker(2, incarnation(2));
    assert_eq!(create(cluster, topic("schemas", 1, 1), false).0, 0);
    assert_eq!(create(cluster, topic("_schemas", 1, 1), false).1, TOO_FEW);
    configure(cluster, REPLICATION_FACTOR_MIN, Some("1"));
    assert_eq!(create(cluster, topic("_schemas", 1, 1), false).0, 0);
}
