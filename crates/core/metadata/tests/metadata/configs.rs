//! Tests of IncrementalAlterConfigs and AlterConfigs, with Kafka's error codes.

use ottla_fixtures::controller::Cluster;
use ottla_metadata::ConfigResource;
use ottla_protocol::messages as m;
use ottla_protocol::messages::alter_configs_request as replace;
use ottla_protocol::messages::incremental_alter_configs_request as alter;

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const METRICS: i8 = 16;
const GROUP: i8 = 32;
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

fn resource(
    kind: i8,
    name: &str,
    changes: &[(&str, i8, Option<&str>)],
) -> alter::AlterConfigsResource {
    let config = |(name, operation, value): &(&str, i8, Option<&str>)| alter::AlterableConfig {
        name: (*name).into(),
        config_operation: *operation,
        value: value.map(Into::into),
        ..Default::default()
    };
    alter::AlterConfigsResource {
        resource_type: kind,
        resource_name: name.into(),
        configs: changes.iter().map(config).collect(),
        ..Default::default()
    }
}

fn request(resources: Vec<alter::AlterConfigsResource>) -> m::IncrementalAlterConfigsRequest {
    m::IncrementalAlterConfigsRequest { resources, ..Default::default() }
}

#[test]
fn alter_configs_errors_match_kafka() {
    let mut cluster = Cluster::brokers(&[1]);
    cluster.create("t", &[&[1]]);
    let set = |key, value| vec![(key, SET, Some(value))];
    type Changes<'a> = Vec<(&'a str, i8, Option<&'a str>)>;
    let rows: Vec<(i8, &str, Changes<'_>, i16)> = vec![
        (TOPIC, "t", set("retention.ms", "5"), 0),
        (TOPIC, "t", vec![("retention.ms", DELETE, None)], 0),
        (TOPIC, "t", vec![("retention.ms", DELETE, None)], 0),
        (TOPIC, "t", vec![("cleanup.policy", APPEND, Some("compact"))], 0),
        (TOPIC, "t", vec![("cleanup.policy", SUBTRACT, Some("delete"))], 0),
        (TOPIC, "t", vec![("retention.ms", APPEND, Some("1"))], 40),
        (TOPIC, "t", vec![("retention.ms", 9, Some("1"))], 42),
        (TOPIC, "t", vec![("retention.ms", SET, None)], 42),
        (TOPIC, "t", set("bad.name", "1"), 40),
        (TOPIC, "t", set("retention.ms", "zz"), 40),
        (TOPIC, "nosuch", set("retention.ms", "1"), 3),
        (TOPIC, "t", vec![("retention.ms", SET, Some("1")), ("retention.ms", SET, Some("2"))], 42),
        (BROKER, "1", set("node.id", "3"), 42),
        (BROKER, "", set("ssl.keystore.location", "x"), 42),
        (BROKER, "1", set("listener.name.a.plain.sasl.jaas.config", "a.Ldap required;"), 42),
        (BROKER, "1", set("no.such.key", "x"), 0),
        (BROKER, "1", set("log.cleaner.threads", "x"), 42),
        (BROKER, "99", set("log.cleaner.threads", "2"), 42),
        (BROKER, "one", set("log.cleaner.threads", "2"), 42),
        (BROKER, "1", set("num.io.threads", "100"), 42),
        (BROKER, "1", set("min.insync.replicas", "2"), 40),
        (BROKER, "", vec![("min.insync.replicas", DELETE, None)], 40),
        (0, "t", set("retention.ms", "5"), 42),
        (99, "t", set("retention.ms", "5"), 42),
        (GROUP, "g", set("no.such.key", "5"), 40),
        (GROUP, "g", set("consumer.session.timeout.ms", "1"), 40),
        (GROUP, "g", set("consumer.session.timeout.ms", "50000"), 0),
        (GROUP, "", set("consumer.session.timeout.ms", "50000"), 42),
        (METRICS, "m", set("interval.ms", "1"), 42),
        (METRICS, "m", set("interval.ms", "1000"), 0),
        (TOPIC, "t", set("min.insync.replicas", "0"), 40),
    ];
    for (kind, name, changes, code) in rows {
        let response: m::IncrementalAlterConfigsResponse =
            cluster.request(request(vec![resource(kind, name, &changes)]));
        let result = &response.responses[0];
        assert_eq!(
            result.error_code, code,
            "{kind} {name} {changes:?}: {:?}",
            result.error_message
        );
        assert_eq!(result.error_message.is_some(), code != 0, "{kind} {name} {changes:?}");
    }
    let image = cluster.image();
    let topic = ConfigResource::topic("t");
    assert_eq!(image.config_value(&topic, "cleanup.policy"), Some("compact"));
    assert_eq!(image.config(&topic).map(|map| map.len()), Some(1));
    assert_eq!(
        image.config_value(&ConfigResource::group("g"), "consumer.session.timeout.ms"),
        Some("50000")
    );
}

#[test]
fn both_entries_of_a_duplicate_resource_are_rejected() {
    let mut cluster = Cluster::brokers(&[1]);
    cluster.create("t", &[&[1]]);
    let one = || resource(TOPIC, "t", &[("retention.ms", SET, Some("5"))]);
    let response: m::IncrementalAlterConfigsResponse = cluster.request(request(vec![one(), one()]));
    assert_eq!(response.responses.iter().map(|r| r.error_code).collect::<Vec<_>>(), [42, 42]);
    let dry = m::IncrementalAlterConfigsRequest { validate_only: true, ..request(vec![one()]) };
    assert!(cluster.records(dry).is_empty());
}

#[test]
fn a_new_min_isr_clears_only_the_elrs_of_partitions_with_a_leader() {
    for (kind, name) in [(TOPIC, "t"), (BROKER, "")] {
        let mut cluster = Cluster::brokers(&[1, 2]);
        cluster.create("t", &[&[1, 2]]);
        cluster.create("offline", &[&[1]]);
        cluster.create("healthy", &[&[2]]);
        cluster.configure("min.insync.replicas", "2");
        cluster.send_heartbeat(1, true, false);
        let change = ("min.insync.replicas", SET, Some("3"));
        let records = cluster.records(request(vec![resource(kind, name, &[change])]));
        let names: Vec<_> = records.iter().map(|record| record.record.name()).collect();
        assert_eq!(names, ["ConfigRecord", "PartitionChangeRecord"], "{kind} {name}");
        assert_eq!((cluster.partition().elr.len(), cluster.partition().partition_epoch), (0, 2));
    }
}

#[test]
fn a_clear_elr_record_bumps_the_epochs_of_the_partitions_that_it_changes() {
    let mut cluster = Cluster::brokers(&[1, 2]);
    cluster.create("t", &[&[1], &[2]]);
    cluster.send_heartbeat(1, true, false);
    cluster.append(&[ottla_metadata::VersionedRecord::v0(m::ClearElrRecord::default())]);
    let partitions = cluster.image().topic("t").unwrap().partitions();
    assert_eq!(partitions.map(|(_, state)| state.partition_epoch).collect::<Vec<_>>(), [2, 0]);
}

#[test]
fn alter_configs_deletes_omitted_keys_except_the_cluster_wide_min_isr() {
    let mut cluster = Cluster::brokers(&[1]);
    cluster.create("t", &[&[1]]);
    let sets = [("retention.ms", SET, Some("5")), ("segment.ms", SET, Some("7"))];
    cluster.records(request(vec![resource(TOPIC, "t", &sets)]));
    let config = |name: &str, value: &str| replace::AlterableConfig {
        name: name.into(),
        value: Some(value.into()),
        ..Default::default()
    };
    let requested = |kind, name: &str, configs| replace::AlterConfigsResource {
        resource_type: kind,
        resource_name: name.into(),
        configs,
        ..Default::default()
    };
    let resources = vec![
        requested(TOPIC, "t", vec![config("segment.ms", "8")]),
        requested(BROKER, "", vec![config("log.retention.ms", "5")]),
    ];
    let response: m::AlterConfigsResponse =
        cluster.request(m::AlterConfigsRequest { resources, ..Default::default() });
    assert_eq!(response.responses.iter().map(|r| r.error_code).collect::<Vec<_>>(), [0, 0]);
    let map = cluster.image().config(&ConfigResource::topic("t")).unwrap();
    assert_eq!(
        map.iter().map(|(k, v)| (k.as_str(), v.as_str())).collect::<Vec<_>>(),
        [("segment.ms", "8")]
    );
    let cluster_wide = cluster.image().config(&ConfigResource::default_broker()).unwrap();
    assert_eq!(
        cluster_wide.keys().collect::<Vec<_>>(),
        ["log.retention.ms", "min.insync.replicas"]
    );
}

#[test]
fn internal_topics_are_never_tiered_and_tiered_topics_never_compacted() {
    use m::create_topics_request::{CreatableTopic, CreatableTopicConfig};
    const ENABLE: &str = "remote.storage.enable";
    const METADATA: &str = "__remote_log_metadata";
    let settings = [("remote.log.storage.system.enable", "true")];
    let broker = ottla_config::BrokerConfig::load(None, &settings).unwrap().0.into();
    let mut cluster = Cluster::with(ottla_metadata::ControllerConfig {
        broker,
        ..ottla_fixtures::controller::config()
    });
    cluster.start_broker(1, ottla_fixtures::controller::incarnation(1));
    for (name, code) in [("t", 0), (METADATA, 40), ("__consumer_offsets", 40)] {
        let tiered = CreatableTopicConfig {
            name: ENABLE.into(),
            value: Some("true".into()),
            ..Default::default()
        };
        let topic = CreatableTopic {
            name: name.into(),
            num_partitions: 1,
            replication_factor: 1,
            configs: vec![tiered],
            ..Default::default()
        };
        let create =
            m::CreateTopicsRequest { topics: vec![topic], timeout_ms: 1, ..Default::default() };
        let response: m::CreateTopicsResponse = cluster.request(create);
        assert_eq!(response.topics[0].error_code, code, "{name}");
    }
    cluster.create(METADATA, &[&[1]]);
    for (kind, name, key, value, code) in [
        (TOPIC, METADATA, ENABLE, "true", 40),
        (TOPIC, METADATA, ENABLE, "false", 0),
        (TOPIC, "t", ENABLE, "false", 40),
        (TOPIC, "t", "cleanup.policy", "compact", 40),
        (BROKER, "", "log.cleanup.policy", "compact", 40),
        (BROKER, "1", "log.cleanup.policy", "delete,compact", 40),
        (BROKER, "", "log.local.retention.ms", "-1", 42),
        (TOPIC, "t", "cleanup.policy", "delete", 0),
        (BROKER, "", "log.cleanup.policy", "compact", 0),
    ] {
        let response: m::IncrementalAlterConfigsResponse =
            cluster.request(request(vec![resource(kind, name, &[(key, SET, Some(value))])]));
        let result = &response.responses[0];
        assert_eq!(result.error_code, code, "{name} {key}={value}: {:?}", result.error_message);
    }
}

#[test]
fn appending_beyond_the_size_limit_of_a_value_is_rejected() {
    let mut cluster = Cluster::brokers(&[1]);
    cluster.create("t", &[&[1]]);
    for (broker, code) in [(1, 0), (2, 40)] {
        let list = (0..3000).map(|index| format!("{index}:{broker}")).collect::<Vec<_>>().join(",");
        let change = ("leader.replication.throttled.replicas", APPEND, Some(list.as_str()));
        let response: m::IncrementalAlterConfigsResponse =
            cluster.request(request(vec![resource(TOPIC, "t", &[change])]));
        assert_eq!(response.responses[0].error_code, code);
    }
}

#[test]
fn a_standby_controller_can_have_dynamic_configs() {
    let mut cluster = Cluster::new();
    cluster.run(m::ControllerRegistrationRequest { controller_id: 70, ..Default::default() });
    let change = ("unclean.leader.election.enable", SET, Some("true"));
    assert_eq!(cluster.records(request(vec![resource(BROKER, "70", &[change])])).len(), 1);
}
