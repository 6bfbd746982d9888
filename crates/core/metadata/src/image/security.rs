//! The image's types for client quotas, SCRAM credentials and delegation tokens, as in Kafka's
//! `ClientQuotasImage`, `ScramImage` and `DelegationTokenImage`.

use std::collections::BTreeMap;

use bytes::Bytes;

/// The entity that a quota applies to, as a map from entity type (`user`, `client-id`, `ip`) to
/// name. `None` is the default entity of that type.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct QuotaEntity(pub BTreeMap<String, Option<String>>);

/// The server-side SCRAM credential that is derived from a password (RFC 5802).
#[derive(Clone, PartialEq, Eq)]
pub struct ScramCredential {
    /// The random salt of the password hash.
    pub salt: Bytes,
    /// The SCRAM StoredKey, which is the hash of the client key.
    pub stored_key: Bytes,
    /// The SCRAM ServerKey, with which the server signs its final authentication message.
    pub server_key: Bytes,
    /// The iteration count of the password hash.
    pub iterations: i32,
}

/// A delegation token (KIP-48). Its HMAC is not stored, but derived from the token id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DelegationToken {
    /// The principal that the token authenticates as, such as `User:alice`.
    pub owner: String,
    /// The principal that requested the token.
    pub requester: String,
    /// The principals that may renew the token, besides its owner.
    pub renewers: Vec<String>,
    /// The time at which the token was issued, in milliseconds since the Unix epoch.
    pub issued: i64,
    /// The timestamp beyond which the token cannot be renewed.
    pub max: i64,
    /// The timestamp at which the token expires unless it is renewed.
    pub expires: i64,
}

/// Omits the salt and the keys, so that they never appear in log output.
impl std::fmt::Debug for ScramCredential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ScramCredential")
            .field("iterations", &self.iterations)
            .finish_non_exhaustive()
    }
}
