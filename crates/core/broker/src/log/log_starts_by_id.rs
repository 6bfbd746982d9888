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

/// A topic name, a partition and its log start offset.
type Entry<'a> = (&'a str, PartitionIndex, Offset);

/// One log directory's copy.
pub(super) struct LogStartsById(checkpoint::Offsets);

impl LogStartsById {
    /// Returns `None` if there is no copy, as in a directory of Kafka or an earlier release.
    pub(super) fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Self>, DirsError> {
        let bytes = files::read(disk, &dir.join(FILE))?;
        let parsed = bytes.map(|bytes| checkpoint::parse(&String::from_utf8_lossy(&bytes)));
        Ok(parsed.map(|offsets| Self(offsets.unwrap_or_default())))
    }

    /// Copies the entries of Kafka's file. Those of `unopened` logs are not confirmed yet, so they keep their
    /// `previous` offsets.
    pub(super) fn new(
        image: &Image,
        open: &[Entry<'_>],
        unopened: &[Entry<'_>],
        previous: Option<&Self>,
    ) -> Self {
        let by_id = |&(topic, index, offset): &Entry<'_>| {
            Some(((image.topic(topic)?.id.to_string(), index), offset))
        };
        let kept = unopened.iter().filter_map(by_id).filter_map(|(key, offset)| {
            let offset = previous.map_or(Some(offset), |copy| copy.0.get(&key).copied())?;
            Some((key, offset))
        });
        Self(kept.chain(open.iter().filter_map(by_id)).collect())
    }

    /// Must precede the write of Kafka's file, so that no crash leaves a higher offset there.
    pub(super) fn write(&self, disk: &dyn Disk, dir: &Path) -> Result<(), DirsError> {
        checkpoint::write(
            disk,
            dir,
            FILE,
            self.0.iter().map(|((id, index), offset)| (&**id, *index, *offset)),
        )
    }

    /// Whether the directory held a log of this very topic when the copy was written.
    pub(super) fn lists(&self, topic: &TopicImage, index: PartitionIndex) -> bool {
        self.0.contains_key(&(topic.id.to_string(), index))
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

#[cfg(test)]
mod tests {
    use ottla_fixtures::fake::{LOCAL, image, topic};

    use super::*;

    #[test]
    fn an_unopened_log_keeps_its_confirmed_offset() {
        let image = image(topic("orders", &[LOCAL], 0));
        let at = |offset| [("orders", PartitionIndex(0), Offset(offset))];
        for confirmed in [&at(2)[..], &[]] {
            let previous = LogStartsById::new(&image, confirmed, &[], None);
            assert_eq!(previous.0.len(), confirmed.len());
            assert_eq!(LogStartsById::new(&image, &[], &at(9), Some(&previous)).0, previous.0);
        }
    }
}
