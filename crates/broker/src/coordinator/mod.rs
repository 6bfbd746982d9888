//! The group, transaction and share coordinators of this broker, on one [`runtime`].
//!
//! Lock order: a shard's state, then its partition. Responses and actions run after both are released; the other
//! locks are leaves.

pub mod group;
pub(crate) mod internal_topics;
pub(crate) mod outbox;
mod producer_ids;
pub(crate) mod runtime;
mod shard_log;
pub(crate) mod share;
mod share_persister;
mod share_rpc;
#[cfg(test)]
mod tests;
pub mod transaction;
pub(crate) mod transaction_markers;
pub(crate) mod transaction_rpc;

use std::sync::Arc;

use ottla_coordinator::ShareKey;
use ottla_metadata::{Difference, Image};
use ottla_protocol::ids::{LeaderEpoch, Monotonic, Now, PartitionIndex};
use ottla_replication::Partitions;
use ottla_replication::partition::Partition;
use ottla_rpc::{PeerClient, Sender};
use ottla_runtime::{MetadataCache, Scheduler};

use self::group::Groups;
use self::outbox::Outboxes;
use self::producer_ids::ProducerIds;
use self::runtime::{AnyShards, Coordinator, Shards};
use self::share::ShareStates;
use self::share_persister::Persister;
use self::transaction::Transactions;
use self::transaction_markers::UncommittedMarkers;
use crate::log::FlushListener;
use crate::observability::health::HealthIssues;

/// The coordinators' blocking work.
pub(crate) enum CoordinatorJob {
    Flush(Arc<Partition>),
    LoadShard(Arc<Partition>),
    Committed(Arc<Partition>),
    FinishMarkers,
    ShareBegun(ShareKey),
    ShareForgotten(ShareKey),
}

/// Runs the three coordinators, and carries the markers and share state that pass between them.
pub struct Coordinators {
    runtime: Arc<dyn Scheduler<CoordinatorJob>>,
    cache: Arc<MetadataCache>,
    peers: PeerClient<Self>,
    partitions: Arc<Partitions>,
    health: Arc<HealthIssues>,
    groups: Arc<Groups>,
    transactions: Arc<Transactions>,
    share_states: ShareStates,
    markers: UncommittedMarkers,
    outboxes: Outboxes,
    persister: Arc<Persister>,
    producer_ids: ProducerIds,
}

impl Coordinators {
    /// Creates the coordinators without any shard.
    pub(crate) fn new(
        runtime: Arc<dyn Scheduler<CoordinatorJob>>,
        cache: Arc<MetadataCache>,
        peers: PeerClient<Self>,
        partitions: Arc<Partitions>,
        health: Arc<HealthIssues>,
    ) -> Self {
        let image = cache.image();
        let (markers, outboxes, persister, producer_ids) = <_>::default();
        Self {
            runtime,
            cache,
            peers,
            partitions,
            health,
            groups: Arc::new(Shards::new(&image)),
            transactions: Arc::new(Shards::new(&image)),
            share_states: Shards::new(&image),
            markers,
            outboxes,
            persister,
            producer_ids,
        }
    }

    pub(crate) fn groups(&self) -> &Arc<Groups> {
        &self.groups
    }

    pub(crate) fn transactions(&self) -> &Arc<Transactions> {
        &self.transactions
    }

    pub(crate) fn share_states(&self) -> &ShareStates {
        &self.share_states
    }

    pub(crate) fn persister(&self) -> &Arc<Persister> {
        &self.persister
    }

    pub(crate) fn producer_ids(&self) -> &ProducerIds {
        &self.producer_ids
    }

    /// Runs the shards' timers that are due. Returns the time of the next one.
    pub(crate) fn tick(&self, now: Now) -> Monotonic {
        self.all()
            .iter()
            .map(|(_, shards)| shards.tick(self, now))
            .fold(Monotonic::NEVER, Monotonic::min)
    }

    /// Passes a new image to the shards. They must see it before the request handlers do.
    pub(crate) fn publish(&self, image: &Arc<Image>, touched: &Difference) {
        let topics_deleted = touched.topics.iter().any(|id| image.topic_by_id(*id).is_none());
        for (topic, shards) in self.all() {
            if touched.broker_configs || touched.features || touched.topic_configs.contains(topic) {
                shards.reconfigure(&self.cache.config(), image);
            }
            shards.publish(image, topics_deleted, self);
        }
    }

    /// The coordinator of a partition is where its leader is: loads its state when the leadership comes
    /// here, and unloads it when it goes. `led_in` is the epoch in which this broker led before.
    pub(crate) fn on_leader_change(&self, partition: &Arc<Partition>, led_in: Option<LeaderEpoch>) {
        let Some(shards) = self.coordinator_of(&partition.name.topic) else { return };
        let leads = partition.is_leader();
        // If the delta skips an epoch, another broker may have coordinated in between.
        if leads && led_in.is_some_and(|before| partition.leader_epoch().0 - before.0 <= 1) {
            return;
        }
        if led_in.is_some() {
            shards.give_up(partition.name.index.0, self.runtime.now());
        }
        if leads {
            shards.take_over(partition);
            self.runtime.submit(CoordinatorJob::LoadShard(Arc::clone(partition)));
        }
    }

    /// Hands the partitions of their topics to the coordinators.
    pub(crate) fn take_over_shards(&self) {
        let image = self.cache.image();
        for (name, shards) in self.all() {
            let Some(topic) = image.topic(name) else { continue };
            let here = |(index, _): (PartitionIndex, _)| {
                let partition = self.partitions.get(topic.id, index.0);
                partition.filter(|partition| partition.is_leader())
            };
            let partitions: Vec<_> = topic.partitions().filter_map(here).collect();
            // All before the first is loaded: the log tells of them together.
            partitions.iter().for_each(|partition| shards.take_over(partition));
            for partition in partitions {
                self.runtime.submit(CoordinatorJob::LoadShard(partition));
            }
        }
    }

    /// Loads the shard of a partition that was just opened, on this thread, if this broker leads it.
    pub(crate) fn on_opened(&self, partition: &Arc<Partition>) {
        if let Some(shards) = self.coordinator_of(&partition.name.topic)
            && partition.is_leader()
        {
            shards.take_over(partition);
            shards.load(partition.name.index.0, self);
        }
    }

    /// Replays a partition into its shard. Blocks.
    pub(crate) fn load(&self, partition: &Partition) {
        if let Some(shards) = self.coordinator_of(&partition.name.topic) {
            shards.load(partition.name.index.0, self);
        }
    }

    /// Releases the responses and actions that waited for the partition's high watermark.
    pub(crate) fn on_committed(&self, partition: &Partition) {
        if let Some(shards) = self.coordinator_of(&partition.name.topic) {
            shards.committed(partition.name.index.0, self);
        }
    }

    /// Unloads a partition's shard, if it has one, and fails the requests that wait for it.
    pub(crate) fn unload(&self, partition: &Partition) {
        if let Some(shards) = self.coordinator_of(&partition.name.topic) {
            shards.give_up(partition.name.index.0, self.runtime.now());
        }
    }

    /// Unloads every shard at shutdown.
    pub(crate) fn unload_all(&self, now: Now) {
        self.all().iter().for_each(|(_, shards)| shards.unload_all(now));
    }

    /// Returns each coordinator with the topic that stores its state.
    fn all(&self) -> [(&'static str, &dyn AnyShards); 3] {
        fn of<M: Coordinator>(shards: &Shards<M>) -> (&'static str, &dyn AnyShards) {
            (M::TOPIC, shards)
        }
        [of(&self.groups), of(&self.transactions), of(&self.share_states)]
    }

    fn coordinator_of(&self, topic: &str) -> Option<&dyn AnyShards> {
        self.all().into_iter().find(|(name, _)| *name == topic).map(|(_, shards)| shards)
    }
}

impl FlushListener for Coordinators {
    fn on_flushed(&self, partition: &Partition) {
        // An offline directory commits nothing more, so the waiting requests must fail.
        match partition.directory().offline() {
            Some(_) => self.unload(partition),
            None => self.on_committed(partition),
        }
    }
}

impl Sender for Coordinators {
    fn peers(&self) -> &PeerClient<Self> {
        &self.peers
    }
}
