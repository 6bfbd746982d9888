//! The integration tests of this crate. They share one binary, because each binary takes time to link.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "tests may panic"
)]

mod fetcher;
mod follower_fetch;
mod leader;
mod manager;

use std::sync::Arc;

use ottla_config::TopicSettings;
use ottla_replication::partition::Partition;
use ottla_storage::LogSettings;
use ottla_testkit::WithTopic;

/// Changes the settings of a replica's topic.
fn configure(partition: &Partition, change: impl FnOnce(&mut TopicSettings)) {
    let topic = Arc::clone(&partition.log_settings().with_topic(change).topic);
    partition.set_settings(LogSettings::standalone(Arc::clone(&topic)), topic);
}
