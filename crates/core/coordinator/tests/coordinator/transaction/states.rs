//! Every transaction state against every request, while the record of that state is still being replicated.

use ottla_coordinator::{
    AddPartitions, MarkerOutcome, MarkerResults, TopicPartition, TransactionCoordinatorAction,
    TransactionCoordinatorConfig, TransactionCoordinatorShard, TransactionOperation,
    TransactionResponse,
};
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{ProducerEpoch, ProducerId};
use ottla_protocol::log_record::{decode_value, encode_value};
use ottla_protocol::messages::{EndTxnRequest, InitProducerIdRequest, TransactionLogValue};

use crate::node::{Entry, Node};
use Step::{Abort, Add, AddOffsets, Commit, Init, Markers, Timeout, Verify};

const OK: ErrorCode = ErrorCode::None;
const RETRY: ErrorCode = ErrorCode::ConcurrentTransactions;
const STATE: ErrorCode = ErrorCode::InvalidTxnState;
const FENCED: ErrorCode = ErrorCode::ProducerFenced;
const ABORT: ErrorCode = ErrorCode::TransactionAbortable;
const LAST_EPOCH: i16 = i16::MAX - 1;

/// The requests whose expected errors form the columns of each test's table.
const REQUESTS: [Step; 6] = [Init, Add, AddOffsets, Verify, Commit, Abort];

#[derive(Debug, Clone, Copy)]
enum Step {
    Init,
    Add,
    AddOffsets,
    Verify,
    Commit,
    Abort,
    /// All markers are written.
    Markers,
    Timeout,
}

#[derive(Debug, Clone, Copy)]
struct Client {
    id: i64,
    epoch: i16,
    end_txn_version: i16,
    /// Whether the client misses the responses that carry its next epoch.
    loses_responses: bool,
}

const CLIENT: Client = Client { id: 1, epoch: 7, end_txn_version: 5, loses_responses: false };

struct Run {
    node: Node<TransactionCoordinatorShard>,
    client: Client,
}

impl Run {
    fn new(client: Client) -> Self {
        let mut run = Self { node: Node::new(TransactionCoordinatorConfig::default()), client };
        run.send(Init);
        let Entry::Record(_, record) = &mut run.node.log[0] else { panic!("no record") };
        let (mut value, version): (TransactionLogValue, _) =
            decode_value(record.value.clone().unwrap()).unwrap();
        (value.producer_id, value.producer_epoch) = (client.id, client.epoch);
        record.value = Some(encode_value(&value, version).unwrap());
        run.node.reload(false);
        run.node.lags = true;
        run
    }

    fn send(&mut self, step: Step) {
        let Client { id, epoch, end_txn_version, .. } = self.client;
        let spare = Some(ProducerId(id + 100));
        let add = AddPartitions {
            transactional_id: "a".into(),
            producer_id: ProducerId(id),
            producer_epoch: ProducerEpoch(epoch),
            partitions: vec![TopicPartition { topic: "t".into(), partition: 0 }],
        };
        let command = match step {
            Init => {
                let request = InitProducerIdRequest {
                    transactional_id: Some("a".into()),
                    transaction_timeout_ms: 1000,
                    producer_id: id,
                    producer_epoch: epoch,
                    ..Default::default()
                };
                TransactionOperation::InitProducerId { request, spare }
            }
            Add => TransactionOperation::AddPartitions { add, batched: end_txn_version >= 5 },
            AddOffsets => TransactionOperation::AddPartitions { add, batched: false },
            Verify => TransactionOperation::VerifyPartitions(add),
            Commit | Abort => {
                let request = EndTxnRequest {
                    transactional_id: "a".into(),
                    producer_id: id,
                    producer_epoch: epoch,
                    committed: matches!(step, Commit),
                    ..Default::default()
                };
                TransactionOperation::EndTxn { request, spare }
            }
            Markers => {
                let TransactionCoordinatorAction::WriteMarkers(markers) =
                    self.node.actions.remove(0);
                let results = markers.partitions.into_iter().map(|p| (p, MarkerOutcome::Written));
                TransactionOperation::MarkerResults(MarkerResults {
                    id: markers.id,
                    transactional_id: markers.transactional_id,
                    results: results.collect(),
                })
            }
            Timeout => return drop(self.node.advance(20_000)),
        };
        self.node.handle(command, end_txn_version);
    }

    /// Commits the log and returns the error code of the last response.
    fn replicate(&mut self) -> ErrorCode {
        let (code, id, epoch) = match self.node.commit().pop().map(|(_, response)| response) {
            Some(TransactionResponse::InitProducerId(r)) => {
                (r.error_code, r.producer_id, r.producer_epoch)
            }
            Some(TransactionResponse::EndTxn(r)) => (r.error_code, r.producer_id, r.producer_epoch),
            Some(TransactionResponse::AddPartitions(error)) => return error,
            Some(TransactionResponse::VerifyPartitions(results)) => return results[0].1,
            _ => return OK,
        };
        if code == 0 && !self.client.loses_responses {
            (self.client.id, self.client.epoch) = (id, epoch);
        }
        ErrorCode::from_code(code).unwrap()
    }
}

fn check(client: Client, table: &[(&[Step], [ErrorCode; 6])]) {
    for (history, expected) in table {
        let actual = REQUESTS.map(|request| {
            let mut run = Run::new(client);
            for step in *history {
                run.replicate();
                run.send(*step);
                // Replicate now: the client needs the epoch in the response for its next request.
                if matches!(step, Init | Commit | Abort) && !client.loses_responses {
                    run.replicate();
                }
            }
            run.send(request);
            run.replicate()
        });
        assert_eq!(actual, *expected, "{REQUESTS:?} after {history:?} by {client:?}");
    }
}

const CURRENT_EPOCH: &[(&[Step], [ErrorCode; 6])] = &[
    (&[], [OK, OK, OK, ABORT, STATE, OK]),
    (&[Add], [RETRY, OK, OK, OK, OK, OK]),
    (&[Add, Commit], [RETRY; 6]),
    (&[Add, Abort], [RETRY; 6]),
    (&[Add, Commit, Markers], [OK, OK, OK, ABORT, STATE, OK]),
    (&[Add, Abort, Markers], [OK, OK, OK, ABORT, STATE, OK]),
    (&[Abort], [OK, OK, OK, ABORT, STATE, OK]),
];

#[test]
fn a_producer_at_the_current_epoch_is_never_fenced() {
    check(CLIENT, CURRENT_EPOCH);
}

#[test]
fn epoch_exhaustion_changes_no_response() {
    check(Client { epoch: LAST_EPOCH, ..CLIENT }, CURRENT_EPOCH);
}

#[test]
fn a_producer_recovers_from_a_timeout_at_any_epoch() {
    let ready = [OK, OK, OK, ABORT, STATE, OK];
    for epoch in [7, LAST_EPOCH] {
        check(
            Client { epoch, ..CLIENT },
            &[(&[Add, Timeout, Markers, Abort], ready), (&[Add, Timeout, Markers, Init], ready)],
        );
    }
}

#[test]
fn the_previous_epoch_may_only_retry() {
    let pending = [RETRY, RETRY, RETRY, FENCED, RETRY, RETRY];
    check(
        Client { loses_responses: true, ..CLIENT },
        &[
            (&[Init], [OK, FENCED, FENCED, FENCED, FENCED, FENCED]),
            (&[Add, Commit], pending),
            (&[Add, Abort], pending),
            (&[Add, Timeout], pending),
            (&[Add, Init], pending),
            (&[Add, Commit, Markers], [OK, FENCED, FENCED, FENCED, OK, STATE]),
            (&[Add, Abort, Markers], [OK, FENCED, FENCED, FENCED, STATE, OK]),
            (&[Add, Timeout, Markers], [OK, FENCED, FENCED, FENCED, STATE, OK]),
        ],
    );
}

#[test]
fn end_txn_before_version_5_keeps_the_epoch() {
    check(
        Client { end_txn_version: 4, ..CLIENT },
        &[
            (&[], [OK, OK, OK, ABORT, STATE, STATE]),
            (&[Add], [RETRY, OK, OK, OK, OK, OK]),
            (&[Add, Commit], [RETRY; 6]),
            (&[Add, Abort], [RETRY; 6]),
            (&[Add, Commit, Markers], [OK, OK, OK, ABORT, OK, STATE]),
            (&[Add, Abort, Markers], [OK, OK, OK, ABORT, STATE, OK]),
            (&[Add, Timeout], [RETRY, RETRY, RETRY, FENCED, FENCED, FENCED]),
            (&[Add, Timeout, Markers], [OK, FENCED, FENCED, FENCED, FENCED, FENCED]),
        ],
    );
}

#[test]
fn a_timeout_is_reported_once_its_abort_is_in_the_log() {
    let mut run = Run::new(CLIENT);
    run.send(Add);
    run.node.failures.push(ErrorCode::NotEnoughReplicas);
    for expected in [None, Some(1000)] {
        run.node.advance(10_000);
        assert_eq!(run.node.shard.timed_out().map(|txn| txn.timeout_ms), expected);
    }
}

#[test]
fn a_producer_recovers_from_a_timeout_after_a_downgrade() {
    use ottla_coordinator::Machine as _;
    let mut run = Run::new(CLIENT);
    run.send(Add);
    run.node
        .shard
        .set_config(TransactionCoordinatorConfig { transaction_version: 1, ..Default::default() });
    for step in [Timeout, Markers, Abort] {
        run.replicate();
        run.send(step);
    }
    assert_eq!(run.replicate(), OK);
}
