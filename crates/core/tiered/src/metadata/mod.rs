//! Reads and writes `__remote_log_metadata`, in the format of Kafka's `TopicBasedRemoteLogMetadataManager`.
//!
//! Callers and callbacks only leave messages in an inbox. One job at a time drains it and advances the state
//! (`driver`), then publishes the result for readers.
//!
//! - `codec`, `partitioner`: Kafka's records, and the metadata partition that holds them.
//! - `consumer`, `producer`: the state machines of one metadata partition.
//! - `local`, `remote`: their I/O, when this broker or another leads that partition.
//! - `snapshot`: the replayed state on disk, so that startup does not grow with history.
//! - `lost`: replayed state that the topic no longer has.
//! - `catch_up`: waits until the replay is certainly current.
//! - `topic`: creates and checks the topic.
//!
//! Lock order: the driver, then any other lock. The other locks are leaves.

mod catch_up;
mod codec;
mod consumer;
mod driver;
#[cfg(test)]
mod fixtures;
mod local;
mod lost;
mod partitioner;
mod producer;
mod remote;
mod retry;
mod snapshot;
mod topic;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use imbl::OrdMap;
use ottla_config::{MetadataTopicConfig, REMOTE_LOG_METADATA_TOPIC};
use ottla_locks::{Mutex, RwLock};
use ottla_metadata::ControllerCommand;
use ottla_protocol::ids::{BrokerId, Monotonic, PartitionIndex};
use ottla_replication::{PartitionKey, Partitions, ReplicationJob};
use ottla_runtime::rpc::{ControllerClient, ControllerReply, PeerClient, Sender};
use ottla_runtime::wait::{Waiter, Wake};
use ottla_runtime::{MetadataCache, Scheduler};
use ottla_storage::Disk;

pub(crate) use self::codec::CodecError;
pub use self::codec::{decode, encode};
use self::driver::{Driver, Message};
use self::lost::LostLogs;
pub use self::partitioner::partition_for;
use self::producer::{Finished, OnWritten, Write};
pub use self::snapshot::reencode_snapshot;
use self::topic::Topic;
use crate::{MetadataEvent, Problems, RemoteJob, RemoteLog};

/// The number of incomplete events at which further writes are rejected.
const QUEUED_EVENTS_MAX: usize = 100_000;

/// The remote logs of one metadata partition. A clone is cheap.
type Logs = OrdMap<PartitionKey, RemoteLog>;

/// The components and settings that [`RemoteLogMetadata`] uses.
pub struct MetadataDeps {
    /// Runs its jobs.
    pub runtime: Arc<dyn Scheduler<RemoteJob>>,
    /// Runs the flushes that local appends require.
    pub flushes: Arc<dyn Scheduler<ReplicationJob>>,
    /// The metadata image and the configuration.
    pub cache: Arc<MetadataCache>,
    /// Reaches the other leaders of metadata partitions.
    pub peers: PeerClient<RemoteLogMetadata>,
    /// Creates the topic and allocates producer ids.
    pub controller: Arc<dyn ControllerClient>,
    /// The local replicas.
    pub partitions: Arc<Partitions>,
    /// The disk of `snapshot_directory`.
    pub disk: Arc<dyn Disk>,
    /// An existing directory for the snapshot files.
    pub snapshot_directory: PathBuf,
    /// The settings of the topic.
    pub topic: MetadataTopicConfig,
    /// Whether this node is the only voter. The topic then defaults to fewer than three replicas if fewer
    /// brokers are registered.
    pub is_only_voter: bool,
    /// Receives the lasting failures.
    pub problems: Arc<Problems>,
}

/// The remote log metadata of the partitions that this broker needs.
///
/// No method blocks or takes a partition lock, except [`RemoteLogMetadata::close`].
pub struct RemoteLogMetadata {
    deps: MetadataDeps,
    handle: Handle,
    view: RwLock<View>,
    inbox: Mutex<Inbox>,
    driver: Mutex<Driver>,
    /// Held while a snapshot is written, so that a job and `close` never share a temporary file.
    saving: Mutex<()>,
    pub(crate) lost: LostLogs,
    queued_events: AtomicUsize,
    last_request: AtomicU64,
    /// Whether a job is queued that has not drained the inbox yet.
    is_scheduled: AtomicBool,
    is_closed: AtomicBool,
}

/// The state that the driver last published.
#[derive(Default)]
struct View {
    topic: Option<Topic>,
    partitions: BTreeMap<i32, Replayed>,
}

/// The published state of one metadata partition.
struct Replayed {
    logs: Logs,
    is_loaded: bool,
    has_lost_records: bool,
    /// The latest refresh that has completed.
    refreshed: Option<RequestId>,
}

/// The driver's input. Bounded by [`QUEUED_EVENTS_MAX`] and the requests in flight.
#[derive(Default)]
struct Inbox {
    subscription: Option<BTreeSet<PartitionKey>>,
    loads_fully: Option<bool>,
    writes: Vec<Write>,
    messages: Vec<Message>,
}

/// Submits jobs without keeping the component alive.
#[derive(Clone)]
struct Handle {
    runtime: Arc<dyn Scheduler<RemoteJob>>,
    metadata: Weak<RemoteLogMetadata>,
}

impl RemoteLogMetadata {
    /// Creates the component. It does nothing until it is first used.
    #[must_use]
    pub fn new(deps: MetadataDeps) -> Arc<Self> {
        Arc::new_cyclic(|metadata| Self {
            handle: Handle { runtime: Arc::clone(&deps.runtime), metadata: Weak::clone(metadata) },
            view: RwLock::default(),
            inbox: Mutex::default(),
            driver: Mutex::new(Driver::new(&deps.problems)),
            saving: Mutex::new(()),
            lost: LostLogs::default(),
            queued_events: AtomicUsize::new(0),
            last_request: AtomicU64::new(0),
            is_scheduled: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
            deps,
        })
    }

    /// Replays the metadata partitions that `partitions` map to, and those that this broker leads. Replaces
    /// the previous set, and creates the topic if `partitions` is not empty. Call it whenever a topic's
    /// metadata changes, so that it follows new leaders at once.
    pub(crate) fn subscribe(&self, partitions: BTreeSet<PartitionKey>) {
        self.inbox.lock().subscription = Some(partitions);
        self.wake();
    }

    /// Sets whether all metadata partitions are replayed, whatever the subscription.
    pub(crate) fn load_fully(&self, loads_fully: bool) {
        self.inbox.lock().loads_fully = Some(loads_fully);
        self.wake();
    }

    /// Whether all metadata partitions are loaded.
    pub(crate) fn is_fully_loaded(&self) -> bool {
        let view = self.view.read();
        let loaded = view.partitions.values().filter(|replayed| replayed.is_loaded).count();
        view.topic.is_some_and(|topic| usize::try_from(topic.partitions) == Ok(loaded))
    }

    /// Returns what has been replayed for a partition. While it is subscribed, the result goes back in time
    /// only if the metadata topic itself loses records; it is then not loaded until the replay has caught up.
    #[must_use]
    pub fn log(&self, partition: PartitionKey) -> RemoteLog {
        let view = self.view.read();
        let log = view.find(partition).and_then(|replayed| replayed.logs.get(&partition));
        log.cloned().unwrap_or_default()
    }

    /// Whether a partition's metadata partition has been replayed up to an end offset that its leader
    /// reported after it was subscribed.
    #[must_use]
    pub(crate) fn is_loaded(&self, partition: PartitionKey) -> bool {
        self.view.read().find(partition).is_some_and(|replayed| replayed.is_loaded)
    }

    /// Whether a partition is loaded, and the topic still has the records that were replayed for it. Only then
    /// may anything be deleted on the strength of [`RemoteLogMetadata::log`].
    #[must_use]
    pub(crate) fn is_intact(&self, partition: PartitionKey) -> bool {
        let current = self.deps.cache.image().topic(REMOTE_LOG_METADATA_TOPIC).map(Topic::of);
        let view = self.view.read();
        view.topic == current
            && view.find(partition).is_some_and(|found| found.is_loaded && !found.has_lost_records)
    }

    /// Whether a partition is loaded and its metadata partition has a leader. Otherwise
    /// [`RemoteLogMetadata::log`] may lag without bound.
    #[must_use]
    pub(crate) fn is_current(&self, partition: PartitionKey) -> bool {
        self.is_loaded(partition) && self.leader(partition).is_some()
    }

    /// Whether this broker leads a partition's metadata partition.
    #[must_use]
    pub(crate) fn leads(&self, partition: PartitionKey) -> bool {
        self.leader(partition) == Some(self.deps.cache.node_id())
    }

    /// Returns the leader of a partition's metadata partition.
    pub(crate) fn leader(&self, partition: PartitionKey) -> Option<BrokerId> {
        let image = self.deps.cache.image();
        let topic = image.topic(REMOTE_LOG_METADATA_TOPIC).map(Topic::of)?;
        image.partition(topic.id, PartitionIndex(topic.index_for(partition)))?.leader()
    }

    /// Returns the partitions that have segments and are loaded.
    #[must_use]
    pub(crate) fn loaded_partitions(&self) -> Vec<PartitionKey> {
        let view = self.view.read();
        let loaded = view.partitions.values().filter(|replayed| replayed.is_loaded);
        let logs = loaded.flat_map(|replayed| replayed.logs.iter());
        logs.filter(|(_, log)| !log.is_empty()).map(|(partition, _)| *partition).collect()
    }

    /// Appends the events of one partition in order. `then` runs in a job, without locks, once
    /// [`RemoteLogMetadata::log`] reflects them, or with an error within about 30 seconds. After an error the
    /// events may still take effect. `then` must not block.
    pub(crate) fn write(
        &self,
        events: Vec<MetadataEvent>,
        then: Box<dyn FnOnce(Result<(), String>) + Send>,
    ) {
        let Some(partition) = events.first().map(MetadataEvent::partition) else {
            return self.complete_later(then, Ok(()));
        };
        let reject = |then: OnWritten, reason: &str| {
            self.complete_later(then, Err(producer::write_error(reason)));
        };
        if events.iter().any(|event| event.partition() != partition) {
            return reject(then, "the events belong to several partitions");
        }
        let values = match events.iter().map(encode).collect::<Result<_, _>>() {
            Ok(values) => values,
            Err(error) => return reject(then, &error.to_string()),
        };
        let mut inbox = self.inbox.lock();
        if self.is_closed() {
            return reject(then, "the broker is shutting down");
        }
        if self.queued_events.load(Ordering::Relaxed) >= QUEUED_EVENTS_MAX {
            return reject(then, &format!("{QUEUED_EVENTS_MAX} earlier events are still queued"));
        }
        self.queued_events.fetch_add(events.len(), Ordering::Relaxed);
        inbox.writes.push(Write::new(partition, values, self.deps.runtime.monotonic(), then));
        drop(inbox);
        self.wake();
    }

    /// Fails the incomplete writes and saves the snapshots. Later work does nothing. Blocks.
    pub(crate) fn close(&self) {
        if self.is_closed.swap(true, Ordering::SeqCst) {
            return;
        }
        let mut finished = Vec::new();
        let snapshots = self.driver.lock().close(self.take_inbox(), &mut finished);
        for Finished { then, result, .. } in finished {
            self.complete_later(then, result);
        }
        let _saving = self.saving.lock();
        for snapshot in snapshots {
            snapshot.save(&*self.deps.disk, &self.deps.snapshot_directory);
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst)
    }

    fn take_inbox(&self) -> Inbox {
        std::mem::take(&mut *self.inbox.lock())
    }

    fn complete_later(&self, then: OnWritten, result: Result<(), String>) {
        let job = RemoteJob::new("CompleteRemoteMetadataWrite", None, move || then(result));
        self.deps.runtime.submit(job);
    }

    /// Passes a message to the driver.
    fn post(&self, message: Message) {
        if !self.is_closed() {
            self.inbox.lock().messages.push(message);
            self.wake();
        }
    }

    /// Makes the driver run again.
    fn wake(&self) {
        if !self.is_scheduled.swap(true, Ordering::SeqCst) {
            let job = self.handle.job("DriveRemoteMetadata", None, |this| this.drive(None));
            self.deps.runtime.submit(job);
        }
    }

    /// Makes the driver run at the time `at`.
    fn wake_at(&self, at: Monotonic) {
        let job = self.handle.job("DriveRemoteMetadata", None, move |this| this.drive(Some(at)));
        self.deps.runtime.submit_at(at, job);
    }

    /// Runs the driver once. `timer` is the time that the job was submitted for, if it was delayed.
    fn drive(&self, timer: Option<Monotonic>) {
        let mut driver = self.driver.lock();
        if self.is_closed() {
            return;
        }
        self.is_scheduled.store(false, Ordering::SeqCst);
        let finished = driver.run(self, self.take_inbox(), timer);
        let view = driver.view();
        let previous = std::mem::replace(&mut *self.view.write(), view);
        drop(driver);
        // Freeing a large state takes time, so it happens outside the locks.
        drop(previous);
        for Finished { events, then, result } in finished {
            self.queued_events.fetch_sub(events, Ordering::Relaxed);
            then(result);
        }
    }

    /// Returns a waiter that wakes the driver.
    fn waiter(&self) -> Arc<Waiter> {
        Waiter::new(Arc::new(self.handle.clone()))
    }

    /// Returns a new id, which matches a response to the partitions that still wait for it.
    fn next_request(&self) -> RequestId {
        RequestId(self.last_request.fetch_add(1, Ordering::Relaxed))
    }

    /// Sends a command to the controller, and posts the message that `to_message` makes of the result.
    fn submit_command(
        &self,
        command: ControllerCommand,
        to_message: fn(&ControllerReply) -> Message,
    ) {
        let handle = self.handle.clone();
        let promise = self.deps.controller.submit_command(self.deps.runtime.now(), command);
        promise.on_complete(move |result| {
            let message = to_message(result);
            let job = handle.job("PostRemoteMetadata", None, move |this| this.post(message));
            handle.runtime.submit(job);
        });
    }
}

impl Sender for RemoteLogMetadata {
    fn peers(&self) -> &PeerClient<Self> {
        &self.deps.peers
    }
}

/// Identifies a request to another broker, a refresh, or a job that loads a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct RequestId(u64);

impl View {
    fn find(&self, partition: PartitionKey) -> Option<&Replayed> {
        self.partitions.get(&self.topic?.index_for(partition))
    }
}

impl Handle {
    fn job(
        &self,
        name: &'static str,
        partition: Option<PartitionKey>,
        work: impl FnOnce(&RemoteLogMetadata) + Send + 'static,
    ) -> RemoteJob {
        let metadata = Weak::clone(&self.metadata);
        RemoteJob::new(name, partition, move || {
            if let Some(metadata) = metadata.upgrade().filter(|metadata| !metadata.is_closed()) {
                work(&metadata);
            }
        })
    }
}

impl Wake for Handle {
    fn wake(&self) {
        if let Some(metadata) = self.metadata.upgrade() {
            metadata.wake();
        }
    }
}
