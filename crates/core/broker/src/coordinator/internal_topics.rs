//! The topics in which the coordinators store their state, and the defaults of automatically created topics.

use bytestring::ByteString;
use ottla_config::{BrokerConfig, keys};
use ottla_metadata::names::DEAD_LETTERS_TOPIC;
use ottla_metadata::{Image, default_replication_factor};
use ottla_protocol::ids::Now;
use ottla_protocol::messages::create_topics_request::CreatableTopic;
use ottla_runtime::MetadataCache;

use crate::coordinator::group::OFFSETS_TOPIC;
use crate::coordinator::share::SHARE_STATE_TOPIC;
use crate::coordinator::transaction::TRANSACTIONS_TOPIC;
use crate::log::topic_config::setting;
use crate::observability::health::{HEALTH_CHECK_INTERVAL_MS, HealthIssues, NodeCause};

/// The minimum `segment.bytes` of a topic. The segment size configs of the internal topics allow smaller
/// values, which are raised to this one so that topic creation does not fail.
const SEGMENT_BYTES_MIN: i32 = 1 << 20;

/// Returns the CreateTopics entry for a topic that is created automatically.
pub(crate) fn automatic_topic(cache: &MetadataCache, name: &ByteString) -> CreatableTopic {
    if *name == *DEAD_LETTERS_TOPIC {
        return dead_letters_topic(&cache.config(), &cache.image());
    }
    let mut topic = CreatableTopic {
        name: name.clone(),
        num_partitions: -1,
        replication_factor: -1,
        ..CreatableTopic::default()
    };
    let config = cache.config();
    // As in Kafka, a value set on this broker overrides the controller's default.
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
    let settings = configs.iter().map(|(name, value)| setting(name, value));
    topic.configs = settings.collect();
    topic
}

/// Returns the CreateTopics entry of [`DEAD_LETTERS_TOPIC`]. It is as durable as the share groups' state, and keeps about five million
/// pointers for any length of time.
fn dead_letters_topic(config: &BrokerConfig, image: &Image) -> CreatableTopic {
    let brokers = default_replication_factor(image);
    let replicas = config.get(keys::SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR).min(brokers);
    let min_isr = config.get(keys::SHARE_COORDINATOR_STATE_TOPIC_MIN_ISR);
    CreatableTopic {
        name: DEAD_LETTERS_TOPIC.into(),
        num_partitions: 1,
        replication_factor: replicas,
        configs: vec![
            setting("cleanup.policy", "delete"),
            setting("compression.type", "producer"),
            setting("message.timestamp.type", "CreateTime"),
            setting("min.insync.replicas", &min_isr.to_string()),
            setting("retention.bytes", "1073741824"),
            setting("retention.ms", "-1"),
            setting("segment.bytes", "104857600"),
        ],
        ..Default::default()
    }
}

/// Updates the health issues for topics that cannot be created. `is_only_voter` is true if this node is the
/// only controller.
pub(crate) fn check_health(
    cache: &MetadataCache,
    health: &HealthIssues,
    is_only_voter: bool,
    now: Now,
) {
    // Report too few brokers only on a lone combined node: elsewhere more brokers may be about to register.
    let is_alone = is_only_voter && cache.config().is_broker();
    if is_alone {
        for topic in [OFFSETS_TOPIC, TRANSACTIONS_TOPIC] {
            if let Some(message) = creation_error(cache, topic) {
                health.raise(NodeCause::CoordinatorTopic, topic, now, || message);
            }
        }
    }
    let image = cache.image();
    health.resolve(now, |issue| match issue.cause {
        NodeCause::CoordinatorTopic => {
            if image.topic(&issue.subject).is_some() {
                return true;
            }
            let has_enough_brokers = creation_error(cache, &issue.subject).is_none();
            has_enough_brokers && issue.is_quiet(HEALTH_CHECK_INTERVAL_MS, now)
        }
        NodeCause::TopicCreation => image.topic(&issue.subject).is_some(),
        _ => false,
    });
}

/// Returns an error message if a coordinator topic is missing and there are too few brokers to create it.
pub(crate) fn creation_error(cache: &MetadataCache, topic: &str) -> Option<String> {
    let config = cache.config();
    let (key, replicas, impact) = match topic {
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
    let has_too_few_brokers = usize::try_from(replicas).is_ok_and(|replicas| replicas > brokers);
    let available = match brokers {
        1 => "there is 1 broker".to_owned(),
        brokers => format!("there are {brokers} brokers"),
    };
    (has_too_few_brokers && image.topic(topic).is_none()).then(|| {
            format!(
                "{topic} cannot be created, so {impact}: {key} is {replicas} and {available}. Set {key}=1 in server.properties and restart, or start more brokers"
            )
        })
}
