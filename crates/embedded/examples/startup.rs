//! Measures how long a broker and a cluster of three take to start and to drop.
//!
//! Usage: `startup [ROUNDS]`. Prints one line for each, with the times in milliseconds.
#![allow(clippy::disallowed_methods, reason = "a benchmark reads the clock")]

use std::error::Error;
use std::num::NonZeroUsize;
use std::time::{Duration, Instant};

use ottla_embedded::{Broker, Cluster};

const DEFAULT_ROUNDS: usize = 21;

fn main() -> Result<(), Box<dyn Error>> {
    let rounds = match std::env::args().nth(1) {
        Some(text) => text.parse::<NonZeroUsize>().map_err(|_| "usage: startup [ROUNDS]")?.get(),
        None => DEFAULT_ROUNDS,
    };
    measure("broker", rounds, Broker::start)?;
    measure("cluster", rounds, || Cluster::start(3))?;
    Ok(())
}

fn measure<T, E>(name: &str, rounds: usize, start: impl Fn() -> Result<T, E>) -> Result<(), E> {
    let (mut starts, mut drops) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        let begun = Instant::now();
        let running = start()?;
        starts.push(begun.elapsed());
        let begun = Instant::now();
        drop(running);
        drops.push(begun.elapsed());
    }
    starts.sort();
    drops.sort();
    println!(
        "{name} rounds={rounds} start_median_ms={:.1} start_max_ms={:.1} drop_median_ms={:.1}",
        millis(starts.get(rounds / 2)),
        millis(starts.last()),
        millis(drops.get(rounds / 2)),
    );
    Ok(())
}

fn millis(time: Option<&Duration>) -> f64 {
    time.map_or(f64::NAN, |time| time.as_secs_f64() * 1000.0)
}
