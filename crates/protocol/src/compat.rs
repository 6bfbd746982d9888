//! Released items that know only the APIs of Kafka 4.4.

use std::fmt;
use std::ops::RangeInclusive;

use bytes::Bytes;

use crate::ApiKeys;
use crate::codec::{ApiRequest, DecodeError, Decoder, EncodeError, Encoded, Message};
use crate::frame::{FrameError, ReceivedRequest, response_frame};
use crate::messages::RequestHeader;

include!(concat!(env!("OUT_DIR"), "/released_api_keys.rs"));

impl ApiKey {
    /// Every API of Kafka 4.4, removed ones included, by ascending key.
    pub fn all() -> impl Iterator<Item = Self> {
        ApiKeys::all().filter_map(|api| Self::from_key(api.key()))
    }

    /// The number on the wire.
    #[must_use]
    pub const fn key(self) -> i16 {
        self as i16
    }

    /// See [`ApiKeys::name`].
    #[must_use]
    pub fn name(self) -> &'static str {
        self.api().name()
    }

    /// See [`ApiKeys::versions`].
    #[must_use]
    pub fn versions(self) -> RangeInclusive<i16> {
        self.api().versions()
    }

    /// See [`ApiKeys::stable_versions`].
    #[must_use]
    pub fn stable_versions(self) -> RangeInclusive<i16> {
        self.api().stable_versions()
    }

    /// See [`ApiKeys::on_broker`].
    #[must_use]
    pub fn on_broker(self) -> bool {
        self.api().on_broker()
    }

    /// See [`ApiKeys::on_controller`].
    #[must_use]
    pub fn on_controller(self) -> bool {
        self.api().on_controller()
    }

    /// See [`ApiKeys::is_flexible`].
    #[must_use]
    pub fn is_flexible(self, version: i16) -> bool {
        self.api().is_flexible(version)
    }

    /// See [`ApiKeys::request_header_version`].
    #[must_use]
    pub fn request_header_version(self, version: i16) -> i16 {
        self.api().request_header_version(version)
    }

    /// See [`ApiKeys::response_header_version`].
    #[must_use]
    pub fn response_header_version(self, version: i16) -> i16 {
        self.api().response_header_version(version)
    }

    #[doc(hidden)]
    #[deprecated(note = "compare `versions` with `stable_versions`")]
    #[must_use]
    pub fn latest_is_unstable(self) -> bool {
        self.versions() != self.stable_versions()
    }
}

impl fmt::Display for ApiKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The request of an API of Kafka 4.4. [`ApiRequest`] also covers the later ones.
pub trait Request: Message {
    /// The API.
    const KEY: ApiKey;
    /// The response, which has the request's version.
    type Response: Message;
}

impl<R: Request> ApiRequest for R {
    const API: ApiKeys = R::KEY.api();
    type Response = <R as Request>::Response;
}

/// A [`ReceivedRequest`] of an API of Kafka 4.4.
#[derive(Debug, Clone)]
pub struct RequestFrame {
    /// The API.
    pub key: ApiKey,
    /// The unchecked version of the request.
    pub version: i16,
    /// The whole header.
    pub header: RequestHeader,
    /// A decoder at the start of the body.
    pub body: Decoder,
}

impl RequestFrame {
    /// Reads the header of a frame (without its four-byte size).
    ///
    /// # Errors
    /// The header is malformed, or Kafka 4.4 does not have its API.
    pub fn parse(frame: Bytes) -> Result<Self, FrameError> {
        let ReceivedRequest { key, version, header, body } = ReceivedRequest::parse(frame)?;
        let key = ApiKey::from_key(key.key()).ok_or(FrameError::UnknownApiKey(key.key()))?;
        Ok(Self { key, version, header, body })
    }

    /// Reads the body; bytes after it are ignored.
    ///
    /// # Errors
    /// The version does not exist, or the body is malformed.
    pub fn decode<R: Request>(self) -> Result<R, DecodeError> {
        let Self { key, version, header, body } = self;
        ReceivedRequest { key: key.api(), version, header, body }.decode()
    }
}

/// [`response_frame`] for an API of Kafka 4.4.
///
/// # Errors
/// The body has no form in this version.
pub fn encode_response<M: Message>(
    key: ApiKey,
    version: i16,
    correlation_id: i32,
    body: &M,
) -> Result<Encoded, EncodeError> {
    response_frame(key.api(), version, correlation_id, body)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::{decode_response, encode_request};
    use crate::messages::{HeartbeatRequest, HeartbeatResponse};

    #[test]
    fn the_released_keys_are_those_of_kafka_4_4() {
        assert!(ApiKey::all().map(ApiKey::key).eq(0..95));
        for key in ApiKey::all() {
            assert_eq!((key.api().key(), key.to_string()), (key.key(), format!("{key:?}")));
        }
    }

    /// Has the released bound, which must satisfy the functions that take an [`ApiRequest`].
    fn exchange<R: Request>(request: &R, response: &R::Response) -> (R, R::Response) {
        let sent = encode_request(4, 7, None, request).unwrap().bytes;
        let frame = RequestFrame::parse(sent.slice(4..)).unwrap();
        let sent = encode_response(frame.key, frame.version, 7, response).unwrap().bytes;
        (frame.decode().unwrap(), decode_response::<R>(sent.slice(4..), 4).unwrap().1)
    }

    #[test]
    fn generic_code_with_the_released_bound_exchanges_frames() {
        let request = HeartbeatRequest { generation_id: 3, ..Default::default() };
        let response = HeartbeatResponse { throttle_time_ms: 5, ..Default::default() };
        assert_eq!(exchange(&request, &response), (request, response));
    }
}
