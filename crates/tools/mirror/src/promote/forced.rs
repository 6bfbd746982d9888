//! A promotion without the source. In a disaster the destination may be degraded too, so only the changes of state
//! must succeed; a failure of another step is a warning.

use ottla_client::failure::{Failure, Outcome, check};
use ottla_client::{Cluster, TopicPartition, now_millis, retry_until};
use ottla_protocol::mirror::MirrorState::{Active, Promoting};
use ottla_protocol::records::Record;

use super::{Promoter, Report};
use crate::batches::fetch_records;
use crate::checkpoint::Promotion;
use crate::groups::{self, Listing, Query};
use crate::inventory::{Inventory, Topic};
use crate::layout::{Layout, Leader};
use crate::offsets::{self, Bound, Found};
use crate::store::Store;
use crate::{Coverage, Selection, TopicSelection};

/// Promotes the topics with the records and group offsets that they have.
pub async fn forced(
    destination: &mut Cluster,
    topics: &TopicSelection,
    groups: &Selection,
    dry_run: bool,
) -> Outcome<Report> {
    let mut store = Store::default();
    let loaded = store.refresh(destination).await;
    let inventory = Inventory::read(destination, topics, &store).await?;
    let missing = describe_missing(&inventory, &store, topics)
        .unwrap_or_else(|failure| vec![format!("topics may be missing: {failure}")]);
    let mut promoter = Promoter::new(destination, store, inventory, dry_run);
    promoter.report.warnings.extend(missing);
    if promoter.topics.is_empty() {
        return Ok(promoter.report);
    }
    promoter.warn_on_error("the lag is unknown", loaded);
    promoter.set_state(Active, Some(Promoting)).await?;
    let confirmed = promoter.await_state(Some(Promoting)).await;
    promoter.warn_on_error("a mirror may have appended after the recorded end", confirmed);

    let layout = Layout::read(promoter.destination, &promoter.selection).await?;
    let ends = offsets::list(promoter.destination, layout.partitions(), Bound::LogEnd).await;
    promoter.move_offsets_into_logs(groups, &layout, &ends).await;
    let mut promotions = Vec::new();
    for (name, topic) in &promoter.topics {
        let count = layout.topics.get(name).map_or(0, |it| it.partition_count());
        let ends =
            (0..count).map(|index| (index, ends.get(&TopicPartition::new(name, index)).ok()));
        promotions.push(with_lag(&promoter.store, topic, ends.collect()));
        let mut checkpoints = promoter.store.of_topic(topic.id);
        if promoter.store.is_excluded(topic.id) {
            let stale = format!(
                "the mirror had excluded {name}, so its records and group offsets are stale"
            );
            promoter.report.warnings.push(stale);
        }
        if let Some(stop) = checkpoints.clone().find_map(|it| it.stopped()) {
            promoter
                .report
                .warnings
                .push(format!("the mirror of {name} had stopped: {}", stop.evidence));
        }
        let unstable: i64 = checkpoints.clone().map(|it| it.unstable_offsets).sum();
        if unstable > 0 {
            promoter.report.warnings.push(format!(
                "the lag of {name} includes {unstable} offsets that an open transaction held back"
            ));
        }
        if let Some(problem) = checkpoints.clone().find_map(|it| it.group_offsets_problem.as_ref())
        {
            promoter
                .report
                .warnings
                .push(format!("group offsets on {name} may be old or missing: {problem}"));
        } else if !groups.is_empty() && checkpoints.any(|it| it.group_offsets_ms.is_none()) {
            promoter.report.warnings.push(format!(
                "the mirror has not reported a copy of all group offsets on {name}; a group without offsets starts at \
                 its auto.offset.reset, and offsets on other topics may be ahead of this topic's records"
            ));
        }
    }
    let recorded = promoter.record(promotions).await;
    promoter.warn_on_error("`ottla mirror verify` cannot compare the topics", recorded);
    promoter.finish().await
}

/// Visits the committed records of a partition, which may still belong to a mirror topic.
pub async fn read_partition(
    cluster: &mut Cluster,
    name: &TopicPartition,
    visit: &mut dyn FnMut(&Record<'_>) -> Outcome,
) -> Outcome {
    let mut next = 0;
    retry_until(cluster.deadline(), async || {
        let (_, leader) = Leader::find(cluster, name).await?;
        let partitions = || [(name.clone(), leader)];
        next = next.max(offsets::list(cluster, partitions(), Bound::LogStart).await.get(name)?);
        let end = offsets::list(cluster, partitions(), Bound::HighWatermark).await.get(name)?;
        while next < end {
            let from = next;
            next = fetch_records(cluster, name, leader, from, visit).await?;
            if next == from {
                let message = format!("{name} returns no record at offset {next}");
                return Err(Failure::Unreachable(message));
            }
        }
        Ok(())
    })
    .await
}

/// Names what the selection covers, but the mirror has not copied.
fn describe_missing(
    inventory: &Inventory,
    store: &Store,
    topics: &TopicSelection,
) -> Outcome<Vec<String>> {
    let coverage = Coverage::reported(inventory, store, topics)?;
    let mut warnings = Vec::new();
    for missing in &coverage.missing_topics {
        let name = &missing.topic;
        warnings
            .push(format!("topic {name} was not mirrored, so the destination lacks its records"));
    }
    warnings.extend(coverage.warnings);
    for pattern in topics.excluded.unmatched(inventory.all_names())? {
        warnings.push(format!("--exclude {pattern} matches no topic on the destination"));
    }
    Ok(warnings)
}

fn with_lag(
    store: &Store,
    topic: &Topic,
    ends: std::collections::BTreeMap<i32, Option<i64>>,
) -> Promotion {
    let checkpoint = |index: &i32| store.checkpoints.get(&(topic.id, *index));
    let lags = ends.iter().map(|(index, end)| {
        checkpoint(index).and_then(|it| it.lag(end.unwrap_or(it.position), it.high_watermark()))
    });
    Promotion {
        origin: topic.origin.0.clone(),
        forced: true,
        lag_records: lags.sum(),
        lag_ms: ends
            .keys()
            .try_fold(0, |most, index| Some(checkpoint(index)?.lag_ms(now_millis())?.max(most))),
        ends,
    }
}

fn moved(group: &str, name: &TopicPartition, offset: i64, dry_run: bool) -> String {
    let verb = if dry_run { "would start" } else { "now starts" };
    format!(
        "the committed offset of group {group} was outside the log of {name}, and the group \
        {verb} at offset {offset}"
    )
}

impl Promoter<'_> {
    fn warn_on_error(&mut self, consequence: &str, result: Outcome) {
        self.report
            .warnings
            .extend(result.err().map(|failure| format!("{consequence}: {failure}")));
    }

    /// The log start follows the source sooner than the group offsets do. A consumer whose offset is out of range
    /// would skip to the log end by default.
    async fn move_offsets_into_logs(
        &mut self,
        groups: &Selection,
        layout: &Layout,
        ends: &Found<i64>,
    ) {
        let starts = offsets::list(self.destination, layout.partitions(), Bound::LogStart).await;
        let query = Query { groups, topics: &self.selection, require_stable: false };
        let listing = Listing::read(self.destination, query).await;
        self.report.warnings.extend(listing.describe_unmatched(groups));
        let Listing { offsets, mut failures, .. } = listing;
        for (group, mut commits) in offsets {
            commits.retain(|name, commit| {
                let moved = commit
                    .offset
                    .max(starts.get(name).unwrap_or(0))
                    .min(ends.get(name).unwrap_or(i64::MAX));
                std::mem::replace(&mut commit.offset, moved) != moved
            });
            let committed = self.commit(&group, &commits).await.and_then(|rejected| {
                for (name, commit) in
                    commits.iter().filter(|(name, _)| !rejected.contains_key(name))
                {
                    self.report.warnings.push(moved(
                        &group,
                        name,
                        commit.offset,
                        self.report.dry_run,
                    ));
                }
                let code = rejected.into_values().find(|code| !groups::is_in_use(*code));
                check(format_args!("group {group}"), code.unwrap_or(0), None)
            });
            failures.extend(committed.err());
            self.report.groups.push(group);
        }
        failures
            .into_iter()
            .for_each(|it| self.warn_on_error("a group's offset may be out of range", Err(it)));
    }
}
