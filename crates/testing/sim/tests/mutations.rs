//! Tests of the single-node checkers: some seed must report each deliberate defect as the expected violation.

use ottla_sim::{Mutation, Options, ViolationKind as Kind, simulate};

/// The number of seeds that are searched for each defect.
const SEEDS: u64 = 120;

/// Searches the even seeds, which have no transactions.
#[track_caller]
fn assert_detected(mutation: Mutation, kind: Kind) {
    search((0..SEEDS).filter(|seed| seed % 2 == 0), mutation, kind);
}

/// Searches the odd seeds, which have transactions.
#[track_caller]
fn assert_detected_in_transactions(mutation: Mutation, kind: Kind) {
    search((0..SEEDS).filter(|seed| seed % 2 == 1), mutation, kind);
}

#[track_caller]
fn search(seeds: impl Iterator<Item = u64>, mutation: Mutation, kind: Kind) {
    let options = Options { mutation, ..Options::default() };
    let mut seen = Vec::new();
    let found = seeds.filter_map(|seed| simulate(seed, &options).err()).map(|found| found.kind);
    let is_detected = found.inspect(|found| seen.push(*found)).any(|found| found == kind);
    assert!(is_detected, "{mutation:?} is not reported as {kind:?}, only as {seen:?}");
}

#[test]
fn a_disk_that_does_not_sync_records() {
    assert_detected(Mutation::IgnoreSyncs("*.log"), Kind::RecordLost);
}

#[test]
fn a_disk_that_does_not_sync_group_records() {
    assert_detected(Mutation::IgnoreSyncs("*__consumer_offsets*.log"), Kind::CommittedOffsetWrong);
}

#[test]
fn a_disk_that_does_not_sync_metadata() {
    assert_detected(Mutation::IgnoreSyncs("*__cluster_metadata*.log"), Kind::MetadataDiverged);
}

#[test]
fn a_disk_that_does_not_sync_directories() {
    assert_detected(Mutation::IgnoreDirSyncs("*"), Kind::MetadataDiverged);
}

#[test]
fn a_producer_that_repeats_a_batch_under_another_sequence() {
    assert_detected(Mutation::NewSequenceOnRetry, Kind::RecordDuplicated);
}

#[test]
fn a_record_that_is_served_with_another_byte() {
    assert_detected(Mutation::ChangeServedRecord, Kind::RecordCorrupt);
}

#[test]
fn a_response_that_is_never_written() {
    assert_detected(Mutation::LoseAnswer, Kind::InvalidResponse);
}

#[test]
fn a_disk_that_does_not_sync_records_of_transactions() {
    assert_detected_in_transactions(Mutation::IgnoreSyncs("*/journal-*.log"), Kind::RecordLost);
}

#[test]
fn a_disk_that_does_not_sync_transaction_state() {
    assert_detected_in_transactions(
        Mutation::IgnoreSyncs("*__transaction_state*.log"),
        Kind::ProducerIdReused,
    );
}

#[test]
fn a_transactional_producer_that_repeats_a_batch_under_another_sequence() {
    assert_detected_in_transactions(Mutation::NewSequenceOnRetry, Kind::RecordDuplicated);
}

#[test]
fn a_reader_that_ignores_what_was_aborted() {
    assert_detected_in_transactions(Mutation::IgnoreAborted, Kind::AbortedRead);
}

#[test]
fn a_last_stable_offset_that_goes_back() {
    assert_detected_in_transactions(Mutation::LastStableGoesBack, Kind::OffsetRegressed);
}

#[test]
fn a_transaction_that_is_committed_in_parts() {
    assert_detected_in_transactions(Mutation::CommitInPart, Kind::AbortedRead);
}

#[test]
fn a_transfer_that_destroys_money() {
    assert_detected_in_transactions(Mutation::HalfTransfer, Kind::BalanceMismatch);
}

#[test]
fn offsets_that_are_committed_outside_of_the_transaction() {
    assert_detected_in_transactions(Mutation::OffsetsOutside, Kind::NotExactlyOnce);
}

#[test]
fn a_transaction_that_is_never_decided() {
    assert_detected_in_transactions(Mutation::NoTimeout, Kind::NoRecovery);
}
