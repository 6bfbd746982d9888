//! The threads that drive the connections to other nodes and handle their responses.
//!
//! As in Kafka, each replica fetcher has its own thread, so replication from different leaders proceeds in parallel. A
//! thread starts with its first connection, and serves a later one after that has closed.

use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

use ottla_broker::TrafficClass;
use tokio::runtime::Runtime;
use tokio::task::AbortHandle;

use crate::job_queues::enable_inline_replication;

/// How long a shutdown waits for the threads that append to a log or look up a name.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The limit on a thread's concurrent DNS lookups. Each blocks a thread for as long as the name server does not respond.
const LOOKUPS_MAX: usize = 64;

/// The limit on threads that receive replica fetch responses. Further fetchers share them evenly.
const REPLICA_THREADS_MAX: usize = 64;

/// The limit on threads for the coordinators' requests. With small transactions, one would limit a node to 12 cores.
const COORDINATOR_THREADS_MAX: usize = 4;

/// The threads that have started, by their role.
#[derive(Default)]
pub(super) struct IoThreads(BTreeMap<Role, Vec<IoThread>>);

/// The connections that a thread may serve.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    /// Votes, heartbeats and metadata. Nothing here waits for a partition.
    Control,
    /// Replica fetches. The thread appends small responses to the log itself, so that replicating a record wakes one
    /// thread, not three.
    Replicas,
    /// Transaction verifications, markers and share state. Their responses may append to logs.
    Coordinators,
    /// All other requests. Their responses may append to logs too.
    Other,
}

struct IoThread {
    runtime: Runtime,
    connections: Vec<AbortHandle>,
}

impl IoThreads {
    /// Serves a connection of `class` on the thread that has the fewest, or on a new one.
    pub(super) fn spawn(
        &mut self,
        class: TrafficClass,
        connection: impl Future<Output = ()> + Send + 'static,
    ) -> io::Result<()> {
        let role = Role::of(class);
        let threads = self.0.entry(role).or_default();
        for thread in threads.iter_mut() {
            thread.connections.retain(|connection| !connection.is_finished());
        }
        let mut failure = None;
        if threads.len() < role.threads_max() && threads.iter().all(|it| !it.connections.is_empty())
        {
            match IoThread::start(role) {
                Ok(thread) => threads.push(thread),
                // A new runtime needs file descriptors, so run this connection on an existing thread.
                Err(error) if ottla_storage::is_out_of_files(&error) => failure = Some(error),
                Err(error) => return Err(error),
            }
        }
        let all =
            self.0.iter_mut().flat_map(|(of, threads)| threads.iter_mut().map(|it| (*of, it)));
        let Some((_, thread)) = all.min_by_key(|(of, it)| (*of != role, it.connections.len()))
        else {
            return failure.map_or(Ok(()), Err);
        };
        thread.connections.push(thread.runtime.spawn(connection).abort_handle());
        Ok(())
    }

    /// Returns the runtime of votes and heartbeats, if it has started.
    pub(super) fn control(&self) -> Option<&Runtime> {
        self.0.get(&Role::Control)?.first().map(|thread| &thread.runtime)
    }

    /// Ends all connections. Waits for the replica fetchers' threads, and with `joins_all` for the others too.
    pub(super) fn stop(self, joins_all: bool) {
        // No further response is applied from here on, so the threads can share one timeout.
        self.0.values().flatten().flat_map(|it| &it.connections).for_each(AbortHandle::abort);
        let deadline = Instant::now() + STOP_TIMEOUT;
        for (role, threads) in self.0 {
            for IoThread { runtime, .. } in threads {
                if joins_all || role == Role::Replicas {
                    runtime.shutdown_timeout(deadline.saturating_duration_since(Instant::now()));
                } else {
                    runtime.shutdown_background();
                }
            }
        }
    }
}

impl Role {
    fn of(class: TrafficClass) -> Self {
        match class {
            TrafficClass::Metadata
            | TrafficClass::Quorum
            | TrafficClass::Controller
            | TrafficClass::ControllerQuery
            | TrafficClass::Probe => Self::Control,
            TrafficClass::Replicas => Self::Replicas,
            TrafficClass::Transactions => Self::Coordinators,
            TrafficClass::NodeQuery
            | TrafficClass::ShareLag
            | TrafficClass::RegistryRead
            | TrafficClass::RegistryAppend
            | TrafficClass::RegistrySurvey
            | TrafficClass::DeadLetters
            | TrafficClass::Repair
            | TrafficClass::RemoteMetadata => Self::Other,
        }
    }

    fn threads_max(self) -> usize {
        match self {
            Self::Replicas => REPLICA_THREADS_MAX,
            Self::Coordinators => COORDINATOR_THREADS_MAX,
            Self::Control | Self::Other => 1,
        }
    }
}

impl IoThread {
    fn start(role: Role) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name(match role {
                Role::Control => "ottla-peers-ctl",
                Role::Replicas => "ottla-replicas",
                Role::Coordinators => "ottla-peers-txn",
                Role::Other => "ottla-peers",
            })
            .on_thread_start(move || {
                ottla_platform::register_thread_heap();
                if role == Role::Replicas {
                    enable_inline_replication();
                }
            })
            .thread_stack_size(1 << 20)
            .max_blocking_threads(LOOKUPS_MAX)
            .enable_all()
            .build()?;
        Ok(Self { runtime, connections: Vec::new() })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::mpsc;
    use std::thread::{self, ThreadId};

    use tokio::sync::oneshot;

    use super::*;

    /// Opens a connection that lasts until the returned sender is dropped.
    fn connect(threads: &mut IoThreads, class: TrafficClass) -> (ThreadId, oneshot::Sender<()>) {
        let (started, thread_id) = mpsc::channel();
        let (close, closed) = oneshot::channel();
        let connection = async move {
            started.send(thread::current().id()).unwrap();
            let _ = closed.await;
        };
        threads.spawn(class, connection).unwrap();
        (thread_id.recv().unwrap(), close)
    }

    #[test]
    fn each_connection_gets_its_own_thread_up_to_the_limit_of_its_role() {
        for (class, connections, want) in [
            (TrafficClass::Replicas, 5, 5),
            (TrafficClass::Replicas, REPLICA_THREADS_MAX + 2, REPLICA_THREADS_MAX),
            (TrafficClass::Transactions, 5, COORDINATOR_THREADS_MAX),
            (TrafficClass::Quorum, 5, 1),
        ] {
            let mut threads = IoThreads::default();
            let open: Vec<_> = (0..connections).map(|_| connect(&mut threads, class)).collect();
            let used: BTreeSet<_> = open.iter().map(|(id, _)| format!("{id:?}")).collect();
            assert_eq!(used.len(), want, "{connections} connections of {class:?}");
            threads.stop(true);
        }
    }

    #[test]
    fn a_new_fetcher_reuses_the_thread_of_a_closed_connection() {
        let mut threads = IoThreads::default();
        let (first, close) = connect(&mut threads, TrafficClass::Replicas);
        let _second = connect(&mut threads, TrafficClass::Replicas);
        drop(close);
        while !threads.0[&Role::Replicas][0].connections[0].is_finished() {
            thread::yield_now();
        }
        assert_eq!(connect(&mut threads, TrafficClass::Replicas).0, first);
        threads.stop(true);
    }
}
