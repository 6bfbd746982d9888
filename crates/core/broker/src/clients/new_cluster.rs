//! Lets the first topics of a cluster wait for three brokers, so that their replication factor does not depend on
//! which node has started first. Kafka has no counterpart, because its default is one replica.

use std::time::Duration;

use ottla_locks::Mutex;
use ottla_metadata::{DEFAULT_REPLICAS_MAX, Image};
use ottla_protocol::ids::Monotonic;

/// How long after the registration of a cluster's first broker the others are awaited.
const BROKER_WAIT: Duration = Duration::from_secs(10);

/// The end of the wait.
#[derive(Default)]
pub(crate) struct NewCluster(Mutex<Monotonic>);

impl NewCluster {
    pub(crate) fn update(&self, before: &Image, after: &Image, now: Monotonic) {
        // A restarted node begins with an empty image too, but its cluster usually has topics.
        if before.broker_count() == 0 && after.broker_count() > 0 && after.topic_count() == 0 {
            *self.0.lock() = now.plus(BROKER_WAIT);
        }
    }

    /// Returns the end of the wait, if brokers are still awaited.
    pub(crate) fn awaits_brokers(&self, image: &Image, now: Monotonic) -> Option<Monotonic> {
        let until = *self.0.lock();
        let active = image.brokers().filter(|broker| broker.is_active());
        (now < until && active.count() < DEFAULT_REPLICAS_MAX).then_some(until)
    }
}
