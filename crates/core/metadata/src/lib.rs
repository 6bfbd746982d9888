//! Cluster metadata and the controller, without I/O, clocks or a source of randomness; the
//! counterpart of Kafka's `metadata` module.
//!
//! Every node holds an immutable [`Image`], to which a [`Loader`] applies the log. [`batch`] and
//! [`snapshot`] encode the metadata, and [`bootstrap`] builds a new cluster's first records.
//!
//! The [`Controller`] turns each [`ControllerCommand`] into a [`ControllerResult`], and its metadata changes only by
//! replay. It validates topic [`names`] and [`features`], chooses the [`placement`] of replicas,
//! and detects frozen and isolated brokers through [`fast_failover`].

// The scale tests include source files of an example, which imports this crate as `ottla_metadata`.
#[cfg(test)]
extern crate self as ottla_metadata;

pub mod batch;
pub mod bootstrap;
mod command;
mod commands;
mod configs;
mod controller;
mod damaged_replicas;
mod disk_report;
mod early_fencing;
mod election;
pub mod fast_failover;
pub mod features;
mod healing;
mod heartbeats;
mod image;
mod loader;
mod log_lineage;
mod log_report;
mod metadata_end;
pub mod mirror;
pub mod names;
mod periodic;
pub mod placement;
pub mod planner;
mod random;
mod record;
mod recovery;
mod recovery_history;
#[cfg(test)]
mod released_fields;
mod remote_tombstones;
mod replication_defaults;
mod restored_topic;
#[cfg(test)]
mod scale_tests;
pub mod snapshot;
mod storage_report;
mod suspended_retention;
mod synced_topics;
mod tokens;
mod unreadable_replicas;
mod wall_clocks;

pub use command::{
    CommandContext, ControllerCommand, ControllerResponse, ControllerResult, MutationQuota,
    QuotaExceeded,
};
pub use commands::{fence_duplicates, scram_record};
pub use controller::{Controller, ControllerConfig};
pub use damaged_replicas::DamagedReplicas;
pub use disk_report::{DiskCondition, DiskReport};
pub use early_fencing::Veto;
pub use election::min_isr;
pub use healing::{PlanningMode, PlanningTask};
pub use image::convert::acl_record;
pub use image::{
    BrokerRegistration, ConfigMap, ConfigResource, ControllerRegistration, DelegationToken, Image,
    LeaderRecovery, Listener, MetadataDelta, PartitionImage, Provenance, QuotaEntity, ReplayError,
    Revision, ScramCredential, Tenure, TopicImage, TopicNames, VersionRange,
};
pub use loader::Loader;
pub use log_lineage::Lineage;
pub use log_report::{LogReport, ShortenedLogs};
pub use metadata_end::MetadataEnd;
pub use random::{Random, SplitMix64};
pub use record::VersionedRecord;
pub use recovery_history::{PastRecovery, RecoveryHistory};
pub use remote_tombstones::RemoteTombstone;
pub use replication_defaults::{DEFAULT_REPLICAS_MAX, ExplicitMinIsr, default_replication_factor};
pub use restored_topic::RestoredTopic;
pub use storage_report::StorageReport;
pub use suspended_retention::SuspendedRetention;
pub use synced_topics::SyncedTopics;
pub use tokens::token_hmac;
pub use unreadable_replicas::{Demand, UnreadableReplicas};
pub use wall_clocks::WallClock;
