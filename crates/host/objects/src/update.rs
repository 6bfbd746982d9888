//! The atomic read-modify-write of a small object, from a read and a conditional write.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use bytes::Bytes;
use object_store::UpdateVersion;
use ottla_tiered::{StoreError, StoreErrorKind};

use crate::failure::Failure;

/// The most writes of one update. With the delays between them, they span about a minute.
const ATTEMPTS_MAX: u64 = 100;

/// How much the longest delay grows with each lost race.
const DELAY_STEP_MS: u64 = 25;

/// The time for a concurrent write to arrive before an unconditional one is read back.
const READ_BACK_PAUSE: Duration = Duration::from_millis(500);

/// Returns the new content of an object, or `None` to leave it. The argument is `None` for a missing object.
pub(crate) type Change<'a> = dyn FnMut(Option<&[u8]>) -> Option<Bytes> + 'a;

/// An object as it was read.
pub(crate) struct Snapshot {
    pub(crate) content: Bytes,
    /// `None` if the store reports none.
    pub(crate) version: Option<UpdateVersion>,
}

/// The result of a write that requires an object to be unchanged.
pub(crate) enum Replaced {
    Atomically,
    /// The store has no conditions or locks.
    Unconditionally,
    /// Nothing was written, and the object must be read again.
    Conflict,
}

/// What a store does with a write that requires an object to be unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Conditions {
    /// It writes exactly if the condition holds.
    Enforced,
    /// It ignores the condition, or does not implement it.
    Missing,
    /// It rejects the write although the condition holds.
    Rejected,
}

impl Conditions {
    /// Describes the protection that the store at `location` lacks.
    #[must_use]
    pub fn warning(self, location: &str) -> Option<String> {
        let finding = match self {
            Self::Enforced => return None,
            Self::Missing => "does not enforce conditional writes",
            Self::Rejected => "rejects conditional writes whose condition holds",
        };
        Some(format!(
            "{location} {finding}, so concurrent takeovers can overwrite each other's fences, and leave \
             a topic with two owners that delete its segments; run one takeover at a time"
        ))
    }
}

/// Applies `change` until a read shows it. `action` is worded to follow "failed to".
pub(crate) fn run(
    action: &str,
    change: &mut Change<'_>,
    read: impl Fn() -> Result<Snapshot, StoreError>,
    replace: impl Fn(Option<Snapshot>, Bytes) -> Result<Replaced, StoreError>,
) -> Result<(), StoreError> {
    let mut attempt = 0;
    loop {
        let current = match read() {
            Err(error) if error.kind == StoreErrorKind::NotFound => None,
            result => Some(result?),
        };
        let Some(content) = change(current.as_ref().map(|it| &*it.content)) else { return Ok(()) };
        if attempt == ATTEMPTS_MAX {
            let cause = format!("other writers changed or locked it in {ATTEMPTS_MAX} attempts");
            return Err(Failure::unavailable(cause).into_error(action));
        }
        attempt += 1;
        let jitter = Duration::from_millis(random() % (attempt * DELAY_STEP_MS));
        match replace(current, content)? {
            Replaced::Atomically => {}
            Replaced::Unconditionally => std::thread::sleep(READ_BACK_PAUSE + jitter),
            Replaced::Conflict => std::thread::sleep(jitter),
        }
    }
}

pub(crate) fn random() -> u64 {
    RandomState::new().hash_one(0_u8)
}
