//! Reads every partition of a Fetch request once, within its size limits.
//!
//! While a request waits for `min_bytes`, a pass is only an *estimate*: it reads the partitions that have new records,
//! and counts the others with their previous size. The request thus holds no file while it waits, and reads all
//! partitions once more when it responds.
//!
//! Kafka's counterparts are `ReplicaManager.readFromLog` and `DelayedFetch.tryComplete`.

use std::sync::Arc;

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::Offset;
use ottla_replication::partition::{Isolation, PAUSE_PATIENCE, Partition, Read, ReadOutcome};
use ottla_runtime::wait::Waiter;
use smallvec::SmallVec;

use super::remote::{RemoteOutcome, RemotePass};
use super::target::{Fetched, Target, epoch};
use super::{DelayedFetch, FetchRules, is_unreadable};
use crate::log::LogJob;
use crate::request::context::Context;
use crate::request::slow_disks;

/// One response may keep `open file limit / OPEN_FILES_DIVISOR` segment files open, but at least one. The
/// remaining partitions are served by the next fetch.
const OPEN_FILES_DIVISOR: usize = 8;

/// After this many background loads from disk per partition, a request uses blocking reads: the page cache is
/// evidently evicting the data before the request can read it.
const COLD_LOADS_MAX: usize = 20;

/// The result of reading every target once.
pub(super) struct ReadPass {
    pub(super) results: SmallVec<Result<Fetched, ErrorCode>, 1>,
    pub(super) bytes: u64,
    /// The bytes that the size limits left for batches that did not fit. As in Kafka, they count towards `min_bytes`.
    withheld_bytes: u64,
    bytes_min: u64,
    /// The unused part of `max_bytes`.
    bytes_left: u32,
    /// The segment files that the response may still keep open until it is sent.
    files_left: usize,
    /// Whether a read ended in a rolled segment. More records exist, so the request does not wait for `min_bytes`.
    is_complete: bool,
    /// Whether to respond immediately, for example with an error or a diverging epoch.
    pub(super) is_urgent: bool,
    /// Whether an in-sync follower has yet to confirm a log start offset.
    pub(super) awaits_log_start: bool,
    /// Whether a partition's records are not in the page cache.
    pub(super) has_cold: bool,
    /// See [`FetchRules::is_quota_exceeded`].
    pub(super) is_quota_exceeded: bool,
    pub(super) remote: RemotePass,
    /// Whether `results` lacks the records of unchanged partitions, so that the pass cannot become a response.
    pub(super) is_estimate: bool,
}

/// The size of the records that a read has found in a local log.
#[derive(Clone, Copy)]
pub(super) struct Available {
    /// The offset up to which the client could read.
    upper_bound: Offset,
    bytes: u32,
    /// See [`ReadPass::withheld_bytes`].
    withheld_bytes: u32,
}

impl<R: FetchRules> DelayedFetch<R> {
    /// Reads the targets. The first batch is returned even if it exceeds the limits, so that the client always makes
    /// progress. Each read registers its partition's waiter if there is a session, and otherwise `waiter`.
    pub(super) fn read(&mut self, ctx: &Context<'_>, waiter: Option<&Arc<Waiter>>) -> ReadPass {
        let may_estimate = std::mem::take(&mut self.may_estimate);
        let mut pass = self.begin_pass(ctx);
        self.retry_at = None;
        self.awaits_skipped_partition = false;
        let is_incremental = self.session.as_ref().is_some_and(|session| session.is_incremental);
        let must_not_wait = !is_incremental && self.delays_replication(ctx);
        let mut withholds_records = false;
        let cold_loads_max = self.targets.len().saturating_mul(COLD_LOADS_MAX);
        for target in &mut self.targets {
            let read = Read {
                offset: Offset(target.want.offset),
                leader_epoch: epoch(target.want.leader_epoch),
                isolation: self.rules.isolation(),
                bytes_max: pass.bytes_left.min(R::partition_bytes_max(target.want.bytes_max)),
                at_least_one_batch: pass.bytes == 0,
                waits: self.cold_loads >= cold_loads_max,
                leader_only: true,
            };
            if let Ok(partition) = &target.found
                && let Some(delay) = slow_disks::read_delay(ctx, partition)
            {
                if partition.is_deposed(ctx.cache) || must_not_wait {
                    target.skip();
                    pass.is_urgent = true;
                    pass.results.push(Err(ErrorCode::NotLeaderOrFollower));
                    continue;
                }
                self.retry_at = Some(ctx.now.monotonic.plus(delay));
                // Only an incremental response may omit a partition.
                let result =
                    if is_incremental { Fetched::Skipped } else { unread(partition, &read) };
                if let Fetched::Data(outcome) = &result {
                    withholds_records |= read.offset < read.isolation.upper_bound(&outcome.offsets);
                } else if !is_incremental {
                    self.awaits_skipped_partition = true;
                }
                target.skip();
                pass.results.push(Ok(result));
                continue;
            }
            let partition_waiter = target.waiter.take();
            let lacks_session_waiter = self.session.is_none() || target.was_skipped;
            let request_waiter = if lacks_session_waiter { waiter } else { None };
            let mut waiter = partition_waiter.as_ref().or(request_waiter);
            if let Some(available) = target.available.take()
                && may_estimate
                && pass.try_estimate(ctx, &self.rules, target, read, waiter.take(), available)
            {
                continue;
            }
            let result = self.rules.read(ctx, target, read, waiter, &mut pass);
            match (&result, &target.found) {
                (Ok(Fetched::Data(outcome)), Ok(partition)) => {
                    if submit_cold_read(ctx, partition, outcome) {
                        self.cold_loads += 1;
                    }
                    target.available = pass.add_local(partition, &read, outcome);
                }
                (Ok(Fetched::Remote(_, outcome)), _) => pass.add_remote(outcome),
                (Ok(Fetched::Unreadable(_)), _) => {}
                (Err(_), _) if R::waits_despite_error(target) => {}
                _ => pass.is_urgent = true,
            }
            pass.results.push(result);
        }
        // A consumer gets at least one batch (KIP-74).
        self.awaits_skipped_partition |= withholds_records && pass.bytes == 0;
        R::end_pass(&mut pass);
        self.is_cold = pass.has_cold && pass.is_empty();
        self.remote.update(ctx, &pass.remote, pass.is_empty());
        pass
    }

    /// Whether a follower's full fetch has kept its other partitions waiting for too long. A paused partition then gets an
    /// error, after which the follower omits it for `replica.fetch.backoff.ms`, and continues with incremental fetches.
    fn delays_replication(&self, ctx: &Context<'_>) -> bool {
        self.rules.isolation() == Isolation::Replica
            && self.targets.len() > 1
            && ctx.now.monotonic.since(self.started) >= PAUSE_PATIENCE
    }

    fn begin_pass(&self, ctx: &Context<'_>) -> ReadPass {
        let has_no_partitions = self.targets.iter().all(|target| is_unreadable(&target.found))
            && (self.session.as_ref())
                .is_none_or(|session| session.state.lock().partitions.len() <= self.targets.len());
        ReadPass {
            results: SmallVec::with_capacity(self.targets.len()),
            bytes: 0,
            withheld_bytes: 0,
            bytes_min: self.bytes_min.into(),
            bytes_left: self.bytes_max,
            files_left: (ctx.logs.open_files_max() / OPEN_FILES_DIVISOR).max(1),
            is_complete: false,
            is_urgent: has_no_partitions,
            awaits_log_start: false,
            has_cold: false,
            is_quota_exceeded: R::is_quota_exceeded(ctx),
            remote: RemotePass::EMPTY,
            is_estimate: false,
        }
    }
}

/// Returns the result for a partition whose lock a paused disk holds, in a full response.
///
/// A consumer gets no records, as when the response is full. A follower would apply the high watermark without a check for
/// divergence, so its request waits.
fn unread(partition: &Partition, read: &Read) -> Fetched {
    if read.isolation == Isolation::Replica {
        return Fetched::Skipped;
    }
    match partition.offsets_during_append() {
        Some(offsets) => Fetched::Data(ReadOutcome::nothing(offsets)),
        None => Fetched::Skipped,
    }
}

impl ReadPass {
    /// Counts a partition with its previous size, unless it has changed. Registers `waiter` in either case.
    fn try_estimate(
        &mut self,
        ctx: &Context<'_>,
        rules: &impl FetchRules,
        target: &mut Target,
        read: Read,
        waiter: Option<&Arc<Waiter>>,
        available: Available,
    ) -> bool {
        // A read of no bytes makes all checks, but touches no file.
        let check = Read { bytes_max: 0, at_least_one_batch: false, ..read };
        let result = rules.read(ctx, target, check, waiter, self);
        let is_unchanged = matches!(result, Ok(Fetched::Data(found))
            if read.isolation.upper_bound(&found.offsets) == available.upper_bound);
        if is_unchanged {
            self.add_available(available);
            self.is_estimate = true;
            target.available = Some(available);
        }
        is_unchanged
    }

    fn add_remote(&mut self, outcome: &RemoteOutcome) {
        self.bytes_left = self.bytes_left.saturating_sub(outcome.bytes());
        self.bytes += u64::from(outcome.bytes());
        self.is_urgent |= outcome.is_urgent();
    }

    /// Counts the result of a read. Returns its size, if it has looked at records.
    fn add_local(
        &mut self,
        partition: &Partition,
        read: &Read,
        outcome: &ReadOutcome,
    ) -> Option<Available> {
        let upper_bound = read.isolation.upper_bound(&outcome.offsets);
        if let Some(slice) = &outcome.slice {
            let available =
                Available { upper_bound, bytes: slice.len, withheld_bytes: slice.trimmed_bytes() };
            self.add_available(available);
            self.is_complete |= slice.continues();
            Some(available)
        } else if outcome.cold.is_some() {
            self.has_cold = true;
            None
        } else if read.offset < upper_bound && self.bytes > 0 && !self.is_quota_exceeded {
            // The next batch exceeds a size limit.
            let available = Available { upper_bound, bytes: 0, withheld_bytes: read.bytes_max };
            self.add_available(available);
            self.is_complete |=
                !self.is_enough() && partition.is_in_older_segment(read.offset, read.isolation);
            Some(available)
        } else {
            None
        }
    }

    fn add_available(&mut self, Available { bytes, withheld_bytes, .. }: Available) {
        self.bytes += u64::from(bytes);
        self.withheld_bytes += u64::from(withheld_bytes);
        if bytes > 0 {
            self.bytes_left = self.bytes_left.saturating_sub(bytes + withheld_bytes);
            self.files_left = self.files_left.saturating_sub(1);
            if self.files_left == 0 {
                self.bytes_left = 0;
                self.is_urgent = true;
            }
        }
    }

    /// The bytes that the response would have if it could end inside a batch.
    pub(super) fn available_bytes(&self) -> u64 {
        self.bytes + self.withheld_bytes
    }

    pub(super) fn is_enough(&self) -> bool {
        self.is_urgent
            || self.is_complete
            || (self.available_bytes() >= self.bytes_min && !self.is_loading())
    }

    fn is_empty(&self) -> bool {
        self.bytes == 0 && !self.is_urgent
    }

    /// Whether the only records to return have yet to arrive from disk or from remote storage.
    pub(super) fn is_loading(&self) -> bool {
        (self.has_cold || self.remote.is_pending) && self.is_empty()
    }
}

/// Loads the read's cold range in the background, if the partition may begin that. Returns whether it did.
fn submit_cold_read(ctx: &Context<'_>, partition: &Arc<Partition>, outcome: &ReadOutcome) -> bool {
    let Some(cold) = &outcome.cold else { return false };
    if !partition.begin_cold_read() {
        return false;
    }
    ctx.env.submit(LogJob::ColdRead(Arc::clone(partition), cold.clone()).into());
    true
}
