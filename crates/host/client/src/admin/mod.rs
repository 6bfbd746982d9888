//! The admin client: Kafka's Admin API as methods of [`Cluster`](crate::Cluster).
//!
//! The native commands, the `kafka-*` tools and the console all use it, and each admin request is built in
//! one place here. Methods are named as in Kafka's `Admin`; one that takes a single topic, group or
//! transaction has the singular name.
//!
//! An error code in a response becomes [`Failure::Refused`](crate::failure::Failure::Refused), unless the
//! method's documentation leaves it to the caller.

pub mod acls;
pub mod cluster;
pub mod configs;
pub mod credentials;
pub mod dead_letter_topic;
pub mod delegation_tokens;
mod dynamic_keys;
pub mod extents;
pub mod group_listing;
pub mod groups;
pub mod health;
pub mod hidden_topics;
pub mod lag;
pub mod lag_causes;
pub mod log_dirs;
pub mod offsets;
pub mod partitions;
mod permissions;
pub mod plan;
pub mod quorum;
pub mod quotas;
pub mod reassignments;
pub mod reset;
pub mod share_and_streams;
pub mod share_deliveries;
pub mod share_offsets;
pub mod share_reset;
pub mod share_state;
pub mod share_waiting;
pub mod throttles;
pub mod tiering;
pub mod topics;
pub mod transactions;
pub mod users;
pub mod validate;
mod visibility;
