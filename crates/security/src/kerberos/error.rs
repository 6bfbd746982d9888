//! The error of all Kerberos operations.

/// What is not accepted, and why.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KerberosError {
    /// Not what the standards say.
    #[error("{0}")]
    Malformed(&'static str),
    /// A type of encryption that is not there.
    #[error("encryption type {0} is not supported; give the principal an AES key (types 17 to 20)")]
    EncryptionType(i32),
    /// The key does not fit.
    #[error("the key does not match: the keytab does not have the realm's current key")]
    WrongKey,
    /// The keytab lacks a key.
    #[error("the keytab has no key for {principal} with encryption type {kind}")]
    NoKey {
        /// Whose.
        principal: String,
        /// The number of the type.
        kind: i32,
    },
    /// A ticket that does not hold.
    #[error("{0}")]
    Refused(String),
}
