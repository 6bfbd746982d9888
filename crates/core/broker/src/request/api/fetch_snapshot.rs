//! FetchSnapshot (KIP-630): reads a chunk of a metadata snapshot.

use ottla_config::keys;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset};
use ottla_protocol::messages::fetch_snapshot_response::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionSnapshot, SnapshotId, TopicSnapshot,
};
use ottla_protocol::messages::{
    FetchSnapshotRequest, FetchSnapshotResponse, fetch_snapshot_request as request,
};
use ottla_protocol::{ErrorCode, Records};
use ottla_raft::{ReplicaKey, SnapshotKey};

use super::{ApiHandler, Operation, Reply, Rule, error_response, raft};
use crate::quorum::SnapshotPiece;
use crate::request::context::Context;

pub(super) struct FetchSnapshot;

impl ApiHandler for FetchSnapshot {
    type Request = FetchSnapshotRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;
    const RULE: Rule = Rule::Cluster(Operation::ClusterAction);

    fn handle(ctx: &Context<'_>, request: FetchSnapshotRequest) -> Reply<FetchSnapshotResponse> {
        let reject = |error| Reply::Now(error_response(error));
        if !raft::is_this_cluster(ctx, request.cluster_id.as_ref()) {
            return reject(ErrorCode::InconsistentClusterId);
        }
        let [topic] = request.topics.as_slice() else { return reject(ErrorCode::InvalidRequest) };
        let [partition] = topic.partitions.as_slice() else {
            return reject(ErrorCode::InvalidRequest);
        };
        let known = *topic.name == *raft::METADATA_TOPIC && partition.partition == 0;
        let chunk = if known {
            read(ctx, partition, request.max_bytes)
        } else {
            Err(ErrorCode::UnknownTopicOrPartition)
        };
        if known && partition.position == 0 {
            let end = Offset(partition.snapshot_id.end_offset);
            ctx.quorum.on_read_request(BrokerId(request.replica_id), end, ctx.now.monotonic);
        }
        if chunk.is_ok() {
            let (id, directory_id) = (BrokerId(request.replica_id), partition.replica_directory_id);
            ctx.quorum.observe_snapshot_fetch(ReplicaKey { id, directory_id }, ctx.now);
        }
        Reply::Now(build_response(ctx, topic, partition, chunk))
    }
}

fn read(
    ctx: &Context<'_>,
    partition: &request::PartitionSnapshot,
    bytes_max: i32,
) -> Result<SnapshotPiece, ErrorCode> {
    let id = SnapshotKey {
        end: Offset(partition.snapshot_id.end_offset),
        epoch: LeaderEpoch(partition.snapshot_id.epoch),
    };
    let epoch = LeaderEpoch(partition.current_leader_epoch);
    let limit = ctx.cache.config().get(keys::CONTROLLER_QUORUM_FETCH_SNAPSHOT_MAX_BYTES);
    let bytes_max = u32::try_from(bytes_max.min(limit)).unwrap_or(0);
    ctx.quorum.read_snapshot(epoch, id, (partition.position, bytes_max))
}

/// Builds the response, with any error in the partition's entry. Kafka 4.4.0 fails to encode errors there.
fn build_response(
    ctx: &Context<'_>,
    topic: &request::TopicSnapshot,
    requested: &request::PartitionSnapshot,
    chunk: Result<SnapshotPiece, ErrorCode>,
) -> FetchSnapshotResponse {
    let leader = raft::leader(ctx);
    let mut partition = PartitionSnapshot {
        index: requested.partition,
        snapshot_id: SnapshotId {
            end_offset: requested.snapshot_id.end_offset,
            epoch: requested.snapshot_id.epoch,
            ..SnapshotId::default()
        },
        current_leader: LeaderIdAndEpoch {
            leader_id: leader.id.0,
            leader_epoch: leader.epoch.0,
            ..LeaderIdAndEpoch::default()
        },
        position: requested.position,
        ..PartitionSnapshot::default()
    };
    match chunk {
        Ok(chunk) => {
            partition.size = i64::try_from(chunk.size).unwrap_or(i64::MAX);
            partition.unaligned_records = Records::Bytes(chunk.bytes);
        }
        Err(error) => partition.error_code = error.code(),
    }
    let topic = TopicSnapshot {
        name: topic.name.clone(),
        partitions: vec![partition],
        ..TopicSnapshot::default()
    };
    let node = |endpoint: ottla_raft::Endpoint| NodeEndpoint {
        node_id: leader.id.0,
        host: endpoint.host.into(),
        port: endpoint.port,
        ..NodeEndpoint::default()
    };
    let nodes = if ctx.version() >= 1 { leader.endpoint.map(node) } else { None };
    FetchSnapshotResponse {
        topics: vec![topic],
        node_endpoints: nodes.into_iter().collect(),
        ..FetchSnapshotResponse::default()
    }
}
