//! The rules of a follower's Fetch: its position for the ISR and the high watermark, replication quotas, and pacing.

use std::sync::Arc;

use ottla_metadata::TopicImage;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset};
use ottla_protocol::messages::{FetchRequest, FetchResponse};
use ottla_replication::partition::{
    APPENDS_PER_WAKE, Isolation, LockedPartition, Offsets, PartitionId, Read, ReadOutcome,
};
use ottla_replication::{FollowerFetch, STALLED_FETCH_BYTES, Side};
use ottla_runtime::wait::Waiter;
use ottla_security::{Operation, Resource};

use super::pass::ReadPass;
use super::target::{Fetched, Target, epoch};
use super::{DelayedFetch, FetchRules};
use crate::clients::fetch_sessions::FetchWant;
use crate::request::api::{Reply, error_response};
use crate::request::context::Context;

/// The bytes per partition sent to an ISR follower that reports it cannot store records (a stalled follower).
/// Equals the default of `replica.fetch.max.bytes`.
const STALLED_IN_SYNC_BYTES: u32 = 1 << 20;

/// How long a fetch is parked while its follower checkpoints a log start offset, which only its next fetch can report.
const CHECKPOINT_POLL_MS: i32 = 5;

struct Follower {
    id: BrokerId,
    broker_epoch: i64,
    /// Whether the client has ClusterAction.
    is_authorized: bool,
    /// The damaged partitions of which the follower asks for a new copy.
    new_copies: Vec<PartitionId>,
}

pub(super) fn handle(
    ctx: &Context<'_>,
    request: &FetchRequest,
    id: BrokerId,
) -> Reply<FetchResponse> {
    let broker_epoch = request.replica_state.replica_epoch;
    let is_authorized = ctx.authorize(Operation::ClusterAction, Resource::Cluster);
    let rules = Follower { id, broker_epoch, is_authorized, new_copies: Vec::new() };
    let authorized_follower = is_authorized.then_some((id, broker_epoch));
    let mut fetch = match DelayedFetch::begin(ctx, request, rules, authorized_follower) {
        Ok(fetch) => fetch,
        Err(error) => return Reply::Now(error_response(error)),
    };
    if is_authorized {
        ctx.exempt();
    } else {
        fetch.discard_new_session(ctx);
    }
    if is_authorized && ctx.image.broker(id).is_some() {
        fetch.rules.new_copies = ctx.replicas.unreadable_followers().receive(id, request);
    }
    let followers = ctx.replicas.followers();
    let now = ctx.now.monotonic;
    fetch.deadline = ctx.deadline(followers.wait_ms(now, request.max_wait_ms));
    let pause = match &fetch.session {
        Some(session) => session.state.lock().pace.pause(),
        None => followers.pause(id),
    };
    // A single append must not wake a request that lingers.
    let waiter = if pause.is_zero() { Some(ctx.waiter) } else { None };
    let pass = fetch.read(ctx, waiter);
    if pass.awaits_log_start {
        fetch.deadline = fetch.deadline.min(ctx.deadline(CHECKPOINT_POLL_MS));
    }
    if !pause.is_zero() {
        if fetch.deadline > now && fetch.may_linger(&pass) {
            fetch.linger_until = Some(now.plus(pause).min(fetch.deadline));
            let read = fetch.targets.iter().filter(|target| !target.was_skipped);
            for partition in read.flat_map(|target| &target.found) {
                partition.on_append_batch(ctx.waiter);
            }
            return Reply::Wait(fetch);
        }
        if !pass.is_enough() {
            // The next poll registers the waiter.
            ctx.waiter.fire();
        }
    }
    fetch.respond_or_park(ctx, pass)
}

/// Whether the follower has reported a lower log start offset than the leader's.
fn lags_log_start(target: &Target, offsets: &Offsets) -> bool {
    (0..offsets.log_start.0).contains(&target.want.log_start)
}

/// A follower that cannot get past this replica's damage may have the only intact copy. It serves that only below its own high
/// watermark, so it gets the leader's with the error.
fn read_for_follower(locked: &LockedPartition<'_>, read: &Read) -> Result<Fetched, ErrorCode> {
    match Fetched::local(locked.read(read))? {
        Fetched::Unreadable(_) => {
            Ok(Fetched::Unreadable(Some(locked.offsets(read.leader_epoch)?.high_watermark)))
        }
        fetched => Ok(fetched),
    }
}

impl FetchRules for Follower {
    fn isolation(&self) -> Isolation {
        Isolation::Replica
    }

    fn authorize(&self, _: &Context<'_>, _: &str, _: Option<&TopicImage>) -> Result<(), ErrorCode> {
        if self.is_authorized { Ok(()) } else { Err(ErrorCode::TopicAuthorizationFailed) }
    }

    fn partition_bytes_max(requested: i32) -> u32 {
        match requested {
            STALLED_FETCH_BYTES => STALLED_IN_SYNC_BYTES,
            _ => u32::try_from(requested).unwrap_or(0),
        }
    }

    fn is_quota_exceeded(ctx: &Context<'_>) -> bool {
        ctx.replicas.is_leader_quota_exceeded(ctx.now.monotonic)
    }

    fn read(
        &self,
        ctx: &Context<'_>,
        target: &mut Target,
        mut read: Read,
        waiter: Option<&Arc<Waiter>>,
        pass: &mut ReadPass,
    ) -> Result<Fetched, ErrorCode> {
        let partition = target.found.as_ref().map_err(|&error| error)?;
        let id = (partition.name.topic_id, partition.name.index);
        let want = &target.want;
        let is_stalled = want.bytes_max == STALLED_FETCH_BYTES;
        let is_first_read = target.is_outside_isr.is_none();
        let wants_new_copy = self.new_copies.contains(&id);
        let fetched = partition.locked(|locked| {
            if let Some(waiter) = waiter {
                locked.on_append(waiter);
            }
            if is_first_read {
                if let Some(refusal) = self.compare_logs(ctx, locked, id, want)? {
                    return Ok(refusal);
                }
                target.is_outside_isr = Some(self.record_fetch(ctx, locked, id, want)?);
                locked.track_idle_fetches(self.id, target.idle_fetches.as_ref());
                if wants_new_copy
                    && let Some(restart) = self.begin_new_copy(ctx, locked, id, want)?
                {
                    return Ok(restart);
                }
            }
            if target.is_outside_isr == Some(true) {
                target.is_catching_up = !locked.waits_for(self.id);
                if is_stalled {
                    return Ok(Fetched::Data(ReadOutcome::nothing(
                        locked.offsets(read.leader_epoch)?,
                    )));
                }
                // A throttled follower reads nothing, but its offset is still checked: Kafka's fetcher
                // fails the partition on a successful response with a log start offset beyond its log.
                if target.is_catching_up
                    && pass.is_quota_exceeded
                    && ctx.replicas.is_throttled(Side::Leader, partition)
                {
                    read.bytes_max = 0;
                    read.at_least_one_batch = false;
                }
            }
            read_for_follower(locked, &read)
        });
        match target.is_outside_isr {
            // Update the ISR if the follower is healthy but outside it, or is inside it but cannot store records.
            Some(is_outside_isr)
                if is_first_read && (is_outside_isr != is_stalled || wants_new_copy) =>
            {
                ctx.replicas.maybe_update_isr(id, ctx.now);
            }
            // The fetch was not recorded, and comes from a broker that is not a replica.
            // With the current epoch, the broker may know of a reassignment that this leader has yet to see.
            None if !self.is_replica(ctx, id) && partition.offsets(read.leader_epoch).is_ok() => {
                return Err(if read.leader_epoch.is_some() {
                    ErrorCode::UnknownLeaderEpoch
                } else {
                    ErrorCode::NotLeaderOrFollower
                });
            }
            _ => {}
        }
        if let Ok(Fetched::Data(outcome)) = &fetched {
            // Send a new log start offset at once: DeleteRecords waits for the followers.
            let has_new_log_start =
                (0..outcome.offsets.log_start.0).contains(&target.reported.log_start);
            pass.is_urgent |= has_new_log_start;
            pass.awaits_log_start |=
                target.is_outside_isr == Some(false) && lags_log_start(target, &outcome.offsets);
        }
        fetched
    }

    /// Keeps reading the partition while its high watermark may advance, which wakes no follower, or while a fetch
    /// may change its ISR.
    fn settles(&self, target: &Target, offsets: &Offsets) -> bool {
        Offset(target.want.offset).min(offsets.high_watermark) >= offsets.log_end
            && target.is_outside_isr == Some(false)
            && target.want.bytes_max != STALLED_FETCH_BYTES
            && !lags_log_start(target, offsets)
            && self.new_copies.is_empty()
    }

    /// A parked fetch would keep the follower from listing a partition that this broker has begun to lead.
    fn is_interrupted(fetch: &DelayedFetch<Self>, ctx: &Context<'_>) -> bool {
        let waiter = match &fetch.session {
            Some(session) => session.state.lock().image_waiter(),
            None => Some(Arc::clone(ctx.waiter)),
        };
        if let Some(waiter) = waiter {
            ctx.cache.on_image(&waiter);
        }
        ctx.replicas.followers().became_leader_after(fetch.started)
    }

    fn respond(fetch: &mut DelayedFetch<Self>, ctx: &Context<'_>, pass: ReadPass) -> FetchResponse {
        let now = ctx.now.monotonic;
        let bytes = pass.available_bytes();
        let id = fetch.rules.id;
        if fetch.rules.is_authorized {
            if let Some(session) = &fetch.session {
                session.state.lock().pace.answered(bytes, now);
            } else if ctx.image.broker(id).is_some() {
                // The client chooses the replica id, so only registered brokers get an entry.
                ctx.replicas.followers().record_response(id, bytes, now);
            }
        }
        let results = fetch.targets.iter().zip(&pass.results);
        let sent = results.filter_map(|(target, result)| match (&target.found, result) {
            (Ok(partition), Ok(Fetched::Data(outcome))) => {
                Some((Arc::clone(partition), outcome.slice.as_ref()?.len))
            }
            _ => None,
        });
        ctx.replicas.record_replicated(Side::Leader, sent, now);
        fetch.build_response(ctx, pass)
    }
}

impl Follower {
    /// Compares the end of the follower's log with this one. Returns the response, unless the follower may continue there.
    fn compare_logs(
        &self,
        ctx: &Context<'_>,
        locked: &mut LockedPartition<'_>,
        id: PartitionId,
        want: &FetchWant,
    ) -> Result<Option<Fetched>, ErrorCode> {
        let Some(last_epoch) = epoch(want.last_fetched_epoch) else { return Ok(None) };
        let (mut end, offsets) =
            locked.end_of_epoch((epoch(want.leader_epoch), true), last_epoch)?;
        if let Err(error) = locked.check_epoch_end(end.1, Offset(want.offset)) {
            return Fetched::local(Err(error)).map(Some);
        }
        if self.must_restart_at_log_start(ctx, locked, id, want) {
            // The truncation puts the follower's next fetch out of range, which empties its log.
            end = (last_epoch, offsets.log_start.plus(-1));
            locked.on_follower_restart(self.id);
        }
        Fetched::divergence(want, end, offsets)
    }

    /// Records that the follower has all records before its fetch offset. Returns whether it is outside the ISR.
    fn record_fetch(
        &self,
        ctx: &Context<'_>,
        partition: &mut LockedPartition<'_>,
        id: PartitionId,
        want: &FetchWant,
    ) -> Result<bool, ErrorCode> {
        let registered_epoch = ctx.image.broker(self.id).map_or(-1, |broker| broker.epoch);
        let has_stale_epoch = (0..registered_epoch).contains(&self.broker_epoch);
        if has_stale_epoch {
            // Reject a fetch from before the follower's restart: its log may have lost records since (KIP-903).
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        let fetch = FollowerFetch {
            offset: Offset(want.offset),
            log_start: Offset(want.log_start),
            broker_epoch: self.broker_epoch,
            may_join: ctx.image.may_join(id, self.id),
        };
        let leader_epoch = epoch(want.leader_epoch);
        let is_stalled = want.bytes_max == STALLED_FETCH_BYTES;
        Ok(partition.record_follower_fetch(self.id, fetch, leader_epoch, is_stalled, ctx.now)?)
    }

    /// Whether the follower must drop its producer state, and so its records, which the leader has deleted or never had.
    fn must_restart_at_log_start(
        &self,
        ctx: &Context<'_>,
        partition: &LockedPartition<'_>,
        (topic, index): PartitionId,
        want: &FetchWant,
    ) -> bool {
        let last_epoch = LeaderEpoch(want.last_fetched_epoch);
        let log_start = Offset(want.log_start);
        if !partition.may_have_diverged_below_start(self.id, last_epoch, log_start) {
            return false;
        }
        // An eligible leader replica has all committed records too.
        ctx.image.partition(topic, index).is_some_and(|state| !state.elr.contains(&self.id))
    }

    /// Lets a follower leave the ISR. Once it is not electable, returns the response that makes it set its log aside.
    fn begin_new_copy(
        &self,
        ctx: &Context<'_>,
        partition: &mut LockedPartition<'_>,
        (topic, index): PartitionId,
        want: &FetchWant,
    ) -> Result<Option<Fetched>, ErrorCode> {
        let Some(last_epoch) = epoch(want.last_fetched_epoch) else { return Ok(None) };
        let is_eligible =
            ctx.image.partition(topic, index).is_none_or(|state| state.elr.contains(&self.id));
        if !partition.on_new_copy_request(self.id) || is_eligible {
            return Ok(None);
        }
        partition.on_follower_restart(self.id);
        let offsets = partition.offsets(epoch(want.leader_epoch))?;
        Fetched::divergence(want, (last_epoch, Offset::ZERO), offsets)
    }

    fn is_replica(&self, ctx: &Context<'_>, (topic, index): PartitionId) -> bool {
        ctx.image.partition(topic, index).is_some_and(|state| state.replicas.contains(&self.id))
    }
}

impl DelayedFetch<Follower> {
    /// Whether the follower lacks so few records that more may accumulate.
    fn may_linger(&self, pass: &ReadPass) -> bool {
        !pass.is_urgent
            && self.targets.iter().zip(&pass.results).all(|(target, result)| {
                let Ok(Fetched::Data(found)) = result else { return false };
                found.offsets.log_end.0.saturating_sub(target.want.offset) < APPENDS_PER_WAKE
            })
    }
}
