//! DescribeLogDirs (KIP-113, 827): lists the log directories and the local size of each replica.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytestring::ByteString;
use ottla_protocol::codec::UnknownTaggedField;
use ottla_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use ottla_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use ottla_protocol::private_tags::{PrivateField, RemoteStatus};
use ottla_protocol::{ErrorCode, Uuid};
use ottla_replication::partition::{Directory, Partition};
use ottla_replication::{LocalLogs, PartitionKey};
use ottla_tiered::RemoteLogManager;

use super::{ApiHandler, Operation, Reply, Rule};
use crate::observability::health::REPORT_TAG;
use crate::request::context::Context;
use crate::request::slow_disks;

pub(super) struct DescribeLogDirs;

type Topics = BTreeMap<ByteString, Vec<DescribeLogDirsPartition>>;

impl ApiHandler for DescribeLogDirs {
    type Request = DescribeLogDirsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=5;
    const RULE: Rule = Rule::Cluster(Operation::Describe);
    const COST: usize = super::limits::UNKNOWN_COST;

    fn locked_partitions(
        ctx: &Context<'_>,
        request: &DescribeLogDirsRequest,
    ) -> Vec<Arc<Partition>> {
        let Some(topics) = &request.topics else { return ctx.partitions.all() };
        let replicas = topics.iter().flat_map(|topic| {
            slow_disks::replicas_of(ctx, &topic.topic, topic.partitions.iter().copied())
        });
        replicas.collect()
    }

    fn handle(
        ctx: &Context<'_>,
        request: DescribeLogDirsRequest,
    ) -> Reply<DescribeLogDirsResponse> {
        let requested: Option<BTreeSet<(&str, i32)>> = request.topics.as_ref().map(|topics| {
            let partitions = topics
                .iter()
                .flat_map(|topic| topic.partitions.iter().map(|index| (&*topic.topic, *index)));
            partitions.collect()
        });
        let is_requested = |partition: &Partition| {
            let name = &partition.name;
            requested
                .as_ref()
                .is_none_or(|requested| requested.contains(&(&*name.topic, name.index.0)))
        };
        let remote =
            if RemoteStatus::is_in(&request.unknown_tagged_fields) { ctx.remote } else { None };
        let mut by_directory: BTreeMap<Uuid, Topics> = BTreeMap::new();
        for partition in ctx.partitions.all() {
            if is_requested(&partition) {
                let topics = by_directory.entry(partition.directory().id).or_default();
                let topic = topics.entry(partition.name.topic.clone()).or_default();
                topic.push(describe(&partition, remote));
            }
        }
        for future in ctx.logs.moves.future_replicas() {
            if is_requested(&future.partition) {
                let topics = by_directory.entry(future.directory).or_default();
                let topic = topics.entry(future.partition.name.topic.clone()).or_default();
                topic.push(DescribeLogDirsPartition {
                    partition_index: future.partition.name.index.0,
                    partition_size: i64::try_from(future.bytes).unwrap_or(i64::MAX),
                    offset_lag: future.lag,
                    is_future_key: true,
                    ..DescribeLogDirsPartition::default()
                });
            }
        }
        let log_dirs = ctx.logs.directories().iter().filter(|dir| dir.holds_replicas());
        let results = log_dirs.map(|directory| {
            let topics = by_directory.remove(&directory.id).unwrap_or_default();
            result(ctx, directory, topics)
        });
        let mut response =
            DescribeLogDirsResponse { results: results.collect(), ..Default::default() };
        let fields = request.unknown_tagged_fields.as_slice();
        if fields.iter().any(|field| field.tag == REPORT_TAG)
            && let Some(data) = ctx.env.health_report()
        {
            response.unknown_tagged_fields.push(UnknownTaggedField { tag: REPORT_TAG, data });
        }
        Reply::Now(response)
    }
}

fn describe(partition: &Partition, remote: Option<&RemoteLogManager>) -> DescribeLogDirsPartition {
    let size = partition.with_replica(|log, _| log.size_bytes()).unwrap_or(0);
    let mut described = DescribeLogDirsPartition {
        partition_index: partition.name.index.0,
        partition_size: i64::try_from(size).unwrap_or(i64::MAX),
        ..DescribeLogDirsPartition::default()
    };
    if let Some(field) = remote.and_then(|remote| remote_status(partition, remote)) {
        field.attach(&mut described.unknown_tagged_fields);
    }
    described
}

/// Returns a leader's view of remote storage. The local start is current; the rest is as of the latest task.
fn remote_status(partition: &Partition, remote: &RemoteLogManager) -> Option<RemoteStatus> {
    let key = PartitionKey { topic_id: partition.name.topic_id, index: partition.name.index };
    let status = remote.status(key)?;
    let local_start = partition.with_log(None, |log, _| log.local_log_start_offset()).ok()?;
    Some(RemoteStatus {
        local_start_offset: local_start.0,
        highest_remote_offset: status.highest_remote.0,
        bytes: status.remote_bytes,
        segments: status.remote_segments,
        copy_lag_bytes: status.copy_lag_bytes,
        copy_lag_segments: status.copy_lag_segments,
    })
}

fn result(ctx: &Context<'_>, directory: &Directory, topics: Topics) -> DescribeLogDirsResult {
    let mut result = DescribeLogDirsResult {
        log_dir: directory.path.to_string_lossy().into_owned().into(),
        is_cordoned: ctx.logs.is_cordoned(directory),
        ..DescribeLogDirsResult::default()
    };
    if directory.offline().is_some() {
        result.error_code = ErrorCode::KafkaStorageError.code();
        return result;
    }
    result.topics = topics
        .into_iter()
        .map(|(name, partitions)| DescribeLogDirsTopic {
            name,
            partitions,
            ..DescribeLogDirsTopic::default()
        })
        .collect();
    if let Ok(space) = ctx.logs.disk().space(&directory.path) {
        result.total_bytes = i64::try_from(space.total).unwrap_or(i64::MAX);
        result.usable_bytes = i64::try_from(space.available).unwrap_or(i64::MAX);
    }
    result
}
