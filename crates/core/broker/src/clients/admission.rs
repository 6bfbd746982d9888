//! Admission control for expensive requests.
//!
//! Expensive requests run a few at a time, in arrival order, and off the network threads. None starts while
//! large unsent responses fill the response memory budget. Cheap requests bypass admission.
//!
//! A request may hold its slot when a disk pauses under it. Each paused log directory therefore adds a set of slots until the
//! pause ends. The requests that arrive during the pause wait for that directory without a slot.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use ottla_locks::Mutex;
use ottla_runtime::MemoryPlan;
use ottla_runtime::wait::Waiter;

/// The queue of expensive requests. It holds at most one per connection.
pub(crate) struct Admission {
    running_max: usize,
    response_bytes_max: usize,
    is_for_directory: bool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    next_ticket: u64,
    queue: BTreeMap<u64, Arc<Waiter>>,
    running: usize,
    response_bytes: usize,
    paused_directories: usize,
}

impl Admission {
    pub(crate) fn new(plan: MemoryPlan) -> Arc<Self> {
        Self::with_limits(plan.expensive_requests(), plan.response_bytes())
    }

    /// Creates a queue for requests that compress or decompress batches. Their responses are small.
    pub(crate) fn for_codecs(plan: MemoryPlan) -> Arc<Self> {
        Self::with_limits(plan.recompressions(), usize::MAX)
    }

    fn with_limits(running_max: usize, response_bytes_max: usize) -> Arc<Self> {
        let state = Mutex::default();
        Arc::new(Self { running_max, response_bytes_max, is_for_directory: false, state })
    }

    /// Whether this is the queue of a slow log directory.
    pub(crate) const fn is_for_directory(&self) -> bool {
        self.is_for_directory
    }

    /// Whether a request waits, or the queue has the slots of a paused directory.
    pub(super) fn depends_on_pauses(&self) -> bool {
        let state = self.state.lock();
        !state.queue.is_empty() || state.paused_directories > 0
    }

    pub(super) fn set_paused_directories(&self, count: usize) {
        self.update(|state| state.paused_directories = count);
    }

    fn has_capacity(&self, state: &State) -> bool {
        let running_max = self.running_max * (1 + state.paused_directories);
        state.running < running_max && state.response_bytes < self.response_bytes_max
    }

    /// Changes the state, and wakes the first request in the queue if it can start.
    fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let result = change(&mut state);
        let first =
            if self.has_capacity(&state) { state.queue.values().next().cloned() } else { None };
        drop(state);
        if let Some(first) = first {
            first.fire();
        }
        result
    }

    /// Admits a request, or queues it and returns `None`. `ticket` stores its queue position between calls.
    pub(crate) fn enter(
        &self,
        ticket: &mut Option<u64>,
        waiter: &Arc<Waiter>,
    ) -> Option<Running<'_>> {
        let is_admitted = self.update(|state| {
            let number = ticket.take().unwrap_or(state.next_ticket);
            state.next_ticket += 1;
            let is_first = state.queue.keys().next().is_none_or(|first| *first >= number);
            if is_first && self.has_capacity(state) {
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

    /// Removes a request from the queue.
    pub(crate) fn cancel(&self, ticket: u64) {
        self.update(|state| state.queue.remove(&ticket));
    }

    /// Returns the part of the response budget that is not charged.
    pub(crate) fn free_response_bytes(&self) -> usize {
        self.response_bytes_max.saturating_sub(self.state.lock().response_bytes)
    }

    /// Charges `len` bytes to the response budget until the returned bytes are dropped.
    pub(crate) fn charge_bytes(self: &Arc<Self>, bytes: Bytes, len: usize) -> Bytes {
        self.update(|state| state.response_bytes += len);
        Bytes::from_owner(Charged { bytes, len, admission: Arc::clone(self) })
    }
}

/// The queues of the Produce requests whose batches the broker compresses. Short ones never wait behind long ones.
pub(crate) struct RecompressionQueues {
    short: Arc<Admission>,
    long: Arc<Admission>,
}

impl RecompressionQueues {
    /// A megabyte of gzip at its default level is still short.
    const SHORT_NANOS_MAX: u64 = 30_000_000;

    pub(crate) fn new(plan: MemoryPlan) -> Self {
        Self { short: Admission::for_codecs(plan), long: Admission::for_codecs(plan) }
    }

    pub(super) fn all(&self) -> [&Admission; 2] {
        [&self.short, &self.long]
    }

    /// Returns the queue for a request with this estimated duration.
    pub(crate) fn select(&self, nanos: u64) -> Arc<Admission> {
        Arc::clone(if nanos <= Self::SHORT_NANOS_MAX { &self.short } else { &self.long })
    }
}

/// The queues of the costly SASL steps. Each listener has two, so that an established connection that re-authenticates does
/// not wait behind new ones.
#[derive(Default)]
pub(crate) struct AuthenticationQueues(Mutex<BTreeMap<(String, bool), Arc<Admission>>>);

impl AuthenticationQueues {
    /// Two signature checks at a time authenticate thousands of clients per second.
    const RUNNING_MAX: usize = 2;

    pub(crate) fn select(&self, listener: &str, has_session: bool) -> Arc<Admission> {
        let new = || Admission::with_limits(Self::RUNNING_MAX, usize::MAX);
        Arc::clone(self.0.lock().entry((listener.to_owned(), has_session)).or_insert_with(new))
    }
}

/// The queues of the requests that write to log directories that are slow.
#[derive(Default)]
pub(crate) struct DirectoryQueues(Mutex<BTreeMap<PathBuf, Arc<Admission>>>);

impl DirectoryQueues {
    /// The threads that one directory may block. The others' requests start when one of these returns.
    const RUNNING_MAX: usize = 2;

    pub(crate) fn select(&self, directory: &Path) -> Arc<Admission> {
        let new = || {
            Arc::new(Admission {
                running_max: Self::RUNNING_MAX,
                response_bytes_max: usize::MAX,
                is_for_directory: true,
                state: Mutex::default(),
            })
        };
        Arc::clone(self.0.lock().entry(directory.to_owned()).or_insert_with(new))
    }
}

/// Counts an admitted request as running until it is dropped.
pub(crate) struct Running<'a>(&'a Admission);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.update(|state| state.running -= 1);
    }
}

/// The last chunk of a response. Dropping it returns `len`, the size of the whole response, to the budget.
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

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_short_recompression_does_not_wait_for_long_ones() {
        let queues = RecompressionQueues::new(MemoryPlan::new(512 << 20));
        let long = queues.select(500_000_000);
        let running: Vec<_> =
            (0..3).filter_map(|_| long.enter(&mut None, &Waiter::polled())).collect();
        assert_eq!(running.len(), 2);
        assert!(queues.select(2_000_000).enter(&mut None, &Waiter::polled()).is_some());
    }

    #[test]
    fn requests_are_admitted_one_at_a_time_in_order() {
        let admission = Admission::new(MemoryPlan::new(512 << 20));
        let (mut second, mut third) = ((None, Waiter::polled()), (None, Waiter::polled()));
        let running = admission.enter(&mut None, &Waiter::polled()).unwrap();
        assert!(admission.enter(&mut second.0, &second.1).is_none());
        assert!(admission.enter(&mut third.0, &third.1).is_none());
        drop(running);
        assert_eq!((second.1.has_fired(), third.1.has_fired()), (true, false));
        assert!(admission.enter(&mut third.0, &third.1).is_none(), "it must not overtake");
        drop(admission.enter(&mut second.0, &second.1).unwrap());
        assert!(third.1.has_fired());
    }
}
