//! The manifest and the layout of a topic backup.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::client::TopicPartition;
use crate::shared::backup::files::Checksums;

pub(crate) const MANIFEST: &str = "topics.json";
/// The settings that decide which records a topic keeps. A backup stores them even if the topic inherits them.
pub(crate) const RETENTION_KEYS: [&str; 6] = [
    "cleanup.policy",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];

/// The contents of [`MANIFEST`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Manifest {
    #[serde(default)]
    pub(crate) made: String,
    pub(crate) topics: Vec<Topic>,
    /// The classic, consumer and streams groups.
    #[serde(default)]
    pub(crate) groups: Vec<Group>,
    /// Separate from `groups`, which older releases restore with OffsetCommit.
    #[serde(default)]
    pub(crate) share_groups: Vec<Group>,
    #[serde(default)]
    pub(crate) records: u64,
    /// The total size of the segments.
    #[serde(default)]
    pub(crate) bytes: u64,
    #[serde(default)]
    pub(crate) skipped: Vec<String>,
    /// `None` in a backup of an older release.
    pub(crate) files: Option<Checksums>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Topic {
    pub(crate) topic: String,
    /// The topic id; `None` in a backup of an older release.
    #[serde(default)]
    pub(crate) id: Option<String>,
    pub(crate) partitions: i32,
    pub(crate) replicas: Option<i16>,
    /// The topic's own settings; the value of a sensitive one is `None`.
    #[serde(default)]
    pub(crate) settings: BTreeMap<String, Option<String>>,
    /// The values of the [`RETENTION_KEYS`] that the topic inherited; empty in a backup of an older release.
    #[serde(default)]
    pub(crate) inherited: BTreeMap<String, String>,
    /// Whether the topic is known to hold the state of a schema registry.
    #[serde(default)]
    pub(crate) is_registry: bool,
    /// Record counts by partition, omitting empty partitions.
    #[serde(default)]
    pub(crate) records: BTreeMap<i32, u64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Group {
    pub(crate) group: String,
    pub(crate) offsets: Vec<GroupOffset>,
    /// A share group's own settings. Unlike a consumer, it takes its isolation level and reset policy from them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) settings: BTreeMap<String, String>,
}

/// A committed offset, or a share group's start offset.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct GroupOffset {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    #[serde(default)]
    pub(crate) metadata: String,
}

impl Manifest {
    /// The groups of every type.
    pub(crate) fn all_groups(&self) -> impl Iterator<Item = &Group> {
        self.groups.iter().chain(&self.share_groups)
    }
}

impl GroupOffset {
    pub(crate) fn topic_partition(&self) -> TopicPartition {
        TopicPartition::new(&self.topic, self.partition)
    }
}

/// The path of a partition's records, relative to the backup directory.
pub(crate) fn segment(partition: &TopicPartition) -> String {
    format!("{partition}/00000000000000000000.log")
}
