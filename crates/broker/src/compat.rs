//! Released paths, names and signatures of items that have since moved or changed.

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
    pub use crate::broker::watch::SpaceSeen;
    pub use crate::observability::health::{Cause, Trouble, Troubles};
}
