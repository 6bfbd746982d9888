//! Released paths, names and signatures of items that have since moved or changed.

use std::sync::Arc;

use ottla_config::BrokerConfig;
use ottla_metadata::{Command, CommandContext};
use ottla_protocol::ids::{Monotonic, Now};
use ottla_rpc::{BrokerLiveness, CommandResult};
use ottla_runtime::wait::{Promise, Waiter};
use ottla_runtime::{Identity, MetadataCache};

use crate::Broker;
use crate::broker::adapter::EnvAdapter;
use crate::broker::env::Env;
use crate::broker::jobs::Job;
use crate::quorum::{MetadataQuorum, OpenQuorum, QuorumError};
#[doc(hidden)]
pub use crate::{
    clients::{fetch_sessions as sessions, quotas, telemetry},
    coordinator::{group as groups, transaction as transactions},
    log::topic_config as topics,
    observability::{audit, histogram, metrics},
    request::api,
};

#[doc(hidden)]
pub mod troubles {
    pub use crate::log::SpaceSeen;
    pub use crate::observability::health::{Cause, Trouble, Troubles};
}

#[doc(hidden)]
pub mod partition {
    pub use ottla_replication::partition::*;
}

#[doc(hidden)]
pub mod partitions {
    pub use ottla_replication::Partitions;
}

#[doc(hidden)]
pub mod peers {
    pub use ottla_rpc::{CallError, Channel, Line, Person};

    pub use crate::Call;
}

impl MetadataQuorum {
    #[doc(hidden)]
    #[deprecated(note = "use `Broker::open`")]
    pub fn open(
        open: OpenQuorum,
        config: &Arc<BrokerConfig>,
        now: Now,
    ) -> Result<Self, QuorumError> {
        let identity = Identity { node_id: open.node_id, cluster_id: open.cluster_id.clone() };
        let cache = Arc::new(MetadataCache::new(identity, Arc::clone(config)));
        let runtime = Arc::new(EnvAdapter::new(Arc::new(Detached(now))));
        let liveness =
            Arc::new(BrokerLiveness::new(runtime.clone(), runtime.clone(), cache.clone()));
        let deps = runtime.quorum_deps(&cache, &liveness, &Arc::default());
        Self::recover(open, deps, config, now).map(|(quorum, _)| quorum)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `handle_command`")]
    pub fn submit(
        &self,
        _broker: &Broker,
        command: Command,
        context: &mut CommandContext<'_>,
    ) -> Arc<Promise<CommandResult>> {
        self.handle_command(command, context)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `read_log`")]
    pub fn fetch(
        &self,
        _broker: &Broker,
        fetch: &crate::quorum::LogFetch,
        now: Now,
        waiter: Option<&Arc<Waiter>>,
    ) -> crate::quorum::LogRead {
        self.read_log(fetch, now, waiter)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `step_down`")]
    pub fn resign(&self, _broker: &Broker) {
        self.step_down();
    }
}

/// The environment of a quorum that no broker drives: its jobs have nowhere to run.
struct Detached(Now);

impl Env for Detached {
    fn now(&self) -> Now {
        self.0
    }

    fn random(&self) -> u64 {
        self.0.monotonic.0
    }

    fn submit(&self, _: Job) {}

    fn schedule(&self, _: Monotonic) {}
}
