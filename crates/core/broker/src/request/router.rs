//! Parses a request's header and finds its row in the API table.

use bytes::Bytes;
use bytestring::ByteString;
use ottla_protocol::codec::{DecodeError, Decoder};
use ottla_protocol::frame::{FrameError, RequestFrame};

use crate::clients::listener::{Listener, ListenerKind};
use crate::request::api;
use crate::request::api::Row;
use crate::request::context::RequestInfo;

/// A request with a parsed header and an undecoded body.
pub(super) struct Routed {
    /// The header, resolved to its row.
    pub request: RequestInfo,
    /// The whole frame, if the API is one that brokers forward to the controller.
    pub forwarded: Option<Bytes>,
    /// The body; `None` for an ApiVersions request of a version that is not supported.
    pub body: Option<Decoder>,
}

/// Why a frame cannot be routed. The connection is closed without a response, as in Kafka.
#[derive(Debug, thiserror::Error)]
pub(super) enum RouteError {
    /// The header is truncated or malformed.
    #[error("invalid request header: {0}")]
    Header(#[from] DecodeError),
    /// The API key is not served on this listener.
    #[error("API key {key} is not supported on listener {listener}")]
    UnknownApi {
        key: i16,
        listener: String,
        /// The client id; empty if the API key is unknown, because the header cannot be parsed then.
        client_id: ByteString,
    },
    /// The version is outside the row's range.
    #[error("{row:?} v{version} is not supported; supported versions are v{min} to v{max}")]
    UnsupportedVersion {
        row: &'static Row,
        version: i16,
        client_id: ByteString,
        min: i16,
        max: i16,
    },
}

impl RouteError {
    /// Returns the client id of the request; empty if it is unknown.
    pub(super) fn client_id(&self) -> &str {
        match self {
            Self::Header(_) => "",
            Self::UnknownApi { client_id, .. } | Self::UnsupportedVersion { client_id, .. } => {
                client_id
            }
        }
    }
}

/// Finds the row of a request frame.
///
/// ApiVersions is routed even if its version is unsupported, so that the client gets UNSUPPORTED_VERSION in a
/// version 0 response (KIP-511).
pub(super) fn route(listener: &Listener, frame: Bytes) -> Result<Routed, RouteError> {
    let size = frame.len();
    let whole = frame.clone();
    let unknown = |key, client_id| {
        let listener = listener.name.clone();
        RouteError::UnknownApi { key, listener, client_id }
    };
    let frame = RequestFrame::parse(frame).map_err(|error| match error {
        FrameError::Header(error) => RouteError::Header(error),
        FrameError::UnknownApiKey(key) => unknown(key, ByteString::new()),
    })?;
    let (key, version) = (frame.key.key(), frame.version);
    let row = api::find(frame.key).filter(|row| row.is_served_on(listener.kind));
    let client_id = || frame.header.client_id.clone().unwrap_or_default();
    let row = row.ok_or_else(|| unknown(key, client_id()))?;
    let supported = row.versions.contains(&version);
    if !supported && row.api != ottla_protocol::ApiKey::ApiVersions {
        let (min, max) = (*row.versions.start(), *row.versions.end());
        let client_id = client_id();
        return Err(RouteError::UnsupportedVersion { row, version, client_id, min, max });
    }
    let RequestFrame { mut header, body, .. } = frame;
    if !supported {
        header.request_api_version = 0;
    }
    let forwarded = (row.forwarded && listener.kind == ListenerKind::Broker).then_some(whole);
    let request = RequestInfo::new(row, header, size);
    Ok(Routed { request, forwarded, body: supported.then_some(body) })
}
