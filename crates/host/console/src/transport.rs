//! Sends Kafka requests in the name of a console user.
//!
//! Requests for this node are handled in process, as if they came over a connection that the user had
//! authenticated. Requests for other nodes travel in an Envelope with the user's principal. The brokers'
//! handlers therefore apply the ACLs, and the console cannot forget a check.
//!
//! Other brokers accept only the APIs in `CONSOLE_APIS` (`crates/core/broker/src/request/api/envelope.rs`).

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use ottla_broker::{Broker, CallError, Endpoint, ForwardedClient, Listener, ListenerKind};
use ottla_client::Address;
use ottla_client::failure::{Failure, Outcome};
use ottla_client::transport::{Connector, ResponseFuture, Transport};
use ottla_local::LocalConnection;
use ottla_protocol::frame::decode_response;
use ottla_protocol::ids::BrokerId;
use ottla_protocol::messages::EnvelopeRequest;
use ottla_protocol::{ApiKey, ErrorCode};
use tokio::sync::oneshot;

use crate::unsupported_peers::UnsupportedPeers;

/// How long another node may take to respond.
pub(crate) const PEER_TIMEOUT: Duration = Duration::from_secs(15);

/// The placeholder host name that stands for this node in the bootstrap address. It is paired with port 0,
/// which no real listener has.
pub(crate) const LOCAL_HOST: &str = "this-node";

/// The placeholder address for requests that must reach the active controller without passing through the broker
/// that they name.
pub(crate) fn controller_address() -> Address {
    Address { host: "active-controller".to_owned(), port: 0 }
}

/// Opens the Kafka client's connections for one user.
#[derive(Clone)]
pub(crate) struct Dialer {
    pub(crate) broker: Arc<Broker>,
    pub(crate) identity: ForwardedClient,
    pub(crate) unsupported_peers: Arc<UnsupportedPeers>,
    /// Whether to use this node's own identity for brokers that reject the console's Envelope requests. That
    /// bypasses the user's ACLs, so the user must be a super user.
    pub(crate) may_use_node_identity: bool,
}

impl Dialer {
    /// Connects to this node. Metadata responses on the connection have the inter-broker listener's
    /// addresses.
    fn local(&self, kind: ListenerKind) -> LocalConnection {
        let name = self.broker.config().inter_broker_listener().to_owned();
        let advertised = Some(Endpoint { host: LOCAL_HOST.to_owned(), port: 0 });
        let listener = Listener { name, kind, advertised, port: 0, gateway: None, sasl: None };
        LocalConnection::new(&self.broker, &self.identity, listener)
    }

    /// The broker whose inter-broker listener advertises `address`.
    fn node(&self, address: &Address) -> Option<BrokerId> {
        let (image, config) = (self.broker.image(), self.broker.config());
        let has_address = |broker: &&ottla_metadata::BrokerRegistration| {
            let listener = broker.listener(config.inter_broker_listener());
            listener.is_some_and(|l| (&l.host, l.port) == (&address.host, address.port))
        };
        image.brokers().find(has_address).map(|broker| broker.id)
    }
}

impl fmt::Debug for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Dialer").field("identity", &self.identity).finish_non_exhaustive()
    }
}

impl Connector for Dialer {
    fn dial(&self, address: &Address) -> Box<dyn Transport> {
        if let Some(node) = self.node(address)
            && node != self.broker.node_id()
        {
            return Box::new(PeerConnection { dialer: self.clone(), node });
        }
        // A broker listener forwards to the active controller, unless this node is the only voter.
        let needs_controller_listener =
            *address == controller_address() && self.broker.quorum.is_alone();
        let kind =
            if needs_controller_listener { ListenerKind::Controller } else { ListenerKind::Broker };
        Box::new(self.local(kind))
    }
}

/// A connection to another broker, over this node's inter-broker channel.
#[derive(Debug)]
struct PeerConnection {
    dialer: Dialer,
    node: BrokerId,
}

impl PeerConnection {
    async fn round_trip(&mut self, frame: Bytes) -> Outcome<Bytes> {
        let Dialer { broker, identity, unsupported_peers, may_use_node_identity } = &self.dialer;
        let node = self.node;
        let unreachable =
            |error| Failure::Unreachable(format!("failed to query node {node}: {error}"));
        let no_response = |_| Err(CallError::NoAnswer(format!("node {node} did not respond")));
        if !unsupported_peers.contains(broker, node) {
            let forward = || async {
                let (sender, response) = oneshot::channel();
                broker.forward_to_broker(node, identity, frame.clone(), PEER_TIMEOUT, |response| {
                    let _ = sender.send(response);
                });
                response.await.unwrap_or_else(no_response)
            };
            match forward().await {
                Ok(response) => return open_envelope(response),
                Err(error @ CallError::Disconnected(_)) => {
                    let is_unsupported =
                        unsupported_peers.probe(broker, node).await.map_err(unreachable)?;
                    if !is_unsupported {
                        // The node has restarted. Repeat only a connection's first request, which is harmless.
                        let is_first = frame.starts_with(&ApiKey::ApiVersions.key().to_be_bytes());
                        let response = if is_first { forward().await } else { Err(error) };
                        return open_envelope(response.map_err(unreachable)?);
                    }
                    // The probe found the node unsupported. Only this case continues below.
                }
                Err(error) => return Err(unreachable(error)),
            }
        }
        // The node does not accept the console's Envelope requests. What remains is to send the request as this
        // node, which bypasses the user's ACLs.
        if !may_use_node_identity {
            return Err(Failure::Access(format!(
                "node {node} runs Apache Kafka or another Ottla release, or has another inter-broker \
                 listener: the console cannot check its ACLs, so only super users may query it"
            )));
        }
        let (sender, response) = oneshot::channel();
        let mut sized = BytesMut::with_capacity(frame.len() + 4);
        sized.put_u32(u32::try_from(frame.len()).unwrap_or(u32::MAX));
        sized.extend_from_slice(&frame);
        broker.send_to_node(
            ottla_broker::TrafficClass::NodeQuery,
            node,
            sized.freeze(),
            PEER_TIMEOUT,
            |response| {
                let _ = sender.send(response);
            },
        );
        response.await.unwrap_or_else(no_response).map_err(unreachable)
    }
}

/// Extracts the inner response from an Envelope response.
pub(crate) fn open_envelope(response: Bytes) -> Outcome<Bytes> {
    // The version in which `ottla_runtime::rpc` encodes every Envelope.
    let version = 0;
    let (_, envelope) = decode_response::<EnvelopeRequest>(response, version)
        .map_err(|error| Failure::Failed(error.to_string()))?;
    if envelope.error_code != 0 {
        let code =
            ErrorCode::from_code(envelope.error_code).unwrap_or(ErrorCode::UnknownServerError);
        let advice = match code {
            ErrorCode::ClusterAuthorizationFailed => {
                "; add this node's principal to super.users on every broker"
            }
            _ => "",
        };
        return Err(Failure::Failed(format!(
            "another node rejected the forwarded request: {code}{advice}"
        )));
    }
    envelope
        .response_data
        .ok_or_else(|| Failure::Failed("another node sent an empty response".to_owned()))
}

impl Transport for PeerConnection {
    fn request(&mut self, frame: Bytes) -> ResponseFuture<'_> {
        Box::pin(self.round_trip(frame))
    }
}
