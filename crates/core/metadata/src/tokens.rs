//! Derives a delegation token's HMAC, like Kafka's `DelegationTokenManager`.

use ottla_security::Secret;
use ottla_security::sasl::Hash;

/// Computes a delegation token's HMAC, which clients use as their SCRAM password. Any node with the
/// secret key can compute the HMAC.
#[must_use]
pub fn token_hmac(secret: &Secret, id: &str) -> Vec<u8> {
    Hash::Sha512.mac(secret.reveal(), &[id.as_bytes()])
}
