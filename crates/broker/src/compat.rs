//! Released paths, names and signatures of items that have since moved or changed.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_config::BrokerConfig;
use ottla_metadata::{Command, CommandContext};
use ottla_protocol::ids::{BrokerId, Now};
use ottla_rpc::{CallError, CommandResult, ForwardedClient};
use ottla_runtime::wait::{Promise, Waiter};

use crate::Broker;
use crate::broker::Call;
use crate::broker::jobs::{Job, JobQueue};
use crate::log::DiskUsage;
use crate::observability::health::HealthIssue;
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
    pub use crate::observability::health::Cause;

    #[doc(hidden)]
    #[deprecated(note = "use `DiskUsage`")]
    pub type SpaceSeen = crate::log::DiskUsage;
    #[doc(hidden)]
    #[deprecated(note = "use `HealthIssue`")]
    pub type Trouble = crate::observability::health::HealthIssue;
    #[doc(hidden)]
    #[deprecated(note = "use `HealthIssues`")]
    pub type Troubles = crate::observability::health::HealthIssues;
}

#[doc(hidden)]
pub mod partition {
    pub use ottla_replication::partition::{RemovalReason as GivenUp, *};
}

#[doc(hidden)]
pub mod partitions {
    pub use ottla_replication::Partitions;
}

#[doc(hidden)]
pub mod peers {
    pub use ottla_rpc::{CallError, Channel, TrafficClass as Line};

    pub use crate::Call;

    #[doc(hidden)]
    #[deprecated(note = "use `ForwardedClient`")]
    pub type Person = ottla_rpc::ForwardedClient;
}

impl MetadataQuorum {
    #[doc(hidden)]
    #[deprecated(note = "use `Broker::open`")]
    pub fn open(
        open: OpenQuorum,
        config: &Arc<BrokerConfig>,
        now: Now,
    ) -> Result<Self, QuorumError> {
        Self::open_standalone(open, config, now)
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

#[doc(hidden)]
#[deprecated(note = "use `HeartbeatSource`")]
pub type OneBroker = crate::HeartbeatSource;

/// Names that were released inside modules which still exist; those modules re-export them.
pub(crate) mod renamed {
    pub use crate::jobs::JobQueue as Lane;

    #[doc(hidden)]
    #[deprecated(note = "use `ConnectionStats`")]
    pub type Trail = crate::clients::ConnectionStats;
}

impl Broker {
    #[doc(hidden)]
    #[deprecated(note = "use `health_issues`")]
    pub fn current_troubles(&self) -> Vec<HealthIssue> {
        self.health_issues()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `disk_usage`")]
    pub fn spaces(&self) -> Vec<DiskUsage> {
        self.disk_usage()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `report_certificate`")]
    pub fn certificate_trouble(&self, subject: &str, sentence: Option<String>) {
        self.report_certificate(subject, sentence)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `report_rejected_connections`")]
    pub fn connections_refused(&self, subject: &str, reason: &str) {
        self.report_rejected_connections(subject, reason)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `begin_controlled_shutdown`")]
    pub fn begin_leaving(&self, within: Duration) {
        self.begin_controlled_shutdown(within)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `forward_to_broker`")]
    pub fn ask_for(
        &self,
        (to, client): (BrokerId, &ForwardedClient),
        frame: Bytes,
        timeout: Duration,
        then: impl FnOnce(Result<Bytes, CallError>) + Send + 'static,
    ) {
        self.forward_to_broker(to, client, frame, timeout, then)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `send_to_node`")]
    pub fn ask_node(
        &self,
        to: BrokerId,
        frame: Bytes,
        timeout: Duration,
        then: impl FnOnce(Result<Bytes, CallError>) + Send + 'static,
    ) {
        self.send_to_node(to, frame, timeout, then)
    }
}

impl Call {
    #[doc(hidden)]
    #[deprecated(note = "use `complete`")]
    pub fn answer(self, broker: &Broker, answer: Result<Bytes, CallError>) {
        self.complete(broker, answer)
    }
}

impl Job {
    #[doc(hidden)]
    #[deprecated(note = "use `queue`")]
    pub fn lane(&self) -> JobQueue {
        self.queue()
    }
}

impl crate::Connection {
    #[doc(hidden)]
    #[deprecated(note = "use `defers_read`")]
    pub fn rests(&self) -> bool {
        self.defers_read()
    }
}

impl HealthIssue {
    #[doc(hidden)]
    #[deprecated(note = "use `is_critical`")]
    pub fn is_grave(&self) -> bool {
        self.is_critical()
    }
}
