//! Keeps a restored schema registry from assigning the ids that it assigned after its backup. Records elsewhere may
//! still use them, and would be decoded with the wrong schema.

use std::path::Path;

use ottla_protocol::records::{BatchView, Record, records};
use ottla_server::OfflineRegistry;

use crate::client::consume::LIMITS;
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
                let key = record.key.as_deref().unwrap_or_default();
                let value = record.value.as_deref().unwrap_or_default();
                let _ = self.state.replay(key, value, record.offset.0);
                self.last = Some(record.into_owned());
            }
        }
        Ok(())
    }

    /// The last id to skip. `skipped_before` is that of an earlier restore.
    pub(crate) fn skipped_id(&self, skipped_before: Option<i32>) -> i32 {
        skip(self.state.highest_id().max(skipped_before.unwrap_or(0)))
    }

    /// The records that skip the ids up to `id`; none for an empty topic. They have the timestamp and the headers of
    /// the last record, so that the registry does not take them for writes of another running registry.
    pub(crate) fn reservations(&self, id: i32) -> Vec<Record<'static>> {
        let Some(last) = &self.last else { return Vec::new() };
        let record = |(key, value): (Vec<u8>, Option<Vec<u8>>)| Record {
            key: Some(key.into()),
            value: value.map(Into::into),
            ..last.clone()
        };
        self.state.reservations(id).into_iter().map(record).collect()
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
