//! The bank workload. Account balances are records, and a transfer writes two of them in one transaction. All
//! clients share one transactional id, so InitProducerId fences the other writers, and the balances that a
//! client then reads stay current. A lost update or a partly committed transfer changes the total.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::TxnConfig;
use super::committed_reader::{CommittedReader, ReadResult};
use super::session::{Status, TxnSession};
use crate::clients::fetch::READ_UNCOMMITTED;
use crate::clients::{Client, Context};
use crate::model::{ACCOUNTS, BANK, Content, OPENING_BALANCE, PartitionId, check_total, content};
use crate::mutation::Mutation;

pub(crate) struct BankClient {
    index: usize,
    config: TxnConfig,
    session: Option<TxnSession>,
    reader: CommittedReader,
    load: Load,
    /// The committed balance of each account, as loaded or written since.
    balances: BTreeMap<i64, i64>,
    /// The balances that the open transaction has written.
    transfers: BTreeMap<i64, i64>,
    /// True until the first commit after the balances were loaded. That commit proves that the client was not
    /// fenced while it read them, so their total can be checked.
    unproven: bool,
    restart_at: u64,
}

/// The progress of loading the balances.
enum Load {
    Needed,
    /// `left` holds the unread partitions, and the last of them is being read. `next` is its fetch offset,
    /// and `end` is its end offset once that is known.
    InProgress {
        left: Vec<PartitionId>,
        next: i64,
        end: Option<i64>,
    },
    Done,
}

impl BankClient {
    pub(crate) fn new(index: usize, config: TxnConfig) -> Self {
        Self {
            index,
            config,
            session: None,
            reader: CommittedReader::default(),
            load: Load::Needed,
            balances: BTreeMap::new(),
            transfers: BTreeMap::new(),
            unproven: true,
            restart_at: 0,
        }
    }

    fn restart(&mut self, cx: &mut Context<'_>, pause: u64) {
        if let Some(mut session) = self.session.take() {
            session.abandon(cx);
        }
        self.load = Load::Needed;
        self.transfers.clear();
        self.restart_at = cx.now + cx.rng.below(pause);
    }

    fn load(&mut self, cx: &mut Context<'_>) {
        if self.reader.is_busy() {
            return;
        }
        match &mut self.load {
            Load::Needed => {
                let left = cx.model.partitions_of(BANK);
                self.balances.clear();
                self.unproven = true;
                if !left.is_empty() {
                    self.load = Load::InProgress { left, next: 0, end: None };
                }
            }
            Load::InProgress { left, next, end } => match (left.last(), *end) {
                (None, _) => self.load = Load::Done,
                (Some(&partition_id), None) => self.reader.list(cx, partition_id, READ_UNCOMMITTED),
                (Some(_), Some(last)) if *next >= last => {
                    left.pop();
                    (*next, *end) = (0, None);
                }
                (Some(&partition_id), Some(_)) => self.reader.fetch(cx, partition_id, *next),
            },
            Load::Done => {}
        }
    }

    fn loaded(&mut self, cx: &mut Context<'_>, frame: Bytes) {
        let found = self.reader.on_response(cx, frame);
        let Load::InProgress { left, next, end } = &mut self.load else { return };
        match found {
            ReadResult::End(partition_id, _, offset) if left.last() == Some(&partition_id) => {
                *end = Some(offset)
            }
            ReadResult::Items(partition_id, items, then) if left.last() == Some(&partition_id) => {
                for item in &items {
                    let sent = item.record().and_then(|id| content(&cx.model.sent, id));
                    if let Some(Content::Balance { account, amount }) = sent {
                        self.balances.insert(account, amount);
                    }
                }
                *next = then;
            }
            _ => {}
        }
    }

    fn balance(&self, account: i64) -> i64 {
        let known = self.transfers.get(&account).or_else(|| self.balances.get(&account));
        known.copied().unwrap_or(OPENING_BALANCE)
    }

    fn transfer(&mut self, cx: &mut Context<'_>) {
        let partition_ids = cx.model.partitions_of(BANK);
        let from = cx.rng.below(ACCOUNTS as u64) as i64;
        let to = (from + 1 + cx.rng.below(ACCOUNTS as u64 - 1) as i64) % ACCOUNTS;
        let amount = cx.rng.between(1, 50) as i64;
        for (account, change) in [(from, -amount), (to, amount)] {
            let partition_id = partition_ids[account as usize % partition_ids.len()];
            let amount = self.balance(account) + change;
            self.transfers.insert(account, amount);
            let half = cx.mutation == Mutation::HalfTransfer && change > 0;
            if let Some(session) = self.session.as_mut().filter(|_| !half) {
                session.write(cx, partition_id, &[Content::Balance { account, amount }]);
            }
        }
    }

    fn next(&mut self, cx: &mut Context<'_>) {
        let Some(session) = &mut self.session else { return };
        let stopping = cx.model.stopping;
        match session.take_outcome() {
            Some(true) => {
                self.balances.append(&mut self.transfers);
                if std::mem::take(&mut self.unproven)
                    && let Err(violation) = check_total(&self.balances)
                {
                    cx.model.violate(violation);
                }
            }
            Some(false) => self.transfers.clear(),
            None => {}
        }
        match session.status() {
            Status::Ready if !matches!(self.load, Load::Done) => self.load(cx),
            Status::Ready if stopping => {}
            Status::Ready => {
                session.begin(cx);
                for _ in 0..cx.rng.between(1, 3) {
                    self.transfer(cx);
                }
            }
            Status::Open => match cx.rng.below(12) {
                0 => self.restart(cx, 800_000),
                1 | 2 => session.end(cx, false),
                3 => self.transfer(cx),
                _ => session.end(cx, true),
            },
            Status::Failed => session.end(cx, false),
            Status::Fenced => self.restart(cx, 2_500_000),
            Status::Starting | Status::Writing | Status::Ending => {}
        }
    }
}

impl Client for BankClient {
    fn on_timer(&mut self, cx: &mut Context<'_>) {
        let idle = self.session.as_ref().is_none_or(|s| s.status() == Status::Ready);
        if cx.model.stopping && idle {
            return;
        }
        if cx.now >= self.restart_at && !cx.model.partitions_of(BANK).is_empty() {
            if self.session.is_none() {
                self.session = Some(TxnSession::new(cx, &self.config));
            }
            self.next(cx);
            if let Some(session) = &mut self.session {
                session.send_pending(cx);
                match cx.rng.below(120) {
                    0 | 1 => session.close(cx),
                    2 => self.reader.close(cx),
                    3 => self.restart(cx, 800_000),
                    _ => {}
                }
            }
        }
        cx.set_timer(500, 60_000);
    }

    fn on_response(&mut self, cx: &mut Context<'_>, correlation: i32, frame: Bytes) {
        if self.reader.owns(cx) {
            self.loaded(cx, frame);
        } else if let Some(session) = self.session.as_mut().filter(|session| session.owns(cx)) {
            session.on_response(cx, correlation, frame);
        }
    }

    fn on_disconnect(&mut self, cx: &mut Context<'_>) {
        if self.reader.owns(cx) {
            self.reader.on_disconnect(cx);
        } else if let Some(session) = self.session.as_mut().filter(|session| session.owns(cx)) {
            session.on_disconnect(cx);
        }
    }

    fn name(&self) -> String {
        format!("teller {} {:?}", self.index, self.config.txn_protocol)
    }
}
