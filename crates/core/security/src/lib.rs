//! Authentication and authorization.
//!
//! This crate has the SASL state machines, ACLs and the authorizer, JAAS parsing, Kerberos, and TLS
//! configuration and principal mapping. It does no I/O: callers supply messages, file contents, the
//! time and randomness.

pub mod acl;
mod authorizer;
mod der;
mod filter;
mod host;
pub mod jaas;
#[cfg_attr(not(feature = "kerberos"), path = "kerberos/disabled.rs")]
pub mod kerberos;
pub mod login;
pub mod principal;
mod replace;
mod rules;
pub mod sasl;
mod secret;
pub mod tls;

pub use acl::{Acl, Operation, PatternType, Permission, Resource, ResourceType};
pub use authorizer::{Authorizer, Decision, Reason, SuperUsersError};
pub use filter::{ANY, Filter, MATCH};
pub use host::is_valid_host;
pub use rules::{Ask, Rules};
pub use secret::Secret;
