//! Drives the controller through the life of a large cluster, and prints what each operation costs.
//!
//! `cargo run --release -p ottla-metadata --example controller_scale [BROKERS PARTITIONS]`
//!
//! A call covers what the quorum does under its lock, apart from the write to the log: it decides a command, and
//! encodes, replays and commits the records. A violated invariant ends the run with a panic.

mod cluster;
mod scenario;

use std::process::ExitCode;

fn main() -> ExitCode {
    let arguments: Result<Vec<i32>, _> = std::env::args().skip(1).map(|one| one.parse()).collect();
    let (brokers, partitions) = match arguments.as_deref() {
        Ok([]) => (100, 200_000),
        Ok(&[brokers @ 8..=1000, partitions @ 1000..=i32::MAX]) if partitions % 100 == 0 => {
            (brokers, partitions)
        }
        _ => {
            eprintln!(
                "usage: controller_scale [BROKERS PARTITIONS], with 8 to 1000 brokers and at least \
                 1000 partitions, in multiples of 100"
            );
            return ExitCode::from(2);
        }
    };
    println!("{brokers} brokers, {partitions} partitions; times are thread CPU time\n");
    println!(
        "| Operation | Calls | Longest call, ms | All calls, ms | Outside the lock, ms | Records | \
         Largest batch, KiB | RSS, MiB |\n| --- |{}",
        " ---: |".repeat(7)
    );
    scenario::run(brokers, partitions, thread_nanoseconds, |operation, cost| {
        let ms = |nanoseconds: u64| nanoseconds as f64 / 1e6;
        println!(
            "| {operation} | {} | {:.1} | {:.0} | {:.0} | {} | {} | {} |",
            cost.calls,
            ms(cost.longest),
            ms(cost.total),
            ms(cost.unlocked),
            cost.records,
            cost.largest_batch_bytes.div_ceil(1024),
            resident_mib().map_or_else(|| "unknown".to_owned(), |mib| mib.to_string()),
        );
    });
    ExitCode::SUCCESS
}

fn thread_nanoseconds() -> u64 {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer refers to a live `timespec`, which is all that the call writes.
    let result = unsafe { libc::clock_gettime(libc::CLOCK_THREAD_CPUTIME_ID, &raw mut time) };
    assert_eq!(result, 0, "failed to read the thread's CPU time");
    time.tv_sec.unsigned_abs() * 1_000_000_000 + time.tv_nsec.unsigned_abs()
}

fn resident_mib() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    Some(line.split_whitespace().next()?.parse::<u64>().ok()? / 1024)
}
