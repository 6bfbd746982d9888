//! The topics in which the coordinators store their state, and the defaults of automatically created topics.

use bytestring::ByteString;
use ottla_config::keys;
use ottla_protocol::ids::Now;
use ottla_protocol::messages::create_topics_request::CreatableTopic;
use ottla_runtime::MetadataCache;

use super::share::SHARE_STATE_TOPIC;
use crate::coordinator::group::OFFSETS_TOPIC;
use crate::coordinator::transaction::TRANSACTIONS_TOPIC;
use crate::observability::health::{Cause, HEALTH_CHECK_INTERVAL_MS, HealthIssues};

/// The smallest `segment.bytes` of a topic. The keys of the internal topics allow less, with which these
/// could not be made.
const SEGMENT_BYTES_MIN: i32 = 1 << 20;

/// Returns the definition with which a topic is created automatically.
pub(crate) fn automatic_topic(cache: &MetadataCache, name: &ByteString) -> CreatableTopic {
    let mut topic = CreatableTopic {
        name: name.clone(),
        num_partitions: -1,
        replication_factor: -1,
        ..CreatableTopic::default()
    };
    let config = cache.config();
    // As in Kafka, a value that is set on this broker wins over the controller's default.
    if config.is_set("num.partitions") {
        topic.num_partitions = config.get(keys::NUM_PARTITIONS);
    }
    if config.is_set("default.replication.factor") {
        let replicas = config.get(keys::DEFAULT_REPLICATION_FACTOR);
        topic.replication_factor = i16::try_from(replicas).unwrap_or(i16::MAX);
    }
    let configs = match &**name {
        OFFSETS_TOPIC => {
            topic.num_partitions = config.get(keys::OFFSETS_TOPIC_NUM_PARTITIONS);
            topic.replication_factor = config.get(keys::OFFSETS_TOPIC_REPLICATION_FACTOR);
            let segment = config.get(keys::OFFSETS_TOPIC_SEGMENT_BYTES);
            vec![
                ("cleanup.policy", "compact".to_owned()),
                ("compression.type", "producer".to_owned()),
                ("segment.bytes", segment.max(SEGMENT_BYTES_MIN).to_string()),
            ]
        }
        TRANSACTIONS_TOPIC => {
            topic.num_partitions = config.get(keys::TRANSACTION_STATE_LOG_NUM_PARTITIONS);
            topic.replication_factor = config.get(keys::TRANSACTION_STATE_LOG_REPLICATION_FACTOR);
            let min_isr = config.get(keys::TRANSACTION_STATE_LOG_MIN_ISR);
            let segment = config.get(keys::TRANSACTION_STATE_LOG_SEGMENT_BYTES);
            vec![
                ("cleanup.policy", "compact".to_owned()),
                ("compression.type", "uncompressed".to_owned()),
                ("min.insync.replicas", min_isr.to_string()),
                ("segment.bytes", segment.max(SEGMENT_BYTES_MIN).to_string()),
                ("unclean.leader.election.enable", "false".to_owned()),
            ]
        }
        SHARE_STATE_TOPIC => {
            topic.num_partitions = config.get(keys::SHARE_COORDINATOR_STATE_TOPIC_NUM_PARTITIONS);
            topic.replication_factor =
                config.get(keys::SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR);
            let min_isr = config.get(keys::SHARE_COORDINATOR_STATE_TOPIC_MIN_ISR);
            let segment = config.get(keys::SHARE_COORDINATOR_STATE_TOPIC_SEGMENT_BYTES);
            vec![
                ("cleanup.policy", "delete".to_owned()),
                ("compression.type", "producer".to_owned()),
                ("min.insync.replicas", min_isr.to_string()),
                ("retention.ms", "-1".to_owned()),
                ("segment.bytes", segment.max(SEGMENT_BYTES_MIN).to_string()),
            ]
        }
        _ => Vec::new(),
    };
    let settings =
        configs.iter().map(|(name, value)| crate::log::topic_config::setting(name, value));
    topic.configs = settings.collect();
    topic
}

/// Updates the health issues of topics that cannot be created. `is_only_voter`: no other node is a controller.
pub(crate) fn check_health(
    cache: &MetadataCache,
    health: &HealthIssues,
    is_only_voter: bool,
    now: Now,
) {
    // Where there are controllers on other nodes, more brokers may be about to come.
    let is_alone = is_only_voter && cache.config().is_broker();
    for topic in [OFFSETS_TOPIC, TRANSACTIONS_TOPIC].into_iter().filter(|_| is_alone) {
        if let Some(sentence) = creation_obstacle(cache, topic) {
            health.raise(Cause::CoordinatorTopic, topic, now, || sentence);
        }
    }
    let image = cache.image();
    health.resolve(now, |trouble| match trouble.cause {
        Cause::CoordinatorTopic => {
            image.topic(&trouble.subject).is_some()
                || (creation_obstacle(cache, &trouble.subject).is_none()
                    && trouble.is_quiet(HEALTH_CHECK_INTERVAL_MS, now))
        }
        Cause::TopicCreation => image.topic(&trouble.subject).is_some(),
        _ => false,
    });
}

/// Why a coordinator's topic that does not exist yet cannot be created.
pub(crate) fn creation_obstacle(cache: &MetadataCache, topic: &str) -> Option<String> {
    let config = cache.config();
    let (key, replicas, what) = match topic {
        OFFSETS_TOPIC => (
            "offsets.topic.replication.factor",
            config.get(keys::OFFSETS_TOPIC_REPLICATION_FACTOR),
            "consumer groups are unavailable",
        ),
        TRANSACTIONS_TOPIC => (
            "transaction.state.log.replication.factor",
            config.get(keys::TRANSACTION_STATE_LOG_REPLICATION_FACTOR),
            "transactions are unavailable",
        ),
        SHARE_STATE_TOPIC => (
            "share.coordinator.state.topic.replication.factor",
            config.get(keys::SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR),
            "share groups are unavailable",
        ),
        _ => return None,
    };
    let image = cache.image();
    let brokers = image.broker_count();
    let is_out_of_reach = usize::try_from(replicas).is_ok_and(|replicas| replicas > brokers);
    let there = match brokers {
        1 => "there is 1 broker".to_owned(),
        brokers => format!("there are {brokers} brokers"),
    };
    (is_out_of_reach && image.topic(topic).is_none()).then(|| {
            format!(
                "{topic} cannot be created, so {what}: {key} is {replicas} and {there}. Set {key}=1 in server.properties and restart, or start more brokers"
            )
        })
}
