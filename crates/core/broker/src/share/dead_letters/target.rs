//! Finds the dead-letter partition of a share partition, and creates its topic.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use ottla_config::{BrokerConfig, GroupConfig, keys};
use ottla_coordinator::TopicPartition;
use ottla_locks::Mutex;
use ottla_metadata::names::DEAD_LETTERS_TOPIC;
use ottla_metadata::{ControllerCommand, ControllerResponse, Image};
use ottla_protocol::ids::{BrokerId, PartitionIndex};
use ottla_protocol::messages::CreateTopicsRequest;
use ottla_protocol::messages::create_topics_request::CreatableTopic;
use ottla_protocol::{ErrorCode, Uuid};
use ottla_runtime::MetadataCache;
use ottla_runtime::rpc::ControllerReply;

use super::denial::Denial;
use super::{Source, WriteError};
use crate::coordinator::internal_topics::automatic_topic;
use crate::log::topic_config;
use crate::share::{SharePartitionManager, settings};

/// The dead letters that can share a write. A write ends when its slowest batch is read and replicated, so they
/// must need the same log directories.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Destination {
    pub(super) leader: BrokerId,
    isr: Vec<(BrokerId, Uuid)>,
    source_directory: Uuid,
}

/// The dead-letter partition to write to, and its settings.
pub(super) struct Target {
    pub(super) partition: TopicPartition,
    /// Whether dead letters include the source record's key and value.
    pub(super) copy_records: bool,
    pub(super) is_compacted: bool,
    pub(super) batch_bytes_max: usize,
    pub(super) record_bytes_max: usize,
}

impl Target {
    pub(super) fn missing_key_message(&self) -> String {
        format!("a record has no key; set cleanup.policy=delete on {}", self.partition.topic)
    }
}

/// A CreateTopics request. Once it has ended, this holds the controller's error, if any.
pub(super) type Creation = OnceLock<Option<WriteError>>;

/// The requests in flight by topic name.
pub(super) type Creations = Mutex<BTreeMap<String, Arc<Creation>>>;

impl SharePartitionManager {
    /// Returns the dead-letter partition for `source`. If the topic is missing and automatic creation is
    /// enabled, requests its creation and returns a retriable error.
    pub(super) fn dead_letter_target(
        &self,
        source: &mut Source,
    ) -> Result<(Destination, Target), WriteError> {
        let (shared, creation) = (&source.shared, source.creation.take());
        let group = settings(&self.deps.cache, &shared.key.group);
        let config = self.deps.cache.config();
        let image = self.deps.cache.image();
        let name = topic_name(&group, source.uses_fallback(), &image, &config)?;
        let Some(topic) = image.topic(&name) else {
            let last_error = creation.as_deref().and_then(OnceLock::get).and_then(Option::as_ref);
            if let Some(error) = last_error {
                return Err(error.clone());
            }
            source.creation = Some(self.create_dead_letter_topic(&name));
            return Err(WriteError::Retriable(format!("topic {name} does not exist yet")));
        };
        let settings = topic_config::resolve(&image, &config, &name);
        let count = i32::try_from(topic.partition_count()).unwrap_or(i32::MAX).max(1);
        let index = PartitionIndex(shared.key.partition.rem_euclid(count));
        let led = topic
            .partition(index)
            .and_then(|found| Some((found.leader()?, found.isr_directories())));
        let (leader, isr) =
            led.ok_or_else(|| WriteError::Retriable(format!("{name}-{} has no leader", index.0)))?;
        let bytes = |limit: i32| usize::try_from(limit).unwrap_or(0);
        let batch_bytes_max = settings.max_message_bytes.min(settings.segment_bytes) as usize;
        let target = Target {
            partition: TopicPartition { topic: name.into(), partition: index.0 },
            copy_records: group.share_dead_letter_copies && !source.uses_fallback(),
            is_compacted: settings.cleanup_policy.compact,
            batch_bytes_max,
            record_bytes_max: batch_bytes_max.min(bytes(settings.max_decompressed_message_bytes)),
        };
        if target.is_compacted && !target.copy_records {
            return Err(WriteError::Permanent(target.missing_key_message()));
        }
        let source_directory = shared.partition.directory().id;
        Ok((Destination { leader, isr, source_directory }, target))
    }

    /// Requests the creation of a topic, unless a request is in flight.
    fn create_dead_letter_topic(&self, name: &str) -> Arc<Creation> {
        let mut creations = self.dead_letters.creations.lock();
        creations.retain(|_, creation| creation.get().is_none());
        if let Some(creation) = creations.get(name) {
            return Arc::clone(creation);
        }
        let creation = Arc::clone(creations.entry(name.to_owned()).or_default());
        drop(creations);
        let topic = if name == DEAD_LETTERS_TOPIC {
            automatic_topic(&self.deps.cache, &name.into())
        } else {
            groups_topic(name)
        };
        let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
        let now = self.deps.runtime.now();
        let promise =
            self.deps.controller.submit_command(now, ControllerCommand::CreateTopics(request));
        let outcome = Arc::clone(&creation);
        promise.on_complete(move |result| drop(outcome.set(creation_error(result))));
        creation
    }
}

/// Returns the topic to write to: the group's own, or the fallback.
fn topic_name(
    group: &GroupConfig,
    uses_fallback: bool,
    image: &Image,
    config: &BrokerConfig,
) -> Result<String, WriteError> {
    if uses_fallback {
        let name = group.share_dead_letter_fallback.then(|| DEAD_LETTERS_TOPIC.to_owned());
        return name.ok_or(WriteError::Disabled);
    }
    let name = &group.share_dead_letter_topic;
    if name.is_empty() {
        return Err(WriteError::Disabled);
    }
    check_topic(name, image, config).map_err(WriteError::Permanent)?;
    Ok(name.clone())
}

/// Returns the CreateTopics entry for a group's own dead-letter topic.
fn groups_topic(name: &str) -> CreatableTopic {
    CreatableTopic {
        name: name.into(),
        num_partitions: -1,
        replication_factor: -1,
        configs: vec![
            topic_config::setting("errors.deadletterqueue.group.enable", "true"),
            topic_config::setting("message.timestamp.type", "CreateTime"),
        ],
        ..Default::default()
    }
}

/// Returns why a group's dead-letter topic cannot work, if the group has one.
pub(super) fn configuration_problem(cache: &MetadataCache, group: &str) -> Option<String> {
    let name = settings(cache, group).share_dead_letter_topic;
    if name.is_empty() {
        return None;
    }
    check_topic(&name, &cache.image(), &cache.config()).err()
}

/// Fails unless a topic accepts dead letters, or will be created for them.
fn check_topic(name: &str, image: &Image, config: &BrokerConfig) -> Result<(), String> {
    let prefix = config.get(keys::ERRORS_DEADLETTERQUEUE_TOPIC_NAME_PREFIX);
    if !name.starts_with(prefix) {
        return Err(format!(
            "errors.deadletterqueue.topic.name={name} does not start with {prefix}, which \
             errors.deadletterqueue.topic.name.prefix requires"
        ));
    }
    if image.topic(name).is_none() {
        if config.get(keys::ERRORS_DEADLETTERQUEUE_AUTO_CREATE_TOPICS_ENABLE) {
            return Ok(());
        }
        return Err(format!(
            "topic {name} does not exist; create it with errors.deadletterqueue.group.enable=true"
        ));
    }
    if !topic_config::resolve(image, config, name).errors_deadletterqueue_group_enable {
        return Err(format!(
            "topic {name} is not enabled as a dead-letter topic; set \
             errors.deadletterqueue.group.enable=true on it"
        ));
    }
    Ok(())
}

fn creation_error(result: &ControllerReply) -> Option<WriteError> {
    let Ok(ControllerResponse::CreateTopics(response)) = result else { return None };
    let topic = response.topics.first().filter(|topic| topic.error_code != 0)?;
    let error = ErrorCode::from_code(topic.error_code).unwrap_or(ErrorCode::UnknownServerError);
    if let Some(denial) = Denial::of("create", &topic.name, error, topic.error_message.as_deref()) {
        return Some(WriteError::Denied(denial));
    }
    let cause = topic.error_message.as_deref().map_or_else(|| error.to_string(), str::to_owned);
    Some(WriteError::new(error, format!("failed to create topic {}: {cause}", topic.name)))
}
