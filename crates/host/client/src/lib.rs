//! A small single-threaded Kafka client for the CLI and the console.
//!
//! [`Cluster`] holds the connections and routes requests, and [`admin`] adds Kafka's Admin API to it.
//! [`produce`], [`consume`] and [`member`] are the producer and the consumer, and [`share`] is the share consumer.
//!
//! Every call has a deadline (`--timeout-ms`). Retriable errors, such as a leader change or a coordinator
//! that is still loading, are retried with a pause until then. An attempt that another broker can repeat gets
//! only part of that time.

#![allow(clippy::disallowed_methods, reason = "a client reads clocks and files")]

pub mod admin;
pub mod advice;
pub mod auth;
pub mod backoff;
mod cluster;
mod connection;
pub mod consume;
pub mod failure;
pub mod fetched;
pub mod filter;
pub mod http;
mod https;
pub mod incompatibility;
pub mod java;
pub mod member;
mod murmur2;
mod partition;
pub mod pattern;
pub mod produce;
pub mod properties;
pub mod providers;
mod requests;
mod retry;
pub mod share;
pub mod text;
pub mod text_file;
pub mod time;
pub mod transport;
pub mod units;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use ottla_protocol::{ByteString, Uuid};
use ring::rand;

pub use auth::access::Access;
pub use cluster::{Cluster, Coordinator, Target, check_topic, topic_names, topic_not_found};
pub use connection::{Address, CLIENT_ID, Connection};
pub use murmur2::partition_of;
pub use partition::{TopicPartition, by_topic};
use retry::{RETRY_PAUSE, is_retriable_at_leader, is_retriable_leader_failure};
pub use retry::{is_retriable, is_retriable_code, retry_if, retry_until};

fn base64(bytes: impl AsRef<[u8]>) -> String {
    base64::engine::general_purpose::STANDARD.encode(bytes)
}

/// Returns 24 cryptographically random bytes in hexadecimal, for nonces.
pub(crate) fn random_text() -> Result<String, String> {
    let bytes: rand::Random<[u8; 24]> = rand::generate(&rand::SystemRandom::new())
        .map_err(|_| "failed to get random bytes from the operating system")?;
    Ok(hex::encode(bytes.expose()))
}

/// Returns a random id, such as a member id.
pub fn random_id() -> failure::Outcome<ByteString> {
    let random = rand::generate(&rand::SystemRandom::new())
        .map_err(|_| failure::failed("failed to get random bytes from the operating system"))?;
    Ok(Uuid::from_random(random.expose()).to_string().into())
}

/// Converts a duration for a request's field.
fn millis(duration: Duration) -> i32 {
    i32::try_from(duration.as_millis()).unwrap_or(i32::MAX)
}

/// The current time in milliseconds since the Unix epoch.
#[must_use]
pub fn now_millis() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}
