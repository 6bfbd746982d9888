//! The mirror: a client of two clusters that copies committed records to the same offsets.
//!
//! It only reads from the source. Each change that it makes on the destination carries a condition
//! (`ottla_protocol::mirror`), so it may crash, pause or run twice at any point. Its only durable state is the
//! destination's logs, and a checkpoint for each partition in a topic beside them.
//!
//! Each public module is one command of `ottla mirror`. The Rust items are not a stable interface.

#![allow(clippy::disallowed_methods, reason = "a client reads clocks")]

mod advice;
mod batches;
mod checkpoint;
mod coverage;
mod epoch_start;
mod epochs;
mod groups;
mod inventory;
mod layout;
mod members;
mod offsets;
pub mod promote;
pub mod run;
mod scope;
mod selection;
pub mod status;
mod store;
mod topics;
pub mod verify;
mod visibility;
pub mod wait;

pub use advice::Source;
pub use coverage::Coverage;
pub use selection::{Selection, TopicSelection};

/// Groups the consecutive entries of each topic, as requests list them.
fn nest<K: PartialEq, P, T>(
    entries: impl IntoIterator<Item = (K, P)>,
    topic: impl Fn(K, Vec<P>) -> T,
) -> Vec<T> {
    let mut topics: Vec<(K, Vec<P>)> = Vec::new();
    for (key, entry) in entries {
        match topics.last_mut() {
            Some((last, partitions)) if *last == key => partitions.push(entry),
            _ => topics.push((key, vec![entry])),
        }
    }
    topics.into_iter().map(|(key, partitions)| topic(key, partitions)).collect()
}
