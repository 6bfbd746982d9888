//! The recent usage of each quota entity.

use std::borrow::Cow;
use std::time::Duration;

use hashbrown::hash_map::EntryRef;
use hashbrown::{Equivalent, HashMap};
use ottla_protocol::ids::Monotonic;
use ottla_runtime::TokenBucket;

use super::limits::{Requester, Scope};
use super::windows::{Span, Windows};
use crate::observability::names::shortened;

/// The maximum entities tracked per quota. At the limit, idle entities are evicted. If that frees too few,
/// the least recently used 25% are evicted too.
pub(super) const ENTITIES_MAX: usize = 10_000;

/// One entity's usage of one quota.
#[derive(Debug, Default)]
pub(super) struct Meter {
    pub(super) rate: Windows,
    pub(super) bucket: TokenBucket,
    /// When the debt of the last [`Quotas::claim_fetch_overdraft`](super::Quotas::claim_fetch_overdraft) is repaid.
    pub(super) overdraft_until: Monotonic,
    throttled_ms: Windows,
    throttled_requests: Windows,
    last_used: Monotonic,
}

/// The meters of one quota, by entity.
#[derive(Debug, Default)]
pub(super) struct Meters {
    meters: HashMap<Entity, Meter, crate::Hasher>,
}

/// The [`shortened`] user and client id that share a quota; a part that the quota does not depend on is `None`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Entity {
    pub(super) user: Option<Box<str>>,
    pub(super) client: Option<Box<str>>,
}

/// A borrowed [`Entity`], for lookups without allocation. Both types must produce the same hash.
#[derive(Hash)]
pub(super) struct EntityRef<'a> {
    user: Option<Cow<'a, str>>,
    client: Option<Cow<'a, str>>,
}

impl<'a> EntityRef<'a> {
    /// Computes the digest of a long name, so the caller must not hold the meters' lock yet.
    pub(super) fn new(requester: Requester<'a>, scope: Scope) -> Self {
        Self {
            user: scope.user.then(|| shortened(requester.user)),
            client: scope.client.then(|| shortened(requester.client)),
        }
    }
}

impl Equivalent<Entity> for EntityRef<'_> {
    fn equivalent(&self, entity: &Entity) -> bool {
        self.user.as_deref() == entity.user.as_deref()
            && self.client.as_deref() == entity.client.as_deref()
    }
}

impl Meter {
    /// Rounds a throttle time up to whole milliseconds, caps it at 30 days, and records it if it is not zero.
    pub(super) fn throttle(&mut self, millis: f64, now: Monotonic, span: Span) -> u32 {
        const THROTTLE_MAX_MS: f64 = 30.0 * 24.0 * 3.6e6;
        let millis = millis.clamp(0.0, THROTTLE_MAX_MS).ceil();
        if millis > 0.0 {
            self.throttled_ms.record(millis, now, span);
            self.throttled_requests.record(1.0, now, span);
        }
        millis as u32
    }

    /// Returns the average throttle time of the requests throttled within the quota windows; 0 if none was.
    pub(super) fn throttle_ms(&mut self, now: Monotonic, span: Span) -> f64 {
        let requests = self.throttled_requests.total(now, span);
        if requests > 0.0 { self.throttled_ms.total(now, span) / requests } else { 0.0 }
    }
}

impl Meters {
    /// Returns the meter of the client's entity, creating it if necessary.
    pub(super) fn meter(&mut self, key: &EntityRef<'_>, now: Monotonic, span: Span) -> &mut Meter {
        if self.meters.len() >= ENTITIES_MAX && !self.meters.contains_key(key) {
            self.evict(now, span);
        }
        let meter = match self.meters.entry_ref(key) {
            EntryRef::Occupied(known) => known.into_mut(),
            EntryRef::Vacant(slot) => slot.insert_with_key(key.into(), Meter::default()),
        };
        meter.last_used = now;
        meter
    }

    /// Evicts the entities that were idle throughout the quota windows and whose token bucket is full.
    pub(super) fn expire(&mut self, now: Monotonic, span: Span) {
        let since = Duration::from_secs_f64(span.seconds());
        self.meters.retain(|_, m| now.since(m.last_used) < since || !m.bucket.is_full(now));
    }

    pub(super) fn iter(&mut self) -> impl Iterator<Item = (&Entity, &mut Meter)> {
        self.meters.iter_mut()
    }

    fn evict(&mut self, now: Monotonic, span: Span) {
        self.expire(now, span);
        if self.meters.len() <= ENTITIES_MAX / 4 * 3 {
            return;
        }
        let mut used: Vec<Monotonic> = self.meters.values().map(|meter| meter.last_used).collect();
        let (_, &mut oldest, _) = used.select_nth_unstable(ENTITIES_MAX / 4);
        self.meters.retain(|_, meter| meter.last_used > oldest);
    }
}

impl From<&EntityRef<'_>> for Entity {
    fn from(key: &EntityRef<'_>) -> Self {
        Self {
            user: key.user.as_deref().map(Into::into),
            client: key.client.as_deref().map(Into::into),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_entities_are_evicted_at_the_limit() {
        let (mut clients, span) = (Meters::default(), Span::new(11, 1));
        let scope = Scope { user: false, client: true };
        let used = |clients: &mut Meters, name: &str, micros| {
            let (requester, now) = (Requester { user: "u", client: name }, Monotonic(micros));
            let meter = clients.meter(&EntityRef::new(requester, scope), now, span);
            meter.rate.record(1.0, now, span);
            meter.rate.total(now, span)
        };
        for number in 0..ENTITIES_MAX as u64 * 2 {
            used(&mut clients, &format!("c{number}"), number);
            assert!(clients.meters.len() <= ENTITIES_MAX);
        }
        let last = ENTITIES_MAX as u64 * 2;
        assert_eq!(used(&mut clients, &format!("c{}", last - 1), last), 2.0, "remembered");
        assert_eq!(used(&mut clients, "c0", last), 1.0, "forgotten");
        clients.expire(Monotonic(last + 11_000_000), span);
        assert_eq!(clients.meters.len(), 0);
    }

    #[test]
    fn a_quota_of_a_user_is_shared_by_its_client_ids() {
        let (mut clients, span) = (Meters::default(), Span::new(11, 1));
        let scope = Scope { user: true, client: false };
        for client in ["a", "b"] {
            let entity = EntityRef::new(Requester { user: "u", client }, scope);
            clients.meter(&entity, Monotonic(0), span).rate.record(1.0, Monotonic(0), span);
        }
        assert_eq!(clients.meters.len(), 1);
    }

    #[test]
    fn a_long_client_id_has_its_own_meter_under_a_short_name() {
        let (mut clients, span) = (Meters::default(), Span::new(11, 1));
        let scope = Scope { user: false, client: true };
        for end in ["1", "2", "1"] {
            let client = "c".repeat(30_000) + end;
            let entity = EntityRef::new(Requester { user: "u", client: &client }, scope);
            clients.meter(&entity, Monotonic(0), span);
        }
        assert_eq!(clients.meters.len(), 2);
        assert!(clients.meters.keys().all(|entity| entity.client.as_ref().unwrap().len() < 300));
    }
}
