//! The group, transaction and share coordinators of this broker. All three run on the `runtime` module.
//!
//! Lock order: a shard's `state` or `commit_waiter`, then its partition. Responses and actions run after
//! these are released. The holder of `state` may also take the shard's `pending` and `load_retry` and the runtime's
//! `image`; the holder of the map `shards` may take `load_retry`. No other locks of this module nest. The producer
//! id lock is released before a block is requested, because a local controller may be busy.

mod catalog;
pub mod group;
pub(crate) mod internal_topics;
pub mod lag;
pub(crate) mod outbox;
mod producer_ids;
pub(crate) mod runtime;
mod shard_count;
mod shard_log;
pub(crate) mod share;
mod share_persister;
mod share_rpc;
#[cfg(test)]
mod tests;
pub mod transaction;
pub(crate) mod transaction_markers;
pub(crate) mod transaction_rpc;
mod transaction_sync;

use std::sync::Arc;

use ottla_coordinator::{ShareKey, partition_for};
use ottla_metadata::{Image, MetadataDelta};
use ottla_protocol::ids::{LeaderEpoch, Monotonic, Now};
use ottla_replication::Partitions;
use ottla_replication::partition::{Directory, Partition};
use ottla_runtime::rpc::{PeerClient, Sender};
use ottla_runtime::{MetadataCache, Scheduler};

use self::group::GroupCoordinator;
use self::lag::LookupQueues;
use self::outbox::Outboxes;
use self::producer_ids::ProducerIds;
use self::runtime::{AnyCoordinator, Coordinator, CoordinatorRuntime};
use self::share::ShareCoordinator;
use self::share_persister::Persister;
use self::transaction::TransactionCoordinator;
use self::transaction_markers::{MarkerStep, UncommittedMarkers};
use self::transaction_sync::TransactionSync;
use crate::log::FlushListener;
use crate::observability::health::{HealthIssues, NodeCause};

/// The background jobs of the coordinators, which may block.
pub(crate) enum CoordinatorJob {
    /// Syncs a log to which a coordinator has appended.
    Flush(Arc<Partition>),
    /// Loads a shard by replaying its partition of the internal topic.
    LoadShard(Arc<Partition>),
    /// Sends the responses that waited for the partition's high watermark to advance.
    Committed(Arc<Partition>),
    /// Handles a shard's backlog. The directory is the partition's at the time of submission.
    Backlog(Arc<Partition>, Arc<Directory>),
    /// Acknowledges the transaction markers that have been committed.
    FinishMarkers,
    /// Appends or checks one marker in a partition whose disk must not delay the markers of other disks.
    Marker(Arc<Partition>, Box<MarkerStep>),
    /// Tells the group coordinator that a share partition's state has been initialized.
    ShareStateInitialized(ShareKey),
    /// Tells the group coordinator that a share partition's state epoch is newer than the group's, because an
    /// earlier group had the same id. The group then raises its epoch to replace that state.
    ShareStateFenced(ShareKey),
}

impl CoordinatorJob {
    fn backlog(partition: &Arc<Partition>) -> Self {
        Self::Backlog(Arc::clone(partition), partition.directory())
    }
}

/// Runs the three coordinators, and sends their transaction markers and share state requests.
pub struct Coordinators {
    runtime: Arc<dyn Scheduler<CoordinatorJob>>,
    cache: Arc<MetadataCache>,
    peers: PeerClient<Self>,
    partitions: Arc<Partitions>,
    health: Arc<HealthIssues>,
    groups: Arc<GroupCoordinator>,
    transactions: TransactionCoordinator,
    share_states: ShareCoordinator,
    markers: UncommittedMarkers,
    transaction_sync: Arc<TransactionSync>,
    outboxes: Outboxes,
    lookups: LookupQueues,
    persister: Arc<Persister>,
    producer_ids: ProducerIds,
}

impl Coordinators {
    /// Creates the coordinators with no shards loaded.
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
            transaction_sync: Arc::new(TransactionSync::new(&cache)),
            runtime,
            cache,
            peers,
            partitions,
            health,
            groups: Arc::new(CoordinatorRuntime::new(&image)),
            transactions: CoordinatorRuntime::new(&image),
            share_states: CoordinatorRuntime::new(&image),
            markers,
            outboxes,
            lookups: LookupQueues::default(),
            persister,
            producer_ids,
        }
    }

    pub(crate) fn groups(&self) -> &Arc<GroupCoordinator> {
        &self.groups
    }

    pub(crate) fn transactions(&self) -> &TransactionCoordinator {
        &self.transactions
    }

    pub(crate) fn share_states(&self) -> &ShareCoordinator {
        &self.share_states
    }

    pub(crate) fn persister(&self) -> &Arc<Persister> {
        &self.persister
    }

    pub(crate) fn producer_ids(&self) -> &ProducerIds {
        &self.producer_ids
    }

    /// Returns the partition of a coordinator's topic that stores `key`; `None` if the topic does not exist.
    pub(crate) fn shard_of(&self, image: &Image, topic: &str, key: &str) -> Option<i32> {
        Some(partition_for(key, self.coordinator_of(topic)?.count().get(image)?))
    }

    /// Runs the shards' timers that are due. Returns the time of the next one.
    pub(crate) fn tick(&self, now: Now) -> Monotonic {
        let deadlines = self.all().map(|(_, shards)| shards.tick(self, now));
        deadlines.into_iter().fold(Monotonic::NEVER, Monotonic::min)
    }

    /// Resolves the health issues of failed loads whose shards are now active or gone.
    pub(crate) fn check_health(&self, now: Now) {
        let failed = self.all().map(|(_, shards)| shards.failed_loads()).concat();
        self.health.resolve(now, |issue| {
            issue.cause == NodeCause::CoordinatorLoad && !failed.contains(&issue.subject)
        });
    }

    /// Passes a new metadata image to the shards. They must see it before the request handlers do.
    pub(crate) fn publish(&self, image: &Arc<Image>, changed: &MetadataDelta) {
        if changed.broker_configs || !changed.topics.is_empty() || !changed.topic_configs.is_empty()
        {
            self.transaction_sync.publish(image);
        }
        let topics_deleted = changed.topics.iter().any(|id| image.topic_by_id(*id).is_none());
        for (topic, shards) in self.all() {
            let reconfigures =
                changed.broker_configs || changed.features || changed.topic_configs.contains(topic);
            let update = runtime::MetadataUpdate {
                image: Arc::clone(image),
                config: reconfigures.then(|| Arc::clone(&self.cache.config())),
                topics_deleted: topics_deleted.then(|| self.runtime.now()),
            };
            shards.publish(&update, self);
        }
    }

    /// Loads a partition's shard when this broker becomes the leader, and unloads it when leadership is lost.
    /// `previous_epoch` is the leader epoch before the change, if this broker was the leader.
    pub(crate) fn on_leader_change(
        &self,
        partition: &Arc<Partition>,
        previous_epoch: Option<LeaderEpoch>,
    ) {
        let Some(shards) = self.coordinator_of(&partition.name.topic) else { return };
        let is_leader = partition.is_leader();
        // Keep the shard unless the leader epoch skipped a number: another broker may have led in between.
        let has_led_throughout = is_leader
            && previous_epoch.is_some_and(|before| partition.leader_epoch().0 - before.0 <= 1);
        if has_led_throughout && shards.is_usable(partition.name.index.0) {
            return;
        }
        if previous_epoch.is_some() {
            shards.unload(partition.name.index.0, self.runtime.now());
        }
        if is_leader {
            shards.begin_load(partition);
            self.runtime.submit(CoordinatorJob::LoadShard(Arc::clone(partition)));
        }
    }

    /// Fixes the shard counts at startup, and starts to load each shard whose partition this broker leads.
    pub(crate) fn load_led_shards(&self) {
        let image = self.cache.image();
        for (name, shards) in self.all() {
            shards.count().start(&image);
            let Some(topic) = image.topic(name) else { continue };
            let local =
                topic.partitions().filter_map(|(index, _)| self.partitions.get(topic.id, index.0));
            let partitions: Vec<_> = local.filter(|partition| partition.is_leader()).collect();
            // Register all shards before loading any, so that one log line reports them all.
            partitions.iter().for_each(|partition| shards.begin_load(partition));
            for partition in partitions {
                self.runtime.submit(CoordinatorJob::LoadShard(partition));
            }
        }
    }

    /// Loads the shard of a newly opened partition on this thread, if this broker is its leader.
    pub(crate) fn on_opened(&self, partition: &Arc<Partition>) {
        if let Some(shards) = self.coordinator_of(&partition.name.topic)
            && partition.is_leader()
        {
            shards.begin_load(partition);
            shards.load(partition.name.index.0, self);
        }
    }

    /// Replays a partition's log into its shard. Blocks on disk reads.
    pub(crate) fn load(&self, partition: &Partition) {
        if let Some(shards) = self.coordinator_of(&partition.name.topic) {
            shards.load(partition.name.index.0, self);
        }
    }

    /// Sends the responses and runs the actions whose records are now below the high watermark.
    pub(crate) fn on_committed(&self, partition: &Partition) {
        if let Some(shards) = self.coordinator_of(&partition.name.topic) {
            shards.committed(partition.name.index.0, self);
        }
    }

    /// Handles the commands that were left for a thread that may block.
    pub(crate) fn run_backlog(&self, partition: &Partition) {
        if let Some(shards) = self.coordinator_of(&partition.name.topic) {
            shards.run_backlog(partition.name.index.0, self);
        }
    }

    /// Unloads a partition's shard, if it has one, and fails the requests that wait for it.
    pub(crate) fn unload(&self, partition: &Partition) {
        if let Some(shards) = self.coordinator_of(&partition.name.topic) {
            shards.unload(partition.name.index.0, self.runtime.now());
        }
    }

    /// Unloads every shard at shutdown.
    pub(crate) fn unload_all(&self, now: Now) {
        self.all().iter().for_each(|(_, shards)| shards.unload_all(now));
    }

    /// Returns each coordinator with the topic that stores its state.
    fn all(&self) -> [(&'static str, &dyn AnyCoordinator); 3] {
        fn with_topic<M: Coordinator>(
            shards: &CoordinatorRuntime<M>,
        ) -> (&'static str, &dyn AnyCoordinator) {
            (M::TOPIC, shards)
        }
        [with_topic(&self.groups), with_topic(&self.transactions), with_topic(&self.share_states)]
    }

    fn coordinator_of(&self, topic: &str) -> Option<&dyn AnyCoordinator> {
        self.all().into_iter().find(|(name, _)| *name == topic).map(|(_, shards)| shards)
    }
}

impl FlushListener for Coordinators {
    fn on_flushed(&self, partition: &Partition) {
        // If the directory is offline, unload the shard to fail its requests: they can never commit.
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
