//! The state of each telemetry client instance, and the latest values that it pushed.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::ids::Monotonic;
use ottla_protocol::records::Compression;
use ottla_protocol::{ErrorCode, Uuid};

use super::Push;
use super::otlp::{self, Kind, OtlpError, Point};
use super::subscriptions::{ClientFacts, Subscription, Subscriptions};
use crate::observability::names::shortened;

/// The maximum client instances. At the limit, expired instances are evicted. If that frees too few, the
/// least recently seen 25% are evicted too.
const CLIENTS_MAX: usize = 10_000;
/// The maximum series stored per client; further ones are dropped.
const SERIES_PER_CLIENT_MAX: usize = 500;
/// The maximum series stored for all clients; further ones are dropped.
const SERIES_MAX: usize = 20_000;
/// The maximum text of all series, counted as a scrape shows it: with the client's id and software in each.
const SERIES_BYTES_MAX: usize = 8 << 20;
/// The maximum length of a metric name, attribute key or attribute value; a longer one drops the point.
const TEXT_BYTES_MAX: usize = 256;
/// The number of push intervals without a request after which a client and its series expire.
const EXPIRY_INTERVALS: i64 = 3;

/// The latest value of one series that a client pushed.
#[derive(Debug)]
pub struct Sample<'a> {
    /// The client instance id.
    pub client: Uuid,
    /// The client's id, software and address.
    pub facts: &'a ClientFacts,
    /// The metric name as the client sent it.
    pub name: &'a str,
    /// The attributes that the client sent, sorted by key.
    pub attributes: &'a [(String, String)],
    /// Whether the value is a gauge or a counter.
    pub kind: SampleKind,
    /// The latest value, or the sum of all deltas.
    pub value: f64,
}

/// The metric type of a [`Sample`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SampleKind {
    /// An instantaneous value.
    Gauge,
    /// A running total: since the client started or, if the client sends deltas, since its first push here.
    Counter,
}

/// The state of one client instance.
#[derive(Debug)]
pub(super) struct Client {
    pub(super) subscription: Subscription,
    /// The [`Subscriptions::version`] that `subscription` was computed from.
    version: u64,
    facts: ClientFacts,
    last_subscribe: Option<Monotonic>,
    last_push: Option<Monotonic>,
    last_error: ErrorCode,
    terminating: bool,
    last_seen: Monotonic,
    series: BTreeMap<SeriesKey, (SampleKind, f64)>,
    /// This client's part of [`SERIES_BYTES_MAX`].
    series_bytes: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct SeriesKey {
    name: String,
    attributes: Vec<(String, String)>,
}

/// The client instances by id, with the numbers of stored series and dropped points.
#[derive(Debug, Default)]
pub(super) struct Clients {
    clients: BTreeMap<Uuid, Client>,
    series: usize,
    series_bytes: usize,
    dropped: u64,
}

impl Clients {
    /// Returns a client instance, creating it or updating its subscription if necessary.
    pub(super) fn client(
        &mut self,
        id: Uuid,
        subscriptions: &Subscriptions,
        facts: &ClientFacts,
        now: Monotonic,
    ) -> &mut Client {
        if self.clients.len() >= CLIENTS_MAX && !self.clients.contains_key(&id) {
            self.evict(now);
        }
        let version = subscriptions.version;
        let client = self.clients.entry(id).or_insert_with(|| Client {
            subscription: subscriptions.for_client(id, facts),
            version,
            // The software is already shortened.
            facts: ClientFacts {
                client_id: shortened(&facts.client_id).into_owned(),
                ..facts.clone()
            },
            last_subscribe: None,
            last_push: None,
            last_error: ErrorCode::None,
            terminating: false,
            last_seen: now,
            series: BTreeMap::new(),
            series_bytes: 0,
        });
        client.last_seen = now;
        if client.version != version {
            client.version = version;
            client.subscription = subscriptions.for_client(id, facts);
            client.last_subscribe = None;
            client.last_push = None;
        }
        client
    }

    /// Stores the data points of an OTLP message.
    pub(super) fn store(&mut self, id: Uuid, metrics: &[u8]) -> Result<(), OtlpError> {
        let Self { clients, series, series_bytes, dropped } = self;
        let Some(client) = clients.get_mut(&id) else { return Ok(()) };
        otlp::read(metrics, &mut |point| {
            let before = client.series.len();
            let bytes_before = client.series_bytes;
            let has_room = before < SERIES_PER_CLIENT_MAX
                && *series < SERIES_MAX
                && *series_bytes < SERIES_BYTES_MAX;
            if !client.store_point(point, has_room) {
                *dropped += 1;
            }
            *series += client.series.len() - before;
            *series_bytes += client.series_bytes - bytes_before;
        })
    }

    pub(super) fn record_error(&mut self, id: Uuid, error: ErrorCode) {
        if let Some(client) = self.clients.get_mut(&id) {
            client.last_error = error;
        }
    }

    pub(super) fn expire(&mut self, now: Monotonic) {
        self.clients.retain(|_, client| !client.is_expired(now));
        self.count();
    }

    pub(super) fn samples(&self, each: &mut dyn FnMut(Sample<'_>)) {
        for (id, client) in &self.clients {
            for (key, (kind, value)) in &client.series {
                each(Sample {
                    client: *id,
                    facts: &client.facts,
                    name: &key.name,
                    attributes: &key.attributes,
                    kind: *kind,
                    value: *value,
                });
            }
        }
    }

    pub(super) fn counts(&self) -> (usize, usize, u64) {
        (self.clients.len(), self.series, self.dropped)
    }

    fn count(&mut self) {
        self.series = self.clients.values().map(|client| client.series.len()).sum();
        self.series_bytes = self.clients.values().map(|client| client.series_bytes).sum();
    }

    fn evict(&mut self, now: Monotonic) {
        self.expire(now);
        if self.clients.len() <= CLIENTS_MAX / 4 * 3 {
            return;
        }
        let mut last_seen: Vec<Monotonic> =
            self.clients.values().map(|client| client.last_seen).collect();
        let (_, &mut oldest, _) = last_seen.select_nth_unstable(CLIENTS_MAX / 4);
        self.clients.retain(|_, client| client.last_seen > oldest);
        self.count();
    }
}

impl Client {
    /// Validates and records a GetTelemetrySubscriptions request.
    pub(super) fn validate_subscribe(&mut self, now: Monotonic) -> Result<(), ErrorCode> {
        // After these errors the client must fetch its subscription again at once.
        let must_resubscribe = matches!(
            self.last_error,
            ErrorCode::UnknownSubscriptionId | ErrorCode::UnsupportedCompressionType
        );
        if !must_resubscribe && !self.is_due(now) {
            return Err(self.reject(ErrorCode::ThrottlingQuotaExceeded));
        }
        self.last_subscribe = Some(now);
        self.last_error = ErrorCode::None;
        Ok(())
    }

    /// Validates and records a PushTelemetry request. Returns the compression of its payload.
    pub(super) fn validate_push(
        &mut self,
        push: &Push,
        bytes_max: usize,
        now: Monotonic,
    ) -> Result<Compression, ErrorCode> {
        if self.terminating {
            return Err(self.reject(ErrorCode::InvalidRequest));
        }
        // The first push after a subscription may come at any time, because clients add jitter.
        let is_first = self.last_subscribe > self.last_push;
        if is_first || self.is_due(now) {
            self.last_push = Some(now);
        } else if !push.terminating {
            return Err(self.reject(ErrorCode::ThrottlingQuotaExceeded));
        }
        if push.subscription_id != self.subscription.id {
            return Err(self.reject(ErrorCode::UnknownSubscriptionId));
        }
        let Some(compression) = Compression::from_id(i16::from(push.compression)) else {
            return Err(self.reject(ErrorCode::UnsupportedCompressionType));
        };
        if push.metrics.len() > bytes_max {
            return Err(self.reject(ErrorCode::TelemetryTooLarge));
        }
        self.terminating = push.terminating;
        self.last_error = ErrorCode::None;
        Ok(compression)
    }

    fn reject(&mut self, error: ErrorCode) -> ErrorCode {
        self.last_error = error;
        error
    }

    fn is_due(&self, now: Monotonic) -> bool {
        let last = self.last_subscribe.max(self.last_push);
        let interval_ms = u64::try_from(self.subscription.interval_ms).unwrap_or(0);
        last.is_none_or(|last| now.since(last) >= Duration::from_millis(interval_ms))
    }

    fn is_expired(&self, now: Monotonic) -> bool {
        let expiry_ms = i64::from(self.subscription.interval_ms) * EXPIRY_INTERVALS;
        now >= self.last_seen.plus_millis(expiry_ms.max(60_000))
    }

    /// Stores a point if its series exists or there is room for a new one. Returns whether it was stored.
    fn store_point(&mut self, point: Point<'_>, has_room: bool) -> bool {
        let texts = point.attributes.iter().flat_map(|(key, value)| [*key, value.as_str()]);
        if texts.chain([point.name]).any(|text| text.len() > TEXT_BYTES_MAX) {
            return false;
        }
        let mut attributes: Vec<_> =
            point.attributes.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
        attributes.sort_unstable();
        let key = SeriesKey { name: point.name.to_owned(), attributes };
        let known = self.series.get(&key).map(|(_, value)| *value);
        if known.is_none() && !has_room {
            return false;
        }
        if known.is_none() {
            let ClientFacts { client_id, software_name, software_version, .. } = &self.facts;
            let own = [&key.name, client_id, software_name, software_version];
            let attributes = key.attributes.iter().flat_map(|(key, value)| [key, value]);
            self.series_bytes += attributes.chain(own).map(String::len).sum::<usize>();
        }
        let number = match point.kind {
            Kind::Gauge => (SampleKind::Gauge, point.value),
            Kind::Total => (SampleKind::Counter, point.value),
            Kind::Delta => (SampleKind::Counter, known.unwrap_or(0.0) + point.value),
        };
        self.series.insert(key, number);
        true
    }
}
