//! Detects a running quorum before an empty directory is formatted as a voter.
//!
//! A voter that lost its log must not vote under its old directory id (KIP-853): alone, or together with
//! other empty voters, it would elect a leader without the cluster's metadata.

use std::sync::Arc;
use std::time::Duration;

use ottla_broker::TrafficClass;
use ottla_config::{BrokerConfig, Server};
use ottla_net::client::{Client, ClientOptions};
use ottla_protocol::ApiKey;
use ottla_protocol::codec::ApiRequest;
use ottla_protocol::frame::{RequestFrame, decode_response, encode_request};
use ottla_protocol::ids::BrokerId;
use ottla_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use ottla_protocol::messages::{DescribeClusterRequest, DescribeQuorumRequest, FetchRequest};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::FirstVoters;
use super::own_address::other_controllers;
use crate::error::StartError;
use crate::peers::security::PeerSecurity;
use crate::security::tls::TlsKeys;

/// The timeout for querying one controller, including the DNS lookup and authentication.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the first election of a new cluster may take.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_BACKOFF: Duration = Duration::from_millis(200);
/// How long to listen for a running quorum. A leader sends BeginQuorumEpoch to an unresponsive voter several
/// times in this period.
const LISTEN_PERIOD: Duration = Duration::from_secs(2);
/// How long a connection may take to send its first request.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_millis(200);
/// DescribeCluster's endpoint type for controllers (KIP-919).
const CONTROLLERS: i8 = 2;

/// One controller's view of its quorum.
struct QuorumView {
    server: Server,
    cluster_id: String,
    has_leader: bool,
    epoch: i32,
    registered: Vec<BrokerId>,
}

impl QuorumView {
    /// Whether the quorum has begun an election or registered a node.
    fn has_history(&self) -> bool {
        self.has_leader || self.epoch > 0 || !self.registered.is_empty()
    }
}

/// Returns a running controller of `cluster_id` if formatting this node as one of `voters` is unsafe. It is
/// safe for an initial controller that has never registered, because that one is merely starting late.
pub(super) fn find(
    config: &BrokerConfig,
    cluster_id: &str,
    voters: &FirstVoters,
) -> Result<Option<Server>, StartError> {
    let servers = other_controllers(config);
    if servers.is_empty() {
        return Ok(None);
    }
    // Storage may be formatted before the TLS keys are installed; startup reports missing keys later.
    let keys = TlsKeys::open(config).ok();
    let security = keys.and_then(|keys| {
        PeerSecurity::of(config, &keys, &Arc::default(), TrafficClass::Quorum).ok()
    });
    let Some(security) = security.map(Arc::new) else { return Ok(None) };
    let node = BrokerId(config.node_id());
    block_on(async {
        let deadline = Instant::now() + ELECTION_TIMEOUT;
        loop {
            let mut views = describe_all(&security, &servers).await;
            views.retain(|view| view.cluster_id == cluster_id && view.has_history());
            let server = views.first()?.server.clone();
            if voters.is_only(node) || views.iter().any(|view| view.registered.contains(&node)) {
                return Some(server);
            }
            if views.iter().any(|view| view.has_leader) {
                return None;
            }
            // Without a leader, the registrations may not have been replayed since a restart. Wait for an
            // election, and on timeout assume that this node was registered.
            if Instant::now() >= deadline {
                return Some(server);
            }
            sleep(RETRY_BACKOFF).await;
        }
    })
}

/// Listens briefly on the controller listener, and returns whether a node of `cluster_id` contacts it as a
/// voter. This is the only way to detect a quorum that the configuration does not name, and it works only on
/// a PLAINTEXT listener.
pub(super) fn is_contacted_as_voter(
    config: &BrokerConfig,
    cluster_id: &str,
) -> Result<bool, StartError> {
    // No other node knows an ephemeral port.
    let listener = config.controller_listeners().first().filter(|first| first.server.port != 0);
    let Some(listener) = listener else { return Ok(false) };
    let Server { host, port } = &listener.server;
    let host = if host.is_empty() { "0.0.0.0" } else { host };
    let listen = async {
        // Ignore a bind error here; startup reports it later.
        let Ok(socket) = TcpListener::bind((host, *port)).await else { return false };
        while let Ok((stream, _)) = socket.accept().await {
            let request = is_request_to_voter(&stream, cluster_id);
            if timeout(FIRST_REQUEST_TIMEOUT, request).await == Ok(true) {
                return true;
            }
        }
        false
    };
    block_on(async { timeout(LISTEN_PERIOD, listen).await == Ok(true) })
}

async fn is_request_to_voter(stream: &TcpStream, cluster_id: &str) -> bool {
    let mut start = [0; 1024];
    let Ok(len) = stream.peek(&mut start).await else { return false };
    let received = start.get(size_of::<i32>()..len).unwrap_or_default();
    let Ok(frame) = RequestFrame::parse(received.to_vec().into()) else { return false };
    let is_about_a_log = match frame.key {
        ApiKey::Vote | ApiKey::BeginQuorumEpoch => true,
        // A fetch from offset 0 proves nothing, because the brokers of a new cluster send one too.
        ApiKey::Fetch => frame.decode::<FetchRequest>().is_ok_and(|fetch| {
            let mut partitions = fetch.topics.iter().flat_map(|topic| &topic.partitions);
            partitions.any(|partition| partition.fetch_offset > 0)
        }),
        _ => false,
    };
    // Vote, BeginQuorumEpoch and Fetch all carry the cluster id, so search the raw bytes for it.
    is_about_a_log && String::from_utf8_lossy(received).contains(cluster_id)
}

async fn describe_all(security: &Arc<PeerSecurity>, servers: &[Server]) -> Vec<QuorumView> {
    let mut requests = JoinSet::new();
    for server in servers {
        requests.spawn(timeout(REQUEST_TIMEOUT, describe(Arc::clone(security), server.clone())));
    }
    requests.join_all().await.into_iter().flatten().flatten().collect()
}

async fn describe(security: Arc<PeerSecurity>, server: Server) -> Option<QuorumView> {
    let options = ClientOptions { tls: security.tls.clone(), ..ClientOptions::default() };
    let mut client = Client::connect(&server.host, server.port, options).await.ok()?;
    security.authenticate(&mut client, &server.host).await.ok()?;
    let request = DescribeClusterRequest { endpoint_type: CONTROLLERS, ..Default::default() };
    let cluster = send(&mut client, 1, &request).await?;
    let topic = TopicData {
        topic_name: "__cluster_metadata".into(),
        partitions: vec![PartitionData::default()],
        ..Default::default()
    };
    let request = DescribeQuorumRequest { topics: vec![topic], ..Default::default() };
    let quorum = send(&mut client, 0, &request).await?;
    let partition = quorum.topics.first().and_then(|topic| topic.partitions.first());
    Some(QuorumView {
        server,
        cluster_id: cluster.cluster_id.to_string(),
        has_leader: partition.is_some_and(|partition| partition.error_code == 0)
            || (cluster.controller_id >= 0 && !cluster.brokers.is_empty()),
        epoch: partition.map_or(0, |partition| partition.leader_epoch),
        registered: cluster.brokers.iter().map(|node| BrokerId(node.broker_id)).collect(),
    })
}

async fn send<R: ApiRequest>(
    client: &mut Client,
    version: i16,
    request: &R,
) -> Option<R::Response> {
    let frame = encode_request(version, 0, None, request).ok()?.bytes;
    // Skip the size prefix, which the client adds itself.
    let response = client.request(frame.get(4..)?).await.ok()?;
    decode_response::<R>(response, version).ok().map(|(_, body)| body)
}

fn block_on<T>(future: impl Future<Output = T>) -> Result<T, StartError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(StartError::system("contact the other controllers"))?;
    let output = runtime.block_on(future);
    // Dropping the runtime would block on DNS lookups that get no response.
    runtime.shutdown_background();
    Ok(output)
}
