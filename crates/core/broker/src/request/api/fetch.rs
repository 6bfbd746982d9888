//! Fetch (KIP-74, 227, 320, 405, 516): reads record batches from partitions, and waits for `min_bytes`.
//!
//! A request opens its [`session`], resolves each [`target`], and reads them in one [`pass`] when it arrives and
//! after each wakeup. [`consumer`] and [`follower`] hold the rules in which the two kinds of client differ.
//!
//! Kafka's counterparts are `KafkaApis.handleFetchRequest` and `DelayedFetch`.

mod consumer;
mod follower;
mod pass;
mod remote;
mod response;
mod session;
mod target;

use std::sync::Arc;

use ottla_config::keys;
use ottla_metadata::TopicImage;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{BrokerId, Monotonic};
use ottla_protocol::messages::{FetchRequest, FetchResponse};
use ottla_replication::DEBUGGING_REPLICA_ID;
use ottla_replication::LocalLogs as _;
use ottla_replication::partition::{Isolation, Offsets, Read};
use ottla_runtime::wait::Waiter;
use ottla_security::Resource;
use smallvec::SmallVec;

use self::pass::ReadPass;
use self::remote::RemoteWait;
use self::session::SessionUse;
use self::target::{Fetched, Target};
use super::{ApiHandler, Operation, Reply, Rule, Wait, error_response, raft_fetch};
use crate::clients::fetch_sessions::Reader;
use crate::clients::listener::ListenerKind;
use crate::request::context::Context;

pub(super) struct Fetch;

impl ApiHandler for Fetch {
    type Request = FetchRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 4..=18;
    const RULE: Rule = Rule::EachTopic(Operation::Read);

    fn handle(ctx: &Context<'_>, request: FetchRequest) -> Reply<FetchResponse> {
        if ctx.connection.listener.kind == ListenerKind::Controller {
            return match ctx.check(Operation::ClusterAction, Resource::Cluster) {
                Ok(()) => raft_fetch::handle(ctx, &request),
                Err(error) => Reply::Now(error_response(error)),
            };
        }
        let isolation = match request.isolation_level {
            0 => Isolation::Uncommitted,
            1 => Isolation::Committed,
            _ => return Reply::Now(error_response(ErrorCode::UnknownServerError)),
        };
        let replica_id =
            if ctx.version() >= 15 { request.replica_state.replica_id } else { request.replica_id };
        match replica_id {
            0.. => follower::handle(ctx, &request, BrokerId(replica_id)),
            DEBUGGING_REPLICA_ID
                if isolation == Isolation::Uncommitted
                    && ctx.authorize_quietly(Operation::ClusterAction, Resource::Cluster) =>
            {
                consumer::handle(ctx, &request, Isolation::Stored)
            }
            _ => consumer::handle(ctx, &request, isolation),
        }
    }
}

/// Whether a partition does not exist or is denied. Such an error may last, so a consumer's fetch still waits for
/// its other partitions.
pub(super) fn is_unreadable<T>(found: &Result<T, ErrorCode>) -> bool {
    use ErrorCode::{TopicAuthorizationFailed, UnknownTopicId, UnknownTopicOrPartition};
    matches!(found, Err(UnknownTopicId | UnknownTopicOrPartition | TopicAuthorizationFailed))
}

/// The rules that differ between a consumer's fetch and a follower's.
trait FetchRules: Send + Sized + 'static {
    fn isolation(&self) -> Isolation;

    /// Checks that the client may read the topic `name`. `topic` is `None` if it does not exist.
    fn authorize(
        &self,
        ctx: &Context<'_>,
        name: &str,
        topic: Option<&TopicImage>,
    ) -> Result<(), ErrorCode>;

    /// Converts a request's `partition_max_bytes`.
    fn partition_bytes_max(requested: i32) -> u32 {
        u32::try_from(requested).unwrap_or(0)
    }

    /// Whether a quota may keep partitions from returning their records.
    fn is_quota_exceeded(_ctx: &Context<'_>) -> bool {
        false
    }

    /// Reads one partition. Registers `waiter` under the same lock, so that any later change fires it.
    fn read(
        &self,
        ctx: &Context<'_>,
        target: &mut Target,
        read: Read,
        waiter: Option<&Arc<Waiter>>,
        pass: &mut ReadPass,
    ) -> Result<Fetched, ErrorCode>;

    /// Whether the request waits for its other partitions although this one has failed.
    fn waits_despite_error(_target: &Target) -> bool {
        false
    }

    /// Adjusts a pass that has read all partitions.
    fn end_pass(_pass: &mut ReadPass) {}

    /// Whether later requests may skip a partition with these offsets until it wakes its waiter.
    fn settles(&self, target: &Target, offsets: &Offsets) -> bool;

    /// Whether the request must end before its deadline. Otherwise it is woken when that may change.
    fn is_interrupted(_fetch: &DelayedFetch<Self>, _ctx: &Context<'_>) -> bool {
        false
    }

    /// Charges the client's quota, and builds the response.
    fn respond(fetch: &mut DelayedFetch<Self>, ctx: &Context<'_>, pass: ReadPass) -> FetchResponse;
}

/// A Fetch request in progress.
struct DelayedFetch<R> {
    rules: R,
    session: Option<SessionUse>,
    /// The partitions to read, in order. With a session, these are only the ones that may have changed.
    targets: SmallVec<Target, 1>,
    bytes_min: u32,
    bytes_max: u32,
    started: Monotonic,
    deadline: Monotonic,
    /// The end of a short delay, even if records are available, to send several appends at once.
    linger_until: Option<Monotonic>,
    /// When to read again, if the last pass has skipped a partition on a paused disk.
    retry_at: Option<Monotonic>,
    /// Whether the last pass cannot become a response, because it lacks a partition on a paused disk.
    awaits_skipped_partition: bool,
    remote: RemoteWait,
    /// Whether records exist but none is in the page cache. The request then waits until they are loaded from
    /// disk, even beyond `max_wait_ms`.
    is_cold: bool,
    /// The number of loads from disk that this request started.
    cold_loads: usize,
    /// Whether the next pass may be an estimate: the last one fell short of `min_bytes`.
    may_estimate: bool,
}

impl<R: FetchRules> DelayedFetch<R> {
    /// Opens the session and resolves the partitions. `follower` is an authorized follower's id and broker epoch.
    fn begin(
        ctx: &Context<'_>,
        request: &FetchRequest,
        rules: R,
        follower: Option<(BrokerId, i64)>,
    ) -> Result<Box<Self>, ErrorCode> {
        let reader = Reader {
            connection: ctx.connection.id,
            follower,
            isolation: rules.isolation(),
            image: ctx.image.provenance().offset,
            offline_directories: ctx
                .logs
                .directories()
                .iter()
                .filter_map(|it| it.offline())
                .count(),
        };
        let (session, visits) = session::open(ctx, request, reader)?;
        let bytes_max = request.max_bytes.min(ctx.cache.config().get(keys::FETCH_MAX_BYTES));
        let mut fetch = Box::new(Self {
            targets: visits
                .into_iter()
                .map(|pending| Target::resolve(ctx, &rules, pending))
                .collect(),
            rules,
            session,
            bytes_min: u32::try_from(request.min_bytes.min(bytes_max)).unwrap_or(0),
            bytes_max: u32::try_from(bytes_max).unwrap_or(0),
            started: ctx.now.monotonic,
            deadline: ctx.deadline(request.max_wait_ms),
            linger_until: None,
            retry_at: None,
            awaits_skipped_partition: false,
            remote: RemoteWait::IDLE,
            is_cold: false,
            cold_loads: 0,
            may_estimate: false,
        });
        sort(&mut fetch.targets);
        Ok(fetch)
    }

    /// Removes the session if this request has created it. The client continues with full requests.
    fn discard_new_session(&mut self, ctx: &Context<'_>) {
        if let Some(session) = self.session.take_if(|session| !session.is_incremental) {
            ctx.sessions.remove(session.id);
        }
    }

    /// Ends the handler's call after the first pass.
    fn respond_or_park(
        mut self: Box<Self>,
        ctx: &Context<'_>,
        pass: ReadPass,
    ) -> Reply<FetchResponse> {
        let is_expired = self.deadline <= self.started && !pass.is_loading();
        match self.try_complete(ctx, pass, is_expired) {
            Some(response) => Reply::Now(response),
            None => Reply::Wait(self),
        }
    }

    /// Returns the response, or else makes the next change wake the request.
    fn try_complete(
        &mut self,
        ctx: &Context<'_>,
        pass: ReadPass,
        is_expired: bool,
    ) -> Option<FetchResponse> {
        if self.awaits_skipped_partition {
            return None;
        }
        if !pass.is_enough() && (!is_expired || self.is_cold) {
            if !self.watch_session(ctx) {
                ctx.waiter.fire();
            }
            if self.is_cold || !R::is_interrupted(self, ctx) {
                // Reading remote records twice would charge their quota twice.
                self.may_estimate = !pass.remote.is_pending;
                return None;
            }
        }
        if pass.is_estimate {
            drop(pass);
            let pass = self.read(ctx, Some(ctx.waiter));
            return self.try_complete(ctx, pass, is_expired);
        }
        Some(R::respond(self, ctx, pass))
    }

    /// Makes the session, if any, wake the request. Returns false if a partition has changed since the last pass.
    fn watch_session(&self, ctx: &Context<'_>) -> bool {
        (self.session.as_ref())
            .is_none_or(|session| session.state.lock().on_change(session.request, ctx.waiter))
    }

    /// Adds the session's partitions that have changed while the request was parked.
    fn add_changes(&mut self, ctx: &Context<'_>) -> Result<(), ErrorCode> {
        let Some(session) = &self.session else { return Ok(()) };
        let changes = session.state.lock().take_changes(session.request);
        let changes = changes.ok_or(ErrorCode::InvalidFetchSessionEpoch)?;
        let known = self.targets.len();
        for pending in changes {
            let sorted = self.targets.get_mut(..known).unwrap_or_default();
            let position = sorted.binary_search_by_key(&pending.rank, |target| target.rank);
            if let Some(target) = position.ok().and_then(|position| sorted.get_mut(position)) {
                target.refresh(ctx, &self.rules, pending);
            } else {
                // The partition had nothing to report, so its follower is in the ISR and its fetch is recorded.
                let mut target = Target::resolve(ctx, &self.rules, pending);
                target.is_outside_isr = Some(false);
                self.targets.push(target);
            }
        }
        sort(&mut self.targets);
        Ok(())
    }
}

fn sort(targets: &mut [Target]) {
    targets.sort_unstable_by_key(|target| target.rank);
}

impl<R: FetchRules> Wait<FetchResponse> for DelayedFetch<R> {
    fn poll(&mut self, ctx: &Context<'_>, _: bool) -> Option<FetchResponse> {
        self.linger_until = None;
        if let Err(error) = self.add_changes(ctx) {
            return Some(error_response(error));
        }
        let pass = self.read(ctx, Some(ctx.waiter));
        let is_expired = ctx.now.monotonic >= self.remote.deadline(self.deadline);
        self.try_complete(ctx, pass, is_expired)
    }

    fn deadline(&self) -> Monotonic {
        let deadline = match self.linger_until {
            Some(until) => until,
            None if self.is_cold || self.awaits_skipped_partition => Monotonic::NEVER,
            None => self.remote.next_poll(self.deadline),
        };
        deadline.min(self.retry_at.unwrap_or(Monotonic::NEVER))
    }

    fn is_registered(&self) -> bool {
        true
    }
}
