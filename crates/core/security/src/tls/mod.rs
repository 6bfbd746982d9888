//! Builds `rustls` configurations from Kafka's TLS settings, like Kafka's `SslFactory`.
//!
//! Callers supply the contents of files. `ottla-net` owns the sockets and runs the handshakes.

mod certificate;
mod credential;
mod expiry;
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
mod requests;
mod settings;
mod signature;
mod store;
mod verify;

pub use self::{
    credential::Credential,
    expiry::{Expiry, Need},
    requests::CertificateRequests,
};
pub use certificate::{Changes, Lifetime, Names};
pub use mapping::{MappingRules, RuleError};
pub use settings::{ClientAuth, Files, Server, Settings};
pub use signature::signature_schemes;

/// An invalid or unsupported TLS setting. The message contains no secrets.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{setting}: {problem}")]
pub struct TlsError {
    /// The setting's name without the listener prefix, followed by the path if it names a file.
    pub setting: String,
    /// The problem and its remedy.
    pub problem: String,
}

impl TlsError {
    fn new(setting: impl Into<String>, problem: impl Into<String>) -> Self {
        Self { setting: setting.into(), problem: problem.into() }
    }
}
