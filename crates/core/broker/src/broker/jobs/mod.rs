//! Blocking work, which the environment runs on background threads.
//!
//! Each component declares its own job type. `placement.rs` says where a job runs, `run.rs` what it calls, and
//! `describe.rs` how simulation traces and error messages name it.

mod describe;
mod placement;
mod run;

use std::sync::Arc;

use bytes::Bytes;
use ottla_coordinator::ShareKey;
use ottla_replication::ReplicationJob;
use ottla_replication::partition::{Directory, Partition};
use ottla_runtime::rpc::Probe;
use ottla_runtime::wait::Promise;
use ottla_tiered::RemoteJob;

pub use self::placement::{JobKind, JobQueue};
use crate::coordinator::CoordinatorJob;
use crate::log::LogJob;
pub use crate::log::{DirectoryWork, JobSequence};
use crate::quorum::QuorumJob;
use crate::share::DeadLetterWork;

/// A unit of blocking work, which [`Broker::run_job`] executes.
pub struct Job(pub(crate) Work);

/// A job, by the component that submitted it.
pub(crate) enum Work {
    Quorum(QuorumJob),
    /// Fences a broker after a probe found that its process has exited.
    Liveness(Probe),
    Log(LogJob),
    Replication(ReplicationJob),
    Coordinator(CoordinatorJob),
    /// Writes the records that a share group could not process to its dead-letter topic.
    Share(Box<DeadLetterWork>),
    /// Runs one step of tiered storage.
    Tiered(RemoteJob),
    Node(NodeJob),
}

/// The jobs that belong to no single component.
pub(crate) enum NodeJob {
    /// Starts the disk usage checks, and raises or resolves health issues.
    CheckHealth,
    /// Applies the deferred metadata changes of the replicas in a log directory.
    ChangeReplicas(Arc<Directory>),
    /// Responds to a query from another node's web console.
    Report(Bytes, Arc<Promise<Option<Bytes>>>),
}

impl Job {
    /// Returns the job that syncs a partition's log.
    #[must_use]
    pub fn flush(partition: Arc<Partition>) -> Self {
        LogJob::Flush(partition).into()
    }

    /// Returns the job that responds to a query from another node's web console.
    #[must_use]
    pub fn report(query: Bytes, response: Arc<Promise<Option<Bytes>>>) -> Self {
        NodeJob::Report(query, response).into()
    }

    /// Returns the job that tells the group coordinator that a share partition has the state of an earlier group.
    #[must_use]
    pub fn share_state_fenced(key: ShareKey) -> Self {
        CoordinatorJob::ShareStateFenced(key).into()
    }
}

macro_rules! from_component_jobs {
    ($($component:ident($job:ty);)*) => {
        $(impl From<$job> for Job {
            fn from(job: $job) -> Self {
                Self(Work::$component(job))
            }
        })*
    };
}

from_component_jobs! {
    Quorum(QuorumJob);
    Liveness(Probe);
    Log(LogJob);
    Replication(ReplicationJob);
    Coordinator(CoordinatorJob);
    Share(Box<DeadLetterWork>);
    Tiered(RemoteJob);
    Node(NodeJob);
}
