//! Released names of methods that have been renamed.

use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::ids::BrokerId;
use ottla_rpc::{CallError, ForwardedClient};

use crate::Broker;
use crate::broker::Call;
use crate::broker::jobs::{Job, JobQueue};
use crate::log::DiskUsage;
use crate::observability::health::HealthIssue;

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
