//! The KRaft metadata quorum: its state (KIP-595) and its voters (KIP-853).

use ottla_protocol::Uuid;
use ottla_protocol::messages::add_raft_voter_request::Listener;
use ottla_protocol::messages::describe_quorum_request::TopicData;
use ottla_protocol::messages::describe_quorum_response::{Node, PartitionData};
use ottla_protocol::messages::{
    AddRaftVoterRequest, DescribeQuorumRequest, RemoveRaftVoterRequest,
};

use crate::Cluster;
use crate::failure::{Outcome, check, no_description};

impl Cluster {
    /// Returns the state of the metadata partition and the endpoints of its nodes; `None` if the response
    /// omits the partition.
    pub async fn describe_metadata_quorum(
        &mut self,
    ) -> Outcome<Option<(PartitionData, Vec<Node>)>> {
        let topic = TopicData {
            topic_name: "__cluster_metadata".into(),
            partitions: vec![Default::default()],
            ..Default::default()
        };
        let request = DescribeQuorumRequest { topics: vec![topic], ..Default::default() };
        let response = self.call_any(&request).await?;
        check("DescribeQuorum", response.error_code, response.error_message.as_deref())?;
        let mut partitions = response.topics.into_iter().flat_map(|topic| topic.partitions);
        let Some(partition) = partitions.next() else { return Ok(None) };
        check("DescribeQuorum", partition.error_code, partition.error_message.as_deref())?;
        Ok(Some((partition, response.nodes)))
    }

    /// Returns the metadata partition's state; `None` if the broker lacks DescribeQuorum.
    pub async fn describe_quorum_if_supported(&mut self) -> Outcome<Option<PartitionData>> {
        if !self.supports::<DescribeQuorumRequest>().await {
            return Ok(None);
        }
        let described = self.describe_metadata_quorum().await?;
        let (partition, _) = described.ok_or_else(|| no_description("the controller quorum"))?;
        Ok(Some(partition))
    }

    /// Adds a controller to the voters.
    pub async fn add_raft_voter(
        &mut self,
        id: i32,
        directory_id: Uuid,
        listeners: Vec<Listener>,
    ) -> Outcome {
        let request = AddRaftVoterRequest {
            cluster_id: None,
            timeout_ms: self.timeout_ms(),
            voter_id: id,
            voter_directory_id: directory_id,
            listeners,
            ..Default::default()
        };
        let result = self.call_controller(&request, i16::MAX).await?;
        check(format_args!("controller {id}"), result.error_code, result.error_message.as_deref())
    }

    /// Removes a controller from the voters.
    pub async fn remove_raft_voter(&mut self, id: i32, directory_id: Uuid) -> Outcome {
        let request = RemoveRaftVoterRequest {
            cluster_id: None,
            voter_id: id,
            voter_directory_id: directory_id,
            ..Default::default()
        };
        let result = self.call_controller(&request, i16::MAX).await?;
        check(format_args!("controller {id}"), result.error_code, result.error_message.as_deref())
    }
}
