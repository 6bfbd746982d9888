//! Advances every counter that must never repeat a value.
//!
//! The margins cover the values that only lost nodes, clients or remote storage have seen.

use ottla_metadata::TopicImage;
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_raft::SnapshotKey;

use super::{RecoveryError, Report};

const RAFT_EPOCH_MARGIN: i64 = 1000;
/// The margin of leader epochs and of partition epochs.
const EPOCH_MARGIN: i64 = 100_000;
/// The margin of metadata offsets, and so of broker epochs.
const OFFSET_MARGIN: i64 = 1_000_000_000;
const PRODUCER_ID_MARGIN: i64 = 1_000_000_000;

/// The values from which a recovered cluster continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Counters {
    /// The end offset and Raft epoch of the new snapshot.
    pub snapshot: SnapshotKey,
    /// The leader epoch of every partition.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch of every partition.
    pub partition_epoch: i32,
    /// The first producer id to allocate.
    pub next_producer_id: i64,
}

impl Counters {
    pub(super) fn past(reports: &[Report], plan_id: u64) -> Result<Self, RecoveryError> {
        let nodes = || reports.iter().map(|report| &report.node);
        let logs = || nodes().flat_map(|node| &node.replicas);
        let partitions = || {
            reports.iter().flat_map(|report| report.image.topics()).flat_map(TopicImage::partitions)
        };
        let raft_epochs = nodes().map(|node| node.election_epoch.max(node.metadata_epoch));
        let leader_epochs = partitions()
            .map(|(_, it)| it.leader_epoch.0)
            .chain(logs().map(|log| log.highest_epoch));
        let partition_epochs = partitions().map(|(_, it)| it.partition_epoch);
        let blocks = reports.iter().filter_map(|report| report.image.producer_id_block());
        let producer_ids =
            blocks.map(|block| block.next).chain(logs().map(|log| log.highest_producer_id));
        // Two plans must not start at the same values: replicas compare only epochs and offsets.
        let spread = |margin: i64| margin + plan_id.cast_signed().rem_euclid(margin);
        Ok(Self {
            snapshot: SnapshotKey {
                end: Offset(advance(
                    "metadata offset",
                    nodes().map(|node| node.metadata_end),
                    spread(OFFSET_MARGIN),
                )?),
                epoch: LeaderEpoch(advance("Raft epoch", raft_epochs, RAFT_EPOCH_MARGIN)?),
            },
            leader_epoch: LeaderEpoch(advance(
                "leader epoch",
                leader_epochs,
                spread(EPOCH_MARGIN),
            )?),
            partition_epoch: advance("partition epoch", partition_epochs, EPOCH_MARGIN)?,
            next_producer_id: advance("producer ID", producer_ids, spread(PRODUCER_ID_MARGIN))?,
        })
    }
}

fn advance<T: Into<i64> + TryFrom<i64>>(
    name: &str,
    values: impl Iterator<Item = T>,
    margin: i64,
) -> Result<T, RecoveryError> {
    let highest = values.map(Into::into).fold(0, i64::max);
    highest.checked_add(margin).and_then(|next| T::try_from(next).ok()).ok_or_else(|| {
        RecoveryError::Rejected(format!(
            "failed to advance the {name} {highest} by {margin}: it would overflow; search the reports \
             for that value, and move the corrupt log out of its log directory"
        ))
    })
}
