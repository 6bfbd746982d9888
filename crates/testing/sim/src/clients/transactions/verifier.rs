//! The final check of transactions, after the other clients have stopped. Every transaction must be decided
//! in bounded time, each last stable offset must reach the log end, exactly the committed records must be
//! visible, and every transactional id must be usable again.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::TxnConfig;
use super::committed_reader::{CommittedReader, ReadResult};
use super::processor::{GROUP, OFFSETS, positions_in, positions_of};
use super::session::{Status, TxnProtocol, TxnSession};
use crate::clients::fetch::{READ_COMMITTED, READ_UNCOMMITTED};
use crate::clients::groups::{find_coordinator, is_coordinator_found};
use crate::clients::{Client, Connections, Context, check_retriable};
use crate::model::{FinalState, GROUPS, Model, PartitionId, SOURCE, TRANSACTIONAL};
use crate::records::RecordId;

pub(crate) struct TxnVerifier {
    reader: CommittedReader,
    connections: Connections,
    in_flight: bool,
    /// Whether FindCoordinator has succeeded. It is sent first because the offsets topic may not exist yet.
    found: bool,
    /// The partitions left in the current step. The last is in progress, and `ends` holds its end offsets by
    /// isolation level.
    partition_ids: Vec<PartitionId>,
    ends: BTreeMap<i8, i64>,
    next: i64,
    step: Step,
    visible: Vec<(RecordId, i64)>,
    inputs: Vec<(i32, i64)>,
    positions: BTreeMap<i32, i64>,
    /// The transactional ids that have yet to be initialized again.
    owners: Vec<String>,
    session: Option<TxnSession>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Waiting,
    /// Waits until the last stable offset of every partition equals its high watermark.
    Decided,
    Read,
    Positions,
    Initialize,
    Done,
}

impl TxnVerifier {
    pub(crate) fn new() -> Self {
        Self {
            reader: CommittedReader::default(),
            connections: Connections::default(),
            in_flight: false,
            found: false,
            partition_ids: Vec::new(),
            ends: BTreeMap::new(),
            next: 0,
            step: Step::Waiting,
            visible: Vec::new(),
            inputs: Vec::new(),
            positions: BTreeMap::new(),
            owners: Vec::new(),
            session: None,
        }
    }

    fn all(cx: &Context<'_>) -> Vec<PartitionId> {
        TRANSACTIONAL.iter().flat_map(|name| cx.model.partitions_of(name)).collect()
    }

    fn next(&mut self, cx: &mut Context<'_>) {
        match self.step {
            Step::Waiting if cx.model.stopping && !cx.model.transactions.any_open() => {
                self.partition_ids = Self::all(cx);
                self.step = Step::Decided;
            }
            Step::Waiting => {}
            Step::Decided => self.decided(cx),
            Step::Read => self.read(cx),
            Step::Positions => self.fetch_offsets(cx),
            Step::Initialize => self.initialize(cx),
            Step::Done => {}
        }
        cx.model.awaited = match self.step {
            Step::Done => None,
            step => {
                let partition_id = self.partition_ids.last();
                let partition_id = partition_id.and_then(|(topic, index)| {
                    cx.model.topics.get(topic).map(|topic| format!("{}-{index}", topic.name))
                });
                Some(format!(
                    "{step:?} at {partition_id:?}, ends by isolation level {:?}, transactional id {:?}",
                    self.ends,
                    self.owners.last()
                ))
            }
        };
    }

    fn decided(&mut self, cx: &mut Context<'_>) {
        let Some(&partition_id) = self.partition_ids.last() else {
            self.partition_ids = Self::all(cx);
            self.step = Step::Read;
            return;
        };
        let ends = (self.ends.get(&READ_COMMITTED), self.ends.get(&READ_UNCOMMITTED));
        match ends {
            _ if self.reader.is_busy() => {}
            (None, _) => self.reader.list(cx, partition_id, READ_COMMITTED),
            (_, None) => self.reader.list(cx, partition_id, READ_UNCOMMITTED),
            (stable, end) => {
                if stable == end {
                    self.partition_ids.pop();
                }
                self.ends.clear();
            }
        }
    }

    /// Reads every partition up to its last stable offset.
    fn read(&mut self, cx: &mut Context<'_>) {
        let Some(&partition_id) = self.partition_ids.last() else {
            self.step = Step::Positions;
            return;
        };
        self.next = self.next.max(cx.model.ledger.of(partition_id).start_max());
        match self.ends.get(&READ_COMMITTED) {
            _ if self.reader.is_busy() => {}
            None => self.reader.list(cx, partition_id, READ_COMMITTED),
            Some(end) if self.next >= *end => {
                self.partition_ids.pop();
                self.ends.clear();
                self.next = 0;
            }
            Some(_) => self.reader.fetch(cx, partition_id, self.next),
        }
    }

    fn found(&mut self, cx: &mut Context<'_>, frame: Bytes) {
        match self.reader.on_response(cx, frame) {
            ReadResult::End(_, isolation, offset) => drop(self.ends.insert(isolation, offset)),
            ReadResult::Items(partition_id, items, next) => {
                let source = cx.model.topics.get(&partition_id.0).is_some_and(|t| t.name == SOURCE);
                for item in items {
                    let Some(record) = item.record() else { continue };
                    self.visible.push((record, item.offset));
                    if source {
                        self.inputs.push((partition_id.1, item.offset));
                    }
                }
                if next > self.next {
                    cx.model.archive.progress_at = cx.now;
                }
                self.next = next;
            }
            ReadResult::Nothing => {}
        }
    }

    fn fetch_offsets(&mut self, cx: &mut Context<'_>) {
        if self.in_flight {
            return;
        }
        self.in_flight = true;
        self.connections.to(cx.model.leaders.coordinator(GROUPS));
        if self.found {
            let partitions =
                cx.model.partitions_of(SOURCE).iter().map(|(_, index)| *index).collect();
            self.connections.send(cx, OFFSETS, &positions_of(partitions));
        } else {
            find_coordinator(cx, &mut self.connections, GROUP);
        }
    }

    fn positions_read(&mut self, cx: &mut Context<'_>, frame: Bytes) {
        match positions_in(cx, frame) {
            Ok(Some(found)) => {
                self.positions = found;
                self.verify(cx);
                self.owners = cx.model.transactions.owners();
                self.step = Step::Initialize;
            }
            Ok(None) => {}
            Err(code) => check_retriable(cx, "OffsetFetch", code),
        }
    }

    fn verify(&self, cx: &mut Context<'_>) {
        let Model { transactions, ledger, sent, .. } = &mut *cx.model;
        transactions.retain_records(|id| {
            !ledger.partitions[&sent[id as usize].partition_id].may_be_trimmed(id)
        });
        let state = FinalState {
            sent: &cx.model.sent,
            visible: &self.visible,
            positions: &self.positions,
            inputs: &self.inputs,
        };
        if let Err(violation) = cx.model.transactions.verify(&state) {
            cx.model.violate(violation);
        }
    }

    /// Checks that InitProducerId succeeds for every transactional id.
    fn initialize(&mut self, cx: &mut Context<'_>) {
        let Some(owner) = self.owners.last() else {
            self.step = Step::Done;
            return;
        };
        if self.session.is_none() {
            let (id, txn_protocol) = (owner.clone(), TxnProtocol::Explicit);
            self.session =
                Some(TxnSession::new(cx, &TxnConfig { id, txn_protocol, timeout_ms: 1000 }));
        }
        let Some(session) = &mut self.session else { return };
        session.send_pending(cx);
        if session.status() == Status::Ready {
            session.abandon(cx);
            self.session = None;
            self.owners.pop();
        }
    }
}

impl Client for TxnVerifier {
    fn on_timer(&mut self, cx: &mut Context<'_>) {
        self.next(cx);
        if self.step != Step::Done {
            cx.set_timer(500, if cx.model.stopping { 20_000 } else { 500_000 });
        }
    }

    fn on_response(&mut self, cx: &mut Context<'_>, correlation: i32, frame: Bytes) {
        if self.reader.owns(cx) {
            self.found(cx, frame);
        } else if let Some(session) = self.session.as_mut().filter(|session| session.owns(cx)) {
            session.on_response(cx, correlation, frame);
        } else if self.connections.is(cx.connection) {
            self.in_flight = false;
            if self.found {
                self.positions_read(cx, frame);
            } else {
                self.found = is_coordinator_found(cx, frame);
            }
        }
    }

    fn on_disconnect(&mut self, cx: &mut Context<'_>) {
        if self.reader.owns(cx) {
            self.reader.on_disconnect(cx);
        } else if let Some(session) = self.session.as_mut().filter(|session| session.owns(cx)) {
            session.on_disconnect(cx);
        } else if self.connections.is(cx.connection) {
            self.connections.lost(cx);
            self.in_flight = false;
        }
    }

    fn name(&self) -> String {
        "examiner".to_owned()
    }
}
