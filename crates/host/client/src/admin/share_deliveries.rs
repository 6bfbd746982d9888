//! The partition leaders' reports on a share group's deliveries. Apache Kafka and earlier releases report nothing.

use std::collections::BTreeMap;

use ottla_protocol::messages::DescribeShareGroupOffsetsRequest;
use ottla_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};
use ottla_protocol::messages::describe_share_group_offsets_response::DescribeShareGroupOffsetsResponseGroup;
use ottla_protocol::private_tags::{PrivateField, QueueStatus, WaitingRecords};

use super::groups::Group;
use super::lag::PartitionLag;
use super::share_waiting::WaitingByPartition;
use crate::failure::{Outcome, check, failed};
use crate::partition::index_entries;
use crate::{Cluster, TopicPartition};

/// A partition is missing if its leader did not report on it.
pub type DeliveriesByPartition = BTreeMap<TopicPartition, QueueStatus>;

impl Cluster {
    /// Adds the reports of the leaders of a share group's partitions to the maps, which keep them if the caller cancels
    /// the lookup.
    pub async fn find_deliveries(
        &mut self,
        group: &Group,
        rows: &[&PartitionLag],
        waiting: &mut WaitingByPartition,
        deliveries: &mut DeliveriesByPartition,
    ) -> Outcome {
        if group.kind != "share" {
            return Ok(());
        }
        let idle = rows.iter().filter(|row| row.lag() == Some(0));
        waiting.extend(idle.map(|row| (row.partition.clone(), WaitingRecords::default())));
        let online = rows.iter().filter(|row| row.end.is_some());
        let partitions: Vec<_> = online.map(|row| row.partition.clone()).collect();
        if partitions.is_empty() {
            return Ok(());
        }
        for (leader, partitions) in self.find_leaders(&partitions, false).await? {
            let Ok(report) = self.leader_report(leader, &group.id, &partitions).await else {
                continue;
            };
            waiting.extend(partitions.into_iter().map(|it| (it, WaitingRecords::default())));
            for topic in &report.topics {
                for part in &topic.partitions {
                    let partition = TopicPartition::new(&*topic.topic_name, part.partition_index);
                    let fields = &part.unknown_tagged_fields;
                    waiting.extend(WaitingRecords::read(fields).map(|it| (partition.clone(), it)));
                    deliveries.extend(QueueStatus::read(fields).map(|it| (partition, it)));
                }
            }
        }
        Ok(())
    }

    /// Whether every broker, and so every share coordinator, is known to report exact start offsets.
    pub(super) async fn has_exact_share_starts(&mut self, group: &str) -> bool {
        for broker in self.nodes.clone().into_keys() {
            let report = self.leader_report(broker, group, &[]).await;
            if !report.is_ok_and(|report| QueueStatus::is_in(&report.unknown_tagged_fields)) {
                return false;
            }
        }
        !self.nodes.is_empty()
    }

    async fn leader_report(
        &mut self,
        leader: i32,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Outcome<DescribeShareGroupOffsetsResponseGroup> {
        let topic = |topic_name, partitions| DescribeShareGroupOffsetsRequestTopic {
            topic_name,
            partitions,
            ..Default::default()
        };
        let mut entry = DescribeShareGroupOffsetsRequestGroup {
            group_id: group.into(),
            topics: Some(index_entries(partitions, topic)),
            ..Default::default()
        };
        WaitingRecords::attach_empty(&mut entry.unknown_tagged_fields);
        let request =
            DescribeShareGroupOffsetsRequest { groups: vec![entry], ..Default::default() };
        let response = self.call_broker(leader, &request, i16::MAX).await?;
        // Apache Kafka and older releases ignore the field, and respond as a coordinator.
        let report = response
            .groups
            .into_iter()
            .find(|group| WaitingRecords::is_in(&group.unknown_tagged_fields));
        let report = report.ok_or_else(|| failed("the broker does not report deliveries"))?;
        check("DescribeShareGroupOffsets", report.error_code, None)?;
        Ok(report)
    }
}
