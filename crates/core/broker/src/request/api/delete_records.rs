//! DeleteRecords (KIP-107): advances the log start offset, and responds once all live replicas have checkpointed it.
//!
//! Kafka's counterparts are `ReplicaManager.deleteRecords` and `DelayedDeleteRecords`.

use std::sync::Arc;

use bytestring::ByteString;
use ottla_metadata::names::is_internal_topic;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::Offset;
use ottla_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use ottla_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};
use ottla_replication::LocalLogs;
use ottla_replication::partition::Partition;
use ottla_security::Resource;

use super::{ApiHandler, Operation, Reply, Rule, wait_until};
use crate::observability::audit::TOPIC;
use crate::observability::health::quoted;
use crate::request::context::Context;
use crate::request::slow_disks;

/// The request offset that means the high watermark.
const TO_HIGH_WATERMARK: i64 = -1;

/// The shortest timeout without followers. Kafka responds at once then, so a client may send none.
const CHECKPOINT_WAIT_MS: i32 = 5000;

pub(super) struct DeleteRecords;

impl ApiHandler for DeleteRecords {
    type Request = DeleteRecordsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=2;
    const RULE: Rule = Rule::EachTopic(Operation::Delete);
    const WRITES_LOGS: bool = true;

    fn locked_partitions(ctx: &Context<'_>, request: &DeleteRecordsRequest) -> Vec<Arc<Partition>> {
        let replicas = request.topics.iter().flat_map(|topic| {
            slow_disks::replicas_of(
                ctx,
                &topic.name,
                topic.partitions.iter().map(|partition| partition.partition_index),
            )
        });
        replicas.collect()
    }

    fn handle(ctx: &Context<'_>, request: DeleteRecordsRequest) -> Reply<DeleteRecordsResponse> {
        let topics = request.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|requested| {
                let index = requested.partition_index;
                (index, delete(ctx, &topic.name, index, requested.offset))
            });
            TopicDeletions { partitions: partitions.collect(), name: topic.name }
        });
        let topics: Vec<_> = topics.collect();
        // Wait for the low watermarks: a lagging follower that became leader would serve the deleted
        // records again.
        let mut deletions = topics.iter().flat_map(|topic| &topic.partitions);
        let awaits_followers =
            deletions.any(|(_, it)| it.as_ref().is_ok_and(|it| it.partition.has_followers()));
        let timeout_min_ms = if awaits_followers { 0 } else { CHECKPOINT_WAIT_MS };
        let deadline = ctx.deadline(request.timeout_ms.max(timeout_min_ms));
        Reply::wait(wait_until(deadline, move |ctx, expired| poll(ctx, &topics, expired)))
    }
}

struct TopicDeletions {
    name: ByteString,
    partitions: Vec<(i32, Result<Deletion, ErrorCode>)>,
}

/// A deletion that the leader has applied.
struct Deletion {
    partition: Arc<Partition>,
    below: Offset,
}

impl Deletion {
    /// Returns the low watermark, with REQUEST_TIMED_OUT while it is below the requested offset.
    fn progress(&self, ctx: &Context<'_>) -> (Offset, ErrorCode) {
        self.partition.on_commit(ctx.waiter);
        let image = ctx.cache.image();
        let name = &self.partition.name;
        let state = image.partition(name.topic_id, name.index);
        let is_live =
            |id| image.is_alive(id) && state.is_some_and(|state| !image.has_lost(state, id));
        match self.partition.low_watermark(is_live) {
            Ok(low) if low >= self.below => (low, ErrorCode::None),
            Ok(low) => (low, ErrorCode::RequestTimedOut),
            Err(error) => (Offset::NONE, ErrorCode::from(&error)),
        }
    }
}

/// Returns the response once every deletion is replicated or has failed.
fn poll(
    ctx: &Context<'_>,
    topics: &[TopicDeletions],
    expired: bool,
) -> Option<DeleteRecordsResponse> {
    ctx.cache.on_image(ctx.waiter);
    let result = |(index, deletion): &(i32, Result<Deletion, ErrorCode>)| {
        let (low_watermark, error) = match deletion {
            Ok(deletion) => deletion.progress(ctx),
            Err(error) => (Offset::NONE, *error),
        };
        (expired || error != ErrorCode::RequestTimedOut).then(|| DeleteRecordsPartitionResult {
            partition_index: *index,
            low_watermark: low_watermark.0,
            error_code: error.code(),
            ..DeleteRecordsPartitionResult::default()
        })
    };
    let topics = topics.iter().map(|topic| {
        Some(DeleteRecordsTopicResult {
            partitions: topic.partitions.iter().map(result).collect::<Option<_>>()?,
            name: topic.name.clone(),
            ..DeleteRecordsTopicResult::default()
        })
    });
    Some(DeleteRecordsResponse { topics: topics.collect::<Option<_>>()?, ..Default::default() })
}

/// Advances the leader's log start offset.
fn delete(ctx: &Context<'_>, topic: &str, index: i32, offset: i64) -> Result<Deletion, ErrorCode> {
    ctx.check(Operation::Delete, Resource::Topic(topic))?;
    if is_internal_topic(topic) && ctx.image.topic(topic).is_some() {
        return Err(ErrorCode::InvalidTopicException);
    }
    let partition = ctx.partition(topic, index)?;
    let (offsets, deletable) = partition
        .with_log(None, |log, offsets| {
            let policy = log.settings().topic.cleanup_policy;
            (offsets, policy.delete || !policy.compact)
        })
        .map_err(|error| ErrorCode::from(&error))?;
    if !deletable {
        return Err(ErrorCode::PolicyViolation);
    }
    let to = if offset == TO_HIGH_WATERMARK { offsets.high_watermark } else { Offset(offset) };
    // A restore continues a partition without segments at its former log start offset.
    // The upper bound leaves offsets for the records that follow.
    let is_restore_restart = to > offsets.log_end
        && to.0 < i64::MAX / 2
        && offsets.log_end == Offset::ZERO
        && partition.restore_state().is_some();
    let is_too_high = to > offsets.high_watermark && !is_restore_restart;
    if to < Offset::ZERO || is_too_high {
        return Err(ErrorCode::OffsetOutOfRange);
    }
    let start = partition
        .update_log(|log, _| {
            if is_restore_restart && log.is_tiered_and_blank() {
                log.truncate_fully_and_start_at(to, ctx.now.wall)?;
            }
            log.delete_records_below(to)?;
            Ok(log.released_end())
        })
        .map_err(|error| ErrorCode::from(&error))?;
    ctx.logs.request_log_start_checkpoint(&partition.directory());
    // Delete the segments below the new log start offset now, not at the next retention check.
    ctx.logs.retention.request_after_trim(&partition);
    let range = if to > offsets.log_start {
        format!("offsets {} to {}", offsets.log_start, to.0 - 1)
    } else {
        "no new offsets".to_owned()
    };
    ctx.audit_context().report(
        (TOPIC, topic),
        format_args!(
            "records of topic {} partition {index} below offset {start} ({range}) deleted",
            quoted(topic)
        ),
    );
    Ok(Deletion { partition, below: to })
}
