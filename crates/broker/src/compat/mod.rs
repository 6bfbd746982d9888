//! Released paths, names and signatures of items that have since moved or changed.

pub(crate) mod apis;
pub(crate) mod health;
pub(crate) mod jobs;
mod methods;
mod quorum;
pub(crate) mod shards;
mod standalone_quorum;
pub(crate) mod topic_config;

#[doc(hidden)]
pub use crate::{
    clients::{fetch_sessions as sessions, quotas, telemetry},
    coordinator::{group as groups, transaction as transactions},
    log::topic_config as topics,
    observability::{audit, histogram, metrics},
    request::api,
};

#[doc(hidden)]
pub mod troubles {
    pub use crate::observability::health::Cause;

    #[doc(hidden)]
    #[deprecated(note = "use `DiskUsage`")]
    pub type SpaceSeen = crate::log::DiskUsage;
    #[doc(hidden)]
    #[deprecated(note = "use `HealthIssue`")]
    pub type Trouble = crate::observability::health::HealthIssue;
    #[doc(hidden)]
    #[deprecated(note = "use `HealthIssues`")]
    pub type Troubles = crate::observability::health::HealthIssues;
}

#[doc(hidden)]
pub mod partition {
    pub use ottla_replication::partition::{RemovalReason as GivenUp, *};
}

#[doc(hidden)]
pub mod partitions {
    pub use ottla_replication::Partitions;
}

#[doc(hidden)]
pub mod peers {
    pub use ottla_rpc::{CallError, Channel, TrafficClass as Line};

    pub use crate::Call;

    #[doc(hidden)]
    #[deprecated(note = "use `ForwardedClient`")]
    pub type Person = ottla_rpc::ForwardedClient;
}

#[doc(hidden)]
#[deprecated(note = "use `HeartbeatSource`")]
pub type OneBroker = crate::HeartbeatSource;

/// Names that were released inside modules which still exist; those modules re-export them.
pub(crate) mod renamed {
    pub use crate::jobs::JobQueue as Lane;

    #[doc(hidden)]
    #[deprecated(note = "use `ConnectionStats`")]
    pub type Trail = crate::clients::ConnectionStats;
}
