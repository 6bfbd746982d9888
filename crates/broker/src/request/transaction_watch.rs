//! Detects a librdkafka producer that hangs after a broker was fenced: see [`crate::clients::librdkafka`].

use std::time::Duration;

use ottla_protocol::ApiKey;
use ottla_protocol::codec::Decoder;
use ottla_protocol::ids::Monotonic;

use crate::broker::Components;
use crate::clients::Software;
use crate::clients::librdkafka::is_librdkafka;
use crate::request::context::RequestInfo;

/// How long after AddOffsetsToTxn a producer without a further step counts as stuck.
const STUCK_AFTER: Duration = Duration::from_secs(2);

/// Detects a stuck producer on one connection. It watches only the connection's first transaction and those around a
/// fencing, so an application with slow transactions is not disconnected again and again.
#[derive(Default)]
pub(crate) struct TransactionWatch {
    /// When the producer last got past AddOffsetsToTxn.
    progressed_at: Option<Monotonic>,
    stuck_at: Option<Monotonic>,
    /// The transactional id of the watched producer.
    id: String,
}

/// The first field of AddOffsetsToTxn and EndTxn, which are both flexible from version 3.
fn transactional_id(request: &RequestInfo, body: Option<&Decoder>) -> String {
    let id =
        body.and_then(|body| body.clone().string(request.version >= 3, "TransactionalId").ok());
    id.flatten().map(|id| id.to_string()).unwrap_or_default()
}

impl TransactionWatch {
    pub(crate) fn on_request(
        &mut self,
        components: &Components<'_>,
        software: &Software,
        (request, body): (&RequestInfo, Option<&Decoder>),
        now: Monotonic,
    ) {
        match request.row.key {
            ApiKey::AddOffsetsToTxn
                if is_librdkafka(software) && components.cache.image().broker_count() > 1 =>
            {
                let fenced = components.fenced;
                let is_at_risk = self.progressed_at.is_none_or(|at| fenced.may_be_omitted(at));
                self.stuck_at = is_at_risk.then(|| now.plus(STUCK_AFTER));
                self.id = transactional_id(request, body);
            }
            ApiKey::EndTxn if is_librdkafka(software) => {
                // A transaction without offsets proves nothing, but one that a forced reconnect interrupted does.

                let has_progressed = self.stuck_at.is_some()
                    || (self.progressed_at.is_none()
                        && components.disconnected.remove(&transactional_id(request, body)));
                if has_progressed {
                    *self = Self { progressed_at: Some(now), ..Self::default() };
                }
            }
            _ => {}
        }
    }

    /// Restarts the wait: the producer cannot proceed before it has this response.
    pub(crate) fn on_response(&mut self, key: ApiKey, now: Monotonic) {
        if key == ApiKey::AddOffsetsToTxn {
            self.stuck_at = self.stuck_at.map(|at| at.max(now.plus(STUCK_AFTER)));
        }
    }

    /// Records that the broker closes the connection to wake the producer.
    pub(crate) fn on_disconnect(&mut self, components: &Components<'_>) {
        components.disconnected.insert(std::mem::take(&mut self.id));
    }

    /// When to close the connection, unless a request is in flight.
    pub(crate) fn stuck_at(&self) -> Option<Monotonic> {
        self.stuck_at
    }
}
