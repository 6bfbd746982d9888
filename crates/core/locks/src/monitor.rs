//! A value that threads can wait for.

use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// A mutex with a condition variable. The closures that access its value must take no other lock.
#[derive(Default)]
pub struct Monitor<T> {
    value: Mutex<T>,
    changed: Condvar,
}

impl<T> Monitor<T> {
    /// Changes the value, and makes all waiters check their conditions again.
    pub fn update<R>(&self, change: impl FnOnce(&mut T) -> R) -> R {
        let result = change(&mut self.value.lock());
        self.changed.notify_all();
        #[cfg(feature = "scheduled")]
        crate::scheduled::release(&self.changed);
        result
    }

    /// Reads the value.
    pub fn read<R>(&self, read: impl FnOnce(&T) -> R) -> R {
        read(&self.value.lock())
    }

    /// Blocks until `condition` holds, or for at most `timeout`. Returns whether it holds.
    pub fn wait_until(&self, timeout: Option<Duration>, condition: impl Fn(&T) -> bool) -> bool {
        #[cfg(feature = "scheduled")]
        if let Some(scheduler) = crate::scheduled::scheduler() {
            let id = crate::scheduled::LockId::of(&self.changed);
            return scheduler.wait(id, timeout, &|| condition(&self.value.lock()));
        }
        let (mut value, is_pending) = (self.value.lock(), |value: &mut T| !condition(value));
        if let Some(timeout) = timeout {
            self.changed.wait_while_for(&mut value, is_pending, timeout);
        } else {
            self.changed.wait_while(&mut value, is_pending);
        }
        condition(&value)
    }
}
