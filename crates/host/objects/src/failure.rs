//! The cause of a failed operation, before the operation and the object are added to it.

use std::time::Duration;

use ottla_tiered::{StoreError, StoreErrorKind};

/// The largest object that can be read without a range.
const WHOLE_OBJECT_BYTES_MAX: u64 = 64 << 20;

/// A classified cause. It contains no credentials.
#[derive(Debug, Clone)]
pub(crate) struct Failure {
    pub(crate) kind: StoreErrorKind,
    pub(crate) cause: String,
    /// The HTTP status, if the store responded.
    pub(crate) status: Option<u16>,
    /// The store's error code, such as `NoSuchKey`.
    pub(crate) code: Option<String>,
}

impl Failure {
    pub(crate) fn new(kind: StoreErrorKind, cause: impl Into<String>) -> Self {
        Self { kind, cause: cause.into(), status: None, code: None }
    }

    pub(crate) fn unavailable(cause: impl Into<String>) -> Self {
        Self::new(StoreErrorKind::Unavailable, cause)
    }

    pub(crate) fn timed_out(timeout: Duration) -> Self {
        Self::unavailable(format!("timed out after {} ms", timeout.as_millis()))
    }

    /// Returns the error for `action`, which is worded to follow "failed to".
    pub(crate) fn into_error(self, action: &str) -> StoreError {
        let message = format!("failed to {action}: {}", self.cause);
        StoreError { kind: self.kind, message: message.replace(char::is_control, " ") }
    }
}

/// Returns the size of the buffer for a read of `bytes`. The caller of a ranged read has chosen its limit.
pub(crate) fn buffer_size(bytes: u64, is_ranged: bool) -> Result<usize, Failure> {
    let is_within_limit = is_ranged || bytes <= WHOLE_OBJECT_BYTES_MAX;
    if is_within_limit && let Ok(size) = usize::try_from(bytes) {
        return Ok(size);
    }
    Err(Failure::unavailable(format!(
        "the object has {bytes} bytes, and at most {WHOLE_OBJECT_BYTES_MAX} are read at once"
    )))
}
