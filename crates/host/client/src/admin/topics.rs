//! Topic creation and deletion.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use ottla_config::SCHEMA_TOPICS_IN_USE;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use ottla_protocol::messages::create_topics_response::CreatableTopicResult;
use ottla_protocol::messages::{CreateTopicsRequest, DeleteTopicsRequest, MetadataRequest};
use ottla_security::Operation;

use super::configs::{ConfigResource, ConfigType};
use crate::Cluster;
use crate::cluster::request_topics;
use crate::failure::{Failure, Outcome, check, no_result};

/// The last version of DeleteTopics that takes a list of names.
const DELETE_TOPICS_MAX: i16 = 5;
/// The longest wait for the brokers to learn of new partitions, and the pause between two checks.
const PROPAGATION_MAX: Duration = Duration::from_secs(2);
const PROPAGATION_PAUSE: Duration = Duration::from_millis(10);
/// The shortest pause before a request that exceeded the mutation quota is repeated.
const QUOTA_PAUSE_MIN: Duration = Duration::from_millis(250);

/// A topic to create.
#[derive(Debug, Default)]
pub struct NewTopic<'a> {
    /// The topic name.
    pub name: &'a str,
    /// The partition count; `None` for the broker's default.
    pub partitions: Option<i32>,
    /// The replication factor; `None` for the broker's default.
    pub replicas: Option<i16>,
    /// The replicas of each partition, as an alternative to the two counts.
    pub assignment: Vec<Vec<i32>>,
    /// Configuration overrides.
    pub configs: &'a [(String, String)],
    /// Whether to validate the request without creating the topic.
    pub validate_only: bool,
}

impl NewTopic<'_> {
    /// Builds the request, also for callers that send it on a bare [`Connection`](crate::Connection).
    pub fn request(&self, timeout_ms: i32) -> CreateTopicsRequest {
        let config = |(name, value): &(String, String)| CreatableTopicConfig {
            name: name.as_str().into(),
            value: Some(value.as_str().into()),
            ..Default::default()
        };
        let assignment = |(broker_ids, partition_index)| CreatableReplicaAssignment {
            partition_index,
            broker_ids,
            ..Default::default()
        };
        let topic = CreatableTopic {
            name: self.name.into(),
            num_partitions: self.partitions.unwrap_or(-1),
            replication_factor: self.replicas.unwrap_or(-1),
            assignments: self.assignment.iter().cloned().zip(0..).map(assignment).collect(),
            configs: self.configs.iter().map(config).collect(),
            ..Default::default()
        };
        let validate_only = self.validate_only;
        CreateTopicsRequest { topics: vec![topic], timeout_ms, validate_only, ..Default::default() }
    }
}

impl Cluster {
    /// Creates a topic. The caller checks the result's error code.
    pub async fn create_topic(&mut self, topic: &NewTopic<'_>) -> Outcome<CreatableTopicResult> {
        Ok(self.try_create_topic(topic).await?.0)
    }

    /// Like [`Self::create_topic`], but like Java's admin client, waits for the mutation quota within the timeout.
    ///
    /// # Errors
    /// The request got no response. A rejection is in the result.
    pub async fn create_topic_within_quota(
        &mut self,
        topic: &NewTopic<'_>,
    ) -> Outcome<CreatableTopicResult> {
        let deadline = self.deadline();
        loop {
            let (mut result, throttle) = self.try_create_topic(topic).await?;
            if result.error_code != ErrorCode::ThrottlingQuotaExceeded.code() {
                return Ok(result);
            }
            let pause = throttle.max(QUOTA_PAUSE_MIN);
            if Instant::now() + pause >= deadline {
                let message = format!(
                    "the quota controller_mutation_rate is exceeded for another {} s, which outlasts \
                     the timeout; try again then, or raise --timeout-ms",
                    pause.as_millis().div_ceil(1000)
                );
                result.error_message = Some(message.into());
                return Ok(result);
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Also returns the throttle time.
    async fn try_create_topic(
        &mut self,
        topic: &NewTopic<'_>,
    ) -> Outcome<(CreatableTopicResult, Duration)> {
        let response = self.call_controller(&topic.request(self.timeout_ms()), i16::MAX).await?;
        let throttle = Duration::from_millis(u64::try_from(response.throttle_time_ms).unwrap_or(0));
        let missing =
            || Failure::Failed(format!("the broker returned no result for {}", topic.name));
        let result = response.topics.into_iter().next().ok_or_else(missing)?;
        if result.error_code == 0 && !topic.validate_only {
            self.await_propagation(topic.name, result.num_partitions.max(1)).await;
        }
        Ok((result, throttle))
    }

    /// Waits briefly until each reachable broker knows `count` partitions of a topic, so that the next command
    /// finds them at any broker. The controller responds before the brokers have replayed its records.
    pub(super) async fn await_propagation(&mut self, topic: &str, count: i32) {
        let request = MetadataRequest {
            topics: Some(request_topics(&[topic.to_owned()])),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let (brokers, limit) = (self.nodes.clone(), PROPAGATION_MAX.min(self.target.timeout));
        // Ask each broker again for as long as it lacks the topic or its last partition.
        let wait = async {
            for id in brokers.into_keys() {
                while let Ok(response) = self.call_broker(id, &request, i16::MAX).await
                    && response.topics.iter().any(|topic| match topic.error_code {
                        0 => topic.partitions.iter().all(|part| part.partition_index + 1 < count),
                        code => code == ErrorCode::UnknownTopicOrPartition.code(),
                    })
                {
                    tokio::time::sleep(PROPAGATION_PAUSE).await;
                }
            }
        };
        if tokio::time::timeout(limit, wait).await.is_err() {
            self.disconnect();
        }
    }

    /// Returns `_schemas` and, if the user may look them up, the other topics that the built-in registry has used.
    pub async fn registry_topics(&mut self) -> Outcome<Vec<String>> {
        let mut topics = vec!["_schemas".to_owned()];
        if self.is_denied_on_cluster(Operation::DescribeConfigs).await? {
            return Ok(topics);
        }
        let defaults = ConfigResource { kind: ConfigType::Broker, name: String::new() };
        let entries = self.describe_config(&defaults, false).await?;
        let entry = entries.into_iter().find(|entry| entry.name == SCHEMA_TOPICS_IN_USE);
        if let Some(names) = entry.and_then(|entry| entry.value) {
            topics.extend(names.split(',').map(|name| name.trim().to_owned()));
        }
        Ok(topics)
    }

    /// Deletes topics, and returns the result for each.
    pub async fn delete_topics(&mut self, topics: &[String]) -> Outcome<Vec<(String, Outcome)>> {
        let request = DeleteTopicsRequest {
            topic_names: topics.iter().map(|topic| topic.as_str().into()).collect(),
            timeout_ms: self.timeout_ms(),
            ..Default::default()
        };
        let response = self.call_controller(&request, DELETE_TOPICS_MAX).await?;
        let results = response.responses.iter().map(|result| {
            let name = result.name.as_deref().unwrap_or_default();
            let what = format_args!("topic {name}");
            (name.to_owned(), check(what, result.error_code, result.error_message.as_deref()))
        });
        let mut results: Vec<_> = results.collect();
        let returned: BTreeSet<String> = results.iter().map(|(name, _)| name.clone()).collect();
        for name in topics.iter().filter(|name| !returned.contains(*name)) {
            results.push((name.clone(), Err(no_result(format_args!("topic {name}")))));
        }
        Ok(results)
    }
}
