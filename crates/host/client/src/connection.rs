//! One connection to a broker: version negotiation, authentication, requests and responses.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_net::client::{Client, ClientOptions};
use ottla_protocol::codec::ApiRequest;
use ottla_protocol::frame::{decode_response, encode_request};
use ottla_protocol::messages::ApiVersionsRequest;
use ottla_protocol::{ApiKey, ByteString};

use crate::auth::access::Access;
use crate::auth::sasl::authenticate;
use crate::failure::{Failure, Outcome, check, failed};
use crate::transport::Link;

/// The port of an address that has none.
const DEFAULT_PORT: u16 = 9092;
/// The `client.id`, which appears in broker logs and in `ottla group describe`.
pub const CLIENT_ID: &str = "ottla-cli";

/// The host and port of a listener.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    /// A host name or an IP address.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

impl FromStr for Address {
    type Err = String;

    /// Parses `host`, `host:port` or `[v6]:port`, optionally after a protocol prefix as in `listeners`.
    /// `:port` means the local host.
    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || format!("invalid address {text}: expected HOST:PORT");
        if text.contains(['"', '\'']) {
            return Err(format!("{}, without quotes", wrong()));
        }
        let rest = text.split_once("://").map_or(text, |(_, rest)| rest);
        let (host, port) = match rest.rsplit_once(':') {
            Some((host, port)) if !port.ends_with(']') => (
                if host.is_empty() { "localhost" } else { host },
                port.parse().map_err(|_| wrong())?,
            ),
            _ => (rest, DEFAULT_PORT),
        };
        let bare = host.trim_start_matches('[').trim_end_matches(']');
        if bare.is_empty() || (bare.contains(':') && !host.starts_with('[')) {
            return Err(wrong());
        }
        Ok(Self { host: bare.to_owned(), port })
    }
}

/// An authenticated connection whose API versions have been negotiated.
#[derive(Debug)]
pub struct Connection {
    link: Link,
    /// The broker's address.
    pub address: Address,
    /// The lowest and highest version that the broker supports, by API key.
    pub versions: BTreeMap<i16, (i16, i16)>,
    next_id: i32,
    client_id: ByteString,
    access: Arc<Access>,
    /// When to re-authenticate (KIP-368); `None` if the session does not expire.
    reauthenticate_at: Option<Instant>,
    /// The number of requests whose responses have not been read.
    in_flight_count: u32,
}

/// The version and correlation id of a sent request, which are needed to decode its response.
#[derive(Debug, Clone, Copy)]
pub struct InFlight {
    version: i16,
    id: i32,
}

impl Connection {
    /// Connects, sends ApiVersions v0, which every broker supports, and authenticates.
    pub async fn open(address: &Address, timeout: Duration, access: &Arc<Access>) -> Outcome<Self> {
        let options = ClientOptions {
            connect_timeout: timeout,
            request_timeout: timeout,
            tls: access.tls.clone(),
            ..ClientOptions::default()
        };
        let link = match &access.dial {
            Some(dial) => Link::Custom(dial.dial(address), VecDeque::new()),
            None => Link::Socket(Client::connect(&address.host, address.port, options).await?),
        };
        let mut connection = Self {
            link,
            address: address.clone(),
            versions: BTreeMap::from([(ApiVersionsRequest::API.key(), (0, 0))]),
            next_id: 0,
            client_id: access.client_id.as_deref().unwrap_or(CLIENT_ID).into(),
            access: Arc::clone(access),
            reauthenticate_at: None,
            in_flight_count: 0,
        };
        let response = connection.call(&ApiVersionsRequest::default(), i16::MAX).await?;
        check(format_args!("ApiVersions request to {address} failed"), response.error_code, None)?;
        let ranges =
            response.api_keys.iter().map(|api| (api.api_key, (api.min_version, api.max_version)));
        connection.versions = ranges.collect();
        connection.authenticate().await?;
        Ok(connection)
    }

    /// Whether the broker has closed this idle connection.
    pub(crate) fn is_closed(&self) -> bool {
        self.in_flight_count == 0
            && matches!(&self.link, Link::Socket(client) if client.is_closed())
    }

    /// Sets the `client.id` of later requests.
    pub(crate) fn set_client_id(&mut self, id: &str) {
        self.client_id = id.into();
    }

    async fn authenticate(&mut self) -> Outcome {
        if let (Some(login), Link::Socket(client)) = (&self.access.login, &mut self.link) {
            self.reauthenticate_at = authenticate(client, &self.address, login).await?;
        }
        Ok(())
    }

    /// Sends a frame, re-authenticating first if that is due and nothing is in flight. A broker closes the
    /// connection at the first request after the session expires.
    async fn send_frame(&mut self, frame: &[u8]) -> Outcome {
        let is_due = self.reauthenticate_at.is_some_and(|at| Instant::now() >= at);
        if is_due && self.in_flight_count == 0 {
            self.authenticate().await?;
        }
        self.link.send(frame).await?;
        self.in_flight_count += 1;
        Ok(())
    }

    async fn receive_frame(&mut self) -> Outcome<Bytes> {
        let response = self.link.receive().await?;
        self.in_flight_count = self.in_flight_count.saturating_sub(1);
        Ok(response)
    }

    /// The highest version of `R`, up to `max`, that both sides support.
    pub fn version<R: ApiRequest>(&self, max: i16) -> Outcome<i16> {
        self.version_of(R::API, max.min(*R::VERSIONS.end()))
    }

    fn version_of(&self, key: ApiKey, max: i16) -> Outcome<i16> {
        let ours = key.stable_versions();
        let none = || {
            Failure::Failed(format!(
                "the broker at {} does not support {key}: it is too old, or this listener does \
                 not serve that API",
                self.address
            ))
        };
        let &(low, high) = self.versions.get(&key.key()).ok_or_else(none)?;
        let version = high.min(*ours.end()).min(max);
        if version < low || version < *ours.start() {
            return Err(Failure::Failed(format!(
                "the broker at {} supports versions {low} to {high} of {key}, but this client \
                 supports {} to {}",
                self.address,
                ours.start(),
                (*ours.end()).min(max)
            )));
        }
        Ok(version)
    }

    /// Whether the broker supports any usable version of `R`.
    pub(crate) fn supports<R: ApiRequest>(&self) -> bool {
        self.version::<R>(i16::MAX).is_ok()
    }

    /// Sends a request and waits for its response.
    pub async fn call<R: ApiRequest>(&mut self, request: &R, max: i16) -> Outcome<R::Response> {
        let (sent, frame) = self.encode(request, max)?;
        let response = self.exchange(&frame).await?;
        self.decode::<R>(sent, response)
    }

    /// Sends a request without waiting. Responses arrive in request order.
    pub async fn send<R: ApiRequest>(&mut self, request: &R, max: i16) -> Outcome<InFlight> {
        let (sent, frame) = self.encode(request, max)?;
        self.send_frame(&frame).await?;
        Ok(sent)
    }

    /// Sends a request that has no response: Produce with `acks=0`.
    pub(crate) async fn send_one_way<R: ApiRequest>(&mut self, request: &R, max: i16) -> Outcome {
        self.send(request, max).await?;
        self.in_flight_count -= 1;
        Ok(())
    }

    /// Reads the response to the oldest in-flight request.
    pub async fn receive<R: ApiRequest>(&mut self, sent: InFlight) -> Outcome<R::Response> {
        let response = self.receive_frame().await?;
        self.decode::<R>(sent, response)
    }

    /// Sends a frame and reads the response. It is not generic, so it is compiled once, not per request type.
    async fn exchange(&mut self, frame: &[u8]) -> Outcome<Bytes> {
        self.send_frame(frame).await?;
        self.receive_frame().await
    }

    /// Encodes a request without the size prefix, which the socket client adds.
    fn encode<R: ApiRequest>(&mut self, request: &R, max: i16) -> Outcome<(InFlight, Bytes)> {
        let version = self.version::<R>(max)?;
        let id = self.next_id;
        self.next_id = self.next_id.wrapping_add(1);
        let encoded =
            encode_request(version, id, Some(&self.client_id), request).map_err(failed)?;
        let frame = encoded.bytes.get(4..).unwrap_or_default();
        Ok((InFlight { version, id }, encoded.bytes.slice_ref(frame)))
    }

    fn decode<R: ApiRequest>(&self, sent: InFlight, frame: Bytes) -> Outcome<R::Response> {
        let (id, response) = decode_response::<R>(frame, sent.version)
            .map_err(|error| self.invalid_response(R::API, &error))?;
        if id != sent.id {
            let why = format_args!("received correlation id {id}, expected {}", sent.id);
            return Err(self.invalid_response(R::API, &why));
        }
        Ok(response)
    }

    fn invalid_response(&self, key: ApiKey, why: &dyn fmt::Display) -> Failure {
        let address = &self.address;
        Failure::Failed(format!(
            "invalid {key} response from {address}: {why}; check that it is a Kafka broker"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_have_a_host_and_perhaps_a_port() {
        for (text, want) in [
            ("a:1", Some(("a", 1))),
            ("a", Some(("a", 9092))),
            ("[::1]:5", Some(("::1", 5))),
            ("[::1]", Some(("::1", 9092))),
            ("PLAINTEXT://h:7", Some(("h", 7))),
            ("::1", None),
            (":9092", Some(("localhost", 9092))),
            ("PLAINTEXT://:7", Some(("localhost", 7))),
            (":", None),
            ("a:b", None),
            ("a:70000", None),
            ("\"a:1", None),
            ("'a'", None),
            ("", None),
        ] {
            let want = want.map(|(host, port)| Address { host: host.to_owned(), port });
            assert_eq!(text.parse::<Address>().ok(), want, "{text}");
        }
        assert_eq!(Address { host: "::1".into(), port: 5 }.to_string(), "[::1]:5");
    }
}
