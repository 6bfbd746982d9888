//! Every setting that may change while a node runs: that it takes effect, or why it has none.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_broker::Partition;
use ottla_config::{Kind, Support, TopicSettings, UpdateMode};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages as m;
use ottla_protocol::messages::create_topics_request::CreatableTopic;
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use ottla_storage::{BatchRules, LogSettings};
use ottla_test_node::node::{DIR, Node, formatted, formatted_with};

pub(crate) const TOPIC: i8 = 2;
pub(crate) const BROKER: i8 = 4;

/// A partition's settings.
struct Running {
    topic: Arc<TopicSettings>,
    log: LogSettings,
}

impl Running {
    fn rules(&self) -> BatchRules<'_> {
        BatchRules::new(&self.topic, 13)
    }
}

/// A setting of a topic, the broker's setting that supplies its default, a value, and what the
/// partition then runs by.
struct OfTopic(&'static str, &'static str, &'static str, fn(&Running) -> String, &'static str);

/// The topic settings of Kafka 4.4. A new setting needs no row here.
const OF_TOPICS: &[OfTopic] = &[
    OfTopic(
        "cleanup.policy",
        "log.cleanup.policy",
        "compact",
        |r| {
            format!(
                "{} {} {}",
                r.log.topic.cleanup_policy.delete,
                r.log.topic.cleanup_policy.compact,
                r.topic.cleanup_policy.compact
            )
        },
        "false true true",
    ),
    OfTopic(
        "compression.type",
        "compression.type",
        "zstd",
        |r| format!("{:?}", r.rules().compression),
        "Some(Zstd)",
    ),
    OfTopic(
        "compression.gzip.level",
        "compression.gzip.level",
        "7",
        |r| r.topic.compression_gzip_level.to_string(),
        "7",
    ),
    OfTopic(
        "compression.zstd.level",
        "compression.zstd.level",
        "9",
        |r| r.topic.compression_zstd_level.to_string(),
        "9",
    ),
    OfTopic(
        "delete.retention.ms",
        "log.cleaner.delete.retention.ms",
        "11",
        |r| r.topic.delete_retention_ms.to_string(),
        "11",
    ),
    OfTopic(
        "file.delete.delay.ms",
        "log.segment.delete.delay.ms",
        "12",
        |r| r.log.topic.file_delete_delay_ms.to_string(),
        "12",
    ),
    OfTopic(
        "flush.messages",
        "log.flush.interval.messages",
        "13",
        |r| r.log.topic.flush_messages.to_string(),
        "13",
    ),
    OfTopic("flush.ms", "log.flush.interval.ms", "14", |r| r.log.topic.flush_ms.to_string(), "14"),
    OfTopic(
        "index.interval.bytes",
        "log.index.interval.bytes",
        "15",
        |r| r.log.topic.index_interval_bytes.to_string(),
        "15",
    ),
    OfTopic(
        "max.compaction.lag.ms",
        "log.cleaner.max.compaction.lag.ms",
        "16000",
        |r| r.topic.max_compaction_lag_ms.to_string(),
        "16000",
    ),
    OfTopic(
        "min.compaction.lag.ms",
        "log.cleaner.min.compaction.lag.ms",
        "17",
        |r| r.topic.min_compaction_lag_ms.to_string(),
        "17",
    ),
    OfTopic(
        "max.decompressed.message.bytes",
        "max.decompressed.message.bytes",
        "18000",
        |r| r.rules().inflated_bytes_max.to_string(),
        "18000",
    ),
    OfTopic(
        "max.message.bytes",
        "message.max.bytes",
        "19000",
        |r| format!("{} {}", r.topic.max_message_bytes, r.log.topic.max_message_bytes),
        "19000 19000",
    ),
    OfTopic(
        "message.timestamp.after.max.ms",
        "log.message.timestamp.after.max.ms",
        "20",
        |r| r.topic.message_timestamp_after_max_ms.to_string(),
        "20",
    ),
    OfTopic(
        "message.timestamp.before.max.ms",
        "log.message.timestamp.before.max.ms",
        "21",
        |r| r.topic.message_timestamp_before_max_ms.to_string(),
        "21",
    ),
    OfTopic(
        "message.timestamp.type",
        "log.message.timestamp.type",
        "LogAppendTime",
        |r| format!("{:?}", r.rules().timestamp_type()),
        "LogAppendTime",
    ),
    OfTopic(
        "min.cleanable.dirty.ratio",
        "log.cleaner.min.cleanable.ratio",
        "0.25",
        |r| r.topic.min_cleanable_dirty_ratio.to_string(),
        "0.25",
    ),
    OfTopic(
        "min.insync.replicas",
        "min.insync.replicas",
        "2",
        |r| r.topic.min_insync_replicas.to_string(),
        "2",
    ),
    OfTopic(
        "preallocate",
        "log.preallocate",
        "true",
        |r| r.log.topic.preallocate.to_string(),
        "true",
    ),
    OfTopic(
        "retention.bytes",
        "log.retention.bytes",
        "24",
        |r| r.log.topic.retention_bytes.to_string(),
        "24",
    ),
    OfTopic(
        "retention.ms",
        "log.retention.ms",
        "25",
        |r| r.log.topic.retention_ms.to_string(),
        "25",
    ),
    OfTopic(
        "segment.bytes",
        "log.segment.bytes",
        "2097152",
        |r| r.log.topic.segment_bytes.to_string(),
        "2097152",
    ),
    OfTopic(
        "segment.index.bytes",
        "log.index.size.max.bytes",
        "27000",
        |r| r.log.topic.segment_index_bytes.to_string(),
        "27000",
    ),
    OfTopic(
        "segment.jitter.ms",
        "log.roll.jitter.ms",
        "1",
        |r| format!("{} {}", r.topic.segment_jitter_ms, r.log.roll_jitter_ms),
        "1 0",
    ),
    OfTopic("segment.ms", "log.roll.ms", "29", |r| r.log.roll_ms.to_string(), "29"),
    // The controller reads it in the metadata when it elects.
    OfTopic(
        "unclean.leader.election.enable",
        "unclean.leader.election.enable",
        "true",
        |r| r.topic.unclean_leader_election_enable.to_string(),
        "true",
    ),
];

/// Settings of a broker that its partitions run by and that no topic has.
const OF_ALL_TOPICS: &[OfTopic] = &[
    OfTopic("", "producer.id.expiration.ms", "31", |r| r.log.producer_expiry_ms.to_string(), "31"),
    OfTopic(
        "",
        "transaction.partition.verification.enable",
        "false",
        |r| r.log.verify_transactions.to_string(),
        "false",
    ),
];

/// Settings that are read in the node's configuration whenever they are used: with a value, and by
/// whom.
const OF_NODE: &[(&str, &str, &str)] = &[
    ("log.cleaner.backoff.ms", "41", "the cleaner, when nothing is to be done"),
    ("log.cleaner.dedupe.buffer.size", "4194304", "the cleaner, for each log"),
    ("log.cleaner.io.buffer.load.factor", "0.5", "the cleaner, for each log"),
    ("log.cleaner.io.max.bytes.per.second", "1000000", "the cleaner, at each step"),
    ("log.cleaner.threads", "2", "the cleaner, at each step"),
    ("background.threads", "12", "the server's job queues, for each background job"),
    ("num.recovery.threads.per.data.dir", "4", "the next start"),
    ("num.replica.fetchers", "2", "the replica manager, at each change"),
    ("ottla.log.background.flush.ms", "45", "the flusher, once a second"),
    ("ottla.log.scrub.bytes.per.second", "1000", "the scrubber, at each step"),
    ("ottla.log.scrub.interval.ms", "1000", "the scrubber, between passes"),
    ("ottla.log.verify.reads", "false", "each read of old batches"),
];

/// Settings of the active controller, which `metadata/tests/metadata/healing.rs` changes while it runs.
const OF_SELF_HEALING: &[&str] = &[
    "ottla.self.healing.enable",
    "ottla.self.healing.delay.ms",
    "ottla.self.healing.dead.brokers.max",
    "ottla.self.healing.bytes.per.second",
    "ottla.self.healing.moves.max",
    "ottla.self.healing.state",
];

/// Settings of the active controller, which `metadata/tests/metadata/topic_limits.rs` changes while it runs.
const OF_TOPIC_LIMITS: [&str; 2] = ottla_config::topic_limits::KEYS;

/// Settings of the listeners.
const OF_CONNECTIONS: &[(&str, &str)] = &[
    ("max.connections", "51"),
    ("max.connections.per.ip", "52"),
    ("max.connections.per.ip.overrides", "127.0.0.1:53"),
    ("max.connection.creation.rate", "54"),
];

/// Settings with a test of their own.
const TESTED_ALONE: &[&str] = &[
    "cordoned.log.dirs",
    "ottla.log.level",
    "ottla.min.insync.replicas.pending",
    "ottla.recovery.history",
    "ottla.remote.storage.id",
    "ottla.remote.storage.kept.until",
    "ottla.remote.storage.retention.confirmed.at",
    "ottla.schema.registry.topics.in.use",
    "ottla.remote.storage.tombstones",
];

/// Settings of topics that leaders and followers look up; `cluster.rs` tests them.
const OF_REPLICATION: &[&str] =
    &["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];

/// Settings that are refused when they would change anything.
const REFUSED: &[&str] = &["config.providers", "listeners", "listener.security.protocol.map"];

/// Settings of groups, which their coordinators look up.
const OF_OTHER_GROUPS: &[&str] = &[
    "group.consumer.assignment.interval.ms",
    "group.share.assignment.interval.ms",
    "group.streams.assignment.interval.ms",
    "ottla.group.share.retry.backoff.ms",
];

/// Settings of dead-letter topics; `share.rs` tests them.
const OF_DEAD_LETTERS: &[&str] = &[
    "errors.deadletterqueue.auto.create.topics.enable",
    "errors.deadletterqueue.topic.name.prefix",
    "ottla.group.share.dead.letters.fallback.enable",
];

/// Keys and certificates, which `integration-tests/suites/security/test_tls.py` replaces while
/// clients work.
const OF_KEYS: &[&str] = &[
    "ssl.cipher.suites",
    "ssl.client.auth",
    "ssl.enabled.protocols",
    "ssl.endpoint.identification.algorithm",
    "ssl.key.password",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.type",
];

/// SASL settings, which listeners read only from the configuration file (docs/reference/kafka-differences.md).
const OF_LOG_IN: &[&str] = &[
    "sasl.enabled.mechanisms",
    "sasl.jaas.config",
    "sasl.kerberos.principal.to.local.rules",
    "sasl.kerberos.service.name",
    "sasl.login.refresh.window.factor",
    "sasl.mechanism.inter.broker.protocol",
];

/// Settings that apply only with tiered storage, which the nodes of this file lack.
const OF_TIERED_STORAGE: &[&str] = &[
    "follower.fetch.last.tiered.offset.enable",
    "log.local.retention.bytes",
    "log.local.retention.ms",
    "log.remote.copy.lag.bytes",
    "log.remote.copy.lag.ms",
    "remote.fetch.max.wait.ms",
    "remote.list.offsets.request.timeout.ms",
    "remote.log.index.file.cache.total.size.bytes",
    "remote.log.manager.copier.thread.pool.size",
    "remote.log.manager.copy.max.bytes.per.second",
    "remote.log.manager.expiration.thread.pool.size",
    "remote.log.manager.fetch.max.bytes.per.second",
    "remote.log.reader.threads",
];

/// The settings behind `TopicSettings::tiering`, which `ottla-config` tests.
const OF_TIERED_TOPICS: &[&str] = &[
    "local.retention.bytes",
    "local.retention.ms",
    "remote.copy.lag.bytes",
    "remote.copy.lag.ms",
    "remote.log.copy.disable",
    "remote.log.delete.on.disable",
    "remote.storage.enable",
];

/// Starts a node with the topic `t`.
pub(crate) fn node() -> Node {
    let node = Node::start(&formatted()).unwrap();
    create(&node, "t");
    node
}

fn create(node: &Node, name: &str) -> ErrorCode {
    let topic = CreatableTopic {
        name: name.into(),
        num_partitions: 4,
        replication_factor: 1,
        ..Default::default()
    };
    let request = m::CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    code(node.connect().call(node, 7, &request).topics[0].error_code)
}

fn code(code: i16) -> ErrorCode {
    ErrorCode::from_code(code).unwrap()
}

/// Sets a setting, or removes it. Of a broker it is the default of all if `resource` is empty.
fn alter(
    node: &Node,
    (kind, resource): (i8, &str),
    (key, value): (&str, Option<&str>),
) -> (ErrorCode, String) {
    let config = AlterableConfig {
        name: key.into(),
        config_operation: i8::from(value.is_none()),
        value: value.map(Into::into),
        ..Default::default()
    };
    let resource = AlterConfigsResource {
        resource_type: kind,
        resource_name: resource.into(),
        configs: vec![config],
        ..Default::default()
    };
    let request =
        m::IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    let answer = node.connect().call(node, 1, &request).responses.remove(0);
    (code(answer.error_code), answer.error_message.unwrap_or_default().to_string())
}

pub(crate) fn set(node: &Node, resource: (i8, &str), setting: (&str, Option<&str>)) {
    let (error, message) = alter(node, resource, setting);
    assert_eq!(error, ErrorCode::None, "{setting:?}: {message}");
}

pub(crate) fn partition(node: &Node) -> Arc<Partition> {
    let id = node.broker.image().topic("t").unwrap().id;
    node.broker.partitions.get(id, 0).unwrap()
}

fn running(node: &Node) -> Running {
    let partition = partition(node);
    Running { topic: Arc::clone(&partition.topic_settings()), log: partition.log_settings() }
}

fn names(of: &[OfTopic]) -> impl Iterator<Item = &'static str> {
    of.iter().map(|row| row.1)
}

/// Whether this is a topic setting that Kafka 4.4 lacks, or its default. `topic_settings.rs` tests those.
fn is_later_topic_setting(name: &str) -> bool {
    let kafka = include_str!("../../../config/testdata/topic-configs.json");
    Kind::Topic
        .keys()
        .filter(|row| row.name == name || row.synonyms.contains(&name))
        .filter(|row| row.name.starts_with("ottla.") || row.doc.contains(". Since Kafka "))
        .any(|row| !kafka.contains(&format!("\"{}\":", row.name)))
}

#[test]
fn the_jitter_of_a_log_stays_below_its_roll_interval() {
    let node = node();
    set(&node, (TOPIC, "t"), ("segment.ms", Some("50")));
    set(&node, (TOPIC, "t"), ("segment.jitter.ms", Some("100")));
    assert_eq!(LogSettings::new(running(&node).topic, &node.broker.config(), 57).roll_jitter_ms, 7);
}

#[test]
fn the_tables_have_every_setting_that_may_change_and_has_a_reader() {
    let changes = |row: &&ottla_config::KeyDef| row.update != UpdateMode::ReadOnly;
    let is_read = |row: &&ottla_config::KeyDef| {
        row.support == Support::Read && !is_later_topic_setting(row.name)
    };
    let want: BTreeSet<&str> =
        Kind::Broker.keys().filter(changes).filter(is_read).map(|row| row.name).collect();
    let rows = names(OF_TOPICS)
        .chain(names(OF_ALL_TOPICS))
        .chain(OF_NODE.iter().map(|row| row.0))
        .chain(OF_CONNECTIONS.iter().map(|row| row.0))
        .chain(OF_SELF_HEALING.iter().copied())
        .chain(OF_TOPIC_LIMITS)
        .chain(OF_TIERED_STORAGE.iter().copied())
        .chain(
            [TESTED_ALONE, REFUSED, OF_OTHER_GROUPS, OF_DEAD_LETTERS, OF_KEYS, OF_LOG_IN].concat(),
        );
    assert_eq!(rows.collect::<BTreeSet<_>>(), want);
    let want: BTreeSet<&str> = Kind::Topic
        .keys()
        .filter(is_read)
        .filter(|row| !row.internal)
        .map(|row| row.name)
        .collect();
    let rows = OF_TOPICS.iter().map(|row| row.0).chain(OF_REPLICATION.iter().copied());
    let rows = rows.chain(["errors.deadletterqueue.group.enable"]);
    let rows = rows.chain(OF_TIERED_TOPICS.iter().copied());
    assert_eq!(rows.collect::<BTreeSet<_>>(), want);
}

#[test]
fn a_partition_runs_by_what_its_topic_is_set_to_and_by_the_default_again_afterwards() {
    let node = node();
    for OfTopic(key, _, value, read, want) in OF_TOPICS {
        let before = read(&running(&node));
        assert_ne!(before, *want, "{key} has the value before it is set");
        set(&node, (TOPIC, "t"), (key, Some(value)));
        assert_eq!(read(&running(&node)), *want, "{key}");
        set(&node, (TOPIC, "t"), (key, None));
        assert_eq!(read(&running(&node)), before, "{key} is removed");
    }
}

#[test]
fn a_partition_runs_by_the_default_of_all_brokers_and_by_that_of_its_own_before_it() {
    let node = node();
    for OfTopic(_, key, value, read, want) in OF_TOPICS.iter().chain(OF_ALL_TOPICS) {
        let before = read(&running(&node));
        assert_ne!(before, *want, "{key} has the value before it is set");
        // With ELR, min.insync.replicas belongs to topics and the cluster.
        let resources: &[&str] = if *key == "min.insync.replicas" { &[""] } else { &["", "1"] };
        for resource in resources {
            // The cluster always has a default of this one.
            let old = (*key == "min.insync.replicas").then_some("1");
            set(&node, (BROKER, resource), (key, Some(value)));
            assert_eq!(read(&running(&node)), *want, "{key} of broker {resource:?}");
            set(&node, (BROKER, resource), (key, old));
            assert_eq!(read(&running(&node)), before, "{key} of broker {resource:?} is removed");
        }
    }
}

#[test]
fn the_parts_of_a_node_find_the_new_value_when_they_look() {
    let node = node();
    for (key, value, reader) in OF_NODE {
        let current = || node.broker.config().value(key).unwrap().text();
        let before = current();
        set(&node, (BROKER, ""), (key, Some(value)));
        let parsed = |text: &str| Kind::Broker.find(key).unwrap().parse(text).unwrap().text();
        assert_eq!(current(), parsed(value), "{key}, which {reader} reads");
        set(&node, (BROKER, ""), (key, None));
        assert_eq!(current(), before, "{key} is removed");
    }
}

#[test]
fn the_listeners_are_told_how_many_connections_they_may_take() {
    let node = node();
    for (key, value) in OF_CONNECTIONS {
        let told = || node.world.limits().unwrap().value(key).unwrap().text();
        let before = told();
        set(&node, (BROKER, ""), (key, Some(value)));
        assert_eq!(told().as_deref(), Some(*value), "{key}");
        set(&node, (BROKER, ""), (key, None));
        assert_eq!(told(), before, "{key} is removed");
    }
}

#[test]
fn listeners_that_would_have_to_be_opened_are_refused() {
    let node = node();
    let before = node.broker.config().text("listeners").map(str::to_owned);
    for (key, value) in [
        ("listeners", "PLAINTEXT://:9192,CONTROLLER://:9093"),
        ("listener.security.protocol.map", "PLAINTEXT:SSL,CONTROLLER:PLAINTEXT"),
    ] {
        assert!(REFUSED.contains(&key));
        let (error, message) = alter(&node, (BROKER, "1"), (key, Some(value)));
        assert_eq!(error, ErrorCode::InvalidRequest, "{key}: {message}");
    }
    assert_eq!(node.broker.config().text("listeners").map(str::to_owned), before);
}

#[test]
fn a_sasl_setting_that_the_listener_would_ignore_is_rejected_and_can_be_deleted() {
    let protocols =
        ("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT");
    let node = Node::start_with(&formatted(), &[protocols]).unwrap();
    let module = "org.apache.kafka.common.security.plain.PlainLoginModule required user_a=\"b\";";
    let jaas = "listener.name.plaintext.plain.sasl.jaas.config";
    for (broker, key, value) in
        [("1", jaas, module), ("", jaas, module), ("1", OF_LOG_IN[0], "PLAIN")]
    {
        let (error, message) = alter(&node, (BROKER, broker), (key, Some(value)));
        assert_eq!(error, ErrorCode::InvalidRequest, "{key}: {message}");
        assert!(message.contains("only from the configuration file"), "{message}");
        set(&node, (BROKER, broker), (key, None));
    }
    set(&node, (BROKER, "1"), ("listener.name.other.plain.sasl.jaas.config", Some(module)));
}

#[test]
fn the_process_log_gets_its_new_level() {
    let node = node();
    assert_eq!(node.world.log_levels(), [""; 0]);
    set(&node, (BROKER, ""), ("ottla.log.level", Some("warn,ottla_net=debug")));
    assert_eq!(node.world.log_levels(), ["warn,ottla_net=debug"]);
    set(&node, (BROKER, ""), ("ottla.log.level", None));
    assert_eq!(node.world.log_levels(), ["warn,ottla_net=debug", "info"]);
}

#[test]
fn a_cordoned_directory_gets_no_new_replicas() {
    const OTHER: &str = "/other";
    let disk = formatted_with(&[DIR, OTHER]);
    let both = format!("{DIR},{OTHER}");
    let settings = [("log.dirs", both.as_str())];
    let node = Node::start_with(&disk, &settings).unwrap();
    let homes = |name: &str| -> BTreeSet<String> {
        let id = node.broker.image().topic(name).unwrap().id;
        let home = |index| {
            let partition = node.broker.partitions.get(id, index).unwrap();
            partition.directory().path.to_string_lossy().into_owned()
        };
        (0..4).map(home).collect()
    };
    let cordoned = || -> Vec<bool> {
        let answer = node.connect().call(&node, 5, &m::DescribeLogDirsRequest::default());
        answer.results.iter().map(|dir| dir.is_cordoned).collect()
    };
    assert_eq!(create(&node, "both"), ErrorCode::None);
    assert_eq!(homes("both"), [DIR, OTHER].map(String::from).into());

    set(&node, (BROKER, "1"), ("cordoned.log.dirs", Some(OTHER)));
    assert_eq!(cordoned(), [false, true]);
    assert_eq!(create(&node, "one"), ErrorCode::None);
    assert_eq!(homes("one"), [DIR.to_owned()].into());
    let moved = |path: &str| {
        use m::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
        let topic = AlterReplicaLogDirTopic {
            name: "one".into(),
            partitions: vec![0],
            ..Default::default()
        };
        let dir =
            AlterReplicaLogDir { path: path.into(), topics: vec![topic], ..Default::default() };
        let request = m::AlterReplicaLogDirsRequest { dirs: vec![dir], ..Default::default() };
        code(node.connect().call(&node, 2, &request).results[0].partitions[0].error_code)
    };
    assert_eq!(moved(OTHER), ErrorCode::InvalidReplicaAssignment);

    set(&node, (BROKER, "1"), ("cordoned.log.dirs", Some("*")));
    assert_eq!(cordoned(), [true, true]);
    assert_eq!(create(&node, "none"), ErrorCode::InvalidReplicationFactor);

    set(&node, (BROKER, "1"), ("cordoned.log.dirs", None));
    assert_eq!(cordoned(), [false, false]);
    assert_eq!(create(&node, "again"), ErrorCode::None);
    assert!(homes("again").contains(OTHER));
}
