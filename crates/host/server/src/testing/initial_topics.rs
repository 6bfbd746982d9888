//! Creates a fixture's topics before it reports that it is ready.
//!
//! The node sends the request itself, so the security of its client listeners does not matter. Every node of a
//! cluster does so: one creates a topic, and each waits until its own replicas and metadata have it.

use std::time::{Duration, Instant};

use ottla_broker::Broker;
use ottla_metadata::ControllerResponse;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};

use super::topic_spec::TopicSpec;

const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The pause before a creation that failed for lack of brokers is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// What a fixture needs before its test begins.
#[derive(Debug, Clone, Default)]
pub struct InitialTopics {
    /// The topics. One that exists already stays as it is.
    pub topics: Vec<TopicSpec>,
    /// The unfenced brokers to wait for first, so that all of them get replicas and leaderships. The default is
    /// the highest replication factor.
    pub brokers: Option<usize>,
}

impl InitialTopics {
    /// Parses each text as a [`TopicSpec`].
    ///
    /// # Errors
    /// A text is malformed, or repeats a name.
    pub fn parse(texts: &[String]) -> Result<Self, String> {
        let mut topics: Vec<TopicSpec> = Vec::new();
        for text in texts {
            let rejected = |cause| format!("rejected the topic {text:?}: {cause}");
            let topic: TopicSpec = text.parse().map_err(rejected)?;
            if topics.iter().any(|known| known.name == topic.name) {
                return Err(rejected("its name is listed twice".to_owned()));
            }
            topics.push(topic);
        }
        Ok(Self { topics, brokers: None })
    }

    /// Creates the missing topics, and blocks until all their partitions have leaders.
    ///
    /// # Errors
    /// The controller rejects a topic, the timeout expires, or `is_stopped` returns true.
    pub fn create(
        &self,
        broker: &Broker,
        timeout: Duration,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<(), String> {
        if self.topics.is_empty() && self.brokers.is_none() {
            return Ok(());
        }
        if !broker.config().is_broker() {
            return Err("a dedicated controller takes no topics; pass them to the brokers".into());
        }
        let poller = Poller { begun: Instant::now(), timeout, is_stopped };
        let missing = self.topics.iter().filter(|topic| !exists(broker, topic));
        let missing: Vec<_> = missing.map(|topic| creatable(broker, topic)).collect();
        let brokers = self.brokers.unwrap_or_else(|| brokers_for(broker, &missing));
        poller.wait_for(&format!("{brokers} unfenced brokers"), || {
            (broker.image().brokers().filter(|it| it.is_active()).count() >= brokers).then_some(())
        })?;
        // Only the controller knows its default replication factor, so only its error shows that brokers are missing.
        let may_lack_brokers = self.brokers.is_none()
            && !broker.quorum.is_alone()
            && missing.iter().any(|topic| topic.replication_factor == -1);
        if !missing.is_empty() {
            create_missing(broker, &missing, may_lack_brokers, &poller)?;
        }
        self.topics.iter().try_for_each(|TopicSpec { name, .. }| {
            let what = format!("the leaders and logs of topic {name}");
            poller.wait_for(&what, || is_online(broker, name).then_some(()))
        })
    }
}

fn create_missing(
    broker: &Broker,
    topics: &[CreatableTopic],
    may_lack_brokers: bool,
    poller: &Poller<'_>,
) -> Result<(), String> {
    loop {
        let promise = broker.create_topics(topics.to_vec());
        let result = poller.wait_for("the controller to create topics", || promise.try_take())?;
        let has_time = poller.begun.elapsed() + 2 * RETRY_PAUSE < poller.timeout;
        if !(may_lack_brokers && has_time && lacks_brokers(&result)) {
            return check(result);
        }
        std::thread::sleep(RETRY_PAUSE);
    }
}

fn lacks_brokers(result: &Result<ControllerResponse, ErrorCode>) -> bool {
    let Ok(ControllerResponse::CreateTopics(response)) = result else { return false };
    let code = ErrorCode::InvalidReplicationFactor.code();
    response.topics.iter().any(|topic| topic.error_code == code)
}

/// Waits for several conditions within one timeout.
struct Poller<'a> {
    begun: Instant,
    timeout: Duration,
    is_stopped: &'a dyn Fn() -> bool,
}

impl Poller<'_> {
    fn wait_for<T>(&self, what: &str, poll: impl Fn() -> Option<T>) -> Result<T, String> {
        loop {
            if let Some(value) = poll() {
                return Ok(value);
            }
            if (self.is_stopped)() {
                return Err(format!("the node was stopped while it waited for {what}"));
            }
            if self.begun.elapsed() >= self.timeout {
                let timeout = self.timeout;
                return Err(format!("timed out after {timeout:?} waiting for {what}; see the log"));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

/// Whether the topic exists. Warns if it has another partition count.
fn exists(broker: &Broker, TopicSpec { name, partitions, .. }: &TopicSpec) -> bool {
    let Some(found) = broker.image().topic(name).map(|it| it.partition_count()) else {
        return false;
    };
    if let Some(wanted) = partitions.filter(|wanted| usize::try_from(*wanted) != Ok(found)) {
        tracing::warn!("topic {name} exists, and keeps {found} partitions instead of {wanted}");
    }
    true
}

fn creatable(broker: &Broker, spec: &TopicSpec) -> CreatableTopic {
    let mut topic = broker.automatic_topic(&spec.name);
    topic.num_partitions = spec.partitions.unwrap_or(topic.num_partitions);
    topic.replication_factor = spec.replicas.unwrap_or(topic.replication_factor);
    for (key, value) in &spec.configs {
        topic.configs.retain(|config| *config.name != **key);
        let (name, value) = (key.as_str().into(), Some(value.as_str().into()));
        topic.configs.push(CreatableTopicConfig { name, value, ..Default::default() });
    }
    topic
}

/// The brokers that the topics need. The only voter expects no others, so that too many replicas fail at once.
fn brokers_for(broker: &Broker, topics: &[CreatableTopic]) -> usize {
    let factors = topics.iter().filter_map(|topic| usize::try_from(topic.replication_factor).ok());
    let Some(largest) = factors.max() else { return 1 };
    if broker.quorum.is_alone() { 1 } else { largest }
}

fn check(result: Result<ControllerResponse, ErrorCode>) -> Result<(), String> {
    let response = result.map_err(|error| format!("failed to create the topics: {error}"))?;
    let ControllerResponse::CreateTopics(response) = response else {
        return Err("failed to create the topics: unexpected response".to_owned());
    };
    response.topics.iter().try_for_each(|topic| {
        match ErrorCode::from_code(topic.error_code).unwrap_or(ErrorCode::UnknownServerError) {
            ErrorCode::None | ErrorCode::TopicAlreadyExists => Ok(()),
            error => {
                let cause = topic.error_message.as_deref().map_or(error.to_string(), Into::into);
                Err(format!("failed to create topic {}: {cause}", topic.name))
            }
        }
    })
}

/// Whether every partition has a leader, and this broker has opened its replicas.
fn is_online(broker: &Broker, name: &str) -> bool {
    broker.image().topic(name).is_some_and(|topic| {
        topic.partitions().all(|(index, partition)| {
            partition.leader().is_some()
                && (!partition.replicas.contains(&broker.node_id())
                    || broker.partitions.get(topic.id, index.0).is_some())
        })
    })
}
