//! The JSON objects that describe a cluster, in `PREFIXottla-clusters/STORE_ID/`. Aiven's plug-in ignores them.
//!
//! - `identity.json`: the [`Identity`].
//! - `topics-BROKER_ID.json` and `offsets-BROKER_ID.json`: the catalog, for a restore. Each broker writes its own
//!   [`Topics`] and [`Offsets`], so a reader takes the newest description of each item.
//!
//! Readers ignore unknown members. Topic ids are in Kafka's Base64 form, and times in milliseconds since 1970.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_protocol::Uuid;
use serde::{Deserialize, Serialize};

use super::upload::pieces_body;
use crate::ObjectBody;

/// The part of the keys between the prefix and the store id.
pub const DIRECTORY: &str = "ottla-clusters/";
/// The name of the [`Identity`].
pub const IDENTITY: &str = "identity.json";

/// The object that marks a store as a cluster's own.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The cluster id, for messages. A new cluster may reuse it, but never the store id.
    pub cluster_id: String,
    /// The ids of the topics that another cluster has taken over. This one neither copies nor deletes their segments.
    pub transferred_topics: BTreeSet<String>,
    /// The last takeover that found this cluster as the owner, by topic id. Only `ottla remote` reads them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub takeovers: BTreeMap<String, Takeover>,
    /// Until when a former owner may take a topic back from this cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undoable_until_ms: Option<i64>,
}

/// The origin of a fence.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Takeover {
    /// Counts the topic's takeovers. While all clusters are fenced, the highest marks the last owner.
    pub number: u64,
    /// The id of the new owner's `__remote_log_metadata`, which it has before it has a store id.
    pub successor: String,
}

impl Identity {
    /// Whether the cluster may change the objects of its topic.
    #[must_use]
    pub fn owns(&self, topic: Uuid) -> bool {
        !self.transferred_topics.contains(&topic.to_string())
    }
}

/// The topics in one broker's metadata.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topics {
    /// The time of writing.
    pub time_ms: i64,
    /// The offset of the metadata log that this describes.
    pub metadata_offset: i64,
    /// The checksum of the batch at that offset, which tells two histories with the same offsets apart.
    #[serde(default)]
    pub metadata_checksum: Option<u32>,
    /// The first producer id that the controller has not allocated.
    pub next_producer_id: i64,
    /// The topics by id, tiered or not. Internal topics and those with `ottla.remote.restore` are omitted.
    pub topics: BTreeMap<String, Topic>,
    /// The ids of the tiered topics that were recently deleted.
    pub deleted_topics: BTreeSet<String>,
    /// The topics whose settings here come from lost metadata with a longer retention, with the time of that catalog.
    #[serde(default)]
    pub unconfirmed_topics: BTreeMap<String, i64>,
    /// How often the broker writes its changes.
    #[serde(default)]
    pub interval_ms: Option<u64>,
}

/// A topic's definition.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topic {
    /// The topic's name.
    pub name: String,
    /// The partition count.
    pub partitions: i32,
    /// The replication factor of the first partition.
    pub replication_factor: i16,
    /// The highest leader epoch of any partition.
    pub leader_epoch: i32,
    /// The overrides of known, non-sensitive settings.
    pub settings: BTreeMap<String, String>,
    /// The broker's defaults for those of `cleanup.policy`, `retention.*` and `local.retention.*` that are not overridden.
    pub inherited: BTreeMap<String, String>,
}

/// The offsets of the tiered partitions that one broker leads, and of the groups that it coordinates.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offsets {
    /// The time of the description.
    pub time_ms: i64,
    /// The partitions by topic id and index.
    pub partitions: BTreeMap<String, BTreeMap<i32, PartitionOffsets>>,
    /// The committed offsets by partition of `__consumer_offsets`.
    pub coordinators: BTreeMap<i32, Coordinator>,
}

/// A leader's offsets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionOffsets {
    /// The leader epoch. The description with the highest one is the newest.
    pub leader_epoch: i32,
    /// The log start offset.
    pub log_start: i64,
    /// The first offset that was not copied.
    pub copied_end: i64,
    /// The high watermark.
    pub high_watermark: i64,
    /// The last leader epochs of the uncopied offsets, with their start offsets. They expose the segments of a
    /// discarded history before any other segment replaces those.
    #[serde(default)]
    pub epochs: Vec<(i32, i64)>,
    /// The time of this description, if it was carried over from an earlier object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub described_ms: Option<i64>,
}

/// The committed offsets for tiered topics in one partition of `__consumer_offsets`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coordinator {
    /// The leader epoch of that partition. The description with the highest one is the newest.
    pub leader_epoch: i32,
    /// The offsets by group id, topic id and partition index.
    pub groups: BTreeMap<String, BTreeMap<String, BTreeMap<i32, i64>>>,
}

/// Returns the key of a cluster's object.
#[must_use]
pub fn key(prefix: &str, store_id: Uuid, name: &str) -> String {
    format!("{prefix}{DIRECTORY}{store_id}/{name}")
}

/// Serializes one of this module's objects for an upload.
#[must_use]
pub fn body(object: &impl Serialize) -> Arc<dyn ObjectBody> {
    let Ok(json) = serde_json::to_vec(object) else {
        unreachable!("all map keys are strings or integers")
    };
    json_body(json.into())
}

/// Wraps a serialized object for an upload.
pub(crate) fn json_body(json: bytes::Bytes) -> Arc<dyn ObjectBody> {
    pieces_body(vec![json])
}
