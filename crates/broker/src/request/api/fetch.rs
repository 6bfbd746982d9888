//! Fetch (KIP-74, 227, 320, 516): reads batches of many partitions, waiting for enough bytes.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytestring::ByteString;
use indexmap::IndexMap;
use ottla_config::keys;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Monotonic, Offset};
use ottla_protocol::messages::fetch_response::{
    AbortedTransaction, EpochEndOffset, FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint,
    PartitionData,
};
use ottla_protocol::messages::{FetchRequest, FetchResponse};
use ottla_protocol::{ErrorCode, Records};
use ottla_replication::partition::{
    APPENDS_PER_WAKE, Isolation, Partition, PartitionError, Read, ReadOutcome,
};
use ottla_replication::{FollowerFetch, STALLED_FETCH_BYTES, Side};
use ottla_security::Resource;
use parking_lot::Mutex;

use super::{Handler, Operation, Reply, Rule, Wait, fetch_metadata};
use crate::broker::jobs::Job;
use crate::clients::fetch_sessions::{
    FINAL_EPOCH, FetchKey, FetchWant, INITIAL_EPOCH, Session, SessionPartition, Told,
};
use crate::clients::listener::ListenerKind;
use crate::request::context::Context;

/// The Fetch API.
pub(super) struct Fetch;

impl Handler for Fetch {
    type Request = FetchRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 4..=18;
    const RULE: Rule = Rule::EachTopic(Operation::Read);

    fn handle(ctx: &Context<'_>, request: FetchRequest) -> Reply<FetchResponse> {
        if ctx.connection.listener.kind == ListenerKind::Controller {
            return match ctx.check(Operation::ClusterAction, Resource::Cluster) {
                Ok(()) => fetch_metadata::handle(ctx, &request),
                Err(error) => Reply::Now(failed(error)),
            };
        }
        let by_id = ctx.version() >= 13;
        let isolation = match request.isolation_level {
            0 => Isolation::Uncommitted,
            1 => Isolation::Committed,
            _ => return Reply::Now(failed(ErrorCode::UnknownServerError)),
        };
        let session = match open_session(ctx, &request, by_id) {
            Ok(session) => session,
            Err(error) => return Reply::Now(failed(error)),
        };
        let replica_id =
            if ctx.version() >= 15 { request.replica_state.replica_id } else { request.replica_id };
        let broker_epoch = request.replica_state.replica_epoch;
        let follower = (replica_id >= 0).then_some((BrokerId(replica_id), broker_epoch));
        if follower.is_some() {
            ctx.exempt();
        }
        let bytes_max = request.max_bytes.max(0).min(ctx.cache.config().get(keys::FETCH_MAX_BYTES));
        let mut bytes_max = u32::try_from(bytes_max).unwrap_or(0);
        if follower.is_none() {
            // More would be throttled however long the client waits.
            bytes_max = bytes_max.min(ctx.fetch_bytes_max());
        }
        let wait_ms = match follower {
            Some(_) => ctx.replicas.followers().wait_ms(ctx.now.monotonic, request.max_wait_ms),
            None => request.max_wait_ms,
        };
        let may_follow = follower.map(|_| ctx.may(Operation::ClusterAction, Resource::Cluster));
        let mut wait = FetchWait {
            targets: session.targets(ctx, (by_id, may_follow)),
            session,
            isolation: if follower.is_some() { Isolation::Replica } else { isolation },
            follower,
            throttles: false,
            rack: rack(ctx, &request).filter(|_| follower.is_none()),
            bytes_min: i64::from(request.min_bytes).min(i64::from(bytes_max)),
            bytes_max,
            begun: ctx.now.monotonic,
            hold: Hold::No,
            deadline: ctx.deadline(wait_ms),
            is_cold: false,
            fetches: 0,
        };
        let read = wait.read(ctx);
        if let Some(until) = wait.hold(ctx, &read) {
            wait.hold = Hold::Begins(until);
            return Reply::wait(wait);
        }
        if read.is_enough(wait.bytes_min) || (request.max_wait_ms <= 0 && !read.is_cold()) {
            return Reply::Now(wait.answer(ctx, read));
        }
        Reply::wait(wait)
    }
}

/// A consumer's rack, if it may be sent to a follower there: another one than this broker's
/// (`replica.selector.class`, KIP-392).
fn rack(ctx: &Context<'_>, request: &FetchRequest) -> Option<ByteString> {
    if request.rack_id.is_empty() {
        return None;
    }
    let config = ctx.cache.config();
    let selector = config.get(keys::REPLICA_SELECTOR_CLASS).unwrap_or_default();
    let is_elsewhere = config.get(keys::BROKER_RACK) != Some(&*request.rack_id);
    (is_elsewhere && selector.ends_with("RackAwareReplicaSelector"))
        .then(|| ByteString::from(request.rack_id.to_string()))
}

fn failed(error: ErrorCode) -> FetchResponse {
    FetchResponse { error_code: error.code(), ..FetchResponse::default() }
}

/// One answer is made of this part of the files that logs may hold open, and of one at least; the
/// other partitions have their turn in the next one.
const FILES_OF_AN_ANSWER: usize = 8;

/// No topic has a longer name, and no session stores one.
const TOPIC_NAME_MAX: usize = 249;

/// The fetch size per partition for a stalled follower in the ISR: the default of `replica.fetch.max.bytes`.
const STALLED_IN_SYNC_BYTES: u32 = 1 << 20;

/// The session side of a request.
enum SessionUse {
    /// No session: answer everything, remember nothing.
    None(Wanted),
    /// A new session: answer everything, remember what was told.
    New(i32, Arc<Mutex<Session>>),
    /// An incremental request: answer only what is new.
    Incremental(i32, Arc<Mutex<Session>>),
}

type Wanted = Vec<(FetchKey, SessionPartition)>;

fn open_session(
    ctx: &Context<'_>,
    request: &FetchRequest,
    by_id: bool,
) -> Result<SessionUse, ErrorCode> {
    let sessions = ctx.sessions;
    let (id, epoch) = (request.session_id, request.session_epoch);
    let may_be_cached = request.topics.iter().all(|topic| topic.topic.len() <= TOPIC_NAME_MAX);
    if epoch == FINAL_EPOCH || epoch == INITIAL_EPOCH {
        if id != 0 {
            sessions.remove(id);
        }
        let wanted = wanted(ctx, request);
        if epoch == FINAL_EPOCH || wanted.is_empty() || !may_be_cached {
            return Ok(SessionUse::None(wanted));
        }
        let now = ctx.now.monotonic;
        let created =
            sessions.create(wanted.iter().cloned().collect(), by_id, now, || ctx.env.random());
        // Without room for a session the client is told id 0 and goes on with full requests.
        return Ok(match created {
            Some((id, session)) => SessionUse::New(id, session),
            None => SessionUse::None(wanted),
        });
    }
    let session = sessions.resume(id, epoch, by_id, ctx.now.monotonic)?;
    let has_grown = {
        let mut session = session.lock();
        let before = session.partitions.len();
        for (key, fresh) in wanted(ctx, request) {
            let want = fresh.want;
            let known = session.partitions.entry(key).or_insert(fresh);
            // A follower discards a response of an earlier leader epoch, with the high watermark in it.
            if want.log_start >= 0 && want.leader_epoch != known.want.leader_epoch {
                known.told = Told::NOTHING;
            }
            known.want = want;
        }
        forget(&mut session, request);
        if session.partitions.is_empty() {
            // A session over nothing ends; the client is told id 0.
            drop(session);
            sessions.remove(id);
            return Ok(SessionUse::None(Wanted::default()));
        }
        session.partitions.len() > before
    };
    if !may_be_cached || (has_grown && !sessions.is_within_limit(ctx.now.monotonic)) {
        // The client continues with full requests.
        sessions.remove(id);
        return Err(ErrorCode::FetchSessionIdNotFound);
    }
    Ok(SessionUse::Incremental(id, session))
}

/// Removes the partitions that an incremental request no longer wants, in one pass.
fn forget(session: &mut Session, request: &FetchRequest) {
    let keys = request.forgotten_topics_data.iter().flat_map(|topic| {
        let key = |partition: &i32| FetchKey {
            topic_id: topic.topic_id,
            topic: topic.topic.clone(),
            partition: *partition,
        };
        topic.partitions.iter().map(key)
    });
    let forgotten: BTreeSet<_> = keys.collect();
    if !forgotten.is_empty() {
        session.partitions.retain(|key, _| !forgotten.contains(key));
    }
}

/// The partitions of a request, each once: in its first place, with what is said of it last.
fn wanted(ctx: &Context<'_>, request: &FetchRequest) -> Wanted {
    let mut wanted = Vec::with_capacity(request.topics.iter().map(|t| t.partitions.len()).sum());
    for topic in &request.topics {
        // Copied: a session outlives the frame that the name is a slice of.
        let name = ByteString::from(topic.topic.to_string());
        let known = ctx.image.topic_by_id(topic.topic_id);
        for p in &topic.partitions {
            let key =
                FetchKey { topic_id: topic.topic_id, topic: name.clone(), partition: p.partition };
            let want = FetchWant {
                offset: p.fetch_offset,
                log_start: p.log_start_offset,
                bytes_max: p.partition_max_bytes,
                leader_epoch: p.current_leader_epoch,
                last_fetched_epoch: p.last_fetched_epoch,
            };
            let topic = known.map(|known| Arc::clone(&known.name));
            wanted.push((key, SessionPartition { topic, want, told: Told::NOTHING }));
        }
    }
    if wanted.len() < 2 {
        return wanted;
    }
    IndexMap::<_, _, crate::Hasher>::from_iter(wanted).into_iter().collect()
}

impl SessionUse {
    /// The partitions to read, in the order of reading, resolved to what this broker has.
    fn targets(&self, ctx: &Context<'_>, (by_id, may_follow): (bool, Option<bool>)) -> Vec<Target> {
        let may_read = |topic: &str| match may_follow {
            Some(may) => may,
            None => ctx.may(Operation::Read, Resource::Topic(topic)),
        };
        let resolve = |(key, partition): (&FetchKey, &SessionPartition)| Target {
            found: find(ctx, key, (by_id, partition.topic.as_deref()), may_read),
            key: key.clone(),
            want: partition.want,
            told: partition.told,
            joins: Cell::new(None),
        };
        match self {
            Self::None(wanted) => wanted.iter().map(|(key, one)| resolve((key, one))).collect(),
            Self::New(_, session) | Self::Incremental(_, session) => {
                let session = session.lock();
                let all = &session.partitions;
                let start = session.start % all.len().max(1);
                all.iter().skip(start).chain(all.iter().take(start)).map(resolve).collect()
            }
        }
    }

    fn id(&self) -> i32 {
        match self {
            Self::None(_) => 0,
            Self::New(id, _) | Self::Incremental(id, _) => *id,
        }
    }
}

fn find(
    ctx: &Context<'_>,
    key: &FetchKey,
    (by_id, known): (bool, Option<&str>),
    may_read: impl Fn(&str) -> bool,
) -> Result<Arc<Partition>, ErrorCode> {
    let refused = ErrorCode::TopicAuthorizationFailed;
    if !by_id && !may_read(&key.topic) {
        return Err(refused);
    }
    let topic = if by_id {
        ctx.image.topic_by_id(key.topic_id).ok_or_else(|| match known {
            None => ErrorCode::UnknownTopicId,
            // The session knew it before it was deleted.
            Some(name) if ctx.image.topic(name).is_none() => ErrorCode::UnknownTopicOrPartition,
            Some(_) => ErrorCode::InconsistentTopicId,
        })?
    } else {
        ctx.image.topic(&key.topic).ok_or(ErrorCode::UnknownTopicOrPartition)?
    };
    if by_id && !may_read(&topic.name) {
        return Err(refused);
    }
    ctx.partitions.find(topic, key.partition)
}

struct Target {
    key: FetchKey,
    found: Result<Arc<Partition>, ErrorCode>,
    want: FetchWant,
    told: Told,
    /// Whether the follower may yet come into sync. Its fetch is compared with the log's epochs and counted once,
    /// however often a request looks for records.
    joins: Cell<Option<bool>>,
}

/// What one pass over the partitions found.
struct Pass {
    results: Vec<Result<Found, ErrorCode>>,
    bytes: i64,
    /// An error or a diverging epoch is told at once.
    urgent: bool,
    /// Partitions whose records have to be fetched from the disk first.
    cold: usize,
}

enum Found {
    Data(ReadOutcome),
    /// The client's log diverges: its last epoch ends here (KIP-595).
    Diverging(ReadOutcome, EpochEndOffset),
    /// The consumer is to ask this follower.
    Elsewhere(ReadOutcome, BrokerId),
}

impl Pass {
    fn is_enough(&self, bytes_min: i64) -> bool {
        self.urgent || self.results.is_empty() || (self.bytes >= bytes_min && !self.is_cold())
    }

    /// Whether there is nothing but what has to be fetched from the disk: the client waits for that,
    /// however long it wants to wait for new records.
    fn is_cold(&self) -> bool {
        self.cold > 0 && self.bytes == 0 && !self.urgent
    }
}

/// Whether a follower waits although there may be records for it: several are sent at once.
#[derive(Clone, Copy)]
enum Hold {
    No,
    /// From the first poll on, until then at the longest.
    Begins(Monotonic),
    Until(Monotonic),
}

struct FetchWait {
    session: SessionUse,
    targets: Vec<Target>,
    isolation: Isolation,
    /// The broker that follows, with its epoch; `None` for a consumer.
    follower: Option<(BrokerId, i64)>,
    /// Whether it gets nothing of throttled partitions that it is not in sync with.
    throttles: bool,
    /// The consumer's, if it is to read from a follower there.
    rack: Option<ByteString>,
    bytes_min: i64,
    bytes_max: u32,
    begun: Monotonic,
    hold: Hold,
    deadline: Monotonic,
    /// It waits for the disk.
    is_cold: bool,
    /// Fetches from the disk that it asked for.
    fetches: usize,
}

/// A consumer that gets records this soon after it has asked is not listened to for as long as that, or until
/// there are others: they wake its connection once, and its request is there by then.
const REST: Duration = Duration::from_millis(2);

/// After so many fetches from the disk for each of its partitions a request waits for it where it stands:
/// what is fetched does not stay in memory.
const FETCHES_MAX: usize = 20;

impl Wait<FetchResponse> for FetchWait {
    fn poll(&mut self, ctx: &Context<'_>, expired: bool) -> Option<FetchResponse> {
        if let Hold::Begins(until) = self.hold {
            for partition in self.targets.iter().filter_map(|target| target.found.as_ref().ok()) {
                partition.on_append_batch(ctx.waiter);
            }
            self.hold = Hold::Until(until);
            return None;
        }
        self.hold = Hold::No;
        let expired = expired && ctx.now.monotonic >= self.deadline;
        for target in &self.targets {
            match &target.found {
                Ok(partition) if self.follower.is_some() => partition.on_append(ctx.waiter),
                Ok(partition) => partition.on_commit(ctx.waiter),
                Err(_) => {}
            }
        }
        if self.follower.is_some() {
            ctx.cache.on_image(ctx.waiter);
        }
        let is_called =
            self.follower.is_some() && ctx.replicas.followers().became_leader_after(self.begun);
        let read = self.read(ctx);
        self.is_cold = read.is_cold();
        let is_over = (expired || is_called) && !self.is_cold;
        let done = read.is_enough(self.bytes_min) || is_over;
        done.then(|| self.answer(ctx, read))
    }

    fn deadline(&self) -> Monotonic {
        match self.hold {
            Hold::Begins(until) | Hold::Until(until) => until,
            Hold::No if self.is_cold => Monotonic::NEVER,
            Hold::No => self.deadline,
        }
    }
}

impl FetchWait {
    /// Until when records gather for a follower, unless there are enough already.
    fn hold(&self, ctx: &Context<'_>, read: &Pass) -> Option<Monotonic> {
        let (id, _) = self.follower.filter(|_| !read.urgent && !read.results.is_empty())?;
        let pause = ctx.replicas.followers().pause(id);
        let is_behind = |(target, result): (&Target, &Result<Found, ErrorCode>)| match result {
            Ok(Found::Data(found)) => {
                found.offsets.log_end.0 - target.want.offset >= APPENDS_PER_WAKE
            }
            _ => true,
        };
        let waits = !pause.is_zero() && !self.targets.iter().zip(&read.results).any(is_behind);
        waits.then(|| ctx.now.monotonic.plus(pause).min(self.deadline))
    }

    /// Reads every partition once, within the byte limits. The first batch that is found is given
    /// whole, so that a client makes progress whatever its limits are.
    fn read(&mut self, ctx: &Context<'_>) -> Pass {
        self.throttles =
            self.follower.is_some() && ctx.replicas.is_leader_quota_exceeded(ctx.now.monotonic);
        let results = Vec::with_capacity(self.targets.len());
        let mut pass = Pass { results, bytes: 0, urgent: false, cold: 0 };
        let mut left = self.bytes_max;
        // An answer holds the files open that it is sent from.
        let mut files = (ctx.logs.open_files_max() / FILES_OF_AN_ANSWER).max(1);
        for target in &self.targets {
            let bytes_max = match target.want.bytes_max {
                STALLED_FETCH_BYTES if self.follower.is_some() => left.min(STALLED_IN_SYNC_BYTES),
                wanted => left.min(u32::try_from(wanted).unwrap_or(0)),
            };
            let result = self.read_one(ctx, target, bytes_max, pass.bytes == 0);
            match &result {
                Ok(Found::Data(outcome)) => {
                    if let (Some(cold), Ok(partition)) = (&outcome.cold, &target.found) {
                        pass.cold += 1;
                        if partition.begin_cold_read() {
                            self.fetches += 1;
                            let job = Job::Fetch(Arc::clone(partition), cold.clone());
                            ctx.env.submit(job);
                        }
                    }
                    // DeleteRecords waits until the followers know the new log start offset.
                    pass.urgent |= self.follower.is_some()
                        && (0..outcome.offsets.log_start.0).contains(&target.told.log_start);
                    let len = outcome.slice.as_ref().map_or(0, |slice| slice.len);
                    left = left.saturating_sub(len);
                    pass.bytes += i64::from(len);
                    files -= usize::from(len > 0);
                    if files == 0 {
                        (left, files, pass.urgent) = (0, usize::MAX, true);
                    }
                }
                Ok(Found::Diverging(..) | Found::Elsewhere(..)) | Err(_) => pass.urgent = true,
            }
            pass.results.push(result);
        }
        pass
    }

    fn read_one(
        &self,
        ctx: &Context<'_>,
        target: &Target,
        bytes_max: u32,
        first: bool,
    ) -> Result<Found, ErrorCode> {
        let partition = target.found.as_ref().map_err(|&error| error)?;
        let want = target.want;
        let leader_epoch = (want.leader_epoch >= 0).then_some(LeaderEpoch(want.leader_epoch));
        let failed = |error: PartitionError| ErrorCode::from(&error);
        if want.last_fetched_epoch >= 0 && target.joins.get().is_none() {
            let epoch = LeaderEpoch(want.last_fetched_epoch);
            let ((end_epoch, end_offset), offsets) =
                partition.end_of_epoch(leader_epoch, epoch).map_err(failed)?;
            if end_epoch == LeaderEpoch::NONE || end_offset == Offset::NONE {
                return Err(ErrorCode::OffsetOutOfRange);
            }
            if end_epoch.0 < want.last_fetched_epoch || end_offset.0 < want.offset {
                let end = EpochEndOffset {
                    epoch: end_epoch.0,
                    end_offset: end_offset.0,
                    ..EpochEndOffset::default()
                };
                return Ok(Found::Diverging(ReadOutcome::nothing(offsets), end));
            }
        }
        if let Some(follower) = self.follower {
            let joins = match target.joins.get() {
                Some(joins) => joins,
                None => count(ctx, follower, (partition, want)).map_err(failed)?,
            };
            target.joins.set(Some(joins));
            let is_throttled =
                joins && self.throttles && ctx.replicas.is_throttled(Side::Leader, partition);
            if is_throttled || (joins && want.bytes_max == STALLED_FETCH_BYTES) {
                let offsets = partition.offsets(leader_epoch).map_err(failed)?;
                return Ok(Found::Data(ReadOutcome::nothing(offsets)));
            }
        }
        if let Some(closest) = self.closest(ctx, partition, Offset(want.offset)) {
            let offsets = partition.offsets(leader_epoch).map_err(failed)?;
            return Ok(Found::Elsewhere(ReadOutcome::nothing(offsets), closest));
        }
        let read = Read {
            offset: Offset(want.offset),
            leader_epoch,
            isolation: self.isolation,
            bytes_max,
            at_least_one_batch: first,
            waits: self.fetches >= self.targets.len().saturating_mul(FETCHES_MAX),
            // From version 11 on consumers know that followers answer, too (KIP-392).
            leader_only: self.follower.is_some() || ctx.version() < 11,
        };
        partition.read(&read).map(Found::Data).map_err(failed)
    }

    /// The follower in the consumer's rack that it is to read from.
    fn closest(
        &self,
        ctx: &Context<'_>,
        partition: &Partition,
        offset: Offset,
    ) -> Option<BrokerId> {
        let rack = self.rack.as_deref()?;
        partition.closest_replica(offset, |id| {
            let broker = ctx.image.broker(id);
            broker.is_some_and(|broker| !broker.fenced && broker.rack.as_deref() == Some(rack))
        })
    }

    fn answer(&mut self, ctx: &Context<'_>, pass: Pass) -> FetchResponse {
        if self.follower.is_none() && ctx.throttles_fetch(u64::try_from(pass.bytes).unwrap_or(0)) {
            return self.throttled(ctx);
        }
        if let Some((id, _)) = self.follower {
            let bytes = u64::try_from(pass.bytes).unwrap_or(0);
            ctx.replicas.followers().record_response(id, bytes, ctx.now.monotonic);
            let results = self.targets.iter().zip(&pass.results);
            let sent = results.filter_map(|(target, result)| match (&target.found, result) {
                (Ok(partition), Ok(Found::Data(outcome))) => {
                    Some((Arc::clone(partition), outcome.slice.as_ref()?.len))
                }
                _ => None,
            });
            ctx.replicas.record_replicated(Side::Leader, sent, ctx.now.monotonic);
        }
        if self.follower.is_none() && self.rests(ctx, &pass) {
            ctx.rest(ctx.now.monotonic.plus(REST));
        }
        let mut response =
            FetchResponse { session_id: self.session.id(), ..FetchResponse::default() };
        let incremental = matches!(self.session, SessionUse::Incremental(..));
        let mut last_filled = None;
        let mut leaders = BTreeSet::new();
        for (target, result) in self.targets.iter_mut().zip(pass.results) {
            let (data, told, filled) = self::partition_data(ctx, target, result, self.isolation);
            if filled {
                last_filled = Some(target.key.clone());
            }
            let error = data.error_code != 0
                || data.diverging_epoch != EpochEndOffset::default()
                || data.preferred_read_replica >= 0;
            let news = filled || error || told != target.told;
            if data.current_leader.leader_id >= 0 {
                leaders.insert(data.current_leader.leader_id);
            }
            target.told = if error { Told::NOTHING } else { told };
            if news || !incremental {
                push(&mut response.responses, &target.key, data);
            }
        }
        if ctx.version() >= 16 && !leaders.is_empty() {
            response.node_endpoints = endpoints(ctx, &leaders);
        }
        self.remember(last_filled);
        response
    }

    /// Whether a consumer that is given records as they come would wait for the next ones. If so, the request's
    /// waiter fires when there are some.
    fn rests(&self, ctx: &Context<'_>, pass: &Pass) -> bool {
        let is_frequent = pass.bytes > 0 && ctx.now.monotonic.since(self.begun) < REST;
        if !is_frequent || pass.urgent || pass.cold > 0 {
            return false;
        }
        self.targets.iter().zip(&pass.results).all(|(target, result)| {
            let (Ok(partition), Ok(Found::Data(found))) = (&target.found, result) else {
                return false;
            };
            let has_all = match &found.slice {
                Some(slice) => slice.is_last,
                None => target.want.offset >= found.offsets.high_watermark.0,
            };
            has_all && partition.on_commit_after(found.offsets, ctx.waiter)
        })
    }

    /// The answer without partitions: the client asks for the same again. A session that it was not
    /// told of yet is none (KIP-219).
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

    /// Stores in the session what the client is told now.
    fn remember(&self, last_filled: Option<FetchKey>) {
        let session = match &self.session {
            SessionUse::New(_, session) | SessionUse::Incremental(_, session) => session,
            SessionUse::None(_) => return,
        };
        let mut session = session.lock();
        for target in &self.targets {
            if let Some(partition) = session.partitions.get_mut(&target.key) {
                partition.told = target.told;
            }
        }
        if let Some(index) = last_filled.and_then(|key| session.partitions.get_index_of(&key)) {
            session.start = index + 1;
        }
    }
}

/// What a follower asks for, it has everything before. Returns whether it may yet come into sync.
fn count(
    ctx: &Context<'_>,
    (follower, broker_epoch): (BrokerId, i64),
    (partition, want): (&Partition, FetchWant),
) -> Result<bool, PartitionError> {
    let id = (partition.name.topic_id, partition.name.index);
    let registered = ctx.image.broker(follower).map_or(-1, |broker| broker.epoch);
    if (0..registered).contains(&broker_epoch) {
        // A delayed fetch of an earlier process says nothing about the log of the current one (KIP-903).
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
    let joins =
        partition.record_follower_fetch(follower, fetch, leader_epoch, is_stalled, ctx.now)?;
    // A healthy follower outside the ISR may join it; a stalled one inside may have to leave.
    if joins != is_stalled {
        ctx.replicas.maybe_update_isr(id, ctx.now);
    }
    Ok(joins)
}

/// The answer for one partition, what the client then knows, and whether it holds records.
fn partition_data(
    ctx: &Context<'_>,
    target: &Target,
    result: Result<Found, ErrorCode>,
    isolation: Isolation,
) -> (PartitionData, Told, bool) {
    let mut data = PartitionData {
        partition_index: target.key.partition,
        high_watermark: -1,
        records: Some(Records::default()),
        aborted_transactions: None,
        ..PartitionData::default()
    };
    let outcome = match result {
        Ok(Found::Data(outcome)) => outcome,
        Ok(Found::Diverging(outcome, end)) => {
            data.diverging_epoch = end;
            outcome
        }
        Ok(Found::Elsewhere(outcome, closest)) => {
            data.preferred_read_replica = closest.0;
            outcome
        }
        Err(error) => {
            ctx.metrics.failed_fetch.add(1);
            if let (ErrorCode::KafkaStorageError, Ok(partition)) = (error, &target.found) {
                ctx.health.on_read_error(partition, ctx.now);
            }
            data.error_code = error.code();
            if target.found.is_err() {
                data.aborted_transactions = Some(Vec::new());
            }
            let stale =
                matches!(error, ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch);
            if stale && ctx.version() >= 16 {
                let key = &target.key;
                let (leader_id, leader_epoch) =
                    ctx.leader_of((key.topic_id, &key.topic), key.partition);
                data.current_leader =
                    LeaderIdAndEpoch { leader_id, leader_epoch, ..LeaderIdAndEpoch::default() };
            }
            return (data, Told::NOTHING, false);
        }
    };
    let offsets = outcome.offsets;
    data.high_watermark = offsets.high_watermark.0;
    data.last_stable_offset = offsets.last_stable.0;
    data.log_start_offset = offsets.log_start.0;
    if isolation == Isolation::Committed {
        let aborted = outcome.aborted.iter().map(|aborted| AbortedTransaction {
            producer_id: aborted.producer_id.0,
            first_offset: aborted.first_offset.0,
            ..AbortedTransaction::default()
        });
        data.aborted_transactions = Some(aborted.collect());
    }
    let filled = outcome.slice.is_some();
    if let Some(slice) = outcome.slice {
        let bytes = slice.len.into();
        if isolation == Isolation::Replica {
            ctx.metrics.replication_bytes_out.add(bytes);
        } else {
            ctx.metrics.bytes_out.add(bytes);
            target.found.iter().for_each(|partition| partition.traffic.bytes_out.add(bytes));
        }
        data.records = Some(ctx.attach(slice));
    }
    let told = Told { high_watermark: offsets.high_watermark.0, log_start: offsets.log_start.0 };
    (data, told, filled)
}

fn push(topics: &mut Vec<FetchableTopicResponse>, key: &FetchKey, data: PartitionData) {
    match topics.last_mut() {
        Some(last) if last.topic_id == key.topic_id && last.topic == key.topic => {
            last.partitions.push(data);
        }
        _ => topics.push(FetchableTopicResponse {
            topic: key.topic.clone(),
            topic_id: key.topic_id,
            partitions: vec![data],
            ..FetchableTopicResponse::default()
        }),
    }
}

fn endpoints(ctx: &Context<'_>, leaders: &BTreeSet<i32>) -> Vec<NodeEndpoint> {
    ctx.endpoints()
        .filter(|(id, ..)| leaders.contains(&id.0))
        .map(|(id, endpoint, rack)| NodeEndpoint {
            node_id: id.0,
            host: endpoint.host.into(),
            port: i32::from(endpoint.port),
            rack,
            ..NodeEndpoint::default()
        })
        .collect()
}
