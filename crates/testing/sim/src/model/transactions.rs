//! The expected state of transactions: which of them may, must and must not be visible.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::Sent;
use crate::records::RecordId;
use crate::violation::{Violation, ViolationKind};

/// Identifies a transaction within a run.
pub(crate) type TxnNumber = usize;

/// Identifies an instance of a producer. Each restart of a client creates a new one.
pub(crate) type Instance = u64;

/// The initial balance of each bank account.
pub(crate) const OPENING_BALANCE: i64 = 100;
pub(crate) const ACCOUNTS: i64 = 6;

/// The meaning of a record in its workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Content {
    /// The record has no further meaning.
    Plain,
    /// The new balance of a bank account.
    Balance { account: i64, amount: i64 },
    /// The result of processing the input record at this partition and offset.
    Output { partition: i32, offset: i64 },
}

/// The progress of a transaction's commit, as its producer knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CommitState {
    /// No commit was requested, so the transaction can only abort.
    NotRequested,
    /// A commit was requested, so either outcome is possible.
    Requested,
    /// The commit was acknowledged.
    Committed,
    /// The first and only commit request was rejected, so the transaction must abort.
    Rejected,
}

struct Transaction {
    owner: String,
    commit_state: CommitState,
    records: Vec<RecordId>,
    /// True if a consumer saw the transaction as committed, false if as aborted; `None` until one reads it.
    seen: Option<bool>,
}

/// The instances that have used a transactional id.
#[derive(Default)]
struct Owner {
    /// When each instance last sent InitProducerId.
    requested_at: BTreeMap<Instance, u64>,
}

/// All transactions of a run and their producers.
#[derive(Default)]
pub(crate) struct Transactions {
    all: Vec<Transaction>,
    owners: BTreeMap<String, Owner>,
    /// The instance that received each producer id and epoch.
    epochs: BTreeMap<(i64, i16), Instance>,
    instances: Instance,
    /// The transactions whose producers are alive and have not learned their outcome.
    open: BTreeSet<TxnNumber>,
    /// The last time that a broker still acted as transaction coordinator after another had taken over.
    pub(crate) deposed_coordinator: Option<u64>,
    /// When the wall clock last jumped.
    pub(crate) clock_jumped: Option<u64>,
}

/// The committed contents of all transactional topics at the end of a run.
pub(crate) struct FinalState<'a> {
    pub(crate) sent: &'a [Sent],
    /// The visible records with their offsets, in offset order within each partition.
    pub(crate) visible: &'a [(RecordId, i64)],
    /// The committed offsets of the processors' group, by input partition.
    pub(crate) positions: &'a BTreeMap<i32, i64>,
    /// The partition index and offset of each visible input record.
    pub(crate) inputs: &'a [(i32, i64)],
}

impl Transactions {
    pub(crate) fn new_instance(&mut self) -> Instance {
        self.instances += 1;
        self.instances
    }

    /// Records that an instance sends InitProducerId for the transactional id `owner`.
    pub(crate) fn initializing(&mut self, owner: &str, instance: Instance, now: u64) {
        self.owners.entry(owner.to_owned()).or_default().requested_at.insert(instance, now);
    }

    /// The transactional ids in use.
    pub(crate) fn owners(&self) -> Vec<String> {
        self.owners.keys().cloned().collect()
    }

    /// Whether another instance with the transactional id `owner` has sent InitProducerId since `since`,
    /// which may have fenced `instance`.
    pub(crate) fn may_be_fenced(&self, owner: &str, instance: Instance, since: u64) -> bool {
        self.owners.get(owner).is_some_and(|owner| {
            owner.requested_at.iter().any(|(other, at)| *other != instance && *at >= since)
        })
    }

    /// Whether a coordinator may treat a transaction as over that was open at this `time`.
    pub(crate) fn may_be_aborted(&self, time: Range<u64>, timeout: u64) -> bool {
        // A jump of the wall clock may have made the transaction time out early.
        let has_jumped = self.clock_jumped.is_some_and(|at| at >= time.start);
        // As in Kafka, a replaced coordinator rejects epochs and partitions that only the new one knows.
        let is_stale = self.deposed_coordinator.is_some_and(|at| at >= time.start);
        // Allow 2 ms for rounding: the broker's clock may be a millisecond ahead of the client's.
        has_jumped || is_stale || time.end + 2_000 >= time.start + timeout
    }

    /// Records that an instance received a producer id and epoch. Fails if another instance got that pair.
    pub(crate) fn issued(
        &mut self,
        (id, epoch): (i64, i16),
        instance: Instance,
    ) -> Result<(), Violation> {
        let holder = *self.epochs.entry((id, epoch)).or_insert(instance);
        if holder != instance {
            return Err(ViolationKind::ProducerIdReused
                .with(format!("producer {id} epoch {epoch} was issued to two instances")));
        }
        Ok(())
    }

    pub(crate) fn begin(&mut self, owner: &str) -> TxnNumber {
        self.all.push(Transaction {
            owner: owner.to_owned(),
            commit_state: CommitState::NotRequested,
            records: Vec::new(),
            seen: None,
        });
        let number = self.all.len() - 1;
        self.open.insert(number);
        number
    }

    /// Records that the producer sends nothing more for the transaction.
    pub(crate) fn close(&mut self, number: TxnNumber) {
        self.open.remove(&number);
    }

    /// Whether some producer may still write or end a transaction.
    pub(crate) fn any_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// Stops requiring that the records for which `keep` returns false are visible with their transactions.
    pub(crate) fn retain_records(&mut self, keep: impl Fn(RecordId) -> bool) {
        self.all.iter_mut().for_each(|transaction| transaction.records.retain(|id| keep(*id)));
    }

    pub(crate) fn add(&mut self, number: TxnNumber, record: RecordId) {
        self.all[number].records.push(record);
    }

    pub(crate) fn commit_requested(&mut self, number: TxnNumber) {
        if self.all[number].commit_state == CommitState::NotRequested {
            self.all[number].commit_state = CommitState::Requested;
        }
    }

    /// Records that the commit was acknowledged. Fails if a consumer saw the transaction as aborted.
    pub(crate) fn committed(&mut self, number: TxnNumber) -> Result<(), Violation> {
        self.all[number].commit_state = CommitState::Committed;
        self.check(number)
    }

    /// Records that the only commit request failed permanently. Fails if a consumer saw the transaction as
    /// committed.
    pub(crate) fn commit_rejected(&mut self, number: TxnNumber) -> Result<(), Violation> {
        self.all[number].commit_state = CommitState::Rejected;
        self.check(number)
    }

    /// Records that a `read_committed` consumer saw a record of the transaction as visible or as aborted.
    /// Fails if that contradicts the commit state or another consumer.
    pub(crate) fn seen(&mut self, number: TxnNumber, visible: bool) -> Result<(), Violation> {
        let transaction = &mut self.all[number];
        if transaction.seen.is_some_and(|before| before != visible) {
            let owner = &transaction.owner;
            return Err(ViolationKind::TornTransaction
                .with(format!("transaction {number} of {owner} is only partly visible")));
        }
        transaction.seen = Some(visible);
        self.check(number)
    }

    /// Whether the commit was acknowledged, or a consumer has seen the transaction as committed.
    pub(crate) fn is_committed(&self, number: TxnNumber) -> bool {
        self.all[number].commit_state == CommitState::Committed
            || self.all[number].seen == Some(true)
    }

    fn check(&self, number: TxnNumber) -> Result<(), Violation> {
        let Transaction { owner, commit_state, seen, .. } = &self.all[number];
        match (commit_state, seen) {
            (CommitState::NotRequested, Some(true)) => Err(ViolationKind::AbortedRead.with(format!(
                "a record of transaction {number} of {owner} is visible although no commit was requested"
            ))),
            (CommitState::Rejected, Some(true)) => Err(ViolationKind::AbortedRead.with(format!(
                "a record of transaction {number} of {owner} is visible although its commit was rejected"
            ))),
            (CommitState::Committed, Some(false)) => Err(ViolationKind::CommitLost.with(format!(
                "transaction {number} of {owner} is aborted although its commit was acknowledged"
            ))),
            _ => Ok(()),
        }
    }

    /// Compares the final state with all commit requests and responses. Fails if a transaction is lost or
    /// partly visible, a record is duplicated, the bank's total is wrong, or an input was not processed
    /// exactly once.
    pub(crate) fn verify(&mut self, state: &FinalState<'_>) -> Result<(), Violation> {
        let mut seen = BTreeSet::new();
        for (record, offset) in state.visible {
            if !seen.insert(*record) {
                return Err(ViolationKind::RecordDuplicated
                    .with(format!("record {record} is visible twice, also at offset {offset}")));
            }
        }
        for number in 0..self.all.len() {
            let transaction = &self.all[number];
            let visible_count = transaction.records.iter().filter(|id| seen.contains(id)).count();
            let (owner, all) = (&transaction.owner, transaction.records.len());
            if visible_count != 0 && visible_count != all {
                return Err(ViolationKind::TornTransaction.with(format!(
                    "transaction {number} of {owner} is torn: {visible_count} of {all} records are visible"
                )));
            }
            if all != 0 {
                self.seen(number, visible_count != 0)?;
            }
        }
        balance(state)?;
        processed(state)
    }
}

/// The sum of all account balances.
pub(crate) fn total(balances: &BTreeMap<i64, i64>) -> i64 {
    (0..ACCOUNTS).map(|account| balances.get(&account).copied().unwrap_or(OPENING_BALANCE)).sum()
}

/// Checks that transfers have preserved the total balance.
pub(crate) fn check_total(balances: &BTreeMap<i64, i64>) -> Result<(), Violation> {
    let (total, opening) = (total(balances), ACCOUNTS * OPENING_BALANCE);
    if total == opening {
        return Ok(());
    }
    Err(ViolationKind::BalanceMismatch
        .with(format!("the balances add up to {total} instead of {opening}: {balances:?}")))
}

fn balance(state: &FinalState<'_>) -> Result<(), Violation> {
    let mut balances = BTreeMap::new();
    for (record, _) in state.visible {
        if let Some(Content::Balance { account, amount }) = content(state.sent, *record) {
            balances.insert(account, amount);
        }
    }
    check_total(&balances)
}

/// Checks that each input below the committed offset has exactly one output, and that no other input has any.
fn processed(state: &FinalState<'_>) -> Result<(), Violation> {
    let mut outputs: BTreeMap<(i32, i64), u32> = BTreeMap::new();
    for (record, _) in state.visible {
        if let Some(Content::Output { partition, offset }) = content(state.sent, *record) {
            *outputs.entry((partition, offset)).or_default() += 1;
        }
    }
    for &(partition, offset) in state.inputs {
        let position = state.positions.get(&partition).copied().unwrap_or(0);
        let found = outputs.remove(&(partition, offset)).unwrap_or(0);
        let expected = u32::from(offset < position);
        if found != expected {
            return Err(ViolationKind::NotExactlyOnce.with(format!(
                "input {offset} of partition {partition} has {found} outputs; the committed offset is \
                 {position}"
            )));
        }
    }
    match outputs.first_key_value() {
        None => Ok(()),
        Some(((partition, offset), _)) => Err(ViolationKind::NotExactlyOnce.with(format!(
            "offset {offset} of partition {partition} has an output but is not visible"
        ))),
    }
}

/// The content with which a record was sent.
pub(crate) fn content(sent: &[Sent], record: RecordId) -> Option<Content> {
    sent.get(usize::try_from(record).ok()?).map(|sent| sent.content)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::SECOND;

    #[test]
    fn a_producer_may_be_fenced_only_by_another_recent_instance() {
        let mut transactions = Transactions::default();
        transactions.initializing("id", 1, 5);
        assert!(transactions.may_be_fenced("id", 2, 5));
        assert!(!transactions.may_be_fenced("id", 2, 6));
        assert!(!transactions.may_be_fenced("id", 1, 5));
        assert!(!transactions.may_be_fenced("other", 2, 5));
    }

    #[test]
    fn a_transaction_may_end_early_only_if_a_clock_jumps_or_a_deposed_coordinator_acts_meanwhile() {
        let (time, during, before) = (SECOND..2 * SECOND, Some(SECOND), Some(SECOND - 1));
        for (clock_jumped, deposed_coordinator, timeout, is_excused) in [
            (None, None, SECOND, true),
            (during, None, 2 * SECOND, true),
            (None, during, 2 * SECOND, true),
            (before, before, 2 * SECOND, false),
        ] {
            let all = Transactions { clock_jumped, deposed_coordinator, ..Transactions::default() };
            assert_eq!(all.may_be_aborted(time.clone(), timeout), is_excused);
        }
    }
}
