//! A node's configuration, as an operator meets it: files in, listeners and sentences out.

use proptest::prelude::*;

use ottla_config::{BrokerConfig, SecurityProtocol, Settings, Source, keys, refuse_unsafe};

const BASE: &str = "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=C\n\
    controller.quorum.bootstrap.servers=h:2\nlisteners=PLAINTEXT://h:1,C://h:2\n";

fn load(lines: &str) -> Result<BrokerConfig, String> {
    BrokerConfig::load(Some(&format!("{BASE}{lines}")), &[])
        .map(|(config, _)| config)
        .map_err(|e| e.to_string())
}

fn settings(pairs: &[(&str, &str)]) -> Settings {
    pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect()
}

#[test]
fn without_a_file_a_node_is_a_cluster_of_one_on_localhost() {
    let (config, warnings) = BrokerConfig::load(None, &[]).unwrap();
    assert_eq!(warnings, []);
    assert!(config.is_broker() && config.is_controller());
    assert_eq!(config.node_id(), 1);
    let listeners = |all: &[ottla_config::Listener]| {
        all.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
    };
    assert_eq!(listeners(config.broker_listeners()), "PLAINTEXT://:9092");
    assert_eq!(listeners(config.controller_listeners()), "CONTROLLER://:9093");
    assert_eq!(listeners(config.advertised_listeners()), "PLAINTEXT://localhost:9092");
    assert_eq!(listeners(config.advertised_controller_listeners()), "CONTROLLER://localhost:9093");
    assert_eq!(config.inter_broker_listener(), "PLAINTEXT");
    assert_eq!(config.bootstrap_servers().len(), 1);
    assert_eq!(config.get(keys::OFFSETS_TOPIC_REPLICATION_FACTOR), 1);
    assert_eq!(config.get(keys::TRANSACTION_STATE_LOG_MIN_ISR), 1);
    assert_eq!(config.log_retention_ms(), 604_800_000);
    assert_eq!(refuse_unsafe(&config), Ok(()));
}

#[test]
fn the_command_line_wins_over_the_file_and_unknown_keys_warn() {
    let file = format!("{BASE}num.partitions=3\nnum.partition=9\n");
    let (config, warnings) =
        BrokerConfig::load(Some(&file), &[("num.partitions", "5"), ("super.users", "User:a")])
            .unwrap();
    assert_eq!(config.get(keys::NUM_PARTITIONS), 5);
    assert_eq!(config.text("super.users"), Some("User:a"));
    let warnings: Vec<String> = warnings.iter().map(ToString::to_string).collect();
    assert_eq!(
        warnings,
        ["num.partition is not a broker configuration key; ignored. Did you mean num.partitions?"]
    );
}

#[test]
fn the_node_id_has_two_spellings() {
    let lines = "process.roles=broker\nbroker.id=7\ncontroller.listener.names=C\n\
        controller.quorum.bootstrap.servers=h:2";
    let (config, _) = BrokerConfig::load(Some(lines), &[]).unwrap();
    assert_eq!(config.node_id(), 7);
}

#[test]
fn a_node_that_cannot_run_says_why_in_one_sentence() {
    for (lines, want) in [
        ("node.id=-1", "node.id=-1: must be at least 0"),
        ("broker.id=2", "node.id=1 and broker.id=2 differ; keep only node.id"),
        ("process.roles=", "process.roles is empty: set broker, controller or both"),
        ("process.roles=zoo", "process.roles=zoo: expected a list of broker, controller"),
        ("controller.quorum.bootstrap.servers=", "neither controller.quorum.bootstrap.servers nor"),
        ("controller.quorum.voters=1:h:1", "controller.quorum.voters=1:h:1: expected id@host:port"),
        ("controller.quorum.voters=2@h:1", "node.id=1 has the controller role but is not in"),
        ("node.id=one", "node.id=one: expected an integer of 32 bits"),
        ("log.dirs=a,,b", "log.dirs=a,,b: the list has an empty item"),
        ("log.dirs=", "log.dirs has an empty entry"),
        (
            "cordoned.log.dirs=*,/tmp/kafka-logs",
            "cordoned.log.dirs contains both * and directories",
        ),
        (
            "connections.max.idle.ms=0",
            "connections.max.idle.ms=0 must be greater than connection.failed",
        ),
        (
            "ottla.admin.host.names=a,https://b",
            "ottla.admin.host.names contains https://b: expected host or",
        ),
        (
            "ottla.admin.token.principal=admin",
            "ottla.admin.token.principal=admin: expected TYPE:NAME",
        ),
        ("ottla.admin.listener=9644", "ottla.admin.listener=9644: expected host:port"),
        ("ottla.admin.listener=:9644", "ottla.admin.listener=:9644: expected host:port"),
        ("ottla.admin.listener=http://h:1", "ottla.admin.listener=http://h:1: expected host:port"),
        ("cordoned.log.dirs=z", "cordoned.log.dirs contains z, which is not in log.dirs"),
        ("log.retention.ms=0", "log.retention.ms (or minutes, or hours) is 0"),
        (
            "log.cleaner.threads=200",
            "log.cleaner.dedupe.buffer.size=134217728: must be more than 1 MiB",
        ),
        (
            "queued.max.request.bytes=5",
            "queued.max.request.bytes=5 is less than socket.request.max.bytes",
        ),
        ("max.connections.per.ip=0", "max.connections.per.ip=0 rejects all connections"),
        (
            "max.connections.per.ip.overrides=h",
            "max.connections.per.ip.overrides contains h: expected host:count",
        ),
        ("replica.fetch.wait.max.ms=40000", "replica.fetch.wait.max.ms=40000 is greater than"),
        ("broker.session.timeout.ms=0", "broker.session.timeout.ms: must be at least 1"),
        (
            "group.consumer.session.timeout.ms=1",
            "group.consumer.session.timeout.ms=1 is not between",
        ),
        (
            "group.share.max.size=1000\ngroup.share.max.share.sessions=9",
            "group.share.max.share.sess",
        ),
        (
            "offsets.topic.compression.codec=5",
            "offsets.topic.compression.codec=5: expected 0 (none), 1 (gzip), 2",
        ),
        ("log.segment.bytes=\\u12", "line 6: expected four hexadecimal digits"),
    ] {
        let got = load(lines).err().unwrap_or_else(|| panic!("{lines} starts"));
        assert!(got.starts_with(want), "{lines}: {got}");
    }
    let zookeeper = BrokerConfig::load(Some("zookeeper.connect=h:1"), &[]).unwrap_err().to_string();
    assert!(zookeeper.contains("migrated to KRaft"), "{zookeeper}");
}

#[test]
fn listeners_that_contradict_each_other_are_refused() {
    for (lines, want) in [
        ("listeners=PLAINTEXT://h:1,C://h:1", "listeners contains port 1 twice"),
        (
            "listeners=PLAINTEXT://h:1,PLAINTEXT://h:3,C://h:2",
            "listeners contains the name PLAINTEXT twice",
        ),
        (
            "listeners=PLAINTEXT://h,C://h:2",
            "listeners contains PLAINTEXT://h: expected NAME://host:port",
        ),
        (
            "listeners=X://h:1,C://h:2",
            "listeners contains X, which has no protocol in listener.security.protocol.map",
        ),
        ("listeners=PLAINTEXT://h:1", "listeners contains none of controller.listener.names (C)"),
        ("listeners=C://h:1", "listeners contains only controller listeners"),
        ("process.roles=broker", "listeners contains the controller listener C://h:2, but"),
        (
            "process.roles=controller",
            "listeners contains PLAINTEXT://h:1, which is not in controller.listener.names",
        ),
        ("controller.listener.names=", "controller.listener.names is not set"),
        ("listeners=PLAINTEXT://0.0.0.0:1,C://h:2", "the broker would advertise"),
        (
            "advertised.listeners=SSL://h:1",
            "advertised.listeners contains SSL, which is not in listeners",
        ),
        (
            "inter.broker.listener.name=C",
            "inter.broker.listener.name is C, which is also in controller.listener",
        ),
        ("inter.broker.listener.name=SSL", "inter.broker.listener.name is SSL, which is not an"),
        (
            "inter.broker.listener.name=PLAINTEXT\nsecurity.inter.broker.protocol=PLAINTEXT",
            "inter.broker.listener.name=PLAINTEXT and security.inter.broker.protocol=PLAINTEXT \
             are mutually exclusive",
        ),
        (
            "listener.security.protocol.map=C:PLAINTEXT,,PLAINTEXT:PLAINTEXT",
            "listener.security.protocol.map contains : expected NAME:PROTOCOL",
        ),
        (
            "listener.security.protocol.map=C=X",
            "listener.security.protocol.map contains C=X: expected NAME:PROTOCOL",
        ),
        (
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT",
            "listeners contains C, which has no protocol in listener.security.protocol.map",
        ),
    ] {
        let got = load(lines).err().unwrap_or_else(|| panic!("{lines} starts"));
        assert!(got.starts_with(want), "{lines}: {got}");
    }
}

#[test]
fn listeners_that_kafka_accepts_are_accepted() {
    for lines in [
        "listeners=PLAINTEXT://:0,C://:0",
        "listeners=PLAINTEXT://127.0.0.1:1,PLAINTEXT://[::1]:1,C://h:2",
        "listeners=plaintext://h:1,c://h:2",
        "listeners=PLAINTEXT://0.0.0.0:1,C://0.0.0.0:2\nadvertised.listeners=PLAINTEXT://h:1",
        "listeners=PLAINTEXT://h:1,C://h:2,PLAINTEXT://h:1",
        "listener.security.protocol.map=C:PLAINTEXT,PLAINTEXT:PLAINTEXT,C:PLAINTEXT",
        "listener.security.protocol.map=C:PLAINTEXT,PLAINTEXT:PLAINTEXT,",
        "process.roles=broker,controller,broker",
        "log.dirs=/a,/a",
        "controller.quorum.voters=1@h:3,1@h:2",
        "log.cleanup.policy=delete,delete",
        "max.connections.per.ip.overrides=127.0.0.1:5,",
        "connections.max.idle.ms=-1",
        "listener.security.protocol.map=C:PLAINTEXT,IN:PLAINTEXT,OUT:SSL\n\
         listeners=IN://h:1,OUT://h:3,C://h:2\ninter.broker.listener.name=IN",
    ] {
        assert_eq!(load(lines).err(), None, "{lines}");
    }
    let config = load("").unwrap();
    assert_eq!(config.protocol("c"), Some(SecurityProtocol::Plaintext));
    assert_eq!(config.advertised_listeners(), config.broker_listeners());
}

#[test]
fn dynamic_settings_win_one_broker_over_all_over_the_file() {
    let config = load("log.retention.ms=1\nlog.segment.bytes=2000000").unwrap();
    let (config, warnings) = config.with_dynamic(
        settings(&[("log.retention.ms", "2"), ("log.segment.bytes", "3000000")]),
        settings(&[("log.retention.ms", "3"), ("plugin.key", "x")]),
    );
    assert_eq!(warnings, []);
    assert_eq!(config.log_retention_ms(), 3);
    assert_eq!(config.get(keys::LOG_SEGMENT_BYTES), 3_000_000);
    assert_eq!(config.layer(Source::DynamicBroker).map(Settings::len), Some(2));
    let (config, _) = config.with_dynamic(Settings::new(), Settings::new());
    assert_eq!((config.log_retention_ms(), config.get(keys::LOG_SEGMENT_BYTES)), (1, 2_000_000));
}

#[test]
fn a_dynamic_setting_that_cannot_be_used_is_left_out_with_a_warning() {
    for (cluster, own) in [
        (&[("log.segment.bytes", "x")][..], &[][..]),
        (&[], &[("node.id", "5")]),
        (&[("ssl.keystore.type", "PEM")], &[]),
        (&[], &[("listeners", "PLAINTEXT://h:1,PLAINTEXT://h:3,C://h:2")]),
    ] {
        let config = load("").unwrap();
        let (after, warnings) = config.with_dynamic(settings(cluster), settings(own));
        assert_eq!(warnings.len(), 1, "{cluster:?} {own:?}");
        assert_eq!(after.get(keys::LOG_SEGMENT_BYTES), 1 << 30);
        assert_eq!(after.node_id(), 1);
        assert_eq!(after.broker_listeners(), config.broker_listeners());
    }
}

/// A cluster's default that nobody can read deletes nothing that the readable one kept, however short
/// the retention of the file is.
#[test]
fn an_unreadable_dynamic_setting_never_deletes() {
    let file = "log.retention.ms=5\nlog.retention.bytes=5\nlog.cleanup.policy=delete";
    for (name, text) in [
        ("log.retention.ms", "1h"),
        ("log.retention.ms", "0"),
        ("log.retention.bytes", "1G"),
        ("log.cleanup.policy", "Compact"),
        ("log.cleaner.min.compaction.lag.ms", "-7"),
        ("log.cleaner.max.compaction.lag.ms", "x"),
        ("log.cleaner.delete.retention.ms", "x"),
        ("log.cleaner.min.cleanable.ratio", "7"),
        ("log.roll.ms", "x"),
        ("unclean.leader.election.enable", "yes"),
    ] {
        let keeps = ottla_config::Kind::Broker.find(name).unwrap().keeps.unwrap();
        for all in [true, false] {
            let (one, other) = (settings(&[(name, text)]), Settings::new());
            let (cluster, own) = if all { (one, other) } else { (other, one) };
            let (config, warnings) = load(file).unwrap().with_dynamic(cluster, own);
            assert_eq!(config.value(name).unwrap().text().as_deref(), Some(keeps), "{name}");
            let said: Vec<_> = warnings.iter().map(ToString::to_string).collect();
            assert!(said.len() == 1 && said[0].contains("causes no deletion"), "{said:?}");
        }
    }
}

#[test]
fn a_key_for_one_listener_wins_over_the_general_one() {
    let config =
        load("ssl.keystore.type=JKS\nlistener.name.plaintext.ssl.keystore.type=PEM").unwrap();
    assert_eq!(config.listener_text("PLAINTEXT", "ssl.keystore.type"), Some("PEM"));
    assert_eq!(config.listener_text("C", "ssl.keystore.type"), Some("JKS"));
    assert_eq!(config.listener_text("C", "ssl.keystore.location"), None);
}

#[test]
fn passwords_are_in_no_error_and_no_description() {
    let config =
        load("ssl.key.password=hunter2\nlistener.name.x.ssl.key.password=hunter2").unwrap();
    assert!(!format!("{config:?}").contains("hunter2"));
    for entry in ottla_config::describe_broker(&config) {
        assert!(!format!("{entry:?}").contains("hunter2"), "{}", entry.name);
    }
}

#[test]
fn a_controller_advertises_reachable_endpoints_in_the_order_of_its_listener_names() {
    for (lines, want) in [
        ("listeners=PLAINTEXT://h:1,C://0.0.0.0:2", "C://:2"),
        (
            "listeners=PLAINTEXT://h:1,C://0.0.0.0:2\nadvertised.listeners=PLAINTEXT://h:1,C://a:4",
            "C://a:4",
        ),
        (
            "listeners=PLAINTEXT://h:1,C://h:2,D://h:3\ncontroller.listener.names=D,C",
            "D://h:3,C://h:2",
        ),
        ("listeners=PLAINTEXT://h:1,C://:2\ncontroller.quorum.voters=9@x:6,1@v:5", "C://v:5"),
        ("listeners=PLAINTEXT://h:1,C://:2\ncontroller.quorum.voters=1@0.0.0.0:2", "C://:2"),
        ("listeners=PLAINTEXT://h:1,C://:2\ncontroller.quorum.voters=1@localhost:2", "C://:2"),
        ("listeners=PLAINTEXT://h:1,C://h:2\ncontroller.quorum.voters=1@v:5", "C://h:2"),
        (
            "listeners=PLAINTEXT://h:1,C://:2\nadvertised.listeners=PLAINTEXT://h:1,C://a:4\n\
             controller.quorum.voters=1@v:5",
            "C://a:4",
        ),
        (
            "listeners=PLAINTEXT://h:1,C://:2,D://0.0.0.0:3\ncontroller.listener.names=D,C\n\
             controller.quorum.voters=1@v:5",
            "D://v:5,C://:2",
        ),
    ] {
        let config = load(lines).unwrap();
        let got = config.advertised_controller_listeners().iter().map(ToString::to_string);
        assert_eq!(got.collect::<Vec<_>>().join(","), want, "{lines}");
    }
}

#[test]
fn a_controller_address_may_begin_with_a_listener_name() {
    let config = load("controller.quorum.bootstrap.servers=C://a:2").unwrap();
    assert_eq!(config.bootstrap_servers()[0].to_string(), "a:2");
    let config = load("controller.quorum.voters=1@C://[::1]:2").unwrap();
    assert_eq!(config.quorum_voters()[0].server.to_string(), "[::1]:2");
}

#[test]
fn a_value_without_the_intended_effect_starts_with_a_warning() {
    for (lines, want) in [
        ("broker.session.timeout.ms=3000", Some("more than half")),
        ("broker.session.timeout.ms=4000", None),
        ("group.consumer.assignors=a.Custom,range", Some("use uniform or range")),
        ("group.consumer.assignors=a.RangeAssignor", None),
        ("group.share.assignors=a.Custom", Some("use simple")),
        ("group.streams.assignors=a.Custom", Some("use sticky")),
        ("replica.selector.class=a.Custom", Some("fetch from the leader")),
        ("replica.selector.class=a.RackAwareReplicaSelector", None),
        ("group.coordinator.rebalance.protocols=consumer", Some("lacks classic")),
        ("group.consumer.regex.refresh.interval.ms=10000", None),
        ("share.coordinator.state.topic.compression.codec=5", Some("not compressed")),
        ("listener.name.c.max.connections.per.ip=1", Some("cannot be set per listener")),
        ("listener.name.C.ssl.client.auth=required", Some("as listener.name.c.ssl.client.auth")),
        ("listener.name.c.max.connections=1", None),
        (
            "process.roles=broker\nlisteners=SSL://h:1\ninter.broker.listener.name=SSL",
            Some("use PLAINTEXT"),
        ),
    ] {
        let (_, got) = BrokerConfig::load(Some(&format!("{BASE}{lines}")), &[]).unwrap();
        assert_eq!(got.len(), usize::from(want.is_some()), "{lines}: {got:?}");
        assert!(want.is_none_or(|want| got[0].message.contains(want)), "{lines}: {got:?}");
    }
}

#[test]
fn a_group_selects_by_name_an_assignor_that_the_broker_lists_by_class() {
    let config = load("group.streams.assignors=a.StickyTaskAssignor").unwrap();
    let overrides = settings(&[("streams.assignor.name", " sticky")]);
    assert_eq!(ottla_config::validate_group(&overrides, &config), Ok(()));
}

#[test]
fn a_dedicated_controller_does_not_compare_the_brokers_thread_counts_with_its_own() {
    use ottla_config::{BrokerLayer, Change, Operation, apply_broker};
    let controller = load("process.roles=controller\nlisteners=C://h:2").unwrap();
    let set =
        [Change { name: "num.replica.fetchers", operation: Operation::Set, value: Some("12") }];
    apply_broker(BrokerLayer::AllBrokers, &set, &controller).unwrap();
    apply_broker(BrokerLayer::OneBroker, &set, &controller).unwrap_err();
}

proptest! {
    #[test]
    fn no_file_and_no_dynamic_setting_panics(
        row in 0..ottla_config::Kind::Broker.keys().count(),
        value in "[ -~]{0,20}|-?[0-9]{1,20}|[A-Z]{1,4}://[a-z]{0,3}:[0-9]{1,5}",
    ) {
        let row = ottla_config::Kind::Broker.keys().nth(row).unwrap();
        let base = load("").unwrap();
        let _ = load(&format!("{}={value}", row.name));
        let one = settings(&[(row.name, value.as_str())]);
        let (config, _) = base.with_dynamic(one.clone(), one.clone());
        let _ = ottla_config::describe_broker(&config);
        let defaults = ottla_config::TopicSettings::defaults(&config);
        let _ = defaults.with(&one);
        let _ = ottla_config::GroupConfig::new(&one, &config);
    }
}
