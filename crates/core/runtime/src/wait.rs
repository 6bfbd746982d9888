//! Wake-ups for parked requests, in the role of Kafka's purgatory. A request registers a [`Waiter`] with an
//! event source. The source collects its waiters under its lock and wakes them after releasing it. A wake-up
//! carries no data: the request checks its condition again.

use std::sync::Arc;

use smallvec::SmallVec;

use crate::sync::{AtomicBool, Mutex, Ordering};

/// Notifies a connection that a parked request needs polling. The server wakes a task; the simulation queues
/// an event. Must not block.
pub trait Wake: Send + Sync + 'static {
    /// Schedules a call of `Connection::poll`. The caller holds none of the broker's locks.
    fn wake(&self);
}

/// The wake-up handle of a parked request. It fires at most once. Its owner then renews it, or cancels ("spends")
/// it, so that wait lists can drop stale entries.
pub struct Waiter {
    fired: AtomicBool,
    spent: AtomicBool,
    wake: Arc<dyn Wake>,
}

impl Waiter {
    /// Creates a waiter that notifies `wake` when it fires.
    #[must_use]
    pub fn new(wake: Arc<dyn Wake>) -> Arc<Self> {
        Arc::new(Self { fired: AtomicBool::new(false), spent: AtomicBool::new(false), wake })
    }

    /// Creates a waiter that notifies nobody, for an owner that polls by itself.
    #[must_use]
    pub fn polled() -> Arc<Self> {
        struct Nobody;
        impl Wake for Nobody {
            fn wake(&self) {}
        }
        Self::new(Arc::new(Nobody))
    }

    /// Cancels all registrations, and lets the waiter fire again. Allocates only if an event source still holds it.
    pub fn renew(self: &mut Arc<Self>) {
        if let Some(waiter) = Arc::get_mut(self) {
            (waiter.fired, waiter.spent) = (AtomicBool::new(false), AtomicBool::new(false));
        } else {
            self.spend();
            *self = Self::new(Arc::clone(&self.wake));
        }
    }

    /// Whether the waiter has fired.
    #[must_use]
    pub fn has_fired(&self) -> bool {
        self.fired.load(Ordering::Acquire)
    }

    /// Cancels the waiter, so that it never fires. Wait lists drop such spent waiters as they grow.
    pub fn spend(&self) {
        self.spent.store(true, Ordering::Release);
    }

    fn is_spent(&self) -> bool {
        self.spent.load(Ordering::Acquire)
    }

    /// Wakes the connection, unless the waiter was cancelled or has already fired.
    pub fn fire(&self) {
        if !self.is_spent() && !self.fired.swap(true, Ordering::AcqRel) {
            self.wake.wake();
        }
    }
}

/// The waiters of one event source, guarded by that source's lock.
///
/// The list is bounded: each live waiter belongs to one of a limited number of parked requests, and cancelled
/// waiters are purged whenever the list has doubled.
#[derive(Default)]
pub struct WaitList {
    waiters: Vec<Arc<Waiter>>,
    purge_at: usize,
}

impl WaitList {
    /// The minimum list length at which cancelled waiters are purged.
    const PURGE_MIN: usize = 8;

    /// Adds a waiter. It stays in the list until the waiters are taken, or until it is cancelled and purged.
    pub fn register(&mut self, waiter: &Arc<Waiter>) {
        if self.waiters.len() >= self.purge_at.max(Self::PURGE_MIN) {
            self.waiters.retain(|waiter| !waiter.is_spent());
            self.purge_at = self.waiters.len() * 2;
        }
        self.waiters.push(Arc::clone(waiter));
    }

    /// Moves all waiters into `wakes`, to be delivered after the lock is released.
    pub fn take_into(&mut self, wakes: &mut Wakes) {
        self.waiters.drain(..).for_each(|waiter| wakes.0.push(waiter));
    }

    /// Returns the number of waiters, including cancelled ones that have not been purged.
    #[must_use]
    pub fn len(&self) -> usize {
        self.waiters.len()
    }

    /// Whether the list has no waiters.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.waiters.is_empty()
    }
}

/// Waiters collected under a lock, to be fired after it is released.
#[derive(Default)]
#[must_use = "wakes must be delivered after the lock is released"]
pub struct Wakes(SmallVec<Arc<Waiter>, 4>);

impl Wakes {
    /// Whether no waiter was collected.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Fires every collected waiter.
    pub fn deliver(self) {
        for waiter in self.0 {
            waiter.fire();
        }
    }
}

/// Runs `change` under `lock`, releases the lock, and then fires the waiters that `change` collected.
pub fn lock_and_wake<S, T>(lock: &Mutex<S>, change: impl FnOnce(&mut S, &mut Wakes) -> T) -> T {
    let mut wakes = Wakes::default();
    let result = change(&mut lock.lock(), &mut wakes);
    wakes.deliver();
    result
}

/// A one-shot result: one side completes it, and the first caller to take the value gets it.
pub struct Promise<T> {
    state: Mutex<PromiseState<T>>,
}

type Callback<T> = Box<dyn FnOnce(&T) + Send>;

struct PromiseState<T> {
    value: Option<T>,
    callback: Option<Callback<T>>,
    waiters: WaitList,
}

impl<T> Default for Promise<T> {
    fn default() -> Self {
        let state = PromiseState { value: None, callback: None, waiters: WaitList::default() };
        Self { state: Mutex::new(state) }
    }
}

impl<T> Promise<T> {
    /// Creates an incomplete promise.
    #[must_use]
    pub fn new() -> Arc<Self> {
        Arc::new(Self::default())
    }

    /// Creates a promise that is already complete.
    #[must_use]
    pub fn completed(value: T) -> Arc<Self> {
        let state =
            PromiseState { value: Some(value), callback: None, waiters: WaitList::default() };
        Arc::new(Self { state: Mutex::new(state) })
    }

    /// Stores the value and wakes the waiters. The caller must hold none of the broker's locks.
    pub fn complete(&self, value: T) {
        lock_and_wake(&self.state, |state, wakes| {
            if let Some(callback) = state.callback.take() {
                callback(&value);
            }
            state.value = Some(value);
            state.waiters.take_into(wakes);
        });
    }

    /// Runs `callback` on the value before it can be taken: now if complete, otherwise on completion. The
    /// callback must not block or use the promise.
    pub fn on_complete(&self, callback: impl FnOnce(&T) + Send + 'static) {
        let mut state = self.state.lock();
        match &state.value {
            Some(value) => callback(value),
            None => state.callback = Some(Box::new(callback)),
        }
    }

    /// Takes the value if the promise is complete, without registering a waiter.
    pub fn try_take(&self) -> Option<T> {
        self.state.lock().value.take()
    }

    /// Takes the value if the promise is complete; otherwise registers `waiter`.
    pub fn take(&self, waiter: &Arc<Waiter>) -> Option<T> {
        let mut state = self.state.lock();
        let value = state.value.take();
        if value.is_none() {
            state.waiters.register(waiter);
        }
        value
    }
}
