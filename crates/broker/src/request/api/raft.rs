//! Helpers of the metadata quorum's APIs.

use std::sync::Arc;

use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::Monotonic;
use ottla_raft::Refusal;
use ottla_runtime::wait::Promise;

use super::{Reply, Wait, forward};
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

/// Converts the quorum's result for a leader's request to an error code; `None` is a timeout.
pub(super) fn checked(checked: Option<Result<(), Refusal>>) -> ErrorCode {
    let checked = checked.map(|checked| checked.err().map_or(ErrorCode::None, ErrorCode::from));
    checked.unwrap_or(ErrorCode::RequestTimedOut)
}

/// Waits for the quorum's result and passes it to `finish`, or `None` after a timeout.
pub(super) fn when_decided<T, R, F>(
    ctx: &Context<'_>,
    promise: Arc<Promise<T>>,
    finish: F,
) -> Reply<R>
where
    T: Send + 'static,
    R: Send + 'static,
    F: Fn(&Context<'_>, Option<T>) -> R + Send + 'static,
{
    let mut wait = Decision { promise, deadline: ctx.deadline(forward::TIMEOUT_MS), finish };
    match wait.poll(ctx, false) {
        Some(response) => Reply::Now(response),
        None => Reply::wait(wait),
    }
}

struct Decision<T, F> {
    promise: Arc<Promise<T>>,
    deadline: Monotonic,
    finish: F,
}

impl<T, R, F> Wait<R> for Decision<T, F>
where
    T: Send,
    F: Fn(&Context<'_>, Option<T>) -> R + Send,
{
    fn poll(&mut self, ctx: &Context<'_>, expired: bool) -> Option<R> {
        let result = self.promise.take(ctx.waiter);
        (result.is_some() || expired).then(|| (self.finish)(ctx, result))
    }

    fn deadline(&self) -> Monotonic {
        self.deadline
    }
}
