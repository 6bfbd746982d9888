//! `ottla mirror status`: the state and lag of each partition, from its checkpoint and the logs' ends.

use std::collections::BTreeSet;

use ottla_client::failure::Outcome;
use ottla_client::text::shell_word;
use ottla_client::time::show_millis;
use ottla_client::{Cluster, TopicPartition, now_millis};
use ottla_protocol::mirror::MirrorState;
use serde::Serialize;

use crate::advice;
use crate::checkpoint::Checkpoint;
pub use crate::checkpoint::State;
use crate::groups::OVERDUE_MS;
use crate::inventory::{Inventory, Phase};
use crate::layout::Layout;
use crate::offsets::{self, Bound, Found};
use crate::store::{Store, TOPIC};
use crate::{Coverage, TopicSelection, visibility};

/// The result of the command.
#[derive(Debug, Serialize)]
pub struct Status {
    /// By topic and index.
    pub partitions: Vec<PartitionStatus>,
    /// The topics without a copy.
    #[serde(flatten)]
    pub coverage: Coverage,
    /// The mirror topics that are left out, because the command or the mirror excludes them.
    pub excluded_topics: Vec<String>,
    /// Why some group offsets are not copied.
    pub group_offsets_problems: BTreeSet<String>,
    /// Whether such a problem keeps the group offsets out of date, although the records are current.
    pub group_offsets_stalled: bool,
}

/// One partition. Unknown values are `None`.
#[derive(Debug, Serialize)]
pub struct PartitionStatus {
    /// The topic name.
    pub topic: String,
    /// The partition index.
    pub partition: i32,
    /// The state.
    pub state: State,
    /// The end of the mirrored records.
    pub position: Option<i64>,
    /// The source's last stable offset.
    pub source_end: Option<i64>,
    /// The offsets that remain to be copied, up to the source's high watermark.
    pub lag_records: Option<i64>,
    /// For how long the source may have had records that the destination lacks.
    pub lag_ms: Option<i64>,
    /// The age of the copied group offsets.
    pub group_offsets_age_ms: Option<i64>,
    /// The offsets that the source deleted before they were copied.
    pub skipped_offsets: i64,
    /// The offsets beyond `source_end` that an open transaction holds back.
    pub unstable_offsets: i64,
    /// Why the partition has stopped.
    pub cause: Option<String>,
    /// The problem and its remedy.
    pub message: Option<String>,
}

/// The partitions of the source, with their current offsets.
struct SourceLogs {
    layout: Layout,
    last_stable: Found<i64>,
    high_watermarks: Found<i64>,
}

/// The result of looking up a partition's ends at the source.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LiveEnds {
    /// The command runs without the source.
    NotRequested,
    /// A lookup has failed, or the source no longer has the mirrored topic.
    Unknown,
    Found {
        last_stable: i64,
        high_watermark: i64,
    },
}

/// Reads the status. Without the source, its ends are those that the mirror last saw.
pub async fn status(
    destination: &mut Cluster,
    source: Option<&mut Cluster>,
    selection: &TopicSelection,
) -> Outcome<Status> {
    let mut store = Store::default();
    store.refresh(destination).await?;
    let now_ms = now_millis();
    let inventory = Inventory::read(destination, selection, &store).await?;
    let mut coverage = Coverage::reported(&inventory, &store, selection)?;
    let mut live = None;
    if let Some(source) = source {
        let layout = add_source(&mut coverage, source, &inventory, &store, selection).await?;
        live = Some(SourceLogs::read(source, layout).await);
    }
    let positions =
        offsets::list(destination, inventory.layout.partitions(), Bound::HighWatermark).await;
    let mut partitions = Vec::new();
    let mut group_offsets_problems = BTreeSet::new();
    let mut is_overdue = false;
    let mut are_records_current = true;
    let mut reporters = BTreeSet::new();
    for ((name, topic), layout) in inventory.topics.iter().zip(inventory.layout.topics.values()) {
        let mut source_partitions = 0;
        let mut mismatch = None;
        if let Some(source) = &live {
            match topic.origin.find(&source.layout, name) {
                Ok(source_topic) => source_partitions = source_topic.partition_count(),
                Err(stop) => mismatch = Some(stop),
            }
        }
        let is_excluded = store.is_excluded(topic.id);
        for index in 0..layout.partition_count().max(source_partitions) {
            let name = TopicPartition::new(name, index);
            let mut checkpoint =
                store.checkpoints.get(&(topic.id, index)).cloned().unwrap_or_default();
            checkpoint.is_excluded = is_excluded;
            let mut live_ends = live.as_ref().map_or(LiveEnds::NotRequested, |it| it.ends(&name));
            if let Some(stop) = &mismatch {
                checkpoint.mismatch = Some(stop.clone());
                live_ends = LiveEnds::Unknown;
            }
            let position = match &topic.phase {
                Phase::Promoted(promotion) => {
                    // A listed end may be `None`, and the position is then unknown. Only a partition that the
                    // promotion does not list has the position 0: nothing was copied to it.
                    promotion.ends.get(&index).copied().unwrap_or(Some(0))
                }
                Phase::Mirror(_) if index >= layout.partition_count() => Some(0),
                Phase::Mirror(_) => positions.get(&name).ok(),
            };
            if matches!(topic.phase, Phase::Mirror(_)) && checkpoint.group_offsets_problem.is_some()
            {
                if reporters.insert(checkpoint.owner.clone()) {
                    group_offsets_problems
                        .extend(store.group_offsets_problem(&checkpoint).map(str::to_owned));
                }
                is_overdue |= are_group_offsets_overdue(&checkpoint);
            }
            let status =
                PartitionStatus::new(name, &topic.phase, &checkpoint, position, live_ends, now_ms);
            are_records_current &= status.has_current_records(&checkpoint, now_ms);
            partitions.push(status);
        }
    }
    Ok(Status {
        partitions,
        coverage,
        excluded_topics: inventory.excluded,
        group_offsets_problems,
        group_offsets_stalled: is_overdue && are_records_current,
    })
}

fn are_group_offsets_overdue(checkpoint: &Checkpoint) -> bool {
    let age_ms = checkpoint.written_ms.saturating_sub(checkpoint.group_offsets_ms.unwrap_or(0));
    age_ms > OVERDUE_MS.max(checkpoint.lease_ms)
}

impl SourceLogs {
    async fn read(source: &mut Cluster, layout: Layout) -> Self {
        let last_stable = offsets::list(source, layout.partitions(), Bound::LastStable).await;
        let high_watermarks =
            offsets::list(source, layout.partitions(), Bound::HighWatermark).await;
        Self { layout, last_stable, high_watermarks }
    }

    fn ends(&self, name: &TopicPartition) -> LiveEnds {
        let Ok(last_stable) = self.last_stable.get(name) else { return LiveEnds::Unknown };
        let Ok(high_watermark) = self.high_watermarks.get(name) else { return LiveEnds::Unknown };
        LiveEnds::Found { last_stable, high_watermark }
    }
}

/// Adds what only the source shows to the mirror's report. Returns the source's layout of the inventory's topics.
async fn add_source(
    coverage: &mut Coverage,
    source: &mut Cluster,
    inventory: &Inventory,
    store: &Store,
    selection: &TopicSelection,
) -> Outcome<Layout> {
    let (mut found, layout) = Coverage::read(source, inventory, store, selection).await?;
    // A mirror that does not create a new topic either reports that in its next round, or is stalled.
    found.missing_topics.retain(|missing| !missing.is_new);
    let mut checkpoints = inventory.topics.values().flat_map(|topic| store.of_topic(topic.id));
    let copies_groups = checkpoints.any(|checkpoint| checkpoint.group_offsets_ms.is_some());
    found.add_warnings(std::mem::take(&mut coverage.warnings));
    found.add_warnings(visibility::warnings(source, selection, copies_groups).await);
    *coverage = found;
    Ok(layout)
}

impl PartitionStatus {
    fn new(
        name: TopicPartition,
        phase: &Phase,
        checkpoint: &Checkpoint,
        position: Option<i64>,
        live_ends: LiveEnds,
        now_ms: i64,
    ) -> Self {
        let (state, mut message) = explain(&name, phase, checkpoint, now_ms);
        let is_promoted = state == State::Promoted;
        let has_lookup_failed = position.is_none() || live_ends == LiveEnds::Unknown;
        if message.is_none() && !is_promoted && has_lookup_failed {
            message = Some("the lag is unknown, because a leader is unavailable".to_owned());
        }
        let reported = checkpoint.source_end.zip(checkpoint.high_watermark());
        let copied = position.unwrap_or(0);
        // The range runs from the source's last stable offset to its high watermark.
        let ends = match live_ends {
            LiveEnds::NotRequested => {
                reported.map(|(stable, end)| stable.max(copied)..end.max(copied))
            }
            LiveEnds::Unknown => None,
            LiveEnds::Found { last_stable, high_watermark } => Some(last_stable..high_watermark),
        };
        let lag_records =
            position.and_then(|position| checkpoint.lag(position, ends.as_ref().map(|it| it.end)));
        let is_left_behind = is_promoted && lag_records > Some(0);
        if message.is_none() && is_left_behind {
            message = Some(format!(
                "the source has later offsets; run `{}`",
                advice::verify(&name.topic)
            ));
        }
        let is_in_sync = state == State::Mirroring && lag_records == Some(0) && message.is_none();
        let lag_ms = if let Phase::Promoted(promotion) = phase {
            promotion.lag_ms
        } else if is_in_sync {
            Some(0)
        } else {
            checkpoint.lag_ms(now_ms)
        };
        let offsets_ms = if is_promoted { None } else { checkpoint.group_offsets_ms };
        let stop = if state == State::Stopped { checkpoint.stopped() } else { None };
        Self {
            topic: name.topic,
            partition: name.partition,
            state,
            position,
            source_end: ends.as_ref().map(|it| it.start),
            lag_records,
            lag_ms,
            group_offsets_age_ms: offsets_ms.map(|at| now_ms.saturating_sub(at).max(0)),
            skipped_offsets: checkpoint.skipped_offsets,
            unstable_offsets: ends
                .map_or(checkpoint.unstable_offsets, |it| (it.end - it.start).max(0)),
            cause: stop.map(|stop| stop.cause.to_string()),
            message,
        }
    }

    /// Whether the partition's records are too recent to explain old group offsets.
    fn has_current_records(&self, checkpoint: &Checkpoint, now_ms: i64) -> bool {
        // The records behind an open transaction cannot be copied, so they do not excuse old offsets.
        let behind_ms = if checkpoint.has_caught_up {
            let behind_stable_ms = checkpoint.behind_ms(now_ms);
            self.lag_ms.map(|lag_ms| lag_ms.min(behind_stable_ms))
        } else {
            self.lag_ms
        };
        self.state == State::Promoted || behind_ms.is_some_and(|ms| ms < OVERDUE_MS)
    }
}

/// Returns a partition's state, and its problem with the remedy.
fn explain(
    name: &TopicPartition,
    phase: &Phase,
    checkpoint: &Checkpoint,
    now_ms: i64,
) -> (State, Option<String>) {
    if matches!(phase, Phase::Promoted(_)) {
        return (State::Promoted, None);
    }
    if matches!(phase, Phase::Mirror(MirrorState::Promoting)) {
        let message = "a promotion has begun; if it was interrupted, repeat it";
        return (State::Promoting, Some(message.to_owned()));
    }
    if let Some(stop) = checkpoint.stopped() {
        return (State::Stopped, Some(stop.explain(&name.topic)));
    }
    if let Some(message) = explain_stall(checkpoint, now_ms) {
        return (State::Stalled, Some(message));
    }
    let state = checkpoint.state(checkpoint.written_ms);
    if state == State::Failing {
        return (state, Some(checkpoint.failure().to_owned()));
    }
    if checkpoint.waits_for_transaction() {
        return (state, Some(explain_transaction(name, checkpoint)));
    }
    (state, checkpoint.error.clone())
}

/// Returns why no mirror copies the partition; `None` if one does.
fn explain_stall(checkpoint: &Checkpoint, now_ms: i64) -> Option<String> {
    if checkpoint.is_excluded {
        return Some(
            "the mirror runs with --exclude for this topic, so the copy is stale".to_owned(),
        );
    }
    if checkpoint.owner.is_empty() {
        return Some("no mirror has reported yet; check `ottla mirror run`".to_owned());
    }
    if checkpoint.is_leased(now_ms) {
        return None;
    }
    let since = show_millis(checkpoint.written_ms);
    Some(format!(
        "no mirror has reported since {since}; check that `ottla mirror run` runs and can write to {TOPIC}"
    ))
}

fn explain_transaction(name: &TopicPartition, checkpoint: &Checkpoint) -> String {
    let TopicPartition { topic, partition } = name;
    let offset = checkpoint.source_end.unwrap_or_default();
    let source = advice::at_source();
    format!(
        "a transaction is open on the source at offset {offset}; wait for its producer or its timeout. If \
         `{source} txn list --hanging --topic={}` shows it, run `{source} txn abort --start-offset {offset} {}` as an \
         administrator, which discards its records",
        shell_word(topic),
        ottla_client::advice::operands(&[&format!("{topic}:{partition}")])
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkpoint::Cause;

    #[test]
    fn a_partition_is_mirroring_only_while_a_healthy_mirror_holds_its_lease() {
        const NOW_MS: i64 = 10_000_000;
        let healthy = Checkpoint {
            owner: "instance".to_owned(),
            written_ms: NOW_MS,
            healthy_ms: NOW_MS,
            lease_ms: 1000,
            source_end: Some(0),
            ..Checkpoint::default()
        };
        let stop = Some(Cause::SourceTruncated.with("evidence"));
        for (row, checkpoint, expected) in [
            ("healthy", healthy.clone(), State::Mirroring),
            ("stopped", Checkpoint { stop, is_excluded: true, ..healthy.clone() }, State::Stopped),
            ("excluded", Checkpoint { is_excluded: true, ..healthy.clone() }, State::Stalled),
            ("no owner", Checkpoint { owner: String::new(), ..healthy.clone() }, State::Stalled),
            (
                "expired",
                Checkpoint { written_ms: NOW_MS - 1000, ..healthy.clone() },
                State::Stalled,
            ),
            ("failing", Checkpoint { healthy_ms: 0, ..healthy.clone() }, State::Failing),
        ] {
            let name = TopicPartition::new("t", 0);
            let phase = Phase::Mirror(MirrorState::Active);
            let (state, message) = explain(&name, &phase, &checkpoint, NOW_MS);
            assert_eq!(state, expected, "{row}");
            assert_eq!(message.is_none(), expected == State::Mirroring, "{row}");
        }
    }
}
