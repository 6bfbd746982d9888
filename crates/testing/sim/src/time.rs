//! Virtual time, in microseconds since the start of a run.

use ottla_protocol::ids::{Monotonic, Now, Timestamp};
use ottla_testkit::Rng;

pub(crate) const MILLISECOND: u64 = 1_000;
pub(crate) const SECOND: u64 = 1_000_000;
/// The wall clock at virtual time zero, in milliseconds.
pub(crate) const EPOCH_MS: i64 = 1_700_000_000_000;

/// The monotonic and wall clocks at virtual time `micros`. `wall_offset_ms` is the wall clock at time zero.
#[must_use]
pub(crate) fn now_at(micros: u64, wall_offset_ms: i64) -> Now {
    let millis = i64::try_from(micros / 1000).unwrap_or(i64::MAX);
    Now { monotonic: Monotonic(micros), wall: Timestamp(wall_offset_ms.saturating_add(millis)) }
}

/// A random delay below `max`. A `max` of zero disables the delay and draws no random number.
pub(crate) fn jitter(rng: &mut Rng, max: u64) -> u64 {
    if max == 0 { 0 } else { rng.below(max) }
}
