//! Detects a librdkafka producer that hangs after a broker is fenced: see [`crate::clients::librdkafka`].

use std::time::Duration;

use ottla_protocol::ApiKey;
use ottla_protocol::codec::Decoder;
use ottla_protocol::ids::Monotonic;
use ottla_security::{Operation, Resource};

use crate::broker::Components;
use crate::clients::librdkafka::is_librdkafka;
use crate::request::context::{Context, RequestInfo};

/// A producer counts as stuck if it sends no EndTxn within this time after AddOffsetsToTxn.
const STUCK_AFTER: Duration = Duration::from_secs(2);

/// Detects a stuck producer on one connection. Transactions are watched only until one commits, from the start
/// of the connection and after a fencing, so that a slow application is not disconnected repeatedly.
#[derive(Default)]
pub(super) struct TransactionWatch {
    /// When the producer last committed a watched transaction with offsets.
    progressed_at: Option<Monotonic>,
    stuck_at: Option<Monotonic>,
    /// The transactional id of the watched producer.
    id: String,
}

impl TransactionWatch {
    pub(super) fn on_request(&mut self, ctx: &Context<'_>, body: Option<&Decoder>) {
        let (request, software, now) = (ctx.request, &ctx.connection.software, ctx.now.monotonic);
        let may_write =
            |id: &str| ctx.authorize_quietly(Operation::Write, Resource::TransactionalId(id));
        match request.row.api {
            ApiKey::AddOffsetsToTxn if is_librdkafka(software) && ctx.image.broker_count() > 1 => {
                self.id = transactional_id(request, body);
                let fenced = ctx.fenced;
                let is_at_risk = self.progressed_at.is_none_or(|at| fenced.may_be_omitted(at));
                self.stuck_at = (is_at_risk && may_write(&self.id)).then(|| now.plus(STUCK_AFTER));
            }
            ApiKey::EndTxn if is_librdkafka(software) => {
                // AddOffsetsToTxn arrived either on this connection or on one that the broker closed to wake
                // the producer.
                let was_disconnected = |id: String| may_write(&id) && ctx.disconnected.remove(&id);
                let has_offsets = self.stuck_at.take().is_some()
                    || (self.progressed_at.is_none()
                        && was_disconnected(transactional_id(request, body)));
                // A producer also aborts if it fails to reach its group coordinator.
                if has_offsets && is_commit(request, body) {
                    self.progressed_at = Some(now);
                }
            }
            _ => {}
        }
    }

    /// Restarts the timeout when the AddOffsetsToTxn response is sent: the producer cannot proceed earlier.
    pub(super) fn on_response(&mut self, key: ApiKey, now: Monotonic) {
        if key == ApiKey::AddOffsetsToTxn {
            self.stuck_at = self.stuck_at.map(|at| at.max(now.plus(STUCK_AFTER)));
        }
    }

    /// Records that the broker closes the connection to wake the producer.
    pub(super) fn on_disconnect(&mut self, components: &Components<'_>) {
        components.disconnected.insert(&std::mem::take(&mut self.id));
    }

    /// Returns when the producer counts as stuck; `None` if no transaction is being watched.
    pub(super) fn stuck_at(&self) -> Option<Monotonic> {
        self.stuck_at
    }
}

/// Reads the transactional id, the first field of AddOffsetsToTxn and EndTxn (a compact string from v3).
fn transactional_id(request: &RequestInfo, body: Option<&Decoder>) -> String {
    let id =
        body.and_then(|body| body.clone().string(request.version >= 3, "TransactionalId").ok());
    id.flatten().map(|id| id.to_string()).unwrap_or_default()
}

/// Reads EndTxn's `Committed` field. It skips the tagged fields, because the request's limits do not apply yet.
fn is_commit(request: &RequestInfo, body: Option<&Decoder>) -> bool {
    let Some(mut body) = body.cloned() else { return false };
    body.string(request.version >= 3, "TransactionalId").is_ok()
        && body.array::<10>("ProducerId and ProducerEpoch").is_ok()
        && body.array::<1>("Committed").is_ok_and(|committed| committed != [0])
}
