//! Automatic creation of the topics that clients name, and of the coordinators' and Kafka Streams' internal topics.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytestring::ByteString;
use ottla_config::keys;
use ottla_metadata::Command;
use ottla_metadata::names::is_internal_topic;
use ottla_protocol::messages::CreateTopicsRequest;
use ottla_protocol::messages::create_topics_request::CreatableTopic;
use parking_lot::Mutex;

use crate::Broker;
use crate::coordinator::group::OFFSETS_TOPIC;
use crate::coordinator::share::SHARE_STATE_TOPIC;
use crate::coordinator::transaction::TRANSACTIONS_TOPIC;
use crate::observability::audit;
use crate::observability::audit::Teller;
use crate::observability::health::Cause;
use crate::request::context::Context;

/// The most creations in flight. Clients repeat the request for a topic that was left out.
const IN_FLIGHT_MAX: usize = 1000;

/// The smallest `segment.bytes` of a topic. The keys of the internal topics allow less, with which these
/// could not be made.
const SEGMENT_BYTES_MIN: i32 = 1 << 20;

/// The names in CreateTopics requests that the controller has not responded to.
#[derive(Default)]
pub(crate) struct AutoTopics {
    in_flight: Arc<Mutex<BTreeSet<String>>>,
}

impl AutoTopics {
    /// Requests the topics that are not in flight. `reason` goes into the change log.
    fn create(&self, ctx: &Context<'_>, mut topics: Vec<CreatableTopic>, reason: &'static str) {
        topics.retain(|topic| {
            let mut in_flight = self.in_flight.lock();
            let has_room = in_flight.len() < IN_FLIGHT_MAX || is_internal_topic(&topic.name);
            has_room && in_flight.insert(topic.name.to_string())
        });
        if topics.is_empty() {
            return;
        }
        let names: Vec<_> = topics.iter().map(|topic| topic.name.to_string()).collect();
        let request = CreateTopicsRequest { topics, ..Default::default() };
        let response = ctx.broker.hand_over(ctx, Command::CreateTopics(request));
        let (teller, troubles) = (Teller::new(ctx), Arc::clone(&ctx.broker.troubles));
        let (env, in_flight) = (Arc::clone(&ctx.broker.env), Arc::clone(&self.in_flight));
        response.on_kept(move |result| {
            for name in &names {
                in_flight.lock().remove(name);
            }
            troubles.judge_creation(result, env.now());
            if let Ok(response) = result {
                audit::report(response, &teller, reason);
            }
        });
    }
}

impl Broker {
    /// Asks for topics that a client named and that do not exist. Nobody waits for the answer: the
    /// client asks again.
    pub(crate) fn create_automatically(&self, ctx: &Context<'_>, mut names: Vec<ByteString>) {
        names.retain(|name| match self.coordinator_topic_trouble(name) {
            Some(sentence) => {
                self.troubles.meet((Cause::CoordinatorTopic, name), ctx.now, || sentence);
                false
            }
            None => true,
        });
        let topics = names.iter().map(|name| self.automatic_topic(name));
        self.auto_topics.create(ctx, topics.collect(), " automatically");
    }

    /// Asks for the internal topics of a streams application, as [`Broker::create_automatically`].
    pub(crate) fn create_for_streams(&self, ctx: &Context<'_>, topics: Vec<CreatableTopic>) {
        self.auto_topics.create(ctx, topics, " for a streams group");
    }

    fn automatic_topic(&self, name: &ByteString) -> CreatableTopic {
        let mut topic = CreatableTopic {
            name: name.clone(),
            num_partitions: -1,
            replication_factor: -1,
            ..CreatableTopic::default()
        };
        let config = self.config();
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
                topic.replication_factor =
                    config.get(keys::TRANSACTION_STATE_LOG_REPLICATION_FACTOR);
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
                topic.num_partitions =
                    config.get(keys::SHARE_COORDINATOR_STATE_TOPIC_NUM_PARTITIONS);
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
}
