//! The report of a partition leader: log offsets, and the timestamp of the record at a given offset.

use ottla_broker::Broker;
use ottla_protocol::ids::Offset;
use ottla_replication::PartitionKey;
use serde::{Deserialize, Serialize};

use crate::api::RemoteState;

/// A partition to report on, and the offset whose timestamp is wanted; -1 for none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PartitionOffset {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
}

/// The state of a partition on its leader.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PartitionState {
    #[serde(rename = "start")]
    pub(crate) log_start_offset: i64,
    #[serde(rename = "end")]
    pub(crate) high_watermark: i64,
    #[serde(rename = "stable")]
    pub(crate) last_stable_offset: i64,
    /// The size of the local log.
    pub(crate) bytes: u64,
    /// The timestamp of the record at the requested offset, in milliseconds since the Unix epoch. `None` if
    /// the offset is at or above the high watermark, or if reading the record would block on the disk.
    #[serde(rename = "written")]
    pub(crate) timestamp: Option<i64>,
    /// `None` unless the partition is tiered and its leader has loaded the remote log metadata.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) remote: Option<RemoteState>,
}

/// The state of each target, in order; `None` for a partition that this node does not lead.
pub(crate) fn collect(broker: &Broker, targets: &[PartitionOffset]) -> Vec<Option<PartitionState>> {
    targets.iter().map(|target| partition_state(broker, target)).collect()
}

fn partition_state(broker: &Broker, target: &PartitionOffset) -> Option<PartitionState> {
    let id = broker.image().topic(&target.topic)?.id;
    let partition = broker.partitions.get(id, target.partition)?;
    if broker.is_paused(&partition) {
        return None;
    }
    let key = PartitionKey { topic_id: id, index: partition.name.index };
    let status = broker.remote_log().and_then(|remote| remote.status(key));
    let state = partition.with_log(None, |log, offsets| {
        let at = Offset(target.offset.max(offsets.log_start.0));
        let wants_timestamp = target.offset >= 0 && at < offsets.high_watermark;
        let written =
            if wants_timestamp { log.cached_reader().written_at(at).ok().flatten() } else { None };
        PartitionState {
            log_start_offset: offsets.log_start.0,
            high_watermark: offsets.high_watermark.0,
            last_stable_offset: offsets.last_stable.0,
            bytes: log.size_bytes(),
            timestamp: written.map(|time| time.0).filter(|time| *time >= 0),
            remote: status.as_ref().map(|status| RemoteState {
                local_start_offset: log.local_log_start_offset().0,
                highest_remote_offset: status.highest_remote.0,
                bytes: status.remote_bytes,
                segments: status.remote_segments,
                copy_lag_bytes: status.copy_lag_bytes,
                copy_lag_segments: status.copy_lag_segments,
            }),
        }
    });
    state.ok()
}
