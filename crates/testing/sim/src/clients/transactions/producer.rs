//! A transactional producer of arbitrary records. It writes to several partitions, commits, aborts, crashes
//! in mid-transaction, lets transactions time out, and competes with another instance for its transactional
//! id.

use bytes::Bytes;

use super::TxnConfig;
use super::session::{Status, TxnSession};
use crate::clients::{Client, Context};
use crate::model::{Content, JOURNAL, PartitionId, SOURCE};

pub(crate) struct TxnProducer {
    config: TxnConfig,
    session: Option<TxnSession>,
    /// The number of batches that this transaction has yet to write.
    left: u64,
    /// How the transaction ends after its last batch.
    ending: Ending,
    restart_at: u64,
}

#[derive(Clone, Copy)]
enum Ending {
    Commit,
    Abort,
    /// The producer crashes and leaves the transaction open.
    Crash,
    /// The producer pauses for longer than the transaction timeout.
    Sleep,
}

impl TxnProducer {
    pub(crate) fn new(config: TxnConfig) -> Self {
        Self { config, session: None, left: 0, ending: Ending::Commit, restart_at: 0 }
    }

    fn begin(&mut self, cx: &mut Context<'_>) {
        let Some(session) = &mut self.session else { return };
        session.begin(cx);
        self.left = cx.rng.between(1, 6);
        self.ending = match cx.rng.below(20) {
            0..=3 => Ending::Abort,
            4 => Ending::Crash,
            5 => Ending::Sleep,
            _ => Ending::Commit,
        };
        self.write(cx);
    }

    fn write(&mut self, cx: &mut Context<'_>) {
        let mut partition_ids: Vec<PartitionId> = cx.model.partitions_of(JOURNAL);
        partition_ids.extend(cx.model.partitions_of(SOURCE));
        let Some(session) = self.session.as_mut().filter(|_| !partition_ids.is_empty()) else {
            return;
        };
        for _ in 0..cx.rng.between(1, self.left.max(1)) {
            let partition_id = *cx.rng.pick(&partition_ids);
            if self.left == 0 || !session.has_room(partition_id) {
                return;
            }
            let count = if cx.rng.chance(1, 6) { cx.rng.between(2, 12) } else { 1 };
            session.write(cx, partition_id, &vec![Content::Plain; count as usize]);
            self.left -= 1;
        }
    }

    fn end(&mut self, cx: &mut Context<'_>) {
        let Some(session) = &mut self.session else { return };
        match self.ending {
            Ending::Commit => session.end(cx, true),
            Ending::Abort => session.end(cx, false),
            Ending::Crash => self.crash(cx, 500_000),
            Ending::Sleep => {
                self.ending = Ending::Commit;
                self.restart_at = cx.now + self.config.timeout_ms as u64 * 1_300;
            }
        }
    }

    fn crash(&mut self, cx: &mut Context<'_>, pause: u64) {
        if let Some(mut session) = self.session.take() {
            session.abandon(cx);
        }
        self.restart_at = cx.now + cx.rng.below(pause);
        // Some applications take a new transactional id at a start, so no later marker repairs the old one's state.
        if cx.edge_cases.removes_history() && cx.rng.chance(1, 2) {
            self.config.id = format!("scribe-from-{}", cx.now);
        }
    }

    fn next(&mut self, cx: &mut Context<'_>) {
        let Some(session) = &mut self.session else { return };
        let stopping = cx.model.stopping;
        match session.status() {
            Status::Ready if stopping || cx.model.partitions_of(JOURNAL).is_empty() => {}
            // A short-lived application exits after its transaction.
            Status::Ready
                if cx.edge_cases.has_trims
                    && session.take_outcome().is_some()
                    && cx.rng.chance(1, 2) =>
            {
                self.crash(cx, 0);
            }
            Status::Ready => self.begin(cx),
            Status::Writing | Status::Open if self.left > 0 && cx.rng.chance(1, 2) => {
                self.write(cx);
            }
            Status::Writing | Status::Open if stopping && cx.rng.chance(1, 10) => {
                self.crash(cx, 0);
            }
            Status::Writing if cx.rng.chance(1, 50) => session.end(cx, false),
            Status::Open if self.left == 0 || stopping => self.end(cx),
            Status::Failed => session.end(cx, false),
            Status::Fenced => self.crash(cx, 2_000_000),
            Status::Writing | Status::Open | Status::Starting | Status::Ending => {}
        }
    }
}

impl Client for TxnProducer {
    fn on_timer(&mut self, cx: &mut Context<'_>) {
        let idle = self.session.as_ref().is_none_or(|s| s.status() == Status::Ready);
        if cx.now >= self.restart_at && !(cx.model.stopping && idle) {
            if self.session.is_none() {
                self.session = Some(TxnSession::new(cx, &self.config));
            }
            self.next(cx);
            if let Some(session) = &mut self.session {
                session.send_pending(cx);
                if cx.rng.chance(1, 40) {
                    session.close(cx);
                }
            }
            if cx.rng.chance(1, 150) {
                self.crash(cx, 500_000);
            }
        }
        if !(cx.model.stopping && idle) {
            cx.set_timer(500, 60_000);
        }
    }

    fn on_response(&mut self, cx: &mut Context<'_>, correlation: i32, frame: Bytes) {
        if let Some(session) = self.session.as_mut().filter(|session| session.owns(cx)) {
            session.on_response(cx, correlation, frame);
        }
    }

    fn on_disconnect(&mut self, cx: &mut Context<'_>) {
        if let Some(session) = self.session.as_mut().filter(|session| session.owns(cx)) {
            session.on_disconnect(cx);
        }
    }

    fn name(&self) -> String {
        format!("scribe {} {:?}", self.config.id, self.config.txn_protocol)
    }
}
