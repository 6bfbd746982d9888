//! What a node reports about itself: metrics, health issues, the audit log and log levels.

pub mod audit;
pub mod health;
pub mod histogram;
pub(crate) mod loggers;
pub mod metrics;
mod replica_changes;

use std::sync::Arc;

use self::audit::Changes;
use self::health::Troubles;
use self::loggers::Loggers;

/// A node's reporting facilities, apart from its metrics.
pub(crate) struct Observability {
    pub(crate) health: Arc<Troubles>,
    pub(crate) audit_log: Arc<Changes>,
    pub(crate) loggers: Loggers,
}
