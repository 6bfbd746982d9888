//! Client telemetry (KIP-714): metrics subscriptions, and the latest values that clients pushed.
//!
//! Subscriptions are the client metrics resources of the metadata image. A bounded number of series is stored
//! per client for a few push intervals, and exposed on the admin listener's `/metrics`.

mod clients;
mod otlp;
mod subscriptions;

use arc_swap::ArcSwap;
use bytes::Bytes;
pub use clients::{Sample, SampleKind};
use ottla_locks::Mutex;
use ottla_metadata::Image;
use ottla_protocol::ids::Monotonic;
use ottla_protocol::records::{Compression, inflate};
use ottla_protocol::{ErrorCode, Uuid};
pub use subscriptions::ClientFacts;
pub(crate) use subscriptions::Subscription;

use self::clients::Clients;
use self::subscriptions::Subscriptions;

/// The client metrics subscriptions and the pushed metrics.
#[derive(Default)]
pub struct Telemetry {
    subscriptions: ArcSwap<Subscriptions>,
    clients: Mutex<Clients>,
}

/// The fields of a PushTelemetry request.
#[derive(Debug)]
pub(crate) struct Push {
    pub(crate) client: Uuid,
    pub(crate) subscription_id: i32,
    /// Whether the client is shutting down, in which case its last push may come early.
    pub(crate) terminating: bool,
    pub(crate) compression: i8,
    pub(crate) metrics: Bytes,
}

impl Telemetry {
    /// Applies the subscriptions of a metadata image.
    pub(crate) fn replace(&self, image: &Image) {
        let version = self.subscriptions.load().version + 1;
        self.subscriptions.store(Subscriptions::from_image(image, version).into());
    }

    /// Whether any subscription exists. If none does, the broker does not advertise the telemetry APIs, so
    /// clients do not call them. Kafka does the same when it has no receiver plugin.
    pub(crate) fn has_subscriptions(&self) -> bool {
        !self.subscriptions.load().is_empty()
    }

    /// Handles GetTelemetrySubscriptions: returns the metrics that the client must push.
    ///
    /// # Errors
    /// THROTTLING_QUOTA_EXCEEDED if the client calls more often than its push interval.
    pub(crate) fn subscribe(
        &self,
        id: Uuid,
        facts: &ClientFacts,
        now: Monotonic,
    ) -> Result<Subscription, ErrorCode> {
        let subscriptions = self.subscriptions.load();
        let mut clients = self.clients.lock();
        let client = clients.client(id, &subscriptions, facts, now);
        client.validate_subscribe(now)?;
        Ok(client.subscription.clone())
    }

    /// Handles PushTelemetry. The payload may be at most `bytes_max`, before and after decompression.
    ///
    /// # Errors
    /// INVALID_REQUEST for a reserved client id or after a terminating push, THROTTLING_QUOTA_EXCEEDED for an
    /// early push, UNKNOWN_SUBSCRIPTION_ID, UNSUPPORTED_COMPRESSION_TYPE, TELEMETRY_TOO_LARGE, and
    /// INVALID_RECORD if the payload cannot be decoded.
    pub(crate) fn push(
        &self,
        push: &Push,
        facts: &ClientFacts,
        bytes_max: usize,
        now: Monotonic,
    ) -> Result<(), ErrorCode> {
        if push.client.is_zero() || push.client == Uuid::ONE {
            return Err(ErrorCode::InvalidRequest);
        }
        let subscriptions = self.subscriptions.load();
        let compression = {
            let mut clients = self.clients.lock();
            let client = clients.client(push.client, &subscriptions, facts, now);
            client.validate_push(push, bytes_max, now)?
        };
        // Decompression may be slow, so it runs without the lock.
        let metrics = decompress(compression, &push.metrics, bytes_max);
        let mut clients = self.clients.lock();
        let stored = metrics.and_then(|metrics| {
            let stored = clients.store(push.client, &metrics);
            stored.map_err(|error| {
                tracing::debug!(client = %push.client, "{error}");
                ErrorCode::InvalidRecord
            })
        });
        if let Err(error) = stored {
            clients.record_error(push.client, error);
        }
        stored
    }

    /// Calls `each` for every series of the clients that have not expired.
    pub fn samples(&self, now: Monotonic, each: &mut dyn FnMut(Sample<'_>)) {
        let mut clients = self.clients.lock();
        clients.expire(now);
        clients.samples(each);
    }

    /// Returns the numbers of client instances, of stored series, and of points dropped by a limit since
    /// startup.
    #[must_use]
    pub fn counts(&self) -> (usize, usize, u64) {
        self.clients.lock().counts()
    }
}

fn decompress(compression: Compression, bytes: &[u8], max: usize) -> Result<Bytes, ErrorCode> {
    match inflate(compression, bytes, max) {
        Ok(Some(bytes)) => Ok(bytes.into()),
        Ok(None) => Err(ErrorCode::TelemetryTooLarge),
        Err(error) => {
            tracing::debug!("failed to decompress client metrics: {error}");
            Err(ErrorCode::InvalidRecord)
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::messages::ConfigRecord;

    use super::otlp::tests::sum;
    use super::*;

    const ID: Uuid = Uuid::from_u128(77);
    const BYTES_MAX: usize = 4096;

    fn facts() -> ClientFacts {
        ClientFacts {
            client_id: "app-1".to_owned(),
            software_name: "apache-kafka-java".to_owned(),
            software_version: "4.4.0".to_owned(),
            address: ([10, 0, 0, 9], 40_000).into(),
        }
    }

    fn at(millis: u64) -> Monotonic {
        Monotonic(millis * 1000)
    }

    /// Creates telemetry with subscriptions given as (name, `interval.ms`, `metrics`, `match`).
    fn subscribed(all: &[(&str, &str, &str, &str)]) -> Telemetry {
        let telemetry = Telemetry::default();
        let mut image = Image::default();
        for (name, interval, metrics, matches) in all {
            for (key, value) in
                [("interval.ms", interval), ("metrics", metrics), ("match", matches)]
            {
                let record = ConfigRecord {
                    resource_type: 16,
                    resource_name: (*name).into(),
                    name: key.into(),
                    value: Some((*value).into()),
                    ..ConfigRecord::default()
                };
                image.replay(&record.into()).unwrap();
            }
        }
        telemetry.replace(&image);
        telemetry
    }

    fn push(subscription_id: i32, metrics: Vec<u8>) -> Push {
        let metrics = metrics.into();
        Push { client: ID, subscription_id, terminating: false, compression: 0, metrics }
    }

    impl Telemetry {
        fn pushed(&self, push: &Push, millis: u64) -> Result<(), ErrorCode> {
            self.push(push, &facts(), BYTES_MAX, at(millis))
        }

        fn all(&self, millis: u64) -> Vec<(String, f64)> {
            let mut all = Vec::new();
            self.samples(at(millis), &mut |sample| {
                all.push((sample.name.to_owned(), sample.value));
            });
            all
        }
    }

    #[test]
    fn matching_subscriptions_are_merged() {
        let wide = ("a", "60000", "org.apache.kafka.producer.", "client_id=app-.*");
        let by_all = "client_software_name=apache-kafka-.*,client_software_version=4[.].*,\
                      client_source_address=10[.]0[.]0[.]9,client_source_port=40000";
        let strict = ("b", "30000", "x,y", by_all);
        let other = ("c", "100", "*", "client_id=app");
        for (all, interval_ms, metrics) in [
            (&[][..], 300_000, &[][..]),
            (&[wide], 60_000, &["org.apache.kafka.producer."]),
            (&[wide, strict, other], 30_000, &["org.apache.kafka.producer.", "x", "y"]),
            (&[wide, ("d", "3600000", "*", "")], 60_000, &["*"]),
        ] {
            let got = subscribed(all).subscribe(ID, &facts(), at(0)).unwrap();
            let want: Vec<String> =
                metrics.iter().map(|&metric: &&str| metric.to_owned()).collect();
            assert_eq!((got.interval_ms, got.metrics), (interval_ms, want), "{all:?}");
        }
    }

    #[test]
    fn early_pushes_are_rejected_unless_terminating() {
        let telemetry = subscribed(&[("a", "1000", "*", "")]);
        let id = telemetry.subscribe(ID, &facts(), at(0)).unwrap().id;
        let early = Err(ErrorCode::ThrottlingQuotaExceeded);
        assert_eq!(telemetry.subscribe(ID, &facts(), at(999)).err(), early.err());
        let last = Push { terminating: true, ..push(id, Vec::new()) };
        for (millis, push, want) in [
            (500, push(id, sum("a", 1.0, true)), Ok(())),
            (501, push(id, Vec::new()), early),
            (1500, push(id, sum("a", 2.0, true)), Ok(())),
            (1501, last, Ok(())),
            (9000, push(id, Vec::new()), Err(ErrorCode::InvalidRequest)),
        ] {
            assert_eq!(telemetry.pushed(&push, millis), want, "after {millis} ms");
        }
        assert_eq!(telemetry.all(9000), [("a".to_owned(), 3.0)], "deltas are added up");
        assert_eq!(telemetry.all(69_000), []);
    }

    #[test]
    fn a_client_with_a_stale_subscription_may_resubscribe_at_once() {
        let telemetry = subscribed(&[("a", "1000", "*", "")]);
        let id = telemetry.subscribe(ID, &facts(), at(0)).unwrap().id;
        telemetry
            .subscriptions
            .store(subscribed(&[("a", "1000", "x", "")]).subscriptions.load_full());
        telemetry.replace(&Image::default());
        let stale = Err(ErrorCode::UnknownSubscriptionId);
        assert_eq!(telemetry.pushed(&push(id, Vec::new()), 100), stale);
        assert_ne!(telemetry.subscribe(ID, &facts(), at(101)).unwrap().id, id);
    }

    #[test]
    fn each_invalid_push_gets_its_own_error() {
        let metrics = sum("a", 1.0, false);
        let with = |compression, metrics| Push { compression, ..push(0, metrics) };
        for (push, want) in [
            (Push { client: Uuid::ZERO, ..push(0, Vec::new()) }, ErrorCode::InvalidRequest),
            (with(9, metrics.clone()), ErrorCode::UnsupportedCompressionType),
            (with(0, vec![0; BYTES_MAX + 1]), ErrorCode::TelemetryTooLarge),
            (with(0, vec![0xff; 9]), ErrorCode::InvalidRecord),
            (with(4, vec![0xff; 9]), ErrorCode::InvalidRecord),
        ] {
            let telemetry = subscribed(&[("a", "1000", "*", "")]);
            let id = telemetry.subscribe(ID, &facts(), at(0)).unwrap().id;
            let push = Push { subscription_id: id, ..push };
            assert_eq!(telemetry.pushed(&push, 1), Err(want), "{push:?}");
            assert_eq!(telemetry.all(1), []);
        }
    }

    #[test]
    fn clients_and_series_are_bounded() {
        let telemetry = subscribed(&[("a", "1000", "*", "")]);
        let many: Vec<u8> = (0..600).flat_map(|n| sum(&format!("m{n}"), 1.0, false)).collect();
        for number in 0..50u128 {
            let client = Uuid::from_u128(1000 + number);
            let id = telemetry.subscribe(client, &facts(), at(0)).unwrap().id;
            let push = Push { client, ..push(id, many.clone()) };
            telemetry.push(&push, &facts(), 1 << 20, at(1)).unwrap();
        }
        assert_eq!(telemetry.counts(), (50, 20_000, 50 * 600 - 20_000));
        for number in 0..20_000u128 {
            let _ = telemetry.subscribe(Uuid::from_u128(9000 + number), &facts(), at(2));
        }
        let (clients, series, _) = telemetry.counts();
        assert!(clients <= 10_000 && series == 0, "{clients} clients, {series} numbers");
    }

    #[test]
    fn the_text_of_clients_and_series_is_bounded() {
        let telemetry = subscribed(&[("a", "1000", "*", "client_id=c+end")]);
        let facts = ClientFacts { client_id: "c".repeat(1000) + "end", ..facts() };
        let many: Vec<u8> = (0..500).flat_map(|n| sum(&format!("{n:0256}"), 1.0, false)).collect();
        for number in 0..40u128 {
            let client = Uuid::from_u128(1000 + number);
            let subscription = telemetry.subscribe(client, &facts, at(0)).unwrap();
            assert_eq!(
                subscription.interval_ms, 1000,
                "the whole client id selects the subscription"
            );
            let push = Push { client, ..push(subscription.id, many.clone()) };
            telemetry.push(&push, &facts, 1 << 20, at(1)).unwrap();
        }
        let mut bytes = 0;
        telemetry.samples(at(1), &mut |sample| {
            assert!(sample.facts.client_id.len() < 300);
            bytes += sample.name.len() + sample.facts.client_id.len();
        });
        assert!((7 << 20..8 << 20).contains(&bytes), "{bytes}");
    }
}
