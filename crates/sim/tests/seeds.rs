//! Tests of the single-node simulation. `make sim` runs a hundred thousand seeds.

use ottla_sim::{Options, run};

#[test]
fn a_seed_gives_the_same_events_again() {
    for seed in 0..10 {
        let (first, again) = (run(seed, &Options::default()), run(seed, &Options::default()));
        assert_eq!(first, again, "seed {seed}");
    }
}

/// A checker that is never reached proves nothing.
#[test]
fn transactions_are_committed_aborted_and_fenced_by_the_hundred() {
    let (mut committed, mut processed, mut aborted, mut fenced) = (0, 0, 0, 0);
    for seed in (1..60).step_by(2) {
        let counts = run(seed, &Options::default()).expect("a run without a violation").counts;
        committed += counts.transactions;
        processed += counts.processed;
        aborted += counts.aborted;
        fenced += counts.fenced;
    }
    let all = (committed, processed, aborted, fenced);
    assert!(committed > 500 && processed > 100 && aborted > 200 && fenced > 100, "{all:?}");
}

/// Every second seed exercises transactions. The ranges are separate tests so that they run in parallel.
#[track_caller]
fn run_seeds(seeds: std::ops::Range<u64>) {
    for seed in seeds {
        let failure = run(seed, &Options { keep: true, ..Options::default() }).err();
        let text = failure.map(|failure| failure.to_string()).unwrap_or_default();
        assert!(text.is_empty(), "{text}");
    }
}

#[test]
fn seeds_0_to_99_pass() {
    run_seeds(0..100);
}

#[test]
fn seeds_100_to_199_pass() {
    run_seeds(100..200);
}

#[test]
#[ignore = "slow: `make test-system` runs it"]
fn seeds_200_to_599_pass() {
    run_seeds(200..600);
}

#[test]
#[ignore = "slow: `make test-system` runs it"]
fn seeds_600_to_999_pass() {
    run_seeds(600..1000);
}
