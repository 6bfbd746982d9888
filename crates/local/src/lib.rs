//! In-process connections to a node's broker. Through them, the console and the schema registry send Kafka requests and
//! check credentials with the broker's own handlers. Both share their budgets between principals with [`FairSemaphore`].
//!
//! This crate is internal to Ottla, and its interface may change in any release.

mod connection;
mod deny;
mod fair_semaphore;
mod login;

#[doc(hidden)]
pub use connection::{LocalConnection, completion};
#[doc(hidden)]
pub use deny::is_denied;
#[doc(hidden)]
pub use fair_semaphore::{FairPermit, FairSemaphore};
#[doc(hidden)]
pub use login::{Password, log_in, requires_authentication, requires_certificate, secret};
