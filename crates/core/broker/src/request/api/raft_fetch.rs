//! Fetch on a controller listener (KIP-595, 630): replicates the metadata log to another node.

use ottla_config::keys;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset};
use ottla_protocol::messages::fetch_request::FetchPartition;
use ottla_protocol::messages::fetch_response::{
    EpochEndOffset, FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint, PartitionData,
    SnapshotId,
};
use ottla_protocol::messages::{FetchRequest, FetchResponse};
use ottla_protocol::{ErrorCode, Records, Uuid};
use ottla_raft::{FetchValidation, ReplicaKey};

use super::{Reply, error_response, raft, wait_until};
use crate::quorum::{LogFetch, LogFound, LogRead};
use crate::request::context::Context;

/// The first version with topic ids; a Fetch identifies the metadata log only by id.
const BY_ID: i16 = 13;
/// The first version with leader endpoints in the response.
const ENDPOINTS: i16 = 16;
const METADATA_TOPIC_ID: Uuid = Uuid::ONE;

/// Handles a fetch of the metadata log. If there is nothing new, it waits for up to `max_wait_ms`.
pub(super) fn handle(ctx: &Context<'_>, request: &FetchRequest) -> Reply<FetchResponse> {
    ctx.exempt();
    let reject = |error| Reply::Now(error_response(error));
    if !raft::is_this_cluster(ctx, request.cluster_id.as_ref()) {
        return reject(ErrorCode::InconsistentClusterId);
    }
    let Some(partition) = metadata_partition(ctx, request) else {
        return reject(ErrorCode::InvalidRequest);
    };
    let replica_id =
        if ctx.version() >= 15 { request.replica_state.replica_id } else { request.replica_id };
    let is_invalid = partition.fetch_offset < 0
        || partition.last_fetched_epoch < 0
        || partition.current_leader_epoch < 0
        || request.max_wait_ms < 0
        || replica_id == ctx.cache.node_id().0;
    if is_invalid {
        return Reply::Now(build_response(ctx, LogRead::refused(ErrorCode::InvalidRequest)));
    }
    let bytes_max =
        request.max_bytes.min(ctx.cache.config().get(keys::CONTROLLER_QUORUM_FETCH_MAX_BYTES));
    let fetch = LogFetch {
        replica: ReplicaKey {
            id: BrokerId(replica_id),
            directory_id: partition.replica_directory_id,
        },
        leader_epoch: LeaderEpoch(partition.current_leader_epoch),
        offset: Offset(partition.fetch_offset),
        last_epoch: LeaderEpoch(partition.last_fetched_epoch),
        bytes_max: u32::try_from(bytes_max).unwrap_or(0),
    };
    if let Some(diverging) = ctx.quorum.check_history(request, &fetch) {
        return Reply::Now(build_response(ctx, diverging));
    }
    // A high watermark above the one that the follower knows also completes the fetch (KIP-1166).
    let known_high_watermark = partition.high_watermark;
    let is_ready = move |read: &LogRead| {
        let is_empty = matches!(read.found, Ok(LogFound::Records(None)));
        !is_empty || known_high_watermark < read.high_watermark.0
    };
    let read = ctx.quorum.handle_fetch(&fetch, ctx.now, None);
    if is_ready(&read) || request.max_wait_ms == 0 {
        return Reply::Now(build_response(ctx, read));
    }
    Reply::wait(wait_until(ctx.deadline(request.max_wait_ms), move |ctx, expired| {
        let read = ctx.quorum.handle_fetch(&fetch, ctx.now, Some(ctx.waiter));
        (expired || is_ready(&read)).then(|| build_response(ctx, read))
    }))
}

/// The request's partition, if it names the metadata log and nothing else.
fn metadata_partition<'a>(
    ctx: &Context<'_>,
    request: &'a FetchRequest,
) -> Option<&'a FetchPartition> {
    let [topic] = request.topics.as_slice() else { return None };
    let [partition] = topic.partitions.as_slice() else { return None };
    let named = ctx.version() >= BY_ID && topic.topic_id == METADATA_TOPIC_ID;
    (named && partition.partition == 0).then_some(partition)
}

fn build_response(ctx: &Context<'_>, read: LogRead) -> FetchResponse {
    let leader = raft::leader(ctx);
    let mut data = PartitionData {
        partition_index: 0,
        high_watermark: read.high_watermark.0,
        log_start_offset: read.log_start.0,
        current_leader: LeaderIdAndEpoch {
            leader_id: leader.id.0,
            leader_epoch: leader.epoch.0,
            ..LeaderIdAndEpoch::default()
        },
        records: Some(Records::default()),
        aborted_transactions: Some(Vec::new()),
        ..PartitionData::default()
    };
    match read.found {
        Ok(LogFound::Records(None)) => {}
        Ok(LogFound::Records(Some(slice))) => data.records = Some(ctx.attach(slice)),
        Ok(LogFound::Elsewhere(position)) => set_position(&mut data, position),
        Err(error) => {
            data.error_code = error.code();
            data.high_watermark = Offset::NONE.0;
        }
    }
    let topic = FetchableTopicResponse {
        topic_id: METADATA_TOPIC_ID,
        partitions: vec![data],
        ..FetchableTopicResponse::default()
    };
    let node = |endpoint: ottla_raft::Endpoint| NodeEndpoint {
        node_id: leader.id.0,
        host: endpoint.host.into(),
        port: i32::from(endpoint.port),
        ..NodeEndpoint::default()
    };
    let nodes = if ctx.version() >= ENDPOINTS { leader.endpoint.map(node) } else { None };
    FetchResponse {
        responses: vec![topic],
        node_endpoints: nodes.into_iter().collect(),
        ..FetchResponse::default()
    }
}

fn set_position(data: &mut PartitionData, position: FetchValidation) {
    match position {
        FetchValidation::Here => {}
        FetchValidation::Diverging(epoch, end) => {
            data.diverging_epoch =
                EpochEndOffset { epoch: epoch.0, end_offset: end.0, ..EpochEndOffset::default() };
        }
        FetchValidation::Snapshot(snapshot) => {
            data.snapshot_id = SnapshotId {
                end_offset: snapshot.end.0,
                epoch: snapshot.epoch.0,
                ..SnapshotId::default()
            };
        }
    }
}
