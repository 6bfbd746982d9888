//! The error of all Kerberos operations.

/// Why a Kerberos operation failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KerberosError {
    /// A message or file is malformed.
    #[error("{0}")]
    Malformed(&'static str),
    /// The encryption type is not supported.
    #[error("encryption type {0} is not supported; give the principal an AES key (types 17 to 20)")]
    EncryptionType(i32),
    /// An integrity check failed: the key is wrong, or the message was modified.
    #[error("the key does not match: the keytab does not have the realm's current key")]
    WrongKey,
    /// The keytab lacks a key.
    #[error("the keytab has no key for {principal} with encryption type {kind}")]
    NoKey {
        /// The principal whose key is missing.
        principal: String,
        /// The encryption type of the missing key.
        kind: i32,
    },
    /// Authentication or a ticket request was rejected, for the given reason.
    #[error("{0}")]
    Refused(String),
}
