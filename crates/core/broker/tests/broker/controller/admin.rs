//! Tests of the admin handlers in front of the controller.

use super::{CreatableTopic, Node, create_topic, formatted, m, node};

#[test]
fn deleting_a_topic_requires_delete_on_it_even_before_its_creation_commits() {
    const DELETE: i8 = 6;
    const DESCRIBE: i8 = 8;
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let settings = [("authorizer.class.name", authorizer), ("super.users", "User:ANONYMOUS")];
    for (resource_type, name, operation, code) in
        [(2, "t", DESCRIBE, 3), (2, "t", DELETE, 0), (4, "kafka-cluster", DELETE, 29)]
    {
        let node = Node::start_with(&formatted(), &settings).unwrap();
        let creations = vec![m::create_acls_request::AclCreation {
            resource_type,
            resource_name: name.into(),
            resource_pattern_type: 3,
            principal: "User:bob".into(),
            host: "*".into(),
            operation,
            permission_type: 3,
            ..Default::default()
        }];
        let mut admin = node.connect();
        admin.call(&node, 3, &m::CreateAclsRequest { creations, ..Default::default() });
        let listener = ottla_broker::Listener {
            name: "CLIENT".to_owned(),
            kind: ottla_broker::ListenerKind::Broker,
            advertised: None,
            port: 9092,
            gateway: None,
            sasl: None,
        };
        let mut bob = node.connect_as("User:bob", listener);

        // No job runs before the deletion arrives, so the creation is still uncommitted.
        let topics = vec![CreatableTopic {
            name: "t".into(),
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        }];
        let create = m::CreateTopicsRequest { topics, ..Default::default() };
        let frame = ottla_protocol::frame::encode_request(7, 5, None, &create).unwrap().bytes;
        admin.connection.frame(frame.slice(4..), node.broker.env().now());
        let delete = m::DeleteTopicsRequest {
            topic_names: vec!["t".into()],
            timeout_ms: 1000,
            ..Default::default()
        };
        assert_eq!(bob.call(&node, 5, &delete).responses[0].error_code, code, "{name} {operation}");
    }
}

#[test]
fn a_feature_update_without_a_timeout_waits_for_its_commit() {
    let node = node();
    let feature_updates = vec![m::update_features_request::FeatureUpdateKey {
        feature: "share.version".into(),
        max_version_level: 0,
        upgrade_type: 2,
        ..Default::default()
    }];
    let request = m::UpdateFeaturesRequest { feature_updates, timeout_ms: 0, ..Default::default() };
    assert_eq!(node.connect().call(&node, 1, &request).error_code, 0);
}

#[test]
fn described_topics_are_sorted_by_name_whether_or_not_they_exist() {
    use m::describe_topic_partitions_request::TopicRequest;
    let node = node();
    let mut client = node.connect();
    create_topic(&node, &mut client, "m", 1);
    let topics =
        ["z", "m", "a"].map(|name| TopicRequest { name: name.into(), ..Default::default() });
    let request =
        m::DescribeTopicPartitionsRequest { topics: topics.to_vec(), ..Default::default() };
    let described = client.call(&node, 0, &request).topics;
    assert_eq!(described.iter().map(|topic| topic.error_code).collect::<Vec<_>>(), [3, 0, 3]);
}
