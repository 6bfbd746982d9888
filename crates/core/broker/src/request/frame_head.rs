//! Predicts from the first bytes of a request whether it will wait for a slow log directory.
//!
//! A request reserves its memory before it is read, so only its API and the first partition of a Produce request are known.
//! A wrong prediction makes the request wait while that part of the memory is full, or lets it exceed the part.

use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use ottla_metadata::TopicImage;
use ottla_protocol::codec::Decoder;
use ottla_protocol::frame::RequestFrame;
use ottla_protocol::{ApiKey, Uuid};
use ottla_replication::Partitions;
use ottla_replication::partition::{Directory, PAUSE_PATIENCE};
use ottla_runtime::MetadataCache;

use super::api;
use super::slow_disks::SLOW_AFTER;
use crate::Env;

/// This covers the header and the first topic, unless the client id or the transactional id is unusually long.
const HEAD_BYTES_MAX: usize = 1024;

const FIRST_FLEXIBLE_VERSION: i16 = 9;
const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 13;

/// The start of a Produce request, up to its first batch.
#[derive(Debug, PartialEq, Eq)]
struct ProduceHead {
    topic_count: u32,
    /// Empty if the request names its topics by id.
    topic_name: ByteString,
    topic_id: Uuid,
    partition_count: u32,
    first_partition: i32,
}

impl ProduceHead {
    /// Returns `None` if `head` is malformed or too short.
    fn parse(head: &[u8]) -> Option<Self> {
        let head = Bytes::copy_from_slice(head.get(..HEAD_BYTES_MAX).unwrap_or(head));
        let RequestFrame { version, mut body, .. } = RequestFrame::parse(head).ok()?;
        let is_flexible = version >= FIRST_FLEXIBLE_VERSION;
        body.string(is_flexible, "TransactionalId").ok()?;
        body.i16("Acks").ok()?;
        body.i32("TimeoutMs").ok()?;
        let topic_count = array_length(&mut body, is_flexible)?;
        let mut topic_name = ByteString::new();
        let mut topic_id = Uuid::ZERO;
        if version >= FIRST_VERSION_WITH_TOPIC_IDS {
            topic_id = Uuid(body.array("TopicId").ok()?);
        } else {
            topic_name = body.string(is_flexible, "Name").ok()??;
        }
        let partition_count = array_length(&mut body, is_flexible)?;
        let first_partition = body.i32("Index").ok()?;
        Some(Self { topic_count, topic_name, topic_id, partition_count, first_partition })
    }
}

fn array_length(body: &mut Decoder, is_flexible: bool) -> Option<u32> {
    if is_flexible {
        return body.uvarint("Length").ok()?.checked_sub(1);
    }
    body.i32("Length").ok()?.try_into().ok()
}

/// The state from which a prediction is made.
pub(super) struct LocalReplicas<'a> {
    pub(super) env: &'a dyn Env,
    pub(super) cache: &'a MetadataCache,
    pub(super) partitions: &'a Partitions,
    pub(super) directories: &'a [Arc<Directory>],
}

/// Returns the number of the part of the request memory that the request must take, if it may wait for a slow directory.
///
/// Each directory has a part for its Produce requests. The other APIs do not name a directory early, so they share one.
pub(super) fn slow_directory(
    local: &LocalReplicas<'_>,
    head: &[u8],
    recent_topics: impl FnOnce() -> Vec<Uuid>,
) -> Option<usize> {
    let key = i16::from_be_bytes(*head.first_chunk()?);
    let row = api::find(ApiKey::from_key(key)?)?;
    if row.api == ApiKey::Produce {
        if !local.env.has_blocked_threads() {
            return None;
        }
        return produced_directory(local, head, &recent_topics());
    }
    // A Fetch request releases its frame before it waits. Metadata and the controller's APIs need no partition's log.
    if row.forwarded || matches!(row.api, ApiKey::Fetch | ApiKey::Metadata | ApiKey::Envelope) {
        return None;
    }
    let is_paused = |it: &Arc<Directory>| local.env.disk_pause(&it.path) >= PAUSE_PATIENCE;
    local.directories.iter().any(is_paused).then_some(local.directories.len())
}

/// Returns the position of the slow directory that a Produce request is likely to write to. If the request has further
/// topics, they are assumed to be the connection's `recent_topics`.
fn produced_directory(
    local: &LocalReplicas<'_>,
    head: &[u8],
    recent_topics: &[Uuid],
) -> Option<usize> {
    let head = ProduceHead::parse(head)?;
    let mut slow = Vec::new();
    for (position, directory) in local.directories.iter().enumerate() {
        if directory.offline().is_none() && local.env.disk_pause(&directory.path) >= SLOW_AFTER {
            slow.push(SlowDirectory { position, id: directory.id });
        }
    }
    if slow.is_empty() {
        return None;
    }
    let of_partition = |topic: &TopicImage, index: i32| {
        let id = local.partitions.get(topic.id, index)?.directory().id;
        Some(slow.iter().find(|directory| directory.id == id)?.position)
    };
    let of_topic = |topic: &TopicImage| {
        let mut led = topic.partitions().filter(|(_, state)| state.leader == local.cache.node_id());
        led.find_map(|(index, _)| of_partition(topic, index.0))
    };
    let image = local.cache.image();
    let topic = image.topic(&head.topic_name).or_else(|| image.topic_by_id(head.topic_id))?;
    if let Some(position) = of_partition(topic, head.first_partition) {
        return Some(position);
    }
    if head.partition_count > 1
        && let Some(position) = of_topic(topic)
    {
        return Some(position);
    }
    if head.topic_count > 1 {
        return recent_topics.iter().find_map(|id| of_topic(image.topic_by_id(*id)?));
    }
    None
}

struct SlowDirectory {
    position: usize,
    id: Uuid,
}
