//! Who asks, and what they may do.
//!
//! SASL exchanges as state machines, access rules and the decision whether somebody may do something,
//! JAAS settings, Kerberos' tickets, and the mapping of certificates' names to principals. What is absent: sockets, files,
//! clocks and randomness, which the callers hand in.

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
