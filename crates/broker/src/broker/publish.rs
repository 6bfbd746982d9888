//! A new metadata image: opens the logs of new partitions, removes those of deleted topics, and
//! applies configuration. Runs on the metadata lane, image after image, before the commands that led
//! to the image are answered: who is told that a topic exists can use it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_metadata::{Difference, Image, PartitionImage, TopicImage};
use ottla_protocol::Uuid;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, PartitionIndex};
use ottla_storage::dirs;
use parking_lot::Mutex;

use crate::Broker;
use crate::broker::jobs::Job;
use crate::log::assignments::Assignments;
use crate::log::open::Postponed;
use crate::log::topic_config;
use crate::partition::{Directory, GivenUp, Partition};
use crate::replicas::Leaderless;
use crate::wait::{Waiter, Wakes};

/// Tracks how far the local replicas reflect the metadata.
pub(crate) struct Publisher {
    /// The image that the local replicas reflect; held while they change. It stands still while the logs are
    /// opened at startup, and [`Broker::activate_replicas`] then applies everything that arrived meanwhile.
    pub(crate) applied: Mutex<Arc<Image>>,
    pub(crate) postponed: Postponed,
    pub(crate) assignments: Assignments,
    pub(crate) leaderless: Leaderless,
}

impl Publisher {
    pub(crate) fn new(image: &Arc<Image>) -> Self {
        let (postponed, assignments, leaderless) = <_>::default();
        Self { applied: Mutex::new(Arc::clone(image)), postponed, assignments, leaderless }
    }
}

impl Broker {
    /// Registers for the next image.
    pub(crate) fn on_image(&self, waiter: &Arc<Waiter>) {
        self.image_waiters.lock().register(waiter);
    }

    /// Takes over an image of what is committed.
    pub(crate) fn publish(&self, image: Image) {
        let mut applied = self.publisher.applied.lock();
        let is_open = self.opened.load(Ordering::Acquire);
        let image = Arc::new(image);
        let before = self.image();
        let touched = image.difference(&before);
        if adds_replica(self.node_id(), &before, &image, &touched) {
            // One fsync instead of one for each `partition.metadata`: see `Publisher::inherited_topics`.
            self.quorum.sync_through(self, image.provenance().offset);
        }
        if touched.broker_configs {
            self.reconfigure(&image);
        }
        let topics_deleted = touched.topics.iter().any(|id| image.topic_by_id(*id).is_none());
        for (topic, shards) in self.coordinators() {
            if touched.broker_configs || touched.features || touched.topic_configs.contains(topic) {
                shards.reconfigure(&self.config(), &image);
            }
            shards.publish(&image, topics_deleted, self);
        }
        if touched.client_metrics {
            self.telemetry.replace(&image);
        }
        if touched.quotas {
            self.quotas.replace(&image);
            self.limit_connections();
        }
        if is_open {
            self.apply_to_replicas(&before, &image, &touched);
            *applied = Arc::clone(&image);
        }
        self.presence.fenced.update(&before, &image, self.env().monotonic());
        self.image.store(Arc::clone(&image));
        let mut wakes = Wakes::default();
        self.image_waiters.lock().take_into(&mut wakes);
        wakes.deliver();
        if touched.broker_configs && self.cordoned_to_tell(&image).is_some() {
            self.heartbeat_soon();
        }
        if touched.broker_configs || !touched.topic_configs.is_empty() {
            self.fetchers.resume();
        }
        if is_open {
            self.announce_replicas(&image, &touched.topics);
        }
        // Whoever leaves waits until the others have told that they know.
        let leaves = |image: &Image, id| {
            image.broker(id).is_some_and(|broker| broker.in_controlled_shutdown)
        };
        let mut others = image.brokers().map(|broker| broker.id).filter(|id| *id != self.node_id());
        if others.any(|id| leaves(&image, id) && !leaves(&before, id)) {
            self.heartbeat_soon();
        }
    }

    /// Ends the startup of the replicas: applies the metadata that arrived while their logs were opened.
    pub(crate) fn activate_replicas(&self) {
        let mut applied = self.publisher.applied.lock();
        self.opened.store(true, Ordering::Release);
        let image = self.image();
        self.take_over_shards();
        self.apply_to_replicas(&applied, &image, &image.difference(&applied));
        self.retry_postponed(&image);
        self.resume_moves();
        self.announce_replicas(&image, &image.topics().map(|topic| topic.id).collect());
        *applied = image;
    }

    /// Applies a metadata delta, which may hold any number of changes, to the local replicas.
    fn apply_to_replicas(&self, before: &Image, image: &Image, touched: &Difference) {
        // Configuration before ISRs: a smaller ISR must not commit under an outdated `min.insync.replicas`.
        for topic in image.topics() {
            if touched.broker_configs || touched.topic_configs.contains(&*topic.name) {
                self.configure_topic(image, topic);
            }
        }
        // Deletions come first: a topic that was recreated uses the same directory names.
        let mut ids: Vec<_> = touched.topics.iter().copied().collect();
        ids.sort_by_key(|id| image.topic_by_id(*id).is_some());
        for id in ids {
            let Some(topic) = image.topic_by_id(id) else {
                self.remove_topic(id);
                continue;
            };
            if let Some(before) = before.topic_by_id(id) {
                self.metrics.count_changes(self.node_id(), before, topic);
            }
            self.apply_topic(image, topic);
        }
    }

    /// Reports the replicas of these topics to the controller, and starts to fetch those that others lead.
    pub(crate) fn announce_replicas(&self, image: &Image, topics: &BTreeSet<Uuid>) {
        self.assign_directories(image, topics.iter().filter_map(|id| image.topic_by_id(*id)));
        self.follow_leaders(image, topics.iter().copied());
        if self.publisher.leaderless.update(image, topics, &self.partitions) {
            self.heartbeat_soon();
        }
    }

    fn heartbeat_soon(&self) {
        if let Some(life) = &self.life {
            life.heartbeat_soon(self);
        }
    }

    pub(crate) fn apply_topic(&self, image: &Image, topic: &TopicImage) {
        let config = std::cell::LazyCell::new(|| {
            Arc::new(topic_config::config(image, &self.config(), &topic.name))
        });
        for (index, partition) in topic.partitions() {
            let led = |known: Option<Arc<Partition>>| known.is_some_and(|known| known.is_led());
            let was_led = led(self.partitions.get(topic.id, index.0));
            if !partition.replicas.contains(&self.node_id()) {
                if let Some(moved_away) = self.partitions.remove(topic.id, index) {
                    self.give_up(&moved_away, GivenUp::MovedAway);
                }
            } else if let Some(known) = self.partitions.get(topic.id, index.0) {
                let led_in = was_led.then(|| known.leader_epoch());
                self.apply_leadership(&known, partition);
                self.move_coordinator(&known, led_in);
            } else if topic_config::is_tiered(image, &topic.name) {
                self.publisher.postponed.skip_tiered(topic, index);
            } else {
                self.open_partition(topic, &config, index, partition);
                if let Some(shards) = self.coordinator_of(&topic.name)
                    && let Some(partition) = self.partitions.get(topic.id, index.0)
                    && partition.is_led()
                {
                    shards.take_over(&partition);
                    shards.load(index.0, self);
                }
            }
            if !was_led && led(self.partitions.get(topic.id, index.0)) {
                self.followers.took_over.note(self.env().monotonic());
            }
        }
    }

    /// The coordinator of a partition is where its leader is: loads its state when the leadership comes
    /// here, and unloads it when it goes. `led_in` is the epoch in which this broker led before.
    fn move_coordinator(&self, partition: &Arc<Partition>, led_in: Option<LeaderEpoch>) {
        let Some(shards) = self.coordinator_of(&partition.name.topic) else { return };
        let leads = partition.is_led();
        // If the delta skips an epoch, another broker may have coordinated in between.
        if leads && led_in.is_some_and(|before| partition.leader_epoch().0 - before.0 <= 1) {
            return;
        }
        if led_in.is_some() {
            shards.give_up(partition.name.index.0, self.env().now());
        }
        if leads {
            shards.take_over(partition);
            self.env().submit(Job::LoadShard(Arc::clone(partition)));
        }
    }

    pub(crate) fn apply_leadership(&self, known: &Partition, partition: &PartitionImage) {
        known.assign(&self.assignment(partition), self.env().now());
    }

    fn remove_topic(&self, id: Uuid) {
        for partition in self.partitions.remove_topic(id) {
            self.give_up(&partition, GivenUp::TopicDeleted);
        }
    }

    /// Ends what a partition does here, and removes its files. It is out of the registry already.
    fn give_up(&self, partition: &Partition, why: GivenUp) {
        partition.give_up(why);
        let name = &partition.name;
        let directory = partition.directory();
        directory.changed.everything();
        directory.checkpoints.lock().insert((name.topic.clone(), name.index));
        if let Some(shards) = self.coordinator_of(&name.topic) {
            shards.give_up(name.index.0, self.env().now());
        }
        let from = dirs::log_dir_name(&name.topic, name.index);
        if let Err(error) = self.mark_deleted(&directory, &from, (&name.topic, name.index)) {
            directory.cleanup_failed(&format!("failed to delete {name}"), &error);
        }
    }

    /// Renames the directory of a partition's log to `-delete` and removes it after
    /// `file.delete.delay.ms`.
    pub(crate) fn mark_deleted(
        &self,
        directory: &Directory,
        from: &str,
        (topic, index): (&str, PartitionIndex),
    ) -> Result<(), dirs::DirsError> {
        let to = dirs::delete_dir_name(topic, index, self.random_uuid());
        let is_gone = || self.disk().exists(&directory.path.join(from)).is_ok_and(|exists| !exists);
        match dirs::rename_log(self.disk(), &directory.path, from, &to) {
            // Only the sync failed. If a power loss undoes the rename, the next start finds a log that is not
            // this broker's, as after a power loss just before the rename.
            Err(error) if error.is_out_of_files() && is_gone() => {
                tracing::warn!("failed to sync the deletion of {from}: {error}");
            }
            renamed => renamed?,
        }
        let delay = self.config().get(ottla_config::keys::LOG_SEGMENT_DELETE_DELAY_MS);
        self.delete_later(Job::RemoveDirectory(directory.path.join(to)), delay);
        Ok(())
    }

    fn configure_topic(&self, image: &Image, topic: &TopicImage) {
        let config = self.config();
        let topic_config = Arc::new(topic_config::config(image, &config, &topic.name));
        for (index, _) in topic.partitions() {
            if let Some(partition) = self.partitions.get(topic.id, index.0) {
                let jitter = self.env().random();
                let log_config = topic_config::log_config(&topic_config, &config, jitter);
                partition.configure(log_config, Arc::clone(&topic_config));
            }
        }
    }

    /// Hands the partitions of their topics to the coordinators.
    fn take_over_shards(&self) {
        let image = self.image();
        for (name, shards) in self.coordinators() {
            let Some(topic) = image.topic(name) else { continue };
            let here = |(index, _): (PartitionIndex, _)| {
                let partition = self.partitions.get(topic.id, index.0);
                partition.filter(|partition| partition.is_led())
            };
            let partitions: Vec<_> = topic.partitions().filter_map(here).collect();
            // All before the first is loaded: the log tells of them together.
            partitions.iter().for_each(|partition| shards.take_over(partition));
            for partition in partitions {
                self.env().submit(Job::LoadShard(partition));
            }
        }
    }
}

/// Whether a metadata delta assigns a new replica to a broker.
fn adds_replica(broker: BrokerId, before: &Image, image: &Image, touched: &Difference) -> bool {
    touched.topics.iter().filter_map(|id| image.topic_by_id(*id)).any(|topic| {
        topic.partitions().any(|(index, new)| {
            new.replicas.contains(&broker)
                && before
                    .partition(topic.id, index)
                    .is_none_or(|old| !old.replicas.contains(&broker))
        })
    })
}
