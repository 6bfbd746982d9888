//! Tests of the single-node simulation. `make sim` runs a hundred thousand seeds.

use ottla_sim::{Counts, Options, run};

#[test]
fn a_seed_gives_the_same_events_again() {
    for seed in 0..10 {
        let (first, again) = (run(seed, &Options::default()), run(seed, &Options::default()));
        assert_eq!(first, again, "seed {seed}");
    }
}

/// Every second seed exercises transactions. The ranges are separate tests so that they run in parallel.
#[track_caller]
fn run_seeds(seeds: std::ops::Range<u64>) -> Counts {
    let mut all = Counts::default();
    for seed in seeds {
        let result = run(seed, &Options::default());
        assert_eq!(result.as_ref().err().map(ToString::to_string), None);
        all += result.map(|outcome| outcome.counts).unwrap_or_default();
    }
    all
}

#[test]
fn seeds_0_to_99_pass() {
    let all @ Counts { transactions, processed, aborted, fenced, .. } = run_seeds(0..60);
    // A checker that is never reached proves nothing.
    assert!(transactions > 500 && processed > 100 && aborted > 200 && fenced > 100, "{all:?}");
    run_seeds(60..100);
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
