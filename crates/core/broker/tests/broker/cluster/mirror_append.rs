//! The mirror append, and the writers that a mirror topic rejects.

use std::sync::Arc;

use ottla_config::TopicSettings;
use ottla_protocol::append_condition::{AppendCondition, CONDITION_FAILED, CONDITIONAL_ACKS};
use ottla_protocol::ids::{LeaderEpoch, ProducerEpoch, ProducerId};
use ottla_protocol::mirror::{
    MIRROR_ACKS, MirrorCondition, MirrorState, SOURCE_KEY, STATE_KEY, WRONG_STATE,
};
use ottla_protocol::private_tags::{MirrorLogStart, PrivateField};
use ottla_protocol::records::{BatchHeader, Compression, placeholder};
use ottla_storage::LogSettings;

use super::*;

const FAR: i64 = 5_000_000_000;

fn build(options: BatchOptions, value: &[u8]) -> Vec<u8> {
    let mut batch = BatchBuilder::new(options);
    batch.append(Timestamp(1_700_000_000_000), None, Some(value)).unwrap();
    batch.build().unwrap()
}

fn data(offset: i64) -> Vec<u8> {
    build(BatchOptions { base_offset: Offset(offset), ..<_>::default() }, b"v")
}

fn empty(offset: i64) -> Vec<u8> {
    placeholder(&BatchHeader::parse(&data(offset)).unwrap()).to_vec()
}

fn of_producer(transactional: bool) -> Vec<u8> {
    let (producer_id, producer_epoch) = (ProducerId(7), ProducerEpoch(0));
    let options = BatchOptions { producer_id, producer_epoch, base_sequence: 0, ..<_>::default() };
    build(BatchOptions { transactional, ..options }, b"v")
}

fn entry(request: &mut ProduceRequest) -> &mut PartitionProduceData {
    &mut request.topic_data[0].partition_data[0]
}

fn code(response: &m::ProduceResponse) -> ErrorCode {
    ErrorCode::from_code(response.responses[0].partition_responses[0].error_code).unwrap()
}

impl Cluster {
    /// Starts the brokers, and creates the mirror topic `t` on them.
    fn with_mirror(brokers: &[i32], settings: &[(&str, &str)]) -> Self {
        let mut cluster = Self::start(*brokers.iter().max().unwrap());
        cluster.run_for(500);
        let configs = [(STATE_KEY, "active"), (SOURCE_KEY, "c/t")].iter().chain(settings);
        let configs =
            configs.map(|&(name, value)| m::create_topics_request::CreatableTopicConfig {
                name: name.into(),
                value: Some(value.into()),
                ..<_>::default()
            });
        let condition = MirrorCondition { topic_id: <_>::default(), state: MirrorState::Active };
        let broker_ids = brokers.to_vec();
        let topics = vec![CreatableTopic {
            name: "t".into(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: vec![CreatableReplicaAssignment { broker_ids, ..<_>::default() }],
            configs: configs.collect(),
            unknown_tagged_fields: condition.fields(),
        }];
        let request = CreateTopicsRequest { topics, timeout_ms: 1000, ..<_>::default() };
        let response = cluster.ask(1, 7, &request).unwrap();
        assert_eq!(response.topics[0].error_code, 0, "{response:?}");
        cluster.run_for(500);
        cluster
    }

    /// A mirror append whose condition holds on broker `id`.
    fn mirror_request(&self, id: i32, batches: &[Vec<u8>], log_start: i64) -> ProduceRequest {
        let (replica, mut request) = (self.replica(id, "t"), produce_request("", ""));
        request.topic_data[0].topic_id = replica.name.topic_id;
        let entry = entry(&mut request);
        entry.records = Some(Records::Bytes(batches.concat().into()));
        AppendCondition { leader_epoch: replica.leader_epoch(), log_end: replica.log_end_offset() }
            .attach(entry);
        MirrorLogStart(Offset(log_start)).attach(&mut entry.unknown_tagged_fields);
        ProduceRequest { acks: MIRROR_ACKS, timeout_ms: 1000, ..request }
    }

    /// Returns the log start offset in the response.
    fn mirror(&mut self, id: i32, batches: &[Vec<u8>], log_start: i64) -> Result<i64, ErrorCode> {
        let response = self.ask(id, 13, &self.mirror_request(id, batches, log_start)).unwrap();
        match code(&response) {
            ErrorCode::None => Ok(response.responses[0].partition_responses[0].log_start_offset),
            error => Err(error),
        }
    }

    fn change_mirror_state(&mut self, state: MirrorState, changes: &[(&str, Option<&str>)]) {
        let configs = changes.iter().map(|&(name, value)| AlterableConfig {
            name: name.into(),
            config_operation: value.is_none().into(),
            value: value.map(Into::into),
            ..<_>::default()
        });
        let topic_id = self.replica(1, "t").name.topic_id;
        let resources = vec![AlterConfigsResource {
            resource_type: 2,
            resource_name: "t".into(),
            configs: configs.collect(),
            unknown_tagged_fields: MirrorCondition { topic_id, state }.fields(),
        }];
        let request = IncrementalAlterConfigsRequest { resources, ..<_>::default() };
        assert_eq!(self.ask(1, 1, &request).unwrap().responses[0].error_code, 0);
    }

    fn mirror_idle_s(&self, id: i32) -> Option<u64> {
        let now = self.node(id).broker.env().now().monotonic;
        self.replica(id, "t").mirror_idle(now).map(|idle| idle.as_secs())
    }
}

fn write_marker(cluster: &mut Cluster, id: i32) -> i16 {
    use m::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
    let topic =
        WritableTxnMarkerTopic { name: "t".into(), partition_indexes: vec![0], ..<_>::default() };
    let markers = vec![WritableTxnMarker { topics: vec![topic], ..<_>::default() }];
    let response = cluster.ask(id, 1, &m::WriteTxnMarkersRequest { markers, ..<_>::default() });
    response.unwrap().markers[0].topics[0].partitions[0].error_code
}

fn assert_read_only(cluster: &mut Cluster) {
    let (replica, plain) = (cluster.replica(1, "t"), produce_request("t", "v"));
    let log_end = replica.log_end_offset();
    let mut conditional = ProduceRequest { acks: CONDITIONAL_ACKS, ..plain.clone() };
    AppendCondition { leader_epoch: LeaderEpoch(0), log_end }.attach(entry(&mut conditional));
    let mut transactional = ProduceRequest { transactional_id: Some("x".into()), ..plain.clone() };
    entry(&mut transactional).records = Some(Records::Bytes(of_producer(true).into()));
    for request in [plain, conditional, transactional] {
        let response = cluster.ask(1, 12, &request).unwrap();
        assert_eq!(code(&response), WRONG_STATE);
        assert!(format!("{response:?}").contains("ottla mirror promote"));
    }
    let request = m::AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: "x".into(),
        v3_and_below_topics: vec![m::add_partitions_to_txn_request::AddPartitionsToTxnTopic {
            name: "t".into(),
            partitions: vec![0],
            ..<_>::default()
        }],
        ..<_>::default()
    };
    let topics = cluster.ask(1, 3, &request).unwrap().results_by_topic_v3_and_below;
    assert_eq!(topics[0].results_by_partition[0].partition_error_code, WRONG_STATE.code());
    assert_eq!(write_marker(cluster, 1), 0);
    assert!(replica.append_own(&data(0), None, cluster.node(1).broker.env().now()).is_err());
    assert_eq!(replica.log_end_offset(), log_end);
}

#[test]
fn only_the_mirror_appends_before_a_promotion_and_only_producers_after_it() {
    let mut cluster = Cluster::with_mirror(&[1], &[]);
    assert_read_only(&mut cluster);
    assert_eq!(cluster.mirror(1, &[data(0), data(5), empty(9)], 0), Ok(0));
    assert_eq!(cluster.replica(1, "t").traffic.messages_in.get(), 2);
    cluster.change_mirror_state(MirrorState::Active, &[(STATE_KEY, Some("promoting"))]);
    assert_read_only(&mut cluster);
    assert_eq!(cluster.mirror(1, &[data(10)], 5), Err(WRONG_STATE));
    cluster.change_mirror_state(MirrorState::Promoting, &[(STATE_KEY, None), (SOURCE_KEY, None)]);
    assert_eq!(cluster.mirror(1, &[], 5), Err(WRONG_STATE));
    assert_eq!(cluster.produce(1, "t", "v"), Some((0, 10)));
    assert_eq!((cluster.log_start(1, "t"), cluster.mirror_idle_s(1)), (0, None));
}

#[test]
fn nothing_appends_in_an_unknown_state() {
    let mut cluster = Cluster::with_mirror(&[1], &[]);
    let stored = [(STATE_KEY.into(), "paused".into())].into_iter().collect();
    let topic = Arc::new(TopicSettings::default().with(&stored).0);
    cluster.replica(1, "t").set_settings(LogSettings::standalone(Arc::clone(&topic)), topic);
    assert_read_only(&mut cluster);
    assert_eq!(cluster.mirror(1, &[data(0)], 0), Err(WRONG_STATE));
}

#[test]
fn an_invalid_or_repeated_request_changes_nothing() {
    use ErrorCode::{CorruptMessage, InvalidRecord, InvalidRequest};
    let mut cluster = Cluster::with_mirror(&[1], &[]);
    let mut corrupt = data(1);
    corrupt[62] ^= 1;
    for (name, batches, error) in [
        ("above the log end", vec![data(1)], InvalidRecord),
        ("overlap", vec![data(0), data(0)], InvalidRecord),
        ("last offsets", vec![data(0), data(i64::MAX - 1)], InvalidRecord),
        ("producer", vec![of_producer(false)], InvalidRecord),
        ("CRC", vec![data(0), corrupt], CorruptMessage),
        ("incomplete", vec![data(0), data(1)[..30].to_vec()], CorruptMessage),
        ("format", vec![ottla_testkit::raw::legacy_message(1, 0, b"k", b"v")], CorruptMessage),
    ] {
        assert_eq!(cluster.mirror(1, &batches, 0), Err(error), "{name}");
    }
    let valid = cluster.mirror_request(1, &[data(0)], 0);
    let mut untagged = valid.clone();
    entry(&mut untagged).unknown_tagged_fields = <_>::default();
    for (version, request, error) in [
        (13, &untagged, InvalidRequest),
        (12, &valid, InvalidRequest),
        (13, &valid, ErrorCode::None),
        (13, &valid, CONDITION_FAILED),
    ] {
        assert_eq!(code(&cluster.ask(1, version, request).unwrap()), error);
    }
    assert_eq!(cluster.log_end(1, "t"), Offset(1));
}

#[test]
fn large_batches_ignore_the_topics_rules_and_leave_the_network_thread() {
    let rules = [("cleanup.policy", "compact"), ("segment.bytes", "1048576")];
    let mut cluster = Cluster::with_mirror(&[1], &rules);
    let rows = [(Compression::None, 1), (Compression::None, 2 << 20), (Compression::Zstd, 9 << 20)];
    for (offset, (compression, size)) in (0..).zip(rows) {
        let before = cluster.node(1).world.blocking_runs();
        let options = BatchOptions { base_offset: Offset(offset), compression, ..<_>::default() };
        assert_eq!(cluster.mirror(1, &[build(options, &vec![0; size])], offset), Ok(offset));
        assert_eq!(cluster.node(1).world.blocking_runs() > before, size > 1, "{size} bytes");
    }
}

#[test]
fn an_acknowledged_append_survives_a_power_failure_with_flush_messages() {
    let mut cluster = Cluster::with_mirror(&[1], &[("flush.messages", "1")]);
    assert_eq!(cluster.mirror(1, &[empty(0), empty(FAR), data(FAR + 5)], 0), Ok(0));
    cluster.disks[0] = cluster.disks[0].crash_drop_all();
    cluster.kill(1);
    cluster.start_node(1);
    assert_eq!(cluster.log_end(1, "t"), Offset(FAR + 6));
    assert_read_only(&mut cluster);
}

#[test]
fn replicas_agree_on_gaps_and_the_log_start_across_a_leader_change() {
    let mut cluster = Cluster::with_mirror(&[3, 2, 1], &[("min.insync.replicas", "2")]);
    let batches = [empty(0), empty(FAR - 1), data(FAR + 5)];
    assert_eq!(cluster.mirror(2, &batches, 0), Err(ErrorCode::NotLeaderOrFollower));
    assert_eq!(write_marker(&mut cluster, 2), ErrorCode::NotLeaderOrFollower.code());
    assert_eq!(cluster.mirror(3, &batches, FAR), Ok(0), "limited by the high watermark");
    assert_eq!(cluster.log_end(1, "t"), Offset(FAR + 6));
    cluster.run_for(2000);
    assert_eq!((cluster.mirror_idle_s(3), cluster.mirror_idle_s(2)), (Some(2), None));
    assert_eq!((cluster.mirror(3, &[], FAR), cluster.mirror_idle_s(3)), (Ok(FAR), Some(0)));

    cluster.holds = |_, call| is_api(call, ApiKey::Fetch) && i32::from(call.to.port) == PORTS + 30;
    cluster.run_for(1000);
    let lost = [data(FAR + 6), data(2 * FAR)];
    let delayed = cluster.mirror_request(3, &lost, 0);
    assert_eq!(cluster.mirror(3, &lost, 0), Err(ErrorCode::RequestTimedOut));
    cluster.kill(3);
    cluster.heal();
    cluster.until(|cluster| cluster.mirror_idle_s(2) == Some(0), "led by broker 2");
    cluster.run_for(2000);
    assert_eq!(code(&cluster.ask(2, 13, &delayed).unwrap()), CONDITION_FAILED);
    assert_eq!(cluster.mirror(2, &[empty(FAR + 6), data(FAR + 20)], 0), Ok(FAR));
    cluster.start_node(3);
    cluster.until(|cluster| cluster.isr("t").len() == 3, "in sync");
    let logs = [1, 2, 3].map(|id| {
        let log = cluster.replica(id, "t").with_replica(|log, offsets| {
            let slice = log.read(Offset(FAR), 1 << 20, offsets.log_end, true).unwrap();
            (offsets.log_start, offsets.log_end, log.epochs().to_vec(), slice.read().unwrap())
        });
        log.unwrap()
    });
    assert!(logs.iter().all(|log| *log == logs[0]), "{logs:?}");

    cluster.kill(2);
    cluster.kill(3);
    cluster.until(|cluster| cluster.isr("t") == [1], "below min ISR");
    assert_eq!(cluster.mirror(1, &[], 0), Err(ErrorCode::NotEnoughReplicas));
}

#[test]
fn a_new_replica_starts_inside_a_gap_and_is_read_only() {
    let mut cluster =
        Cluster::with_mirror(&[2], &[("flush.messages", crate::durability::UNSYNCED.1)]);
    assert_eq!(cluster.mirror(2, &[empty(0), data(FAR), data(FAR + 9)], FAR + 3), Ok(FAR + 3));
    cluster.reassign("t", &[1]);
    assert_read_only(&mut cluster);
    assert_eq!(cluster.mirror(1, &[data(FAR + 10)], 0), Ok(FAR + 3));
}

#[test]
fn a_share_group_acquires_no_empty_batches() {
    let mut cluster = Cluster::with_mirror(&[1], &[]);
    cluster.create(OFFSETS, &[1]);
    cluster.create("__share_group_state", &[1]);
    cluster.configure((32, "g"), &[("share.auto.offset.reset", "earliest")]);
    let batches = [empty(0), empty(FAR), data(FAR + 5), empty(FAR + 6), data(FAR + 8)];
    assert_eq!(cluster.mirror(1, &batches, 0), Ok(0));
    let heartbeat = ShareGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        subscribed_topic_names: Some(vec!["t".into()]),
        ..<_>::default()
    };
    assert_eq!(cluster.ask(1, 1, &heartbeat).unwrap().error_code, 0);
    cluster.step(1000);
    assert_eq!(replication::share(&mut cluster, 1, 0, None), 2);
}

#[test]
fn a_mirror_needs_alter_on_the_cluster_and_write_on_the_topic_and_obeys_its_quota() {
    use m::alter_client_quotas_request::{EntityData, EntryData, OpData};

    use crate::security::{SETTINGS, allow, connect};
    let mut cluster = Cluster::with_mirror(&[1], &[]);
    let entries = vec![EntryData {
        entity: vec![EntityData {
            entity_type: "user".into(),
            entity_name: None,
            ..<_>::default()
        }],
        ops: vec![OpData { key: "producer_byte_rate".into(), value: 1.0, ..<_>::default() }],
        ..<_>::default()
    }];
    cluster.ask(1, 1, &m::AlterClientQuotasRequest { entries, ..<_>::default() }).unwrap();
    cluster.overrides.push((1, SETTINGS[0].0, SETTINGS[0].1));
    cluster.restart_with(1, "super.users", "User:admin;User:ANONYMOUS");
    let (node, request) = (cluster.node(1), cluster.mirror_request(1, &[data(0)], 0));
    let (write, alter) = ((4, (2, "t")), (7, (4, "kafka-cluster")));
    for (user, acls, error) in [
        ("writer", vec![write], ErrorCode::ClusterAuthorizationFailed),
        ("operator", vec![alter], ErrorCode::TopicAuthorizationFailed),
        ("mirror", vec![write, alter], ErrorCode::None),
    ] {
        acls.into_iter().for_each(|(operation, resource)| allow(node, user, operation, resource));
        let response = connect(node, user).call(node, 13, &request);
        assert_eq!((code(&response), response.throttle_time_ms > 0), (error, true), "{user}");
    }
}
