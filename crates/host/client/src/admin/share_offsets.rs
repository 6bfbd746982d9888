//! The per-partition state of a share group, and its deletion.

use std::collections::BTreeMap;

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use ottla_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use ottla_protocol::messages::{
    DeleteShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsResponse,
};

use crate::failure::{Outcome, check, no_description};
use crate::{Cluster, TopicPartition};

/// One partition's state, as a share group's coordinator reports it.
#[derive(Debug, Clone, Copy)]
pub struct SharePartitionState {
    /// The share-partition start offset; `None` until a member fetches from the partition.
    pub start: Option<i64>,
    /// The leader epoch of the partition.
    pub leader_epoch: Option<i32>,
    /// The number of records not yet acknowledged or archived, if the broker reports it.
    pub lag: Option<i64>,
}

impl Cluster {
    /// Sends DescribeShareGroupOffsets for all of a group's topics to its coordinator.
    pub(super) async fn request_share_group_offsets(
        &mut self,
        group: &str,
    ) -> Outcome<DescribeShareGroupOffsetsResponse> {
        let wanted = DescribeShareGroupOffsetsRequestGroup {
            group_id: group.into(),
            topics: None,
            ..Default::default()
        };
        let request =
            DescribeShareGroupOffsetsRequest { groups: vec![wanted], ..Default::default() };
        let response = self
            .call_group(group, &request, |r| r.groups.first().map_or(0, |g| g.error_code))
            .await?;
        if response.groups.is_empty() {
            return Err(no_description(format_args!("the offsets of group {group}")));
        }
        Ok(response)
    }

    /// Returns a share group's state in each of its partitions, or the reason why that state is unavailable.
    /// Omits the partitions of deleted topics.
    pub async fn describe_share_partitions(
        &mut self,
        group: &str,
    ) -> Outcome<BTreeMap<TopicPartition, Outcome<SharePartitionState>>> {
        let response = self.request_share_group_offsets(group).await?;
        let mut found = BTreeMap::new();
        for described in &response.groups {
            let what = format_args!("offsets of group {group}");
            check(what, described.error_code, described.error_message.as_deref())?;
            for topic in &described.topics {
                let deleted = ErrorCode::UnknownTopicOrPartition.code();
                for part in topic.partitions.iter().filter(|part| part.error_code != deleted) {
                    let partition = TopicPartition::new(&*topic.topic_name, part.partition_index);
                    let what =
                        format_args!("failed to read the share group's state in {partition}");
                    let state = SharePartitionState {
                        start: Some(part.start_offset).filter(|start| *start >= 0),
                        leader_epoch: Some(part.leader_epoch).filter(|epoch| *epoch >= 0),
                        lag: Some(part.lag).filter(|lag| *lag >= 0),
                    };
                    let result = check(what, part.error_code, part.error_message.as_deref());
                    found.insert(partition, result.map(|()| state));
                }
            }
        }
        Ok(found)
    }

    /// Deletes the state of an empty share group in whole topics. Returns the broker's results; a topic without one has failed.
    pub async fn delete_share_group_offsets(
        &mut self,
        group: &str,
        topics: &[&str],
    ) -> Outcome<BTreeMap<String, Outcome>> {
        let topic = |name: &&str| DeleteShareGroupOffsetsRequestTopic {
            topic_name: (*name).into(),
            ..Default::default()
        };
        let request = DeleteShareGroupOffsetsRequest {
            group_id: group.into(),
            topics: topics.iter().map(topic).collect(),
            ..Default::default()
        };
        let response = self.call_group(group, &request, |r| r.error_code).await?;
        let what = format_args!("offsets of group {group}");
        check(what, response.error_code, response.error_message.as_deref())?;
        let results = response.responses.iter().map(|topic| {
            let what = format_args!("offsets of group {group} in topic {}", topic.topic_name);
            let result = check(what, topic.error_code, topic.error_message.as_deref());
            (topic.topic_name.to_string(), result)
        });
        Ok(results.collect())
    }
}
