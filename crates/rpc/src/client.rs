//! Typed requests to other nodes. A [`Transport`] sends them and returns each outcome to the component that sent it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::codec::{EncodeError, Request};
use ottla_protocol::frame::{decode_response, encode_request};
use ottla_protocol::ids::BrokerId;
use ottla_raft::Address;
use ottla_runtime::MetadataCache;

use crate::BrokerLiveness;

/// The kind of traffic that a request belongs to. Requests with the same line, [`Channel`] and address
/// share a connection and wait for each other's responses; all others are independent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TrafficClass {
    /// Fetches of the metadata log, which wait for news.
    Metadata,
    /// Votes, and what else the metadata quorum has to say.
    Quorum,
    /// What the active controller is asked for.
    Controller,
    /// Fetches of what another broker leads.
    Replicas,
    /// Markers, and questions to coordinators.
    Transactions,
    /// Whether anybody listens.
    Probe,
    /// What people want to know who look at this node's console.
    Console,
    /// Records that share groups give up.
    DeadLetters,
}

/// One of the connections of a [`TrafficClass`]. A slow request delays only its own channel.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Channel(pub u8);

/// Selects the connection to a node.
#[derive(Debug, Clone, Copy)]
pub struct Route {
    /// The traffic class.
    pub line: TrafficClass,
    /// The connection within that class.
    pub channel: Channel,
}

impl From<TrafficClass> for Route {
    fn from(line: TrafficClass) -> Self {
        Self { line, channel: Channel::default() }
    }
}

/// A request was not answered. Whether the other node got it is unknown.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// Nobody listens at the address, or it is gone.
    #[error("{0}")]
    Refused(String),
    /// The connection broke: the process that was there is gone, or restarts.
    #[error("{0}")]
    Disconnected(String),
    /// No answer in time, or none that can be read.
    #[error("{0}")]
    NoAnswer(String),
}

/// Handles a response without its size prefix, or the reason why there is none. It may block.
pub type OnResponse<C> = Box<dyn FnOnce(&C, Result<Bytes, CallError>) + Send>;

/// Carries the requests of a component of type `C`.
pub trait Transport<C>: Send + Sync {
    /// Sends a frame with its size prefix. `timeout` includes connecting.
    fn send(&self, route: Route, to: Address, frame: Bytes, timeout: Duration, then: OnResponse<C>);
}

/// The dependencies with which a [`Sender`] reaches other nodes.
pub struct PeerClient<C> {
    transport: Arc<dyn Transport<C>>,
    cache: Arc<MetadataCache>,
    liveness: Arc<BrokerLiveness>,
}

impl<C> PeerClient<C> {
    /// Creates a client that reports broken connections to `liveness`.
    pub fn new(
        transport: Arc<dyn Transport<C>>,
        cache: Arc<MetadataCache>,
        liveness: Arc<BrokerLiveness>,
    ) -> Self {
        Self { transport, cache, liveness }
    }
}

/// A component that sends requests to other nodes. Each callback runs once, perhaps before the call returns.
pub trait Sender: Sized + 'static {
    /// Returns the component's client.
    fn peers(&self) -> &PeerClient<Self>;

    /// Sends a request to an address.
    fn send_request<R: Request>(
        &self,
        route: impl Into<Route>,
        to: Address,
        version: i16,
        request: &R,
        timeout: Duration,
        then: impl FnOnce(&Self, Result<R::Response, CallError>) + Send + 'static,
    ) {
        let peers = self.peers();
        let frame = match encode(peers.cache.node_id(), version, request) {
            Ok(frame) => frame,
            Err(error) => {
                tracing::error!("failed to encode the {} request: {error}", R::NAME);
                return then(self, Err(CallError::NoAnswer(error.to_string())));
            }
        };
        let then = move |this: &Self, response| then(this, decode::<R>(response, version));
        peers.transport.send(route.into(), to, frame, timeout, Box::new(then));
    }

    /// Sends a request to a broker's inter-broker listener. Without a response, the outcome is unknown.
    fn send_to_broker<R: Request>(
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
        self.send_request(route, address, version, request, timeout, move |this, response| {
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

/// Encodes a request with its size prefix. As in Kafka, the client id is the node id.
///
/// # Errors
/// The request uses a field that `version` lacks.
pub fn encode<R: Request>(node: BrokerId, version: i16, request: &R) -> Result<Bytes, EncodeError> {
    encode_request(version, 0, Some(&node.to_string().into()), request).map(|encoded| encoded.bytes)
}

fn decode<R: Request>(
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
