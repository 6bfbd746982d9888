//! The number of partitions over which a coordinator spreads its groups, transactional ids or share partitions.
//!
//! A different number assigns most of them to a shard that lacks their state. As in Kafka, a running broker
//! therefore ignores partitions that are added to the coordinator's topic.

use ottla_locks::RwLock;
use ottla_metadata::Image;
use ottla_protocol::Uuid;

pub(super) struct ShardCount {
    topic: &'static str,
    state: RwLock<State>,
}

enum State {
    /// The broker may still be replaying old metadata.
    Starting,
    NoTopic,
    Fixed {
        topic_id: Uuid,
        count: usize,
        last_seen: usize,
    },
}

impl ShardCount {
    pub(super) const fn new(topic: &'static str) -> Self {
        Self { topic, state: RwLock::new(State::Starting) }
    }

    /// Fixes the count when the broker starts to serve.
    pub(super) fn start(&self, image: &Image) {
        *self.state.write() = State::NoTopic;
        self.update(image);
    }

    /// Fixes the count of a new topic, and warns about added partitions.
    pub(super) fn update(&self, image: &Image) {
        let Some(topic) = image.topic(self.topic) else { return };
        let partitions = topic.partition_count();
        match &mut *self.state.write() {
            State::Starting => {}
            State::Fixed { topic_id, count, last_seen } if *topic_id == topic.id => {
                if std::mem::replace(last_seen, partitions) != partitions {
                    tracing::warn!(
                        "{} has grown from {count} to {partitions} partitions. This broker uses {count} \
                         until its next start, and then no longer finds most of the state in that topic. \
                         Before any broker restarts, stop the clients and export the groups' offsets; \
                         then restart all brokers and restore the offsets",
                        self.topic
                    );
                }
            }
            state => {
                *state =
                    State::Fixed { topic_id: topic.id, count: partitions, last_seen: partitions }
            }
        }
    }

    /// Returns the count; `None` if the topic does not exist.
    pub(super) fn get(&self, image: &Image) -> Option<i32> {
        let topic = image.topic(self.topic)?;
        let count = match *self.state.read() {
            State::Fixed { topic_id, count, .. } if topic_id == topic.id => count,
            _ => topic.partition_count(),
        };
        Some(i32::try_from(count).unwrap_or(i32::MAX))
    }
}
