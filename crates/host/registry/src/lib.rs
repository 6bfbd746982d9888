//! A Confluent-compatible schema registry whose state is a compacted topic.
//!
//! The core does no I/O:
//! - `model` defines the stored schemas, `record` their format in the topic, and `state` replays the records.
//! - `api` takes a state and a request, and returns the response and the records to append.
//!
//! `node` runs the core beside a broker. Any node computes a change from the committed log, and the partition's
//! leader appends it only if the log still ends there. That fences every writer with an outdated state.
//!
//! This crate is internal to Ottla, and its interface may change in any release.

mod api;
mod error;
mod model;
mod node;
mod record;
mod state;

pub use api::OfflineRegistry;
pub use node::{Registry, Security, Statistics};
