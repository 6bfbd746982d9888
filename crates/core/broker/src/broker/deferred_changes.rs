//! The changes of local replicas that the metadata publisher leaves to a job of their log directory.
//!
//! The publisher defers a change that writes to a disk, or whose partition is locked during a disk operation. It waits for
//! the job only while that disk responds. All later changes of a log name join the same queue, so they apply in order, and
//! a recreated topic follows the deletion of its predecessor.
//!
//! A replica with deferred changes is suspended; see [`Partition::has_deferred_changes`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytestring::ByteString;
use ottla_config::TopicSettings;
use ottla_locks::Monitor;
use ottla_metadata::{Image, TopicImage};
use ottla_protocol::Uuid;
use ottla_protocol::ids::PartitionIndex;
use ottla_replication::partition::{
    Directory, PAUSE_PATIENCE, Partition, PartitionName, RemovalReason,
};
use ottla_runtime::Scheduler;

use crate::broker::jobs::NodeJob;

/// The interval at which a waiting publisher looks at the disk.
const WAIT_STEP: Duration = Duration::from_millis(5);

/// The publisher waits at most this long for a job, even if the disk responds.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// One change of one replica.
pub(super) struct Change {
    pub(super) name: PartitionName,
    pub(super) kind: ChangeKind,
}

pub(super) enum ChangeKind {
    Settings(Arc<TopicSettings>),
    /// Applies the leader, ISR and replicas of the image. If the replica has no log, opens one with the settings.
    State(Arc<Image>, Arc<TopicSettings>),
    Remove(RemovalReason),
}

/// A queue of changes for each log directory. Only the holder of the publisher's lock adds to them.
///
/// A queue has an entry for each metadata change of its replicas during a pause of its disk.
pub(crate) struct DeferredChanges {
    runtime: Arc<dyn Scheduler<NodeJob>>,
    state: Monitor<State>,
    has_any: AtomicBool,
}

#[derive(Default)]
struct State {
    /// A directory has an entry while its job is queued or running.
    queues: BTreeMap<Uuid, Queue>,
    /// The log names with changes that are queued or being applied.
    pending: BTreeMap<LogName, Pending>,
    /// The topics with changes that were applied after the publisher had stopped waiting.
    late_topics: BTreeSet<Uuid>,
}

struct Queue {
    directory: Arc<Directory>,
    changes: VecDeque<Change>,
    /// The number of log names in `pending` that use this queue.
    logs: usize,
    /// Whether the publisher has stopped waiting for this queue.
    is_late: bool,
}

struct Pending {
    directory: Uuid,
    changes: usize,
}

type LogName = (ByteString, PartitionIndex);

impl Change {
    pub(super) fn new(topic: &TopicImage, index: PartitionIndex, kind: ChangeKind) -> Self {
        let name = PartitionName { topic: (&*topic.name).into(), topic_id: topic.id, index };
        Self { name, kind }
    }

    pub(super) const fn removal_reason(&self) -> Option<RemovalReason> {
        match self.kind {
            ChangeKind::Remove(reason) => Some(reason),
            ChangeKind::Settings(_) | ChangeKind::State(..) => None,
        }
    }

    fn log_name(&self) -> LogName {
        (self.name.topic.clone(), self.name.index)
    }
}

impl DeferredChanges {
    pub(super) fn new(runtime: Arc<dyn Scheduler<NodeJob>>) -> Self {
        Self { runtime, state: Monitor::default(), has_any: AtomicBool::new(false) }
    }

    /// Whether any replica has deferred changes. This takes no lock.
    pub(crate) fn has_any(&self) -> bool {
        self.has_any.load(Ordering::Acquire)
    }

    /// Whether a log of this name has deferred changes.
    pub(super) fn is_pending(&self, topic: &str, index: PartitionIndex) -> bool {
        if !self.has_any() {
            return false;
        }
        let name = (ByteString::from(topic), index);
        self.state.read(|state| state.pending.contains_key(&name))
    }

    /// Returns the number of logs whose changes wait for a directory.
    pub(super) fn logs_in(&self, directory: &Directory) -> usize {
        self.state.read(|state| state.queues.get(&directory.id).map_or(0, |queue| queue.logs))
    }

    /// Queues a change behind the earlier ones of its log name. Returns false if there are none.
    pub(super) fn append(
        &self,
        topic: &TopicImage,
        index: PartitionIndex,
        kind: impl FnOnce() -> ChangeKind,
    ) -> bool {
        if !self.is_pending(&topic.name, index) {
            return false;
        }
        let change = Change::new(topic, index, kind());
        self.state.update(|state| {
            let Some(pending) = state.pending.get_mut(&change.log_name()) else { return false };
            let Some(queue) = state.queues.get_mut(&pending.directory) else { return false };
            pending.changes += 1;
            queue.changes.push_back(change);
            true
        })
    }

    /// Queues the first change of a log name, and suspends its `replica`.
    pub(super) fn begin(
        &self,
        directory: &Arc<Directory>,
        replica: Option<&Partition>,
        change: Change,
    ) {
        let had_job = self.state.update(|state| {
            self.has_any.store(true, Ordering::Release);
            if let Some(replica) = replica {
                replica.set_deferred_changes(true);
            }
            let had_job = state.queues.contains_key(&directory.id);
            let queue = state.queues.entry(directory.id).or_insert_with(|| Queue {
                directory: Arc::clone(directory),
                changes: VecDeque::new(),
                logs: 0,
                is_late: false,
            });
            state
                .pending
                .insert(change.log_name(), Pending { directory: directory.id, changes: 1 });
            queue.logs += 1;
            queue.changes.push_back(change);
            had_job
        });
        if !had_job {
            self.runtime.submit(NodeJob::ChangeReplicas(Arc::clone(directory)));
        }
    }

    /// Takes a directory's next change, or all its next removals, which share one fsync. An empty result ends the job.
    pub(super) fn take(&self, directory: &Directory) -> Vec<Change> {
        self.state.update(|state| {
            let queue = state.queues.get_mut(&directory.id).map(|queue| &mut queue.changes);
            let Some(queue) = queue.filter(|queue| !queue.is_empty()) else {
                state.queues.remove(&directory.id);
                return Vec::new();
            };
            let reason = queue.front().and_then(Change::removal_reason);
            let is_same_removal =
                |change: &&Change| reason.is_some() && change.removal_reason() == reason;
            let count = queue.iter().take_while(is_same_removal).count().max(1);
            queue.drain(..count).collect()
        })
    }

    /// Records that a change is applied, and ends the suspension of its `replica` after the last one. Returns whether
    /// the caller must arrange a call of [`Self::take_late_topics`].
    pub(super) fn finish(&self, change: &Change, replica: Option<&Partition>) -> bool {
        let name = change.log_name();
        self.state.update(|state| {
            let Some(pending) = state.pending.get_mut(&name) else { return false };
            let Some(queue) = state.queues.get_mut(&pending.directory) else { return false };
            pending.changes -= 1;
            let is_last = pending.changes == 0;
            // The changes behind a removal are those of another replica.
            if let Some(replica) = replica
                && (is_last || change.removal_reason().is_some())
            {
                replica.set_deferred_changes(false);
            }
            if is_last {
                queue.logs -= 1;
                state.pending.remove(&name);
                self.has_any.store(!state.pending.is_empty(), Ordering::Release);
            }
            let had_late_topics = !state.late_topics.is_empty();
            // A log that failed to open has its own retry, with a backoff.
            let must_announce = queue.is_late && replica.is_some();
            must_announce && state.late_topics.insert(change.name.topic_id) && !had_late_topics
        })
    }

    /// Returns the topics whose replicas have changed since the publisher told the other components of them.
    pub(super) fn take_late_topics(&self) -> BTreeSet<Uuid> {
        self.state.update(|state| std::mem::take(&mut state.late_topics))
    }

    /// Waits until all changes are applied, except for those of paused directories.
    pub(super) fn wait(&self) {
        let awaited: Vec<_> = self.state.read(|state| {
            let queues = state.queues.values().filter(|queue| !queue.is_late);
            queues.map(|queue| Arc::clone(&queue.directory)).collect()
        });
        for directory in awaited {
            if self.wait_for(&directory) {
                continue;
            }
            self.state.update(|state| {
                if let Some(queue) = state.queues.get_mut(&directory.id) {
                    queue.is_late = true;
                }
            });
        }
    }

    /// Returns whether the directory's job has ended.
    fn wait_for(&self, directory: &Directory) -> bool {
        let has_ended = |state: &State| !state.queues.contains_key(&directory.id);
        let mut waited = Duration::ZERO;
        while waited < WAIT_MAX {
            // A long fsync may belong to a flush that does not delay the job.
            let stall = self.runtime.disk_stall(&directory.path).min(waited);
            if stall.max(self.runtime.disk_pause(&directory.path)) >= PAUSE_PATIENCE {
                return false;
            }
            if self.state.wait_until(Some(WAIT_STEP), has_ended) {
                return true;
            }
            waited += WAIT_STEP;
        }
        false
    }
}
