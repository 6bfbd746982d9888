//! Requests of this node to others, as data: the environment sends them, and whatever becomes of one
//! comes back through [`Call::answer`].

pub(crate) mod behalf;
pub(crate) mod controller;
pub(crate) mod liveness;
pub(crate) mod probe;

use std::time::Duration;

pub use behalf::Person;
use bytes::Bytes;
pub(crate) use controller::ControllerLink;
use ottla_protocol::codec::{EncodeError, Request};
use ottla_protocol::frame::{decode_response, encode_request};
use ottla_protocol::ids::BrokerId;
use ottla_raft::Address;

use crate::Broker;

/// The kind of traffic that a request belongs to. Requests with the same line, [`Channel`] and address
/// share a connection and wait for each other's responses; all others are independent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Line {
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

/// One of the connections of a [`Line`]. A slow request delays only its own channel.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Channel(pub u8);

/// Selects the connection to a node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Route {
    pub(crate) line: Line,
    pub(crate) channel: Channel,
}

impl From<Line> for Route {
    fn from(line: Line) -> Self {
        Self { line, channel: Channel::default() }
    }
}

/// What is to be done with an answer.
type Then = Box<dyn FnOnce(&Broker, Result<Bytes, CallError>) + Send>;

/// A request on its way to another node.
pub struct Call {
    /// To whom.
    pub to: Address,
    /// The kind of traffic.
    pub line: Line,
    /// The connection within the line.
    pub channel: Channel,
    /// The request, its size in front.
    pub frame: Bytes,
    /// How long the answer may take, connecting included.
    pub timeout: Duration,
    then: Then,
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

impl Call {
    /// A request that is encoded already.
    pub(crate) fn new(
        (route, to): (impl Into<Route>, Address),
        frame: Bytes,
        timeout: Duration,
        then: impl FnOnce(&Broker, Result<Bytes, CallError>) + Send + 'static,
    ) -> Self {
        let Route { line, channel } = route.into();
        Self { to, line, channel, frame, timeout, then: Box::new(then) }
    }

    /// Gives the broker the answer without its size, or says why there is none. May append to logs:
    /// call it where it may block.
    pub fn answer(self, broker: &Broker, answer: Result<Bytes, CallError>) {
        (self.then)(broker, answer);
    }
}

/// Encodes a request of this node, its size in front. The client's name is the node's id, as Kafka's
/// brokers call themselves.
pub(crate) fn encode<R: Request>(
    broker: &Broker,
    version: i16,
    request: &R,
) -> Result<Bytes, EncodeError> {
    let client_id = broker.node_id().to_string().into();
    encode_request(version, 0, Some(&client_id), request).map(|encoded| encoded.bytes)
}

/// Sends a request. `then` gets the answer, or the reason why there is none.
pub(crate) fn ask<R: Request>(
    broker: &Broker,
    (route, to, version): (impl Into<Route>, Address, i16),
    request: &R,
    timeout: Duration,
    then: impl FnOnce(&Broker, Result<R::Response, CallError>) + Send + 'static,
) {
    let frame = match encode(broker, version, request) {
        Ok(frame) => frame,
        Err(error) => {
            tracing::error!("failed to encode the {} request: {error}", R::NAME);
            return then(broker, Err(CallError::NoAnswer(error.to_string())));
        }
    };
    let read = move |answer: Result<Bytes, CallError>| {
        let answer =
            answer.inspect_err(|error| tracing::debug!("{} request failed: {error}", R::NAME))?;
        let decoded = decode_response::<R>(answer, version);
        let unreadable = decoded.inspect_err(|error| {
            tracing::warn!("failed to decode the {} response: {error}", R::NAME)
        });
        let body = unreadable.map(|(_, body)| body);
        body.map_err(|error| CallError::NoAnswer(error.to_string()))
    };
    let call = Call::new((route, to), frame, timeout, move |broker, answer| {
        then(broker, read(answer));
    });
    broker.env().send(call);
}

impl Broker {
    /// Sends a request to another broker's inter-broker listener. `then` gets the answer, or nothing if
    /// there is none.
    pub(crate) fn ask_broker<R: Request>(
        &self,
        (route, to, version): (impl Into<Route>, BrokerId, i16),
        request: &R,
        timeout: Duration,
        then: impl FnOnce(&Self, Option<R::Response>) + Send + 'static,
    ) {
        let image = self.image();
        let config = self.config();
        let listener = image.broker(to).and_then(|b| b.listener(config.inter_broker_listener()));
        let Some(listener) = listener else { return then(self, None) };
        let address = Address { host: listener.host.clone(), port: listener.port };
        ask(self, (route, address, version), request, timeout, move |broker, answer| {
            broker.presence.asked(broker, to, &answer);
            then(broker, answer.ok());
        });
    }
}
