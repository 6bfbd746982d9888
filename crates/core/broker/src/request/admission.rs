//! Parks an expensive request until it gets a slot from the [`Admission`] queue.

use std::sync::Arc;

use ottla_protocol::ids::Monotonic;
use ottla_replication::partition::PAUSE_PATIENCE;
use ottla_runtime::wait::Waiter;

use crate::Env;
use crate::clients::admission::Admission;
use crate::request::api::{ErasedReply, ErasedWait};
use crate::request::connection::{Part, Response};
use crate::request::context::Context;

/// Responses below this size are not charged to the response memory budget.
const CHARGED_BYTES_MIN: usize = 256 << 10;

impl Admission {
    /// Parks a request until it is admitted, and then calls `handle`.
    pub(super) fn defer(
        self: &Arc<Self>,
        handle: impl FnOnce(&Context<'_>) -> ErasedReply + Send + 'static,
    ) -> ErasedReply {
        let admission = Arc::clone(self);
        let stage = Stage::Deferred(Box::new(handle));
        ErasedReply::Wait(Box::new(ExpensiveRequest { admission, ticket: None, stage }))
    }

    /// Charges a large response to the budget until its last byte is sent or dropped.
    fn charge(self: &Arc<Self>, response: &mut Response) {
        let len = response.memory_bytes();
        let last = response.parts.iter_mut().rev().find_map(|part| match part {
            Part::Bytes(bytes) => Some(bytes),
            Part::Slice(_) => None,
        });
        if len >= CHARGED_BYTES_MIN
            && let Some(last) = last
        {
            *last = self.charge_bytes(std::mem::take(last), len);
        }
    }
}

/// A request's place in a queue, for a handler that runs only a part of its work off the network threads.
pub(super) struct AdmissionTicket {
    queue: Arc<Admission>,
    number: Option<u64>,
}

impl AdmissionTicket {
    pub(super) const fn new(queue: Arc<Admission>) -> Self {
        Self { queue, number: None }
    }

    /// Whether the queue is that of a slow log directory.
    pub(super) fn is_for_directory(&self) -> bool {
        self.queue.is_for_directory()
    }

    /// Runs `work` off the network threads if it is this request's turn. Otherwise the request is woken then.
    pub(super) fn run<T>(&mut self, ctx: &Context<'_>, work: impl FnMut() -> T) -> Option<T> {
        let result = self.run_or_wake(ctx.env, ctx.waiter, work);
        if result.is_none() && !self.is_for_directory() {
            schedule_pause_check(ctx);
        }
        result
    }

    /// Like [`Self::run`], for work that has no request context.
    pub(super) fn run_or_wake<T>(
        &mut self,
        env: &dyn Env,
        waiter: &Arc<Waiter>,
        mut work: impl FnMut() -> T,
    ) -> Option<T> {
        let _running = self.queue.enter(&mut self.number, waiter)?;
        let mut result = None;
        env.run_blocking(&mut || result = Some(work()));
        result
    }
}

impl Drop for AdmissionTicket {
    fn drop(&mut self) {
        if let Some(number) = self.number {
            self.queue.cancel(number);
        }
    }
}

/// The holders of a queue's slots may be waiting for a disk, which the next tick finds out.
fn schedule_pause_check(ctx: &Context<'_>) {
    ctx.env.schedule(ctx.now.monotonic.plus(PAUSE_PATIENCE));
}

type DeferredHandler = Box<dyn FnOnce(&Context<'_>) -> ErasedReply + Send>;

/// A request whose handler runs later.
pub(super) enum Stage {
    Deferred(DeferredHandler),
    /// The handler has parked the request. It holds no slot while it waits, and queues again for each poll.
    Waiting(Box<dyn ErasedWait>),
    Done,
}

impl Stage {
    pub(super) fn advance(
        &mut self,
        ctx: &Context<'_>,
        expired: bool,
    ) -> Result<Option<Response>, String> {
        let mut wait = match std::mem::replace(self, Self::Done) {
            Self::Deferred(handle) => match handle(ctx) {
                ErasedReply::Ready(response) => return Ok(Some(response)),
                ErasedReply::Silent => return Ok(Some(Response::default())),
                ErasedReply::Close(reason) => return Err(reason),
                ErasedReply::Wait(wait)
                    if wait.is_registered() && wait.deadline() > ctx.now.monotonic =>
                {
                    *self = Self::Waiting(wait);
                    return Ok(None);
                }
                ErasedReply::Wait(wait) => wait,
            },
            Self::Waiting(wait) => wait,
            Self::Done => return Ok(None),
        };
        let polled = wait.poll(ctx, expired || wait.deadline() <= ctx.now.monotonic);
        if matches!(polled, Ok(None)) {
            *self = Self::Waiting(wait);
        }
        polled
    }
}

struct ExpensiveRequest {
    admission: Arc<Admission>,
    /// The request's position in the admission queue; `None` while it is not queued.
    ticket: Option<u64>,
    stage: Stage,
}

impl ErasedWait for ExpensiveRequest {
    fn poll(&mut self, ctx: &Context<'_>, expired: bool) -> Result<Option<Response>, String> {
        let Some(_running) = self.admission.enter(&mut self.ticket, ctx.waiter) else {
            schedule_pause_check(ctx);
            return Ok(None);
        };
        let mut polled = Ok(None);
        ctx.env.run_blocking(&mut || polled = self.stage.advance(ctx, expired));
        if let Ok(Some(response)) = &mut polled {
            self.admission.charge(response);
        }
        polled
    }

    fn deadline(&self) -> Monotonic {
        match &self.stage {
            Stage::Waiting(wait) if self.ticket.is_none() => wait.deadline(),
            _ => Monotonic::NEVER,
        }
    }

    fn is_registered(&self) -> bool {
        false
    }

    fn holds_others(&self) -> bool {
        true
    }
}

impl Drop for ExpensiveRequest {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket {
            self.admission.cancel(ticket);
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_runtime::MemoryPlan;

    use super::*;

    #[test]
    fn unsent_responses_block_the_next_request() {
        let admission = Admission::new(MemoryPlan::new(64 << 20));
        let mut response = Response { parts: vec![Part::Bytes(vec![0; 4 << 20].into())] };
        admission.charge(&mut response);
        let (mut ticket, waiter) = (None, Waiter::polled());
        assert!(admission.enter(&mut ticket, &waiter).is_none());
        drop(response);
        assert!(waiter.has_fired() && admission.enter(&mut ticket, &waiter).is_some());
    }
}
