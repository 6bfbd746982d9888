//! Client quotas (KIP-13, 124, 219, 546, 599): measures usage and computes throttle times.
//!
//! Each entity has a token bucket. The most specific quota (see `limits`) decides whether the entity is a
//! user, a client id or a pair of both. A client over its quota gets a throttle time in the response, and its
//! connection starts no request until that time has passed. With no quota set, a request costs one atomic
//! load.
//!
//! Kafka's counterparts are `ClientQuotaManager`, `ClientRequestQuotaManager` and
//! `ControllerMutationQuotaManager`.

mod clients;
mod health;
mod limits;
mod windows;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use arc_swap::ArcSwap;
pub use limits::Quota;
pub(crate) use limits::Requester;
use ottla_config::{BrokerConfig, keys};
use ottla_locks::Mutex;
use ottla_metadata::{Image, MutationQuota, QuotaExceeded};
use ottla_protocol::ids::Monotonic;
use ottla_runtime::TokenRate;

use self::clients::{EntityRef, Meters};
use self::limits::Limits;
use self::windows::Span;

/// The configured client quotas and their usage.
pub struct Quotas {
    /// A bit mask of the quota types that are set for at least one entity.
    mask: AtomicU8,
    limits: ArcSwap<Limits>,
    meters: [Mutex<Meters>; Quota::ALL.len()],
    span: Span,
    mutation_span: Span,
}

/// The limits on new connections per second, by IP address (KIP-612).
#[derive(Debug, Clone, PartialEq, Default)]
pub struct IpRates {
    /// The limit for addresses not in `by_ip`.
    pub default: Option<f64>,
    /// The limits for specific addresses.
    pub by_ip: BTreeMap<IpAddr, f64>,
}

/// One entity's recent usage of one quota. A name above 256 bytes is shortened.
#[derive(Debug, Clone, PartialEq)]
pub struct Usage {
    /// The quota type.
    pub quota: Quota,
    /// The user; `None` if the quota is per client id only.
    pub user: Option<String>,
    /// The client id; `None` if the quota is per user only.
    pub client: Option<String>,
    /// The usage per second over the quota windows.
    pub rate: f64,
    /// The average throttle time of the throttled requests within the quota windows.
    pub throttle_ms: f64,
}

impl Quotas {
    /// Creates an empty set of quotas with the configured windows.
    pub(crate) fn new(config: &BrokerConfig) -> Self {
        Self {
            mask: AtomicU8::new(0),
            limits: ArcSwap::default(),
            meters: Default::default(),
            span: Span::new(
                config.get(keys::QUOTA_WINDOW_NUM),
                config.get(keys::QUOTA_WINDOW_SIZE_SECONDS),
            ),
            mutation_span: Span::new(
                config.get(keys::CONTROLLER_QUOTA_WINDOW_NUM),
                config.get(keys::CONTROLLER_QUOTA_WINDOW_SIZE_SECONDS),
            ),
        }
    }

    /// Applies the quotas of a metadata image. Recorded usage is retained.
    pub(crate) fn replace(&self, image: &Image) {
        let limits = Limits::from_image(image);
        let mask = limits.mask();
        self.limits.store(Arc::new(limits));
        self.mask.store(mask, Ordering::Release);
    }

    /// Whether this quota type is set for at least one entity.
    pub(crate) fn is_set(&self, quota: Quota) -> bool {
        self.mask.load(Ordering::Relaxed) & (1 << quota as u8) != 0
    }

    /// Records the bytes of a Produce request. Returns the throttle time in milliseconds.
    pub(crate) fn record_produce(
        &self,
        requester: Requester<'_>,
        bytes: u64,
        now: Monotonic,
    ) -> u32 {
        self.record(Quota::Produce, bytes as f64, requester, now, f64::MAX)
    }

    /// Records the bytes of a Fetch response and returns 0 if the quota allows them. Otherwise records no
    /// bytes and returns the throttle time in milliseconds.
    pub(crate) fn record_fetch(&self, requester: Requester<'_>, bytes: u64, now: Monotonic) -> u32 {
        let Some((scope, bound)) = self.limits.load().find(Quota::Fetch, requester) else {
            return 0;
        };
        let entity = EntityRef::new(requester, scope);
        let mut meters = self.meters_of(Quota::Fetch).lock();
        let meter = meters.meter(&entity, now, self.span);
        // Lowering a quota turns earlier usage into debt. As in Kafka, only the quota windows count.
        let recent_seconds = meter.rate.total(now, self.span) / bound;
        meter.bucket.limit_debt(recent_seconds, self.token_rate(bound), now);
        match meter.bucket.try_take(bytes as f64, self.token_rate(bound), now) {
            Ok(()) => {
                meter.rate.record(bytes as f64, now, self.span);
                0
            }
            Err(seconds) => meter.throttle(seconds * 1e3, now, self.span),
        }
    }

    /// Whether earlier responses have overdrawn the client's fetch quota.
    pub(crate) fn has_fetch_debt(&self, requester: Requester<'_>, now: Monotonic) -> bool {
        self.limits.load().find(Quota::Fetch, requester).is_some_and(|(scope, bound)| {
            let entity = EntityRef::new(requester, scope);
            let mut meters = self.meters_of(Quota::Fetch).lock();
            let meter = meters.meter(&entity, now, self.span);
            meter.bucket.debt_seconds(self.token_rate(bound), now) > 0.0
        })
    }

    /// Whether a response may add `bytes` to the fetch quota's debt. Only one at a time may, or the throttle time
    /// would grow with the number of consumers until their sessions expire.
    pub(crate) fn claim_fetch_overdraft(
        &self,
        requester: Requester<'_>,
        bytes: u64,
        now: Monotonic,
    ) -> bool {
        self.limits.load().find(Quota::Fetch, requester).is_none_or(|(scope, bound)| {
            let entity = EntityRef::new(requester, scope);
            let mut meters = self.meters_of(Quota::Fetch).lock();
            let meter = meters.meter(&entity, now, self.span);
            if now < meter.overdraft_until {
                return false;
            }
            let seconds =
                meter.bucket.debt_seconds(self.token_rate(bound), now) + bytes as f64 / bound;
            meter.overdraft_until = now.plus_millis((seconds * 1e3) as i64);
            true
        })
    }

    /// Records the bytes of a fetch response, even beyond the quota. Returns the throttle time in
    /// milliseconds.
    pub(crate) fn record_sent_bytes(
        &self,
        requester: Requester<'_>,
        bytes: u64,
        now: Monotonic,
    ) -> u32 {
        self.record(Quota::Fetch, bytes as f64, requester, now, f64::MAX)
    }

    /// Records request handler time. Returns the throttle time in milliseconds, at most one quota window.
    pub(crate) fn record_request_time(
        &self,
        requester: Requester<'_>,
        micros: u64,
        now: Monotonic,
    ) -> u32 {
        let percent = micros as f64 / 1e6 * 100.0;
        self.record(Quota::Request, percent, requester, now, self.span.window_seconds() * 1e3)
    }

    /// Returns a size limit for a Fetch response that avoids a long throttle: the bytes left in the client's
    /// token bucket, but at least the bytes allowed per quota window. `None` if no quota applies.
    pub(crate) fn fetch_bytes_max(&self, requester: Requester<'_>, now: Monotonic) -> Option<u64> {
        let (scope, bound) = self.limits.load().find(Quota::Fetch, requester)?;
        let entity = EntityRef::new(requester, scope);
        let mut meters = self.meters_of(Quota::Fetch).lock();
        let meter = meters.meter(&entity, now, self.span);
        let tokens = meter.bucket.tokens(self.token_rate(bound), now);
        Some(tokens.max(bound * self.span.window_seconds()) as u64)
    }

    /// Returns the client's controller mutation quota, if one applies. If `strict`, mutations over the quota
    /// are rejected; otherwise they are accepted and throttled (KIP-599).
    pub(crate) fn mutations<'a>(
        &'a self,
        requester: Requester<'a>,
        strict: bool,
        now: Monotonic,
    ) -> Option<impl MutationQuota + use<'a>> {
        let (scope, bound) = self.limits.load().find(Quota::Mutation, requester)?;
        let entity = EntityRef::new(requester, scope);
        Some(Mutations { quotas: self, entity, bound, strict, now, throttle_ms: 0 })
    }

    /// Returns the connection creation rate limits.
    pub(crate) fn ip_rates(&self) -> IpRates {
        let limits = self.limits.load();
        IpRates { default: limits.default_ip, by_ip: limits.ips.clone() }
    }

    /// Returns the recent usage of every entity, for all quota types.
    #[must_use]
    pub fn usage(&self, now: Monotonic) -> Vec<Usage> {
        let mut usage = Vec::new();
        for (quota, meters) in Quota::ALL.into_iter().zip(&self.meters) {
            let span = self.span_of(quota);
            let mut meters = meters.lock();
            meters.expire(now, span);
            usage.extend(meters.iter().map(|(entity, meter)| Usage {
                quota,
                user: entity.user.as_deref().map(str::to_owned),
                client: entity.client.as_deref().map(str::to_owned),
                rate: meter.rate.rate(now, span),
                throttle_ms: meter.throttle_ms(now, span),
            }));
        }
        usage
    }

    fn record(
        &self,
        quota: Quota,
        amount: f64,
        requester: Requester<'_>,
        now: Monotonic,
        throttle_max_ms: f64,
    ) -> u32 {
        let Some((scope, bound)) = self.limits.load().find(quota, requester) else { return 0 };
        let entity = EntityRef::new(requester, scope);
        let mut meters = self.meters_of(quota).lock();
        let meter = meters.meter(&entity, now, self.span);
        if quota == Quota::Produce {
            // Each new connection adds debt without waiting. As in Kafka, only the quota windows count.
            let recent_seconds = meter.rate.total(now, self.span) / bound;
            meter.bucket.limit_debt(recent_seconds, self.token_rate(bound), now);
        }
        meter.rate.record(amount, now, self.span);
        let throttle = meter.bucket.take(amount, self.token_rate(bound), now) * 1e3;
        if throttle > throttle_max_ms {
            // A capped throttle does not repay the debt, so the debt expires with the quota windows.
            meter.bucket.limit_debt(self.span.seconds(), self.token_rate(bound), now);
        }
        meter.throttle(throttle.min(throttle_max_ms), now, self.span)
    }

    /// Returns the refill rate and burst size for a byte or time quota. As in Kafka, an idle client may use
    /// the allowance of `quota.window.num` - 1 windows at once.
    fn token_rate(&self, per_second: f64) -> TokenRate {
        TokenRate { per_second, burst: per_second * self.span.seconds_min() }
    }

    fn span_of(&self, quota: Quota) -> Span {
        if quota == Quota::Mutation { self.mutation_span } else { self.span }
    }

    #[allow(clippy::indexing_slicing, reason = "there is one for every quota")]
    fn meters_of(&self, quota: Quota) -> &Mutex<Meters> {
        &self.meters[quota as usize]
    }
}

/// The controller mutation quota as applied to one request.
struct Mutations<'a> {
    quotas: &'a Quotas,
    entity: EntityRef<'a>,
    bound: f64,
    strict: bool,
    now: Monotonic,
    throttle_ms: u32,
}

impl MutationQuota for Mutations<'_> {
    fn record(&mut self, partitions: usize) -> Result<(), QuotaExceeded> {
        let (now, span) = (self.now, self.quotas.mutation_span);
        let token_rate = TokenRate { per_second: self.bound, burst: self.bound * span.seconds() };
        let mut meters = self.quotas.meters_of(Quota::Mutation).lock();
        let meter = meters.meter(&self.entity, now, span);
        if self.strict {
            let seconds = meter.bucket.debt_seconds(token_rate, now);
            if seconds > 0.0 {
                self.throttle_ms = meter.throttle(seconds * 1e3, now, span);
                return Err(QuotaExceeded);
            }
        }
        let seconds = meter.bucket.take(partitions as f64, token_rate, now);
        meter.rate.record(partitions as f64, now, span);
        if !self.strict {
            self.throttle_ms = meter.throttle(seconds * 1e3, now, span);
        }
        Ok(())
    }

    fn pause_ms(&self) -> i32 {
        i32::try_from(self.throttle_ms).unwrap_or(i32::MAX)
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::messages::ClientQuotaRecord;
    use ottla_protocol::messages::client_quota_record::EntityData;

    use super::*;

    fn quotas(settings: &[(&str, &str, f64)]) -> Quotas {
        let (config, _) = BrokerConfig::load(None, &[]).unwrap();
        let quotas = Quotas::new(&config);
        let mut image = Image::default();
        for (client, key, value) in settings {
            let entity = EntityData {
                entity_type: "client-id".into(),
                entity_name: Some((*client).into()),
                ..EntityData::default()
            };
            let record = ClientQuotaRecord {
                entity: vec![entity],
                key: (*key).into(),
                value: *value,
                ..ClientQuotaRecord::default()
            };
            image.replay(&record.into()).unwrap();
        }
        quotas.replace(&image);
        quotas
    }

    const REQUESTER: Requester<'_> = Requester { user: "ANONYMOUS", client: "c" };

    fn at(millis: u64) -> Monotonic {
        Monotonic(millis * 1000)
    }

    #[test]
    fn only_the_request_time_throttle_is_capped_at_one_window() {
        let quotas =
            quotas(&[("c", "producer_byte_rate", 1000.0), ("c", "request_percentage", 1.0)]);
        assert_eq!(quotas.record_produce(REQUESTER, 10_000, at(0)), 0);
        assert_eq!(quotas.record_produce(REQUESTER, 20_000, at(0)), 20_000);
        assert_eq!(quotas.record_request_time(REQUESTER, 100_000, at(0)), 0);
        assert_eq!(quotas.record_request_time(REQUESTER, 50_000, at(0)), 1000);
        let other = Requester { client: "other", ..REQUESTER };
        assert_eq!(quotas.record_produce(other, u64::MAX, at(0)), 0);
        let usage = quotas.usage(at(0));
        assert_eq!((usage[0].rate, usage[0].throttle_ms), (3000.0, 20_000.0));
        assert_eq!((usage[0].user.as_deref(), usage[0].client.as_deref()), (None, Some("c")));
        assert_eq!(quotas.usage(at(60_000)), []);
    }

    #[test]
    fn a_throttled_fetch_records_no_bytes() {
        let quotas = quotas(&[("c", "consumer_byte_rate", 1000.0)]);
        assert_eq!(quotas.fetch_bytes_max(REQUESTER, at(0)), Some(10_000));
        assert_eq!(quotas.record_fetch(REQUESTER, 9000, at(0)), 0);
        assert_eq!(quotas.fetch_bytes_max(REQUESTER, at(0)), Some(1000));
        for _ in 0..3 {
            assert_eq!(quotas.record_fetch(REQUESTER, 2000, at(0)), 1000);
        }
        assert_eq!(quotas.record_fetch(REQUESTER, 1000, at(0)), 0);
    }

    #[test]
    fn a_new_quota_applies_to_earlier_usage() {
        let before = quotas(&[("c", "producer_byte_rate", 1e9)]);
        assert_eq!(before.record_produce(REQUESTER, 20_000, at(0)), 0);
        let after = quotas(&[("c", "producer_byte_rate", 1000.0)]);
        before.limits.store(after.limits.load_full());
        assert_eq!(before.record_produce(REQUESTER, 0, at(0)), 10_000);
    }

    #[test]
    fn mutations_over_the_quota_are_rejected_or_throttled() {
        let quotas = quotas(&[("c", "controller_mutation_rate", 1.0)]);
        assert!(
            quotas.mutations(Requester { client: "other", ..REQUESTER }, true, at(0)).is_none()
        );
        let mut strict = quotas.mutations(REQUESTER, true, at(0)).unwrap();
        // A mutation is accepted while any token is left, even if it overdraws the bucket.
        for (partitions, want) in [(10, Ok(())), (5, Ok(())), (1, Err(QuotaExceeded))] {
            assert_eq!(strict.record(partitions), want, "{partitions} more");
        }
        assert_eq!(strict.pause_ms(), 4000);
        let mut permissive = quotas.mutations(REQUESTER, false, at(1000)).unwrap();
        assert_eq!((permissive.record(1), permissive.pause_ms()), (Ok(()), 4000));
        let mut strict = quotas.mutations(REQUESTER, true, at(6000)).unwrap();
        assert_eq!((strict.record(1), strict.pause_ms()), (Ok(()), 0));
    }

    #[test]
    fn the_debt_from_a_lowered_fetch_quota_expires_with_the_windows() {
        let before = quotas(&[("c", "consumer_byte_rate", 50_000.0)]);
        assert_eq!(before.record_fetch(REQUESTER, 500_000, at(0)), 0);
        let after = quotas(&[("c", "consumer_byte_rate", 1000.0)]);
        before.limits.store(after.limits.load_full());
        assert!(before.record_fetch(REQUESTER, 1000, at(8000)) > 400_000);
        assert_eq!(before.record_fetch(REQUESTER, 1000, at(16_000)), 1000);
        assert_eq!(before.record_fetch(REQUESTER, 1000, at(17_000)), 0);
    }
}
