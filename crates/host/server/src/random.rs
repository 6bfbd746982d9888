//! Random bytes and ids from the operating system.

use ottla_protocol::Uuid;

pub(crate) const NO_RANDOMNESS: &str = "failed to get random bytes from the operating system";

/// Generates a random id, like `kafka-storage random-uuid`.
#[must_use]
pub fn random_uuid() -> Uuid {
    Uuid::from_random(random_bytes())
}

/// Returns cryptographically secure random bytes from the operating system.
///
/// # Panics
/// The operating system provides none. Weaker randomness could yield duplicate ids or predictable nonces.
#[allow(clippy::panic, reason = "no node is at hand to halt, and an exit would end a host process")]
pub(crate) fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    if let Err(error) = ottla_platform::random_bytes(&mut bytes) {
        panic!("{NO_RANDOMNESS}: {error}");
    }
    bytes
}
