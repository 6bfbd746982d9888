//! Drives a quorum that belongs to no broker. Its jobs run on a caller's thread at the end of each public
//! call, and its clock is the latest time that a caller passed. It has no network, so only a single voter
//! can commit.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_config::BrokerConfig;
use ottla_locks::Mutex;
use ottla_metadata::{ControllerCommand, Random, SplitMix64};
use ottla_protocol::ids::{Monotonic, Now};
use ottla_raft::Address;
use ottla_rpc::{BrokerLiveness, OnResponse, PeerClient, Probe, Route, Transport};
use ottla_runtime::{Identity, MemoryPlan, MetadataCache, Runtime, Scheduler};

use super::{MetadataQuorum, OpenQuorum, QuorumDeps, QuorumError, QuorumJob};

/// The runtime of a standalone quorum.
pub(super) struct Standalone(Mutex<Queue>);

struct Queue {
    now: Now,
    random: SplitMix64,
    /// The jobs and their due times, in the order of submission.
    jobs: Vec<(Monotonic, Box<dyn Job>)>,
    /// Whether a call is running jobs. It also runs those of nested and concurrent calls.
    is_running: bool,
}

trait Job: Send + 'static {
    fn run(self: Box<Self>, quorum: &MetadataQuorum);
}

impl MetadataQuorum {
    pub(crate) fn open_standalone(
        open: OpenQuorum,
        config: &Arc<BrokerConfig>,
        now: Now,
    ) -> Result<Self, QuorumError> {
        let identity = Identity { node_id: open.node_id, cluster_id: open.cluster_id.clone() };
        let cache = Arc::new(MetadataCache::new(identity, Arc::clone(config)));
        let queue =
            Queue { now, random: SplitMix64(open.seed), jobs: Vec::new(), is_running: false };
        let runtime = Arc::new(Standalone(Mutex::new(queue)));
        let liveness =
            Arc::new(BrokerLiveness::new(runtime.clone(), runtime.clone(), cache.clone()));
        let deps = QuorumDeps {
            runtime: runtime.clone(),
            peers: PeerClient::new(runtime.clone(), cache.clone(), liveness.clone()),
            controller_transport: runtime.clone(),
            cache,
            liveness,
            health: Arc::default(),
        };
        let (mut quorum, _) = Self::recover(open, deps, config, now)?;
        quorum.cache.set_image(Arc::new(quorum.image()));
        quorum.standalone = Some(runtime);
        Ok(quorum)
    }

    /// Activates a standalone controller before its first command. A broker does that at startup.
    pub(super) fn activate_if_standalone(&self, next: &ControllerCommand, now: Now) {
        if self.standalone.is_some()
            && *next != ControllerCommand::Activate
            && self.state.lock().needs_activation
        {
            drop(self.submit_locally(now, ControllerCommand::Activate));
        }
    }

    /// Runs the due jobs of a standalone quorum. The caller must hold none of the quorum's locks.
    pub(super) fn run_jobs_if_standalone(&self, now: Now) {
        let Some(runtime) = &self.standalone else { return };
        let mut queue = runtime.0.lock();
        if now.monotonic > queue.now.monotonic {
            queue.now = now;
        }
        if std::mem::replace(&mut queue.is_running, true) {
            return;
        }
        while let Some(at) = queue.jobs.iter().position(|(due, _)| *due <= queue.now.monotonic) {
            let (_, job) = queue.jobs.remove(at);
            drop(queue);
            job.run(self);
            queue = runtime.0.lock();
        }
        queue.is_running = false;
    }
}

impl Job for QuorumJob {
    fn run(self: Box<Self>, quorum: &MetadataQuorum) {
        match *self {
            Self::FlushMetadata => quorum.run_flush(),
            Self::SnapshotMetadata => quorum.run_snapshot(),
            Self::PublishMetadata => {
                quorum.run_publish(|image| quorum.cache.set_image(Arc::new(image)));
            }
            Self::StepQuorum(step) => quorum.run_step(step),
            Self::ChangeVoters(change, until, promise) => {
                quorum.run_change_voters(change, until, &promise);
            }
            Self::FollowMetadata(followed) => quorum.run_follow(followed),
            Self::Delete(work) => {
                if let Err(error) = work.run() {
                    tracing::warn!("failed to delete old metadata segments: {error}");
                }
            }
        }
    }
}

impl Job for Probe {
    fn run(self: Box<Self>, quorum: &MetadataQuorum) {
        quorum.fence_dead_broker(*self);
    }
}

impl<J: Job> Scheduler<J> for Standalone {
    fn submit(&self, job: J) {
        self.submit_at(Monotonic(0), job);
    }

    fn submit_at(&self, at: Monotonic, job: J) {
        self.0.lock().jobs.push((at, Box::new(job)));
    }
}

impl<C> Transport<C> for Standalone {
    fn send(&self, _: Route, _: Address, _: Bytes, _: Duration, _: OnResponse<C>) {}
}

impl Runtime for Standalone {
    fn now(&self) -> Now {
        self.0.lock().now
    }

    fn monotonic(&self) -> Monotonic {
        self.now().monotonic
    }

    fn random(&self) -> u64 {
        self.0.lock().random.next_u64()
    }

    fn schedule(&self, _: Monotonic) {}

    fn schedule_control(&self, _: Monotonic) {}

    fn memory(&self) -> MemoryPlan {
        MemoryPlan::new(8 << 30)
    }

    fn run_blocking(&self, work: &mut dyn FnMut()) {
        work();
    }

    fn disk_stall(&self, _: &Path) -> Duration {
        Duration::ZERO
    }

    fn disk_stall_blocks(&self, _: &Path) -> bool {
        false
    }

    fn exit(&self, reason: &str) {
        tracing::error!("the metadata quorum failed: {reason}");
    }
}
