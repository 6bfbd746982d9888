//! Where partitions stand, and when a record was written.

use ottla_broker::Broker;
use ottla_protocol::ids::Offset;
use serde::{Deserialize, Serialize};

/// An offset in a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PartitionOffset {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
}

/// How a partition stands, as its leader knows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PartitionState {
    #[serde(rename = "start")]
    pub(crate) log_start_offset: i64,
    #[serde(rename = "end")]
    pub(crate) high_watermark: i64,
    #[serde(rename = "stable")]
    pub(crate) last_stable_offset: i64,
    /// Bytes of its log.
    pub(crate) bytes: u64,
    /// When the record at the offset was written, in milliseconds since 1970. `None` at the end, and where the
    /// disk would have to be waited for.
    #[serde(rename = "written")]
    pub(crate) timestamp: Option<i64>,
}

/// Looks at each place. `None` for partitions that are not led here.
pub(crate) fn collect(broker: &Broker, targets: &[PartitionOffset]) -> Vec<Option<PartitionState>> {
    targets.iter().map(|target| partition_state(broker, target)).collect()
}

fn partition_state(broker: &Broker, target: &PartitionOffset) -> Option<PartitionState> {
    let id = broker.image().topic(&target.topic)?.id;
    let partition = broker.partitions.get(id, target.partition)?;
    let state = partition.with_log(None, |log, offsets| {
        let at = Offset(target.offset.max(offsets.log_start.0));
        let is_behind = target.offset >= 0 && at < offsets.high_watermark;
        let written = is_behind.then(|| log.cached_reader().written_at(at).ok().flatten());
        PartitionState {
            log_start_offset: offsets.log_start.0,
            high_watermark: offsets.high_watermark.0,
            last_stable_offset: offsets.last_stable.0,
            bytes: log.size_bytes(),
            timestamp: written.flatten().map(|time| time.0).filter(|time| *time >= 0),
        }
    });
    state.ok()
}
