//! Opens or resumes a Fetch request's session, and resolves its partitions to local replicas.
//!
//! Kafka's counterparts are `FetchManager` and `FetchContext`.

use std::sync::Arc;

use bytestring::ByteString;
use indexmap::IndexMap;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::PartitionIndex;
use ottla_protocol::messages::FetchRequest;
use ottla_replication::partition::Partition;
use ottla_security::Operation;
use parking_lot::Mutex;

use crate::clients::fetch_sessions::{
    FINAL_EPOCH, FetchKey, FetchWant, INITIAL_EPOCH, Session, SessionPartition, Told,
};
use crate::request::context::Context;

/// The maximum length of a topic name. Sessions do not cache longer names.
const TOPIC_NAME_MAX: usize = 249;

/// How a request uses its fetch session.
pub(super) enum SessionUse {
    /// No session: a full response, and nothing is cached.
    None(Requested),
    /// A new session: a full response, whose offsets are cached.
    New(i32, Arc<Mutex<Session>>),
    /// An existing session: the response has only the partitions that changed.
    Incremental(i32, Arc<Mutex<Session>>),
}

type Requested = Vec<(FetchKey, SessionPartition)>;

impl SessionUse {
    /// Opens or resumes the request's session. `is_follower` requires ClusterAction.
    pub(super) fn open(
        ctx: &Context<'_>,
        request: &FetchRequest,
        is_follower: bool,
    ) -> Result<Self, ErrorCode> {
        let (sessions, by_id, now) = (ctx.sessions, is_by_id(ctx), ctx.now.monotonic);
        let (id, epoch) = (request.session_id, request.session_epoch);
        let may_be_cached = request.topics.iter().all(|topic| topic.topic.len() <= TOPIC_NAME_MAX);
        if epoch == FINAL_EPOCH || epoch == INITIAL_EPOCH {
            if id != 0 {
                sessions.remove(id);
            }
            let requested = requested(ctx, request);
            if epoch == FINAL_EPOCH || !may_be_cached {
                return Ok(Self::None(requested));
            }
            let cached = requested.iter().cloned().collect();
            // If the session cache is full, the client gets session id 0 and continues with full requests.
            return Ok(
                match sessions.create_for(is_follower, cached, by_id, now, || ctx.env.random()) {
                    Some((id, session)) => Self::New(id, session),
                    None => Self::None(requested),
                },
            );
        }
        let session = sessions.resume(id, epoch, by_id, now)?;
        let has_grown = {
            let mut session = session.lock();
            requested(ctx, request).into_iter().for_each(|(key, fresh)| session.update(key, fresh));
            for topic in &request.forgotten_topics_data {
                for &partition in &topic.partitions {
                    let (topic_id, topic) = (topic.topic_id, topic.topic.clone());
                    session.forget(&FetchKey { topic_id, topic, partition });
                }
            }
            if session.partitions.is_empty() {
                // An empty session is closed; the client gets session id 0.
                drop(session);
                sessions.remove(id);
                return Ok(Self::None(Requested::default()));
            }
            session.reserve()
        };
        if !may_be_cached || (has_grown && !sessions.is_within_limit(is_follower, now)) {
            // Drop the session if a topic name is too long or the cache is full. The client sends a full fetch.
            sessions.remove(id);
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        Ok(Self::Incremental(id, session))
    }

    pub(super) fn id(&self) -> i32 {
        match self {
            Self::None(_) => 0,
            Self::New(id, _) | Self::Incremental(id, _) => *id,
        }
    }

    pub(super) fn cached(&self) -> Option<&Mutex<Session>> {
        match self {
            Self::None(_) => None,
            Self::New(_, session) | Self::Incremental(_, session) => Some(session),
        }
    }
}

/// Resolves a partition to its local replica. `known` is the topic's name when the session resolved its id.
/// `may_follow` says whether a follower has ClusterAction; it is `None` for a consumer, which needs Read.
pub(super) fn find(
    ctx: &Context<'_>,
    key: &FetchKey,
    known: Option<&str>,
    may_follow: Option<bool>,
) -> Result<Arc<Partition>, ErrorCode> {
    let may_read = |topic: &str| {
        may_follow.unwrap_or_else(|| ctx.check_records(Operation::Read, topic).is_ok())
    };
    let by_id = is_by_id(ctx);
    let denied = ErrorCode::TopicAuthorizationFailed;
    if !by_id && !may_read(&key.topic) {
        return Err(denied);
    }
    let topic = if by_id {
        ctx.image.topic_by_id(key.topic_id).ok_or_else(|| match known {
            None => ErrorCode::UnknownTopicId,
            // The topic was deleted after the session resolved its id.
            Some(name)
                if ctx
                    .image
                    .topic(name)
                    .and_then(|topic| topic.partition(PartitionIndex(key.partition)))
                    .is_none() =>
            {
                ErrorCode::UnknownTopicOrPartition
            }
            Some(_) => ErrorCode::InconsistentTopicId,
        })?
    } else {
        ctx.image.topic(&key.topic).ok_or(ErrorCode::UnknownTopicOrPartition)?
    };
    if by_id && !may_read(&topic.name) {
        return Err(denied);
    }
    ctx.partitions.find(topic, key.partition)
}

fn is_by_id(ctx: &Context<'_>) -> bool {
    ctx.version() >= 13
}

/// The partitions of a request. A duplicate keeps its first position and takes its last parameters.
fn requested(ctx: &Context<'_>, request: &FetchRequest) -> Requested {
    let mut requested = Vec::with_capacity(request.topics.iter().map(|t| t.partitions.len()).sum());
    for topic in &request.topics {
        // Copy the name: it points into the request's buffer, which the session would keep allocated.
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
            requested.push((key, SessionPartition { topic, want, told: Told::NOTHING }));
        }
    }
    if requested.len() < 2 {
        return requested;
    }
    IndexMap::<_, _, crate::Hasher>::from_iter(requested).into_iter().collect()
}
