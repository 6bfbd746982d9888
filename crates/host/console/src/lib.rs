//! The web console: a JSON API and a browser page, both on the admin listener.
//!
//! - `handlers` implement the API, and [`api`] defines its responses. `page` serves the browser's files,
//!   which use only that API.
//! - `serve` runs each request within the memory `budget`, on `workers` if it is heavy.
//! - `auth` authenticates requests and logins, `sessions` holds the sessions, and `audit` reports logins and
//!   changes.
//! - `transport` sends Kafka requests as the authenticated user.
//! - `reports` collects the data that only one node has; `cluster` gathers and caches it from all brokers.
//! - `sampler` records throughput and lag, and `history` keeps the last hour.
//! - [`lag`] measures consumer lag, for those reports and for the metrics.
//!
//! The console has no permissions of its own. Every read and change is either a Kafka request in the user's
//! name or checked against the brokers' ACLs.

mod admin_api;
mod advice;
pub mod api;
mod audit;
mod auth;
mod budget;
mod cluster;
mod console;
mod error;
mod handlers;
mod history;
pub mod lag;
mod page;
mod process;
mod reports;
mod sampler;
mod serve;
mod sessions;
mod throttles;
mod transport;
mod unsupported_peers;
mod workers;

pub use auth::TOKEN_FILE;
pub use console::Console;
pub use history::History;
pub use process::Process;
pub use reports::{Host, handle_query};
pub use sampler::Sampler;
