//! A well-behaved transaction V2 producer, modelled on the Java client. It is the only user of its
//! transactional id and may start a transaction the moment the previous one ends.

use bytes::Bytes;

use super::TxnConfig;
use super::session::{Status, TxnProtocol, TxnSession};
use crate::clients::{Client, Context};
use crate::model::{Content, JOURNAL};

const TIMEOUT_MS: i32 = 30_000;

#[derive(Default)]
pub(crate) struct SoleTxnProducer {
    session: Option<TxnSession>,
}

impl SoleTxnProducer {
    fn step(&mut self, cx: &mut Context<'_>) {
        let session = self.session.get_or_insert_with(|| {
            let id = "sole-owner".to_owned();
            TxnSession::new(
                cx,
                &TxnConfig { id, txn_protocol: TxnProtocol::Implicit, timeout_ms: TIMEOUT_MS },
            )
        });
        match session.status() {
            Status::Ready if !cx.model.stopping => begin(session, cx),
            Status::Open => {
                let commit = cx.rng.chance(3, 4);
                session.end(cx, commit);
            }
            Status::Failed => session.end(cx, false),
            Status::Fenced => {
                session.abandon(cx);
                self.session = None;
                return;
            }
            Status::Ready | Status::Starting | Status::Writing | Status::Ending => {}
        }
        session.send_pending(cx);
    }
}

fn begin(session: &mut TxnSession, cx: &mut Context<'_>) {
    session.begin(cx);
    if cx.rng.chance(1, 3) {
        return session.abort_unsent(cx);
    }
    // Write up to three records; some transactions stay empty.
    for _ in 0..cx.rng.below(4) {
        let partition_id = *cx.rng.pick(&cx.model.partitions_of(JOURNAL));
        session.write(cx, partition_id, &[Content::Plain]);
    }
}

impl Client for SoleTxnProducer {
    fn on_timer(&mut self, cx: &mut Context<'_>) {
        let is_idle = |session: &TxnSession| session.status() == Status::Ready;
        if !(cx.model.stopping && self.session.as_ref().is_none_or(is_idle)) {
            self.step(cx);
            cx.set_timer(10_000, 300_000);
        }
    }

    fn on_response(&mut self, cx: &mut Context<'_>, correlation: i32, frame: Bytes) {
        let Some(session) = self.session.as_mut().filter(|session| session.owns(cx)) else {
            return;
        };
        session.on_response(cx, correlation, frame);
        if cx.rng.chance(1, 2) {
            self.step(cx);
        }
    }

    fn on_disconnect(&mut self, cx: &mut Context<'_>) {
        if let Some(session) = self.session.as_mut().filter(|session| session.owns(cx)) {
            session.on_disconnect(cx);
        }
    }

    fn name(&self) -> String {
        "transactional producer".to_owned()
    }
}
