//! The partition leader's side of share groups (KIP-932): which member has acquired which records.
//!
//! The first fetch of a group creates a `SharedPartition` from the share coordinator's state. Members acquire
//! and acknowledge records under that object's lock. Changes are written to the coordinator after the lock is
//! released, and an acknowledgement waits for that write. If the write fails, the state in memory is
//! discarded and read again.
//!
//! Kafka's counterpart is `SharePartitionManager`.

mod batch_indexes;
mod batches;
mod dead_letters;
mod failures;
mod partition;
mod scan;
mod sessions;
mod status;
mod trimming;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use batch_indexes::BatchIndexes;
pub(crate) use batches::Batches;
use bytestring::ByteString;
use dead_letters::DeadLetterWriter;
pub(crate) use dead_letters::fallback::{FALLBACK_KEY, readable_pointers};
pub(crate) use dead_letters::{DeadLetterWork, denial_message};
pub(crate) use failures::FailureCounts;
use failures::Failures;
use ottla_config::{GroupConfig, Settings, ShareRetryConfig, has_record_limit};
use ottla_coordinator::{
    RetryBackoff, ShareChange, ShareKey, ShareLimits, ShareStateOperation, ShareStateRequest,
};
use ottla_locks::Mutex;
use ottla_metadata::ConfigResource;
use ottla_metadata::features::SHARE_VERSION;
use ottla_protocol::ids::{Monotonic, Now};
use ottla_protocol::private_tags::EpochStarts;
use ottla_protocol::{ErrorCode, Uuid};
use ottla_replication::Partitions;
use ottla_replication::partition::{PAUSE_PATIENCE, Partition};
use ottla_runtime::rpc::{ControllerClient, PeerClient, Sender};
use ottla_runtime::wait::Promise;
use ottla_runtime::{MetadataCache, Scheduler};
use ottla_tiered::reader::RemoteReader;
pub(crate) use partition::{AcquireRequest, AcquiredBatches, SharedPartition};
pub(crate) use sessions::{FINAL_EPOCH, INITIAL_EPOCH, Member, ShareSession, ShareSessions};
pub(crate) use status::PartitionStatus;
pub use status::QueueStatus;

use crate::coordinator::Coordinators;
use crate::log::LogManager;
use crate::observability::health::HealthIssues;
use crate::observability::metrics::Metrics;

/// The first `share.version` with dead-letter topics.
const DEAD_LETTERS_VERSION: i16 = 2;

/// The delay after a record's second release. Five deliveries then outlast an outage of 21 s.
const DEFAULT_BACKOFF_MS: i64 = 3000;

/// The components that the share partition manager depends on.
pub(crate) struct ShareDeps {
    pub(crate) runtime: Arc<dyn Scheduler<Box<DeadLetterWork>>>,
    pub(crate) cache: Arc<MetadataCache>,
    pub(crate) peers: PeerClient<SharePartitionManager>,
    pub(crate) controller: Arc<dyn ControllerClient>,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) logs: Arc<LogManager>,
    /// `None` on a broker without tiered storage.
    pub(crate) remote: Option<Arc<RemoteReader>>,
    pub(crate) coordinators: Arc<Coordinators>,
    pub(crate) health: Arc<HealthIssues>,
    pub(crate) metrics: Arc<Metrics>,
}

/// Tracks the partitions that share groups consume on this broker, and their members' share sessions.
///
/// Lock order: one session, then `shared`, then the session map or one share partition's state, then the
/// underlying `Partition`.
pub(crate) struct SharePartitionManager {
    deps: ShareDeps,
    shared: Mutex<BTreeMap<ShareKey, Arc<SharedPartition>>>,
    sessions: ShareSessions,
    dead_letters: DeadLetterWriter,
    indexes: BatchIndexes,
    failures: Failures,
}

impl Sender for SharePartitionManager {
    fn peers(&self) -> &PeerClient<Self> {
        &self.deps.peers
    }
}

impl SharePartitionManager {
    pub(crate) fn new(deps: ShareDeps) -> Self {
        Self {
            deps,
            shared: Mutex::default(),
            sessions: ShareSessions::default(),
            dead_letters: DeadLetterWriter::default(),
            indexes: BatchIndexes::default(),
            failures: Failures::default(),
        }
    }

    pub(crate) fn sessions(&self) -> &ShareSessions {
        &self.sessions
    }

    /// Returns the share partition for `key`, if it is in memory.
    pub(crate) fn get(&self, key: &ShareKey) -> Option<Arc<SharedPartition>> {
        self.shared.lock().get(key).cloned()
    }

    /// Evicts a share partition if it is idle, nothing else refers to it, and no session depends
    /// on its unstored start offset.
    fn remove_idle(&self, shared: Arc<SharedPartition>, now: Monotonic) {
        if !shared.is_idle(now) {
            return;
        }
        let mut partitions = self.shared.lock();
        // A fetch may have arrived since the first check. The map and the caller hold two references; a third
        // means that the partition is still in use.
        let is_unused = shared.is_idle(now) && Arc::strong_count(&shared) == 2;
        if !is_unused {
            return;
        }
        let is_start_needed =
            shared.unstored_start().is_some() && self.sessions.has_group(&shared.key.group);
        if !is_start_needed {
            partitions.remove(&shared.key);
        }
    }

    /// If the group has no session on this broker, evicts its share partitions that have no pending dead
    /// letters. The next member then starts from the stored state, which an administrator may have changed.
    fn evict_group(&self, group: &ByteString, now: Monotonic) {
        let mut partitions = self.shared.lock();
        if self.sessions.has_group(group) {
            return;
        }
        let first = ShareKey { group: group.clone(), topic_id: Uuid::ZERO, partition: 0 };
        let of_group = partitions.range(first..).take_while(|(key, _)| key.group == *group);
        let of_group: Vec<_> = of_group.map(|(_, shared)| Arc::clone(shared)).collect();
        let is_connected = self.sessions.has_former_member(group);
        for shared in of_group {
            if !shared.dead_letters().is_empty() {
                shared.has_outlived_sessions.store(true, Ordering::Relaxed);
            } else if is_connected && shared.unstored_start().is_some() {
                // As in Kafka, an unstored start offset lasts while a former member stays connected.
                shared.invalidate();
            } else if shared.waiting_records(now).is_some() {
                // A restart of the group's only member must not end the retry backoff.
                shared.invalidate();
            } else {
                partitions.remove(&shared.key);
            }
        }
    }

    fn remove(&self, shared: &Arc<SharedPartition>) {
        let mut partitions = self.shared.lock();
        if partitions.get(&shared.key).is_some_and(|existing| Arc::ptr_eq(existing, shared)) {
            partitions.remove(&shared.key);
        }
    }

    /// Returns the share partition for `key`. If it is missing, stale or failed, starts to load a new one.
    pub(crate) fn get_or_load(
        &self,
        key: &ShareKey,
        partition: &Arc<Partition>,
    ) -> Arc<SharedPartition> {
        let epoch = partition.leader_epoch();
        let shared = loop {
            // These checks take the partition's locks, so they must not hold the node-wide one.
            let existing = self.get(key);
            if let Some(usable) = existing.as_ref().filter(|it| !it.is_stale() && !it.has_failed())
            {
                if usable.has_outlived_sessions.swap(false, Ordering::Relaxed) {
                    self.check_state_epoch(Arc::clone(usable));
                }
                return Arc::clone(usable);
            }
            let unstored = existing.as_ref().map(|it| it.unstored()).unwrap_or_default();
            let mut partitions = self.shared.lock();
            let is_unchanged =
                partitions.get(key).map(Arc::as_ptr) == existing.as_ref().map(Arc::as_ptr);
            if is_unchanged {
                let now = self.deps.runtime.monotonic();
                let shared = Arc::new(SharedPartition::new(key, partition, epoch, unstored, now));
                partitions.insert(key.clone(), Arc::clone(&shared));
                break shared;
            }
        };
        self.failures.add(key, FailureCounts::default(), self.deps.runtime.monotonic());
        let operation = ShareStateOperation::Read {
            leader_epoch: epoch.0,
            epoch_starts: partition.epoch_starts(),
        };
        let loading = Arc::clone(&shared);
        let limits = limits(&settings(&self.deps.cache, &key.group));
        let backoff = retry_backoff(&self.deps.cache, &key.group);
        let command = ShareStateRequest { key: key.clone(), operation };
        let runtime = Arc::clone(&self.deps.runtime);
        let coordinators = &self.deps.coordinators;
        coordinators.persister().submit(coordinators, command, move |response| {
            loading.on_loaded(&response, limits, backoff);
            DeadLetterWork::resume(&*runtime, &loading);
        });
        shared
    }

    /// Discards a share partition if an administrator has altered or deleted its offsets. Reloading it in any
    /// case would duplicate the dead letters in flight.
    fn check_state_epoch(&self, shared: Arc<SharedPartition>) {
        let operation = ShareStateOperation::Read {
            leader_epoch: shared.current_epoch().0,
            epoch_starts: EpochStarts::default(),
        };
        let command = ShareStateRequest { key: shared.key.clone(), operation };
        let coordinators = &self.deps.coordinators;
        coordinators.persister().submit(coordinators, command, move |stored| {
            let has_offsets = stored.error == ErrorCode::None && stored.start_offset >= 0;
            if !has_offsets || stored.state_epoch != shared.state_epoch() {
                shared.fail(to_client_error(ErrorCode::FencedStateEpoch));
            }
        });
    }

    /// Writes a change to the share coordinator. The promise completes with the result of the write.
    pub(crate) fn persist(
        &self,
        shared: &Arc<SharedPartition>,
        change: ShareChange,
    ) -> Arc<Promise<ErrorCode>> {
        self.report_failures(shared);
        let promise = Promise::new();
        let operation = ShareStateOperation::Write {
            state_epoch: shared.state_epoch(),
            leader_epoch: shared.current_epoch().0,
            is_epoch_current: true,
            start_offset: change.start_offset,
            complete_count: change.complete_count,
            batches: change.batches,
        };
        let letters = change.dead_letters;
        let result = Arc::clone(&promise);
        let shared = Arc::clone(shared);
        let runtime = Arc::clone(&self.deps.runtime);
        let command = ShareStateRequest { key: shared.key.clone(), operation };
        let coordinators = &self.deps.coordinators;
        coordinators.persister().submit(coordinators, command, move |response| {
            let error = to_client_error(response.error);
            if error != ErrorCode::None {
                shared.fail(error);
                return result.complete(error);
            }
            shared.on_stored();
            DeadLetterWork::submit(&*runtime, &shared, letters);
            result.complete(error);
        });
        promise
    }

    /// Expires acquisition locks, evicts stale and idle share partitions, and retries share state requests.
    /// Returns the time of the next tick.
    pub(crate) fn tick(&self, now: Now) -> Monotonic {
        let all: Vec<_> = self.shared.lock().values().cloned().collect();
        let mut next = self.dead_letters.tick(now.monotonic).min(self.indexes.tick(now.monotonic));
        for shared in all {
            if shared.partition.may_be_paused(|path| self.deps.runtime.disk_stall(path)) {
                // Check the leadership later. A fetch that waits for the disk holds the share partition's lock too.
                next = next.min(now.monotonic.plus(PAUSE_PATIENCE));
                if shared.is_locked() {
                    continue;
                }
            } else if shared.is_stale() {
                shared.fail(ErrorCode::NotLeaderOrFollower);
                self.remove(&shared);
                continue;
            }
            let (change, deadline) = shared.expire(now);
            if let Some(change) = change {
                drop(self.persist(&shared, change));
            }
            next = next.min(deadline);
            self.remove_idle(shared, now.monotonic);
        }
        next.min(self.deps.coordinators.persister().tick(&self.deps.coordinators))
    }

    /// Releases the records that the member of a closed session has acquired.
    pub(crate) fn release_session(&self, member: &Member, session: &ShareSession, now: Now) {
        for (topic_id, partition) in session.partitions.iter().copied() {
            let key = ShareKey { group: member.group.clone(), topic_id, partition };
            let Some(shared) = self.get(&key) else { continue };
            if let Some(change) =
                shared.update_records(|state| state.release(&member.id, now.monotonic))
            {
                drop(self.persist(&shared, change));
            }
        }
        self.evict_group(&member.group, now.monotonic);
    }

    /// Closes the sessions that a connection opened, and releases their records.
    pub(crate) fn on_connection_closed(&self, peer: SocketAddr, now: Now) {
        for (member, session) in self.sessions.remove_by_connection(peer) {
            self.release_session(&member, &session.lock(), now);
        }
        if let Some(group) = self.sessions.remove_former_member(peer) {
            self.evict_group(&group, now.monotonic);
        }
    }
}

/// Returns a group's configuration with this broker's defaults. The dead-letter topic and its fallback are
/// cleared if the cluster does not support them.
pub(crate) fn settings(cache: &MetadataCache, group: &str) -> GroupConfig {
    let image = cache.image();
    let mut settings = own_settings(cache, group);
    if image.feature(SHARE_VERSION) < DEAD_LETTERS_VERSION {
        settings.share_dead_letter_topic.clear();
        settings.share_dead_letter_fallback = false;
    }
    settings.share_dead_letter_fallback &= dead_letters::fallback::is_supported(&image);
    settings
}

fn own_settings(cache: &MetadataCache, group: &str) -> GroupConfig {
    let own = cache.image().config(&ConfigResource::group(group)).cloned().unwrap_or_default();
    GroupConfig::new(&own, &cache.config())
}

/// Returns a group's current retry backoff.
pub(crate) fn retry_backoff(cache: &MetadataCache, group: &str) -> RetryBackoff {
    let image = cache.image();
    let none = Settings::new();
    let own = image.config(&ConfigResource::group(group)).unwrap_or(&none);
    let ShareRetryConfig { initial_ms, max_ms } = ShareRetryConfig::new(own, &cache.config());
    if initial_ms < 0 {
        return RetryBackoff { initial_ms: DEFAULT_BACKOFF_MS, spares_first_retry: true, max_ms };
    }
    RetryBackoff { initial_ms, spares_first_retry: false, max_ms }
}

/// Whether a group's members acquire no more records than they ask for, whichever mode they request.
pub(crate) fn forces_record_limit(cache: &MetadataCache, group: &str) -> bool {
    cache.image().config(&ConfigResource::group(group)).is_some_and(has_record_limit)
}

fn limits(config: &GroupConfig) -> ShareLimits {
    ShareLimits {
        delivery_count: i16::try_from(config.share_delivery_count_limit).unwrap_or(i16::MAX),
        window: config.share_partition_max_record_locks.into(),
        lock_ms: config.share_record_lock_duration_ms.into(),
        dead_letters: !config.share_dead_letter_topic.is_empty(),
        keeps_exhausted: config.share_dead_letter_fallback,
    }
}

/// Maps a share coordinator's error to one that share consumers handle.
fn to_client_error(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::FencedLeaderEpoch | ErrorCode::FencedStateEpoch => {
            ErrorCode::NotLeaderOrFollower
        }
        ErrorCode::NotCoordinator
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::RequestTimedOut
        | ErrorCode::NetworkException => ErrorCode::CoordinatorNotAvailable,
        ErrorCode::None
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::UnknownTopicOrPartition => error,
        // This includes INVALID_REQUEST for a partition whose state is uninitialized or deleted.
        _ => ErrorCode::UnknownServerError,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_that_make_the_java_consumer_throw_do_not_reach_it() {
        for error in [ErrorCode::InvalidRequest, ErrorCode::ClusterAuthorizationFailed] {
            assert_eq!(to_client_error(error), ErrorCode::UnknownServerError);
        }
    }
}
