//! The base that the broker's components share. It has no threads, clocks or sockets of its own.
//!
//! - [`Runtime`] and [`Scheduler`]: time, randomness and job submission, from the server or the simulation.
//! - [`MetadataCache`]: the committed metadata and the effective configuration.
//! - [`wait`]: parked requests and promises.
//! - [`rpc`]: requests between nodes.

mod cache;
mod clock_guard;
mod counter;
mod freshness;
mod log_limit;
mod memory;
pub mod rpc;
mod scheduler;
mod sync;
mod token_bucket;
pub mod wait;

pub use cache::{Identity, MetadataCache};
pub use clock_guard::{ClockDoubt, ClockGuard};
pub use counter::Counter;
pub use log_limit::{LogLimit, LogLimits, LogSubject};
pub use memory::MemoryPlan;
pub use scheduler::{Runtime, Scheduler};
pub use token_bucket::{TokenBucket, TokenRate};
