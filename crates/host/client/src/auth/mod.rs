//! Connection security: TLS, SASL authentication, and the sources of OAuth tokens and Kerberos tickets.

pub(crate) mod access;
pub mod kerberos;
pub(crate) mod sasl;
pub mod tls;
pub mod token;
