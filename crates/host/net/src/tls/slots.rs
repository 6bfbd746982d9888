//! Runs the cryptography of a listener's handshakes off the network threads, a few at a time.

use std::io;
use std::num::NonZero;
use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The slots of a listener, on a machine with at least as many cores. They share the runtime's blocking threads.
const SLOTS_MAX: usize = 8;

/// The slots of one listener.
pub(crate) struct HandshakeSlots {
    running: Arc<Semaphore>,
    /// A new handshake passes this first, so that those in progress wait for only a few new ones.
    starting: Arc<Semaphore>,
}

/// The permission to process the bytes that a client has sent so far.
pub(super) struct Slot {
    _permits: [Option<OwnedSemaphorePermit>; 2],
}

impl HandshakeSlots {
    pub(crate) fn new() -> Self {
        let count = std::thread::available_parallelism().map_or(1, NonZero::get).min(SLOTS_MAX);
        Self { running: Arc::new(Semaphore::new(count)), starting: Arc::new(Semaphore::new(count)) }
    }

    pub(super) fn is_full(&self) -> bool {
        self.running.available_permits() == 0
    }

    /// `is_new` says that the client has not had a response yet.
    pub(super) async fn acquire(&self, is_new: bool) -> Slot {
        let starting =
            if is_new { Arc::clone(&self.starting).acquire_owned().await.ok() } else { None };
        Slot { _permits: [Arc::clone(&self.running).acquire_owned().await.ok(), starting] }
    }
}

impl Slot {
    /// Runs `work` on a blocking thread, and then frees the slot, even if the caller has gone.
    pub(super) async fn run<T: Send + 'static>(
        self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let task = tokio::task::spawn_blocking(move || {
            let _slot = self;
            work()
        });
        task.await.map_err(io::Error::other)
    }
}
