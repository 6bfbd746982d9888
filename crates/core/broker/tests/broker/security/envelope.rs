//! Who may send an Envelope to a broker listener, and what it may carry.

use ottla_broker::ForwardedClient;
use ottla_broker::request::api::envelope::QUESTION;
use ottla_protocol::frame::encode_request;
use ottla_protocol::ids::BrokerId;

use super::*;

const CLUSTER_ACTION: i8 = 9;
const DENIED: Option<ErrorCode> = Some(ErrorCode::ClusterAuthorizationFailed);

/// Makes CLIENT the only broker listener. Nodes authenticate on it as `node`.
const ONE_LISTENER: [(&str, &str); 6] = [
    ("listeners", "CLIENT://localhost:9092,CONTROLLER://localhost:9093"),
    ("advertised.listeners", "CLIENT://localhost:9092"),
    ("listener.security.protocol.map", "CLIENT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT"),
    ("inter.broker.listener.name", "CLIENT"),
    ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
    ("sasl.enabled.mechanisms", "PLAIN"),
];
const MODULE: (&str, &str) = (
    "listener.name.client.plain.sasl.jaas.config",
    "PlainLoginModule required username=node password=pw user_node=pw user_admin=pw user_backup=pw;",
);

fn start(more: &[(&str, &str)]) -> Node {
    Node::start_with(&formatted(), &[&SETTINGS[..], &ONE_LISTENER, more].concat()).unwrap()
}

fn log_in(node: &Node, user: &str) -> Client {
    let mut client = unauthenticated(node, &[&ONE_LISTENER[..], &[MODULE]].concat());
    handshake(node, &mut client, "PLAIN");
    let response = authenticate(node, &mut client, format!("\0{user}\0pw").into_bytes());
    assert_eq!(response.unwrap().error_code, 0);
    client
}

fn frame<R: ApiRequest>() -> Bytes {
    let version = *find(R::API).unwrap().versions.end();
    encode_request(version, 1, None, &R::default()).unwrap().bytes.slice(4..)
}

/// Sends `frame` in the name of the super user. Returns the Envelope's error code, if it has a response.
fn as_admin(node: &Node, client: &mut Client, frame: Bytes) -> Option<ErrorCode> {
    let address = [127, 0, 0, 9].into();
    let admin = ForwardedClient { principal: "User:admin".into(), is_by_token: false, address };
    client.send(node, admin.envelope(BrokerId(2), frame).unwrap().slice(4..));
    let response = ottla_protocol::frame::decode_response::<m::EnvelopeRequest>(
        client.response()?.slice(4..),
        0,
    );
    ErrorCode::from_code(response.unwrap().1.error_code)
}

#[test]
fn a_client_listener_closes_the_connection() {
    for settings in [&SETTINGS[..], &[]] {
        let node = Node::start_with(&formatted(), settings).unwrap();
        for user in ["admin", "bob"] {
            let mut client = connect(&node, user);
            assert_eq!(as_admin(&node, &mut client, frame::<m::MetadataRequest>()), None, "{user}");
            assert!(client.connection.should_close().is_some(), "{user}");
        }
    }
}

#[test]
fn cluster_action_does_not_make_a_user_a_node() {
    let with_acl = start(&[]);
    allow(&with_acl, "*", CLUSTER_ACTION, (4, "kafka-cluster"));
    for node in [with_acl, start(&[("allow.everyone.if.no.acl.found", "true")])] {
        let purge = frame::<m::DeleteRecordsRequest>();
        for mut client in [log_in(&node, "backup"), connect(&node, "ANONYMOUS")] {
            assert_eq!(as_admin(&node, &mut client, purge.clone()), DENIED);
        }
        for user in ["node", "admin"] {
            let error = as_admin(&node, &mut log_in(&node, user), purge.clone());
            assert_eq!(error, Some(ErrorCode::None), "{user}");
        }
    }
}

#[test]
fn a_console_query_needs_only_cluster_action() {
    let node = start(&[]);
    let query = Bytes::from([&QUESTION[..], b"\"Node\""].concat());
    assert_eq!(as_admin(&node, &mut log_in(&node, "backup"), query.clone()), DENIED);
    allow(&node, "*", CLUSTER_ACTION, (4, "kafka-cluster"));
    // The query reaches the test's environment, which has no reports.
    let error = as_admin(&node, &mut log_in(&node, "backup"), query);
    assert_eq!(error, Some(ErrorCode::UnsupportedVersion));
}

#[test]
fn a_broker_accepts_only_the_requests_of_the_console() {
    let node = start(&[]);
    for request in [
        frame::<m::DescribeDelegationTokenRequest>(),
        frame::<m::AlterReplicaLogDirsRequest>(),
        frame::<m::SaslHandshakeRequest>(),
        frame::<m::CreateAclsRequest>(),
        frame::<m::EnvelopeRequest>(),
    ] {
        let error = as_admin(&node, &mut log_in(&node, "admin"), request.clone());
        assert_eq!(error, Some(ErrorCode::InvalidRequest), "{request:?}");
    }
}

#[test]
fn a_controller_reports_an_unreadable_request_as_an_unsupported_version() {
    let node = start(&[]);
    let future = |frame: Bytes| Bytes::from([&frame[..2], &[0, 99], &frame[4..]].concat());
    let create = frame::<m::CreateTopicsRequest>();
    for (request, want) in [
        (create.slice(..1), ErrorCode::UnsupportedVersion),
        ([&[9, 9], &create[2..]].concat().into(), ErrorCode::UnsupportedVersion),
        (create.slice(..create.len() - 2), ErrorCode::UnsupportedVersion),
        (future(create), ErrorCode::UnsupportedVersion),
        (frame::<m::MetadataRequest>(), ErrorCode::InvalidRequest),
        (future(frame::<m::FetchRequest>()), ErrorCode::InvalidRequest),
    ] {
        let mut client = node.connect_as("User:admin", listener(ListenerKind::Controller, None));
        assert_eq!(as_admin(&node, &mut client, request.clone()), Some(want), "{request:?}");
    }
}
