//! Finds, checks and creates `__remote_log_metadata`.

use std::sync::Arc;

use ottla_config::{MetadataTopicConfig, REMOTE_LOG_METADATA_TOPIC};
use ottla_metadata::{ControllerCommand, ControllerResponse, Image, TopicImage};
use ottla_protocol::ids::Monotonic;
use ottla_protocol::messages::CreateTopicsRequest;
use ottla_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use ottla_protocol::{ErrorCode, Uuid};
use ottla_replication::PartitionKey;
use ottla_runtime::rpc::ControllerReply;

use super::driver::Message;
use super::retry::{Problem, Retry};
use super::{RemoteLogMetadata, partition_for};
use crate::Problems;

/// The common prefix of the topic's settings in the broker's configuration.
pub(super) const KEY_PREFIX: &str = "rlmm.config.remote.log.metadata.topic";

/// How long to wait for the controller's response, which normally is a timeout after 30 seconds at worst.
pub(super) const COMMAND_TIMEOUT_MS: i64 = 60_000;

/// How long to wait for a created topic to appear in the image before creating it again.
const IMAGE_WAIT_MS: i64 = 2000;

/// One incarnation of the topic. Replayed state is valid for only one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Topic {
    pub(super) id: Uuid,
    pub(super) partitions: i32,
}

/// Creates the topic and checks it against the configuration.
pub(super) struct TopicSetup {
    pub(super) retry: Retry,
    mismatch: Problem,
}

impl Topic {
    pub(super) fn of(topic: &TopicImage) -> Self {
        Self { id: topic.id, partitions: topic.partition_count().try_into().unwrap_or(i32::MAX) }
    }

    /// Returns the metadata partition that holds the events of `partition`.
    pub(super) fn index_for(self, partition: PartitionKey) -> i32 {
        partition_for(partition, self.partitions)
    }
}

impl TopicSetup {
    pub(super) fn new(problems: &Arc<Problems>) -> Self {
        Self {
            retry: Retry::new(problems, format!("{REMOTE_LOG_METADATA_TOPIC} creation")),
            mismatch: Problem::new(problems, format!("{REMOTE_LOG_METADATA_TOPIC} partitions")),
        }
    }

    /// Returns the topic if it is usable. Requests its creation if it is missing and `is_needed`.
    pub(super) fn find(
        &mut self,
        metadata: &RemoteLogMetadata,
        image: &Image,
        is_needed: bool,
        now: Monotonic,
    ) -> Option<Topic> {
        let deps = &metadata.deps;
        let Some(topic) = image.topic(REMOTE_LOG_METADATA_TOPIC).map(Topic::of) else {
            self.mismatch.resolve();
            if !is_needed {
                self.retry.succeed();
            } else if self.retry.is_due(now) {
                self.retry.set_at(now.plus_millis(COMMAND_TIMEOUT_MS));
                let brokers = deps.is_only_voter.then(|| image.broker_count());
                let topics = vec![definition(&deps.topic, brokers)];
                let request = CreateTopicsRequest { topics, ..Default::default() };
                metadata.submit_command(ControllerCommand::CreateTopics(request), |result| {
                    Message::TopicCreated(creation_result(result))
                });
            }
            return None;
        };
        self.retry.succeed();
        if let Some(configured) = deps.topic.partitions.filter(|count| *count != topic.partitions) {
            let actual = topic.partitions;
            self.mismatch.report(format!(
                "failed to load remote log metadata: {REMOTE_LOG_METADATA_TOPIC} has {actual} \
                 partitions, but {KEY_PREFIX}.num.partitions is {configured}; set it to {actual} \
                 and restart the broker"
            ));
            return None;
        }
        self.mismatch.resolve();
        Some(topic)
    }

    pub(super) fn on_created(&mut self, result: Result<(), String>, now: Monotonic) {
        match result {
            Ok(()) => self.retry.set_at(now.plus_millis(IMAGE_WAIT_MS)),
            Err(reason) => {
                let message = format!("failed to create {REMOTE_LOG_METADATA_TOPIC}: {reason}");
                self.retry.fail(now, message);
            }
        }
    }
}

/// Returns Kafka's definition of the topic, with overrides for the broker defaults that could destroy it.
/// `brokers` lowers the default replication factor.
fn definition(config: &MetadataTopicConfig, brokers: Option<usize>) -> CreatableTopic {
    let available = brokers.and_then(|count| i16::try_from(count).ok()).unwrap_or(3);
    let replication_factor = config.replication_factor.unwrap_or(available.clamp(1, 3));
    let min_isr = config.min_isr.unwrap_or(2).min(i32::from(replication_factor));
    let setting = |name: &str, value: &str| CreatableTopicConfig {
        name: name.into(),
        value: Some(value.into()),
        ..Default::default()
    };
    CreatableTopic {
        name: REMOTE_LOG_METADATA_TOPIC.into(),
        num_partitions: config.partitions.unwrap_or(50),
        replication_factor,
        configs: vec![
            setting("cleanup.policy", "delete"),
            setting("min.insync.replicas", &min_isr.to_string()),
            setting("remote.storage.enable", "false"),
            setting("retention.bytes", "-1"),
            setting("retention.ms", &config.retention_ms.unwrap_or(-1).to_string()),
            setting("unclean.leader.election.enable", "false"),
        ],
        ..Default::default()
    }
}

fn creation_result(result: &ControllerReply) -> Result<(), String> {
    let topic = match result {
        Ok(ControllerResponse::CreateTopics(response)) => response.topics.first(),
        Ok(_) => None,
        Err(error) => {
            return Err(format!("{error}; check that the controller quorum is available"));
        }
    };
    let topic = topic.ok_or("the controller's response does not name the topic")?;
    let detail = topic.error_message.as_deref().unwrap_or("no details");
    match ErrorCode::from_code(topic.error_code).unwrap_or(ErrorCode::UnknownServerError) {
        ErrorCode::None | ErrorCode::TopicAlreadyExists => Ok(()),
        ErrorCode::InvalidReplicationFactor => Err(format!(
            "too few brokers ({detail}); start more brokers, or lower \
             {KEY_PREFIX}.replication.factor"
        )),
        error => Err(format!("{error} ({detail})")),
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::messages::CreateTopicsResponse;
    use ottla_protocol::messages::create_topics_response::CreatableTopicResult;

    use super::*;

    #[test]
    fn the_replication_factor_and_the_min_isr_fit_the_cluster() {
        for (replication_factor, brokers, expected) in [
            (None, None, (3, "2")),
            (None, Some(1), (1, "1")),
            (None, Some(2), (2, "2")),
            (None, Some(5), (3, "2")),
            (Some(1), None, (1, "1")),
            (Some(3), Some(1), (3, "2")),
        ] {
            let config = MetadataTopicConfig { replication_factor, ..Default::default() };
            let topic = definition(&config, brokers);
            let min_isr = topic.configs.iter().find(|entry| entry.name == "min.insync.replicas");
            let min_isr = min_isr.unwrap().value.as_deref().unwrap();
            assert_eq!((topic.replication_factor, min_isr), expected, "{config:?} {brokers:?}");
        }
    }

    #[test]
    fn too_few_brokers_name_the_setting() {
        let result = |error: ErrorCode| {
            let topic = CreatableTopicResult { error_code: error.code(), ..Default::default() };
            let response = CreateTopicsResponse { topics: vec![topic], ..Default::default() };
            creation_result(&Ok(ControllerResponse::CreateTopics(response)))
        };
        assert_eq!(result(ErrorCode::TopicAlreadyExists), Ok(()));
        let message = result(ErrorCode::InvalidReplicationFactor).unwrap_err();
        assert!(message.ends_with("topic.replication.factor"), "{message}");
    }
}
