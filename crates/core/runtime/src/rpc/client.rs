//! Typed requests to other nodes, sent through a [`Transport`].

use std::sync::Arc;
use std::time::Duration;

use crate::MetadataCache;
use bytes::Bytes;
use bytestring::ByteString;
use ottla_protocol::codec::{ApiRequest, EncodeError};
use ottla_protocol::frame::{decode_response, encode_request};
use ottla_protocol::ids::BrokerId;
use ottla_raft::Address;

use crate::rpc::BrokerLiveness;

/// The kind of an inter-node request. Requests with the same class, [`Channel`] and address share a
/// connection, so each waits for the responses before it. Other requests do not delay each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TrafficClass {
    /// Long-polling fetches of the metadata log.
    Metadata,
    /// Vote and the other KRaft requests, except fetches.
    Quorum,
    /// Requests to the active controller.
    Controller,
    /// Follower fetches from partition leaders.
    Replicas,
    /// Transaction markers and requests to coordinators.
    Transactions,
    /// Liveness probes of other brokers' listeners.
    Probe,
    /// Queries of another broker, such as the web console's.
    NodeQuery,
    /// Queries of a controller listener, such as a health check's.
    ControllerQuery,
    /// The offset lookups for a share group's lag.
    ShareLag,
    /// The schema registry's reads of its topic.
    RegistryRead,
    /// The schema registry's appends to its topic.
    RegistryAppend,
    /// The schema registry's queries of several brokers, which do not wait long for any.
    RegistrySurvey,
    /// Records that share groups write to dead-letter topics.
    DeadLetters,
    /// Reads and writes of `__remote_log_metadata`.
    RemoteMetadata,
    /// Fetches of the batches that repair a damaged replica.
    Repair,
}

impl TrafficClass {
    /// Whether a request on `channel` only has to open a TCP connection, and needs no response.
    #[must_use]
    pub fn only_connects(self, channel: Channel) -> bool {
        self == Self::Probe && channel == Channel::default()
    }

    /// Whether a queued request expires even though the peer keeps responding. The senders of such a class
    /// stop waiting and send further requests, so nothing else bounds their queue.
    #[must_use]
    pub const fn expires_in_queue(self) -> bool {
        matches!(
            self,
            Self::NodeQuery
                | Self::ShareLag
                | Self::RegistryRead
                | Self::RegistryAppend
                | Self::RegistrySurvey
        )
    }
}

/// One of the connections of a [`TrafficClass`]. A slow request delays only its own channel.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Channel(pub u8);

/// Selects the connection to a node.
#[derive(Debug, Clone, Copy)]
pub struct Route {
    /// The traffic class.
    pub class: TrafficClass,
    /// The connection within that class.
    pub channel: Channel,
}

impl From<TrafficClass> for Route {
    fn from(class: TrafficClass) -> Self {
        Self { class, channel: Channel::default() }
    }
}

/// The reason why a request got no response. The peer may or may not have received it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The connection was refused, or the address no longer exists.
    #[error("{0}")]
    Refused(String),
    /// The connection broke, as when the peer exits or restarts.
    #[error("{0}")]
    Disconnected(String),
    /// The request timed out, or encoding or decoding failed.
    #[error("{0}")]
    NoAnswer(String),
}

/// A callback for a response frame (without its size prefix) or the request's failure. It may block.
pub type OnResponse<C> = Box<dyn FnOnce(&C, Result<Bytes, CallError>) + Send>;

/// Carries the requests of a component of type `C`.
pub trait Transport<C>: Send + Sync {
    /// Sends a frame with its size prefix. `timeout` starts when the request leaves the queue, and includes
    /// connecting. A queued request fails unsent if its connection has had no response for that long.
    fn send(&self, route: Route, to: Address, frame: Bytes, timeout: Duration, then: OnResponse<C>);
}

/// The transport and cluster state that a [`Sender`] needs to reach other nodes.
pub struct PeerClient<C> {
    transport: Arc<dyn Transport<C>>,
    cache: Arc<MetadataCache>,
    liveness: Arc<BrokerLiveness>,
    client_id: ByteString,
}

impl<C> PeerClient<C> {
    /// Creates a client that reports broken connections to `liveness`.
    pub fn new(
        transport: Arc<dyn Transport<C>>,
        cache: Arc<MetadataCache>,
        liveness: Arc<BrokerLiveness>,
    ) -> Self {
        Self { client_id: client_id(cache.node_id()), transport, cache, liveness }
    }
}

/// A component that sends requests to other nodes. Each callback runs once, perhaps before the call returns.
pub trait Sender: Sized + 'static {
    /// Returns the component's client.
    fn peers(&self) -> &PeerClient<Self>;

    /// Sends a request to an address.
    fn call_address<R: ApiRequest>(
        &self,
        route: impl Into<Route>,
        to: Address,
        version: i16,
        request: &R,
        timeout: Duration,
        then: impl FnOnce(&Self, Result<R::Response, CallError>) + Send + 'static,
    ) {
        let peers = self.peers();
        let frame = match encode_request(version, 0, Some(&peers.client_id), request) {
            Ok(encoded) => encoded.bytes,
            Err(error) => {
                tracing::error!("failed to encode the {} request: {error}", R::NAME);
                return then(self, Err(CallError::NoAnswer(error.to_string())));
            }
        };
        let then = move |this: &Self, response| then(this, decode::<R>(response, version));
        peers.transport.send(route.into(), to, frame, timeout, Box::new(then));
    }

    /// Sends a request to a broker's inter-broker listener. `then` gets `None` if the outcome is unknown.
    fn call_broker<R: ApiRequest>(
        &self,
        route: impl Into<Route>,
        to: BrokerId,
        version: i16,
        request: &R,
        timeout: Duration,
        then: impl FnOnce(&Self, Option<R::Response>) + Send + 'static,
    ) {
        let Some(address) = broker_address(&self.peers().cache, to) else {
            return then(self, None);
        };
        self.call_address(route, address, version, request, timeout, move |this, response| {
            this.peers().liveness.on_response(to, &response);
            then(this, response.ok());
        });
    }
}

/// Returns the address of a registered broker's inter-broker listener.
pub fn broker_address(cache: &MetadataCache, id: BrokerId) -> Option<Address> {
    let image = cache.image();
    let listener = image.broker(id)?.listener(cache.config().inter_broker_listener())?;
    Some(Address { host: listener.host.clone(), port: listener.port })
}

/// As in Kafka, the client id is the node id.
fn client_id(node: BrokerId) -> ByteString {
    node.to_string().into()
}

/// Encodes a request with its size prefix.
pub(crate) fn encode<R: ApiRequest>(
    node: BrokerId,
    version: i16,
    request: &R,
) -> Result<Bytes, EncodeError> {
    encode_request(version, 0, Some(&client_id(node)), request).map(|encoded| encoded.bytes)
}

fn decode<R: ApiRequest>(
    response: Result<Bytes, CallError>,
    version: i16,
) -> Result<R::Response, CallError> {
    let bytes =
        response.inspect_err(|error| tracing::debug!("{} request failed: {error}", R::NAME))?;
    decode_response::<R>(bytes, version).map(|(_, body)| body).map_err(|error| {
        tracing::warn!("failed to decode the {} response: {error}", R::NAME);
        CallError::NoAnswer(error.to_string())
    })
}
