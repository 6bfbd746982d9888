//! The state transitions of a transactional id, like Kafka's `TransactionMetadata`.
//!
//! Transitions are pure: each returns the new state, which takes effect when its record is
//! replayed.

use std::collections::{BTreeMap, BTreeSet};

use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{ProducerEpoch, ProducerId, Timestamp};

use super::command::TopicPartition;
use super::state::TransactionState;

/// The highest producer epoch that a client receives. `i16::MAX` is reserved for fencing.
const LAST_EPOCH: ProducerEpoch = ProducerEpoch(i16::MAX - 1);
/// The client transaction version of a producer that uses KIP-890's epoch bumps.
pub(crate) const KIP_890: i16 = 2;
/// The timeout that marks a two-phase commit transaction, which never times out (KIP-939).
pub(crate) const NO_TIMEOUT_MS: i32 = i32::MAX;
/// The value of a `commit` parameter that aborts the transaction.
const ABORT: bool = false;

/// The partitions of a transaction.
pub(crate) type Partitions = BTreeMap<ByteString, BTreeSet<i32>>;

/// The state of a transactional id. All fields except `last_epoch` are stored in its record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Transaction {
    pub(crate) producer_id: ProducerId,
    /// The producer id before the last state transition. After an exhausted epoch has forced a new
    /// producer id, this field identifies retries that still use the old id.
    pub(crate) previous_producer_id: ProducerId,
    /// The producer id that takes effect when the transaction completes. It is set only in
    /// PrepareCommit or PrepareAbort, and only if the producer epoch is exhausted.
    pub(crate) next_producer_id: ProducerId,
    pub(crate) epoch: ProducerEpoch,
    /// The producer epoch before the latest bump, which a retried InitProducerId may still send
    /// (KIP-360). It is `NONE` if no such retry is allowed. This field is not persisted.
    pub(crate) last_epoch: ProducerEpoch,
    pub(crate) timeout_ms: i32,
    pub(crate) state: TransactionState,
    /// The transaction's partitions. `None` means no partitions, like an empty map, but is written
    /// to the log as a null array.
    pub(crate) partitions: Option<Partitions>,
    pub(crate) updated: Timestamp,
    pub(crate) started: Timestamp,
    /// The client transaction version: 2 if the producer uses KIP-890's epoch bumps, otherwise 0.
    pub(crate) client_version: i16,
}

/// The reason that a state transition cannot be made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rejection {
    Error(ErrorCode),
    /// The transition needs a new producer id, and the command supplied none.
    NeedProducerId,
}

impl From<ErrorCode> for Rejection {
    fn from(error: ErrorCode) -> Self {
        Self::Error(error)
    }
}

/// The outcome of InitProducerId for an existing transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum InitOutcome {
    /// The producer has its new epoch and may start transactions.
    Ready(Transaction),
    /// An ongoing transaction must be aborted first; the client retries the request.
    Aborting(Transaction),
}

/// The outcome of a valid EndTxn request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum EndOutcome {
    /// The transaction moves to PrepareCommit or PrepareAbort.
    Prepared(Transaction),
    /// The request is a retry for a transaction that has completed, so nothing changes.
    AlreadyComplete,
}

/// The parameters of an EndTxn transition.
#[derive(Debug, Clone, Copy)]
pub(crate) struct End {
    pub(crate) producer_id: ProducerId,
    pub(crate) epoch: ProducerEpoch,
    pub(crate) commit: bool,
    pub(crate) spare: Option<ProducerId>,
    pub(crate) now: Timestamp,
}

/// The parameters of an InitProducerId transition.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Init {
    /// The producer's current id and epoch, if the request includes them (KIP-360).
    pub(crate) expected: Option<(ProducerId, ProducerEpoch)>,
    /// Whether the producer needs a new id although its epoch is not exhausted.
    pub(crate) retires_id: bool,
    pub(crate) timeout_ms: i32,
    pub(crate) spare: Option<ProducerId>,
    /// Whether the abort of an ongoing transaction follows KIP-890 (`transaction.version` 2).
    pub(crate) bumps_epoch: bool,
    pub(crate) now: Timestamp,
}

/// The parameters of an AddPartitionsToTxn transition.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Add<'a> {
    pub(crate) producer_id: ProducerId,
    pub(crate) epoch: ProducerEpoch,
    pub(crate) partitions: &'a [TopicPartition],
    pub(crate) client_version: i16,
    pub(crate) now: Timestamp,
}

/// The result of a transaction that has been committed or aborted.
#[derive(Debug, Clone, Copy)]
struct Decision {
    is_commit: bool,
    /// Whether all markers are written.
    is_complete: bool,
}

impl Transaction {
    /// Returns the state of a new transactional id: Empty, at epoch 0.
    pub(crate) fn new(producer_id: ProducerId, timeout_ms: i32, now: Timestamp) -> Self {
        Self {
            producer_id,
            previous_producer_id: producer_id,
            next_producer_id: ProducerId::NONE,
            epoch: ProducerEpoch(0),
            last_epoch: ProducerEpoch::NONE,
            timeout_ms,
            state: TransactionState::Empty,
            partitions: None,
            updated: now,
            started: Timestamp::NONE,
            client_version: 0,
        }
    }

    /// Returns when the transaction times out; `None` unless it is ongoing and has a timeout.
    pub(crate) fn expires_at(&self) -> Option<Timestamp> {
        (self.state == TransactionState::Ongoing && self.timeout_ms != NO_TIMEOUT_MS)
            .then(|| Timestamp(self.started.0.saturating_add(self.timeout_ms.into())))
    }

    pub(crate) fn contains(&self, wanted: &TopicPartition) -> bool {
        let indexes = self.partitions.as_ref().and_then(|all| all.get(&wanted.topic));
        indexes.is_some_and(|indexes| indexes.contains(&wanted.partition))
    }

    /// Applies InitProducerId to an existing transactional id.
    pub(crate) fn init(&self, init: &Init) -> Result<InitOutcome, Rejection> {
        let is_other =
            init.expected.is_some_and(|(id, epoch)| !self.is_valid_producer_id(id, epoch));
        // Do not fence while the markers are being written: the producer may already use its next producer id.
        if is_other && self.state.prepared().is_none() {
            return Err(ErrorCode::ProducerFenced.into());
        }
        match self.state {
            TransactionState::Ongoing => {
                let aborting = if init.bumps_epoch {
                    self.prepare_bumped(ABORT, init.spare, init.now)?
                } else {
                    self.prepare_fenced(init.now)
                };
                Ok(InitOutcome::Aborting(aborting))
            }
            TransactionState::Empty
            | TransactionState::CompleteCommit
            | TransactionState::CompleteAbort => self.ready(init).map(InitOutcome::Ready),
            TransactionState::PrepareCommit
            | TransactionState::PrepareAbort
            | TransactionState::Dead
            | TransactionState::PrepareEpochFence => Err(ErrorCode::ConcurrentTransactions.into()),
        }
    }

    /// Whether an InitProducerId request may carry this producer id. The current id is always
    /// valid. The previous id is valid together with an exhausted epoch, because the producer may
    /// have missed the response with its new id.
    fn is_valid_producer_id(&self, id: ProducerId, epoch: ProducerEpoch) -> bool {
        id == self.producer_id || (id == self.previous_producer_id && epoch >= LAST_EPOCH)
    }

    fn ready(&self, init: &Init) -> Result<Self, Rejection> {
        let expected = init.expected.map(|(_, epoch)| epoch);
        let (producer_id, epoch, last_epoch) = match expected {
            // Accept an older epoch only if it equals `last_epoch`, which indicates a retry after a
            // lost response. A fenced producer cannot pass this check, because a new producer's
            // InitProducerId clears `last_epoch`.
            Some(expected) if expected != self.epoch => {
                if expected != self.last_epoch || expected == ProducerEpoch::NONE {
                    return Err(ErrorCode::ProducerFenced.into());
                }
                if self.epoch > LAST_EPOCH {
                    // The abort of a timed-out transaction bumped the epoch to `i16::MAX`. Clients
                    // cannot use that epoch, so switch to a new producer id.
                    (
                        init.spare.ok_or(Rejection::NeedProducerId)?,
                        ProducerEpoch(0),
                        self.last_epoch,
                    )
                } else {
                    (self.producer_id, self.epoch, self.last_epoch)
                }
            }
            _ => {
                let last = if expected.is_some() { self.epoch } else { ProducerEpoch::NONE };
                if self.epoch >= LAST_EPOCH || init.retires_id {
                    let spare = init.spare.ok_or(Rejection::NeedProducerId)?;
                    (spare, ProducerEpoch(0), last)
                } else {
                    (self.producer_id, next(self.epoch), last)
                }
            }
        };
        Ok(Self {
            producer_id,
            previous_producer_id: self.producer_id,
            next_producer_id: ProducerId::NONE,
            epoch,
            last_epoch,
            timeout_ms: init.timeout_ms,
            state: TransactionState::Empty,
            partitions: None,
            updated: init.now,
            started: Timestamp::NONE,
            client_version: self.client_version,
        })
    }

    /// Adds partitions to the transaction. Returns `None` if it already contains all of them.
    pub(crate) fn add(&self, add: &Add<'_>) -> Result<Option<Self>, ErrorCode> {
        if self.state.prepared().is_some() {
            return Err(ErrorCode::ConcurrentTransactions);
        }
        self.check(add.producer_id, add.epoch)?;
        let ongoing = self.state == TransactionState::Ongoing;
        if ongoing && add.partitions.iter().all(|partition| self.contains(partition)) {
            return Ok(None);
        }
        let mut partitions = self.ongoing_partitions();
        for TopicPartition { topic, partition } in add.partitions {
            insert(&mut partitions, topic, *partition);
        }
        Ok(Some(Self {
            previous_producer_id: self.producer_id,
            state: TransactionState::Ongoing,
            partitions: Some(partitions),
            updated: add.now,
            started: if ongoing { self.started } else { add.now },
            client_version: add.client_version,
            ..self.clone()
        }))
    }

    /// Validates the producer id, epoch and state for adding or verifying partitions.
    pub(crate) fn check(&self, id: ProducerId, epoch: ProducerEpoch) -> Result<(), ErrorCode> {
        if id == self.next_producer_id && id != ProducerId::NONE {
            Err(ErrorCode::ConcurrentTransactions)
        } else if self.producer_id != id {
            Err(ErrorCode::InvalidProducerIdMapping)
        } else if self.epoch != epoch || epoch > LAST_EPOCH {
            Err(ErrorCode::ProducerFenced)
        } else if self.state.prepared().is_some() {
            Err(ErrorCode::ConcurrentTransactions)
        } else {
            Ok(())
        }
    }

    /// Applies EndTxn without bumping the producer epoch, as before KIP-890.
    pub(crate) fn end(&self, end: &End) -> Result<EndOutcome, Rejection> {
        if self.producer_id != end.producer_id {
            return Err(ErrorCode::InvalidProducerIdMapping.into());
        }
        if self.epoch != end.epoch {
            return Err(ErrorCode::ProducerFenced.into());
        }
        if self.state == TransactionState::Ongoing {
            return Ok(EndOutcome::Prepared(self.prepare(end.commit, end.now)));
        }
        let Some(decision) = self.decision() else {
            return Err(ErrorCode::InvalidTxnState.into());
        };
        if decision.is_complete && decision.is_commit != end.commit {
            return Err(ErrorCode::InvalidTxnState.into());
        }
        retry_outcome(decision.is_complete)
    }

    /// Applies an EndTxn request that bumps the producer epoch (KIP-890).
    ///
    /// A request with the current epoch ends the current transaction. An abort is valid even if no
    /// transaction is ongoing. A request with the previous epoch is a retry if the last transaction
    /// used KIP-890. Otherwise the previous epoch belongs to a fenced producer.
    pub(crate) fn end_bumped(&self, end: &End) -> Result<EndOutcome, Rejection> {
        // Check the state before the id and epoch, because the producer may already use its next
        // producer id and epoch while the markers are being written.
        if self.state.prepared().is_some() {
            return Err(ErrorCode::ConcurrentTransactions.into());
        }
        let bumped = self.client_version >= KIP_890;
        let rotated = bumped
            && end.producer_id == self.previous_producer_id
            && end.producer_id != self.producer_id
            && end.epoch == LAST_EPOCH
            && self.epoch == ProducerEpoch(0);
        if end.producer_id != self.producer_id && !rotated {
            return Err(ErrorCode::InvalidProducerIdMapping.into());
        }
        let is_retry =
            rotated || (bumped && end.epoch <= LAST_EPOCH && next(end.epoch) == self.epoch);
        if is_retry && let Some(decision) = self.decision() {
            if decision.is_commit != end.commit {
                return Err(ErrorCode::InvalidTxnState.into());
            }
            if self.epoch > LAST_EPOCH {
                // The abort of a timed-out transaction bumped the epoch to `i16::MAX`. Clients
                // cannot use that epoch, so switch to a new producer id.
                let next = self.prepare_bumped(decision.is_commit, end.spare, end.now)?;
                return Ok(EndOutcome::Prepared(Self { last_epoch: end.epoch, ..next }));
            }
            return retry_outcome(decision.is_complete);
        }
        if end.epoch != self.epoch || end.epoch > LAST_EPOCH {
            return Err(ErrorCode::ProducerFenced.into());
        }
        if self.state == TransactionState::Ongoing || !end.commit {
            return self.prepare_bumped(end.commit, end.spare, end.now).map(EndOutcome::Prepared);
        }
        Err(ErrorCode::InvalidTxnState.into())
    }

    /// Aborts a timed-out transaction. If the producer epoch is exhausted, it is bumped to
    /// `i16::MAX`, which fences the producer. The producer then gets a new producer id from its
    /// next InitProducerId, or from an EndTxn that aborts.
    pub(crate) fn abort(&self, bumps_epoch: bool, now: Timestamp) -> Self {
        if !bumps_epoch {
            return self.prepare_fenced(now);
        }
        self.prepare_bumped(ABORT, None, now).unwrap_or_else(|_| Self {
            last_epoch: self.epoch,
            client_version: KIP_890,
            ..self.prepare_fenced(now)
        })
    }

    /// Returns the Complete state that follows a Prepare state once all markers are written.
    pub(crate) fn complete(&self, now: Timestamp) -> Self {
        let commit = self.state.prepared() == Some(true);
        let rotated = self.next_producer_id != ProducerId::NONE;
        Self {
            producer_id: if rotated { self.next_producer_id } else { self.producer_id },
            previous_producer_id: self.producer_id,
            next_producer_id: ProducerId::NONE,
            epoch: if rotated { ProducerEpoch(0) } else { self.epoch },
            state: if commit {
                TransactionState::CompleteCommit
            } else {
                TransactionState::CompleteAbort
            },
            partitions: Some(Partitions::new()),
            updated: now,
            ..self.clone()
        }
    }

    /// Returns the result of the latest transaction; `None` if it is undecided.
    fn decision(&self) -> Option<Decision> {
        match self.state {
            TransactionState::PrepareCommit => {
                Some(Decision { is_commit: true, is_complete: false })
            }
            TransactionState::PrepareAbort => {
                Some(Decision { is_commit: false, is_complete: false })
            }
            TransactionState::CompleteCommit => {
                Some(Decision { is_commit: true, is_complete: true })
            }
            TransactionState::CompleteAbort => {
                Some(Decision { is_commit: false, is_complete: true })
            }
            _ => None,
        }
    }

    /// Returns the partitions of the ongoing transaction; none if no transaction is ongoing.
    fn ongoing_partitions(&self) -> Partitions {
        if self.state == TransactionState::Ongoing {
            self.partitions.clone().unwrap_or_default()
        } else {
            Partitions::new()
        }
    }

    fn prepare(&self, commit: bool, now: Timestamp) -> Self {
        let state =
            if commit { TransactionState::PrepareCommit } else { TransactionState::PrepareAbort };
        Self {
            previous_producer_id: self.producer_id,
            next_producer_id: ProducerId::NONE,
            state,
            updated: now,
            client_version: 0,
            ..self.clone()
        }
    }

    /// Moves to PrepareAbort and bumps the epoch, which fences the producer.
    fn prepare_fenced(&self, now: Timestamp) -> Self {
        Self {
            epoch: next(self.epoch),
            last_epoch: ProducerEpoch::NONE,
            ..self.prepare(ABORT, now)
        }
    }

    /// Moves to PrepareCommit or PrepareAbort with KIP-890's epoch bump. An exhausted epoch needs the `spare` id.
    fn prepare_bumped(
        &self,
        commit: bool,
        spare: Option<ProducerId>,
        now: Timestamp,
    ) -> Result<Self, Rejection> {
        let next_producer_id = if self.epoch < LAST_EPOCH {
            ProducerId::NONE
        } else {
            spare.ok_or(Rejection::NeedProducerId)?
        };
        let empty = self.state != TransactionState::Ongoing;
        Ok(Self {
            next_producer_id,
            epoch: next(self.epoch),
            last_epoch: self.epoch,
            partitions: Some(self.ongoing_partitions()),
            started: if empty { now } else { self.started },
            client_version: KIP_890,
            ..self.prepare(commit, now)
        })
    }
}

/// Returns the result of a retried EndTxn. The retry succeeds if the transaction is complete, and
/// gets CONCURRENT_TRANSACTIONS otherwise.
fn retry_outcome(complete: bool) -> Result<EndOutcome, Rejection> {
    if complete {
        Ok(EndOutcome::AlreadyComplete)
    } else {
        Err(ErrorCode::ConcurrentTransactions.into())
    }
}

const fn next(epoch: ProducerEpoch) -> ProducerEpoch {
    ProducerEpoch(epoch.0.saturating_add(1))
}

/// Adds a partition to `all`. If the topic is new to `all`, its name is copied, so that `all` does
/// not keep the request buffer alive.
pub(crate) fn insert(all: &mut Partitions, topic: &ByteString, partition: i32) {
    if let Some(indexes) = all.get_mut(topic) {
        indexes.insert(partition);
    } else {
        all.insert(crate::machine::detach(topic), BTreeSet::from([partition]));
    }
}

/// Flattens the map of topics into individual topic partitions.
pub(crate) fn flatten(all: &Partitions) -> impl Iterator<Item = TopicPartition> + '_ {
    all.iter().flat_map(|(topic, indexes)| {
        indexes
            .iter()
            .map(|partition| TopicPartition { topic: topic.clone(), partition: *partition })
    })
}
