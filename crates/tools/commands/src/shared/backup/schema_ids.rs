//! Keeps a restored schema registry from assigning the ids that it assigned after its backup. The same holds for a
//! mirrored one after a forced promotion. Records elsewhere may still use them, and would be decoded with the wrong schema.

use std::path::Path;

use ottla_protocol::records::{BatchView, Compression, Record, records};
use ottla_server::OfflineRegistry;

use crate::client::Cluster;
use crate::client::consume::LIMITS;
use crate::client::produce::{Producer, ProducerConfig};
use crate::failure::Outcome;
use crate::logdump::segment::Entries;

/// The number of ids that a restored registry skips.
const SKIPPED_IDS: i32 = 1_000_000;

/// The contents of a registry's topic.
#[derive(Default)]
pub(crate) struct RestoredRegistry {
    state: OfflineRegistry,
    last: Option<Record<'static>>,
}

impl RestoredRegistry {
    /// Replays a segment. Skips what a registry could not read either; the backup's verification reports corruption.
    pub(crate) fn read(&mut self, segment: &Path) -> Outcome {
        for (_, entry) in Entries::open(segment)?.map_while(Result::ok) {
            let Ok(batch) = BatchView::parse(&entry) else { continue };
            if batch.header().is_control() || batch.verify_crc().is_err() {
                continue;
            }
            for record in records(&batch, &LIMITS).into_iter().flatten().map_while(Result::ok) {
                self.replay(record);
            }
        }
        Ok(())
    }

    pub(crate) fn replay(&mut self, record: Record<'_>) {
        let key = record.key.as_deref().unwrap_or_default();
        let value = record.value.as_deref().unwrap_or_default();
        let _ = self.state.replay(key, value, record.offset.0);
        self.last = Some(record.into_owned());
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.last.is_none()
    }

    /// The last id to skip. `skipped_before` is that of an earlier restore.
    pub(crate) fn skipped_id(&self, skipped_before: Option<i32>) -> i32 {
        skip(self.state.highest_id().max(skipped_before.unwrap_or(0)))
    }

    /// Appends the records that skip the ids up to `id`; none to an empty topic. They have the timestamp and the
    /// headers of the last record, so that the registry does not take them for writes of another running registry.
    pub(crate) async fn reserve(&self, cluster: &mut Cluster, topic: &str, id: i32) -> Outcome {
        let Some(last) = &self.last else { return Ok(()) };
        let config = ProducerConfig { compression: Compression::Lz4, acks: -1 };
        let mut producer = Producer::new(cluster, config).await?;
        for (key, value) in self.state.reservations(id) {
            let record =
                Record { key: Some(key.into()), value: value.map(Into::into), ..last.clone() };
            producer.append(cluster, topic, Some(0), record).await?;
        }
        producer.flush(cluster).await
    }
}

/// The sentence that states the skipped ids.
pub(crate) fn describe(skipped_id: i32) -> String {
    format!(
        "Ottla's schema registry skips the ids up to {skipped_id}, so that it reuses none that was assigned after the backup."
    )
}

/// Leaves at least half of the remaining ids.
fn skip(highest: i32) -> i32 {
    highest + SKIPPED_IDS.min(i32::MAX.saturating_sub(highest) / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_never_uses_up_the_ids() {
        let expected = [1_000_000, 1_000_041, i32::MAX - 5, i32::MAX];
        assert_eq!([0, 41, i32::MAX - 10, i32::MAX].map(skip), expected);
    }
}
