//! Waits for the results of coordinator commands.

use std::sync::Arc;

use ottla_protocol::ids::Monotonic;
use ottla_runtime::wait::Promise;

use super::{Reply, Wait, wait_until};
use crate::request::context::Context;

/// Waits for all promises, then passes their results to `finish` in the same order.
pub(super) fn gather<A: Send + 'static, R: Send + 'static>(
    ctx: &Context<'_>,
    promises: Vec<Arc<Promise<A>>>,
    finish: impl FnOnce(Vec<A>) -> R + Send + 'static,
) -> Reply<R> {
    gather_with(ctx, promises, |_, results| finish(results))
}

/// Like [`gather`], but `finish` also gets the context, for example to check ACLs.
pub(super) fn gather_with<A: Send + 'static, R: Send + 'static>(
    ctx: &Context<'_>,
    promises: Vec<Arc<Promise<A>>>,
    finish: impl FnOnce(&Context<'_>, Vec<A>) -> R + Send + 'static,
) -> Reply<R> {
    let mut slots: Vec<_> = promises.into_iter().map(|promise| (promise, None)).collect();
    let mut finish = Some(finish);
    // Wait without a deadline: the coordinator completes every command, and applies its own timeouts.
    let wait = wait_until(Monotonic::NEVER, move |ctx, _expired| {
        for (promise, result) in &mut slots {
            if result.is_none() {
                *result = promise.take(ctx.waiter);
            }
        }
        if slots.iter().any(|(_, result)| result.is_none()) {
            return None;
        }
        let results = slots.drain(..).filter_map(|(_, result)| result).collect();
        finish.take().map(|finish| finish(ctx, results))
    });
    Reply::now_or_wait(ctx, wait, false)
}

/// Like [`gather_with`], but `next` returns a reply that may wait again.
pub(super) fn gather_then<A: Send + 'static, R: Send + 'static>(
    ctx: &Context<'_>,
    promises: Vec<Arc<Promise<A>>>,
    next: impl FnOnce(&Context<'_>, Vec<A>) -> Reply<R> + Send + 'static,
) -> Reply<R> {
    match gather_with(ctx, promises, next) {
        Reply::Now(reply) => reply,
        Reply::Wait(first) => Reply::wait(Chain::First(first)),
        Reply::Silent => Reply::Silent,
        Reply::Close(reason) => Reply::Close(reason),
    }
}

/// Waits for a reply, and then for whatever that reply waits for.
pub(super) enum Chain<R> {
    First(Box<dyn Wait<Reply<R>>>),
    Second(Box<dyn Wait<R>>),
}

#[deny(clippy::missing_trait_methods)]
impl<R: Send> Wait<R> for Chain<R> {
    fn poll(&mut self, ctx: &Context<'_>, expired: bool) -> Option<R> {
        if let Self::First(first) = self {
            match first.poll(ctx, expired)? {
                Reply::Now(response) => return Some(response),
                Reply::Wait(second) => *self = Self::Second(second),
                // Not reached: no chained handler returns these replies.
                Reply::Silent | Reply::Close(_) => return None,
            }
        }
        match self {
            Self::First(_) => None,
            Self::Second(second) => second.poll(ctx, expired),
        }
    }

    fn deadline(&self) -> Monotonic {
        match self {
            Self::First(first) => first.deadline(),
            Self::Second(second) => second.deadline(),
        }
    }

    fn is_registered(&self) -> bool {
        match self {
            Self::First(first) => first.is_registered(),
            Self::Second(second) => second.is_registered(),
        }
    }

    fn holds_others(&self) -> bool {
        match self {
            Self::First(first) => first.holds_others(),
            Self::Second(second) => second.holds_others(),
        }
    }

    fn reply(&self, response: R) -> Reply<R> {
        match self {
            Self::First(_) => Reply::Now(response),
            Self::Second(second) => second.reply(response),
        }
    }
}
