//! Advances all subscribed metadata partitions. It runs after every input and at its deadlines, never by polling.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_config::{REMOTE_LOG_METADATA_TOPIC, keys};
use ottla_metadata::{ConfigResource, ControllerCommand, Image};
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Monotonic, Now, PartitionIndex};
use ottla_protocol::messages::AllocateProducerIdsRequest;
use ottla_replication::PartitionKey;
use ottla_runtime::wait::Waiter;

use super::consumer::Consumer;
use super::producer::{Finished, Producer, Write, allocated_ids};
use super::remote::{Requests, Response};
use super::retry::Retry;
use super::snapshot::Snapshot;
use super::topic::{COMMAND_TIMEOUT_MS, Topic, TopicSetup};
use super::{Inbox, RemoteLogMetadata, Replayed, RequestId, View, local};
use crate::{Problems, RemoteLog};

/// The largest batch to write, unless `max.message.bytes` is lower.
const BATCH_BYTES_MAX: usize = 256 << 10;

/// The result of asynchronous work.
pub(super) enum Message {
    TopicCreated(Result<(), String>),
    ProducerIds(Result<Range<i64>, ErrorCode>),
    Restored(RequestId, Snapshot),
    Response(Response),
    /// Makes these partitions' consumers get the end offset again.
    Refresh(RequestId, BTreeSet<PartitionKey>),
}

/// The subscribed metadata partitions, by index.
pub(super) type Subscribed = BTreeMap<i32, MetadataPartition>;

/// A subscribed partition of the metadata topic.
pub(super) struct MetadataPartition {
    pub(super) leader: BrokerId,
    pub(super) epoch: LeaderEpoch,
    pub(super) consumer: Consumer,
    pub(super) producer: Producer,
    /// Fires when the local replica commits records. Set while this broker leads and has read them all.
    pub(super) commit_waiter: Option<Arc<Waiter>>,
}

/// The shared context of one run of the driver.
pub(super) struct Run<'a> {
    pub(super) metadata: &'a RemoteLogMetadata,
    pub(super) topic: Topic,
    pub(super) now: Now,
    pub(super) batch_bytes_max: usize,
    pub(super) producer_ids: &'a mut Range<i64>,
    pub(super) finished: &'a mut Vec<Finished>,
}

/// The state behind [`RemoteLogMetadata`].
pub(super) struct Driver {
    subscription: BTreeSet<PartitionKey>,
    loads_fully: bool,
    topic: Option<Topic>,
    setup: TopicSetup,
    partitions: Subscribed,
    /// The writes that wait for the topic, oldest first.
    unrouted: VecDeque<Write>,
    producer_ids: Range<i64>,
    allocation: Retry,
    requests: Requests,
    /// Fires on the next image. Set while the topic is needed but missing.
    image_waiter: Option<Arc<Waiter>>,
    /// The time of the earliest delayed job.
    timer: Monotonic,
}

impl Driver {
    pub(super) fn new(problems: &Arc<Problems>) -> Self {
        Self {
            subscription: BTreeSet::new(),
            loads_fully: false,
            topic: None,
            setup: TopicSetup::new(problems),
            partitions: Subscribed::new(),
            unrouted: VecDeque::new(),
            producer_ids: Range::default(),
            allocation: Retry::new(problems, format!("{REMOTE_LOG_METADATA_TOPIC} producer ids")),
            requests: Requests::default(),
            image_waiter: None,
            timer: Monotonic::NEVER,
        }
    }

    /// Handles the inbox and starts all work that is due. Returns the writes that have ended.
    pub(super) fn run(
        &mut self,
        metadata: &RemoteLogMetadata,
        inbox: Inbox,
        timer: Option<Monotonic>,
    ) -> Vec<Finished> {
        let now = metadata.deps.runtime.now();
        let mut finished = Vec::new();
        for message in inbox.messages {
            self.on_message(message, now.monotonic, &mut finished);
        }
        self.unrouted.extend(inbox.writes);
        let loads_fully = inbox.loads_fully.unwrap_or(self.loads_fully);
        let is_resubscribed = std::mem::replace(&mut self.loads_fully, loads_fully) != loads_fully
            || inbox.subscription.is_some();
        if let Some(subscription) = inbox.subscription {
            self.subscription = subscription;
        }
        let previous = self.topic;
        let image = self.find_topic(metadata, now.monotonic, &mut finished);
        if let Some(topic) = self.topic {
            if is_resubscribed || previous != self.topic {
                self.resubscribe(metadata, &image, topic, now.monotonic);
            }
            while let Some(write) = self.unrouted.pop_front() {
                let partition = self.open(metadata, topic, topic.index_for(write.partition));
                partition.producer.push(write, now.monotonic);
            }
            self.advance(metadata, &image, topic, now, &mut finished);
        }
        while let Some(write) = self.unrouted.pop_front_if(|w| w.deadline <= now.monotonic) {
            finished.push(write.fail("the topic is missing or has the wrong partition count"));
        }
        self.allocate_producer_ids(metadata, now.monotonic);
        if timer == Some(self.timer) {
            self.timer = Monotonic::NEVER;
        }
        let deadline = self.next_deadline(now.monotonic);
        if deadline < self.timer {
            self.timer = deadline;
            metadata.wake_at(deadline);
        }
        finished
    }

    pub(super) fn view(&self) -> View {
        let partitions = self.partitions.iter().map(|(index, partition)| {
            let consumer = &partition.consumer;
            let replayed = Replayed {
                logs: consumer.logs().clone(),
                is_loaded: consumer.is_loaded(),
                has_lost_records: consumer.has_lost_records(),
                refreshed: consumer.refreshed(),
            };
            (*index, replayed)
        });
        View { topic: self.topic, partitions: partitions.collect() }
    }

    /// Fails all writes, and returns the snapshots to save.
    pub(super) fn close(&mut self, inbox: Inbox, finished: &mut Vec<Finished>) -> Vec<Snapshot> {
        let reason = "the broker is shutting down";
        finished.extend(self.unrouted.drain(..).chain(inbox.writes).map(|w| w.fail(reason)));
        let mut snapshots = Vec::new();
        for partition in self.partitions.values_mut() {
            partition.producer.fail_all(reason, finished);
            snapshots.extend(partition.consumer.take_snapshot());
        }
        snapshots
    }

    fn on_message(&mut self, message: Message, now: Monotonic, finished: &mut Vec<Finished>) {
        match message {
            Message::TopicCreated(result) => self.setup.on_created(result, now),
            Message::ProducerIds(Ok(ids)) => {
                self.producer_ids = ids;
                self.allocation.succeed();
            }
            Message::ProducerIds(Err(error)) => {
                let message = format!(
                    "failed to allocate a producer id for {REMOTE_LOG_METADATA_TOPIC}: {error}; \
                     check that the controller quorum is available"
                );
                self.allocation.fail(now, message);
            }
            Message::Restored(request, snapshot) => {
                if let Some(partition) = self.partitions.get_mut(&snapshot.index)
                    && partition.consumer.request == Some(request)
                {
                    partition.consumer.on_restored(snapshot);
                }
            }
            Message::Refresh(request, keys) => {
                let Some(topic) = self.topic else { return };
                for key in keys {
                    if let Some(partition) = self.partitions.get_mut(&topic.index_for(key)) {
                        partition.cancel_commit_wait();
                        partition.consumer.refresh(request);
                    }
                }
            }
            Message::Response(response) => {
                self.requests.on_response(response, &mut self.partitions, now, finished);
            }
        }
    }

    /// Updates `self.topic`, drops the state of a previous topic, and returns the current image.
    fn find_topic(
        &mut self,
        metadata: &RemoteLogMetadata,
        now: Monotonic,
        finished: &mut Vec<Finished>,
    ) -> Arc<Image> {
        let cache = &metadata.deps.cache;
        let is_needed = !self.subscription.is_empty() || !self.unrouted.is_empty();
        let is_waiting = self.image_waiter.as_ref().is_some_and(|waiter| !waiter.has_fired());
        if is_needed && self.topic.is_none() && !is_waiting {
            // Register before reading the image, so that no later image is missed.
            cache.on_image(self.image_waiter.insert(metadata.waiter()));
        }
        let image = cache.image();
        let topic = self.setup.find(metadata, &image, is_needed, now);
        if topic != self.topic {
            if self.topic.is_some() {
                tracing::warn!(
                    "{REMOTE_LOG_METADATA_TOPIC} was deleted or its partition count changed; \
                     replaying it from the start"
                );
            }
            for mut partition in std::mem::take(&mut self.partitions).into_values() {
                partition.producer.fail_all("the topic was deleted or changed", finished);
                set_aside(metadata, partition.consumer.state().clone());
            }
            self.topic = topic;
        }
        image
    }

    /// Opens the metadata partitions of the subscription, and frees what is no longer needed.
    fn resubscribe(
        &mut self,
        metadata: &RemoteLogMetadata,
        image: &Image,
        topic: Topic,
        now: Monotonic,
    ) {
        let node = metadata.deps.cache.node_id();
        let all = image.topic_by_id(topic.id).into_iter().flat_map(|topic| topic.partitions());
        let led = all
            .filter(|(_, partition)| self.loads_fully || partition.leader == node)
            .map(|(index, _)| index.0);
        let mapped = self.subscription.iter().map(|partition| topic.index_for(*partition));
        let wanted: BTreeSet<i32> = mapped.chain(led).collect();
        self.partitions.retain(|index, partition| {
            partition.consumer.prune(|id| image.topic_by_id(id).is_some(), now);
            wanted.contains(index) || partition.producer.is_active(now)
        });
        for index in wanted {
            self.open(metadata, topic, index);
        }
    }

    /// Returns a metadata partition. A new one starts by loading its snapshot in a job.
    fn open(
        &mut self,
        metadata: &RemoteLogMetadata,
        topic: Topic,
        index: i32,
    ) -> &mut MetadataPartition {
        self.partitions.entry(index).or_insert_with(|| {
            let deps = &metadata.deps;
            let (empty, request) = (Snapshot::empty(topic, index), metadata.next_request());
            let job = metadata.handle.job("LoadRemoteMetadata", Some(empty.key()), move |this| {
                let (disk, directory) = (&*this.deps.disk, &this.deps.snapshot_directory);
                let mut snapshot = Snapshot::load(disk, directory, topic, index);
                if (snapshot.topic, snapshot.index) != (topic, index) {
                    set_aside(
                        this,
                        std::mem::replace(&mut snapshot, Snapshot::empty(topic, index)),
                    );
                }
                this.post(Message::Restored(request, snapshot));
            });
            deps.runtime.submit(job);
            let expects_loss = deps.topic.retention_ms.is_some_and(|ms| ms >= 0);
            let mut consumer = Consumer::new(empty, expects_loss, &deps.problems);
            consumer.request = Some(request);
            MetadataPartition {
                leader: BrokerId::NONE,
                epoch: LeaderEpoch::NONE,
                consumer,
                producer: Producer::new(index, &deps.problems),
                commit_waiter: None,
            }
        })
    }

    /// Reads, writes and saves the metadata partitions.
    fn advance(
        &mut self,
        metadata: &RemoteLogMetadata,
        image: &Image,
        topic: Topic,
        now: Now,
        finished: &mut Vec<Finished>,
    ) {
        let batch_bytes_max = batch_bytes_max(metadata, image);
        let producer_ids = &mut self.producer_ids;
        let mut run = Run { metadata, topic, now, batch_bytes_max, producer_ids, finished };
        let (node, now) = (metadata.deps.cache.node_id(), now.monotonic);
        for (index, partition) in &mut self.partitions {
            if let Some(state) = image.partition(topic.id, PartitionIndex(*index)) {
                partition.follow(state.leader, state.leader_epoch);
            }
            partition.producer.expire(partition.consumer.is_loaded(), now, run.finished);
            if partition.leader == node {
                local::advance(&mut run, *index, partition);
            } else if partition.leader == BrokerId::NONE && partition.consumer.need(now).is_some() {
                partition.consumer.fail("the partition has no leader; start its replicas", now);
            }
            partition.consumer.discarded.drain(..).for_each(|lost| set_aside(metadata, lost));
            if let Some(snapshot) = partition.consumer.take_due_snapshot() {
                save(metadata, snapshot);
            }
        }
        self.requests.send(&mut run, &mut self.partitions);
    }

    fn allocate_producer_ids(&mut self, metadata: &RemoteLogMetadata, now: Monotonic) {
        let is_needed = self.producer_ids.is_empty()
            && self.partitions.values().any(|partition| partition.producer.needs_id());
        if !self.partitions.values().any(|partition| partition.producer.is_active(now)) {
            self.allocation.succeed();
        } else if is_needed && self.allocation.is_due(now) {
            self.allocation.set_at(now.plus_millis(COMMAND_TIMEOUT_MS));
            let request = AllocateProducerIdsRequest {
                broker_id: metadata.deps.cache.node_id().0,
                broker_epoch: metadata.deps.cache.epoch(),
                ..Default::default()
            };
            metadata.submit_command(ControllerCommand::AllocateProducerIds(request), |result| {
                Message::ProducerIds(allocated_ids(result))
            });
        }
    }

    fn next_deadline(&self, now: Monotonic) -> Monotonic {
        let own = [self.setup.retry.at(), self.allocation.at()];
        let unrouted = self.unrouted.front().map(|write| write.deadline);
        let partitions = self.partitions.values().flat_map(|partition| {
            let MetadataPartition { consumer, producer, .. } = partition;
            [consumer.retry.at(), producer.retry.at(), producer.deadline()]
        });
        let all = partitions.chain(own).chain(unrouted);
        all.filter(|at| *at > now).min().unwrap_or(Monotonic::NEVER)
    }
}

impl MetadataPartition {
    /// Replays batches, and completes the writes among them.
    pub(super) fn replay(&mut self, bytes: &[u8], now: Monotonic, finished: &mut Vec<Finished>) {
        self.consumer.on_records(bytes, now, |header| self.producer.on_replayed(header, finished));
    }

    /// Returns the batch to append now. Nothing is written to a partition that cannot be read back.
    pub(super) fn next_batch(&mut self, run: &mut Run<'_>) -> Option<Bytes> {
        if !self.consumer.is_loaded() {
            return None;
        }
        self.producer.next_batch(run.producer_ids, run.batch_bytes_max, run.now)
    }

    fn cancel_commit_wait(&mut self) {
        if let Some(waiter) = self.commit_waiter.take() {
            waiter.spend();
        }
    }

    fn follow(&mut self, leader: BrokerId, epoch: LeaderEpoch) {
        if (leader, epoch) == (self.leader, self.epoch) {
            return;
        }
        (self.leader, self.epoch) = (leader, epoch);
        self.cancel_commit_wait();
        self.consumer.on_leader_changed();
        self.producer.on_leader_changed();
    }
}

fn save(metadata: &RemoteLogMetadata, snapshot: Snapshot) {
    let job = metadata.handle.job("SaveRemoteMetadata", Some(snapshot.key()), move |this| {
        let _saving = this.saving.lock();
        if !this.is_closed() {
            snapshot.save(&*this.deps.disk, &this.deps.snapshot_directory);
        }
    });
    metadata.deps.runtime.submit(job);
}

/// Keeps state that the topic has lost: it may be the last index of the store.
fn set_aside(metadata: &RemoteLogMetadata, lost: Snapshot) {
    if lost.logs.values().all(RemoteLog::is_empty) {
        return;
    }
    metadata.lost.add(&lost.logs);
    let job = metadata.handle.job("SaveLostRemoteMetadata", Some(lost.key()), move |this| {
        let _saving = this.saving.lock();
        lost.save_as_lost(&*this.deps.disk, &this.deps.snapshot_directory);
    });
    metadata.deps.runtime.submit(job);
}

fn batch_bytes_max(metadata: &RemoteLogMetadata, image: &Image) -> usize {
    let topic = ConfigResource::topic(REMOTE_LOG_METADATA_TOPIC);
    let own = image.config_value(&topic, "max.message.bytes");
    let own = own.and_then(|value| value.trim().parse::<i32>().ok());
    let limit = own.unwrap_or_else(|| metadata.deps.cache.config().get(keys::MESSAGE_MAX_BYTES));
    usize::try_from(limit).unwrap_or(0).min(BATCH_BYTES_MAX)
}
