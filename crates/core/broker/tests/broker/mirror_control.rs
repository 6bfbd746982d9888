//! The creation, settings, partitions and group offsets of mirror topics.

use ottla_broker::{Env, ForwardedClient, Listener, ListenerKind};
use ottla_fixtures::controller::{Cluster as Controller, incarnation, registration};
use ottla_metadata::{ConfigResource, VersionedRecord, mirror};
use ottla_protocol::ErrorCode::{InvalidConfig, InvalidRequest};
use ottla_protocol::codec::{ApiRequest, UnknownTaggedField, UnknownTaggedFields as Fields};
use ottla_protocol::frame::{decode_response, encode_request};
use ottla_protocol::ids::BrokerId;
use ottla_protocol::mirror::MirrorState::{self, Active, Promoting};
use ottla_protocol::mirror::{FOREIGN_OFFSET, MirrorCondition, SOURCE_KEY, STATE_KEY, WRONG_STATE};
use ottla_protocol::private_tags::MIRROR_CONDITION;
use ottla_protocol::{ErrorCode, Uuid, messages as m};
use ottla_test_node::node::{Node, formatted};
use ottla_testkit::MemDisk;

use crate::coordinators::cluster::{Cluster, code};

/// Settings with their values; `None` deletes one.
type Settings<'a> = &'a [(&'a str, Option<&'a str>)];

const OK: ErrorCode = ErrorCode::None;
const MIRRORED: Settings<'_> = &[(STATE_KEY, Some("active")), (SOURCE_KEY, Some("c/t"))];
const BEGIN: Settings<'_> = &[(STATE_KEY, Some("promoting"))];
const CANCEL: Settings<'_> = &[(STATE_KEY, Some("active"))];
const FINISH: Settings<'_> = &[(STATE_KEY, None), (SOURCE_KEY, None)];
const RETENTION: Settings<'_> = &[("retention.ms", Some("5"))];

fn when(topic_id: Uuid, state: MirrorState) -> Fields {
    MirrorCondition { topic_id, state }.fields()
}

fn plain() -> Fields {
    Fields::default()
}

fn malformed() -> Fields {
    let mut fields = plain();
    fields.push(UnknownTaggedField { tag: MIRROR_CONDITION, data: vec![0; 16].into() });
    fields
}

fn creation(name: &str, settings: Settings<'_>, fields: Fields) -> m::CreateTopicsRequest {
    use m::create_topics_request::{CreatableTopic, CreatableTopicConfig};
    let configs = settings.iter().map(|&(name, value)| CreatableTopicConfig {
        name: name.into(),
        value: value.map(Into::into),
        ..<_>::default()
    });
    let topic = CreatableTopic {
        name: name.into(),
        num_partitions: 2,
        replication_factor: 1,
        configs: configs.collect(),
        unknown_tagged_fields: fields,
        ..<_>::default()
    };
    m::CreateTopicsRequest { topics: vec![topic], timeout_ms: 1000, ..<_>::default() }
}

fn mirror_creation(name: &str) -> m::CreateTopicsRequest {
    creation(name, MIRRORED, when(Uuid::ZERO, Active))
}

fn change(settings: Settings<'_>, fields: Fields) -> m::IncrementalAlterConfigsRequest {
    use m::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
    let configs = settings.iter().map(|&(name, value)| AlterableConfig {
        name: name.into(),
        config_operation: value.is_none().into(),
        value: value.map(Into::into),
        ..<_>::default()
    });
    let resource = AlterConfigsResource {
        resource_type: ConfigResource::TOPIC,
        resource_name: "t".into(),
        configs: configs.collect(),
        unknown_tagged_fields: fields,
    };
    m::IncrementalAlterConfigsRequest { resources: vec![resource], ..<_>::default() }
}

fn growth(count: i32, fields: Fields) -> m::CreatePartitionsRequest {
    let topic = m::create_partitions_request::CreatePartitionsTopic {
        name: "t".into(),
        count,
        assignments: None,
        unknown_tagged_fields: fields,
    };
    m::CreatePartitionsRequest { topics: vec![topic], timeout_ms: 1000, ..<_>::default() }
}

/// Commits one offset to each of the first partitions of `t`, for the group `g`.
fn commit_request(offsets: &[i64], fields: Fields) -> m::OffsetCommitRequest {
    use m::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
    let partitions = (0..).zip(offsets).map(|(partition_index, &committed_offset)| {
        OffsetCommitRequestPartition { partition_index, committed_offset, ..<_>::default() }
    });
    let topic = OffsetCommitRequestTopic {
        name: "t".into(),
        partitions: partitions.collect(),
        unknown_tagged_fields: fields,
        ..<_>::default()
    };
    m::OffsetCommitRequest { group_id: "g".into(), topics: vec![topic], ..<_>::default() }
}

fn call<R: ApiRequest>(node: &Node, version: i16, request: &R) -> R::Response {
    node.connect().call(node, version, request)
}

/// Starts a node with its coordinators and the mirror topic `t`. Returns the topic's id too.
fn start(disk: &MemDisk, settings: &[(&str, &str)]) -> (Node, Uuid) {
    let node = Node::start_with(disk, settings).unwrap();
    for key_type in [0, 1] {
        let coordinator_keys = vec!["g".into()];
        call(&node, 4, &m::FindCoordinatorRequest { key_type, coordinator_keys, ..<_>::default() });
    }
    let created = call(&node, 7, &mirror_creation("t")).topics.remove(0);
    assert_eq!(created.error_code, 0, "{created:?}");
    (node, created.topic_id)
}

fn alter(node: &Node, settings: Settings<'_>, fields: Fields) -> ErrorCode {
    code(call(node, 1, &change(settings, fields)).responses[0].error_code)
}

fn commit(node: &Node, offsets: &[i64], fields: Fields) -> Vec<ErrorCode> {
    let response = call(node, 9, &commit_request(offsets, fields));
    response.topics[0].partitions.iter().map(|it| code(it.error_code)).collect()
}

fn committed(node: &Node) -> Vec<i64> {
    let request = m::OffsetFetchRequest { group_id: "g".into(), topics: None, ..<_>::default() };
    let response = call(node, 7, &request);
    assert_eq!(response.error_code, 0);
    response.topics.iter().flat_map(|it| &it.partitions).map(|it| it.committed_offset).collect()
}

/// The values of the mirror settings that DescribeConfigs shows for `t`.
fn described(node: &Node) -> Vec<String> {
    let resources = vec![m::describe_configs_request::DescribeConfigsResource {
        resource_type: ConfigResource::TOPIC,
        resource_name: "t".into(),
        configuration_keys: Some(mirror::KEYS.map(Into::into).into()),
        ..<_>::default()
    }];
    let response = call(node, 4, &m::DescribeConfigsRequest { resources, ..<_>::default() });
    let mut values: Vec<_> = response.results[0]
        .configs
        .iter()
        .map(|it| it.value.as_ref().unwrap().to_string())
        .collect();
    values.sort();
    values
}

#[test]
fn a_new_mirror_topic_needs_the_condition_and_both_settings() {
    let (node, id) = start(&formatted(), &[]);
    let new = || when(Uuid::ZERO, Active);
    for (name, settings, fields, want) in [
        ("no-condition", MIRRORED, plain(), InvalidConfig),
        ("only-source", &MIRRORED[1..], plain(), InvalidConfig),
        ("no-source", CANCEL, new(), InvalidConfig),
        ("no-settings", RETENTION, new(), InvalidConfig),
        ("promoting", &[BEGIN[0], MIRRORED[1]][..], new(), InvalidConfig),
        ("with-id", MIRRORED, when(id, Active), InvalidRequest),
        ("malformed", MIRRORED, malformed(), InvalidRequest),
        ("__share_group_state", MIRRORED, new(), InvalidRequest),
        ("__remote_log_metadata", MIRRORED, new(), InvalidRequest),
        ("_schemas", MIRRORED, new(), OK),
    ] {
        let response = call(&node, 7, &creation(name, settings, fields));
        assert_eq!(code(response.topics[0].error_code), want, "{name}");
        assert_eq!(node.broker.image().topic(name).is_some(), want == OK, "{name}");
    }
}

#[test]
fn only_the_steps_of_a_promotion_change_the_state() {
    let (node, id) = start(&formatted(), &[]);
    let steps = [
        (RETENTION, plain(), OK),
        (RETENTION, when(id, Active), OK),
        (RETENTION, when(Uuid([7; 16]), Active), WRONG_STATE),
        (RETENTION, malformed(), InvalidRequest),
        (BEGIN, plain(), InvalidConfig),
        (FINISH, when(id, Active), InvalidConfig),
        (FINISH, when(id, Promoting), WRONG_STATE),
        (&[(STATE_KEY, Some("other"))][..], when(id, Active), InvalidConfig),
        (&[(SOURCE_KEY, Some("other"))][..], when(id, Active), InvalidConfig),
        (BEGIN, when(id, Active), OK),
        (RETENTION, when(id, Active), WRONG_STATE),
        (CANCEL, when(id, Promoting), OK),
        (BEGIN, when(id, Active), OK),
        (FINISH, plain(), InvalidConfig),
        (&FINISH[..1], when(id, Promoting), InvalidConfig),
        (FINISH, when(id, Promoting), OK),
        (CANCEL, when(id, Promoting), WRONG_STATE),
        (RETENTION, when(id, Active), WRONG_STATE),
        (MIRRORED, plain(), InvalidConfig),
    ];
    for (step, (settings, fields, want)) in steps.into_iter().enumerate() {
        assert_eq!(alter(&node, settings, fields), want, "step {step}: {settings:?}");
    }
    assert_eq!(described(&node), [""; 0]);
}

#[test]
fn alter_configs_keeps_the_mirror_settings() {
    use m::alter_configs_request::{AlterConfigsResource, AlterableConfig};
    let (node, _) = start(&formatted(), &[]);
    for (settings, want) in [(RETENTION, OK), (MIRRORED, OK), (BEGIN, InvalidConfig)] {
        let configs = settings.iter().map(|&(name, value)| AlterableConfig {
            name: name.into(),
            value: value.map(Into::into),
            ..<_>::default()
        });
        let resources = vec![AlterConfigsResource {
            resource_type: ConfigResource::TOPIC,
            resource_name: "t".into(),
            configs: configs.collect(),
            ..<_>::default()
        }];
        let response = call(&node, 2, &m::AlterConfigsRequest { resources, ..<_>::default() });
        assert_eq!(code(response.responses[0].error_code), want, "{settings:?}");
        assert_eq!(described(&node), ["active", "c/t"], "{settings:?}");
    }
}

#[test]
fn a_mirror_adds_partitions_until_the_promotion_also_through_another_broker() {
    let mut cluster = Cluster::for_coordinators(&[]);
    let id = cluster.call(2, 7, &mirror_creation("t")).topics[0].topic_id;
    let grow = |cluster: &mut Cluster, count, fields| {
        code(cluster.call(2, 3, &growth(count, fields)).results[0].error_code)
    };
    assert_eq!(grow(&mut cluster, 3, plain()), WRONG_STATE);
    assert_eq!(grow(&mut cluster, 3, malformed()), InvalidRequest);
    assert_eq!(grow(&mut cluster, 3, when(id, Active)), OK);
    for (settings, state) in [(BEGIN, Active), (FINISH, Promoting)] {
        let response = cluster.call(2, 1, &change(settings, when(id, state)));
        assert_eq!(response.responses[0].error_code, 0);
        assert_eq!(grow(&mut cluster, 4, when(id, Active)), WRONG_STATE);
    }
    assert_eq!(grow(&mut cluster, 4, plain()), OK);
}

#[test]
fn a_mirror_replaces_only_its_own_offsets_also_after_a_restart() {
    let disk = formatted();
    let (node, id) = start(&disk, &[]);
    assert_eq!(commit(&node, &[1, 1], when(id, Active)), [OK, OK]);
    assert_eq!(commit(&node, &[1], plain()), [OK]);
    assert_eq!(commit(&node, &[2, 2], when(id, Active)), [FOREIGN_OFFSET, OK]);
    drop(node);
    let node = Node::start(&disk).unwrap();
    assert_eq!(described(&node), ["active", "c/t"]);
    assert_eq!(committed(&node), [1, 2]);
    assert_eq!(commit(&node, &[3, 3], when(id, Active)), [FOREIGN_OFFSET, OK]);
    assert_eq!(committed(&node), [1, 3]);

    let topic_names = vec!["t".into()];
    call(&node, 5, &m::DeleteTopicsRequest { topic_names, timeout_ms: 1000, ..<_>::default() });
    let new_id = call(&node, 7, &mirror_creation("t")).topics[0].topic_id;
    assert_eq!(commit(&node, &[4], when(id, Active)), [WRONG_STATE]);
    assert_eq!(commit(&node, &[4], when(new_id, Active)), [OK]);
}

#[test]
fn a_mirror_does_not_replace_a_pending_transactional_offset() {
    let (node, id) = start(&formatted(), &[]);
    let request = m::InitProducerIdRequest {
        transactional_id: Some("x".into()),
        transaction_timeout_ms: 60_000,
        ..<_>::default()
    };
    let producer = call(&node, 5, &request);
    let topic = m::txn_offset_commit_request::TxnOffsetCommitRequestTopic {
        name: "t".into(),
        partitions: vec![<_>::default()],
        ..<_>::default()
    };
    let request = m::TxnOffsetCommitRequest {
        transactional_id: "x".into(),
        group_id: "g".into(),
        producer_id: producer.producer_id,
        producer_epoch: producer.producer_epoch,
        topics: vec![topic],
        ..<_>::default()
    };
    assert_eq!(call(&node, 5, &request).topics[0].partitions[0].error_code, 0);
    assert_eq!(commit(&node, &[1, 1], when(id, Active)), [FOREIGN_OFFSET, OK]);
}

#[test]
fn a_commit_that_waits_in_the_backlog_across_a_promotion_changes_nothing() {
    let (node, id) = start(&formatted(), &[]);
    // DeleteGroups always goes to the backlog, and later commands queue behind it.
    let slow = m::DeleteGroupsRequest { groups_names: vec!["g".into()], ..<_>::default() };
    let (mut admin, mut client) = (node.connect(), node.connect());
    admin.connection.frame(frame(2, &slow), node.world.now());
    let backlog = node.world.next_job().unwrap();
    client.ask(&node, 9, &commit_request(&[1], when(id, Active)));
    assert_eq!(client.response(), None);
    assert_eq!(alter(&node, BEGIN, when(id, Active)), OK);
    node.broker.run_job(backlog);
    client.settle(&node);
    let response = client.answer::<m::OffsetCommitRequest>(9).unwrap();
    assert_eq!(code(response.topics[0].partitions[0].error_code), WRONG_STATE);
    assert_eq!(commit(&node, &[1], malformed()), [InvalidRequest]);
    assert_eq!(call(&node, 4, &m::ListGroupsRequest::default()).groups, []);

    assert_eq!(commit(&node, &[2], when(id, Promoting)), [OK]);
    assert_eq!(alter(&node, FINISH, when(id, Promoting)), OK);
    for state in [Active, Promoting] {
        assert_eq!(commit(&node, &[3], when(id, state)), [WRONG_STATE]);
    }
    assert_eq!(committed(&node), [2]);
}

fn frame<R: ApiRequest>(version: i16, request: &R) -> bytes::Bytes {
    encode_request(version, 1, None, request).unwrap().bytes.slice(4..)
}

/// Sends a request of the user `alice`, directly or as another broker forwards it.
fn as_alice<R: ApiRequest>(
    node: &Node,
    is_forwarded: bool,
    version: i16,
    request: &R,
) -> R::Response {
    if !is_forwarded {
        let (name, kind) = ("CLIENT".to_owned(), ListenerKind::Broker);
        let listener =
            Listener { name, kind, advertised: None, port: 9092, gateway: None, sasl: None };
        return node.connect_as("User:alice", listener).call(node, version, request);
    }
    let address = [127, 0, 0, 1].into();
    let alice = ForwardedClient { principal: "User:alice".into(), is_by_token: false, address };
    let mut broker = node.connect_controller();
    broker.send(node, alice.envelope(BrokerId(2), frame(version, request)).unwrap().slice(4..));
    let envelope = decode_response::<m::EnvelopeRequest>(broker.response().unwrap().slice(4..), 0);
    decode_response::<R>(envelope.unwrap().1.response_data.unwrap(), version).unwrap().1
}

#[test]
fn a_condition_needs_alter_on_the_cluster_and_the_usual_permission() {
    let settings = [
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", "User:ANONYMOUS"),
    ];
    let allow = |resource_type, name: &str, operation| m::create_acls_request::AclCreation {
        resource_type,
        resource_name: name.into(),
        resource_pattern_type: 3,
        principal: "User:alice".into(),
        host: "*".into(),
        operation,
        permission_type: 3,
        ..<_>::default()
    };
    // All operations on all topics and groups, and Alter on the cluster.
    let acls = [allow(2, "*", 2), allow(3, "*", 2), allow(4, "kafka-cluster", 7)];
    for (granted, want) in [
        (&acls[..2], ErrorCode::ClusterAuthorizationFailed),
        (&acls[1..], ErrorCode::TopicAuthorizationFailed),
        (&acls[..], OK),
    ] {
        for is_forwarded in [false, true] {
            let (node, id) = start(&formatted(), &settings);
            call(&node, 3, &m::CreateAclsRequest { creations: granted.to_vec(), ..<_>::default() });
            let created = as_alice(&node, is_forwarded, 7, &mirror_creation("u"));
            let grown = as_alice(&node, is_forwarded, 3, &growth(3, when(id, Active)));
            let stored = as_alice(&node, false, 9, &commit_request(&[1], when(id, Active)));
            let altered = as_alice(&node, is_forwarded, 1, &change(BEGIN, when(id, Active)));
            let errors = [
                created.topics[0].error_code,
                grown.results[0].error_code,
                stored.topics[0].partitions[0].error_code,
                altered.responses[0].error_code,
            ];
            assert_eq!(errors.map(code), [want; 4], "forwarded: {is_forwarded}");
        }
    }
}

#[test]
fn a_controller_without_support_prevents_mirror_topics_until_it_restarts_upgraded() {
    let disk = formatted();
    let node = Node::start(&disk).unwrap();
    let controller_id = crate::requests::register_old_controller(&node);
    let message = call(&node, 7, &mirror_creation("t")).topics.remove(0).error_message.unwrap();
    assert!(message.contains(&format!("controller {controller_id}")), "{message}");
    drop(node);
    start(&disk, &[]);
}

#[test]
fn mirror_topics_and_brokers_without_support_exclude_each_other() {
    let register = |cluster: &mut Controller, id: i32, has_support: bool| {
        let mut request = registration(id, incarnation(id as u128));
        request.features.extend(has_support.then(|| m::broker_registration_request::Feature {
            name: mirror::FEATURE.name.into(),
            max_supported_version: 1,
            ..<_>::default()
        }));
        code(cluster.request::<m::BrokerRegistrationResponse>(request).error_code)
    };
    let create = |cluster: &mut Controller, name: &str| {
        cluster.request::<m::CreateTopicsResponse>(mirror_creation(name)).topics.remove(0)
    };
    let cluster = &mut Controller::brokers(&[1]);
    assert_eq!([register(cluster, 1, true), register(cluster, 2, false)], [OK; 2]);
    assert!(
        create(cluster, "t").error_message.unwrap().contains("broker 2"),
        "although it is fenced"
    );
    assert_eq!(register(cluster, 2, true), OK);
    let id = create(cluster, "t").topic_id;
    for (settings, state) in [(BEGIN, Active), (FINISH, Promoting)] {
        assert_eq!(register(cluster, 3, false), ErrorCode::UnsupportedVersion);
        assert!(cluster.controller.take_notices()[0].contains("mirror topics, such as t"));
        cluster.run(change(settings, when(id, state)));
    }
    assert_eq!(register(cluster, 3, false), OK);

    // Controllers do not register at this level, so their support is unknown.
    let level = m::FeatureLevelRecord {
        name: "metadata.version".into(),
        feature_level: 14,
        ..<_>::default()
    };
    cluster.append(&[VersionedRecord::v0(level)]);
    assert!(create(cluster, "u").error_message.unwrap().contains("metadata.version 15"));
}

#[test]
fn a_stalled_mirror_is_a_warning_until_the_promotion() {
    let stalled = |node: &Node| {
        node.broker.health_issues().into_iter().find(|it| it.cause.name() == "mirror-stalled")
    };
    let expect_stall = |node: &Node| {
        node.pass(50_000);
        assert_eq!(stalled(node), None);
        node.pass(25_000);
        let issue = stalled(node).unwrap();
        assert!(issue.message.ends_with("(t-0, t-1); run `ottla mirror status`"), "{issue:?}");
        assert!(!issue.is_critical());
    };
    let disk = formatted();
    let (node, id) = start(&disk, &[]);
    expect_stall(&node);
    node.broker.shut_down();
    drop(node);
    let node = Node::start_with(&disk, &[]).unwrap();
    expect_stall(&node);
    assert_eq!(alter(&node, BEGIN, when(id, Active)), OK);
    assert_eq!(alter(&node, FINISH, when(id, Promoting)), OK);
    node.pass(15_000);
    assert_eq!(stalled(&node), None);
}
