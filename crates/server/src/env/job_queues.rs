//! The queues and threads that run the broker's blocking jobs.
//!
//! The metadata quorum, metadata changes, background work and console reports have one thread each. Partition
//! jobs, cold reads and coordinator loads each have a pool, in which a partition always maps to the same
//! thread: its jobs run in order, and a slow disk delays only the partitions that share that thread. A thread
//! starts with its first job.
//!
//! The queues need no size limit, because the code that submits jobs limits them. At most one flush and one
//! read per partition, one flush and one snapshot of the metadata log, one load per coordinator partition and
//! one run of each periodic job are queued or running. There is one removal per deleted segment or directory,
//! and a node waits for each console report before it requests the next.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, OnceLock, Weak};
use std::thread;

use ottla_broker::Broker;
use ottla_broker::coordinator::group::OFFSETS_TOPIC;
use ottla_broker::jobs::{Job, JobQueue};
use parking_lot::{Condvar, Mutex};

/// The number of threads per pool: enough that one stalled disk call does not block all others.
const DATA_THREADS: usize = 4;

/// The stack size of a job thread. Untouched pages cost no memory.
const STACK_BYTES: usize = 1 << 20;

/// The largest fetch response that the replica fetcher thread appends itself. A larger one would delay the
/// responses of other leaders.
const INLINE_BYTES: usize = 256 << 10;

/// The number of threads that append larger fetch responses.
const APPEND_THREADS: usize = 8;

thread_local! {
    /// Whether this thread appends small replica fetch responses itself instead of queueing them.
    static REPLICATES_INLINE: Cell<bool> = const { Cell::new(false) };
    /// The jobs that this thread will run once its current request handler returns; `None` outside a handler.
    static AFTER_REQUEST: RefCell<Option<Vec<Job>>> = const { RefCell::new(None) };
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
    AFTER_REQUEST.take().into_iter().flatten().for_each(|job| run(broker, job));
    handled.unwrap_or_else(|panic| resume_unwind(panic));
}

/// All job queues, each with its own thread.
pub(crate) struct JobQueues {
    broker: OnceLock<Weak<Broker>>,
    quorum: Worker,
    metadata: Worker,
    data: [Worker; DATA_THREADS],
    /// Appends of fetch responses, which must not wait behind the fsyncs on `data`.
    appends: [Worker; APPEND_THREADS],
    reads: [Worker; DATA_THREADS],
    /// Coordinator loads, which may take minutes: replication and flushes must not wait behind them.
    loads: [Worker; DATA_THREADS],
    background: Worker,
    reports: Worker,
}

/// One job queue and its thread.
struct Worker {
    name: &'static str,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    queue: VecDeque<Job>,
    is_stopped: bool,
    thread: Option<thread::JoinHandle<()>>,
}

impl JobQueues {
    pub(crate) fn new() -> Self {
        Self {
            broker: OnceLock::new(),
            quorum: Worker::new("ottla-quorum"),
            metadata: Worker::new("ottla-metadata"),
            data: std::array::from_fn(|_| Worker::new("ottla-data")),
            appends: std::array::from_fn(|_| Worker::new("ottla-append")),
            reads: std::array::from_fn(|_| Worker::new("ottla-read")),
            loads: std::array::from_fn(|_| Worker::new("ottla-load")),
            background: Worker::new("ottla-back"),
            reports: Worker::new("ottla-report"),
        }
    }

    /// Starts running jobs, including those submitted before this call.
    pub(crate) fn attach(&self, broker: &Arc<Broker>) {
        if self.broker.set(Arc::downgrade(broker)).is_ok() {
            self.all().for_each(|worker| worker.start_if_needed(&self.broker));
        }
    }

    /// Queues a job, or runs it on the calling thread where that is cheaper.
    pub(crate) fn submit(&self, job: Job) {
        if REPLICATES_INLINE.get()
            && let Job::Replicate(fetched) = &job
            && fetched.bytes().is_some_and(|bytes| bytes <= INLINE_BYTES)
            && let Some(broker) = self.broker.get().and_then(Weak::upgrade)
        {
            return run(&broker, job);
        }
        // Run commits of `__consumer_offsets` on this thread after the request. Those of
        // `__transaction_state` are always queued, because they write markers to any number of partitions.
        if matches!(&job, Job::Committed(partition) if partition.name.topic == OFFSETS_TOPIC)
            && AFTER_REQUEST.with_borrow(Option::is_some)
        {
            return AFTER_REQUEST.with_borrow_mut(|jobs| jobs.get_or_insert_default().push(job));
        }
        let worker = match job.queue() {
            JobQueue::Quorum => &self.quorum,
            JobQueue::Metadata => &self.metadata,
            JobQueue::Background => &self.background,
            JobQueue::Reports => &self.reports,
            JobQueue::Data if matches!(job, Job::LoadShard(_)) => worker_of(&self.loads, &job),
            JobQueue::Data => self.data_worker(&job),
            JobQueue::Reads => worker_of(&self.reads, &job),
        };
        worker.shared.state.lock().queue.push_back(job);
        worker.shared.changed.notify_one();
        worker.start_if_needed(&self.broker);
    }

    /// Runs the queued jobs and joins the threads. Jobs submitted later are not run.
    pub(crate) fn stop(&self) {
        for worker in self.all() {
            worker.shared.state.lock().is_stopped = true;
            worker.shared.changed.notify_all();
        }
        for worker in self.all() {
            let thread = worker.shared.state.lock().thread.take();
            if let Some(thread) = thread {
                // The thread cannot have panicked, because a panic exits the process.
                let _ = thread.join();
            }
        }
    }

    /// Spreads the fetchers over the append threads. A fetcher has one response at a time, so its appends run
    /// in order.
    fn data_worker(&self, job: &Job) -> &Worker {
        let appender = match job {
            Job::Replicate(fetched) if !fetched.may_sync() => {
                let leader = usize::try_from(fetched.leader().0).unwrap_or(0);
                // An odd stride keeps up to eight fetchers of one leader apart.
                self.appends.get((leader + 3 * usize::from(fetched.fetcher())) % APPEND_THREADS)
            }
            _ => None,
        };
        appender.unwrap_or_else(|| worker_of(&self.data, job))
    }

    fn all(&self) -> impl Iterator<Item = &Worker> {
        let pools = self.data.iter().chain(&self.appends).chain(&self.reads).chain(&self.loads);
        [&self.quorum, &self.metadata, &self.background, &self.reports].into_iter().chain(pools)
    }
}

/// Picks the pool's worker by the job's partition, so that the jobs of a partition run in order.
fn worker_of<'w>(workers: &'w [Worker; DATA_THREADS], job: &Job) -> &'w Worker {
    let mut hasher = DefaultHasher::new();
    match job {
        Job::Flush(partition)
        | Job::LoadShard(partition)
        | Job::Committed(partition)
        | Job::Fetch(partition, _) => {
            (partition.name.topic_id, partition.name.index).hash(&mut hasher);
        }
        Job::Replicate(fetched) => (fetched.leader(), fetched.fetcher()).hash(&mut hasher),
        _ => {}
    }
    let [first, ..] = workers;
    let index = usize::try_from(hasher.finish() % DATA_THREADS as u64).unwrap_or(0);
    workers.get(index).unwrap_or(first)
}

impl Worker {
    fn new(name: &'static str) -> Self {
        Self { name, shared: Arc::default() }
    }

    fn start_if_needed(&self, broker: &OnceLock<Weak<Broker>>) {
        let Some(broker) = broker.get() else { return };
        let mut state = self.shared.state.lock();
        if state.thread.is_some() || state.is_stopped || state.queue.is_empty() {
            return;
        }
        let (shared, broker) = (Arc::clone(&self.shared), Weak::clone(broker));
        let builder = thread::Builder::new().name(self.name.to_owned()).stack_size(STACK_BYTES);
        match builder.spawn(move || shared.run(&broker)) {
            Ok(thread) => state.thread = Some(thread),
            // Exit: without this thread, requests would wait forever for their acknowledgements.
            Err(error) => fatal_exit(&format!("failed to start a thread: {error}")),
        }
    }
}

impl Shared {
    fn run(&self, broker: &Weak<Broker>) {
        while let Some(job) = self.next() {
            let Some(broker) = broker.upgrade() else { return };
            run(&broker, job);
        }
    }

    fn next(&self) -> Option<Job> {
        let mut state = self.state.lock();
        self.changed.wait_while(&mut state, |state| state.queue.is_empty() && !state.is_stopped);
        state.queue.pop_front()
    }
}

fn run(broker: &Broker, job: Job) {
    // These jobs run for every fetch, too often to format a description.
    let description: Cow<'_, str> = match &job {
        Job::Replicate(_) => "replicate".into(),
        Job::Flush(_) => "flush".into(),
        job => format!("{job:?}").into(),
    };
    if catch_unwind(AssertUnwindSafe(|| broker.run(job))).is_err() {
        fatal_exit(&format!("internal error in the job \"{description}\""));
    }
}

/// Exits the process after an internal error. The in-memory state may no longer match the disk, so continuing
/// could acknowledge lost records. The next start recovers from the disk.
pub(crate) fn fatal_exit(reason: &str) -> ! {
    tracing::error!("{reason}; exiting because the in-memory state may be inconsistent");
    std::process::exit(70)
}
