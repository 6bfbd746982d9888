//! Released names of methods that have been renamed.

use crate::partition::{Partition, RemovalReason};

impl Partition {
    #[doc(hidden)]
    #[deprecated(note = "use `suspend_flushes`, which cannot fail")]
    pub fn hold_flushes(&self) -> bool {
        self.hold_flushes_if_idle()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `is_leader`")]
    pub fn is_led(&self) -> bool {
        self.is_leader()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `is_removed`")]
    pub fn is_given_up(&self) -> bool {
        self.is_removed()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `mark_removed`")]
    pub fn give_up(&self, reason: RemovalReason) {
        self.mark_removed(reason)
    }
}
