//! Measures how the cost of a rebalance grows with ten times the members and partitions, for each group type.
//!
//! It drives the state machine alone, because the linear cost of the network and the log would hide a quadratic
//! one. Exits with 1 if a cost grows by more than [`GROWTH_MAX`].
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a benchmark stops where it goes wrong"
)]
#![allow(clippy::disallowed_methods, reason = "a measurement reads the clock")]

mod group;

use std::process::ExitCode;
use std::time::Instant;

use self::group::{Group, Kind};

const MEMBERS: usize = 200;
const GROWTH_MAX: f64 = 15.0;
/// The fastest of this many rounds counts.
const ROUNDS: usize = 7;

type Step = (&'static str, fn(&mut Group, usize));

const STEPS: [Step; 6] = [
    ("All join", |group, size| group.resize(size)),
    ("One joins", |group, size| group.resize(size + 1)),
    ("One leaves", |group, size| group.resize(size)),
    ("Half leave", |group, size| group.resize(size / 2)),
    ("Half return", |group, size| group.resize(size)),
    ("All expire", |group, _| group.expire()),
];

/// Returns the milliseconds of each step.
fn measure(kind: Kind, members: usize, partitions: usize) -> [f64; STEPS.len()] {
    let mut best = [f64::INFINITY; STEPS.len()];
    for _ in 0..ROUNDS {
        let mut group = Group::new(kind, partitions);
        for ((_, step), best) in STEPS.iter().zip(&mut best) {
            let started = Instant::now();
            step(&mut group, members);
            *best = best.min(started.elapsed().as_secs_f64() * 1e3);
        }
    }
    best
}

fn main() -> ExitCode {
    println!(
        "Milliseconds for {} members, and their ratio to a tenth of the size.\n",
        10 * MEMBERS
    );
    println!("| Group | Partitions | {} |", STEPS.map(|(name, _)| name).join(" | "));
    println!("| --- |{}", " ---: |".repeat(1 + STEPS.len()));
    let mut worst = 0.0_f64;
    for (kind, partitions) in [
        (Kind::Classic, 800),
        (Kind::Consumer, 800),
        (Kind::MixedConsumer, 800),
        (Kind::Share, 800),
        (Kind::Share, 70),
        (Kind::Streams, 800),
    ] {
        let [small, large] =
            [1, 10].map(|scale| measure(kind, scale * MEMBERS, scale * partitions));
        print!("| {kind:?} | {} |", 10 * partitions);
        for (small, large) in small.into_iter().zip(large) {
            print!(" {large:.1} ({:.1}×) |", large / small);
            worst = worst.max(large / small);
        }
        println!();
    }
    ExitCode::from(u8::from(worst > GROWTH_MAX))
}
