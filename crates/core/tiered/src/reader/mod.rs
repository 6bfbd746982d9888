//! Serves Fetch and ListOffsets requests from remote storage.
//!
//! A request polls [`RemoteReader`], which answers from a cache or queues the download that it lacks. Progress
//! belongs to the reader and not to the request, so a request that times out loses nothing.
//!
//! - `fetch`, `aborts`, `search`, `state`: the kinds of reads, each with its progress.
//! - `scan`: verified batches of one segment.
//! - `downloads`: the object store, behind `cache` (queue and memory) and `faults` (backoff and health).
//! - `missing`: tells a lost object from a deleted segment or an unmounted store.
//! - `urgency`: the order of downloads when memory is short.

mod aborts;
mod cache;
mod downloads;
mod error;
mod faults;
mod fetch;
mod local;
mod missing;
mod part;
mod recent;
mod scan;
mod search;
mod state;
#[cfg(test)]
mod tests;
mod urgency;
mod view;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_config::{RemoteStorageConfig, keys};
use ottla_protocol::ids::{Monotonic, Offset, Timestamp};
use ottla_replication::PartitionKey;
use ottla_replication::partition::{Isolation, Partition, PartitionError, Read};
use ottla_runtime::wait::Waiter;
use ottla_runtime::{MetadataCache, Scheduler};
use ottla_storage::{AbortedTxn, FoundTimestamp, Log, RemoteState};

use self::cache::Limits;
use self::downloads::{DownloadDeps, Downloads};
pub(crate) use self::error::RemoteReadError;
use self::error::Stop;
use self::fetch::{Fetch, Fetched, Streams};
use self::local::LocalLog;
use self::missing::MissingObjects;
use self::search::{Searches, for_each_range};
use self::state::StateDownload;
use self::view::View;
use crate::layout::Layout;
use crate::metadata::RemoteLogMetadata;
use crate::quota::{ByteQuota, QuotaLimit};
use crate::{Lineage, ObjectStore, Problems, RemoteJob, RemoteSegment, RemoteStats, SegmentState};

/// The largest batch that is downloaded, unless `socket.request.max.bytes` is larger.
const BATCH_BYTES_MAX: i32 = 128 << 20;

/// The components that a [`RemoteReader`] uses.
pub struct ReaderDeps {
    /// The clock and the job queue.
    pub runtime: Arc<dyn Scheduler<RemoteJob>>,
    /// The source of the broker's current settings.
    pub cache: Arc<MetadataCache>,
    /// The object store.
    pub store: Arc<dyn ObjectStore>,
    /// The layout and cache settings.
    pub config: RemoteStorageConfig,
    /// The remote segments of each partition.
    pub metadata: Arc<RemoteLogMetadata>,
    /// The counters to update.
    pub stats: Arc<RemoteStats>,
    /// The destination of outages and damaged objects.
    pub problems: Arc<Problems>,
}

/// The result of a poll.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Poll<T> {
    /// The read is complete.
    Ready(T),
    /// The waiter fires when a download ends; poll again then.
    Pending,
    /// The fetch quota, a full queue or a backoff delays the read. Poll again at this time, which may be now.
    Throttled(Monotonic),
}

/// The records for one partition of a fetch response.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RemoteRecords {
    /// Whole batches. Empty if the first is too large or not below the isolation level's bound.
    pub records: Bytes,
    /// The aborted transactions that overlap the batches, for READ_COMMITTED.
    pub aborted: Vec<AbortedTxn>,
}

/// Reads remote segments. No method waits for the object store or the disk.
pub struct RemoteReader {
    cache: Arc<MetadataCache>,
    metadata: Arc<RemoteLogMetadata>,
    downloads: Arc<Downloads>,
    missing: Arc<MissingObjects>,
    streams: Streams,
    searches: Searches,
    quota: ByteQuota,
}

impl RemoteReader {
    /// Creates a reader with an empty cache.
    #[must_use]
    pub fn new(deps: ReaderDeps) -> Arc<Self> {
        let missing = MissingObjects::new(&deps);
        let judge = Arc::clone(&missing);
        let ReaderDeps { runtime, cache, store, config, metadata, stats, problems } = deps;
        let cache_bytes = config.cache_bytes.min(runtime.memory().request_bytes() as u64);
        let (settings, read_ahead_bytes) = (Arc::clone(&cache), config.read_ahead_bytes);
        let downloads = Downloads::new(DownloadDeps {
            runtime,
            store,
            layout: Layout::new(&config),
            limits: Box::new(move || limits(&settings, cache_bytes, read_ahead_bytes)),
            is_lost: Box::new(move |segment, since| judge.is_lost(segment, since)),
            stats,
            problems,
        });
        Arc::new(Self {
            cache,
            metadata,
            downloads,
            missing,
            streams: Streams::default(),
            searches: Searches::default(),
            quota: ByteQuota::default(),
        })
    }

    /// Reads from an offset for which [`Partition::read`] returned `MovedToTieredStorage`.
    ///
    /// # Errors
    /// The replica rejects the read, no segment is known for the offset, or an object is missing or corrupt.
    pub fn read(
        &self,
        partition: &Arc<Partition>,
        read: &Read,
        waiter: &Arc<Waiter>,
    ) -> Result<Poll<RemoteRecords>, RemoteReadError> {
        self.read_until(partition, read, Offset(i64::MAX), waiter)
    }

    /// Like [`RemoteReader::read`], but the batches after the first one end below `wanted_end`.
    ///
    /// # Errors
    /// As [`RemoteReader::read`].
    pub fn read_until(
        &self,
        partition: &Arc<Partition>,
        read: &Read,
        wanted_end: Offset,
        waiter: &Arc<Waiter>,
    ) -> Result<Poll<RemoteRecords>, RemoteReadError> {
        let (stats, limit, now) =
            (&self.downloads.deps.stats, self.quota_limit(), self.downloads.now());
        if let Some(delay) = self.quota.delay(limit, now) {
            stats.fetch_throttle_ms.add(delay.as_millis() as u64);
            return Ok(Poll::Throttled(now.plus(delay)));
        }
        let result = poll(|| self.fetch(partition, read, wanted_end, waiter));
        match &result {
            Ok(Poll::Ready(RemoteRecords { records, .. })) if !records.is_empty() => {
                let topic = stats.topic(&partition.name.topic);
                topic.fetch_requests.add(1);
                topic.fetch_bytes.add(records.len() as u64);
                self.quota.record(records.len() as u64, limit, now);
            }
            Ok(_) | Err(RemoteReadError::Partition(_)) => {}
            Err(_) => {
                let topic = stats.topic(&partition.name.topic);
                topic.fetch_requests.add(1);
                topic.fetch_errors.add(1);
            }
        }
        result
    }

    /// Finds the first record below the local start offset whose timestamp is `target` or later. If there is
    /// none, the caller searches the local log.
    ///
    /// # Errors
    /// As [`RemoteReader::read`].
    pub fn offset_for_timestamp(
        &self,
        partition: &Arc<Partition>,
        target: Timestamp,
        waiter: &Arc<Waiter>,
    ) -> Result<Poll<Option<FoundTimestamp>>, RemoteReadError> {
        self.search(partition, waiter, |view, key| self.searches.first_at(view, key, target))
    }

    /// Finds the first record with the largest timestamp below the local start offset.
    ///
    /// # Errors
    /// As [`RemoteReader::read`].
    pub fn max_timestamp(
        &self,
        partition: &Arc<Partition>,
        waiter: &Arc<Waiter>,
    ) -> Result<Poll<Option<FoundTimestamp>>, RemoteReadError> {
        self.search(partition, waiter, |view, key| self.searches.largest(view, key))
    }

    /// Returns a timestamp that no record below the local start offset exceeds, from the metadata alone.
    /// Returns `None` if the metadata does not cover those offsets.
    #[must_use]
    pub fn largest_timestamp_bound(&self, partition: &Arc<Partition>) -> Option<Timestamp> {
        let lineage = partition.with_replica(|log, _| Lineage::of(log)).ok()?;
        let log = self.metadata.log(key_of(partition));
        let mut bound = Timestamp::NONE;
        for_each_range(&log, &lineage, |located| bound = bound.max(located.segment.max_timestamp))
            .ok()?;
        Some(bound)
    }

    /// Downloads a segment's leader epochs and producer snapshot. The result's log start offset is -1.
    /// `then` runs in a job, never on the calling thread.
    pub(crate) fn download_state(
        &self,
        segment: Arc<RemoteSegment>,
        then: Box<dyn FnOnce(Result<RemoteState, String>) + Send>,
    ) {
        StateDownload::start(&self.downloads, segment, then);
    }

    /// Frees idle cache entries, and resolves the problems of segments that no longer exist.
    pub(crate) fn expire(&self, now: Monotonic) {
        self.streams.expire(now);
        self.searches.expire(now);
        self.downloads.expire(|segment| {
            let log = self.metadata.log(segment.partition);
            log.get(segment.id).is_some_and(|known| known.state == SegmentState::CopyFinished)
        });
    }

    /// Whether an object of `segment` that has been missing `since` then is lost. Starts a check if that is unknown.
    pub(crate) fn is_lost(&self, segment: &RemoteSegment, since: Monotonic) -> bool {
        self.missing.is_lost(segment, since)
    }

    /// Returns the segments whose downloads fail for an unknown reason.
    pub(crate) fn failing_segments(&self) -> Vec<Arc<RemoteSegment>> {
        self.downloads.inspect(|_, faults| faults.transient().cloned().collect())
    }

    /// Returns the number of downloads that have not started.
    #[must_use]
    pub fn queued_downloads(&self) -> usize {
        self.downloads.inspect(|cache, _| cache.queued())
    }

    /// Returns the number of running downloads.
    #[must_use]
    pub fn running_downloads(&self) -> usize {
        self.downloads.inspect(|cache, _| cache.running())
    }

    /// Returns the memory of the cached parts and the running downloads.
    #[must_use]
    pub fn cached_bytes(&self) -> u64 {
        self.downloads.inspect(|cache, _| cache.used_bytes())
    }

    fn fetch(
        &self,
        partition: &Arc<Partition>,
        read: &Read,
        wanted_end: Offset,
        waiter: &Arc<Waiter>,
    ) -> Result<RemoteRecords, Stop> {
        let (lineage, offsets, consumer_start) = partition
            .with_log_of((read.leader_epoch, read.leader_only), |log, offsets| {
                (lineage_for(log, read), offsets, log.consumer_start())
            })?;
        // A pending repair may restore these offsets, so the consumer must retry instead of resetting its position.
        if (consumer_start..offsets.log_start).contains(&read.offset) {
            return Err(Stop::Failed(RemoteReadError::NoSegment(read.offset)));
        }
        if read.offset < offsets.log_start {
            let (got, start, end) = (read.offset, offsets.log_start, offsets.log_end);
            return Err(PartitionError::OffsetOutOfRange { got, start, end }.into());
        }
        let bound = match read.isolation {
            Isolation::Uncommitted | Isolation::Stored => offsets.high_watermark,
            Isolation::Committed => offsets.last_stable,
            Isolation::Replica => offsets.log_end,
        };
        let key = key_of(partition);
        let log = self.metadata.log(key);
        let view = View { downloads: &self.downloads, log: &log, lineage: &lineage, waiter };
        let local = LocalLog { runtime: &*self.downloads.deps.runtime, partition, read, waiter };
        let local_aborts = |offsets: Range<Offset>| local.aborts(offsets);
        let fetch = Fetch { partition: key, read, bound, wanted_end, local_aborts: &local_aborts };
        match self.streams.fetch(view, fetch)? {
            Fetched::Records(records) => Ok(records),
            Fetched::Local(offset) => local.records(offset),
        }
    }

    fn search(
        &self,
        partition: &Partition,
        waiter: &Arc<Waiter>,
        search: impl Fn(View<'_>, PartitionKey) -> Result<Option<FoundTimestamp>, Stop>,
    ) -> Result<Poll<Option<FoundTimestamp>>, RemoteReadError> {
        let leader_only = false;
        let lineage = partition.with_log_of((None, leader_only), |log, _| Lineage::of(log))?;
        let key = key_of(partition);
        let log = self.metadata.log(key);
        let view = View { downloads: &self.downloads, log: &log, lineage: &lineage, waiter };
        poll(|| search(view, key))
    }

    fn quota_limit(&self) -> QuotaLimit {
        let config = self.cache.config();
        QuotaLimit {
            bytes_per_second: config.get(keys::REMOTE_LOG_MANAGER_FETCH_MAX_BYTES_PER_SECOND),
            window_count: config.get(keys::REMOTE_LOG_MANAGER_FETCH_QUOTA_WINDOW_NUM),
            window_seconds: config.get(keys::REMOTE_LOG_MANAGER_FETCH_QUOTA_WINDOW_SIZE_SECONDS),
        }
    }
}

/// Returns the lineage in which `read` looks for its batches. A repair also reads the remote copies of local segments.
fn lineage_for(log: &Log, read: &Read) -> Lineage {
    let mut lineage = Lineage::of(log);
    if read.isolation == Isolation::Stored
        && let Some(highest) = log.highest_remote_offset()
    {
        lineage.local_start = lineage.local_start.max(highest.plus(1));
    }
    lineage
}

/// Runs a read. If it finds a segment corrupt, a second attempt may use an overlapping one.
fn poll<T>(read: impl Fn() -> Result<T, Stop>) -> Result<Poll<T>, RemoteReadError> {
    let result = match read() {
        Err(Stop::Failed(RemoteReadError::Corrupt(_))) => read(),
        result => result,
    };
    match result {
        Ok(value) => Ok(Poll::Ready(value)),
        Err(Stop::Pending) => Ok(Poll::Pending),
        Err(Stop::Later(at)) => Ok(Poll::Throttled(at)),
        Err(Stop::Failed(error)) => Err(error),
    }
}

/// Reads the dynamic settings. Manifests and indexes get at most an eighth of `cache_bytes`.
fn limits(cache: &MetadataCache, cache_bytes: u64, read_ahead_bytes: u64) -> Limits {
    let config = cache.config();
    let index_bytes: i64 = config.get(keys::REMOTE_LOG_INDEX_FILE_CACHE_TOTAL_SIZE_BYTES);
    let index_bytes = index_bytes.unsigned_abs().min(cache_bytes / 8);
    let count = |value: i32| usize::try_from(value).unwrap_or(0).max(1);
    let request_bytes_max: i32 = config.get(keys::SOCKET_REQUEST_MAX_BYTES);
    Limits {
        running_max: count(config.get(keys::REMOTE_LOG_READER_THREADS)),
        queued_max: count(config.get(keys::REMOTE_LOG_READER_MAX_PENDING_TASKS)),
        block_bytes: cache_bytes - index_bytes,
        index_bytes,
        read_ahead_bytes,
        batch_bytes_max: request_bytes_max.max(BATCH_BYTES_MAX).unsigned_abs(),
    }
}

fn key_of(partition: &Partition) -> PartitionKey {
    PartitionKey { topic_id: partition.name.topic_id, index: partition.name.index }
}
