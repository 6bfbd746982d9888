//! Downloads parts of segments on behalf of all readers. A download outlives the request that caused it.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use ottla_locks::Mutex;
use ottla_protocol::Uuid;
use ottla_protocol::ids::Monotonic;
use ottla_runtime::Scheduler;
use ottla_runtime::wait::{Waiter, Wakes};

use super::cache::{Cache, Claim, Demand, Limits, Turn};
use super::error::{RemoteReadError, Stop};
use super::faults::{Failure, FaultKind, Faults};
use super::part::{Content, Part, Request, Target, Undecodable, decode_index};
use crate::layout::{IndexKind, Layout, Manifest};
use crate::{
    ObjectStore, ProblemKind, Problems, RemoteJob, RemoteSegment, RemoteStats, StoreError,
    StoreErrorKind,
};

/// The subject of the problem that reports an outage.
const READS: &str = "reads";
/// How long a reader waits after it found the queue full.
const QUEUE_RETRY: Duration = Duration::from_millis(50);
/// How long unused parts, positions and unconfirmed faults are kept.
pub(super) const IDLE: Duration = Duration::from_secs(60);

/// Whether a segment's object that has been missing since the given time should certainly exist.
type IsLost = Box<dyn Fn(&RemoteSegment, Monotonic) -> bool + Send + Sync>;

pub(super) struct DownloadDeps {
    pub(super) runtime: Arc<dyn Scheduler<RemoteJob>>,
    pub(super) store: Arc<dyn ObjectStore>,
    pub(super) layout: Layout,
    pub(super) limits: Box<dyn Fn() -> Limits + Send + Sync>,
    pub(super) is_lost: IsLost,
    pub(super) stats: Arc<RemoteStats>,
    pub(super) problems: Arc<Problems>,
}

pub(super) struct Downloads {
    pub(super) deps: DownloadDeps,
    state: Mutex<State>,
}

/// Bytes of a segment file.
#[derive(Clone, Default)]
pub(super) struct Window {
    pub(super) start: u32,
    pub(super) bytes: Bytes,
}

struct State {
    cache: Cache,
    faults: Faults,
    /// The time of the latest download, if the store failed it. Read-ahead pauses until one succeeds.
    outage_at: Option<Monotonic>,
    /// The time of the earliest delayed job.
    timer: Monotonic,
}

impl Window {
    pub(super) fn end(&self) -> u32 {
        self.start + self.bytes.len() as u32
    }

    /// Returns the bytes from `position` on; none if it is outside the window.
    pub(super) fn tail(&self, position: u32) -> &[u8] {
        let skip = position.checked_sub(self.start);
        skip.and_then(|skip| self.bytes.get(skip as usize..)).unwrap_or_default()
    }
}

impl Downloads {
    pub(super) fn new(deps: DownloadDeps) -> Arc<Self> {
        let state = State {
            cache: Cache::default(),
            faults: Faults::new(Arc::clone(&deps.problems)),
            outage_at: None,
            timer: Monotonic::NEVER,
        };
        Arc::new(Self { deps, state: Mutex::new(state) })
    }

    pub(super) fn now(&self) -> Monotonic {
        self.deps.runtime.monotonic()
    }

    pub(super) fn limits(&self) -> Limits {
        (self.deps.limits)()
    }

    pub(super) fn inspect<T>(&self, inspect: impl FnOnce(&Cache, &Faults) -> T) -> T {
        let state = self.state.lock();
        inspect(&state.cache, &state.faults)
    }

    /// Returns an index. The manifest is needed only while the index is not cached.
    pub(super) fn index(
        self: &Arc<Self>,
        segment: &Arc<RemoteSegment>,
        kind: IndexKind,
        waiter: &Arc<Waiter>,
    ) -> Result<Content, Stop> {
        let (key, demand) = ((segment.id, Part::Index(kind)), Demand { waiter, held: &[] });
        if let Some(claim) = self.update(|state, turn| state.cache.claim(key, demand, turn.now)) {
            return ready(claim);
        }
        let range = self.manifest(segment, waiter)?.index_range(kind);
        if range.is_empty() {
            return decode_index(kind, Bytes::new(), segment)
                .map_err(|cause| Stop::Failed(RemoteReadError::Corrupt(cause)));
        }
        let request = Request { segment: Arc::clone(segment), target: Target::Index(kind, range) };
        self.update(|state, turn| state.demand(request, demand, turn))
    }

    /// Returns a window that includes the non-empty `range`: the cached block if there is one, otherwise a
    /// copy of just that range. A new block has `block_bytes`, or what the range needs. Returns a
    /// [`Stop`] also while a block is still being downloaded.
    pub(super) fn window(
        self: &Arc<Self>,
        segment: &Arc<RemoteSegment>,
        range: Range<u32>,
        block_bytes: u32,
        waiter: &Arc<Waiter>,
    ) -> Result<Window, Stop> {
        let mut blocks = Vec::new();
        // The keys of `blocks`. The download of the next block extends their leases in the cache.
        let mut held = Vec::new();
        let mut position = range.start;
        while position < range.end {
            let wanted = position..position.saturating_add(block_bytes).max(range.end);
            let block = self.block(segment, wanted, Demand { waiter, held: &held });
            // The reader does not need the bytes before `range` while it waits for the next block. The cache frees
            // them only if memory is short and they are most of the first block.
            if block.is_err()
                && let Some(&first) = held.first()
            {
                self.update(|state, _| state.cache.trim(first, range.start));
            }
            let block = block?;
            if held.is_empty() && block.end() >= range.end {
                return Ok(block);
            }
            position = block.end();
            held.push((segment.id, Part::Block(block.start)));
            blocks.push(block);
        }
        let mut copy = BytesMut::with_capacity(range.len());
        for block in &blocks {
            let tail = block.tail(range.start + copy.len() as u32);
            copy.extend_from_slice(tail.get(..range.len() - copy.len()).unwrap_or(tail));
        }
        Ok(Window { start: range.start, bytes: copy.freeze() })
    }

    /// Notes that the poll of `waiter` returns records.
    pub(super) fn on_served(self: &Arc<Self>, waiter: &Arc<Waiter>) {
        self.update(|state, turn| state.cache.on_served(waiter, &mut turn.wakes));
    }

    /// Notes that a reader has verified and passed `range`.
    pub(super) fn release(self: &Arc<Self>, id: Uuid, range: Range<u32>) {
        if !range.is_empty() {
            self.update(|state, turn| {
                state.faults.clear(id, Part::Batch(range.start)..=Part::Batch(range.end - 1));
                state.cache.release(id, &range, turn.now);
            });
        }
    }

    /// Notes that a reader is done with `range`, although it has not read all of it.
    pub(super) fn abandon(self: &Arc<Self>, id: Uuid, range: Range<u32>) {
        self.update(|state, turn| state.cache.release(id, &range, turn.now));
    }

    /// Handles an invalid batch at the start of `range`. Its blocks are downloaded again at once, and then
    /// periodically while readers need the batch, so that a restored object heals.
    pub(super) fn reject(
        self: &Arc<Self>,
        segment: &Arc<RemoteSegment>,
        range: Range<u32>,
        cause: &str,
    ) -> Stop {
        let key = (segment.id, Part::Batch(range.start));
        let cause = format!("at byte {} of the segment, {cause}", range.start);
        let failure = self.failure(segment, key.1, Undecodable::Corrupt(cause));
        self.update(|state, turn| {
            let known = state.faults.get(key);
            // The first failure causes another download, because the bytes may have been damaged in transit. The
            // second confirms the fault. Readers then fail, except for one download after each backoff.
            let confirms_fault = known.is_some_and(|fault| !fault.is_confirmed());
            let downloads_again =
                known.is_none_or(|fault| fault.is_confirmed() && fault.is_due(turn.now));
            if downloads_again || confirms_fault {
                state.faults.record(key.1, failure, turn.now);
            }
            if !downloads_again && let Some(fault) = state.faults.get(key) {
                return fault.stop(turn.now);
            }
            state.cache.discard(segment.id, &range, &mut turn.wakes);
            Stop::Later(turn.now)
        })
    }

    /// Reads ahead a segment's manifest and, once that is cached, the index `kind`.
    pub(super) fn prefetch_index(
        self: &Arc<Self>,
        segment: &Arc<RemoteSegment>,
        kind: Option<IndexKind>,
    ) {
        self.update(|state, turn| {
            let (manifest, kind) = state.prefetch_manifest(segment, turn).zip(kind)?;
            let range = manifest.index_range(kind);
            if range.is_empty() {
                return None;
            }
            let target = Target::Index(kind, range);
            state.prefetch(Request { segment: Arc::clone(segment), target }, turn)
        });
    }

    /// Reads ahead the blocks that lie wholly within `range`, or first the manifest. A range that does not
    /// reach any block only prepares for later calls.
    pub(super) fn prefetch_blocks(
        self: &Arc<Self>,
        segment: &Arc<RemoteSegment>,
        range: Range<u32>,
        block_bytes: u32,
    ) {
        self.update(|state, turn| state.prefetch_blocks(segment, range, block_bytes, turn));
    }

    /// Frees idle parts, and forgets the faults of segments for which `exists` returns false.
    pub(super) fn expire(self: &Arc<Self>, exists: impl Fn(&RemoteSegment) -> bool) {
        let mut segments = self.update(|state, turn| {
            state.cache.expire(IDLE, turn);
            let is_stale = state.outage_at.is_some_and(|at| turn.now.since(at) >= IDLE);
            if is_stale && state.cache.running() == 0 {
                self.end_outage(state);
            }
            state.faults.expire(IDLE, turn.now)
        });
        segments.retain(|segment| !exists(segment));
        let mut state = self.state.lock();
        for segment in segments {
            state.faults.clear_segment(segment.id);
        }
    }

    fn manifest(
        self: &Arc<Self>,
        segment: &Arc<RemoteSegment>,
        waiter: &Arc<Waiter>,
    ) -> Result<Arc<Manifest>, Stop> {
        let request = Request { segment: Arc::clone(segment), target: Target::Manifest };
        let demand = Demand { waiter, held: &[] };
        let content = self.update(|state, turn| state.demand(request, demand, turn))?;
        let Content::Manifest(manifest) = content else { unreachable!("the key is a manifest's") };
        Ok(manifest)
    }

    /// Returns the block that includes the start of `wanted`.
    fn block(
        self: &Arc<Self>,
        segment: &Arc<RemoteSegment>,
        wanted: Range<u32>,
        demand: Demand<'_>,
    ) -> Result<Window, Stop> {
        let (id, position) = (segment.id, wanted.start);
        let claim = |state: &mut State, turn: &mut Turn| {
            let start = state.cache.block_at(id, position)?.start;
            Some((start, ready(state.cache.claim((id, Part::Block(start)), demand, turn.now)?)))
        };
        let (start, content) = match self.update(claim) {
            Some(known) => known,
            None => {
                let manifest = self.manifest(segment, demand.waiter)?;
                self.update(|state, turn| {
                    claim(state, turn).unwrap_or_else(|| {
                        let request = state.plan_block(segment, &manifest, wanted);
                        (request.extent().start, state.demand(request, demand, turn))
                    })
                })
            }
        };
        let Content::Bytes(bytes) = content? else { unreachable!("the key is a block's") };
        Ok(Window { start, bytes })
    }

    /// Changes the state, and then starts downloads and wakes readers outside the lock.
    fn update<T>(self: &Arc<Self>, change: impl FnOnce(&mut State, &mut Turn) -> T) -> T {
        let mut turn = Turn { now: self.now(), limits: self.limits(), wakes: Wakes::default() };
        let mut state = self.state.lock();
        let result = change(&mut state, &mut turn);
        let started = state.cache.start(&mut turn);
        let timer = state.cache.retry_at().filter(|at| *at < state.timer);
        state.timer = timer.unwrap_or(state.timer);
        drop(state);
        for request in started {
            self.get(request, turn.now);
        }
        if let Some(at) = timer {
            self.set_timer(at);
        }
        turn.wakes.deliver();
        result
    }

    fn set_timer(self: &Arc<Self>, at: Monotonic) {
        let downloads = Arc::downgrade(self);
        let job = RemoteJob::new("StartRemoteDownloads", None, move || {
            if let Some(downloads) = downloads.upgrade() {
                downloads.update(|state, _| {
                    if state.timer == at {
                        state.timer = Monotonic::NEVER;
                    }
                    state.cache.reconsider();
                });
            }
        });
        self.deps.runtime.submit_at(at, job);
    }

    fn get(self: &Arc<Self>, request: Request, started: Monotonic) {
        let key = self.deps.layout.key(&request.segment, request.key().1.object());
        let (range, downloads) = (request.range(), Arc::downgrade(self));
        let then = move |result: Result<Bytes, StoreError>| {
            if let Some(downloads) = downloads.upgrade() {
                downloads.finish(&request, result, started);
            }
        };
        self.deps.store.get(key, Some(range), Box::new(then));
    }

    fn finish(
        self: &Arc<Self>,
        request: &Request,
        result: Result<Bytes, StoreError>,
        started: Monotonic,
    ) {
        let (stats, segment, key) = (&self.deps.stats, &request.segment, request.key());
        stats.downloads.add(1);
        stats.download_ms.add(self.now().since(started).as_millis() as u64);
        stats.download_bytes.add(result.as_ref().map_or(0, Bytes::len) as u64);
        let outcome = match result {
            Ok(bytes) => request.decode(bytes).map_err(|why| self.failure(segment, key.1, why)),
            Err(error) => Err(self.store_failure(segment, key.1, &error)),
        };
        self.update(|state, turn| {
            match outcome.as_ref().err().filter(|failure| failure.kind == FaultKind::Transient) {
                Some(failure) => {
                    state.outage_at = Some(turn.now);
                    self.deps
                        .problems
                        .report(ProblemKind::Store, READS, || failure.message.clone());
                }
                None => self.end_outage(state),
            }
            state.settle(request, outcome, turn);
        });
    }

    fn end_outage(&self, state: &mut State) {
        if state.outage_at.take().is_some() {
            self.deps.problems.resolve(ProblemKind::Store, READS);
        }
    }

    fn store_failure(
        &self,
        segment: &Arc<RemoteSegment>,
        part: Part,
        error: &StoreError,
    ) -> Failure {
        let (kind, cause) = if error.kind == StoreErrorKind::NotFound {
            let since =
                self.inspect(|_, faults| faults.get((segment.id, part))?.unexplained_since());
            let is_lost = since.is_some_and(|since| (self.deps.is_lost)(segment, since));
            let kind = if is_lost { FaultKind::Missing } else { FaultKind::PossiblyDeleted };
            (kind, format!("{} does not exist", self.describe(segment, part)))
        } else {
            (FaultKind::Transient, error.to_string())
        };
        let message = format!("failed to read {segment}: {cause}; {}", error.remedy());
        Failure { segment: Arc::clone(segment), kind, message }
    }

    fn failure(&self, segment: &Arc<RemoteSegment>, part: Part, why: Undecodable) -> Failure {
        let object = self.describe(segment, part);
        let (kind, cause) = match why {
            Undecodable::Corrupt(cause) => (
                FaultKind::Corrupt,
                format!("is corrupt: {cause}; restore the object from a backup of the bucket"),
            ),
            Undecodable::Unsupported(cause) => (
                FaultKind::Unsupported,
                format!("cannot be used: {cause}; read these records through Kafka"),
            ),
        };
        let message = format!("failed to read {segment}: {object} {cause}");
        Failure { segment: Arc::clone(segment), kind, message }
    }

    fn describe(&self, segment: &RemoteSegment, part: Part) -> String {
        let key = self.deps.layout.key(segment, part.object());
        format!("object {key} in {}", self.deps.store.location())
    }
}

impl State {
    /// Returns a part, or has it downloaded unless a fault forbids that for now.
    fn demand(
        &mut self,
        request: Request,
        demand: Demand<'_>,
        turn: &mut Turn,
    ) -> Result<Content, Stop> {
        let key = request.key();
        if let Some(claim) = self.cache.claim(key, demand, turn.now) {
            return ready(claim);
        }
        if let Some(fault) = self.faults.get(key).filter(|fault| !fault.is_due(turn.now)) {
            return Err(fault.stop(turn.now));
        }
        let is_queued = self.cache.enqueue(request, Some(demand), turn);
        Err(if is_queued { Stop::Pending } else { Stop::Later(turn.now.plus(QUEUE_RETRY)) })
    }

    /// Returns a part if it is ready, and queues it as read-ahead if it is unknown. Only readers retry faults.
    fn prefetch(&mut self, request: Request, turn: &mut Turn) -> Option<Claim> {
        let key = request.key();
        if let Some(claim) = self.cache.touch(key, turn.now) {
            return Some(claim);
        }
        let is_allowed = self.outage_at.is_none() && self.faults.get(key).is_none();
        (is_allowed && self.cache.enqueue(request, None, turn)).then_some(Claim::Pending)
    }

    fn prefetch_manifest(
        &mut self,
        segment: &Arc<RemoteSegment>,
        turn: &mut Turn,
    ) -> Option<Arc<Manifest>> {
        let request = Request { segment: Arc::clone(segment), target: Target::Manifest };
        match self.prefetch(request, turn)? {
            Claim::Ready(Content::Manifest(manifest)) => Some(manifest),
            Claim::Ready(_) | Claim::Pending => None,
        }
    }

    fn prefetch_blocks(
        &mut self,
        segment: &Arc<RemoteSegment>,
        range: Range<u32>,
        block_bytes: u32,
        turn: &mut Turn,
    ) -> Option<()> {
        let (id, size) = (segment.id, segment.size_bytes);
        let mut position = range.start;
        while position < size {
            if let Some(block) = self.cache.block_at(id, position) {
                if position >= range.end {
                    break;
                }
                self.cache.touch((id, Part::Block(block.start)), turn.now);
                position = block.end;
                continue;
            }
            let is_whole = position == 0
                && size <= block_bytes
                && self.cache.next_block(id, 0).is_none()
                && self.faults.get((id, Part::Whole)).is_none();
            let request = if is_whole {
                Request { segment: Arc::clone(segment), target: Target::Whole }
            } else {
                let manifest = self.prefetch_manifest(segment, turn)?;
                self.plan_block(segment, &manifest, position..position.saturating_add(block_bytes))
            };
            position = request.extent().end;
            if position > range.end {
                break;
            }
            self.prefetch(request, turn)?;
        }
        Some(())
    }

    /// Plans the block for `wanted`, which starts in no block, so that it overlaps no other, except
    /// for a trimmed one in the same chunk.
    fn plan_block(
        &self,
        segment: &Arc<RemoteSegment>,
        manifest: &Arc<Manifest>,
        wanted: Range<u32>,
    ) -> Request {
        let next = self.cache.next_block(segment.id, wanted.start).unwrap_or(u32::MAX);
        let extent = manifest.chunks.extent(wanted.start..wanted.end.min(next));
        let target = Target::Block(Arc::clone(manifest), extent);
        Request { segment: Arc::clone(segment), target }
    }

    /// Records the outcome of a download.
    fn settle(&mut self, request: &Request, outcome: Result<Content, Failure>, turn: &mut Turn) {
        let key = request.key();
        match outcome {
            Ok(content) => {
                let last = request.extent().end.checked_sub(1).map_or(key.1, Part::Block);
                self.faults.clear(key.0, key.1..=last);
                self.cache.finish(key, Some(content), turn);
            }
            Err(failure) => {
                if matches!(request.target, Target::Whole) {
                    let failure = Failure { kind: FaultKind::Transient, ..failure };
                    self.faults.record(Part::Whole, failure, turn.now);
                } else {
                    if failure.kind == FaultKind::Corrupt {
                        // The manifest may have named the wrong range.
                        self.cache.discard_manifest(key.0, &mut turn.wakes);
                    }
                    self.faults.record(key.1, failure, turn.now);
                }
                self.cache.finish(key, None, turn);
            }
        }
    }
}

fn ready(claim: Claim) -> Result<Content, Stop> {
    match claim {
        Claim::Ready(content) => Ok(content),
        Claim::Pending => Err(Stop::Pending),
    }
}
