//! Finds the records at which a consumer group is stuck, for the CLI and the console.
//!
//! A partition is stuck if it is assigned, its committed offset has not changed for a minute, and its next record is
//! at least that old. A member that has just started counts too, because a poison record often restarts its consumer.
//! `docs/reference/cli-behavior.md` lists what else looks the same.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ottla_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use ottla_protocol::messages::{OffsetFetchRequest, OffsetFetchResponse};
use ottla_protocol::private_tags::{OFFSET_AGE, numbers, with_numbers};
use ottla_security::Operation;

use super::groups::Group;
use super::lag::PartitionLag;
use super::offsets::{IsolationLevel, OffsetSpec};
use crate::consume::RangeReader;
use crate::failure::Outcome;
use crate::text::shell_word;
use crate::time::show_duration;
use crate::{Cluster, Coordinator, TopicPartition, now_millis};

const STUCK_MS: i64 = 60_000;
/// The most partitions that are examined, in the order of their lag, and the most that are reported.
const EXAMINED_MAX: usize = 10;
const REPORTED_MAX: usize = 3;
const INFLATED_BYTES_MAX: u64 = 4 << 20;
/// The last version of OffsetFetch that names topics instead of using ids.
const OFFSET_FETCH_MAX: i16 = 9;

/// A cause of lag that concerns one record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The description, which names the partition and the offset.
    pub message: String,
    /// The record.
    pub record: RecordPosition,
}

/// The place of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordPosition {
    /// The partition.
    pub partition: TopicPartition,
    /// The record's offset.
    pub offset: i64,
}

impl RecordPosition {
    /// The next record of the partition with the highest lag.
    pub fn most_lagging(rows: &[&PartitionLag]) -> Option<Self> {
        let row = rows.iter().min_by_key(|row| Reverse(row.lag()))?;
        let offset =
            row.committed.as_ref().map(|it| it.offset).or_else(|| Some(row.end? - row.lag()?))?;
        Some(Self { partition: row.partition.clone(), offset })
    }

    /// The command that prints the record.
    pub fn command(&self) -> String {
        let TopicPartition { topic, partition } = &self.partition;
        let options = format!("--partition {partition} --from offset:{} --count 1", self.offset);
        match shell_word(topic) {
            topic if topic.starts_with('-') => format!("ottla topic consume {options} -- {topic}"),
            topic => format!("ottla topic consume {topic} {options}"),
        }
    }
}

impl Cluster {
    /// Returns the stuck partitions with the highest lag; none if the coordinator is Apache Kafka or an older release.
    pub async fn find_stuck(
        &mut self,
        group: &Group,
        rows: &[&PartitionLag],
    ) -> Outcome<Vec<Finding>> {
        let mut rows = rows.to_vec();
        rows.retain(|row| row.member.is_some() && row.committed.is_some() && row.lag() > Some(0));
        if group.kind == "share" || rows.is_empty() {
            return Ok(Vec::new());
        }
        let ages = self.offset_ages(&group.id).await?;
        let age = |row: &PartitionLag| {
            ages.get(&(row.partition.clone(), row.committed.as_ref()?.offset)).copied()
        };
        rows.retain(|row| age(row) >= Some(STUCK_MS));
        rows.sort_by_key(|row| Reverse(row.lag()));
        let mut found = Vec::new();
        for row in rows.into_iter().take(EXAMINED_MAX) {
            let (Some(offset), Some(member)) = (self.overdue_record(row).await?, &row.member)
            else {
                continue;
            };
            let message = format!(
                "member {:?} at {} seems stuck at offset {offset} of {}: the committed offset has not \
                 changed for {}, with a lag of {}. If the member has just started, check again after its \
                 first commit",
                member.client_id,
                member.host.trim_start_matches('/'),
                row.partition,
                show_duration(age(row).unwrap_or(0)),
                row.lag().unwrap_or(0)
            );
            found.push(Finding {
                message,
                record: RecordPosition { partition: row.partition.clone(), offset },
            });
            if found.len() == REPORTED_MAX {
                break;
            }
        }
        Ok(found)
    }

    /// Returns for how many milliseconds each partition has had its committed offset, by partition and offset.
    async fn offset_ages(&mut self, group: &str) -> Outcome<BTreeMap<(TopicPartition, i64), i64>> {
        let groups = vec![OffsetFetchRequestGroup {
            group_id: group.into(),
            topics: None,
            unknown_tagged_fields: with_numbers(OFFSET_AGE, &[]),
            ..Default::default()
        }];
        let request = OffsetFetchRequest { groups, ..Default::default() };
        let code =
            |response: &OffsetFetchResponse| response.groups.first().map_or(0, |it| it.error_code);
        let response = self
            .call_coordinator(Coordinator::Group, group, &request, OFFSET_FETCH_MAX, code)
            .await?;
        let topics = response.groups.iter().flat_map(|group| &group.topics);
        let ages = topics.flat_map(|topic| {
            topic.partitions.iter().filter_map(|part| {
                let [age] = numbers(&part.unknown_tagged_fields, OFFSET_AGE)?;
                Some((
                    (
                        TopicPartition::new(&*topic.name, part.partition_index),
                        part.committed_offset,
                    ),
                    age,
                ))
            })
        });
        Ok(ages.collect())
    }

    /// Returns the offset of the group's next record if it is old. The lag may also consist of transaction markers,
    /// aborted records and open transactions, which a consumer need not commit.
    async fn overdue_record(&mut self, row: &PartitionLag) -> Outcome<Option<i64>> {
        let (Some(committed), Some(end)) = (&row.committed, row.end) else { return Ok(None) };
        let (partition, recent) = (&row.partition, now_millis() - STUCK_MS);
        let isolation = IsolationLevel::ReadCommitted;
        let stable =
            self.list_offsets(&[(partition.clone(), OffsetSpec::Latest)], isolation).await?;
        let offsets = committed.offset..stable.into_values().flatten().fold(end, i64::min);
        if self
            .denied_topics(std::slice::from_ref(&partition.topic), Operation::Read)
            .await?
            .is_empty()
        {
            let mut reader = RangeReader::new(partition, offsets.clone(), isolation);
            reader.inflated_bytes_max = INFLATED_BYTES_MAX;
            if let Ok(next) = reader.first(self).await {
                return Ok(next.filter(|it| it.timestamp.0 < recent).map(|it| it.offset.0));
            }
        }
        // Without the records, require two old offsets: the first may be the marker that ends a transaction.
        let found =
            self.list_offsets(&[(partition.clone(), OffsetSpec::Time(recent))], isolation).await?;
        let old_end = found.into_values().flatten().fold(offsets.end, i64::min);
        Ok((old_end - offsets.start > 1).then_some(offsets.start))
    }
}
