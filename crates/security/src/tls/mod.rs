//! TLS settings as Kafka has them, made into `rustls` configurations.
//!
//! Files are handed in as bytes. What is absent: sockets and handshakes, which are `ottla-net`'s.

mod certificate;
mod extensions;
mod host_name;
mod jks;
mod mapping;
mod name_constraints;
mod path;
mod pem;
mod policies;
mod private_key;
mod rejection;
mod settings;
mod signature;
mod store;
mod verify;

pub use certificate::{Changes, Lifetime, Names};
pub use mapping::{MappingRules, RuleError};
pub use settings::{ClientAuth, Files, Server, Settings};
pub use signature::signature_schemes;

/// A setting that cannot be honoured: which, and what to do. It holds no secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{setting}: {problem}")]
pub struct TlsError {
    /// The key without the listener's prefix, with the file's name where it names one.
    pub setting: String,
    /// What is wrong with it, and what to do.
    pub problem: String,
}

impl TlsError {
    fn new(setting: impl Into<String>, problem: impl Into<String>) -> Self {
        Self { setting: setting.into(), problem: problem.into() }
    }
}
