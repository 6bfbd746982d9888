//! Connects the components' narrow interfaces to the one [`Env`] that the server or the simulation provides.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::ids::{Monotonic, Now};
use ottla_raft::Address;
use ottla_replication::ReplicaManager;
use ottla_runtime::rpc::{
    BrokerLiveness, CallError, Channel, ControllerChannel, OnResponse, PeerClient, Route,
    TrafficClass, Transport,
};
use ottla_runtime::{MemoryPlan, MetadataCache, Runtime, Scheduler};
use ottla_tiered::metadata::RemoteLogMetadata;

use crate::Broker;
use crate::broker::env::Env;
use crate::broker::jobs::Job;
use crate::broker::periodic::Timer;
use crate::broker::timers::Timers;
use crate::coordinator::Coordinators;
use crate::observability::audit::{AuditEvent, AuditSink, Forwarder};
use crate::observability::health::HealthIssues;
use crate::quorum::{MetadataQuorum, QuorumDeps};
use crate::share::SharePartitionManager;

/// An outgoing request to another node.
pub struct Call {
    /// The destination node's address.
    pub to: Address,
    /// The traffic class; classes do not share connections.
    pub line: TrafficClass,
    /// Selects one of the traffic class's connections to that node.
    pub channel: Channel,
    /// The request frame, including its size prefix.
    pub frame: Bytes,
    /// The time limit for the response, including the time to connect.
    pub timeout: Duration,
    then: Callback,
}

impl Call {
    /// Passes the response frame (without its size prefix) or the error to the component that sent the
    /// request. The component may append to logs, so call this on a thread that may block.
    pub fn complete(self, broker: &Broker, response: Result<Bytes, CallError>) {
        self.then.run(broker, response);
    }
}

/// Implements [`Runtime`], [`Scheduler`] and [`Transport`] for every component.
pub(crate) struct EnvAdapter {
    pub(super) env: Arc<dyn Env>,
    pub(super) timers: Timers<Timer>,
}

impl EnvAdapter {
    pub(crate) fn new(env: Arc<dyn Env>) -> Self {
        Self { env, timers: Timers::default() }
    }

    pub(super) fn peers<C: Component>(
        self: &Arc<Self>,
        cache: &Arc<MetadataCache>,
        liveness: &Arc<BrokerLiveness>,
    ) -> PeerClient<C> {
        PeerClient::new(self.clone(), cache.clone(), liveness.clone())
    }

    pub(crate) fn quorum_deps(
        self: &Arc<Self>,
        cache: &Arc<MetadataCache>,
        liveness: &Arc<BrokerLiveness>,
        health: &Arc<HealthIssues>,
    ) -> QuorumDeps {
        QuorumDeps {
            runtime: self.clone(),
            cache: cache.clone(),
            peers: self.peers(cache, liveness),
            controller_transport: self.clone(),
            liveness: liveness.clone(),
            health: health.clone(),
        }
    }
}

impl Runtime for EnvAdapter {
    fn now(&self) -> Now {
        self.env.now()
    }

    fn monotonic(&self) -> Monotonic {
        self.env.monotonic()
    }

    fn random(&self) -> u64 {
        self.env.random()
    }

    fn schedule(&self, at: Monotonic) {
        self.env.schedule(at);
    }

    fn schedule_control(&self, at: Monotonic) {
        self.env.schedule_control(at);
    }

    fn memory(&self) -> MemoryPlan {
        self.env.memory()
    }

    fn run_blocking(&self, work: &mut dyn FnMut()) {
        self.env.run_blocking(work);
    }

    fn disk_stall(&self, log_dir: &Path) -> Duration {
        self.env.disk_stall(log_dir)
    }

    fn disk_stall_blocks(&self, log_dir: &Path) -> bool {
        self.env.disk_stall_blocks(log_dir)
    }

    fn disk_pause(&self, log_dir: &Path) -> Duration {
        self.env.disk_pause(log_dir)
    }

    fn may_write_inline(&self, log_dir: &Path) -> bool {
        self.env.may_write_inline(log_dir)
    }

    fn exit(&self, reason: &str) {
        self.env.give_up(reason);
    }
}

impl<J: Into<Job>> Scheduler<J> for EnvAdapter {
    fn submit(&self, job: J) {
        self.env.submit(job.into());
    }

    fn submit_at(&self, at: Monotonic, job: J) {
        self.timers.add(at, Timer::Job(job.into()));
        self.env.schedule(at);
    }
}

impl AuditSink for EnvAdapter {
    fn audit(&self, event: &AuditEvent<'_>, forwarder: Option<&Forwarder>) {
        self.env.audit(event, forwarder);
    }
}

impl<C: Component> Transport<C> for EnvAdapter {
    fn send(
        &self,
        route: Route,
        to: Address,
        frame: Bytes,
        timeout: Duration,
        then: OnResponse<C>,
    ) {
        let then = C::callback(then);
        self.env.send(Call { to, line: route.class, channel: route.channel, frame, timeout, then });
    }
}

/// A component that receives responses. It is looked up when the response arrives, so a pending [`Call`]
/// keeps no component alive.
pub(super) trait Component: Sized + 'static {
    fn callback(then: OnResponse<Self>) -> Callback;
}

macro_rules! components {
    ($($variant:ident($component:ty) = |$broker:ident| $lookup:expr;)*) => {
        /// The response callback of any component.
        pub(super) enum Callback {
            $($variant(OnResponse<$component>),)*
        }

        impl Callback {
            fn run(self, broker: &Broker, response: Result<Bytes, CallError>) {
                match self {
                    $(Self::$variant(then) => {
                        let $broker = broker;
                        let component: &$component = $lookup;
                        then(component, response);
                    })*
                }
            }
        }

        $(impl Component for $component {
            fn callback(then: OnResponse<Self>) -> Callback {
                Callback::$variant(then)
            }
        })*
    };
}

components! {
    Quorum(MetadataQuorum) = |broker| &broker.quorum;
    Controller(ControllerChannel) = |broker| broker.quorum.channel();
    Liveness(BrokerLiveness) = |broker| &broker.liveness;
    Replicas(ReplicaManager) = |broker| &broker.replicas;
    Coordinators(Coordinators) = |broker| &broker.coordinators;
    Shares(SharePartitionManager) = |broker| &broker.shares;
    RemoteMetadata(RemoteLogMetadata) = |broker| &broker.tiered.metadata;
    Stateless(()) = |_broker| &();
}
