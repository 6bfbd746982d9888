//! A node's metrics, health issues, audit log and log levels.

pub mod audit;
pub mod health;
pub mod histogram;
pub(crate) mod loggers;
pub mod metrics;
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
