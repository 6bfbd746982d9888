//! Helpers of the group APIs: submit commands to coordinator shards and wait for the responses.

use std::sync::Arc;

use bytestring::ByteString;
use ottla_coordinator::{GroupOperation, GroupResponse};
use ottla_protocol::ErrorCode;
use ottla_replication::partition::Partition;
use ottla_runtime::wait::Promise;
use ottla_security::Resource;
use ottla_storage::VerificationGuard;

use super::{Operation, Reply};
use crate::coordinator::group::OFFSETS_TOPIC;
use crate::coordinator::runtime::Submission;
use crate::request::context::Context;
use crate::request::slow_disks;

/// Returns the group's coordinator shard: the `__consumer_offsets` partition that owns the group.
///
/// # Errors
/// NOT_COORDINATOR if the topic does not exist; the client then sends FindCoordinator, which
/// creates it.
pub(super) fn shard_of(ctx: &Context<'_>, group_id: &str) -> Result<i32, ErrorCode> {
    ctx.coordinators.shard_of(&ctx.image, OFFSETS_TOPIC, group_id).ok_or(ErrorCode::NotCoordinator)
}

/// Submits a command to the group's shard.
pub(super) fn submit(
    ctx: &Context<'_>,
    group_id: &str,
    command: GroupOperation,
) -> Arc<Promise<GroupResponse>> {
    submit_guarded(ctx, group_id, command, None)
}

/// Like [`submit`], for a command that writes records in a client's transaction.
pub(super) fn submit_guarded(
    ctx: &Context<'_>,
    group_id: &str,
    command: GroupOperation,
    guard: Option<VerificationGuard>,
) -> Arc<Promise<GroupResponse>> {
    match shard_of(ctx, group_id) {
        Ok(index) => {
            let submission = Submission { command, context: ctx.command_context(), guard };
            ctx.coordinators.groups().submit(ctx.coordinators, index, submission)
        }
        Err(error) => Promise::completed(command.refuse(error)),
    }
}

/// Returns the local partitions of `__consumer_offsets` that store these groups.
pub(super) fn shard_partitions<'a>(
    ctx: &Context<'_>,
    group_ids: impl Iterator<Item = &'a ByteString>,
) -> Vec<Arc<Partition>> {
    let indexes = group_ids.filter_map(|group_id| shard_of(ctx, group_id).ok());
    slow_disks::replicas_of(ctx, OFFSETS_TOPIC, indexes)
}

/// Checks Read on the group, submits a member's command and waits. `extract` unwraps the response;
/// it returns `None` only if the coordinator responded with the wrong variant.
pub(super) fn call<R: Default + Send + 'static>(
    ctx: &Context<'_>,
    group_id: &str,
    command: GroupOperation,
    extract: fn(GroupResponse) -> Option<R>,
) -> Reply<R> {
    let promise = match ctx.check(Operation::Read, Resource::Group(group_id)) {
        Ok(()) => submit(ctx, group_id, command),
        Err(error) => Promise::completed(command.refuse(error)),
    };
    gather(ctx, vec![promise], move |responses| {
        responses.into_iter().next().and_then(extract).unwrap_or_default()
    })
}

/// Waits for all responses, adapts them to the request's version and passes them to `finish` in
/// order.
pub(super) fn gather<R: Send + 'static>(
    ctx: &Context<'_>,
    promises: Vec<Arc<Promise<GroupResponse>>>,
    finish: impl FnOnce(Vec<GroupResponse>) -> R + Send + 'static,
) -> Reply<R> {
    gather_with(ctx, promises, |_, responses| finish(responses))
}

/// Like [`gather`], but `finish` also gets the context, for example to check ACLs.
pub(super) fn gather_with<R: Send + 'static>(
    ctx: &Context<'_>,
    promises: Vec<Arc<Promise<GroupResponse>>>,
    finish: impl FnOnce(&Context<'_>, Vec<GroupResponse>) -> R + Send + 'static,
) -> Reply<R> {
    let version = ctx.version();
    super::gather::gather_with(ctx, promises, move |ctx, responses| {
        finish(ctx, responses.into_iter().map(|response| response.for_version(version)).collect())
    })
}
