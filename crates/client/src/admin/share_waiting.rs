//! The records of a share group that wait for its retry backoff. Only the partitions' leaders know them.

use std::collections::BTreeMap;

use ottla_protocol::messages::DescribeShareGroupOffsetsRequest;
use ottla_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};
use ottla_protocol::private_tags::{WAITING_RECORDS, numbers, with_numbers};

use super::groups::Group;
use super::lag::PartitionLag;
use super::lag_causes::{LagCause, RecordPosition};
use crate::failure::{Outcome, check, failed};
use crate::partition::index_entries;
use crate::time::show_duration;
use crate::{Cluster, TopicPartition};

/// The waiting records of one partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Waiting {
    /// The number of records.
    pub count: i64,
    /// The lowest offset.
    pub first_offset: i64,
    /// The time until the next record is due.
    pub due_ms: i64,
    /// Whether they fill the window of records in flight, so that no new record is delivered.
    pub holds_window: bool,
}

/// The waiting records by partition. A partition is missing if its leader did not report on it.
pub type WaitingByPartition = BTreeMap<TopicPartition, Waiting>;

impl Cluster {
    /// Adds the reports of the leaders of a share group's lagging partitions to `found`, which keeps them if the
    /// caller cancels the lookup.
    pub async fn find_waiting_records(
        &mut self,
        group: &Group,
        rows: &[&PartitionLag],
        found: &mut WaitingByPartition,
    ) -> Outcome {
        if group.kind != "share" {
            return Ok(());
        }
        let idle = rows.iter().filter(|row| row.lag() == Some(0));
        found.extend(idle.map(|row| (row.partition.clone(), Waiting::default())));
        let lagging = rows.iter().filter(|row| row.lag() > Some(0) && row.end.is_some());
        let partitions: Vec<_> = lagging.map(|row| row.partition.clone()).collect();
        if partitions.is_empty() {
            return Ok(());
        }
        for (leader, partitions) in self.find_leaders(&partitions, false).await? {
            found.extend(self.waiting_on(leader, &group.id, &partitions).await.unwrap_or_default());
        }
        Ok(())
    }

    async fn waiting_on(
        &mut self,
        leader: i32,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Outcome<WaitingByPartition> {
        let topic = |topic_name, partitions| DescribeShareGroupOffsetsRequestTopic {
            topic_name,
            partitions,
            ..Default::default()
        };
        let groups = vec![DescribeShareGroupOffsetsRequestGroup {
            group_id: group.into(),
            topics: Some(index_entries(partitions, topic)),
            unknown_tagged_fields: with_numbers(WAITING_RECORDS, &[]),
        }];
        let request = DescribeShareGroupOffsetsRequest { groups, ..Default::default() };
        let response = self.call_broker(leader, &request, i16::MAX).await?;
        // Apache Kafka and older releases ignore the field, and respond as a coordinator.
        let group = response
            .groups
            .iter()
            .find(|it| numbers::<0>(&it.unknown_tagged_fields, WAITING_RECORDS).is_some());
        let group = group.ok_or_else(|| failed("the broker does not report waiting records"))?;
        check("DescribeShareGroupOffsets", group.error_code, None)?;
        let mut found: WaitingByPartition =
            partitions.iter().map(|it| (it.clone(), Waiting::default())).collect();
        for topic in &group.topics {
            for part in &topic.partitions {
                if let Some([count, first_offset, due_ms, holds]) =
                    numbers(&part.unknown_tagged_fields, WAITING_RECORDS)
                {
                    let waiting = Waiting { count, first_offset, due_ms, holds_window: holds != 0 };
                    found.insert(
                        TopicPartition::new(&*topic.topic_name, part.partition_index),
                        waiting,
                    );
                }
            }
        }
        Ok(found)
    }
}

/// Describes the waiting records as a cause of lag, if there are any.
pub(super) fn backoff_cause(found: &WaitingByPartition) -> Option<LagCause> {
    let waiting = found.iter().filter(|(_, waiting)| waiting.count > 0);
    let (partition, worst) = waiting.clone().max_by_key(|(_, it)| (it.holds_window, it.count))?;
    let total = waiting.clone().fold(0, |sum: i64, (_, it)| sum.saturating_add(it.count));
    let due = show_duration(waiting.map(|(_, it)| it.due_ms).min()?);
    let blocked = match worst.holds_window {
        true => {
            ", and blocks new records there because share.partition.max.record.locks is reached"
        }
        false => "",
    };
    let offset = worst.first_offset;
    Some(LagCause {
        name: "backoff",
        message: format!(
            "{total} released record(s) wait for the retry backoff, and the next is due in {due}; the \
             oldest in {partition} is at offset {offset}{blocked}"
        ),
        record: Some(RecordPosition { partition: partition.clone(), offset }),
    })
}
