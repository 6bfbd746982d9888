//! Released names of methods that have been renamed.

use std::sync::Arc;

use crate::wait::Promise;

impl<T> Promise<T> {
    #[doc(hidden)]
    #[deprecated(note = "use `completed`")]
    pub fn kept(value: T) -> Arc<Self> {
        Self::completed(value)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `complete`")]
    pub fn keep(&self, value: T) {
        self.complete(value)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `try_take`")]
    pub fn peek(&self) -> Option<T> {
        self.try_take()
    }
}
