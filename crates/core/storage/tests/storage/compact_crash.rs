//! Crashes at every write and rename of a compaction, and checks that every key keeps its latest
//! value.

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::common::*;
use crate::compaction::*;
use ottla_protocol::ids::Offset;
use ottla_protocol::records::batches;
use ottla_storage::{CleanRules, Cleaning, Installing, Log, OpenLog};
use ottla_testkit::{MemDisk, Rng};

const RULES: CleanRules = CleanRules {
    min_dirty_ratio: 0.0,
    min_lag_ms: 0,
    max_lag_ms: i64::MAX,
    delete_retention_ms: 24 * HOUR,
    buffer_bytes: 1 << 20,
    load_factor: 0.9,
};

/// A size limit for compacted segments that holds one or two batches.
const SPLIT_BYTES: u32 = 220;

/// Builds a partly compacted log with tombstones and markers that are past their delete horizon.
fn prepared(seed: u64, disk: &MemDisk) -> (Log, Model) {
    let (mut log, _) = open(disk, &small_compacted(), unclean(Offset(0))).unwrap();
    let mut model = Model::default();
    let mut rng = Rng::new(seed);
    for round in 0..2 {
        for i in 0..25 {
            if i % 3 == 0 {
                model.unique(&mut log);
            }
            let (pid, key) = (rng.below(3) as u8, rng.below(6) as u8);
            match rng.below(8) {
                0..4 => model.append(&mut log, (key, 2), rng.below(2) == 0, 0),
                4 | 5 => model.transactional(&mut log, pid, key),
                6 => model.idempotent(&mut log, key),
                _ => model.end(&mut log, pid, rng.below(3) == 0),
            }
        }
        for pid in 0..3 {
            model.end(&mut log, pid, pid == 1);
        }
        log.roll(at(model.now)).unwrap();
        model.append(&mut log, (9, 1), false, 0);
        flush(&mut log);
        if round == 0 {
            model.clean(&mut log, &RULES);
        }
        model.now += 30 * HOUR;
    }
    (log, model)
}

type Done = Result<(), Box<dyn std::error::Error>>;

/// Compacts the log until the pass finishes or the disk crashes.
fn clean(log: &mut Log, model: &Model) -> Done {
    clean_within(log, model, u32::MAX)
}

/// Like [`clean`], with a size limit that splits the compacted segments.
fn clean_and_split(log: &mut Log, model: &Model) -> Done {
    clean_within(log, model, SPLIT_BYTES)
}

fn clean_within(log: &mut Log, model: &Model, bytes_max: u32) -> Done {
    let started = try_start(log, &RULES, model.progress, model.now)?;
    let Some(mut work) = started else { return Ok(()) };
    work.limit_output_bytes(bytes_max);
    loop {
        match work.step(700)? {
            Cleaning::Working => {}
            Cleaning::Ready => {
                log.install_cleaned(&mut work, at(model.now))?.unwrap().run()?;
            }
            Cleaning::Finished => return Ok(()),
        }
    }
}

/// Like [`clean`], after a compaction that was abandoned once the log used the new segment, but
/// before the source segments were renamed.
fn clean_twice(log: &mut Log, model: &Model) -> Done {
    let started = try_start(log, &RULES, model.progress, model.now)?;
    let Some(mut work) = started else { return Ok(()) };
    while work.step(1 << 20)? == Cleaning::Working {}
    if let Installing::Names(named) = log.install_step(&mut work, at(model.now))? {
        named.run()?;
    }
    log.install_step(&mut work, at(model.now))?;
    clean(log, model)
}

/// Like [`clean`], after a compaction that was abandoned once its files were renamed to `.swap`.
fn clean_after_rollback(log: &mut Log, model: &Model) -> Done {
    roll_back_and_clean(log, model, u32::MAX)
}

/// Like [`clean_after_rollback`], where the abandoned compaction has split its segment.
fn clean_after_split_rollback(log: &mut Log, model: &Model) -> Done {
    roll_back_and_clean(log, model, SPLIT_BYTES)
}

fn roll_back_and_clean(log: &mut Log, model: &Model, bytes_max: u32) -> Done {
    let started = try_start(log, &RULES, model.progress, model.now)?;
    let Some(mut work) = started else { return Ok(()) };
    work.limit_output_bytes(bytes_max);
    while work.step(1 << 20)? == Cleaning::Working {}
    if let Installing::Names(named) = log.install_step(&mut work, at(model.now))? {
        named.run()?;
    }
    clean(log, model)
}

fn check(disk: &MemDisk, model: &Model, recovery_point: Offset, end: Offset, context: &str) {
    let options = OpenLog { recovery_point, ..unclean(Offset(0)) };
    let (mut log, report) =
        open(disk, &small_compacted(), options).unwrap_or_else(|e| panic!("{context}: {e}"));
    assert_eq!(report.cut, None, "{context}");
    assert_eq!(log.log_end_offset(), end, "{context}");
    let leftovers: Vec<String> = disk
        .tree()
        .into_iter()
        .filter(|name| [".swap", ".cleaned", ".deleted"].iter().any(|end| name.ends_with(end)))
        .collect();
    assert_eq!(leftovers, Vec::<String>::new(), "{context}");
    check_order(disk, context);
    model.check(&log, &context);
    clean(&mut log, model).unwrap_or_else(|e| panic!("{context}: {e}"));
    model.check(&log, &context);
}

/// Asserts that no segments overlap. A leftover source segment would expose records that compaction
/// removed.
fn check_order(disk: &MemDisk, context: &str) {
    let mut end = 0;
    for name in disk.tree().iter().filter(|name| name.ends_with(".log")) {
        for batch in batches(&disk.get(name).unwrap()) {
            let header = *batch.unwrap().header();
            let base = header.base_offset.0;
            assert!(base >= end, "{context}: {name} has offset {base} again");
            end = header.last_offset().0 + 1;
        }
    }
}

/// Crashes the disk after `ops` operations of a compaction, and checks recovery. Returns whether
/// the crash happened before the compaction finished.
fn crash_at(
    seed: u64,
    ops: u64,
    clean: fn(&mut Log, &Model) -> Done,
    prepare: impl Fn(&MemDisk),
) -> bool {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, model) = prepared(seed, &disk);
    let (point, end) = (log.flushed_offset(), log.log_end_offset());
    prepare(&disk);
    disk.crash_after_ops(ops);
    let done = clean(&mut log, &model);
    let crashed = disk.is_dead();
    assert!(crashed || done.is_ok(), "{done:?}");
    disk.kill();
    let context = format!("seed {seed}, operation {ops}");
    for recovery_point in [Offset(0), point] {
        check(&disk.crash_keep_all(), &model, recovery_point, end, &format!("{context} keep"));
        check(&disk.crash_drop_all(), &model, recovery_point, end, &format!("{context} drop"));
    }
    for crash in 0..4 {
        let left = disk.crash(seed * 1000 + ops * 10 + crash);
        let recovery_point = if crash % 2 == 0 { point } else { Offset(0) };
        check(&left, &model, recovery_point, end, &format!("{context} crash {crash}"));
    }
    crashed
}

#[test]
fn a_crash_at_any_write_of_a_compaction_loses_nothing() {
    for seed in 0..2 {
        let crashed = (0..500).take_while(|ops| crash_at(seed, *ops, clean, |_| {})).count();
        assert!((20..500).contains(&crashed), "seed {seed}: {crashed} operations");
    }
}

#[test]
fn a_crash_while_completing_an_abandoned_swap_loses_nothing() {
    for seed in 0..2 {
        let crashed = (0..500).take_while(|ops| crash_at(seed, *ops, clean_twice, |_| {})).count();
        assert!((20..500).contains(&crashed), "seed {seed}: {crashed} operations");
    }
}

#[test]
fn a_crash_while_a_swap_is_undone_loses_nothing() {
    for seed in 0..6 {
        let crash = |ops: &u64| crash_at(seed, *ops, clean_after_rollback, |_| {});
        let crashed = (0..60).take_while(crash).count();
        assert!((20..=60).contains(&crashed), "seed {seed}: {crashed} operations");
    }
}

#[test]
fn a_crash_at_any_write_of_a_split_loses_nothing() {
    let crashed = (0..900).take_while(|ops| crash_at(0, *ops, clean_and_split, |_| {})).count();
    assert!((20..900).contains(&crashed), "{crashed} operations");
}

#[test]
fn a_crash_while_a_split_is_undone_loses_nothing() {
    for (seed, ops) in (0..2).flat_map(|seed| (0..120).map(move |ops| (seed, ops))) {
        crash_at(seed, ops, clean_after_split_rollback, |_| {});
    }
}

#[test]
fn a_crash_while_recovery_resolves_a_split_loses_nothing() {
    for ops in (20..100).step_by(3) {
        let disk = MemDisk::with_dirs(&["/data"]);
        let (mut log, model) = prepared(0, &disk);
        let end = log.log_end_offset();
        disk.crash_after_ops(ops);
        let _ = clean_and_split(&mut log, &model);
        disk.kill();
        for recovery_ops in 0..25 {
            let started = disk.crash_keep_all();
            started.crash_after_ops(recovery_ops);
            let _ = open(&started, &small_compacted(), unclean(Offset(0)));
            started.kill();
            let context = format!("operation {ops}, then {recovery_ops}");
            check(&started.crash_keep_all(), &model, Offset(0), end, &context);
            check(&started.crash(recovery_ops), &model, Offset(0), end, &context);
        }
    }
}

/// Crashes after `steps` stages of a segment swap. Returns the disk, the model and the log end
/// offset.
fn in_the_middle_of_a_swap(seed: u64, steps: usize) -> (MemDisk, Model, Offset) {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, model) = prepared(seed, &disk);
    let end = log.log_end_offset();
    let mut work = start(&mut log, &RULES, model.progress, model.now).unwrap();
    while work.step(1 << 20).unwrap() == Cleaning::Working {}
    for _ in 0..steps {
        if let Installing::Names(names) = log.install_step(&mut work, at(model.now)).unwrap() {
            names.run().unwrap();
        }
    }
    disk.kill();
    (disk, model, end)
}

#[test]
fn a_crash_while_recovery_completes_a_swap_loses_nothing() {
    for (seed, steps) in (0..4).flat_map(|seed| (1..=3).map(move |steps| (seed, steps))) {
        let (disk, model, end) = in_the_middle_of_a_swap(seed, steps);
        for ops in 0..30 {
            let started = disk.crash(seed);
            started.crash_after_ops(ops);
            let _ = open(&started, &small_compacted(), unclean(Offset(0)));
            started.kill();
            for crash in 0..6 {
                let context = format!("seed {seed}, {steps} steps, operation {ops}, crash {crash}");
                check(&started.crash(crash), &model, Offset(0), end, &context);
            }
        }
    }
}

#[test]
fn a_crash_in_the_compaction_after_a_recovered_swap_loses_nothing() {
    for (seed, ops) in (0..3).flat_map(|seed| (0..25).map(move |ops| (seed, ops))) {
        let (disk, model, end) = in_the_middle_of_a_swap(seed, 2);
        let started = disk.crash_keep_all();
        // Open as after a clean shutdown, so that only completing the swap syncs the directory.
        let options = OpenLog { recovery_point: end, clean: true, ..unclean(Offset(0)) };
        let (mut log, _) = open(&started, &small_compacted(), options).unwrap();
        started.crash_after_ops(ops);
        let _ = clean(&mut log, &model);
        started.kill();
        for crash in 0..8 {
            let context = format!("seed {seed}, operation {ops}, crash {crash}");
            check(&started.crash(crash), &model, Offset(0), end, &context);
        }
    }
}

#[test]
fn leaving_out_any_sync_of_a_compaction_loses_something() {
    type Ignore = fn(&MemDisk);
    let ignored: [(&str, Ignore); 2] = [
        ("new segments", |disk| disk.ignore_file_syncs("*.log.cleaned")),
        ("the directory", |disk| disk.ignore_dir_syncs(DIR)),
    ];
    let hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(|_| {}));
    let lost = ignored.map(|(what, ignore)| {
        let lost = (0..6).any(|seed| {
            (0..80).any(|ops| {
                let crash = AssertUnwindSafe(|| crash_at(seed, ops, clean, ignore));
                catch_unwind(crash).is_err()
            })
        });
        (what, lost)
    });
    std::panic::set_hook(hook);
    for (what, lost) in lost {
        assert!(lost, "no test notices that syncs of {what} are missing");
    }
}

#[test]
fn a_full_disk_aborts_compaction_and_keeps_the_log_online() {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, model) = prepared(3, &disk);
    let pages: u64 = disk
        .tree()
        .iter()
        .filter_map(|path| disk.get(path))
        .map(|b| b.len().div_ceil(4096) as u64)
        .sum();
    disk.set_capacity(Some(pages * 4096));
    let mut work = start(&mut log, &RULES, model.progress, model.now).unwrap();
    let error = loop {
        match work.step(1 << 20) {
            Ok(Cleaning::Ready) => drop(log.install_cleaned(&mut work, at(0)).unwrap()),
            Ok(Cleaning::Working) => {}
            Ok(Cleaning::Finished) => panic!("the disk is full"),
            Err(error) => break error,
        }
    };
    assert!(error.to_string().contains("disk full"), "{error}");
    work.abandon();
    assert!(!log.is_offline());
    assert!(disk.tree().iter().all(|name| !name.ends_with(".cleaned")), "{:?}", disk.tree());
    model.check(&log, &"full");
    disk.set_capacity(None);
    clean(&mut log, &model).unwrap();
    model.check(&log, &"after");
}

#[test]
fn compaction_deletes_leftover_cleaned_files_before_its_first_swap() {
    let disk = MemDisk::with_dirs(&["/data"]);
    let (mut log, model) = prepared(3, &disk);
    let segment = disk.tree().into_iter().find(|path| path.ends_with(".log")).unwrap();
    // No segment starts at offset 1, as after a merge.
    let leftover = format!("{}/{:020}.log.cleaned", segment.rsplit_once('/').unwrap().0, 1);
    disk.put(&leftover, b"half");
    let mut work = start(&mut log, &RULES, model.progress, model.now).unwrap();
    while work.step(1 << 20).unwrap() == Cleaning::Working {}
    assert!(disk.get(&leftover).is_none());
}
