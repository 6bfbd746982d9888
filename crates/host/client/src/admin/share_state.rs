//! The exact positions of a share group.
//!
//! A partition leader stores an acknowledgement together with the start offset from before it. The start
//! offset that Apache Kafka and earlier releases describe is therefore too low, even for an idle group. Only
//! ReadShareGroupState returns the acknowledgements, and it requires ClusterAction.

use std::collections::BTreeMap;
use std::ops::Range;

use ottla_protocol::messages::ReadShareGroupStateRequest;
use ottla_protocol::messages::read_share_group_state_request::{PartitionData, ReadStateData};
use ottla_protocol::messages::read_share_group_state_response::StateBatch;
use ottla_protocol::{ErrorCode, Uuid};

use crate::failure::{Outcome, check};
use crate::{Cluster, TopicPartition};

/// The delivery states of records that are never delivered again: acknowledged and archived.
const COMPLETE: [i8; 2] = [2, 4];

/// Where a share group resumes in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SharePosition {
    /// All earlier records are acknowledged or archived.
    pub start: i64,
    /// The number of later offsets that are acknowledged or archived; `None` if the user may not read that.
    pub complete_after_start: Option<i64>,
}

/// The stored state of one partition.
pub(super) struct StoredProgress {
    pub(super) start: i64,
    /// The later offsets that are acknowledged or archived; `None` if they could not be read.
    pub(super) finished: Option<Vec<Range<i64>>>,
}

impl StoredProgress {
    fn new(mut start: i64, batches: &[StateBatch]) -> Self {
        let complete = batches.iter().filter(|batch| COMPLETE.contains(&batch.delivery_state));
        let mut ranges: Vec<_> =
            complete.map(|it| it.first_offset..it.last_offset.saturating_add(1)).collect();
        ranges.sort_unstable_by_key(|range| range.start);
        let mut finished = Vec::new();
        for range in ranges {
            if range.start <= start {
                start = start.max(range.end);
            } else {
                finished.push(range);
            }
        }
        Self { start, finished: Some(finished) }
    }

    fn position(&self) -> SharePosition {
        let count = |ranges: &Vec<Range<i64>>| {
            ranges.iter().map(|it| it.end.saturating_sub(it.start)).fold(0, i64::saturating_add)
        };
        SharePosition { start: self.start, complete_after_start: self.finished.as_ref().map(count) }
    }
}

impl Cluster {
    /// Returns a share group's position in each partition of the topics that `is_wanted` selects.
    pub async fn share_group_positions(
        &mut self,
        group: &str,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Outcome<BTreeMap<TopicPartition, SharePosition>> {
        let stored = self.stored_share_progress(group, is_wanted).await?;
        Ok(stored.into_iter().map(|(partition, it)| (partition, it.position())).collect())
    }

    pub(super) async fn stored_share_progress(
        &mut self,
        group: &str,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Outcome<BTreeMap<TopicPartition, StoredProgress>> {
        let response = self.request_share_group_offsets(group).await?;
        let (mut positions, mut names) = (BTreeMap::new(), BTreeMap::new());
        let mut read = ReadShareGroupStateRequest { group_id: group.into(), ..Default::default() };
        for found in &response.groups {
            check(format_args!("offsets of group {group}"), found.error_code, None)?;
            for topic in found.topics.iter().filter(|topic| is_wanted(&topic.topic_name)) {
                let mut state = ReadStateData { topic_id: topic.topic_id, ..Default::default() };
                for part in &topic.partitions {
                    let partition = TopicPartition::new(&*topic.topic_name, part.partition_index);
                    check(format_args!("start offset in {partition}"), part.error_code, None)?;
                    if part.start_offset < 0 {
                        continue;
                    }
                    // Repeat the stored leader epoch: a later one would fence the partition's leader.
                    state.partitions.push(PartitionData {
                        partition: part.partition_index,
                        leader_epoch: part.leader_epoch,
                        ..Default::default()
                    });
                    let start = part.start_offset;
                    positions.insert(partition, StoredProgress { start, finished: None });
                }
                names.insert(topic.topic_id, &*topic.topic_name);
                read.topics.extend(Some(state).filter(|state| !state.partitions.is_empty()));
            }
        }
        self.read_share_states(&read, &names, &mut positions).await;
        Ok(positions)
    }

    /// Asks each broker for the states that it coordinates. The other positions stay as they are.
    async fn read_share_states(
        &mut self,
        request: &ReadShareGroupStateRequest,
        names: &BTreeMap<Uuid, &str>,
        positions: &mut BTreeMap<TopicPartition, StoredProgress>,
    ) {
        for broker in self.nodes.clone().into_keys() {
            if positions.values().all(|position| position.finished.is_some()) {
                return;
            }
            let Ok(response) = self.call_broker(broker, request, i16::MAX).await else { continue };
            for topic in &response.results {
                let Some(name) = names.get(&topic.topic_id) else { continue };
                for part in &topic.partitions {
                    if part.error_code == ErrorCode::ClusterAuthorizationFailed.code() {
                        return;
                    }
                    let known = positions.get_mut(&TopicPartition::new(*name, part.partition));
                    if part.error_code == 0
                        && let Some(known) = known
                    {
                        let start = known.start.max(part.start_offset);
                        *known = StoredProgress::new(start, &part.state_batches);
                    }
                }
            }
        }
    }
}
