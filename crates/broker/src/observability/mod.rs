//! A node's metrics, health issues, audit log and log levels.

pub mod audit;
pub mod health;
pub mod histogram;
pub(crate) mod loggers;
pub mod metrics;
mod replica_changes;
