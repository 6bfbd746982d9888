//! `ottla mirror verify`: compares the committed records of both clusters.

mod comparison;
mod expiry;
mod reader;

use std::cell::RefCell;

use futures_util::future::join_all;
use ottla_client::failure::{Outcome, failed};
use ottla_client::{Cluster, TopicPartition, is_retriable, now_millis};
use serde::Serialize;

use self::comparison::Missing;
use self::reader::Reader;
use crate::inventory::{Inventory, Phase, Topic};
use crate::layout::Layout;
use crate::offsets::Bound;
use crate::store::Store;
use crate::topics::{self, Settings, is_purged_by_streams};
use crate::{Coverage, TopicSelection, visibility};

/// The number of partitions that are compared at a time.
const WORKERS: usize = 8;

/// The result of the command.
#[derive(Debug, Serialize)]
pub struct Verification {
    /// By topic and index.
    pub partitions: Vec<Verified>,
    /// The topics without a copy.
    #[serde(flatten)]
    pub coverage: Coverage,
    /// The mirror topics that are not compared, because the command or the mirror excludes them.
    pub excluded_topics: Vec<String>,
}

/// The result for one partition.
#[derive(Debug, Default, Serialize)]
pub struct Verified {
    /// The topic name.
    pub topic: String,
    /// The partition index.
    pub partition: i32,
    /// The records that are equal on both sides.
    pub compared: u64,
    /// The source's offsets beyond the mirrored ones.
    pub unmirrored_offsets: i64,
    /// The source's offsets before the destination's log start.
    pub expired_offsets: i64,
    /// The first difference, or why the comparison is incomplete.
    pub problem: Option<String>,
}

/// Compares the selected topics.
pub async fn verify(
    destination: &mut Cluster,
    source: &mut Cluster,
    selection: &TopicSelection,
) -> Outcome<Verification> {
    let mut store = Store::default();
    store.refresh(destination).await?;
    let inventory = Inventory::read(destination, selection, &store).await?;
    let (mut coverage, layout) = Coverage::read(source, &inventory, &store, selection).await?;
    for hidden in visibility::warnings(source, selection, false).await {
        coverage.add_loss(hidden);
    }
    let source_settings = topics::describe_at_leaders(source, &layout).await?;
    let queue = RefCell::new(inventory.topics.iter().flat_map(|(name, topic)| {
        let topic_layout =
            topic.origin.find(&layout, name).ok().or(inventory.layout.topics.get(name));
        (0..topic_layout.map_or(0, |it| it.partition_count()))
            .map(move |index| (TopicPartition::new(name, index), topic))
    }));
    let next = || queue.borrow_mut().next();
    let work = async |mut source: Cluster, mut destination: Cluster| {
        let mut results = Vec::new();
        while let Some((name, topic)) = next() {
            let mut result = Verified {
                topic: name.topic.clone(),
                partition: name.partition,
                ..Verified::default()
            };
            let original = Reader::new(&mut source, &name, layout.leader(&name));
            let copy = inventory
                .layout
                .leader(&name)
                .map(|it| Reader::new(&mut destination, &name, Some(it)));
            // The destination's settings stand in for those that the user may not describe on the source.
            let at_source = source_settings.get(&name.topic).and_then(|it| it.as_ref().ok());
            let copied = topic.settings.following(at_source.unwrap_or(&topic.settings));
            let checked = result.check(topic, &copied, &layout, original, copy).await;
            result.problem = checked.err().map(|it| it.to_string());
            results.push(result);
        }
        results
    };
    let results = join_all((0..WORKERS).map(|_| work(source.fork(), destination.fork()))).await;
    let mut partitions: Vec<_> = results.into_iter().flatten().collect();
    partitions.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    Ok(Verification { partitions, coverage, excluded_topics: inventory.excluded.clone() })
}

impl Verified {
    async fn check(
        &mut self,
        topic: &Topic,
        copied_settings: &Settings,
        source: &Layout,
        mut original: Reader<'_>,
        copy: Option<Reader<'_>>,
    ) -> Outcome {
        if matches!(&topic.phase, Phase::Promoted(it) if !it.is_recorded()) {
            return Err(failed(
                "the forced promotion could not record where the mirrored records end",
            ));
        }
        topic.origin.find(source, &self.topic).map_err(|stop| failed(stop.explain(&self.topic)))?;
        let mut copy = copy.ok_or_else(|| failed("the destination lacks this partition"))?;
        let copy_end = copy.offset(Bound::HighWatermark).await?;
        let end = match &topic.phase {
            Phase::Mirror(_) => Some(copy_end),
            Phase::Promoted(promotion) => {
                // A partition that the promotion does not list has no mirrored records.
                promotion.ends.get(&self.partition).copied().unwrap_or(Some(0))
            }
        };
        let end = end.ok_or_else(|| {
            failed("the partition was offline at the promotion, so its end is unknown")
        })?;
        let source_end = original.offset(Bound::HighWatermark).await?;
        let source_start = original.offset(Bound::LogStart).await?;
        let start = copy.offset(Bound::LogStart).await?.max(source_start);
        self.unmirrored_offsets = (source_end - end).max(0);
        self.expired_offsets = (start.min(end) - source_start).max(0);
        for (side, side_end) in [("source", source_end), ("destination", copy_end)] {
            if side_end < end {
                return Err(failed(format_args!(
                    "the {side} ends at offset {side_end}, but the mirror had reached {end}"
                )));
            }
        }
        original.seek(start);
        copy.seek(start);
        self.compare(topic, &mut original, &mut copy, end).await?;
        if self.expired_offsets > 0 && !is_purged_by_streams(&self.topic) {
            let expired = source_start..start.min(end);
            expiry::check(copied_settings, &mut original, &mut copy, expired, end).await?;
        }
        if matches!(topic.phase, Phase::Promoted(_)) {
            let log_end = match original.offset(Bound::LogEnd).await {
                Err(failure) if is_retriable(&failure) => return Err(failure),
                // Not every source has this lookup.
                found => found.unwrap_or(0).max(source_end),
            };
            if log_end > end {
                check_no_writes(&mut original, end..log_end).await?;
            }
        }
        Ok(())
    }

    async fn compare(
        &mut self,
        topic: &Topic,
        original: &mut Reader<'_>,
        copy: &mut Reader<'_>,
        end: i64,
    ) -> Outcome {
        let retention_ms = topic.settings.tombstone_retention_ms();
        let [mut at_source, mut at_destination] =
            ["source", "destination"].map(|side| Missing::new(side, retention_ms));
        loop {
            let (left, right) = (original.peek(end).await?, copy.peek(end).await?);
            let Some(record) = left.into_iter().chain(right).min_by_key(|it| it.offset) else {
                break;
            };
            match (original.take(record.offset), copy.take(record.offset)) {
                (Some(left), Some(right)) if left != right => {
                    return Err(failed(format_args!(
                        "the records at offset {} differ",
                        record.offset
                    )));
                }
                (Some(_), Some(_)) => {
                    self.compared += 1;
                    at_source.on_present(&record);
                    at_destination.on_present(&record);
                }
                (Some(_), None) => {
                    at_source.on_present(&record);
                    at_destination.on_absent(&record, copy.log_start, now_millis())?;
                }
                (None, _) => {
                    at_destination.on_present(&record);
                    at_source.on_absent(&record, original.log_start, now_millis())?;
                }
            }
        }
        copy.find_replacements(&mut at_destination, i64::MAX).await?;
        at_destination.finish(copy.log_start)?;
        original.find_replacements(&mut at_source, i64::MAX).await?;
        at_source.finish(original.log_start)
    }
}

/// Checks that the source's `offsets` after a promotion hold only markers and aborted records.
async fn check_no_writes(source: &mut Reader<'_>, offsets: std::ops::Range<i64>) -> Outcome {
    let stable_end = source.offset(Bound::LastStable).await?;
    source.seek(offsets.start);
    if stable_end >= offsets.end
        && source.peek(offsets.end).await?.is_none()
        && source.log_start == offsets.start
    {
        return Ok(());
    }
    Err(failed(format_args!(
        "the source has writes after the promotion, at offsets {} to {}; the destination lacks them",
        offsets.start,
        offsets.end - 1
    )))
}
