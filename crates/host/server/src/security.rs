//! Loads and reloads the listeners' TLS and SASL keys. `ottla-security` implements the protocols.

mod jwks;
pub(crate) mod sasl;
pub(crate) mod tls;
