//! The requests that the health model is collected with, and the conversion of their responses.

use std::collections::BTreeSet;

use bytes::Bytes;
use ottla_health::version::NodeVersions;
use ottla_health::{LogDir, REPORT_TAG, Space, VoterProgress, WireReport};
use ottla_protocol::codec::{UnknownTaggedField, UnknownTaggedFields};
use ottla_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use ottla_protocol::messages::describe_quorum_request::TopicData;
use ottla_protocol::messages::describe_quorum_response::{PartitionData, ReplicaState};
use ottla_protocol::messages::{DescribeLogDirsRequest, DescribeQuorumRequest};

use super::log_dirs::logs_in;
use crate::failure::{Outcome, check};
use crate::partition::index_entries;
use crate::{Connection, TopicPartition};

/// The first version of DescribeLogDirs with tagged fields.
pub(super) const TAGGED_FIELDS_FROM: i16 = 2;

/// A broker's report on its own health.
#[derive(Debug)]
pub struct BrokerHealth {
    /// The log directories.
    pub directories: Vec<LogDir>,
    /// The requested partitions that have a log in an online directory.
    pub present: BTreeSet<TopicPartition>,
    /// The node's health report; `None` from Apache Kafka and older releases.
    pub report: Option<WireReport>,
    /// The versions of the node and of the voters.
    pub versions: NodeVersions,
    /// The log directories that accept no new replicas (KIP-1066).
    pub cordoned: Vec<String>,
}

impl Connection {
    /// Describes the broker's log directories, and asks for its health report. Needs Describe on the cluster.
    pub async fn describe_health(
        &mut self,
        partitions: &[TopicPartition],
    ) -> Outcome<BrokerHealth> {
        let topic =
            |topic, partitions| DescribableLogDirTopic { topic, partitions, ..Default::default() };
        let topics = Some(index_entries(partitions, topic));
        let mut request = DescribeLogDirsRequest { topics, ..Default::default() };
        if self.version::<DescribeLogDirsRequest>(i16::MAX)? >= TAGGED_FIELDS_FROM {
            let field = UnknownTaggedField { tag: REPORT_TAG, data: Bytes::new() };
            request.unknown_tagged_fields.push(field);
        }
        let response = self.call(&request, i16::MAX).await?;
        check(format_args!("DescribeLogDirs of {}", self.address), response.error_code, None)?;
        let directories = response.results.iter().map(|directory| {
            let free = u64::try_from(directory.usable_bytes).ok();
            let space = free.zip(u64::try_from(directory.total_bytes).ok());
            LogDir {
                path: directory.log_dir.to_string(),
                is_failed: directory.error_code != 0,
                space: space.map(|(free_bytes, total_bytes)| Space { free_bytes, total_bytes }),
            }
        });
        let logs = response.results.iter().flat_map(logs_in);
        let cordoned = response.results.iter().filter(|directory| directory.is_cordoned);
        Ok(BrokerHealth {
            cordoned: cordoned.map(|directory| directory.log_dir.to_string()).collect(),
            directories: directories.collect(),
            present: logs.filter(|(_, log)| !log.is_future_key).map(|(name, _)| name).collect(),
            report: report_in(&response.unknown_tagged_fields),
            versions: versions_in(&response.unknown_tagged_fields),
        })
    }
}

/// Builds the DescribeQuorum request with which a node sends its health report to a voter.
pub fn quorum_request(report: &WireReport) -> DescribeQuorumRequest {
    let topic = TopicData {
        topic_name: "__cluster_metadata".into(),
        partitions: vec![Default::default()],
        ..Default::default()
    };
    let mut request = DescribeQuorumRequest { topics: vec![topic], ..Default::default() };
    let field = UnknownTaggedField { tag: REPORT_TAG, data: report.encode().into() };
    request.unknown_tagged_fields.push(field);
    request
}

/// Extracts the health report from the tagged fields of a response.
pub fn report_in(fields: &UnknownTaggedFields) -> Option<WireReport> {
    WireReport::decode(&fields.as_slice().iter().find(|field| field.tag == REPORT_TAG)?.data)
}

/// Extracts the versions that accompany the health report of a response.
pub fn versions_in(fields: &UnknownTaggedFields) -> NodeVersions {
    let field = fields.as_slice().iter().find(|field| field.tag == REPORT_TAG);
    field.map(|field| NodeVersions::decode(&field.data)).unwrap_or_default()
}

/// Extracts the voters from the leader's description of the quorum.
pub fn voter_progress(quorum: &PartitionData) -> Vec<VoterProgress> {
    let progress = |voter: &ReplicaState| VoterProgress {
        id: voter.replica_id,
        log_end: voter.log_end_offset,
        last_fetch_ms: voter.last_fetch_timestamp,
        last_caught_up_ms: voter.last_caught_up_timestamp,
    };
    quorum.current_voters.iter().map(progress).collect()
}
