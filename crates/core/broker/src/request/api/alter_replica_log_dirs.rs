//! AlterReplicaLogDirs (KIP-113): moves replicas between this broker's log directories. It responds once the
//! moves have started; DescribeLogDirs reports their progress.

use std::path::Path;

use bytestring::ByteString;
use ottla_metadata::names::validate_topic_name;
use ottla_protocol::ids::PartitionIndex;
use ottla_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use ottla_protocol::messages::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse};
use ottla_protocol::{ErrorCode, Uuid};
use ottla_replication::LocalLogs;
use ottla_storage::dirs;

use super::{ApiHandler, Operation, Reply, Rule};
use crate::observability::audit::TOPIC;
use crate::request::context::Context;

pub(super) struct AlterReplicaLogDirs;

impl ApiHandler for AlterReplicaLogDirs {
    type Request = AlterReplicaLogDirsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=2;
    const RULE: Rule = Rule::Cluster(Operation::Alter);

    fn handle(
        ctx: &Context<'_>,
        request: AlterReplicaLogDirsRequest,
    ) -> Reply<AlterReplicaLogDirsResponse> {
        Reply::Now(response(&request, |path, topic, index| move_replica(ctx, path, topic, index)))
    }

    fn refused(
        _: &Context<'_>,
        request: &AlterReplicaLogDirsRequest,
        error: ErrorCode,
    ) -> Option<AlterReplicaLogDirsResponse> {
        Some(response(request, |_, _, _| error))
    }
}

/// Builds the response by calling `move_replica` with each target directory, topic and partition index.
fn response(
    request: &AlterReplicaLogDirsRequest,
    move_replica: impl Fn(&str, &ByteString, i32) -> ErrorCode,
) -> AlterReplicaLogDirsResponse {
    let mut results: Vec<AlterReplicaLogDirTopicResult> = Vec::new();
    for dir in &request.dirs {
        for topic in &dir.topics {
            let result = |index: i32| AlterReplicaLogDirPartitionResult {
                partition_index: index,
                error_code: move_replica(&dir.path, &topic.name, index).code(),
                ..AlterReplicaLogDirPartitionResult::default()
            };
            results.push(AlterReplicaLogDirTopicResult {
                partitions: topic.partitions.iter().copied().map(result).collect(),
                topic_name: topic.name.clone(),
                ..AlterReplicaLogDirTopicResult::default()
            });
        }
    }
    AlterReplicaLogDirsResponse { results, ..AlterReplicaLogDirsResponse::default() }
}

/// Starts moving a replica to `path`. If it is already there, cancels any move in progress.
fn move_replica(ctx: &Context<'_>, path: &str, topic: &ByteString, index: i32) -> ErrorCode {
    let mut directories = ctx.logs.directories().iter().filter(|dir| dir.accepts_replicas());
    let Some(directory) = directories.find(|directory| directory.path == Path::new(path)) else {
        return ErrorCode::LogDirNotFound;
    };
    if index >= 0 && !fits_future_dir_name(topic, index) {
        return ErrorCode::InvalidTopicException;
    }
    if directory.offline().is_some() {
        return ErrorCode::KafkaStorageError;
    }
    if ctx.logs.is_cordoned(directory) {
        return ErrorCode::InvalidReplicaAssignment;
    }
    match ctx.partition(topic, index) {
        Ok(partition) if partition.directory().offline().is_some() => ErrorCode::KafkaStorageError,
        Ok(partition) => {
            ctx.logs.moves.move_replica(&partition, directory);
            let message = format!("move of replica {} to {path} requested", partition.name);
            ctx.audit_context().report((TOPIC, topic), message);
            ErrorCode::None
        }
        Err(error) => {
            if index >= 0 && validate_topic_name(topic).is_ok() {
                ctx.logs.preferred_dirs.insert(topic, PartitionIndex(index), directory.id);
            }
            match error {
                // `kafka-reassign-partitions` retries on this error until the new replica exists.
                ErrorCode::NotLeaderOrFollower => ErrorCode::ReplicaNotAvailable,
                error => error,
            }
        }
    }
}

/// Whether the future replica's directory name can hold the topic name without truncation.
fn fits_future_dir_name(topic: &str, index: i32) -> bool {
    let name = dirs::future_dir_name(topic, PartitionIndex(index), Uuid::ZERO);
    dirs::parse_dir_name(&name).is_none_or(|parsed| parsed.topic == topic)
}
