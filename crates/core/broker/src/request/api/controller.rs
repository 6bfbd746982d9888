//! Submits a handler's metadata change to the controller and waits for its commit.
//!
//! The controller is usually on this node: `request/forward.rs` sends a client's request to a remote one before
//! any handler runs.

use ottla_metadata::{ControllerCommand, ControllerResponse};
use ottla_protocol::ErrorCode;

use super::{Reply, wait_until};
use crate::request::context::Context;

/// The commit timeout for requests without a timeout field.
pub(super) const TIMEOUT_MS: i32 = 30_000;

/// Submits a request to the controller and waits up to `timeout_ms` for the response. `on_error` builds the
/// response for NOT_CONTROLLER, KAFKA_STORAGE_ERROR or REQUEST_TIMED_OUT; after a timeout the change may
/// still be committed.
pub(super) fn submit<R>(
    ctx: &Context<'_>,
    command: impl Into<ControllerCommand>,
    timeout_ms: i32,
    on_error: impl FnOnce(ErrorCode) -> R + Send + 'static,
) -> Reply<R>
where
    R: TryFrom<ControllerResponse> + Send + 'static,
{
    submit_then(ctx, command, timeout_ms, |result| result.unwrap_or_else(on_error))
}

/// Like [`submit`], but `finish` post-processes the controller's response or error.
pub(super) fn submit_then<Q, R>(
    ctx: &Context<'_>,
    command: impl Into<ControllerCommand>,
    timeout_ms: i32,
    finish: impl FnOnce(Result<Q, ErrorCode>) -> R + Send + 'static,
) -> Reply<R>
where
    Q: TryFrom<ControllerResponse> + Send + 'static,
    R: Send + 'static,
{
    let promise = ctx.command(command.into());
    let mut finish = Some(finish);
    let wait = wait_until(ctx.deadline(timeout_ms), move |ctx, expired| {
        let result = match promise.take(ctx.waiter) {
            Some(Ok(response)) => Q::try_from(response).map_err(|_| ErrorCode::UnknownServerError),
            Some(Err(error)) => Err(error),
            None if expired => Err(ErrorCode::RequestTimedOut),
            None => return None,
        };
        ctx.is_not_controller.set(matches!(result, Err(ErrorCode::NotController)));
        finish.take().map(|finish| finish(result))
    });
    Reply::now_or_wait(ctx, wait, false)
}
