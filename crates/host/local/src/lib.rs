//! In-process connections to a node's broker. Through them, the console and the schema registry send Kafka requests and
//! check credentials with the broker's own handlers. Both share their budgets between principals with [`FairSemaphore`].
//! [`lag`] measures the consumer lag of the groups that the broker coordinates.
//!
//! This crate is internal to Ottla, and its interface may change in any release.

mod allowed_hosts;
mod connection;
mod deny;
mod fair_semaphore;
pub mod lag;
mod login;

pub use allowed_hosts::AllowedHosts;
pub use connection::{LocalConnection, completion};
pub use deny::is_denied;
pub use fair_semaphore::{FairPermit, FairSemaphore};
pub use login::{Password, log_in, secret};
