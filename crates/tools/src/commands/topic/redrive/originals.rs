//! Completes the dead letters of share groups and of Kafka Streams from their original records.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::records::Record;

use super::letter::{self, Origin};
use crate::client::admin::offsets::{IsolationLevel, OffsetSpec};
use crate::client::consume::RangeReader;
use crate::client::{Cluster, TopicPartition};
use crate::failure::{Outcome, failed};

/// How far an original's timestamp may be ahead of its dead letter's. The headers have no topic id, so a later record
/// is the only sign of a recreated topic. A producer's fast clock looks the same; `--trust-offsets` then overrides this.
const CLOCK_SKEW_MS: i64 = 1000;

/// The originals of some dead letters. The first use of a partition reads all that are wanted from it.
#[derive(Default)]
pub(super) struct Originals {
    unread: BTreeMap<TopicPartition, BTreeSet<i64>>,
    found: BTreeMap<(TopicPartition, i64), Record<'static>>,
}

/// The application's record, as far as it is known.
pub(super) struct Restored {
    pub(super) record: Record<'static>,
    pub(super) lacks_headers: bool,
}

impl Originals {
    pub(super) fn want(&mut self, origin: &Origin) {
        if let Some((partition, offset)) = position(origin) {
            self.unread.entry(partition).or_default().insert(offset);
        }
    }

    /// Returns the record that a dead letter stands for. Call this only for a confirmed origin, after [`Self::want`].
    pub(super) async fn restore(
        &mut self,
        letter: &Record<'static>,
        origin: Option<&Origin>,
        trusts_offsets: bool,
        cluster: &mut Cluster,
    ) -> Outcome<Restored> {
        let own = |lacks_headers| Restored {
            record: letter::without_failure(letter.clone()),
            lacks_headers,
        };
        let Some(key) = origin.and_then(position) else { return Ok(own(false)) };
        if let Some(offsets) = self.unread.remove(&key.0) {
            self.read(&key.0, &offsets, cluster).await?;
        }
        let has_content = letter.key.is_some() || letter.value.is_some();
        let original = self
            .found
            .get(&key)
            .filter(|it| !has_content || (&it.key, &it.value) == (&letter.key, &letter.value));
        let (partition, offset) = key;
        let is_later = |record: &Record<'_>| {
            record.timestamp.0 > letter.timestamp.0.saturating_add(CLOCK_SKEW_MS)
        };
        match original {
            Some(record) if !has_content && !trusts_offsets && is_later(record) => {
                Err(failed(format_args!(
                    "the record at offset {offset} of {partition} is newer than the dead letter, so the topic may have been \
                 recreated; if the producer's clock was ahead instead, pass --trust-offsets"
                )))
            }
            Some(record) => Ok(Restored { record: record.clone(), lacks_headers: false }),
            None if letter.value.is_some() => Ok(own(true)),
            None => Err(failed(format_args!(
                "it has no value, and its original at offset {offset} of {partition} is gone"
            ))),
        }
    }

    async fn read(
        &mut self,
        partition: &TopicPartition,
        offsets: &BTreeSet<i64>,
        cluster: &mut Cluster,
    ) -> Outcome {
        let end = match cluster
            .list_offsets_at(std::slice::from_ref(partition), OffsetSpec::Latest)
            .await
        {
            // A topic that the user may not describe gives another error.
            Err(failure) if failure.is_not_found() => return Ok(()),
            ends => ends?.remove(partition).ok_or_else(|| {
                failed(format_args!("the leader of {partition} returned no offsets"))
            })?,
        };
        let end = offsets.last().map_or(0, |last| last.saturating_add(1).min(end));
        // The group has received these records, whatever became of their transactions.
        let mut reader = RangeReader::new(partition, 0..end, IsolationLevel::ReadUncommitted);
        while let Some(next) = offsets.range(reader.position()..).next().filter(|next| **next < end)
        {
            reader.seek(*next);
            let records = reader.next_where(cluster, &|offset| offsets.contains(&offset)).await?;
            self.found.extend(
                records
                    .into_iter()
                    .flatten()
                    .map(|record| ((partition.clone(), record.offset.0), record)),
            );
        }
        Ok(())
    }
}

fn position(origin: &Origin) -> Option<(TopicPartition, i64)> {
    Some((TopicPartition::new(&origin.topic, origin.partition?), origin.offset?))
}
