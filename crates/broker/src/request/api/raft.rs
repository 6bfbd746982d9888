//! What the APIs of the metadata quorum share.

use std::sync::Arc;

use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::Monotonic;
use ottla_raft::Refusal;
use ottla_runtime::wait::Promise;

use super::{Reply, Wait, forward};
use crate::quorum::QuorumLeader;
use crate::request::context::Context;

/// The one topic that has a quorum.
pub(super) const METADATA_TOPIC: &str = "__cluster_metadata";

/// Whether a request means this cluster; one that names none is taken.
pub(super) fn is_this_cluster(ctx: &Context<'_>, cluster_id: Option<&ByteString>) -> bool {
    cluster_id.is_none_or(|id| **id == *ctx.cache.cluster_id())
}

/// The leader, as nodes on the listener of the request reach it.
pub(super) fn leader(ctx: &Context<'_>) -> QuorumLeader {
    ctx.quorum.leader(&ctx.connection.listener.name)
}

/// The code of what the quorum thinks of a leader's message.
pub(super) fn checked(checked: Option<Result<(), Refusal>>) -> ErrorCode {
    let checked = checked.map(|checked| checked.err().map_or(ErrorCode::None, ErrorCode::from));
    checked.unwrap_or(ErrorCode::RequestTimedOut)
}

/// Waits for what the quorum says, and makes the response of it; `None`: it said nothing in time.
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
        let said = self.promise.take(ctx.waiter);
        (said.is_some() || expired).then(|| (self.finish)(ctx, said))
    }

    fn deadline(&self) -> Monotonic {
        self.deadline
    }
}
