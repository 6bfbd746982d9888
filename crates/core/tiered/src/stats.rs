//! The counters and gauges behind Kafka's tiered storage metrics.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytestring::ByteString;
use ottla_locks::Mutex;
use ottla_protocol::ids::Offset;
use ottla_replication::partition::PartitionName;
use ottla_runtime::Counter;

/// A topic's traffic to and from remote storage on this broker.
#[derive(Debug, Default)]
pub struct TopicStats {
    /// Bytes of segments that were copied.
    pub copy_bytes: Counter,
    /// Attempts to copy a segment.
    pub copy_requests: Counter,
    /// Failed attempts to copy a segment.
    pub copy_errors: Counter,
    /// Bytes of records served from remote storage.
    pub fetch_bytes: Counter,
    /// Reads of a partition from remote storage.
    pub fetch_requests: Counter,
    /// Failed reads from remote storage.
    pub fetch_errors: Counter,
    /// Attempts to delete a segment.
    pub delete_requests: Counter,
    /// Failed attempts to delete a segment.
    pub delete_errors: Counter,
    /// Attempts to download a follower's leader epochs and producer state.
    pub build_state_requests: Counter,
    /// Failed attempts to download a follower's leader epochs and producer state.
    pub build_state_errors: Counter,
}

/// This broker's counters.
#[derive(Debug, Default)]
pub struct RemoteStats {
    topics: Mutex<BTreeMap<ByteString, Arc<TopicStats>>>,
    /// Milliseconds for which the copy quota delayed copies.
    pub copy_throttle_ms: Counter,
    /// Milliseconds for which the fetch quota delayed reads.
    pub fetch_throttle_ms: Counter,
    /// Completed rounds of the periodic tasks.
    pub task_rounds: Counter,
    /// Completed rounds of the catalog writer, including those that failed.
    pub catalog_rounds: Counter,
    /// Finished downloads.
    pub downloads: Counter,
    /// Bytes that were downloaded.
    pub download_bytes: Counter,
    /// The total duration of the finished downloads, in milliseconds.
    pub download_ms: Counter,
}

impl RemoteStats {
    /// Returns a topic's counters.
    pub(crate) fn topic(&self, name: &ByteString) -> Arc<TopicStats> {
        Arc::clone(self.topics.lock().entry(name.clone()).or_default())
    }

    /// Drops the counters of the topics that `keep` rejects.
    pub(crate) fn retain(&self, keep: impl Fn(&str) -> bool) {
        self.topics.lock().retain(|name, _| keep(name));
    }

    /// Returns the counters of every topic that has used remote storage, by name.
    #[must_use]
    pub fn topics(&self) -> Vec<(ByteString, Arc<TopicStats>)> {
        self.topics.lock().iter().map(|(name, stats)| (name.clone(), Arc::clone(stats))).collect()
    }
}

/// The state of a partition that this broker leads, as of its latest task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionStatus {
    /// The partition.
    pub name: PartitionName,
    /// The first offset on the local disk.
    pub local_start: Offset,
    /// The last offset in remote storage, or -1.
    pub highest_remote: Offset,
    /// The size of the local log.
    pub local_bytes: u64,
    /// The size of the readable remote segments, before compression.
    pub remote_bytes: u64,
    /// The number of remote segments in every state.
    pub remote_segments: u64,
    /// The size of the sealed segments that are not copied yet.
    pub copy_lag_bytes: u64,
    /// The number of sealed segments that are not copied yet.
    pub copy_lag_segments: u64,
    /// The size of the remote segments that await deletion.
    pub delete_lag_bytes: u64,
    /// The number of remote segments that await deletion.
    pub delete_lag_segments: u64,
    /// The size of the whole log that `retention.bytes` applies to.
    pub total_bytes: u64,
    /// How long the computation of these sizes took.
    pub computed_in: Duration,
}
