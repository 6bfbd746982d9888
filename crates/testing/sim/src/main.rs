//! Runs seeds of the simulation and summarizes the violations and faults.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use ottla_sim::cluster::{self, FIRST_BUSY_SEED, FIRST_DAMAGE_SEED, FaultKind, Operation};
use ottla_sim::{Counterexample, Options, TieredCounts, ViolationKind, scenario};
use parking_lot::Mutex;

const USAGE: &str = "\
usage: ottla-sim [--cluster | --cluster-3.9 | --tiered] --seed N [--trace]
       ottla-sim [--cluster | --cluster-3.9 | --tiered] (--seeds A..B | --random --minutes N)
                 [--busy | --damage] [--threads N] [--fail-fast] [--find TEXT]...

  --cluster      simulate a cluster instead of a single node
  --cluster-3.9  simulate a cluster at the feature levels of Kafka 3.9
  --tiered       simulate a cluster with tiered storage
  --seed N       run one seed and print its outcome
  --seeds A..B   run the seeds from A up to, but not including, B
  --trace        print every event and the brokers' logs
  --random       choose random seeds; one in eight of a cluster is busy
  --busy         simulate a cluster under steady load: the seeds from 2000000000000 on
  --damage       simulate a cluster with damaged logs: the seeds from 1200000000000 on
  --minutes N    stop starting new seeds after N minutes (may be fractional)
  --threads N    run N seeds in parallel (default: one per core)
  --fail-fast    stop at the first violation
  --find TEXT    print the seeds in which a broker logs TEXT, at any level from DEBUG on";

#[derive(Default)]
struct Arguments {
    is_cluster: bool,
    is_3_9: bool,
    is_tiered: bool,
    seeds: Option<Range<u64>>,
    is_random: bool,
    is_busy: bool,
    has_damage: bool,
    duration: Option<Duration>,
    threads: Option<std::num::NonZero<usize>>,
    fail_fast: bool,
    trace: bool,
    find: Vec<String>,
}

#[derive(Default)]
struct Summary {
    seeds: u64,
    violations: BTreeMap<ViolationKind, u64>,
    faults: BTreeMap<FaultKind, u64>,
    operations: BTreeMap<Operation, u64>,
    triggered_faults: u64,
    healing_moves: u64,
    damaged_files: u64,
    fast_failovers: u64,
    seeds_with_destroyed_records: u64,
    tiered: TieredCounts,
}

impl Arguments {
    fn parse(mut words: impl Iterator<Item = String>) -> Option<Self> {
        let mut parsed = Self::default();
        while let Some(word) = words.next() {
            match word.as_str() {
                "--trace" => parsed.trace = true,
                "--cluster" => parsed.is_cluster = true,
                "--cluster-3.9" => (parsed.is_cluster, parsed.is_3_9) = (true, true),
                "--tiered" => (parsed.is_cluster, parsed.is_tiered) = (true, true),
                "--busy" => (parsed.is_cluster, parsed.is_busy) = (true, true),
                "--damage" => (parsed.is_cluster, parsed.has_damage) = (true, true),
                "--random" => parsed.is_random = true,
                "--fail-fast" => parsed.fail_fast = true,
                "--find" => parsed.find.push(words.next()?),
                "--threads" => parsed.threads = Some(words.next()?.parse().ok()?),
                "--minutes" => {
                    let minutes: f64 = words.next()?.parse().ok()?;
                    parsed.duration = Some(Duration::try_from_secs_f64(minutes * 60.0).ok()?);
                }
                "--seed" => {
                    let seed: u64 = words.next()?.parse().ok()?;
                    parsed.seeds = Some(seed..seed.checked_add(1)?);
                }
                "--seeds" => {
                    let range = words.next()?;
                    let (first, end) = range.split_once("..")?;
                    parsed.seeds = Some(first.parse().ok()?..end.parse().ok()?);
                }
                _ => return None,
            }
        }
        let is_bounded = parsed.seeds.is_some() || parsed.duration.is_some();
        let has_one_profile = !(parsed.is_3_9 && parsed.is_tiered)
            && !(parsed.has_damage && (parsed.is_tiered || parsed.is_busy));
        let has_gentle_seeds =
            parsed.seeds.as_ref().is_some_and(|seeds| seeds.start < FIRST_BUSY_SEED);
        let has_valid_seeds =
            parsed.is_random != parsed.seeds.is_some() && !(parsed.is_busy && has_gentle_seeds);
        (is_bounded && has_one_profile && has_valid_seeds).then_some(parsed)
    }

    fn single_seed(&self) -> Option<u64> {
        let seeds = self.seeds.as_ref()?;
        (seeds.end.checked_sub(seeds.start) == Some(1)).then_some(seeds.start)
    }

    /// Like [`Arguments::run_seed`], but also prints the seed if it logs a text of `--find`.
    fn search_seed(&self, seed: u64, summary: &Mutex<Summary>) -> Result<String, Counterexample> {
        if self.find.is_empty() {
            return self.run_seed(seed, summary);
        }
        let (result, found) = scenario::logged(&self.find, || self.run_seed(seed, summary));
        for text in found {
            println!("seed {seed} logs {text:?}");
        }
        result
    }

    /// Runs a seed, adds its faults to the summary and describes its outcome.
    fn run_seed(&self, seed: u64, summary: &Mutex<Summary>) -> Result<String, Counterexample> {
        let is_single = self.single_seed().is_some();
        let (trace, keep) = (is_single && self.trace, is_single && !self.trace);
        if !self.is_cluster {
            let outcome =
                ottla_sim::simulate(seed, &Options { trace, keep, ..Options::default() })?;
            return Ok(format!("{outcome:?}"));
        }
        let (is_3_9, is_tiered) = (self.is_3_9, self.is_tiered);
        let options = cluster::Options { trace, keep, is_3_9, is_tiered, ..Default::default() };
        let report = cluster::simulate(seed, &options);
        if report.coverage.compacted_retries > 0 {
            println!("seed {seed} has a rejected retry of a batch that compaction had removed");
        }
        if report.coverage.lost_deletes > 0 {
            println!("seed {seed} has a replica that may miss a tombstone or marker");
        }
        let mut summary = summary.lock();
        for (kind, count) in report.faults {
            *summary.faults.entry(kind).or_default() += count;
        }
        for (&operation, count) in &report.operations {
            *summary.operations.entry(operation).or_default() += count;
        }
        summary.triggered_faults += report.triggered_faults;
        summary.damaged_files += report.damaged_files;
        summary.healing_moves += report.healing_moves;
        summary.fast_failovers += report.fast_failovers;
        summary.seeds_with_destroyed_records += u64::from(report.has_destroyed_records);
        summary.tiered += report.tiered;
        let tiered = if is_tiered { format!("\n{:?}", report.tiered) } else { String::new() };
        let busy = if seed >= FIRST_BUSY_SEED {
            format!("\n{:?}\n{:?}", report.operations, report.coverage)
        } else {
            String::new()
        };
        Ok(format!("{:?}{tiered}{busy}", report.result?))
    }
}

impl Summary {
    fn print(&self) {
        for (kind, count) in &self.faults {
            println!("fault {kind:?}: {count}");
        }
        for (operation, count) in &self.operations {
            println!("operation {operation:?}: {count}");
        }
        if self.damaged_files > 0 {
            println!("damaged files of partitions: {}", self.damaged_files);
        }
        if self.healing_moves > 0 {
            println!("partitions reassigned by self-healing: {}", self.healing_moves);
        }
        if self.fast_failovers > 0 {
            println!("silent brokers fenced within the bound: {}", self.fast_failovers);
        }
        if !self.faults.is_empty() {
            println!("faults triggered by a message: {}", self.triggered_faults);
            println!(
                "seeds that destroyed every copy of a record: {}",
                self.seeds_with_destroyed_records
            );
        }
        if self.tiered != TieredCounts::default() {
            println!("segments copied: {}", self.tiered.segments_copied);
            println!("remote fetches served: {}", self.tiered.remote_fetches);
            println!("follower rebuilds: {}", self.tiered.follower_rebuilds);
            println!("unclean elections: {}", self.tiered.unclean_elections);
            println!("objects deleted: {}", self.tiered.objects_deleted);
            println!("wrong stores: {}", self.tiered.wrong_stores);
            println!("starts with damaged files: {}", self.tiered.damaged_disks);
            println!("seeds that destroyed remote log metadata: {}", self.tiered.lost_metadata);
        }
        for (kind, count) in &self.violations {
            println!("violation {kind:?}: {count}");
        }
        println!("{} seeds, {} failed", self.seeds, self.violations.values().sum::<u64>());
    }
}

fn main() -> ExitCode {
    let Some(arguments) = Arguments::parse(std::env::args().skip(1)) else {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    };
    match arguments.single_seed() {
        Some(seed) => one(&arguments, seed),
        None => many(&arguments),
    }
}

fn one(arguments: &Arguments, seed: u64) -> ExitCode {
    if arguments.trace {
        // Interleaves the brokers' logs with the events.
        tracing_subscriber::fmt().without_time().with_ansi(false).init();
    }
    match arguments.search_seed(seed, &Mutex::default()) {
        Ok(outcome) => {
            println!("{outcome}");
            ExitCode::SUCCESS
        }
        Err(failure) => {
            println!("{failure}");
            ExitCode::FAILURE
        }
    }
}

#[allow(
    clippy::disallowed_methods,
    reason = "the clock limits the number of runs and affects none"
)]
fn many(arguments: &Arguments) -> ExitCode {
    let threads = arguments.threads.or_else(|| std::thread::available_parallelism().ok());
    let (started, random) = (Instant::now(), RandomState::new());
    let numbers = Mutex::new(arguments.seeds.clone().unwrap_or(0..u64::MAX));
    let summary = Mutex::new(Summary::default());
    let next_seed = || {
        let is_over = arguments.duration.is_some_and(|limit| started.elapsed() >= limit)
            || (arguments.fail_fast && !summary.lock().violations.is_empty());
        let number = numbers.lock().next().filter(|_| !is_over)?;
        let is_busy = arguments.is_busy || (arguments.is_cluster && number % 8 == 7);
        // Keep about 40 bits of a random seed, so that it is short enough to read.
        let seeds = if arguments.has_damage {
            FIRST_DAMAGE_SEED..FIRST_BUSY_SEED
        } else if is_busy {
            FIRST_BUSY_SEED..FIRST_BUSY_SEED + (1 << 40)
        } else {
            0..1 << 40
        };
        let drawn = seeds.start + random.hash_one(number) % (seeds.end - seeds.start);
        Some(if arguments.is_random { drawn } else { number })
    };
    let work = || {
        while let Some(seed) = next_seed() {
            let result = arguments.search_seed(seed, &summary);
            let mut summary = summary.lock();
            summary.seeds += 1;
            if let Err(found) = result {
                *summary.violations.entry(found.kind).or_default() += 1;
                println!("{found}");
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..threads.map_or(1, usize::from) {
            scope.spawn(work);
        }
    });
    let summary = summary.into_inner();
    summary.print();
    ExitCode::from(u8::from(!summary.violations.is_empty()))
}
