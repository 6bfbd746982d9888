//! Wraps a client's request in an Envelope, so that another node handles it as that client (KIP-590).

use std::net::IpAddr;

use bytes::{BufMut, Bytes, BytesMut};
use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::codec::{EncodeError, encode_to_bytes};
use ottla_protocol::frame::decode_response;
use ottla_protocol::ids::BrokerId;
use ottla_protocol::messages::{DefaultPrincipalData, EnvelopeRequest};

use crate::rpc::client::encode;

/// The version of Envelope and of its principal data that every node reads.
const ENVELOPE_VERSION: i16 = 0;

/// The client on whose behalf a request is forwarded.
#[derive(Debug, Clone)]
pub struct ForwardedClient {
    /// The client's principal, such as `User:alice`.
    pub principal: ByteString,
    /// Whether the client authenticated with a delegation token.
    pub is_by_token: bool,
    /// The client's IP address.
    pub address: IpAddr,
}

impl ForwardedClient {
    /// Wraps one of the client's request frames in an Envelope request from the node `sender`.
    ///
    /// # Errors
    /// The principal or the frame is too large to encode.
    pub fn envelope(&self, sender: BrokerId, frame: Bytes) -> Result<Bytes, EncodeError> {
        let (kind, name) = self.principal.split_once(':').unwrap_or_default();
        let principal = DefaultPrincipalData {
            type_: kind.into(),
            name: name.into(),
            token_authenticated: self.is_by_token,
            ..DefaultPrincipalData::default()
        };
        let version = ENVELOPE_VERSION;
        let mut serialized = BytesMut::new();
        serialized.put_i16(version);
        serialized.extend_from_slice(&encode_to_bytes(&principal, version)?);
        let address = match self.address.to_canonical() {
            IpAddr::V4(address) => Bytes::copy_from_slice(&address.octets()),
            IpAddr::V6(address) => Bytes::copy_from_slice(&address.octets()),
        };
        let envelope = EnvelopeRequest {
            request_data: frame,
            request_principal: Some(serialized.freeze()),
            client_host_address: address,
            ..EnvelopeRequest::default()
        };
        encode(sender, ENVELOPE_VERSION, &envelope)
    }
}

/// Returns the response inside an Envelope response.
pub(crate) fn unwrap_response(response: Bytes) -> Result<Bytes, ErrorCode> {
    let decoded = decode_response::<EnvelopeRequest>(response, ENVELOPE_VERSION);
    let (_, envelope) = decoded.map_err(|error| {
        tracing::warn!("failed to decode the controller's response: {error}");
        ErrorCode::UnknownServerError
    })?;
    match ErrorCode::from_code(envelope.error_code) {
        Some(ErrorCode::None) => envelope.response_data.ok_or(ErrorCode::UnknownServerError),
        error => Err(error.unwrap_or(ErrorCode::UnknownServerError)),
    }
}
