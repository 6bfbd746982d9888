//! Opens or resumes a Fetch request's session.
//!
//! Kafka's counterparts are `FetchManager` and `FetchContext`.

use std::sync::Arc;

use bytestring::ByteString;
use indexmap::IndexMap;
use ottla_locks::Mutex;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::FetchRequest;
use smallvec::SmallVec;

use crate::clients::fetch_sessions::{
    FINAL_EPOCH, FetchKey, FetchWant, INITIAL_EPOCH, LastSession, Pending, Reader, Session,
    SessionPartition, Told, Visits,
};
use crate::request::context::Context;

/// The maximum length of a topic name. Sessions do not cache longer names.
const TOPIC_NAME_MAX: usize = 249;

/// The session of a request. Without one, the response is full, and nothing is cached.
pub(super) struct SessionUse {
    pub(super) id: i32,
    pub(super) state: Arc<Mutex<Session>>,
    /// The request's number within the session.
    pub(super) request: u64,
    /// Whether the response has only the partitions that changed. A new session's is full.
    pub(super) is_incremental: bool,
}

type Requested = SmallVec<(FetchKey, SessionPartition), 1>;

/// Opens or resumes the request's session, if it gets one. Also returns the partitions to read.
pub(super) fn open(
    ctx: &Context<'_>,
    request: &FetchRequest,
    reader: Reader,
) -> Result<(Option<SessionUse>, Visits), ErrorCode> {
    let (id, epoch, now) = (request.session_id, request.session_epoch, ctx.now.monotonic);
    if epoch != FINAL_EPOCH && epoch != INITIAL_EPOCH {
        return resume(ctx, request, reader);
    }
    if id != 0 {
        ctx.sessions.remove(id);
    }
    let requested = requested(ctx, request);
    if epoch == INITIAL_EPOCH && may_be_cached(request) {
        let is_follower = reader.follower.is_some();
        let cached = requested.iter().cloned().collect();
        // If the session cache is full, the client gets session id 0 and continues with full requests.
        let created =
            ctx.sessions.create(is_follower, cached, is_by_id(ctx), now, || ctx.env.random());
        if let Some((id, state)) = created {
            let (request, visits) = state.lock().begin_request(now, reader);
            return Ok((Some(SessionUse { id, state, request, is_incremental: false }), visits));
        }
    }
    let visits = requested.into_iter().enumerate().map(|(slot, (key, partition))| Pending {
        key,
        partition,
        slot,
        rank: (false, slot as u64),
        waiter: None,
        idle_fetches: None,
    });
    Ok((None, visits.collect()))
}

fn resume(
    ctx: &Context<'_>,
    request: &FetchRequest,
    reader: Reader,
) -> Result<(Option<SessionUse>, Visits), ErrorCode> {
    let (sessions, id, now) = (ctx.sessions, request.session_id, ctx.now.monotonic);
    let state = match ctx.resolved {
        Some(resolved) => sessions.find(id, &mut resolved.lock().session),
        None => sessions.find(id, &mut LastSession::default()),
    }?;
    let mut session = state.lock();
    session.advance_epoch(request.session_epoch, is_by_id(ctx), now)?;
    requested(ctx, request).into_iter().for_each(|(key, fresh)| session.update(key, fresh));
    for topic in &request.forgotten_topics_data {
        for &partition in &topic.partitions {
            let (topic_id, topic) = (topic.topic_id, topic.topic.clone());
            session.forget(&FetchKey { topic_id, topic, partition });
        }
    }
    let is_empty = session.partitions.is_empty();
    let has_grown = session.reserve();
    let superseded = session.take_parked();
    let (number, visits) = session.begin_request(now, reader);
    drop(session);
    if let Some(waiter) = superseded {
        waiter.fire();
    }
    if is_empty {
        // An empty session is closed; the client gets session id 0.
        sessions.remove(id);
        return Ok((None, visits));
    }
    if !may_be_cached(request)
        || (has_grown && !sessions.is_within_limit(reader.follower.is_some(), now))
    {
        // Drop the session if a topic name is too long or the cache is full. The client sends a full fetch.
        sessions.remove(id);
        return Err(ErrorCode::FetchSessionIdNotFound);
    }
    Ok((Some(SessionUse { id, state, request: number, is_incremental: true }), visits))
}

fn may_be_cached(request: &FetchRequest) -> bool {
    request.topics.iter().all(|topic| topic.topic.len() <= TOPIC_NAME_MAX)
}

pub(super) fn is_by_id(ctx: &Context<'_>) -> bool {
    ctx.version() >= 13
}

/// The partitions of a request. A duplicate keeps its first position and takes its last parameters.
fn requested(ctx: &Context<'_>, request: &FetchRequest) -> Requested {
    let mut requested =
        Requested::with_capacity(request.topics.iter().map(|t| t.partitions.len()).sum());
    for topic in &request.topics {
        // Copy the name: it points into the request's buffer, which the session would keep allocated.
        let name = ByteString::from(&*topic.topic);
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
            requested.push((key, SessionPartition { topic, want, told: Told::NOTHING }));
        }
    }
    if requested.len() < 2 {
        return requested;
    }
    IndexMap::<_, _, crate::Hasher>::from_iter(requested).into_iter().collect()
}
