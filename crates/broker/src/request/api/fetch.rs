//! Fetch (KIP-74, 227, 320, 405, 516): reads record batches from partitions, and waits for `min_bytes`.
//!
//! Kafka's counterparts are `KafkaApis.handleFetchRequest`, `ReplicaManager.readFromLog` and
//! `DelayedFetch`.

mod remote;
mod response;
mod session;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytestring::ByteString;
use ottla_config::keys;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Monotonic, Offset};
use ottla_protocol::messages::fetch_response::EpochEndOffset;
use ottla_protocol::messages::{FetchRequest, FetchResponse};
use ottla_replication::partition::{
    APPENDS_PER_WAKE, Isolation, Offsets, Partition, PartitionError, Read, ReadOutcome,
};
use ottla_replication::{FollowerFetch, STALLED_FETCH_BYTES, Side};
use ottla_runtime::wait::Waiter;
use ottla_security::Resource;
use ottla_storage::LogSlice;

use self::remote::{RemoteOutcome, RemotePass, RemoteWait};
use self::response::{endpoints, partition_data, push};
use self::session::{SessionUse, find};
use super::{ApiHandler, Operation, Reply, Rule, Wait, error_response, raft_fetch};
use crate::clients::fetch_sessions::{
    FetchKey, FetchWant, Outcome, Pending, SessionPartition, Told,
};
use crate::clients::listener::ListenerKind;
use crate::log::LogJob;
use crate::request::context::Context;

/// One response may keep `open file limit / OPEN_FILES_DIVISOR` segment files open, but at least one. The
/// remaining partitions are served by the next fetch.
const OPEN_FILES_DIVISOR: usize = 8;

/// The bytes per partition sent to an ISR follower that reports it cannot store records (a stalled follower).
/// Equals the default of `replica.fetch.max.bytes`.
const STALLED_IN_SYNC_BYTES: u32 = 1 << 20;

/// How long a caught-up consumer's next Fetch stays unread, unless new records arrive first. This saves one
/// wake-up of the connection. It applies only if the previous Fetch returned records within this time.
const READ_DEFERRAL: Duration = Duration::from_millis(2);

/// After this many background loads from disk per partition, a request uses blocking reads: the page cache is
/// evidently evicting the data before the request can read it.
const COLD_LOADS_MAX: usize = 20;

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
        let broker_epoch = request.replica_state.replica_epoch;
        let follower = (replica_id >= 0).then_some((BrokerId(replica_id), broker_epoch));
        let may_follow =
            follower.map(|_| ctx.authorize(Operation::ClusterAction, Resource::Cluster));
        let session = match SessionUse::open(ctx, &request, may_follow == Some(true)) {
            Ok(session) => session,
            Err(error) => return Reply::Now(error_response(error)),
        };
        if follower.is_some() {
            ctx.exempt();
        }
        let bytes_max = request.max_bytes.max(0).min(ctx.cache.config().get(keys::FETCH_MAX_BYTES));
        let mut bytes_max = u32::try_from(bytes_max).unwrap_or(0);
        if follower.is_none() {
            // Cap the size: a larger response would exceed the quota no matter how long the client waits.
            bytes_max = bytes_max.min(ctx.fetch_bytes_max());
        }
        let wait_ms = match follower {
            Some(_) => ctx.replicas.followers().wait_ms(ctx.now.monotonic, request.max_wait_ms),
            None => request.max_wait_ms,
        };
        let mut wait = FetchWait {
            targets: Vec::new(),
            may_follow,
            session,
            isolation: if follower.is_some() { Isolation::Replica } else { isolation },
            follower,
            is_quota_exceeded: false,
            rack: rack(ctx, &request).filter(|_| follower.is_none()),
            bytes_min: i64::from(request.min_bytes).min(i64::from(bytes_max)),
            bytes_max,
            started: ctx.now.monotonic,
            linger: Linger::No,
            deadline: ctx.deadline(wait_ms),
            remote: RemoteWait::IDLE,
            is_cold: false,
            cold_loads: 0,
            is_read_current: true,
        };
        wait.resolve(ctx);
        let read = wait.read(ctx);
        // A download may fire this call's waiter before the first poll, which must then read again.
        wait.is_read_current = !read.remote.is_pending;
        if let Some(until) = wait.linger_until(ctx, &read) {
            wait.linger = Linger::Pending(until);
            return Reply::wait(wait);
        }
        if read.is_enough(wait.bytes_min) || (request.max_wait_ms <= 0 && !read.is_loading()) {
            return Reply::Now(wait.build_response(ctx, read));
        }
        Reply::wait(wait)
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

/// Whether a partition does not exist or is denied. Such an error may last, so a consumer's fetch still waits for
/// its other partitions.
pub(super) fn is_unreadable<T>(found: &Result<T, ErrorCode>) -> bool {
    use ErrorCode::{TopicAuthorizationFailed, UnknownTopicId, UnknownTopicOrPartition};
    matches!(found, Err(UnknownTopicId | UnknownTopicOrPartition | TopicAuthorizationFailed))
}

struct Target {
    key: FetchKey,
    found: Result<Arc<Partition>, ErrorCode>,
    want: FetchWant,
    reported: Told,
    /// Whether the follower is outside the ISR; `None` until its fetch is recorded. Once this is set, later
    /// polls of the request neither record the fetch nor check for divergence again.
    is_outside_isr: Cell<Option<bool>>,
    /// The error of a remote read, which the request does not repeat.
    remote_error: Cell<Option<ErrorCode>>,
    /// The place in the session's read order.
    rank: (bool, u64),
    has_records: bool,
    is_settled: bool,
    /// Whether the partition was readable when the request began.
    was_found: bool,
}

impl Target {
    fn new(
        key: FetchKey,
        partition: &SessionPartition,
        found: Result<Arc<Partition>, ErrorCode>,
    ) -> Self {
        Self {
            key,
            was_found: found.is_ok(),
            found,
            want: partition.want,
            reported: partition.told,
            is_outside_isr: Cell::new(None),
            remote_error: Cell::new(None),
            rank: (false, 0),
            has_records: false,
            is_settled: false,
        }
    }

    /// Whether later requests may skip the partition until it wakes its waiter.
    fn settles(&self, result: &Result<Fetched, ErrorCode>, isolation: Isolation) -> bool {
        let Ok(Fetched::Data(ReadOutcome { offsets, .. })) = result else { return false };
        let offset = Offset(self.want.offset);
        match isolation {
            Isolation::Uncommitted => offset >= offsets.high_watermark,
            Isolation::Committed => offset >= offsets.last_stable,
            // Keep reading the partition while its high watermark may advance, which wakes no
            // follower, or while a fetch may change its ISR.
            Isolation::Replica => {
                offset.min(offsets.high_watermark) >= offsets.log_end
                    && self.is_outside_isr.get() == Some(false)
                    && self.want.bytes_max != STALLED_FETCH_BYTES
            }
        }
    }

    fn outcome(&self) -> Outcome<'_> {
        Outcome {
            key: &self.key,
            want: self.want,
            told: self.reported,
            has_records: self.has_records,
            is_unreadable: is_unreadable(&self.found),
            is_settled: self.is_settled,
            is_catching_up: self.is_outside_isr.get() == Some(true),
        }
    }

    fn count_request(&self, has_failed: bool) {
        let Ok(partition) = &self.found else { return };
        partition.requests.fetch.add(1);
        if has_failed {
            partition.requests.failed_fetch.add(1);
        }
    }
}

/// The result of reading every target once.
struct ReadPass {
    results: Vec<Result<Fetched, ErrorCode>>,
    bytes: i64,
    /// The limits of the partitions whose next batch did not fit. As in Kafka, they count towards `min_bytes`.
    withheld_bytes: i64,
    /// Whether a read ended in a rolled segment. More records exist, so the request does not wait for `min_bytes`.
    is_complete: bool,
    /// Whether to respond immediately, for example with an error or a diverging epoch.
    urgent: bool,
    /// The number of partitions whose records are not in the page cache.
    cold: usize,
    remote: RemotePass,
}

enum Fetched {
    Data(ReadOutcome),
    /// The client's log diverges. Holds the local end offset of the client's last fetched epoch (KIP-595).
    Diverging(ReadOutcome, EpochEndOffset),
    /// The consumer should fetch from this follower instead (KIP-392).
    Redirect(ReadOutcome, BrokerId),
    /// The fetch offset is only in remote storage (KIP-405).
    Remote(Offsets, RemoteOutcome),
}

impl ReadPass {
    fn new(targets: usize) -> Self {
        Self {
            results: Vec::with_capacity(targets),
            bytes: 0,
            withheld_bytes: 0,
            is_complete: false,
            urgent: false,
            cold: 0,
            remote: RemotePass::EMPTY,
        }
    }

    fn is_enough(&self, bytes_min: i64) -> bool {
        self.urgent
            || self.is_complete
            || (self.bytes + self.withheld_bytes >= bytes_min && !self.is_loading())
    }

    fn is_empty(&self) -> bool {
        self.bytes == 0 && !self.urgent
    }

    /// Whether the only records to return have yet to arrive from disk or from remote storage.
    fn is_loading(&self) -> bool {
        (self.cold > 0 || self.remote.is_pending) && self.is_empty()
    }

    /// Whether records exist but none is in the page cache. The request then waits until they are loaded from
    /// disk, even beyond `max_wait_ms`.
    fn is_cold(&self) -> bool {
        self.cold > 0 && self.is_empty()
    }
}

/// A short delay of a follower's response, even if records are available, to send several appends at once.
#[derive(Clone, Copy)]
enum Linger {
    No,
    /// The request has not been polled yet. The delay will end at this time at the latest.
    Pending(Monotonic),
    Until(Monotonic),
}

struct FetchWait {
    session: SessionUse,
    /// The partitions to read, in order. With a session, these are only the ones that may have changed.
    targets: Vec<Target>,
    /// Whether a follower has ClusterAction; `None` for a consumer.
    may_follow: Option<bool>,
    isolation: Isolation,
    /// The follower's id and broker epoch; `None` for a consumer.
    follower: Option<(BrokerId, i64)>,
    /// Whether the leader's replication quota is exceeded. Throttled partitions then return no records to a
    /// follower outside the ISR.
    is_quota_exceeded: bool,
    /// The consumer's rack, if it should be redirected to a follower there.
    rack: Option<ByteString>,
    bytes_min: i64,
    bytes_max: u32,
    started: Monotonic,
    linger: Linger,
    deadline: Monotonic,
    remote: RemoteWait,
    /// Whether the request is waiting for a load from disk.
    is_cold: bool,
    /// The number of loads from disk that this request started.
    cold_loads: usize,
    /// Whether the handler has just read the targets, so that the first poll need not.
    is_read_current: bool,
}

impl Wait<FetchResponse> for FetchWait {
    fn poll(&mut self, ctx: &Context<'_>, expired: bool) -> Option<FetchResponse> {
        if let Linger::Pending(until) = self.linger {
            for partition in self.targets.iter().filter_map(|target| target.found.as_ref().ok()) {
                partition.on_append_batch(ctx.waiter);
            }
            (self.linger, self.is_read_current) = (Linger::Until(until), false);
            return None;
        }
        self.linger = Linger::No;
        let expired = expired && ctx.now.monotonic >= self.deadline;
        let may_have_changed = self.watch(ctx);
        if self.follower.is_some() {
            ctx.cache.on_image(ctx.waiter);
        }
        let became_leader =
            self.follower.is_some() && ctx.replicas.followers().became_leader_after(self.started);
        let is_read_current = std::mem::take(&mut self.is_read_current) && !may_have_changed;
        if is_read_current && !expired && !became_leader {
            return None;
        }
        let read = self.read(ctx);
        let expired = self.remote.deadline().map_or(expired, |until| ctx.now.monotonic >= until);
        let is_finished = (expired || became_leader) && !self.is_cold;
        let done = read.is_enough(self.bytes_min) || is_finished;
        done.then(|| self.build_response(ctx, read))
    }

    fn deadline(&self) -> Monotonic {
        match self.linger {
            Linger::Pending(until) | Linger::Until(until) => until,
            Linger::No if self.is_cold => Monotonic::NEVER,
            Linger::No => self.remote.next_poll(self.deadline),
        }
    }
}

impl FetchWait {
    /// Selects the targets of a new request.
    fn resolve(&mut self, ctx: &Context<'_>) {
        match &mut self.session {
            SessionUse::None(requested) => {
                let resolve = |(key, partition): (FetchKey, SessionPartition)| {
                    let found = find(ctx, &key, partition.topic.as_deref(), self.may_follow);
                    Target::new(key, &partition, found)
                };
                self.targets = std::mem::take(requested).into_iter().map(resolve).collect();
            }
            SessionUse::New(_, session) | SessionUse::Incremental(_, session) => {
                let image = ctx.image.provenance().offset;
                let pending = session.lock().begin_request(ctx.now.monotonic, image);
                self.add_targets(ctx, pending, None);
            }
        }
    }

    /// Adds a session's pending partitions to the targets, and registers their waiters.
    fn add_targets(
        &mut self,
        ctx: &Context<'_>,
        pending: Vec<Pending>,
        is_outside_isr: Option<bool>,
    ) {
        self.targets.reserve(pending.len());
        let mut failed = BTreeMap::new();
        for Pending { key, partition, rank, is_repeated, waiter } in pending {
            let found = find(ctx, &key, partition.topic.as_deref(), self.may_follow);
            match (&found, waiter) {
                (Ok(local), Some(waiter)) => self.register(local, &waiter),
                (Err(_), Some(_)) => {
                    if let Some(session) = self.session.cached() {
                        session.lock().discard_waiter(&key);
                    }
                }
                (_, None) => {}
            }
            if !is_repeated {
                let is_outside_isr = Cell::new(is_outside_isr);
                self.targets.push(Target {
                    rank,
                    is_outside_isr,
                    ..Target::new(key, &partition, found)
                });
            } else if found.is_err() {
                failed.insert(key, found);
            }
        }
        for target in &mut self.targets {
            if let Some(found) = failed.remove(&target.key) {
                target.found = found;
            }
        }
        self.targets.sort_by_key(|target| target.rank);
    }

    fn register(&self, partition: &Partition, waiter: &Arc<Waiter>) {
        match self.follower {
            Some(_) => partition.on_append(waiter),
            None => partition.on_commit(waiter),
        }
    }

    /// Makes the next change of a partition wake the request. Returns whether one may have changed since the
    /// last read.
    fn watch(&mut self, ctx: &Context<'_>) -> bool {
        let Some(session) = self.session.cached() else {
            let found = self.targets.iter().filter_map(|target| target.found.as_ref().ok());
            found.for_each(|partition| self.register(partition, ctx.waiter));
            return true;
        };
        let pending = session.lock().poll_changes(ctx.waiter);
        if pending.is_empty() {
            return false;
        }
        // A partition that joins a parked request had nothing to report before, so its follower is
        // in the ISR and its fetch offset is already recorded.
        self.add_targets(ctx, pending, self.follower.map(|_| false));
        true
    }

    /// The time until which appends may accumulate for a follower; `None` if it should not wait.
    fn linger_until(&self, ctx: &Context<'_>, read: &ReadPass) -> Option<Monotonic> {
        let (id, _) =
            self.follower.filter(|_| !read.urgent && self.deadline > ctx.now.monotonic)?;
        let pause = match self.session.cached() {
            Some(session) => session.lock().pace.pause(),
            None => ctx.replicas.followers().pause(id),
        };
        let is_behind = |(target, result): (&Target, &Result<Fetched, ErrorCode>)| match result {
            Ok(Fetched::Data(found)) => {
                found.offsets.log_end.0 - target.want.offset >= APPENDS_PER_WAKE
            }
            _ => true,
        };
        let lingers = !pause.is_zero() && !self.targets.iter().zip(&read.results).any(is_behind);
        lingers.then(|| ctx.now.monotonic.plus(pause).min(self.deadline))
    }

    /// Reads every target once, within the byte limits. The first batch is returned even if it exceeds
    /// them, so that the client always makes progress.
    fn read(&mut self, ctx: &Context<'_>) -> ReadPass {
        self.is_quota_exceeded =
            self.follower.is_some() && ctx.replicas.is_leader_quota_exceeded(ctx.now.monotonic);
        let has_no_partitions = self.targets.iter().all(|target| is_unreadable(&target.found))
            && self
                .session
                .cached()
                .is_none_or(|session| session.lock().partitions.len() <= self.targets.len());
        let mut pass = ReadPass { urgent: has_no_partitions, ..ReadPass::new(self.targets.len()) };
        let mut left = self.bytes_max;
        // A response keeps its segment files open until it is sent.
        let mut files = (ctx.logs.open_files_max() / OPEN_FILES_DIVISOR).max(1);
        for target in &self.targets {
            let bytes_max = match target.want.bytes_max {
                STALLED_FETCH_BYTES if self.follower.is_some() => left.min(STALLED_IN_SYNC_BYTES),
                requested => left.min(u32::try_from(requested).unwrap_or(0)),
            };
            let result = self.read_one(ctx, target, bytes_max, pass.bytes == 0, &mut pass.remote);
            match &result {
                Ok(Fetched::Data(outcome)) => {
                    if let (Some(cold), Ok(partition)) = (&outcome.cold, &target.found) {
                        pass.cold += 1;
                        if partition.begin_cold_read() {
                            self.cold_loads += 1;
                            let job = LogJob::ColdRead(Arc::clone(partition), cold.clone());
                            ctx.env.submit_job(job.into());
                        }
                    }
                    // Send followers a new log start offset at once: DeleteRecords waits for them.
                    pass.urgent |= self.follower.is_some()
                        && (0..outcome.offsets.log_start.0).contains(&target.reported.log_start);
                    let len = outcome.slice.as_ref().map_or(0, |slice| slice.len);
                    pass.is_complete |= outcome.slice.as_ref().is_some_and(LogSlice::continues);
                    if pass.bytes > 0 && self.is_withheld(target, outcome) {
                        pass.withheld_bytes += i64::from(bytes_max);
                        pass.is_complete |= !pass.is_enough(self.bytes_min)
                            && target.found.as_ref().is_ok_and(|partition| {
                                partition
                                    .is_in_older_segment(Offset(target.want.offset), self.isolation)
                            });
                    }
                    left = left.saturating_sub(len);
                    pass.bytes += i64::from(len);
                    files -= usize::from(len > 0);
                    if files == 0 {
                        (left, files, pass.urgent) = (0, usize::MAX, true);
                    }
                }
                Ok(Fetched::Remote(_, outcome)) => {
                    left = left.saturating_sub(outcome.bytes());
                    pass.bytes += i64::from(outcome.bytes());
                    pass.urgent |= outcome.is_urgent();
                }
                Err(_)
                    if self.follower.is_none()
                        && is_unreadable(&target.found)
                        && !target.was_found => {}
                Ok(Fetched::Diverging(..) | Fetched::Redirect(..)) | Err(_) => pass.urgent = true,
            }
            pass.results.push(result);
        }
        if self.follower.is_none() && pass.cold > 0 && pass.bytes == 0 {
            // A consumer gets at least one batch (KIP-74), so another partition's error waits for the disk.
            pass.urgent = false;
        }
        self.is_cold = pass.is_cold();
        self.remote.update(ctx, &pass.remote, pass.is_empty());
        pass
    }

    /// Whether the partition has records, but its next batch exceeds a size limit.
    fn is_withheld(&self, target: &Target, outcome: &ReadOutcome) -> bool {
        let has_records = target.want.offset < self.isolation.upper_bound(&outcome.offsets).0;
        has_records && outcome.slice.is_none() && outcome.cold.is_none() && !self.is_quota_exceeded
    }

    fn read_one(
        &self,
        ctx: &Context<'_>,
        target: &Target,
        bytes_max: u32,
        first: bool,
        remote: &mut RemotePass,
    ) -> Result<Fetched, ErrorCode> {
        let partition = target.found.as_ref().map_err(|&error| error)?;
        let want = target.want;
        let leader_epoch = (want.leader_epoch >= 0).then_some(LeaderEpoch(want.leader_epoch));
        let to_error = |error: PartitionError| ErrorCode::from(&error);
        if let Some(replica) = self.preferred_replica(ctx, partition, Offset(want.offset)) {
            let offsets = partition.offsets(leader_epoch).map_err(to_error)?;
            return Ok(Fetched::Redirect(ReadOutcome::nothing(offsets), replica));
        }
        if target.is_outside_isr.get().is_none()
            && let Some(result) = self.divergence(partition, want, leader_epoch).transpose()
        {
            return self.non_replica_error(ctx, partition, leader_epoch).map_or(result, Err);
        }
        if let Some(follower) = self.follower {
            let is_outside_isr = match target.is_outside_isr.get() {
                Some(is_outside_isr) => is_outside_isr,
                None => record_follower_fetch(ctx, follower, partition, want).map_err(|error| {
                    self.non_replica_error(ctx, partition, leader_epoch)
                        .unwrap_or_else(|| to_error(error))
                })?,
            };
            target.is_outside_isr.set(Some(is_outside_isr));
            if is_outside_isr && want.bytes_max == STALLED_FETCH_BYTES {
                let offsets = partition.offsets(leader_epoch).map_err(to_error)?;
                return Ok(Fetched::Data(ReadOutcome::nothing(offsets)));
            }
        }
        // A throttled follower reads nothing, but its offset is still checked: Kafka's fetcher
        // fails the partition on a successful response with a log start offset beyond its log.
        let is_throttled = self.is_quota_exceeded
            && target.is_outside_isr.get() == Some(true)
            && ctx.replicas.is_throttled(Side::Leader, partition);
        let read = Read {
            offset: Offset(want.offset),
            leader_epoch,
            isolation: self.isolation,
            bytes_max: if is_throttled { 0 } else { bytes_max },
            at_least_one_batch: first && !is_throttled,
            waits: self.cold_loads >= self.targets.len().saturating_mul(COLD_LOADS_MAX),
            // From version 11, consumers may fetch from followers (KIP-392).
            leader_only: self.follower.is_some() || ctx.version() < 11,
        };
        match partition.read(&read) {
            Err(PartitionError::MovedToTieredStorage(offsets)) => {
                Ok(Fetched::Remote(offsets, remote.read(ctx, target, partition, &read)?))
            }
            result => result.map(Fetched::Data).map_err(to_error),
        }
    }

    /// Compares the client's last fetched epoch with the log; `None` if they agree or the client sent none.
    fn divergence(
        &self,
        partition: &Partition,
        want: FetchWant,
        leader_epoch: Option<LeaderEpoch>,
    ) -> Result<Option<Fetched>, ErrorCode> {
        if want.last_fetched_epoch < 0 {
            return Ok(None);
        }
        let epoch = LeaderEpoch(want.last_fetched_epoch);
        let found = if self.follower.is_some() || partition.is_leader() {
            partition.end_of_epoch(leader_epoch, epoch)
        } else {
            partition.with_log_of((leader_epoch, false), |log, offsets| {
                (log.end_offset_for_epoch(epoch), offsets)
            })
        };
        let ((end_epoch, end_offset), offsets) = found.map_err(|error| ErrorCode::from(&error))?;
        if self.follower.is_none() && want.offset < offsets.log_start.0 {
            // The log has no epochs there. The read is out of range, unless a repair may restore the offset.
            return Ok(None);
        }
        if end_epoch == LeaderEpoch::NONE || end_offset == Offset::NONE {
            return Err(ErrorCode::OffsetOutOfRange);
        }
        Ok((end_epoch < epoch || end_offset.0 < want.offset).then(|| {
            let end = EpochEndOffset {
                epoch: end_epoch.0,
                end_offset: end_offset.0,
                ..EpochEndOffset::default()
            };
            Fetched::Diverging(ReadOutcome::nothing(offsets), end)
        }))
    }

    /// The error for a broker that fetches from the current leader without being a replica.
    fn non_replica_error(
        &self,
        ctx: &Context<'_>,
        partition: &Partition,
        leader_epoch: Option<LeaderEpoch>,
    ) -> Option<ErrorCode> {
        self.follower.filter(|(id, _)| !is_replica(ctx, partition, *id))?;
        partition.offsets(leader_epoch).ok()?;
        // With the current epoch, it may know of a reassignment that this leader has yet to see.
        Some(leader_epoch.map_or(ErrorCode::NotLeaderOrFollower, |_| ErrorCode::UnknownLeaderEpoch))
    }

    /// The preferred read replica: a follower in the consumer's rack that has the consumer's
    /// listener.
    fn preferred_replica(
        &self,
        ctx: &Context<'_>,
        partition: &Partition,
        offset: Offset,
    ) -> Option<BrokerId> {
        let rack = self.rack.as_deref()?;
        partition.closest_replica(offset, |id| {
            let broker = ctx.image.broker(id);
            broker.is_some_and(|broker| {
                !broker.fenced
                    && broker.rack.as_deref() == Some(rack)
                    && broker.listener(&ctx.connection.listener.name).is_some()
            })
        })
    }

    fn build_response(&mut self, ctx: &Context<'_>, pass: ReadPass) -> FetchResponse {
        if self.follower.is_none() && ctx.throttles_fetch(u64::try_from(pass.bytes).unwrap_or(0)) {
            return self.throttled(ctx);
        }
        if let Some((id, _)) = self.follower {
            let bytes = u64::try_from(pass.bytes).unwrap_or(0);
            match self.session.cached() {
                Some(session) => session.lock().pace.answered(bytes, ctx.now.monotonic),
                None => ctx.replicas.followers().record_response(id, bytes, ctx.now.monotonic),
            }
            let results = self.targets.iter().zip(&pass.results);
            let sent = results.filter_map(|(target, result)| match (&target.found, result) {
                (Ok(partition), Ok(Fetched::Data(outcome))) => {
                    Some((Arc::clone(partition), outcome.slice.as_ref()?.len))
                }
                _ => None,
            });
            ctx.replicas.record_replicated(Side::Leader, sent, ctx.now.monotonic);
        }
        if self.follower.is_none() && self.is_tailing(ctx, &pass) {
            ctx.defer_read(ctx.now.monotonic.plus(READ_DEFERRAL));
        }
        let mut response =
            FetchResponse { session_id: self.session.id(), ..FetchResponse::default() };
        let incremental = matches!(self.session, SessionUse::Incremental(..));
        let mut leaders = BTreeSet::new();
        for (target, result) in self.targets.iter_mut().zip(pass.results) {
            target.is_settled = target.settles(&result, self.isolation);
            let (data, reported, has_records) = partition_data(ctx, target, result, self.isolation);
            target.has_records = has_records;
            let error = data.error_code != 0
                || data.diverging_epoch != EpochEndOffset::default()
                || data.preferred_read_replica >= 0;
            let has_changed = has_records || error || reported != target.reported;
            if data.current_leader.leader_id >= 0 {
                leaders.insert(data.current_leader.leader_id);
            }
            // A follower ignores the offsets that come with a diverging epoch.
            let is_ignored = data.error_code != 0 || (error && self.follower.is_some());
            target.reported = if is_ignored { Told::NOTHING } else { reported };
            if has_changed || !incremental {
                push(&mut response.responses, &target.key, data);
            }
        }
        if self.follower.is_none() && !leaders.is_empty() {
            response.node_endpoints = endpoints(ctx, &leaders);
        }
        if let Some(session) = self.session.cached() {
            session.lock().end_request(self.targets.iter().map(Target::outcome));
        }
        response
    }

    /// Whether the consumer got records promptly and has reached the end of every partition, so that its next
    /// fetch would wait. If so, the request's waiter is registered for new records.
    fn is_tailing(&self, ctx: &Context<'_>, pass: &ReadPass) -> bool {
        let is_frequent = pass.bytes > 0 && ctx.now.monotonic.since(self.started) < READ_DEFERRAL;
        if !is_frequent || pass.urgent || pass.cold > 0 {
            return false;
        }
        let session = self.session.cached();
        let is_at_end = self.targets.iter().zip(&pass.results).all(|(target, result)| {
            let (Ok(partition), Ok(Fetched::Data(found))) = (&target.found, result) else {
                return false;
            };
            let has_all = match &found.slice {
                Some(slice) => slice.is_last,
                None => target.want.offset >= found.offsets.high_watermark.0,
            };
            has_all && (session.is_some() || partition.on_commit_after(found.offsets, ctx.waiter))
        });
        is_at_end && session.is_none_or(|session| session.lock().on_change(ctx.waiter))
    }

    /// Builds the empty response for a throttled consumer, which then repeats its fetch (KIP-219). Removes
    /// the session if this request created it, since the client never learns the session's id.
    fn throttled(&self, ctx: &Context<'_>) -> FetchResponse {
        let session_id = match &self.session {
            SessionUse::Incremental(id, _) => *id,
            SessionUse::New(id, _) => {
                ctx.sessions.remove(*id);
                0
            }
            SessionUse::None(_) => 0,
        };
        FetchResponse { session_id, ..FetchResponse::default() }
    }
}

fn is_replica(ctx: &Context<'_>, partition: &Partition, broker: BrokerId) -> bool {
    let state = ctx.image.partition(partition.name.topic_id, partition.name.index);
    state.is_some_and(|state| state.replicas.contains(&broker))
}

/// Records that a follower has all records before its fetch offset. Returns whether it is outside the ISR.
fn record_follower_fetch(
    ctx: &Context<'_>,
    (follower, broker_epoch): (BrokerId, i64),
    partition: &Partition,
    want: FetchWant,
) -> Result<bool, PartitionError> {
    let id = (partition.name.topic_id, partition.name.index);
    let registered = ctx.image.broker(follower).map_or(-1, |broker| broker.epoch);
    if (0..registered).contains(&broker_epoch) {
        // Reject a fetch from before the follower's restart: its log may have lost records since (KIP-903).
        return Err(PartitionError::NotLeader);
    }
    let fetch = FollowerFetch {
        offset: Offset(want.offset),
        log_start: Offset(want.log_start),
        broker_epoch,
        may_join: ctx.image.may_join(id, follower),
    };
    let leader_epoch = (want.leader_epoch >= 0).then_some(LeaderEpoch(want.leader_epoch));
    let is_stalled = want.bytes_max == STALLED_FETCH_BYTES;
    let is_outside_isr =
        partition.record_follower_fetch(follower, fetch, leader_epoch, is_stalled, ctx.now)?;
    // Update the ISR if the follower is healthy but outside it, or is inside it but cannot store records.
    if is_outside_isr != is_stalled {
        ctx.replicas.maybe_update_isr(id, ctx.now);
    }
    Ok(is_outside_isr)
}
