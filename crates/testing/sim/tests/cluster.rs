//! Tests of the cluster simulation. `make sim` runs more seeds.

use std::collections::BTreeSet;
use std::ops::Range;

use ottla_sim::cluster::{
    FIRST_BUSY_SEED, FIRST_DAMAGE_SEED, FaultKind, Mutation, Operation, Options, Outcome,
    has_rejected_node, run, simulate, tests_fast_failover, tests_frozen_leader,
};
use ottla_sim::{Counts, Coverage, Mutation as Defect, TieredCounts, ViolationKind as Kind};

/// The most seeds that are tried with a defect.
const TRIES: u64 = 1000;

/// Asserts that some seed reports the defect as this kind of violation and passes without the defect.
#[track_caller]
fn assert_detected(mutation: Mutation, kind: Kind) {
    assert_detected_from(0, mutation, kind);
}

/// Like [`assert_detected`], for a defect that few seeds expose. `first` only shortens the search.
#[track_caller]
fn assert_detected_from(first: u64, mutation: Mutation, kind: Kind) {
    let options = Options { mutation, ..Options::default() };
    let is_detected = (first..first + TRIES).any(|seed| {
        simulate(seed, &options).result.is_err_and(|found| found.kind == kind)
            && run(seed, &Options::default()).is_ok()
    });
    assert!(is_detected, "{mutation:?} is not reported as {kind:?}");
}

/// Whether pipelined batches and fetch sessions have moved to new leaders.
fn have_clients_failed_over(runs: &[Coverage]) -> bool {
    runs.iter().any(|run| run.pipelined_failovers > 0)
        && runs.iter().any(|run| run.session_failovers > 0)
}

/// Runs seeds that must pass. Returns their totals and the kinds of fault that they injected.
fn run_seeds(seeds: Range<u64>, options: &Options) -> (Outcome, BTreeSet<FaultKind>) {
    let (mut all, mut faults) = (Outcome::default(), BTreeSet::new());
    let mut runs = Vec::new();
    for seed in seeds {
        let report = simulate(seed, options);
        runs.push(report.coverage);
        assert_eq!(report.result.as_ref().err().map(ToString::to_string), None);
        let outcome = report.result.unwrap_or_default();
        all.acknowledged += outcome.acknowledged;
        all.crashes += outcome.crashes;
        all.elections += outcome.elections;
        all.terms += outcome.terms;
        all.last_known += outcome.last_known;
        all.counts += outcome.counts;
        faults.extend(report.faults.into_keys());
    }
    assert!(have_clients_failed_over(&runs), "{runs:?}");
    assert!(options.is_3_9 || runs.iter().any(|run| run.recoveries > 0), "{runs:?}");
    assert!(runs.iter().any(|run| run.compacted_fetches > 0), "{runs:?}");
    assert!(options.is_3_9 || runs.iter().any(|run| run.expired_markers > 0), "{runs:?}");
    assert!(options.is_3_9 || runs.iter().any(|run| run.expired_tombstones > 0), "{runs:?}");
    let has_retried = |run: &Coverage| run.delayed_retries > 0 && run.share_resets > 0;
    assert!(options.is_3_9 || runs.iter().any(has_retried), "{runs:?}");
    assert!(options.is_3_9 || runs.iter().any(|run| run.shared_markers > 0), "{runs:?}");
    assert!(options.is_3_9 || runs.iter().any(|run| run.passed_windows > 0), "{runs:?}");
    assert!(options.is_3_9 || runs.iter().any(|run| run.idle_applications > 0), "{runs:?}");
    (all, faults)
}

#[test]
fn seeds_0_to_99_pass() {
    let (all, faults) = run_seeds(0..100, &Options::default());
    // A check that is never reached proves nothing.
    assert_eq!(Vec::from_iter(faults), FaultKind::ALL);
    assert!(all.acknowledged > 1000 && all.crashes > 50 && all.elections > 50, "{all:?}");
    let Counts { transactions, processed, aborted, fenced, commits, .. } = all.counts;
    assert!(transactions > 100 && processed > 20 && aborted > 50 && fenced > 20, "{all:?}");
    assert!(commits > 100 && all.terms > 130 && all.last_known > 10, "{all:?}");
}

#[test]
fn damaged_replicas_heal() {
    let reports = (FIRST_DAMAGE_SEED..).take(25).map(|seed| simulate(seed, &Options::default()));
    let mut damaged_files = 0;
    for report in reports {
        assert_eq!(report.result.err().map(|found| found.to_string()), None);
        damaged_files += report.damaged_files;
    }
    assert!(damaged_files > 30, "{damaged_files}");
}

#[test]
fn a_leader_with_frozen_metadata_is_fenced_after_it_expands_the_isr() {
    let mut seeds = (0..).filter(|seed| tests_frozen_leader(*seed)).take(10);
    let is_fenced = seeds.any(|seed| {
        let report = simulate(seed, &Options::default());
        assert_eq!(report.result.err().map(|found| found.to_string()), None);
        report.coverage.frozen_leaders_fenced > 0
    });
    assert!(
        is_fenced,
        "no leader was fenced while only its undecided ISR proposal named a successor"
    );
}

#[test]
fn a_rejected_node_leaves_the_other_voters_their_leader() {
    for seed in (100..).filter(|seed| has_rejected_node(*seed)).take(4) {
        assert_eq!(run(seed, &Options::default()).err().map(|it| it.to_string()), None);
    }
}

#[test]
fn self_healing_reassigns_partitions() {
    assert!((0..100).any(|seed| simulate(seed, &Options::default()).healing_moves > 0));
}

#[test]
fn a_silent_broker_is_fenced_early() {
    let mut seeds = (0..TRIES).filter(|seed| tests_fast_failover(*seed)).take(20);
    assert!(seeds.any(|seed| simulate(seed, &Options::default()).fast_failovers > 0));
}

#[test]
fn clusters_at_the_levels_of_kafka_3_9_pass() {
    run_seeds(0..12, &Options { is_3_9: true, ..Options::default() });
}

#[test]
#[ignore = "slow: `make test-system` runs it"]
fn more_clusters_at_the_levels_of_kafka_3_9_and_with_tiered_storage_pass() {
    let old = Options { is_3_9: true, ..Options::default() };
    let tiered = Options { is_tiered: true, ..Options::default() };
    for (seeds, options) in [(12..25, old), (0..3, tiered.clone()), (9..12, tiered)] {
        for seed in seeds {
            assert_eq!(run(seed, &options).err().map(|failure| failure.to_string()), None);
        }
    }
}

#[test]
fn a_seed_of_a_cluster_gives_the_same_events_again() {
    for seed in 0..3 {
        let options = Options::default();
        assert_eq!(run(seed, &options), run(seed, &options), "seed {seed}");
    }
}

#[test]
fn clusters_with_tiered_storage_pass() {
    let options = Options { is_tiered: true, ..Options::default() };
    let (mut all, mut runs) = (TieredCounts::default(), Vec::new());
    // A check that is never reached proves nothing, so run six seeds and then more until each was reached.
    let is_covered = (3..40).any(|seed| {
        let report = simulate(seed, &options);
        assert_eq!(report.result.as_ref().err().map(ToString::to_string), None);
        assert!(seed != 8 || report == simulate(seed, &options), "seed {seed} does not replay");
        all += report.tiered;
        runs.push(report.coverage);
        let counts = [
            all.segments_copied,
            all.remote_fetches,
            all.objects_deleted,
            all.follower_rebuilds,
            all.unclean_elections,
            all.wrong_stores,
            all.damaged_disks,
        ];
        seed >= 8
            && !counts.contains(&0)
            && have_clients_failed_over(&runs)
            && 4 * all.lost_metadata <= runs.len() as u64
    });
    assert!(is_covered, "{all:?}, {runs:?}");
}

#[test]
fn busy_clusters_meet_the_deadline_of_every_operation() {
    let (mut operations, mut expired_tombstones, mut compacted_aborts) = (BTreeSet::new(), 0, 0);
    // A check that is never reached proves nothing. These cheap seeds reach all; if they stop doing so, more run.
    let is_covered = [4, 10, 17, 22, 52].into_iter().chain(24..70).any(|number| {
        let options = Options { is_tiered: number % 8 == 2, ..Options::default() };
        let report = simulate(FIRST_BUSY_SEED + number, &options);
        assert_eq!(report.result.err().map(|found| found.to_string()), None);
        operations.extend(report.operations.into_keys());
        expired_tombstones += report.coverage.expired_tombstones;
        compacted_aborts += report.coverage.compacted_aborts;
        operations.iter().eq(Operation::ALL) && expired_tombstones > 0 && compacted_aborts > 0
    });
    assert!(
        is_covered,
        "{operations:?}, {expired_tombstones} tombstones, {compacted_aborts} aborted records"
    );
}

#[test]
fn a_busy_seed_interleaves_its_jobs_in_the_same_way_again() {
    let [first, again] = [(); 2].map(|()| run(FIRST_BUSY_SEED + 13, &Options::default()));
    assert_eq!(first.unwrap(), again.unwrap());
}

#[test]
fn a_loss_despite_fsync_is_detected() {
    assert_detected_from(18, Mutation::IgnoreSyncs("*/t-*.log"), Kind::RecordLost);
}

#[test]
fn a_loss_of_what_one_replica_acknowledged_is_detected() {
    assert_detected(Mutation::OneIsEnough, Kind::RecordLost);
}

#[test]
fn a_duplicate_record_is_detected() {
    assert_detected(Mutation::NewProducerOnRetry, Kind::RecordDuplicated);
}

#[test]
fn a_read_of_an_aborted_record_is_detected() {
    assert_detected(Mutation::Clients(Defect::IgnoreAborted), Kind::AbortedRead);
}

#[test]
fn a_reordering_is_detected() {
    assert_detected(Mutation::ReverseBatches, Kind::RecordReordered);
}

#[test]
fn a_loss_of_committed_metadata_is_detected() {
    assert_detected(Mutation::IgnoreSyncs("*/__cluster_metadata-0/*.log"), Kind::MetadataDiverged);
}

#[test]
fn two_votes_in_one_epoch_are_detected() {
    assert_detected_from(107, Mutation::ConfusedVotes, Kind::DoubleVote);
}

#[test]
fn two_controllers_that_lead_one_epoch_are_detected() {
    assert_detected(Mutation::ConfusedTerms, Kind::TwoQuorumLeaders);
}

#[test]
fn a_metadata_high_watermark_that_decreases_is_detected() {
    assert_detected(Mutation::ForgottenCommit, Kind::MetadataRegressed);
}

#[test]
fn a_quorum_that_does_not_recover_is_detected() {
    assert_detected(Mutation::NoQuorum, Kind::NoRecovery);
}

#[test]
fn two_leaders_in_one_epoch_are_detected() {
    assert_detected(Mutation::ConfusedEpochs, Kind::TwoLeaders);
}

#[test]
fn a_high_watermark_that_goes_back_is_detected() {
    assert_detected(Mutation::HighWatermarkGoesBack, Kind::OffsetRegressed);
}

#[test]
fn a_change_of_what_was_read_is_detected() {
    assert_detected(Mutation::RepeatedEntry, Kind::RecordChanged);
}

#[test]
fn replicas_that_differ_are_detected() {
    assert_detected(Mutation::ShortReplica, Kind::ReplicasDiverged);
}

#[test]
fn an_unclean_election_is_detected() {
    assert_detected(Mutation::AllowUnclean, Kind::UncleanElection);
}

#[test]
fn a_cluster_that_does_not_recover_is_detected() {
    assert_detected(Mutation::CutForGood, Kind::NoRecovery);
}
