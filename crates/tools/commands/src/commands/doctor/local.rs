//! Checks the local machine: whether a node would start, log directories, memory, the open file limit and the clock.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use ottla_server::preflight::{self, Check, Verdict};
use ottla_server::{Options, RealDisk};
use ottla_storage::Disk;

use crate::io::output::show_bytes;
use crate::shared::findings::Finding;
use crate::time::{now_millis, show_duration, show_millis};

/// The number of fsyncs timed in each directory.
const SYNCS: usize = 20;
/// A median fsync time above this slows down metadata writes and any producer that waits for an fsync.
const SYNC_SLOW: Duration = Duration::from_millis(30);
/// Free disk space, in percent, below which the check warns (`SPACE_LOW`) or fails (`SPACE_OUT`).
const SPACE_LOW: u64 = 10;
const SPACE_OUT: u64 = 1;
/// Less memory than this is too little even for a lightly loaded node.
const MEMORY_LOW: u64 = 256 << 20;
/// An open file limit below this gets a warning. Each partition needs a few files, and each connection one.
const FILES_LOW: u64 = 4096;
/// 2025-01-01 in epoch milliseconds. Ottla is newer, so an earlier system time must be wrong.
const CLOCK_LEAST: i64 = 1_735_689_600_000;
/// How far in the future a file's modification time may be.
const CLOCK_AHEAD: Duration = Duration::from_secs(60);

const NO_DIR: &str =
    "create the directory or specify the correct one; the user that runs the node must own it";
const CLOCK: &str = "record timestamps and retention depend on the clock; synchronize it with NTP";

/// Runs the checks of `ottla start`.
pub(super) fn startup(options: &Options) -> Vec<Finding> {
    let finding = |check: Check| match check.verdict {
        Verdict::Passed => Finding::ok(check.name, check.message),
        verdict => Finding::reported(
            check.name,
            check.message,
            matches!(verdict, Verdict::Failed | Verdict::Unsafe),
        ),
    };
    preflight::check_local(options).into_iter().map(finding).collect()
}

pub(super) fn check(dirs: &[impl AsRef<Path>]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for dir in dirs {
        directory(dir.as_ref(), &mut findings);
    }
    findings.extend([memory(), open_files(), clock(dirs)]);
    findings
}

fn directory(dir: &Path, findings: &mut Vec<Finding>) {
    let name = dir.display();
    match sync_times(dir) {
        Err(error) => {
            findings.push(Finding::failed("directory", format!("{name}: {error}"), NO_DIR));
            return;
        }
        Ok(mut times) => {
            findings.push(Finding::ok("directory", format!("{name} is writable")));
            times.sort_unstable();
            let at = |part: usize| times.get(part).copied().unwrap_or_default();
            let median = at(SYNCS / 2);
            let [median_ms, worst_ms] = [median, at(SYNCS - 1)].map(|t| t.as_secs_f64() * 1000.0);
            let found =
                format!("{name}: {median_ms:.2} ms median, {worst_ms:.2} ms worst of {SYNCS}");
            findings.push(if is_memory(dir) {
                let advice = "the directory is in memory (tmpfs); all data is lost when the machine restarts";
                Finding::warning("fsync", found, advice)
            } else if median > SYNC_SLOW {
                let advice = "every metadata change, and every acknowledgement with flush.messages=1, \
                     waits for an fsync; a local SSD takes a few milliseconds";
                Finding::warning("fsync", found, advice)
            } else {
                Finding::ok("fsync", found)
            });
        }
    }
    match RealDisk::default().space(dir) {
        Err(error) => findings.push(Finding::failed("space", format!("{name}: {error}"), NO_DIR)),
        Ok(space) => {
            let (free, total) = (show_bytes(space.available), show_bytes(space.total));
            let found = format!("{name}: {free} free of {total}");
            let percent = space.available.saturating_mul(100) / space.total.max(1);
            findings.push(if percent < SPACE_OUT {
                let advice = "the broker rejects produce requests when the disk is full; free disk space, \
                     lower retention.ms or retention.bytes, or use a larger disk";
                Finding::failed("space", found, advice)
            } else if percent < SPACE_LOW {
                let advice = "lower retention.ms or retention.bytes before the disk is full";
                Finding::warning("space", found, advice)
            } else {
                Finding::ok("space", found)
            });
        }
    }
}

/// Times repeated writes and fsyncs of a small file.
fn sync_times(dir: &Path) -> io::Result<Vec<Duration>> {
    let path = dir.join(format!(".ottla-doctor-{}", std::process::id()));
    let file = OpenOptions::new().write(true).create_new(true).open(&path);
    let times = file.and_then(|file| time_syncs(&file));
    let removed = fs::remove_file(&path);
    let times = times?;
    removed.map(|()| times)
}

fn time_syncs(mut file: &File) -> io::Result<Vec<Duration>> {
    let mut times = Vec::with_capacity(SYNCS);
    for _ in 0..SYNCS {
        file.write_all(&[0; 4096])?;
        let started = Instant::now();
        ottla_platform::sync_data(file)?;
        times.push(started.elapsed());
    }
    Ok(times)
}

fn is_memory(dir: &Path) -> bool {
    File::open(dir).is_ok_and(|dir| ottla_platform::is_memory_backed(&dir))
}

fn memory() -> Finding {
    let Some(memory) = ottla_platform::memory() else {
        let platform = ottla_platform::NAME;
        return Finding::ok("memory", format!("not reported by the {platform} platform layer"));
    };
    let (total, free) = (memory.total_bytes, memory.available_bytes);
    let limit = ottla_server::cgroup_memory_limit();
    let mut found = format!("{} available of {}", show_bytes(free), show_bytes(total));
    if let Some(limit) = limit {
        found.push_str(&format!(", cgroup limit {}", show_bytes(limit)));
    }
    if free.min(limit.unwrap_or(u64::MAX)) < MEMORY_LOW {
        let advice = "with little memory for the page cache, reads go to the disk";
        Finding::warning("memory", found, advice)
    } else {
        Finding::ok("memory", found)
    }
}

fn open_files() -> Finding {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    let words =
        |limit: Option<u64>| limit.map_or("unlimited".to_owned(), |limit| limit.to_string());
    let found =
        format!("limit {}, can be raised to {}", words(limit.current), words(limit.maximum));
    if limit.current.is_some_and(|current| current < FILES_LOW) {
        let advice = "each partition uses a few file descriptors and each connection uses one; raise the \
             limit with `ulimit -n`, or LimitNOFILE in the systemd unit";
        Finding::warning("open files", found, advice)
    } else {
        Finding::ok("open files", found)
    }
}

/// Checks the system time against [`CLOCK_LEAST`] and the newest file in the data directories.
fn clock(dirs: &[impl AsRef<Path>]) -> Finding {
    let now = now_millis();
    let found = format!("system time is {}", show_millis(now));
    if now < CLOCK_LEAST {
        return Finding::failed("clock", found, CLOCK);
    }
    let newest = dirs.iter().filter_map(|dir| newest_file(dir.as_ref())).max();
    let ahead = newest.and_then(|newest| newest.duration_since(SystemTime::now()).ok());
    match ahead.filter(|ahead| *ahead > CLOCK_AHEAD) {
        Some(ahead) => {
            let ahead = show_duration(i64::try_from(ahead.as_millis()).unwrap_or(i64::MAX));
            let found = format!("{found}, but a file was modified {ahead} in the future");
            Finding::warning("clock", found, CLOCK)
        }
        None => Finding::ok("clock", found),
    }
}

/// The latest modification time in a directory, without recursing.
fn newest_file(dir: &Path) -> Option<SystemTime> {
    let entries = fs::read_dir(dir).ok()?.filter_map(Result::ok);
    entries.filter_map(|entry| entry.metadata().ok()?.modified().ok()).max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_written_to_and_left_as_it_was() {
        let dir = ottla_testkit::scratch("doctor");
        assert_eq!(sync_times(&dir).unwrap().len(), SYNCS);
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 0);
        fs::remove_dir_all(&dir).unwrap();
        let mut findings = Vec::new();
        directory(&dir, &mut findings);
        assert_eq!(findings.len(), 1);
        assert_eq!(findings[0].verdict, super::super::Verdict::Failed);
    }
}
