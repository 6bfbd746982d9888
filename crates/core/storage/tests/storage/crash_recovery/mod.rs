//! Crashes random workloads at random disk operations, keeping random subsets of the unsynced
//! writes. Recovery must return a prefix of the written records that includes all flushed ones. The
//! same runs show that each fsync is needed, by failing when it is disabled.

mod model;
mod workload;

use ottla_testkit::{MemDisk, OpKind, Rng};

use crate::crash_recovery::workload::{Stop, Workload, append_durably, open};

/// A function that configures a disk, typically to ignore certain syncs.
type DiskSetup<'a> = &'a dyn Fn(&MemDisk);

/// The number of random workloads to run.
const SEEDS: u64 = 60;
/// The workloads in which to look for a crash that needs a sync. About one in 100 needs that of a producer snapshot.
const SEARCHED_SEEDS: u64 = 500;
/// The number of crash points to test in each workload.
const CRASHES: u64 = 40;

/// Runs the workload of `seed`, crashes it at operation `crash_at`, and checks recovery. An error
/// describes the violation.
fn crash_once(seed: u64, crash_at: u64, prepare: DiskSetup<'_>) -> Result<(), String> {
    let mut workload = Workload::new(seed, prepare);
    workload.disk.crash_after_ops(crash_at);
    match workload.run() {
        Err(Stop(what)) if !workload.disk.is_dead() => {
            return Err(format!("before the crash: {what}"));
        }
        _ => workload.disk.kill(),
    }
    let mut rng = Rng::new(seed ^ (crash_at << 32));
    let mut disk = workload.disk.crash(rng.next_u64());
    prepare(&disk);
    if rng.chance(1, 2) {
        // Crash again during recovery.
        disk.crash_after_ops(rng.below(20));
        let _ = open(&disk, workload.config(), workload.now());
        disk = disk.crash(rng.next_u64());
        prepare(&disk);
    }
    let (config, now) = (workload.config().clone(), workload.now());
    let mut model = workload.model.clone();
    let log = open(&disk, &config, now).map_err(|Stop(what)| format!("recovery: {what}"))?;
    model.check(&log).map_err(|what| format!("after recovery: {what}"))?;

    // Consumers may have read the recovered records, so they must survive the next crash.
    model.durable = log.log_end_offset().0;
    drop(log);
    let disk = disk.crash(rng.next_u64());
    prepare(&disk);
    let mut log =
        open(&disk, &config, now).map_err(|Stop(what)| format!("second start: {what}"))?;
    model.check(&log).map_err(|what| format!("after the second start: {what}"))?;
    append_durably(&mut log, &mut model, now).map_err(|Stop(what)| format!("append: {what}"))?;
    drop(log);
    let disk = disk.crash(rng.next_u64());
    let log = open(&disk, &config, now).map_err(|Stop(what)| format!("third start: {what}"))?;
    model.check(&log).map_err(|what| format!("after the third start: {what}"))
}

/// Runs the workload of `seed` without a crash, and returns its number of disk mutations.
fn count_mutations(seed: u64, prepare: DiskSetup<'_>) -> Result<u64, String> {
    let mut workload = Workload::new(seed, prepare);
    let before = workload.disk.mutations();
    workload.run().map_err(|Stop(what)| format!("seed {seed}, no crash: {what}"))?;
    Ok(workload.disk.mutations() - before)
}

/// Crashes the workload of each seed at random operations, and returns the first failure.
fn crash_workloads(seeds: std::ops::Range<u64>, prepare: DiskSetup<'_>) -> Result<(), String> {
    for seed in seeds {
        let mutations = count_mutations(seed, prepare)?;
        let mut rng = Rng::new(!seed);
        for _ in 0..CRASHES {
            let crash_at = rng.below(mutations + 1);
            crash_once(seed, crash_at, prepare).map_err(|what| {
                format!("seed {seed}, operation {crash_at} of {mutations}: {what}")
            })?;
        }
    }
    Ok(())
}

/// `OTTLA_SEED` and `OTTLA_SEEDS` set the first seed and the number of seeds. `OTTLA_OP` runs only
/// the crash at that operation, and prints the operations before it.
#[test]
fn a_crash_loses_nothing_that_was_durable() {
    let number = |name| std::env::var(name).ok().and_then(|n| n.parse::<u64>().ok());
    let from = number("OTTLA_SEED").unwrap_or(0);
    let done = match number("OTTLA_OP") {
        None => crash_workloads(from..from + number("OTTLA_SEEDS").unwrap_or(SEEDS), &|_| {}),
        Some(crash_at) => {
            let mut workload = Workload::new(from, &|disk| disk.record_ops());
            workload.disk.crash_after_ops(crash_at);
            let _ = workload.run();
            workload.disk.take_ops().iter().for_each(|op| println!("{op}"));
            crash_once(from, crash_at, &|_| {})
        }
    };
    if let Err(what) = done {
        panic!("{what}");
    }
}

/// Asserts for each row that disabling its syncs makes at least one crash test fail.
fn assert_needed(rows: &[(&str, DiskSetup<'_>)]) {
    let mut unneeded = Vec::new();
    for (name, prepare) in rows {
        if crash_workloads(0..SEARCHED_SEEDS, prepare).is_ok() {
            unneeded.push(name);
        }
    }
    assert!(unneeded.is_empty(), "no crash tells that these are not synced: {unneeded:?}");
}

#[test]
fn the_sync_of_each_file_is_needed() {
    assert_needed(&[
        ("records", &|disk| disk.ignore_file_syncs("*.log")),
        ("offset index", &|disk| disk.ignore_file_syncs("*.index")),
        ("time index", &|disk| disk.ignore_file_syncs("*.timeindex")),
        ("aborted transactions", &|disk| disk.ignore_file_syncs("*.txnindex")),
        ("producer snapshots", &|disk| disk.ignore_file_syncs("*.snapshot")),
        ("leader epochs", &|disk| disk.ignore_file_syncs("*leader-epoch-checkpoint*")),
        ("names in the log's directory", &|disk| disk.ignore_dir_syncs("/data/t-0")),
        ("the log's directory and the checkpoints", &|disk| disk.ignore_dir_syncs("/data")),
    ]);
}

#[test]
fn each_part_of_a_sync_of_many_logs_is_needed() {
    assert_needed(&[
        ("records", &|disk| disk.ignore_tree_syncs("*.log")),
        // The offset index is omitted, because a lost entry only slows down reads.
        ("time index", &|disk| disk.ignore_tree_syncs("*.timeindex")),
        ("names in the log's directory", &|disk| disk.ignore_tree_syncs("/data/t-0")),
        ("the log's directory", &|disk| disk.ignore_tree_syncs("/data")),
        ("leader epochs before they are named", &|disk| {
            disk.ignore_tree_syncs("*leader-epoch-checkpoint.tmp");
        }),
        ("small files that were named", &|disk| {
            use OpKind::{Rename, SetLen, SyncTree};
            disk.ignore_syncs_after((Rename, "*leader-epoch-checkpoint*"), (SyncTree, "*"));
            disk.ignore_syncs_after((SetLen, "*.snapshot"), (SyncTree, "*"));
        }),
    ]);
}

#[test]
fn the_sync_of_each_operation_is_needed() {
    use OpKind::{RemoveFile, Rename, SetLen, Sync, SyncDir};
    let names = (SyncDir, "/data/t-0");
    assert_needed(&[
        ("truncation: removed segments", &|disk| {
            disk.ignore_syncs_after((RemoveFile, "*.log"), names);
        }),
        ("truncation: the cut records", &|disk| {
            disk.ignore_syncs_after((SetLen, "*.log"), (Sync, "*.log"));
        }),
        ("retention: renamed segments", &|disk| {
            disk.ignore_syncs_after((Rename, "*.log"), names);
        }),
        ("roll: the segment before", &|disk| {
            disk.ignore_syncs_after((SetLen, "*.timeindex"), names);
        }),
        ("flush: names", &|disk| disk.ignore_syncs_after((Sync, "*"), names)),
        ("flush: leader epochs", &|disk| {
            disk.ignore_syncs_after((Rename, "*leader-epoch-checkpoint*"), names);
        }),
    ]);
}
