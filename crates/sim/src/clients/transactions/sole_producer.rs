//! A well-behaved transaction V2 producer, modelled on the Java client. It is the only user of its
//! transactional id and may start a transaction the moment the previous one ends.

use bytes::Bytes;

use super::TxnClient;
use super::session::{Session, Status, Style};
use crate::clients::{Client, Cx};
use crate::model::{Content, JOURNAL};

const TIMEOUT_MS: i32 = 30_000;

#[derive(Default)]
pub(crate) struct TxnProducer {
    session: Option<Session>,
}

impl TxnProducer {
    fn step(&mut self, cx: &mut Cx<'_>) {
        let session = self.session.get_or_insert_with(|| {
            let id = "sole-owner".to_owned();
            Session::new(cx, &TxnClient { id, style: Style::Implicit, timeout_ms: TIMEOUT_MS })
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
        session.pump(cx);
    }
}

fn begin(session: &mut Session, cx: &mut Cx<'_>) {
    session.begin(cx);
    if cx.rng.chance(1, 3) {
        return session.abort_unsent(cx);
    }
    // Some transactions stay empty.
    for _ in 0..cx.rng.below(4) {
        let place = *cx.rng.pick(&cx.model.places_of(JOURNAL));
        session.write(cx, place, &[Content::Plain]);
    }
}

impl Client for TxnProducer {
    fn act(&mut self, cx: &mut Cx<'_>) {
        let is_idle = |session: &Session| session.status() == Status::Ready;
        if !(cx.model.stopping && self.session.as_ref().is_none_or(is_idle)) {
            self.step(cx);
            cx.act_in(10_000, 300_000);
        }
    }

    fn answer(&mut self, cx: &mut Cx<'_>, correlation: i32, frame: Bytes) {
        let Some(session) = self.session.as_mut().filter(|session| session.owns(cx)) else {
            return;
        };
        session.answer(cx, correlation, frame);
        if cx.rng.chance(1, 2) {
            self.step(cx);
        }
    }

    fn closed(&mut self, cx: &mut Cx<'_>) {
        if let Some(session) = self.session.as_mut().filter(|session| session.owns(cx)) {
            session.closed(cx);
        }
    }

    fn name(&self) -> String {
        "transactional producer".to_owned()
    }
}
