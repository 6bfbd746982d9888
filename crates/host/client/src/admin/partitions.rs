//! Partition counts, leader elections, eligible leader replicas and record deletion.

use std::collections::BTreeMap;
use std::time::Instant;

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsTopic,
};
use ottla_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use ottla_protocol::messages::describe_topic_partitions_request::{Cursor, TopicRequest};
use ottla_protocol::messages::elect_leaders_request::TopicPartitions;
use ottla_protocol::messages::{
    CreatePartitionsRequest, DeleteRecordsRequest, DescribeTopicPartitionsRequest,
    ElectLeadersRequest,
};

use crate::failure::{Failure, Outcome, check, no_result};
use crate::partition::{first_missing, index_entries, topic_entries};
use crate::{Cluster, RETRY_PAUSE, TopicPartition, is_retriable, is_retriable_leader_failure};

/// The maximum number of partitions in one DescribeTopicPartitions response; Kafka's default.
const PARTITIONS_PER_RESPONSE: i32 = 2000;

/// The eligible leader replicas and the last known ELR of each partition (KIP-966).
pub type Elr = BTreeMap<TopicPartition, (Vec<i32>, Vec<i32>)>;

/// The kind of a leader election (KIP-460).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ElectionType {
    /// Elects the first replica of the assignment.
    Preferred = 0,
    /// Elects any live replica of a leaderless partition, which may lose records.
    Unclean = 1,
}

impl Cluster {
    /// Raises a topic's partition count. `assignment` lists the replicas of the new partitions.
    pub async fn create_partitions(
        &mut self,
        topic: &str,
        count: i32,
        assignment: Option<&[Vec<i32>]>,
    ) -> Outcome {
        self.send_partitions(topic, count, assignment, false).await?;
        self.await_propagation(topic, count).await;
        Ok(())
    }

    /// Fails as [`Self::create_partitions`] would, but changes nothing.
    pub async fn validate_partitions(&mut self, topic: &str, count: i32) -> Outcome {
        self.send_partitions(topic, count, None, true).await
    }

    async fn send_partitions(
        &mut self,
        topic: &str,
        count: i32,
        assignment: Option<&[Vec<i32>]>,
        validate_only: bool,
    ) -> Outcome {
        let replicas = |broker_ids| CreatePartitionsAssignment { broker_ids, ..Default::default() };
        let request = CreatePartitionsRequest {
            topics: vec![CreatePartitionsTopic {
                name: topic.into(),
                count,
                assignments: assignment.map(|list| list.iter().cloned().map(replicas).collect()),
                ..Default::default()
            }],
            timeout_ms: self.timeout_ms(),
            validate_only,
            ..Default::default()
        };
        let response = self.call_controller(&request, i16::MAX).await?;
        let what = format!("topic {topic}");
        let result = response.results.first().ok_or_else(|| no_result(&what))?;
        check(what, result.error_code, result.error_message.as_deref())
    }

    /// Returns the eligible leader replicas of topics; `None` if the broker lacks DescribeTopicPartitions.
    pub async fn describe_elr(&mut self, topics: &[String]) -> Outcome<Option<Elr>> {
        if !self.supports::<DescribeTopicPartitionsRequest>().await {
            return Ok(None);
        }
        let topic =
            |name: &String| TopicRequest { name: name.as_str().into(), ..Default::default() };
        let mut request = DescribeTopicPartitionsRequest {
            topics: topics.iter().map(topic).collect(),
            response_partition_limit: PARTITIONS_PER_RESPONSE,
            cursor: None,
            ..Default::default()
        };
        let mut found = Elr::new();
        loop {
            let response = self.call_any(&request).await?;
            for topic in response.topics {
                let name = topic.name.as_deref().unwrap_or_default();
                check(format_args!("topic {name}"), topic.error_code, None)?;
                for part in topic.partitions {
                    let eligible = part.eligible_leader_replicas.unwrap_or_default();
                    let both = (eligible, part.last_known_elr.unwrap_or_default());
                    found.insert(TopicPartition::new(name, part.partition_index), both);
                }
            }
            let Some(next) = response.next_cursor else { return Ok(Some(found)) };
            let (topic_name, partition_index) = (next.topic_name, next.partition_index);
            request.cursor = Some(Cursor { topic_name, partition_index, ..Default::default() });
        }
    }

    /// Elects leaders for the given partitions, or for all. Returns the result for each partition.
    pub async fn elect_leaders(
        &mut self,
        election_type: ElectionType,
        partitions: Option<&[TopicPartition]>,
    ) -> Outcome<Vec<(TopicPartition, Outcome)>> {
        let topic = |topic, partitions| TopicPartitions { topic, partitions, ..Default::default() };
        let request = ElectLeadersRequest {
            election_type: election_type as i8,
            topic_partitions: partitions.map(|partitions| index_entries(partitions, topic)),
            timeout_ms: self.timeout_ms(),
            ..Default::default()
        };
        let response = self.call_controller(&request, i16::MAX).await?;
        check("ElectLeaders", response.error_code, None)?;
        let results = response.replica_election_results.iter().flat_map(|topic| {
            topic.partition_result.iter().map(|part| {
                let partition = TopicPartition::new(&*topic.topic, part.partition_id);
                let result = check(&partition, part.error_code, part.error_message.as_deref());
                (partition, result)
            })
        });
        let results: Vec<_> = results.collect();
        // An election of all partitions omits those that need none.
        let returned = results.iter().map(|(partition, _)| partition.clone());
        if let Some(partition) = first_missing(partitions.unwrap_or_default(), returned) {
            return Err(no_result(format_args!("the election in {partition}")));
        }
        Ok(results)
    }

    /// Deletes the records before an offset in each partition. Returns each one's new log start offset.
    pub async fn delete_records(
        &mut self,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Outcome<BTreeMap<TopicPartition, Outcome<i64>>> {
        let (deadline, mut pending) = (self.deadline(), offsets.clone());
        let mut results = BTreeMap::new();
        loop {
            let done = self.try_delete_records(&mut pending, &mut results).await;
            let is_fatal = done.as_ref().is_err_and(|failure| !is_retriable(failure));
            if is_fatal || pending.is_empty() || Instant::now() >= deadline {
                return done.map(|()| results);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Sends one request to each leader, and removes the partitions with a final result from `pending`.
    async fn try_delete_records(
        &mut self,
        pending: &mut BTreeMap<TopicPartition, i64>,
        results: &mut BTreeMap<TopicPartition, Outcome<i64>>,
    ) -> Outcome {
        let offsets = pending.clone();
        let mut by_leader: BTreeMap<i32, Vec<_>> = BTreeMap::new();
        for (partition, offset) in &offsets {
            match self.find_leaders(std::slice::from_ref(partition), false).await {
                Ok(leaders) => {
                    for (leader, led) in leaders {
                        match self.check_leader(leader, &led) {
                            Ok(()) => {
                                by_leader.entry(leader).or_default().push((partition, *offset))
                            }
                            Err(failure) => drop(results.insert(partition.clone(), Err(failure))),
                        }
                    }
                }
                // Report an unknown partition at once; Kafka's client would retry for a minute.
                Err(Failure::NotFound(_)) => {
                    let unknown = check(partition, ErrorCode::UnknownTopicOrPartition.code(), None);
                    results.insert(partition.clone(), unknown.map(|()| 0));
                    pending.remove(partition);
                }
                Err(denied) if denied.code() == Some(ErrorCode::TopicAuthorizationFailed) => {
                    results.insert(partition.clone(), Err(denied));
                    pending.remove(partition);
                }
                Err(failure) => return Err(failure),
            }
        }
        for (leader, offsets) in by_leader {
            let of_leader = match self.delete_records_at(leader, offsets.clone()).await {
                Err(Failure::Unreachable(why)) => {
                    for (partition, _) in offsets {
                        results.insert(partition.clone(), Err(Failure::Unreachable(why.clone())));
                    }
                    continue;
                }
                other => other?,
            };
            for (partition, result) in of_leader {
                if !result.as_ref().is_err_and(is_retriable_leader_failure) {
                    pending.remove(&partition);
                }
                results.insert(partition, result);
            }
        }
        Ok(())
    }

    /// Like [`Self::delete_records`], for partitions whose leader is known. It does not wait for other leaders.
    pub async fn delete_records_at(
        &mut self,
        leader: i32,
        offsets: Vec<(&TopicPartition, i64)>,
    ) -> Outcome<BTreeMap<TopicPartition, Outcome<i64>>> {
        let partition = |partition_index, offset| DeleteRecordsPartition {
            partition_index,
            offset,
            ..Default::default()
        };
        let topic =
            |name, partitions| DeleteRecordsTopic { name, partitions, ..Default::default() };
        let request = DeleteRecordsRequest {
            topics: topic_entries(offsets.iter().copied(), partition, topic),
            timeout_ms: self.timeout_ms(),
            ..Default::default()
        };
        let mut results = BTreeMap::new();
        for topic in self.call_broker(leader, &request, i16::MAX).await?.topics {
            for part in &topic.partitions {
                let partition = TopicPartition::new(&*topic.name, part.partition_index);
                let result = check(&partition, part.error_code, None).map(|()| part.low_watermark);
                results.insert(partition, result);
            }
        }
        for (partition, _) in offsets {
            results.entry(partition.clone()).or_insert_with(|| Err(no_result(partition)));
        }
        Ok(results)
    }
}
