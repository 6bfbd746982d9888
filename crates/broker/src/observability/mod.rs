//! What a node reports about itself: metrics, health issues, the audit log and log levels.

pub mod audit;
pub mod health;
pub mod histogram;
pub(crate) mod loggers;
pub mod metrics;
