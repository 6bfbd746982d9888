//! A request beyond a limit changes nothing, and each of its items gets POLICY_VIOLATION.

use std::collections::BTreeSet;

use ottla_fixtures::controller::Cluster;
use ottla_metadata::ConfigResource;
use ottla_protocol::messages as m;
use ottla_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use ottla_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use ottla_protocol::messages::alter_user_scram_credentials_request::ScramCredentialDeletion;
use ottla_protocol::messages::create_acls_request::AclCreation;
use ottla_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use ottla_protocol::messages::delete_acls_request::DeleteAclsFilter;
use ottla_protocol::messages::elect_leaders_request::TopicPartitions;
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};

const POLICY_VIOLATION: i16 = 44;
const TOO_MANY: usize = 100_001;
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;

fn resource(kind: i8, name: &str, key: &str, operation: i8, value: &str) -> AlterConfigsResource {
    let value = (operation != DELETE).then(|| value.into());
    let config = AlterableConfig {
        name: key.into(),
        config_operation: operation,
        value,
        ..Default::default()
    };
    AlterConfigsResource {
        resource_type: kind,
        resource_name: name.into(),
        configs: vec![config],
        ..Default::default()
    }
}

/// Returns the distinct error codes.
fn alter(cluster: &mut Cluster, resources: Vec<AlterConfigsResource>) -> Vec<i16> {
    let response: m::IncrementalAlterConfigsResponse =
        cluster.request(m::IncrementalAlterConfigsRequest { resources, ..Default::default() });
    let codes: BTreeSet<_> = response.responses.iter().map(|result| result.error_code).collect();
    codes.into_iter().collect()
}

fn acl(name: &str) -> AclCreation {
    AclCreation {
        resource_type: 2,
        resource_name: name.into(),
        resource_pattern_type: 3,
        principal: "User:a".into(),
        host: "*".into(),
        operation: 3,
        permission_type: 3,
        ..Default::default()
    }
}

fn any_acl() -> DeleteAclsFilter {
    DeleteAclsFilter {
        resource_type_filter: 1,
        resource_name_filter: None,
        pattern_type_filter: 1,
        principal_filter: None,
        host_filter: None,
        operation: 1,
        permission_type: 1,
        ..Default::default()
    }
}

fn delete_acls(cluster: &mut Cluster, filters: Vec<DeleteAclsFilter>) -> Vec<i16> {
    let response: m::DeleteAclsResponse =
        cluster.request(m::DeleteAclsRequest { filters, ..Default::default() });
    response.filter_results.iter().map(|result| result.error_code).collect()
}

#[test]
fn settings_of_too_many_resources_are_rejected() {
    let mut cluster = Cluster::brokers(&[1]);
    let groups = |count: usize| {
        let group = |number| {
            resource(
                ConfigResource::GROUP,
                &format!("g{number}"),
                "consumer.session.timeout.ms",
                SET,
                "50000",
            )
        };
        (0..count).map(group).collect()
    };
    let before = cluster.image().configs().count();
    assert_eq!(alter(&mut cluster, groups(100_000)), [POLICY_VIOLATION]);
    assert_eq!(cluster.image().configs().count(), before);
    assert_eq!(alter(&mut cluster, groups(20_000)), [0]);
    assert_eq!(cluster.image().configs().count(), before + 20_000);
}

#[test]
fn the_patterns_that_a_subscription_keeps_count_towards_the_limit() {
    let mut cluster = Cluster::brokers(&[1]);
    let patterns = |operation, numbers: std::ops::Range<usize>| {
        let patterns: Vec<_> = numbers.map(|number| format!("client_id=a{number}")).collect();
        vec![resource(ConfigResource::CLIENT_METRICS, "s", "match", operation, &patterns.join(","))]
    };
    assert_eq!(alter(&mut cluster, patterns(SET, 0..301)), [POLICY_VIOLATION]);
    assert_eq!(alter(&mut cluster, patterns(SET, 0..300)), [0]);
    assert_eq!(alter(&mut cluster, patterns(APPEND, 300..301)), [POLICY_VIOLATION]);
    assert_eq!(alter(&mut cluster, patterns(SET, 1..301)), [0]);
    assert_eq!(alter(&mut cluster, patterns(DELETE, 0..0)), [0]);
}

#[test]
fn a_pattern_that_takes_seconds_to_compile_is_rejected() {
    let mut cluster = Cluster::brokers(&[1]);
    for (pattern, want) in [
        (format!("(?i){}", r"[\s\S]".repeat(20)), POLICY_VIOLATION),
        (r"\W".repeat(16_000), POLICY_VIOLATION),
        (format!("(?i){}", r"\p{Any}".repeat(20)), POLICY_VIOLATION),
        (r"(?i)app-\w+-\d{3}".to_owned(), 0),
        (r"(?i)\w+-\w+-\d+\.\d+\.\d+".to_owned(), 0),
        (r"(?i)[\w.]+-[\w.]+-[\w.]+-[\d.]+-[\d.]+\s\d+".to_owned(), 0),
        (r"(?i)\S+-\S+-\S+-\S+-\S+-grüße-süß".to_owned(), 0),
    ] {
        let change = resource(
            ConfigResource::CLIENT_METRICS,
            "s",
            "match",
            SET,
            &format!("client_id={pattern}"),
        );
        assert_eq!(alter(&mut cluster, vec![change]), [want], "{pattern:.50}");
    }
}

#[test]
fn each_broker_resource_counts_the_cluster_wide_settings() {
    let mut cluster = Cluster::brokers(&[1]);
    let mut wide = resource(ConfigResource::BROKER, "", "plugin.key", SET, "1");
    let key = |number| AlterableConfig {
        name: format!("plugin.key{number}").into(),
        ..wide.configs[0].clone()
    };
    wide.configs = (0..2000).map(key).collect();
    assert_eq!(alter(&mut cluster, vec![wide]), [0]);
    let alias = |zeros| {
        resource(ConfigResource::BROKER, &format!("{}1", "0".repeat(zeros)), "plugin.key", SET, "1")
    };
    assert_eq!(alter(&mut cluster, (0..100).map(alias).collect()), [POLICY_VIOLATION]);
    assert_eq!(alter(&mut cluster, vec![alias(0)]), [0]);
}

#[test]
fn an_error_message_that_repeats_a_long_name_is_truncated() {
    let resources =
        vec![resource(ConfigResource::TOPIC, &"\u{1}".repeat(32_000), "retention.ms", SET, "1")];
    let response: m::IncrementalAlterConfigsResponse = Cluster::new()
        .request(m::IncrementalAlterConfigsRequest { resources, ..Default::default() });
    assert_eq!(response.responses[0].error_message.as_ref().unwrap().chars().count(), 2001);
}

#[test]
fn too_many_changes_are_rejected_in_each_api() {
    let mut cluster = Cluster::brokers(&[1, 2]);
    cluster.create("t", &[&[1]]);

    let entity = vec![EntityData { entity_type: "user".into(), ..Default::default() }];
    let ops = vec![OpData { key: "producer_byte_rate".into(), value: 1.0, ..Default::default() }];
    let entries = vec![EntryData { entity, ops, ..Default::default() }; TOO_MANY];
    let quotas: m::AlterClientQuotasResponse =
        cluster.request(m::AlterClientQuotasRequest { entries, ..Default::default() });
    assert_eq!(quotas.entries[0].error_code, POLICY_VIOLATION);
    let message = "the request has 100001 quotas; split it, because the limit is 70000";
    assert_eq!(quotas.entries[0].error_message.as_deref(), Some(message));

    let deletion = ScramCredentialDeletion { name: "u".into(), mechanism: 1, ..Default::default() };
    let request = m::AlterUserScramCredentialsRequest {
        deletions: vec![deletion; TOO_MANY],
        ..Default::default()
    };
    let users: m::AlterUserScramCredentialsResponse = cluster.request(request);
    assert_eq!(users.results[0].error_code, POLICY_VIOLATION);

    let partitions =
        vec![ReassignablePartition { replicas: Some(vec![2]), ..Default::default() }; TOO_MANY];
    let topics = vec![ReassignableTopic { name: "t".into(), partitions, ..Default::default() }];
    let moves: m::AlterPartitionReassignmentsResponse =
        cluster.request(m::AlterPartitionReassignmentsRequest { topics, ..Default::default() });
    assert_eq!(moves.responses[0].partitions[0].error_code, POLICY_VIOLATION);

    let topic =
        TopicPartitions { topic: "t".into(), partitions: vec![0; TOO_MANY], ..Default::default() };
    let elections: m::ElectLeadersResponse = cluster.request(m::ElectLeadersRequest {
        topic_partitions: Some(vec![topic]),
        ..Default::default()
    });
    assert_eq!(
        elections.replica_election_results[0].partition_result[0].error_code,
        POLICY_VIOLATION
    );

    let mut topic_names: Vec<_> = (1..TOO_MANY).map(|number| format!("t{number}").into()).collect();
    topic_names.push("t".into());
    let deletions: m::DeleteTopicsResponse = cluster.request(m::DeleteTopicsRequest {
        topic_names,
        timeout_ms: 1000,
        ..Default::default()
    });
    assert!(deletions.responses.iter().all(|result| result.error_code == POLICY_VIOLATION));
    assert!(cluster.image().topic("t").is_some());
}

#[test]
fn partitions_that_fail_their_placement_count_towards_the_limit() {
    let mut cluster = Cluster::brokers(&[1]);
    cluster.create("a", &[&[1]]);
    cluster.create("b", &[&[1]]);
    let topic = |name: &str| CreatePartitionsTopic {
        name: name.into(),
        count: 9_000,
        assignments: Some(Vec::new()),
        ..Default::default()
    };
    let request = m::CreatePartitionsRequest {
        topics: vec![topic("a"), topic("b")],
        timeout_ms: 1000,
        ..Default::default()
    };
    let response: m::CreatePartitionsResponse = cluster.request(request);
    let codes: Vec<_> = response.results.iter().map(|result| result.error_code).collect();
    assert_eq!(codes, [39, POLICY_VIOLATION]);
}

#[test]
fn filters_cannot_multiply_long_names_into_a_huge_response() {
    let mut cluster = Cluster::new();
    let creations = (0..400).map(|number| acl(&format!("{number:032000}"))).collect();
    cluster.run(m::CreateAclsRequest { creations, ..Default::default() });
    assert_eq!(
        delete_acls(&mut cluster, vec![any_acl(); 4]),
        [0, 0, POLICY_VIOLATION, POLICY_VIOLATION]
    );
}

#[test]
fn filters_that_need_many_indexes_of_many_acls_are_rejected() {
    let mut cluster = Cluster::new();
    let creations = (0..20_000).map(|number| acl(&format!("t{number}"))).collect();
    cluster.run(m::CreateAclsRequest { creations, ..Default::default() });
    let filter = |shape: u8| {
        let code = |bit: u8| if shape & bit == 0 { 1 } else { 3 };
        DeleteAclsFilter {
            resource_type_filter: code(1),
            pattern_type_filter: code(2),
            operation: code(4),
            permission_type: code(8),
            resource_name_filter: (shape & 16 != 0).then(|| "x".into()),
            host_filter: (shape & 32 != 0).then(|| "x".into()),
            principal_filter: Some("User:x".into()),
            ..any_acl()
        }
    };
    let codes = delete_acls(&mut cluster, (0..64).map(filter).collect());
    assert_eq!((codes[24], codes[63]), (0, POLICY_VIOLATION));
}
