//! Admission control for expensive requests.
//!
//! They run a few at a time, in the order of their arrival, and off the network threads. None starts while large
//! responses that clients have not read fill their memory budget. Cheap requests never come here.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::ids::Monotonic;
use parking_lot::Mutex;

use crate::memory::MemoryPlan;
use crate::request::api::{ErasedReply, ErasedWait};
use crate::request::connection::{Part, Response};
use crate::request::context::Context;
use crate::wait::Waiter;

/// A smaller response is not charged to the budget.
const CHARGED_BYTES_MIN: usize = 256 << 10;

/// The queue of expensive requests. It holds at most one per connection.
pub(crate) struct Admission {
    plan: MemoryPlan,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    next_ticket: u64,
    queue: BTreeMap<u64, Arc<Waiter>>,
    running: usize,
    response_bytes: usize,
}

impl Admission {
    pub(crate) fn new(plan: MemoryPlan) -> Arc<Self> {
        Arc::new(Self { plan, state: Mutex::default() })
    }

    /// Parks a request until it is admitted, and then calls `handle`.
    pub(crate) fn defer(
        self: &Arc<Self>,
        handle: impl FnOnce(&Context<'_>) -> ErasedReply + Send + 'static,
    ) -> ErasedReply {
        let (admission, stage) = (Arc::clone(self), Stage::Deferred(Box::new(handle)));
        ErasedReply::Wait(Box::new(Expensive { admission, ticket: None, stage }))
    }

    fn has_room(&self, state: &State) -> bool {
        state.running < self.plan.expensive_requests()
            && state.response_bytes < self.plan.response_bytes()
    }

    /// Changes the state, and wakes the first request in the queue if it can start.
    fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let result = change(&mut state);
        let first = state.queue.values().next().filter(|_| self.has_room(&state)).cloned();
        drop(state);
        if let Some(first) = first {
            first.fire();
        }
        result
    }

    /// Admits a request, or queues it under `ticket`.
    fn enter(&self, ticket: &mut Option<u64>, waiter: &Arc<Waiter>) -> Option<Running<'_>> {
        let is_admitted = self.update(|state| {
            let number = ticket.take().unwrap_or(state.next_ticket);
            state.next_ticket += 1;
            let is_first = state.queue.keys().next().is_none_or(|first| *first >= number);
            if is_first && self.has_room(state) {
                state.queue.remove(&number);
                state.running += 1;
            } else {
                state.queue.insert(number, Arc::clone(waiter));
                *ticket = Some(number);
            }
            ticket.is_none()
        });
        is_admitted.then(|| Running(self))
    }

    /// Charges a large response to the budget until its last byte is sent or dropped.
    fn charge(self: &Arc<Self>, response: &mut Response) {
        let len = response.memory_bytes();
        let last = response.parts.iter_mut().rev().find_map(|part| match part {
            Part::Bytes(bytes) => Some(bytes),
            Part::Slice(_) => None,
        });
        if let Some(last) = last.filter(|_| len >= CHARGED_BYTES_MIN) {
            self.update(|state| state.response_bytes += len);
            let (bytes, admission) = (std::mem::take(last), Arc::clone(self));
            *last = Bytes::from_owner(Charged { bytes, len, admission });
        }
    }
}

/// An admitted request, while its handler runs.
struct Running<'a>(&'a Admission);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.update(|state| state.running -= 1);
    }
}

/// The last part of a response of `len` bytes.
struct Charged {
    bytes: Bytes,
    len: usize,
    admission: Arc<Admission>,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Charged {
    fn drop(&mut self) {
        self.admission.update(|state| state.response_bytes -= self.len);
    }
}

type Handle = Box<dyn FnOnce(&Context<'_>) -> ErasedReply + Send>;

enum Stage {
    Deferred(Handle),
    /// The handler has run and waits. Each poll is admitted anew, so that waiting blocks nobody.
    Waiting(Box<dyn ErasedWait>),
    Done,
}

impl Stage {
    fn advance(&mut self, ctx: &Context<'_>, expired: bool) -> Result<Option<Response>, String> {
        let mut wait = match std::mem::replace(self, Self::Done) {
            Self::Deferred(handle) => match handle(ctx) {
                ErasedReply::Ready(response) => return Ok(Some(response)),
                ErasedReply::Silent => return Ok(Some(Response::default())),
                ErasedReply::Close(reason) => return Err(reason),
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

struct Expensive {
    admission: Arc<Admission>,
    /// The request's place in the queue, while it is there.
    ticket: Option<u64>,
    stage: Stage,
}

impl ErasedWait for Expensive {
    fn poll(&mut self, ctx: &Context<'_>, expired: bool) -> Result<Option<Response>, String> {
        let Some(_running) = self.admission.enter(&mut self.ticket, ctx.waiter) else {
            return Ok(None);
        };
        let mut polled = Ok(None);
        ctx.broker.env().run_blocking(&mut || polled = self.stage.advance(ctx, expired));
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

    fn holds_others(&self) -> bool {
        true
    }
}

impl Drop for Expensive {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket {
            self.admission.update(|state| state.queue.remove(&ticket));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wait::Wake;

    struct NoWake;

    impl Wake for NoWake {
        fn wake(&self) {}
    }

    fn waiter() -> Arc<Waiter> {
        Waiter::new(Arc::new(NoWake))
    }

    #[test]
    fn requests_are_admitted_one_at_a_time_in_order() {
        let admission = Admission::new(MemoryPlan::new(512 << 20));
        let (mut second, mut third) = ((None, waiter()), (None, waiter()));
        let running = admission.enter(&mut None, &waiter()).unwrap();
        assert!(admission.enter(&mut second.0, &second.1).is_none());
        assert!(admission.enter(&mut third.0, &third.1).is_none());
        drop(running);
        assert_eq!((second.1.has_fired(), third.1.has_fired()), (true, false));
        assert!(admission.enter(&mut third.0, &third.1).is_none(), "it must not overtake");
        drop(admission.enter(&mut second.0, &second.1).unwrap());
        assert!(third.1.has_fired());
    }

    #[test]
    fn unread_responses_hold_back_the_next_request() {
        let admission = Admission::new(MemoryPlan::new(64 << 20));
        let mut response = Response { parts: vec![Part::Bytes(vec![0; 4 << 20].into())] };
        admission.charge(&mut response);
        let (mut ticket, waiter) = (None, waiter());
        assert!(admission.enter(&mut ticket, &waiter).is_none());
        drop(response);
        assert!(waiter.has_fired() && admission.enter(&mut ticket, &waiter).is_some());
    }
}
