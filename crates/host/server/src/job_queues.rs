//! The queues and threads that run the broker's blocking jobs.
//!
//! Each queue has a pool whose threads start on demand. The metadata quorum, the metadata publisher and console
//! reports use one thread each. In the other pools, the jobs of a [`JobSequence`] run in order, and each log
//! directory has its own limit on threads, so a hung disk occupies none that another disk needs.
//!
//! The queues need no size limit, because the code that submits jobs limits them. At most one flush and one
//! read per partition, one flush and one snapshot of the metadata log, one load and one backlog per shard and
//! one run of each periodic job per log directory are queued. There is one removal per deleted segment or directory,
//! and one job per marker of a transaction that is ending. A node waits for each console report before it requests the next.

mod backlog;
mod pool;

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use ottla_broker::Broker;
use ottla_broker::coordinator::group::OFFSETS_TOPIC;
use ottla_broker::jobs::{Job, JobKind, JobQueue, JobSequence};
use ottla_config::keys;
use ottla_protocol::Uuid;

use self::backlog::Placement;
use self::pool::Pool;
use crate::fail_stop::FailStop;

/// The least number of fsyncs that a log directory may run at once. They wait for the disk, not for a core, and
/// a file system commits concurrent ones together.
const FLUSH_THREADS_MIN: usize = 16;

/// The least number of threads for each other kind of partition job: one slow job must not block all others.
const THREADS_MIN: usize = 4;

/// How long a surplus thread waits for a job before it exits. This exceeds the intervals of the periodic jobs,
/// so an idle node does not keep starting threads.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);

/// The largest fetch response that a replica fetcher's thread appends itself. A larger one would delay the fetchers
/// that share the thread in a large cluster, and saves little.
const INLINE_BYTES: usize = 256 << 10;

thread_local! {
    /// Whether this thread belongs to the pool that publishes the metadata.
    static IS_METADATA_THREAD: Cell<bool> = const { Cell::new(false) };
    /// Whether this thread appends small replica fetch responses itself instead of queueing them.
    static REPLICATES_INLINE: Cell<bool> = const { Cell::new(false) };
    /// The jobs that this thread will run once its current request handler returns; `None` outside a handler.
    static AFTER_REQUEST: RefCell<Option<Vec<(Job, FailStop)>>> = const { RefCell::new(None) };
}

/// Whether the calling thread may be publishing metadata, which all log directories wait for.
pub(crate) fn is_metadata_thread() -> bool {
    IS_METADATA_THREAD.get()
}

/// Makes the calling thread append small replica fetch responses itself, which saves waking a job thread.
pub(crate) fn enable_inline_replication() {
    REPLICATES_INLINE.set(true);
}

/// Runs the request handler `handle`. If the request is a follower's fetch that commits records of
/// `__consumer_offsets`, this thread also sends the group responses that waited for them, which saves waking
/// a job thread. It sends them after `handle` returns, because `handle` may hold a group shard's lock.
pub(crate) fn with_inline_commits(broker: &Broker, handle: impl FnOnce()) {
    AFTER_REQUEST.set(Some(Vec::new()));
    let handled = catch_unwind(AssertUnwindSafe(handle));
    AFTER_REQUEST
        .take()
        .into_iter()
        .flatten()
        .for_each(|(job, fail_stop)| run(broker, job, &fail_stop));
    handled.unwrap_or_else(|panic| resume_unwind(panic));
}

/// All job queues, each with its own threads.
pub(crate) struct JobQueues {
    broker: OnceLock<Weak<Broker>>,
    fail_stop: FailStop,
    cores: usize,
    quorum: JobPool,
    metadata: JobPool,
    data: JobPool,
    reads: JobPool,
    /// Coordinator loads, which may take minutes: replication and flushes must not wait behind them.
    loads: JobPool,
    background: JobPool,
    reports: JobPool,
}

type JobPool = Arc<Pool<JobSequence, Group, Job>>;

/// The jobs of a pool that share a limit on threads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Group {
    /// The flushes of the log directory with this id.
    Flushes(Uuid),
    /// The backlogs of the coordinator shards in the log directory with this id.
    Shards(Uuid),
    /// The other partition jobs of the log directory with this id.
    Directory(Uuid),
    /// The background work of all log directories, which `background.threads` limits.
    Background,
    /// The tiered storage jobs of the log directory with this id, or of none. They never delay local retention.
    Remote(Option<Uuid>),
    /// Jobs whose sequences are few, so that each may have a thread: those of replica fetchers, cleaners
    /// and movers, and the health checks.
    Unlimited,
}

impl JobQueues {
    /// Creates the queues of a node that uses `cores` cores.
    pub(crate) fn new(fail_stop: &FailStop, cores: usize) -> Self {
        let pool = |name| Pool::new(name, IDLE_TIMEOUT, fail_stop.clone());
        Self {
            broker: OnceLock::new(),
            fail_stop: fail_stop.clone(),
            cores,
            quorum: pool("ottla-quorum"),
            metadata: pool("ottla-metadata"),
            data: pool("ottla-data"),
            reads: pool("ottla-read"),
            loads: pool("ottla-load"),
            background: pool("ottla-back"),
            reports: pool("ottla-report"),
        }
    }

    /// Starts running jobs, including those submitted before this call.
    pub(crate) fn attach(&self, broker: &Arc<Broker>) {
        let broker = Arc::downgrade(broker);
        if self.broker.set(Weak::clone(&broker)).is_ok() {
            let fail_stop = self.fail_stop.clone();
            let runner = Arc::new(move |job: Job| {
                IS_METADATA_THREAD.set(job.queue() == JobQueue::Metadata);
                if let Some(broker) = broker.upgrade() {
                    run(&broker, job, &fail_stop);
                }
            });
            self.all().into_iter().for_each(|pool| pool.start(runner.clone()));
        }
    }

    /// Queues a job, or runs it on the calling thread where that is cheaper.
    pub(crate) fn submit(&self, job: Job) {
        if REPLICATES_INLINE.get()
            && let JobKind::Replicate(fetched) = job.kind()
            && fetched.bytes().is_some_and(|bytes| bytes <= INLINE_BYTES)
            && let Some(broker) = self.broker.get().and_then(Weak::upgrade)
        {
            return run(&broker, job, &self.fail_stop);
        }
        // Run commits of `__consumer_offsets` on this thread after the request. Those of
        // `__transaction_state` are always queued, because they write markers to any number of partitions.
        if matches!(job.kind(), JobKind::Committed(partition) if partition.name.topic == OFFSETS_TOPIC)
            && AFTER_REQUEST.with_borrow(Option::is_some)
        {
            let job = (job, self.fail_stop.clone());
            return AFTER_REQUEST.with_borrow_mut(|jobs| jobs.get_or_insert_default().push(job));
        }
        let pool = match job.queue() {
            JobQueue::Quorum => &self.quorum,
            JobQueue::Metadata => &self.metadata,
            JobQueue::Background => &self.background,
            JobQueue::Reports => &self.reports,
            JobQueue::Data if matches!(job.kind(), JobKind::LoadShard) => &self.loads,
            JobQueue::Data => &self.data,
            JobQueue::Reads => &self.reads,
        };
        pool.submit(self.placement(&job), job);
    }

    /// Runs the queued jobs, unless the node has halted, and waits for the threads. Jobs submitted later are not run.
    pub(crate) fn stop(&self) {
        self.all().into_iter().for_each(|pool| pool.stop());
        self.all().into_iter().for_each(|pool| pool.join());
    }

    fn placement(&self, job: &Job) -> Placement<JobSequence, Group> {
        let (group, limit) = match (job.kind(), job.directory()) {
            // These may have a sequence per partition, so they need a limit even without a directory.
            (JobKind::Tiered, dir) => {
                (Group::Remote(dir.map(|dir| dir.id)), self.cores.max(THREADS_MIN))
            }
            (_, None) => (Group::Unlimited, usize::MAX),
            (JobKind::Backlog, Some(dir)) => (Group::Shards(dir.id), self.cores.max(THREADS_MIN)),
            (JobKind::Other, Some(_)) if job.queue() == JobQueue::Background => {
                (Group::Background, self.background_threads())
            }
            (JobKind::Flush, Some(dir)) => {
                (Group::Flushes(dir.id), self.cores.max(FLUSH_THREADS_MIN))
            }
            (_, Some(dir)) => (Group::Directory(dir.id), self.cores.max(THREADS_MIN)),
        };
        Placement { sequence: job.sequence(), group, limit }
    }

    /// Returns the current `background.threads`; 1 before [`Self::attach`].
    fn background_threads(&self) -> usize {
        let broker = self.broker.get().and_then(Weak::upgrade);
        let threads = broker.map(|broker| broker.config().get(keys::BACKGROUND_THREADS));
        threads.and_then(|threads| usize::try_from(threads).ok()).unwrap_or(1)
    }

    const fn all(&self) -> [&JobPool; 7] {
        let Self { quorum, metadata, data, reads, loads, background, reports, .. } = self;
        [quorum, metadata, data, reads, loads, background, reports]
    }
}

/// Runs `job`, or drops it if the node has halted.
fn run(broker: &Broker, job: Job, fail_stop: &FailStop) {
    if fail_stop.has_ended() {
        return;
    }
    // These jobs run for every fetch, too often to format a description.
    let description: Cow<'_, str> = match job.kind() {
        JobKind::Replicate(_) => "replicate".into(),
        JobKind::Flush => "flush".into(),
        _ => format!("{job:?}").into(),
    };
    if catch_unwind(AssertUnwindSafe(|| broker.run_job(job))).is_err() {
        fail_stop.internal_error(&format!("internal error in the job \"{description}\""));
    }
}
