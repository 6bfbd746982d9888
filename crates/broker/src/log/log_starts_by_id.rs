//! Keeps a copy of `log-start-offset-checkpoint` that names topics by id, on brokers with tiered storage.
//!
//! An outdated file of Kafka's format may hold the offset of a deleted topic with the same name. A tiered log that
//! started there would delete its remote segments below that offset.

use std::path::Path;

use ottla_metadata::{Image, TopicImage};
use ottla_protocol::ids::{Offset, PartitionIndex};
use ottla_storage::dirs::{DirsError, files};
use ottla_storage::{Disk, EpochCache, checkpoint};

const FILE: &str = "ottla-log-start-offset-checkpoint";

/// One log directory's copy, as the previous process wrote it.
pub(super) struct LogStartsById(checkpoint::Offsets);

impl LogStartsById {
    /// Returns `None` if there is no copy, as in a directory of Kafka or an earlier release.
    pub(super) fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Self>, DirsError> {
        let bytes = files::read(disk, &dir.join(FILE))?;
        let parsed = bytes.map(|bytes| checkpoint::parse(&String::from_utf8_lossy(&bytes)));
        Ok(parsed.map(|offsets| Self(offsets.unwrap_or_default())))
    }

    /// Must precede the write of Kafka's file, so that no crash leaves a higher offset there.
    pub(super) fn write(
        disk: &dyn Disk,
        dir: &Path,
        image: &Image,
        entries: &[(&str, PartitionIndex, Offset)],
    ) -> Result<(), DirsError> {
        let by_id = entries.iter().filter_map(|&(topic, index, offset)| {
            Some((image.topic(topic)?.id.to_string(), index, offset))
        });
        let by_id: Vec<_> = by_id.collect();
        checkpoint::write(
            disk,
            dir,
            FILE,
            by_id.iter().map(|(id, index, offset)| (&**id, *index, *offset)),
        )
    }

    /// Lowers the `checkpointed` start offset of the log in `dir` to what this copy or the log's leader epochs
    /// confirm. The epochs count because Kafka and earlier releases leave the copy outdated.
    pub(super) fn confirm(
        &self,
        disk: &dyn Disk,
        dir: &Path,
        topic: &TopicImage,
        index: PartitionIndex,
        checkpointed: Offset,
    ) -> Result<Offset, DirsError> {
        let by_id = self.0.get(&(topic.id.to_string(), index)).copied().unwrap_or(Offset::ZERO);
        if checkpointed <= by_id {
            return Ok(checkpointed);
        }
        let epochs = files::read(disk, &dir.join("leader-epoch-checkpoint"))?.unwrap_or_default();
        let epochs = EpochCache::parse(&String::from_utf8_lossy(&epochs)).unwrap_or_default();
        let confirmed =
            epochs.entries().first().map_or(by_id, |first| first.start_offset.max(by_id));
        if confirmed < checkpointed {
            tracing::warn!(
                "ignoring the log start offset {checkpointed} of {}-{index} in {}: it may belong to a deleted topic \
                 with the same name; starting at {confirmed}",
                topic.name,
                checkpoint::LOG_START
            );
        }
        Ok(confirmed.min(checkpointed))
    }
}
