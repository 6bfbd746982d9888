//! Who is let in, and who may do what: each guard, by a client that tries to get around it.

mod denials;
mod envelope;
mod group_topics;
mod tokens;

use std::sync::Arc;

use bytes::Bytes;
use ottla_broker::request::api::{APIS, Rule, find};
use ottla_broker::security::{Machine, Sasl};
use ottla_broker::{Listener, ListenerKind};
use ottla_config::BrokerConfig;
use ottla_protocol::ErrorCode;
use ottla_protocol::codec::{ApiRequest, Message};
use ottla_protocol::messages as m;
use ottla_security::sasl::client::{Client as SaslClient, Credentials};
use ottla_security::sasl::{Hash, Mechanism};
use ottla_test_node::node::{Client, Node, formatted};

pub(crate) const AUTHORIZER: (&str, &str) =
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
pub(crate) const SETTINGS: [(&str, &str); 2] = [AUTHORIZER, ("super.users", "User:admin")];

const ALLOW: i8 = 3;
const DENY: i8 = 2;
const TOPIC: i8 = 2;

fn listener(kind: ListenerKind, sasl: Option<Arc<Sasl>>) -> Listener {
    let name = "CLIENT".to_owned();
    Listener { name, kind, advertised: None, port: 9092, gateway: None, sasl }
}

pub(crate) fn connect(node: &Node, user: &str) -> Client {
    node.connect_as(&format!("User:{user}"), listener(ListenerKind::Broker, None))
}

fn add_acl(node: &Node, (user, topic): (&str, &str), rule: (i8, i8)) {
    create_acl(node, user, rule, (TOPIC, topic));
}

pub(crate) fn allow(node: &Node, user: &str, operation: i8, resource: (i8, &str)) {
    create_acl(node, user, (operation, ALLOW), resource);
}

fn create_acl(
    node: &Node,
    user: &str,
    (operation, permission): (i8, i8),
    (kind, name): (i8, &str),
) {
    let creation = m::create_acls_request::AclCreation {
        resource_type: kind,
        resource_name: name.into(),
        resource_pattern_type: 3,
        principal: format!("User:{user}").into(),
        host: "*".into(),
        operation,
        permission_type: permission,
        ..Default::default()
    };
    let request = m::CreateAclsRequest { creations: vec![creation], ..Default::default() };
    let answer = connect(node, "admin").call(node, 3, &request);
    assert_eq!(answer.results[0].error_code, 0, "{answer:?}");
}

fn create_topic(node: &Node, client: &mut Client, name: &str) -> i16 {
    let topic = m::create_topics_request::CreatableTopic {
        name: name.into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let topics = vec![topic];
    let request = m::CreateTopicsRequest { topics, timeout_ms: 1000, ..Default::default() };
    client.call(node, 7, &request).topics[0].error_code
}

/// What a Metadata request says of a topic.
fn describe(node: &Node, user: &str, topic: &str) -> ErrorCode {
    let topics = vec![m::metadata_request::MetadataRequestTopic {
        name: Some(topic.into()),
        ..Default::default()
    }];
    let request = m::MetadataRequest { topics: Some(topics), ..Default::default() };
    let answer = connect(node, user).call(node, 12, &request);
    ErrorCode::from_code(answer.topics[0].error_code).unwrap()
}

#[test]
fn only_these_apis_are_open_to_everybody() {
    let open = APIS.iter().filter(|row| row.rule == Rule::Open).map(|row| row.name());
    let expected = [
        "SaslHandshake",
        "ApiVersions",
        "SaslAuthenticate",
        // They look at the requester themselves.
        "CreateDelegationToken",
        "RenewDelegationToken",
        "ExpireDelegationToken",
        "DescribeDelegationToken",
        // Addresses, which every client needs.
        "DescribeCluster",
        "GetTelemetrySubscriptions",
        "PushTelemetry",
    ];
    assert_eq!(open.collect::<Vec<_>>(), expected);
}

/// Sends a request as it is by default to a listener, and expects a refusal in its answer.
fn refused<R: ApiRequest>(node: &Node, kind: ListenerKind) {
    let version = *find(R::API).unwrap().versions.end();
    let mut client = node.connect_as("User:mallory", listener(kind, None));
    let answer = client.call(node, version, &R::default());
    let mut refusal = R::Response::default();
    assert!(refusal.fail(31, Some("not authorized")), "{} has no place for an error", R::NAME);
    assert_eq!(answer, refusal, "{}", R::NAME);
}

#[test]
fn what_nodes_say_to_each_other_is_not_taken_from_clients() {
    let node = Node::start_with(&formatted(), &SETTINGS).unwrap();
    macro_rules! refused {
        ($($request:ident)*) => { $(refused::<m::$request>(&node, ListenerKind::Controller);)* };
    }
    refused! {
        VoteRequest BeginQuorumEpochRequest EndQuorumEpochRequest FetchSnapshotRequest
        AlterPartitionRequest EnvelopeRequest BrokerRegistrationRequest BrokerHeartbeatRequest
        AllocateProducerIdsRequest ControllerRegistrationRequest AssignReplicasToDirsRequest
        UpdateRaftVoterRequest UnregisterBrokerRequest UnregisterControllerRequest UpdateFeaturesRequest
        AddRaftVoterRequest RemoveRaftVoterRequest
    }
    // They have other answers, or are on the brokers' listeners.
    let by_client = |version, request| {
        let mut client = connect(&node, "mallory");
        client.call::<m::AddPartitionsToTxnRequest>(&node, version, &request)
    };
    assert_eq!(by_client(5, Default::default()).error_code, 31);
    let topic = m::write_txn_markers_request::WritableTxnMarkerTopic {
        name: "t".into(),
        partition_indexes: vec![0],
        ..Default::default()
    };
    let marker = m::write_txn_markers_request::WritableTxnMarker {
        topics: vec![topic],
        ..Default::default()
    };
    let request = m::WriteTxnMarkersRequest { markers: vec![marker], ..Default::default() };
    let answer = connect(&node, "mallory").call(&node, 2, &request);
    assert_eq!(answer.markers[0].topics[0].partitions[0].error_code, 31);
}

#[test]
fn a_denial_is_not_overtaken_and_rules_count_at_once() {
    let node = Node::start_with(&formatted(), &SETTINGS).unwrap();
    assert_eq!(create_topic(&node, &mut connect(&node, "alice"), "t"), 29);
    assert_eq!(create_topic(&node, &mut connect(&node, "admin"), "t"), 0);
    let refused = ErrorCode::TopicAuthorizationFailed;
    assert_eq!(describe(&node, "alice", "t"), refused);
    assert_eq!(describe(&node, "alice", "nothing"), refused, "it tells which topics exist");
    add_acl(&node, ("alice", "*"), (8, ALLOW));
    assert_eq!(describe(&node, "alice", "t"), ErrorCode::None);
    assert_eq!(describe(&node, "bob", "t"), refused);
    add_acl(&node, ("alice", "t"), (8, DENY));
    assert_eq!(describe(&node, "alice", "t"), refused);
    assert_eq!(describe(&node, "admin", "t"), ErrorCode::None);
}

#[test]
fn transactions_and_offsets_of_others_are_not_touched() {
    let node = Node::start_with(&formatted(), &SETTINGS).unwrap();
    let mut client = connect(&node, "mallory");
    let init = m::InitProducerIdRequest {
        transactional_id: Some("pay".into()),
        producer_id: -1,
        producer_epoch: -1,
        ..Default::default()
    };
    assert_eq!(client.call(&node, 5, &init).error_code, 53);
    let end = m::EndTxnRequest { transactional_id: "pay".into(), ..Default::default() };
    assert_eq!(client.call(&node, 5, &end).error_code, 53);
    let offsets = m::AddOffsetsToTxnRequest {
        transactional_id: "pay".into(),
        group_id: "g".into(),
        ..Default::default()
    };
    assert_eq!(client.call(&node, 4, &offsets).error_code, 53);
    let topic = m::offset_commit_request::OffsetCommitRequestTopic {
        name: "t".into(),
        partitions: vec![Default::default()],
        ..Default::default()
    };
    let commit =
        m::OffsetCommitRequest { group_id: "g".into(), topics: vec![topic], ..Default::default() };
    assert_eq!(client.call(&node, 9, &commit).topics[0].partitions[0].error_code, 30);
    let leave = m::LeaveGroupRequest { group_id: "g".into(), ..Default::default() };
    assert_eq!(client.call(&node, 5, &leave).error_code, 30);
}

#[test]
fn a_node_that_does_not_know_the_rules_yet_lets_in_super_users_only() {
    // Its controller is another node, which it has not heard of anything.
    let settings = [
        AUTHORIZER,
        ("super.users", "User:admin"),
        ("allow.everyone.if.no.acl.found", "true"),
        ("process.roles", "broker"),
        ("node.id", "2"),
        ("listeners", "PLAINTEXT://localhost:9092"),
    ];
    let disk = ottla_test_node::node::formatted_for(2, false);
    let (node, _) = Node::prepare(&disk, &settings, usize::MAX).unwrap();
    assert_eq!(describe(&node, "alice", "t"), ErrorCode::TopicAuthorizationFailed);
    assert_eq!(describe(&node, "admin", "t"), ErrorCode::UnknownTopicOrPartition);
}

#[test]
fn allow_everyone_ignores_case_and_surrounding_whitespace() {
    for (value, is_allowed) in [("True", true), (" TRUE\n", true), ("yes", false), ("", false)] {
        let settings = [AUTHORIZER, ("allow.everyone.if.no.acl.found", value)];
        let node = Node::start_with(&formatted(), &settings).unwrap();
        let error = create_topic(&node, &mut connect(&node, "alice"), "t");
        assert_eq!(error == 0, is_allowed, "{value:?}");
    }
}

// Logging in.

const USERS: &str = "PlainLoginModule required user_alice=\"pencil\";";

fn sasl(more: &[(&str, &str)]) -> Arc<Sasl> {
    let mut settings = vec![
        ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256"),
        ("listener.name.client.plain.sasl.jaas.config", USERS),
        ("listener.name.client.scram-sha-256.sasl.jaas.config", "ScramLoginModule required;"),
    ];
    settings.extend_from_slice(more);
    let (config, _) = BrokerConfig::load(None, &settings).unwrap();
    Arc::new(Sasl::new(&config, "CLIENT", Machine::default()).unwrap())
}

fn unauthenticated(node: &Node, more: &[(&str, &str)]) -> Client {
    node.connect_as(ottla_broker::ANONYMOUS, listener(ListenerKind::Broker, Some(sasl(more))))
}

fn handshake(node: &Node, client: &mut Client, mechanism: &str) -> Option<i16> {
    let request = m::SaslHandshakeRequest { mechanism: mechanism.into() };
    client.ask(node, 1, &request);
    client.answer::<m::SaslHandshakeRequest>(1).map(|answer| answer.error_code)
}

fn authenticate(
    node: &Node,
    client: &mut Client,
    message: Vec<u8>,
) -> Option<m::SaslAuthenticateResponse> {
    let request = m::SaslAuthenticateRequest { auth_bytes: message.into(), ..Default::default() };
    client.ask(node, 2, &request);
    client.answer::<m::SaslAuthenticateRequest>(2)
}

fn plain(password: &str) -> Vec<u8> {
    format!("\0alice\0{password}").into_bytes()
}

#[test]
fn nothing_is_answered_before_the_log_in() {
    let node = Node::start(&formatted()).unwrap();
    let ask = |client: &mut Client| {
        client.ask(&node, 12, &m::MetadataRequest::default());
        client.answer::<m::MetadataRequest>(12)
    };
    let mut client = unauthenticated(&node, &[]);
    assert!(ask(&mut client).is_none() && client.connection.should_close().is_some());
    assert!(client.connection.frame_bytes_max() < 1_000_000, "strangers may send a lot");

    // Versions once, then the mechanism, then the password; and a wrong one ends it, after a while.
    let mut client = unauthenticated(&node, &[]);
    client.call(&node, 0, &m::ApiVersionsRequest::default());
    assert_eq!(handshake(&node, &mut client, "PLAIN"), Some(0));
    assert!(authenticate(&node, &mut client, plain("pen")).is_none(), "it is answered at once");
    assert!(!client.connection.ready_for_frame());
    node.pass(100);
    client.settle(&node);
    let answer = client.answer::<m::SaslAuthenticateRequest>(2).unwrap();
    assert_eq!(answer.error_code, 58);
    assert!(client.connection.should_close().is_some());

    let mut client = unauthenticated(&node, &[]);
    assert_eq!(handshake(&node, &mut client, "PLAIN"), Some(0));
    assert_eq!(authenticate(&node, &mut client, plain("pencil")).unwrap().error_code, 0);
    assert!(ask(&mut client).is_some());
    assert_eq!(client.connection.frame_bytes_max(), u32::MAX);
}

#[test]
fn a_rejected_token_is_reported_although_the_client_does_not_acknowledge_it() {
    let node = Node::start(&formatted()).unwrap();
    let module =
        ("listener.name.client.oauthbearer.sasl.jaas.config", "OAuthBearerLoginModule required;");
    let mut client = unauthenticated(&node, &[("sasl.enabled.mechanisms", "OAUTHBEARER"), module]);
    assert_eq!(handshake(&node, &mut client, "OAUTHBEARER"), Some(0));
    let response = authenticate(&node, &mut client, b"n,,\x01auth=Bearer a.b.\x01\x01".to_vec());
    assert_eq!(&response.unwrap().auth_bytes[..], br#"{"status":"invalid_token"}"#);
    let issues = node.broker.health_issues();
    assert!(issues.iter().any(|issue| issue.cause.name() == "log-in"), "{issues:?}");
}

#[test]
fn only_costly_sasl_steps_leave_the_network_thread() {
    let node = Node::start(&formatted()).unwrap();
    let settings = [
        ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,OAUTHBEARER"),
        ("listener.name.client.oauthbearer.sasl.jaas.config", "OAuthBearerLoginModule required;"),
    ];
    for (mechanism, message, runs) in [
        ("PLAIN", plain("pencil"), 0),
        ("PLAIN", plain(&"p".repeat(20_000)), 1),
        ("SCRAM-SHA-256", b"n,,n=alice,r=abc".to_vec(), 0),
        ("SCRAM-SHA-256", b"n,,n=id,r=abc,TokenAuth=true".to_vec(), 1),
        ("OAUTHBEARER", b"n,,\x01auth=Bearer a.b.\x01\x01".to_vec(), 1),
    ] {
        let mut client = unauthenticated(&node, &settings);
        let before = node.world.blocking_runs();
        assert_eq!(handshake(&node, &mut client, mechanism), Some(0));
        authenticate(&node, &mut client, message);
        assert_eq!(node.world.blocking_runs() - before, runs, "{mechanism}");
    }
}

#[test]
fn a_blank_plain_password_does_not_authenticate() {
    let node = Node::start(&formatted()).unwrap();
    let module = "PlainLoginModule required user_alice=\" \";";
    let mut client =
        unauthenticated(&node, &[("listener.name.client.plain.sasl.jaas.config", module)]);
    assert_eq!(handshake(&node, &mut client, "PLAIN"), Some(0));
    assert_eq!(authenticate(&node, &mut client, plain(" ")), None, "only a failure is delayed");
}

#[test]
fn a_mechanisms_settings_are_trimmed() {
    let key = "sasl.kerberos.service.name";
    for prefix in ["", "listener.name.a.", "listener.name.a.gssapi."] {
        let (config, _) =
            BrokerConfig::load(None, &[(&format!("{prefix}{key}"), "kafka \n")]).unwrap();
        assert_eq!(config.mechanism_text("A", "GSSAPI", key), Some("kafka"), "{prefix}");
    }
}

#[test]
fn the_inter_broker_protocol_is_trimmed() {
    let file = "process.roles=broker\nnode.id=2\ncontroller.quorum.voters=1@localhost:9093\n\
                controller.listener.names=CONTROLLER\nsecurity.inter.broker.protocol=PLAINTEXT \n";
    assert_eq!(BrokerConfig::load(Some(file), &[]).unwrap().0.inter_broker_listener(), "PLAINTEXT");
}

#[test]
fn who_does_not_log_in_is_closed() {
    let node = Node::start(&formatted()).unwrap();
    let mut client = unauthenticated(&node, &[]);
    client.call(&node, 0, &m::ApiVersionsRequest::default());
    node.pass(29_000);
    client.settle(&node);
    assert!(client.connection.should_close().is_none());
    node.pass(1_000);
    client.settle(&node);
    assert!(client.connection.should_close().is_some());
}

#[test]
fn a_session_that_is_over_takes_nothing_but_a_new_log_in() {
    let node = Node::start(&formatted()).unwrap();
    let limited = [("connections.max.reauth.ms", "60000")];
    let log_in = || {
        let mut client = unauthenticated(&node, &limited);
        handshake(&node, &mut client, "PLAIN");
        let answer = authenticate(&node, &mut client, plain("pencil")).unwrap();
        assert_eq!((answer.error_code, answer.session_lifetime_ms), (0, 60_000));
        client
    };
    let mut client = log_in();
    node.pass(59_000);
    client.call(&node, 12, &m::MetadataRequest::default());
    node.pass(1_000);
    client.ask(&node, 12, &m::MetadataRequest::default());
    assert!(client.response().is_none() && client.connection.should_close().is_some());

    let mut client = log_in();
    node.pass(70_000);
    assert_eq!(handshake(&node, &mut client, "PLAIN"), Some(0));
    assert_eq!(authenticate(&node, &mut client, plain("pencil")).unwrap().error_code, 0);
    client.call(&node, 12, &m::MetadataRequest::default());
    assert_eq!(handshake(&node, &mut client, "PLAIN"), Some(34), "again at once");
}

/// Sets a user's SCRAM-SHA-256 password, or deletes it.
fn set_password(node: &Node, user: &str, password: Option<&str>) {
    use m::alter_user_scram_credentials_request::{
        ScramCredentialDeletion, ScramCredentialUpsertion,
    };
    let mut request = m::AlterUserScramCredentialsRequest::default();
    match password {
        Some(password) => request.upsertions.push(ScramCredentialUpsertion {
            name: user.into(),
            mechanism: 1,
            iterations: 4096,
            salt: Bytes::from_static(b"salt"),
            salted_password: Hash::Sha256
                .salted_password(password.as_bytes(), b"salt", 4096)
                .into(),
            ..Default::default()
        }),
        None => request.deletions.push(ScramCredentialDeletion {
            name: user.into(),
            mechanism: 1,
            ..Default::default()
        }),
    }
    let response = node.connect().call(node, 0, &request);
    assert!(response.results.iter().all(|result| result.error_code == 0), "{response:?}");
}

/// Authenticates with the password `secret`. Returns `None` while a rejection is delayed.
fn log_in_with_scram(node: &Node, user: &str) -> Option<Client> {
    let mechanism = Mechanism::Scram(Hash::Sha256);
    let credentials =
        Credentials::Password { user: user.to_owned(), password: "secret".into(), is_token: false };
    let mut sasl = SaslClient::new(mechanism, &credentials, ("nonce".to_owned(), 0)).unwrap();
    let mut client = unauthenticated(node, &[]);
    handshake(node, &mut client, mechanism.name());
    let first = authenticate(node, &mut client, sasl.first()).unwrap();
    let last = sasl.step(&first.auth_bytes).unwrap().unwrap();
    let response = authenticate(node, &mut client, last)?;
    assert_eq!(sasl.step(&response.auth_bytes), Ok(None));
    Some(client)
}

#[test]
fn a_user_of_the_metadata_logs_in_after_the_other_was_deleted_and_the_node_restarted() {
    let disk = formatted();
    {
        let node = Node::start(&disk).unwrap();
        for (user, password) in [("a", Some("secret")), ("b", Some("secret")), ("a", None)] {
            set_password(&node, user, password);
        }
        node.broker.shut_down();
    }
    let node = Node::start(&disk).unwrap();
    assert!(log_in_with_scram(&node, "b").is_some());
    assert!(log_in_with_scram(&node, "a").is_none());
}

#[test]
fn only_the_removal_of_its_credential_closes_a_connection() {
    let node = Node::start(&formatted()).unwrap();
    let mut clients = ["changed", "removed", "added-again", "untouched"].map(|user| {
        set_password(&node, user, Some("secret"));
        log_in_with_scram(&node, user).unwrap()
    });
    for (user, password) in [
        ("changed", Some("new")),
        ("removed", None),
        ("added-again", None),
        ("added-again", Some("secret")),
    ] {
        set_password(&node, user, password);
    }
    let is_served = |client: &mut Client| {
        client.ask(&node, 12, &m::MetadataRequest::default());
        client.response().is_some() && client.connection.should_close().is_none()
    };
    assert_eq!(clients.each_mut().map(is_served), [true, false, false, true]);
    assert!(is_served(&mut log_in_with_scram(&node, "added-again").unwrap()));
}

#[test]
fn a_denied_topic_is_listed_once_when_the_controller_times_out() {
    const DELETE: i8 = 6;
    let node = Node::start_with(&formatted(), &SETTINGS).unwrap();
    for name in ["allowed", "denied"] {
        assert_eq!(create_topic(&node, &mut connect(&node, "admin"), name), 0);
    }
    add_acl(&node, ("bob", "allowed"), (DELETE, ALLOW));
    let topic_names = vec!["allowed".into(), "denied".into()];
    let request = m::DeleteTopicsRequest { topic_names, timeout_ms: 1000, ..Default::default() };
    let frame = ottla_protocol::frame::encode_request(5, 5, None, &request).unwrap().bytes;
    // No job runs, so the deletion is not committed in time.
    let mut client = connect(&node, "bob");
    client.connection.frame(frame.slice(4..), node.broker.env().now());
    node.world.advance(60_000);
    client.connection.poll(node.broker.env().now());
    let response = client.answer::<m::DeleteTopicsRequest>(5).unwrap();
    let results = response.responses.iter().map(|t| (t.name.as_deref().unwrap(), t.error_code));
    let want = [
        ("allowed", ErrorCode::RequestTimedOut.code()),
        ("denied", ErrorCode::TopicAuthorizationFailed.code()),
    ];
    assert_eq!(results.collect::<Vec<_>>(), want);
}

#[test]
fn only_a_broker_gets_offsets_for_lag_without_a_topic_acl() {
    use m::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
    let node = Node::start_with(&formatted(), &SETTINGS).unwrap();
    assert_eq!(create_topic(&node, &mut connect(&node, "admin"), "t"), 0);
    let cluster_action = m::create_acls_request::AclCreation {
        resource_type: 4,
        resource_name: "kafka-cluster".into(),
        resource_pattern_type: 3,
        principal: "User:broker".into(),
        host: "*".into(),
        operation: 9,
        permission_type: ALLOW,
        ..Default::default()
    };
    let request = m::CreateAclsRequest { creations: vec![cluster_action], ..Default::default() };
    assert_eq!(connect(&node, "admin").call(&node, 3, &request).results[0].error_code, 0);
    let mut partition = ListOffsetsPartition { timestamp: -1, ..Default::default() };
    // The field's length is not a multiple of an offset's.
    let field = ottla_protocol::codec::UnknownTaggedField { tag: 20_300, data: vec![0; 11].into() };
    partition.unknown_tagged_fields.push(field);
    let topic =
        ListOffsetsTopic { name: "t".into(), partitions: vec![partition], ..Default::default() };
    let request =
        m::ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() };
    for (user, error) in [("broker", ErrorCode::None), ("bob", ErrorCode::TopicAuthorizationFailed)]
    {
        let response = connect(&node, user).call(&node, 6, &request);
        let result = &response.topics[0].partitions[0];
        assert_eq!(result.error_code, error.code(), "{user}");
        assert_eq!(result.unknown_tagged_fields.is_empty(), user == "bob");
    }
}

#[cfg(feature = "kerberos")]
#[test]
fn the_last_gssapi_token_after_a_version_0_handshake_gets_no_response() {
    use ottla_security::kerberos::{Keytab, sample};
    let node = Node::start(&formatted()).unwrap();
    let module = format!("Krb5LoginModule required principal=\"{}\";", sample::SERVICE);
    let sasl = sasl(&[
        ("sasl.enabled.mechanisms", "GSSAPI"),
        ("listener.name.client.gssapi.sasl.jaas.config", &module),
    ]);
    let keytab = sample::keytab_file(&[(sample::SERVICE, 2, 18, &sample::SERVICE_KEY)]);
    sasl.kerberos().unwrap().set_keytab(Keytab::parse(&keytab).unwrap()).unwrap();
    let now_ms = node.broker.env().now().wall.0;
    let ticket = sample::ticket_until("alice@EXAM", now_ms / 1000 + 60).unwrap();
    let ticket = Credentials::Ticket(Box::new(ticket));
    let mut gssapi = SaslClient::new(Mechanism::Gssapi, &ticket, ("seed".into(), now_ms)).unwrap();

    let mut client =
        node.connect_as(ottla_broker::ANONYMOUS, listener(ListenerKind::Broker, Some(sasl)));
    client.call(&node, 0, &m::SaslHandshakeRequest { mechanism: "GSSAPI".into() });
    client.send(&node, gssapi.first().into());
    let last = gssapi.step(&client.response().unwrap()[4..]).unwrap().unwrap();
    client.send(&node, last.into());
    assert_eq!(client.response(), None);
    client.call(&node, 12, &m::MetadataRequest::default());
}

#[test]
fn an_empty_frame_before_the_handshake_closes_the_connection() {
    let node = Node::start(&formatted()).unwrap();
    let mut client = unauthenticated(&node, &[]);
    client.send(&node, Bytes::new());
    assert!(client.connection.should_close().is_some());
}

#[test]
fn an_invalid_api_versions_request_may_be_repeated_before_authentication() {
    let node = Node::start(&formatted()).unwrap();
    for version in [0, 3] {
        let mut client = unauthenticated(&node, &[]);
        let mut request = m::ApiVersionsRequest::default();
        assert_eq!(client.call(&node, 3, &request).error_code, ErrorCode::InvalidRequest.code());
        if version >= 3 {
            request.client_software_name = "test".into();
            request.client_software_version = "1".into();
        }
        assert_eq!(client.call(&node, version, &request).error_code, 0);
        client.ask(&node, version, &request);
        assert!(client.connection.should_close().is_some(), "a second valid v{version}");
    }
}

#[test]
fn a_negative_sasl_message_limit_does_not_reject_every_message() {
    let node = Node::start(&formatted()).unwrap();
    let client = unauthenticated(&node, &[("sasl.server.max.receive.size", "-1")]);
    assert_eq!(client.connection.frame_bytes_max(), 512 << 10);
}

#[test]
fn cluster_action_records_only_the_first_store_id() {
    use m::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
    let node = Node::start_with(&formatted(), &SETTINGS).unwrap();
    allow(&node, "broker", 9, (4, "kafka-cluster"));
    for (user, key, operation, value, code) in [
        ("other", "id", 0, "a", 31),
        ("broker", "tombstones", 0, "a", 31),
        ("broker", "id", 0, "a", 0),
        ("broker", "id", 0, "b", 40),
        ("broker", "id", 1, "a", 31),
    ] {
        let config = AlterableConfig {
            name: format!("ottla.remote.storage.{key}").into(),
            config_operation: operation,
            value: Some(value.into()),
            ..Default::default()
        };
        let resources = vec![AlterConfigsResource {
            resource_type: 4,
            configs: vec![config],
            ..Default::default()
        }];
        let request = m::IncrementalAlterConfigsRequest { resources, ..Default::default() };
        let response = connect(&node, user).call(&node, 1, &request);
        assert_eq!(response.responses[0].error_code, code, "{user} {key} {operation} {value}");
    }
}

#[test]
fn a_denied_change_of_a_topics_settings_has_an_error_message() {
    let node = Node::start_with(&formatted(), &SETTINGS).unwrap();
    let resources = vec![m::incremental_alter_configs_request::AlterConfigsResource {
        resource_type: 2,
        resource_name: "t".into(),
        ..Default::default()
    }];
    let request = m::IncrementalAlterConfigsRequest { resources, ..Default::default() };
    // In a cluster, brokers forward the request to the controller listener.
    for kind in [ListenerKind::Broker, ListenerKind::Controller] {
        let mut client = node.connect_as("User:stranger", listener(kind, None));
        let result = client.call(&node, 1, &request).responses.remove(0);
        assert_eq!(
            (result.error_code, result.error_message.as_deref()),
            (29, Some("not authorized"))
        );
    }
}

#[test]
fn restoring_a_topic_needs_alter_on_the_cluster() {
    let node = Node::start_with(&formatted(), &SETTINGS).unwrap();
    allow(&node, "creator", 5, (4, "kafka-cluster"));
    let mut topic =
        m::create_topics_request::CreatableTopic { name: "t".into(), ..Default::default() };
    let (id, leader_epoch) = (ottla_protocol::Uuid([7; 16]), ottla_protocol::ids::LeaderEpoch(9));
    ottla_metadata::RestoredTopic { id, leader_epoch, next_producer_id: 0 }.attach(&mut topic);
    let request =
        m::CreateTopicsRequest { topics: vec![topic], timeout_ms: 1000, ..Default::default() };
    assert_eq!(connect(&node, "creator").call(&node, 7, &request).topics[0].error_code, 31);
}

#[test]
fn a_changed_acl_applies_to_a_connections_next_produce_and_fetch() {
    const READ: i8 = 3;
    const WRITE: i8 = 4;
    let node = Node::start_with(&formatted(), &SETTINGS).unwrap();
    connect(&node, "admin").call(&node, 7, &crate::fetch::create());
    let fetch = m::FetchRequest { max_wait_ms: 0, ..crate::fetch::fetch(&[0]) };
    let mut client = connect(&node, "alice");
    let (ok, denied) = (0, ErrorCode::TopicAuthorizationFailed.code());
    for (rule, want) in [
        ((WRITE, ALLOW), (ok, denied)),
        ((WRITE, DENY), (denied, denied)),
        ((READ, ALLOW), (denied, ok)),
        ((READ, DENY), (denied, denied)),
    ] {
        add_acl(&node, ("alice", "t"), rule);
        for _ in 0..2 {
            let produced = client.call(&node, 9, &crate::fetch::produce()).responses.remove(0);
            let fetched = client.call(&node, 11, &fetch).responses.remove(0);
            let errors =
                (produced.partition_responses[0].error_code, fetched.partitions[0].error_code);
            assert_eq!(errors, want, "after {rule:?}");
        }
    }
}

#[test]
fn a_follower_lists_offsets_with_only_cluster_action() {
    use m::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
    const CLUSTER_ACTION: i8 = 9;
    let node = Node::start_with(&formatted(), &SETTINGS).unwrap();
    assert_eq!(create_topic(&node, &mut connect(&node, "admin"), "t"), 0);
    allow(&node, "node", CLUSTER_ACTION, (4, "kafka-cluster"));
    let denied = ErrorCode::TopicAuthorizationFailed.code();
    for (user, replica_id, want) in [("node", 2, 0), ("node", -1, denied), ("bob", 2, denied)] {
        let partitions = vec![ListOffsetsPartition { timestamp: -2, ..Default::default() }];
        let topics = vec![ListOffsetsTopic { name: "t".into(), partitions, ..Default::default() }];
        let request = m::ListOffsetsRequest { replica_id, topics, ..Default::default() };
        let response = connect(&node, user).call(&node, 9, &request);
        assert_eq!(response.topics[0].partitions[0].error_code, want, "{user} {replica_id}");
    }
}
