//! Helpers of the metadata quorum's APIs.

use std::sync::Arc;

use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_raft::Rejection;
use ottla_runtime::wait::Promise;

use super::{Reply, controller, wait_until};
use crate::quorum::QuorumLeader;
use crate::request::context::Context;

/// The name of the metadata log's topic.
pub(super) const METADATA_TOPIC: &str = "__cluster_metadata";

/// Whether a request's cluster id is absent or matches this cluster.
pub(super) fn is_this_cluster(ctx: &Context<'_>, cluster_id: Option<&ByteString>) -> bool {
    cluster_id.is_none_or(|id| **id == *ctx.cache.cluster_id())
}

/// The quorum leader, with its endpoint on the request's listener.
pub(super) fn leader(ctx: &Context<'_>) -> QuorumLeader {
    ctx.quorum.leader(&ctx.connection.listener.name)
}

/// Converts the result of BeginQuorumEpoch or EndQuorumEpoch to an error code; `None` means a timeout.
pub(super) fn checked(checked: Option<Result<(), Rejection>>) -> ErrorCode {
    let checked = checked.map(|checked| checked.err().map_or(ErrorCode::None, ErrorCode::from));
    checked.unwrap_or(ErrorCode::RequestTimedOut)
}

/// Waits for the quorum's result and passes it to `finish`, or `None` after a timeout.
pub(super) fn when_decided<T: Send + 'static, R: 'static>(
    ctx: &Context<'_>,
    promise: Arc<Promise<T>>,
    finish: impl Fn(&Context<'_>, Option<T>) -> R + Send + 'static,
) -> Reply<R> {
    let wait = wait_until(ctx.deadline(controller::TIMEOUT_MS), move |ctx, expired| {
        let result = promise.take(ctx.waiter);
        (result.is_some() || expired).then(|| finish(ctx, result))
    });
    Reply::now_or_wait(ctx, wait, false)
}
