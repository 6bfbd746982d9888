//! Drives a quorum that belongs to no broker. Its jobs run on a caller's thread at the end of each public
//! call, and its clock is the latest time that a caller passed. It has no network, so only a single voter
//! can commit.

use std::any::Any;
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

use crate::quorum::{MetadataQuorum, OpenQuorum, QuorumDeps, QuorumError, QuorumJob};

/// The runtime of a standalone quorum.
struct Standalone {
    cache: Arc<MetadataCache>,
    queue: Mutex<Queue>,
}

struct Queue {
    now: Now,
    random: SplitMix64,
    /// The jobs and their due times, in the order of submission.
    jobs: Vec<(Monotonic, Box<dyn Job>)>,
    /// Whether a call is running jobs. It also runs those of nested and concurrent calls.
    is_running: bool,
}

trait Job: Send + 'static {
    fn run(self: Box<Self>, quorum: &MetadataQuorum, cache: &MetadataCache);
}

impl MetadataQuorum {
    pub(super) fn open_standalone(
        open: OpenQuorum,
        config: &Arc<BrokerConfig>,
        now: Now,
    ) -> Result<Self, QuorumError> {
        let identity = Identity { node_id: open.node_id, cluster_id: open.cluster_id.clone() };
        let cache = Arc::new(MetadataCache::new(identity, Arc::clone(config)));
        let queue =
            Queue { now, random: SplitMix64(open.seed), jobs: Vec::new(), is_running: false };
        let runtime = Arc::new(Standalone { cache: cache.clone(), queue: Mutex::new(queue) });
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
        let (quorum, _) = Self::recover(open, deps, config, now)?;
        runtime.cache.set_image(Arc::new(quorum.image()));
        Ok(quorum)
    }

    fn standalone(&self) -> Option<&Standalone> {
        let runtime: &dyn Any = &*self.runtime;
        runtime.downcast_ref()
    }

    /// Activates a standalone controller before its first command. A broker does that at startup.
    pub(super) fn activate_if_standalone(&self, next: &ControllerCommand, now: Now) {
        if self.standalone().is_some()
            && *next != ControllerCommand::Activate
            && self.needs_activation()
        {
            drop(self.submit_locally(now, ControllerCommand::Activate));
            self.run_jobs_if_standalone(now);
        }
    }

    /// Runs the due jobs of a standalone quorum. The caller must hold none of the quorum's locks.
    pub(super) fn run_jobs_if_standalone(&self, now: Now) {
        let Some(runtime) = self.standalone() else { return };
        let mut queue = runtime.queue.lock();
        if now.monotonic > queue.now.monotonic {
            queue.now = now;
        }
        if std::mem::replace(&mut queue.is_running, true) {
            return;
        }
        while let Some(at) = queue.jobs.iter().position(|(due, _)| *due <= queue.now.monotonic) {
            let (_, job) = queue.jobs.remove(at);
            drop(queue);
            job.run(self, &runtime.cache);
            queue = runtime.queue.lock();
        }
        queue.is_running = false;
    }
}

impl Job for QuorumJob {
    fn run(self: Box<Self>, quorum: &MetadataQuorum, cache: &MetadataCache) {
        match *self {
            Self::FlushMetadata => quorum.run_flush(),
            Self::SnapshotMetadata => quorum.run_snapshot(),
            Self::PublishMetadata => {
                quorum.run_publish(|image| cache.set_image(Arc::new(image)));
            }
            Self::StepRaft(step) => quorum.run_step(step),
            Self::PlanHealing(task) => task.run(),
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
    fn run(self: Box<Self>, quorum: &MetadataQuorum, _: &MetadataCache) {
        quorum.fence_dead_broker(*self);
    }
}

impl<J: Job> Scheduler<J> for Standalone {
    fn submit(&self, job: J) {
        self.submit_at(Monotonic(0), job);
    }

    fn submit_at(&self, at: Monotonic, job: J) {
        self.queue.lock().jobs.push((at, Box::new(job)));
    }
}

impl<C> Transport<C> for Standalone {
    fn send(&self, _: Route, _: Address, _: Bytes, _: Duration, _: OnResponse<C>) {}
}

impl Runtime for Standalone {
    fn now(&self) -> Now {
        self.queue.lock().now
    }

    fn monotonic(&self) -> Monotonic {
        self.now().monotonic
    }

    fn random(&self) -> u64 {
        self.queue.lock().random.next_u64()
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
