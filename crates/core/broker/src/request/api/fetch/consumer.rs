//! The rules of a consumer's Fetch: ACLs, isolation levels, client quotas, read replicas and remote reads.

use std::sync::Arc;
use std::time::Duration;

use bytestring::ByteString;
use ottla_config::keys;
use ottla_metadata::TopicImage;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{BrokerId, Offset};
use ottla_protocol::messages::{FetchRequest, FetchResponse};
use ottla_replication::partition::{Isolation, Offsets, Partition, Read, ReadOutcome};
use ottla_runtime::wait::Waiter;
use ottla_security::Operation;

use super::pass::ReadPass;
use super::response::leader_endpoints;
use super::target::{Fetched, Target, epoch};
use super::{DelayedFetch, FetchRules, is_unreadable};
use crate::request::api::{Reply, error_response};
use crate::request::context::Context;

/// How long a caught-up consumer's next Fetch stays unread, unless new records arrive first. This saves one
/// wake-up of the connection. It applies only if the previous Fetch returned records within this time.
const READ_DEFERRAL: Duration = Duration::from_millis(2);
/// The shortest `max_wait_ms` whose next request may be deferred. kafka-go reconnects if the response is late by a
/// third of that time.
const DEFERRED_WAIT_MIN: Duration = Duration::from_millis(30);

/// The most bytes of a partition whose records a network thread filters for one response.
const FILTERED_BYTES_MAX: u32 = 1 << 20;

struct Consumer {
    isolation: Isolation,
    /// The consumer's rack, if it should be redirected to a follower there.
    rack: Option<ByteString>,
}

pub(super) fn handle(
    ctx: &Context<'_>,
    request: &FetchRequest,
    isolation: Isolation,
) -> Reply<FetchResponse> {
    let rules = Consumer { isolation, rack: rack(ctx, request) };
    let mut fetch = match DelayedFetch::begin(ctx, request, rules, None) {
        Ok(fetch) => fetch,
        Err(error) => return Reply::Now(error_response(error)),
    };
    if fetch.is_denied() {
        fetch.discard_new_session(ctx);
    }
    // A larger response would exceed the quota no matter how long the client waits.
    fetch.bytes_max = fetch.bytes_max.min(ctx.fetch_bytes_max());
    fetch.bytes_min = fetch.bytes_min.min(fetch.bytes_max);
    let pass = fetch.read(ctx, Some(ctx.waiter));
    fetch.respond_or_park(ctx, pass)
}

impl FetchRules for Consumer {
    fn isolation(&self) -> Isolation {
        self.isolation
    }

    fn authorize(
        &self,
        ctx: &Context<'_>,
        name: &str,
        topic: Option<&TopicImage>,
    ) -> Result<(), ErrorCode> {
        match topic {
            // A broker has been authorized for the whole cluster.
            _ if self.isolation.is_for_broker() => Ok(()),
            Some(topic) => ctx.check_topic(Operation::Read, topic),
            None => ctx.check_records(Operation::Read, name),
        }
    }

    fn read(
        &self,
        ctx: &Context<'_>,
        target: &mut Target,
        read: Read,
        waiter: Option<&Arc<Waiter>>,
        pass: &mut ReadPass,
    ) -> Result<Fetched, ErrorCode> {
        let partition = target.found.as_ref().map_err(|&error| error)?;
        // From version 11, consumers may fetch from followers (KIP-392).
        let mut read = Read { leader_only: ctx.version() < 11, ..read };
        if ctx.filters_records_of(&partition.name.topic) {
            read.bytes_max = read.bytes_max.min(FILTERED_BYTES_MAX);
        }
        let preferred = self.preferred_replica(ctx, partition, read.offset);
        let fetched = partition.locked(|locked| {
            if let Some(waiter) = waiter {
                locked.on_commit(waiter);
            }
            if let Some(replica) = preferred {
                let offsets = locked.offsets(read.leader_epoch)?;
                return Ok(Fetched::Redirect(ReadOutcome::nothing(offsets), replica));
            }
            if let Some(epoch) = epoch(target.want.last_fetched_epoch) {
                let (end, offsets) = locked.end_of_epoch((read.leader_epoch, false), epoch)?;
                // The log has no epochs below its start. The read is out of range there, unless a repair may
                // restore the offset.
                if read.offset >= offsets.log_start
                    && let Some(diverging) = Fetched::divergence(&target.want, end, offsets)?
                {
                    return Ok(diverging);
                }
            }
            Fetched::local(locked.read(&read))
        });
        let Ok(Fetched::Remote(offsets, _)) = fetched else { return fetched };
        Ok(Fetched::Remote(
            offsets,
            pass.remote.read(ctx, &mut target.remote_error, partition, &read)?,
        ))
    }

    fn waits_despite_error(target: &Target) -> bool {
        is_unreadable(&target.found) && !target.was_found
    }

    fn end_pass(pass: &mut ReadPass) {
        if pass.has_cold && pass.bytes == 0 {
            // A consumer gets at least one batch (KIP-74), so another partition's error waits for the disk.
            pass.is_urgent = false;
        }
    }

    fn settles(&self, target: &Target, offsets: &Offsets) -> bool {
        target.want.offset >= self.isolation.upper_bound(offsets).0
    }

    fn respond(fetch: &mut DelayedFetch<Self>, ctx: &Context<'_>, pass: ReadPass) -> FetchResponse {
        if !fetch.rules.isolation.is_for_broker() && ctx.throttles_fetch(pass.bytes) {
            return fetch.throttled(ctx);
        }
        if fetch.is_tailing(ctx, &pass) && fetch.watch_session(ctx) {
            ctx.defer_read(ctx.now.monotonic.plus(READ_DEFERRAL));
        }
        let mut response = fetch.build_response(ctx, pass);
        response.node_endpoints = leader_endpoints(ctx, &response);
        response
    }
}

impl Consumer {
    /// The preferred read replica: a follower in the consumer's rack that has the consumer's
    /// listener, and no known bad sector in this partition.
    fn preferred_replica(
        &self,
        ctx: &Context<'_>,
        partition: &Partition,
        offset: Offset,
    ) -> Option<BrokerId> {
        let rack = self.rack.as_deref()?;
        let partition_id = (partition.name.topic_id, partition.name.index);
        partition.closest_replica(offset, |id| {
            let broker = ctx.image.broker(id);
            broker.is_some_and(|broker| {
                !broker.fenced
                    && broker.rack.as_deref() == Some(rack)
                    && broker.listener(&ctx.connection.listener.name).is_some()
                    && !ctx.replicas.unreadable_followers().contains(id, partition_id)
            })
        })
    }
}

impl DelayedFetch<Consumer> {
    /// Whether the request has partitions, and the consumer may read none of them.
    fn is_denied(&self) -> bool {
        let is_denied =
            |target: &Target| matches!(target.found, Err(ErrorCode::TopicAuthorizationFailed));
        !self.targets.is_empty() && self.targets.iter().all(is_denied)
    }

    /// Whether the consumer got records promptly and has reached the end of every partition, so that its next
    /// fetch would wait.
    fn is_tailing(&self, ctx: &Context<'_>, pass: &ReadPass) -> bool {
        let is_frequent = pass.bytes > 0 && ctx.now.monotonic.since(self.started) < READ_DEFERRAL;
        let is_patient = self.deadline.since(self.started) >= DEFERRED_WAIT_MIN;
        if !is_frequent || !is_patient || pass.is_urgent || pass.has_cold || ctx.waiter.has_fired()
        {
            return false;
        }
        self.targets.iter().zip(&pass.results).all(|(target, result)| {
            let Ok(Fetched::Data(found)) = result else { return false };
            match &found.slice {
                Some(slice) => slice.is_last,
                None => target.want.offset >= found.offsets.high_watermark.0,
            }
        })
    }

    /// Builds the empty response for a throttled consumer, which then repeats its fetch (KIP-219). Removes
    /// the session if this request created it, since the client never learns the session's id.
    fn throttled(&mut self, ctx: &Context<'_>) -> FetchResponse {
        self.discard_new_session(ctx);
        let session_id = self.session.as_ref().map_or(0, |session| session.id);
        FetchResponse { session_id, ..FetchResponse::default() }
    }
}

/// The consumer's rack, if `replica.selector.class` is rack-aware and this broker is in another rack
/// (KIP-392).
fn rack(ctx: &Context<'_>, request: &FetchRequest) -> Option<ByteString> {
    if request.rack_id.is_empty() {
        return None;
    }
    let config = ctx.cache.config();
    let selector = config.get(keys::REPLICA_SELECTOR_CLASS).unwrap_or_default();
    let is_other_rack = config.get(keys::BROKER_RACK) != Some(&*request.rack_id);
    (is_other_rack && selector.ends_with("RackAwareReplicaSelector"))
        .then(|| ByteString::from(request.rack_id.to_string()))
}
