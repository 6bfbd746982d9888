//! Charges a request to its client's quotas, and computes the connection's throttle time (KIP-219).
//!
//! Kafka's counterpart is `RequestHandlerHelper`.

use std::sync::atomic::Ordering;

use ottla_metadata::MutationQuota;
use ottla_protocol::codec::Message;
use ottla_protocol::ids::Monotonic;

use crate::clients::quotas::{Quota, Requester};
use crate::request::api::Throttle;
use crate::request::context::Context;

/// After this many empty responses in a row, a Fetch may get records even if its quota is overdrawn. Share
/// consumers can keep a quota overdrawn, because their responses always have records.
const THROTTLED_FETCHES_MAX: u8 = 3;

/// A request's quota usage and timing, carried from one poll to the next.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Usage {
    /// The time spent in the handler, in microseconds.
    pub(super) handler_us: u64,
    /// Whether the handler time has been charged to the request quota, or is exempt from it.
    is_counted: bool,
    /// Whether the sender lacks the cluster permission of the API, so that it is not a node.
    is_denied: bool,
    /// Whether a replica sent the request.
    pub(super) is_from_replica: bool,
    /// When the connection's throttle ends.
    pub(super) pause_until: Monotonic,
    /// When the last handler call or poll ended.
    pub(super) ended: Monotonic,
    /// The time until which the connection may leave its next request unread: see [`Context::defer_read`].
    pub(super) defer_read_until: Monotonic,
}

impl Context<'_> {
    /// Whether a quota of this type may apply to the request. None applies to the node's own requests.
    fn is_metered(&self, quota: Quota) -> bool {
        self.quotas.is_set(quota) && !self.is_from_this_node()
    }

    /// Returns the user and client id that select the quotas.
    fn quota_entity(&self) -> Requester<'_> {
        let principal = &self.connection.principal;
        let user = principal.split_once(':').map_or(&**principal, |(_, name)| name);
        Requester { user, client: &self.request.client_id }
    }

    /// Charges a Produce request's size to the produce quota, before the request is handled.
    pub(super) fn count_request(&self) {
        let quotas = self.quotas;
        if self.request.row.throttle == Throttle::Produce && self.is_metered(Quota::Produce) {
            let bytes = self.request.size as u64;
            self.pause(quotas.record_produce(self.quota_entity(), bytes, self.now.monotonic));
        }
    }

    /// Charges the handler time, and sets the response's `throttle_time_ms`.
    pub(super) fn count_response<R: Message>(&self, response: &mut R) {
        if let Some(throttle) = response.throttle_time_ms() {
            // The handler or the controller may already have set a throttle time.
            self.pause(u32::try_from(*throttle).unwrap_or(0));
        }
        self.count_time();
        if let Some(throttle) = response.throttle_time_ms() {
            *throttle = i32::try_from(self.pause_ms()).unwrap_or(i32::MAX);
        }
    }

    /// Charges the handler time so far to the request quota, at most once per request.
    fn count_time(&self) {
        let quotas = self.quotas;
        let mut usage = self.usage.get();
        let is_exempt = self.request.row.throttle == Throttle::Exempt && !usage.is_denied;
        if !is_exempt && !usage.is_counted && self.is_metered(Quota::Request) {
            let micros = usage.handler_us.saturating_add(self.elapsed_us());
            usage.is_counted = true;
            self.usage.set(usage);
            self.pause(quotas.record_request_time(self.quota_entity(), micros, self.now.monotonic));
        }
    }

    /// Returns the largest Fetch response that the client's quota allows.
    pub(super) fn fetch_bytes_max(&self) -> u32 {
        let quotas = self.quotas;
        if !self.is_metered(Quota::Fetch) {
            return u32::MAX;
        }
        let bytes = quotas.fetch_bytes_max(self.quota_entity(), self.now.monotonic);
        bytes.map_or(u32::MAX, |bytes| u32::try_from(bytes).unwrap_or(u32::MAX))
    }

    /// Charges a consumer's Fetch response. Returns whether it is throttled and must be sent without records.
    ///
    /// A consumer that has just waited out a throttle may overdraw its quotas. Otherwise the handler time of
    /// its retries, or another consumer with smaller responses, could starve it.
    pub(super) fn throttles_fetch(&self, bytes: u64) -> bool {
        let (quotas, now) = (self.quotas, self.now.monotonic);
        if !self.is_metered(Quota::Fetch) && !self.is_metered(Quota::Request) {
            return false;
        }
        self.count_time();
        // The statistics of a forwarded request end with it.
        let trail = &self.forwarded_by.unwrap_or(self.connection).trail;
        let (entity, counter) = (self.quota_entity(), &trail.throttled_fetches);
        let throttled = counter.swap(0, Ordering::Relaxed);
        let has_repaid_debt = throttled > 0 && !quotas.has_fetch_debt(entity, now);
        let is_starving = throttled >= THROTTLED_FETCHES_MAX && bytes > 0;
        if has_repaid_debt || (is_starving && quotas.claim_fetch_overdraft(entity, bytes, now)) {
            self.count_sent_bytes(bytes);
            return false;
        }
        if self.pause_ms() == 0 && self.is_metered(Quota::Fetch) {
            self.pause(quotas.record_fetch(entity, bytes, now));
        }
        let is_throttled = self.pause_ms() > 0;
        if is_throttled {
            counter.store(throttled.saturating_add(1), Ordering::Relaxed);
        }
        is_throttled
    }

    /// Charges a response that keeps its records even if it is throttled. A ShareFetch response always does:
    /// its records would otherwise stay locked and use up a delivery attempt.
    pub(super) fn count_sent_bytes(&self, bytes: u64) {
        let quotas = self.quotas;
        if self.is_metered(Quota::Fetch) {
            self.pause(quotas.record_sent_bytes(self.quota_entity(), bytes, self.now.monotonic));
        }
    }

    /// Returns the request's usage, including the current call.
    pub(super) fn current_usage(&self) -> Usage {
        let (usage, ended) = (self.usage.get(), self.env.monotonic());
        let micros = ended.0.saturating_sub(self.began.0);
        Usage { handler_us: usage.handler_us.saturating_add(micros), ended, ..usage }
    }

    /// Marks the request as a replica's, which exempts it from the request quota.
    pub(super) fn exempt(&self) {
        let usage = Usage { is_counted: true, is_from_replica: true, ..self.usage.get() };
        self.usage.set(usage);
    }

    /// Marks the request as denied. As in Kafka, the request quota then applies even to an API between nodes.
    pub(super) fn mark_denied(&self) {
        self.usage.set(Usage { is_denied: true, ..self.usage.get() });
    }

    /// Returns the client's controller mutation quota (KIP-599), if one applies to this request.
    pub(super) fn mutation_quota(&self) -> Option<impl MutationQuota> {
        let quotas = self.quotas;
        let Throttle::Mutation { strict_from } = self.request.row.throttle else { return None };
        if !self.is_metered(Quota::Mutation) {
            return None;
        }
        let strict = self.version() >= strict_from;
        quotas.mutations(self.quota_entity(), strict, self.now.monotonic)
    }

    /// Lets the connection leave a caught-up consumer's next Fetch unread until `until` or a wake.
    pub(super) fn defer_read(&self, until: Monotonic) {
        self.usage.set(Usage { defer_read_until: until, ..self.usage.get() });
    }

    /// Extends the connection's throttle to at least `millis` from now.
    fn pause(&self, millis: u32) {
        if millis > 0 {
            let until = self.now.monotonic.plus_millis(i64::from(millis));
            let mut usage = self.usage.get();
            usage.pause_until = usage.pause_until.max(until);
            self.usage.set(usage);
        }
    }

    /// Returns the remaining throttle time.
    fn pause_ms(&self) -> u32 {
        let remaining = self.usage.get().pause_until.since(self.now.monotonic);
        u32::try_from(remaining.as_millis()).unwrap_or(u32::MAX)
    }
}
