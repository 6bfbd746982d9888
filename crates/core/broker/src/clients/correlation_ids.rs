//! The order of correlation ids, which wrap around after 2^31 requests.

/// Ids that are further apart have no order. Otherwise the ids of a long-lived connection would, once they are negative,
/// precede the first id of every other connection in its pool.
const DISTANCE_MAX: i32 = 1 << 30;

/// The Java client uses the ids from here on for SASL, on every connection, and skips them otherwise.
const FIRST_SASL_ID: i32 = i32::MAX - 7;

/// Whether a client that counts its requests has used `id` before `other`.
pub(super) fn precedes(id: i32, other: i32) -> bool {
    (1..=DISTANCE_MAX).contains(&other.wrapping_sub(id))
}

/// Returns the earlier of two ids of one connection, disregarding those of SASL.
pub(super) fn earliest(known: i32, id: i32) -> i32 {
    let is_earlier = id < FIRST_SASL_ID && precedes(id, known);
    if is_earlier || known >= FIRST_SASL_ID { id } else { known }
}
