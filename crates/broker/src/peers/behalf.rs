//! Requests that a person makes through this node's console, at other brokers.

use std::net::IpAddr;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use bytestring::ByteString;
use ottla_protocol::codec::{EncodeError, Message, encode_to_bytes};
use ottla_protocol::ids::BrokerId;
use ottla_protocol::messages::{DefaultPrincipalData, EnvelopeRequest};
use ottla_raft::Address;

use super::{Call, CallError, Line, encode};
use crate::Broker;

/// Somebody for whom a node asks another one.
#[derive(Debug, Clone)]
pub struct Person {
    /// Such as `User:alice`.
    pub principal: ByteString,
    /// It was a delegation token that proved who that is.
    pub is_by_token: bool,
    /// Where the person is.
    pub address: IpAddr,
}

impl Person {
    /// A request frame of this person, as one node gives it to another (KIP-590).
    pub(crate) fn envelope(&self, frame: Bytes) -> Result<EnvelopeRequest, EncodeError> {
        let (kind, name) = self.principal.split_once(':').unwrap_or_default();
        let principal = DefaultPrincipalData {
            type_: kind.into(),
            name: name.into(),
            token_authenticated: self.is_by_token,
            ..DefaultPrincipalData::default()
        };
        let version = *DefaultPrincipalData::VERSIONS.end();
        let mut serialized = BytesMut::new();
        serialized.put_i16(version);
        serialized.extend_from_slice(&encode_to_bytes(&principal, version)?);
        let address = match self.address.to_canonical() {
            IpAddr::V4(address) => Bytes::copy_from_slice(&address.octets()),
            IpAddr::V6(address) => Bytes::copy_from_slice(&address.octets()),
        };
        Ok(EnvelopeRequest {
            request_data: frame,
            request_principal: Some(serialized.freeze()),
            client_host_address: address,
            ..EnvelopeRequest::default()
        })
    }
}

impl Broker {
    /// Has another broker of this program answer a request frame for somebody. `then` gets the
    /// [`EnvelopeRequest`]'s answer. Apache Kafka's brokers close the connection.
    pub fn ask_for(
        &self,
        (to, person): (BrokerId, &Person),
        frame: Bytes,
        timeout: Duration,
        then: impl FnOnce(Result<Bytes, CallError>) + Send + 'static,
    ) {
        let envelope = person.envelope(frame);
        let version = *EnvelopeRequest::VERSIONS.end();
        match envelope.and_then(|envelope| encode(self, version, &envelope)) {
            Ok(frame) => self.ask_node(to, frame, timeout, then),
            Err(error) => then(Err(CallError::NoAnswer(error.to_string()))),
        }
    }

    /// Asks another broker as this node. `frame` has its size in front.
    pub fn ask_node(
        &self,
        to: BrokerId,
        frame: Bytes,
        timeout: Duration,
        then: impl FnOnce(Result<Bytes, CallError>) + Send + 'static,
    ) {
        let (image, config) = (self.image(), self.config());
        let broker = image.broker(to).filter(|broker| !broker.fenced);
        let listener = broker.and_then(|b| b.listener(config.inter_broker_listener()));
        let Some(listener) = listener else {
            return then(Err(CallError::Refused(format!("broker {to} is unavailable"))));
        };
        let address = Address { host: listener.host.clone(), port: listener.port };
        let call = Call::new((Line::Console, address), frame, timeout, |_, answer| then(answer));
        self.env().send(call);
    }
}
