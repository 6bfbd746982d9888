//! Decides what a fatal error ends: the process, or only a node that is embedded in another program.

use std::io::{self, Write};
use std::sync::{Arc, OnceLock};
use std::thread::{self, Thread};

use parking_lot::Mutex;

/// The exit code after an internal error (`EX_SOFTWARE`).
const INTERNAL_ERROR: i32 = 70;

/// The halt signal of one run of a node; clones share it. Use a new one for each start.
///
/// A halted node behaves like a process that has exited: it starts no disk operation, acknowledges no further
/// request, and closes its listeners and connections. [`crate::Node::kill`] waits until that is complete.
#[derive(Clone, Debug)]
pub struct FailStop(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    is_embedded: bool,
    /// Set once the run has ended; holds the reason if a halt ended it.
    ended: OnceLock<Option<String>>,
    /// The threads to unpark when the run ends: those that start, watch and stop the node.
    parked: Mutex<Vec<Thread>>,
}

impl FailStop {
    /// Creates a signal with which a fatal error halts only its node.
    #[must_use]
    pub fn new() -> Self {
        Self::with_scope(true)
    }

    /// Halts the node from any thread, without waiting for it. Does nothing if the node has already halted,
    /// stopped or been killed.
    pub fn halt(&self, reason: &str) {
        self.end_with(Some(reason.to_owned()));
    }

    /// Why the node halted; `None` while it runs, and if a stop or a kill ended it.
    #[must_use]
    pub fn reason(&self) -> Option<String> {
        self.0.ended.get()?.clone()
    }

    /// Creates a signal with which a fatal error exits the process.
    pub(crate) fn of_process() -> Self {
        Self::with_scope(false)
    }

    pub(crate) fn is_embedded(&self) -> bool {
        self.0.is_embedded
    }

    /// Whether the node has halted, stopped or been killed.
    #[inline]
    pub(crate) fn has_ended(&self) -> bool {
        self.0.ended.get().is_some()
    }

    /// Ends the run without a failure. Errors that follow from this do not become its reason.
    pub(crate) fn end(&self) {
        self.end_with(None);
    }

    /// Ends the node after an internal error. The in-memory state may no longer match the disk, so continuing
    /// could acknowledge lost records. The next start recovers from the disk. Returns only if the node is
    /// embedded or has already ended.
    pub(crate) fn internal_error(&self, reason: &str) {
        if self.is_embedded() || self.has_ended() {
            return self.halt_and_log(reason);
        }
        tracing::error!("{reason}; exiting because the in-memory state may be inconsistent");
        std::process::exit(INTERNAL_ERROR)
    }

    /// Like [`Self::internal_error`], for a failure that a restart may fix; the exit code is 1.
    pub(crate) fn give_up(&self, reason: &str) {
        if self.is_embedded() || self.has_ended() {
            return self.halt_and_log(reason);
        }
        tracing::error!("{reason}");
        let _ = writeln!(io::stderr(), "ottla: {reason}");
        std::process::exit(1)
    }

    /// Parks the calling thread until it is unparked or the run ends. It may also return spuriously.
    pub(crate) fn park(&self) {
        let current = thread::current();
        let id = current.id();
        self.0.parked.lock().push(current);
        if !self.has_ended() {
            thread::park();
        }
        self.0.parked.lock().retain(|thread| thread.id() != id);
    }

    fn with_scope(is_embedded: bool) -> Self {
        Self(Arc::new(Shared { is_embedded, ended: OnceLock::new(), parked: Mutex::default() }))
    }

    /// Halts first, because the host's log may block.
    fn halt_and_log(&self, reason: &str) {
        if self.end_with(Some(reason.to_owned())) {
            tracing::error!("the node has halted: {reason}");
        }
    }

    /// Returns whether this call ended the run.
    fn end_with(&self, reason: Option<String>) -> bool {
        let is_first = self.0.ended.set(reason).is_ok();
        self.0.parked.lock().iter().for_each(Thread::unpark);
        is_first
    }
}

impl Default for FailStop {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_end_decides_the_reason() {
        let (halted, killed) = (FailStop::new(), FailStop::new());
        halted.internal_error("first");
        halted.give_up("second");
        halted.end();
        assert_eq!(halted.reason().as_deref(), Some("first"));
        killed.end();
        killed.give_up("a consequence of the kill");
        assert!(killed.has_ended());
        assert_eq!(killed.reason(), None);
    }
}
