//! A node's metrics, health issues, audit log and log levels.
//!
//! Lock order: the locks here come after those of all other components, and none is taken under another. They
//! guard the health issues, the log levels, and the audit log's rate limit and committers. `HealthIssues` runs
//! its callers' closures under its lock, so a closure must neither call it again nor lock a component.

pub mod audit;
pub mod health;
pub mod histogram;
pub(crate) mod loggers;
pub mod metrics;
pub mod names;
mod replica_changes;

use std::sync::Arc;

use self::audit::AuditLog;
use self::health::HealthIssues;
use self::loggers::Loggers;

/// A node's health issues, audit log and log levels.
pub(crate) struct Observability {
    pub(crate) health: Arc<HealthIssues>,
    pub(crate) audit_log: Arc<AuditLog>,
    pub(crate) loggers: Loggers,
}
