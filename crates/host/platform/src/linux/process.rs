//! The resources and the identity of processes.

use std::fs;
use std::io;

use rustix::io::Errno;
use rustix::process::{Resource, getrlimit, setrlimit};

use crate::{IoCounters, ProcessUsage};

/// Fills `buf` with cryptographically secure random bytes from the operating system.
///
/// # Errors
/// The system has no source of randomness, or denies its use.
pub fn random_bytes(buf: &mut [u8]) -> io::Result<()> {
    let mut filled = 0;
    while let Some(rest) = buf.get_mut(filled..).filter(|rest| !rest.is_empty()) {
        match rustix::rand::getrandom(rest, rustix::rand::GetRandomFlags::empty()) {
            Ok(count) => filled += count,
            Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// The resources that this process uses now.
#[must_use]
pub fn process_usage() -> ProcessUsage {
    let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let page_size = crate::page_size() as u64;
    ProcessUsage {
        cpu_seconds: cpu_seconds(&stat),
        resident_bytes: field(&stat, 24).map(|pages| pages * page_size),
        virtual_bytes: field(&stat, 23),
        threads: field(&stat, 20),
        descriptors: fs::read_dir("/proc/self/fd").ok().map(|entries| entries.count() as u64),
    }
}

/// The user and system CPU time of another process.
///
/// # Errors
/// The process does not exist.
pub fn cpu_seconds_of(pid: u32) -> io::Result<f64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    cpu_seconds(&stat).ok_or_else(|| io::ErrorKind::InvalidData.into())
}

/// The bytes that this process has read from disks and written to them.
#[must_use]
pub fn io_counters() -> Option<IoCounters> {
    let text = fs::read_to_string("/proc/self/io").ok()?;
    let value = |name| text.lines().find_map(|line| line.strip_prefix(name))?.parse().ok();
    Some(IoCounters { read_bytes: value("read_bytes: ")?, write_bytes: value("write_bytes: ")? })
}

/// Identifies the boot and the namespace in which this process's id is valid.
#[must_use]
pub fn pid_space() -> Option<String> {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let namespace = fs::read_link("/proc/self/ns/pid").ok()?;
    Some(format!("{}/{}", boot.trim(), namespace.display()))
}

/// Raises the soft open file limit as far as possible. Returns the effective limit; `None` if it is unlimited.
pub fn raise_open_files_limit() -> Option<u64> {
    let mut limit = getrlimit(Resource::Nofile);
    let soft = limit.current;
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).map_or(soft, |()| limit.current)
}

fn cpu_seconds(stat: &str) -> Option<f64> {
    let ticks = field(stat, 14)? + field(stat, 15)?;
    // SAFETY: the call takes no pointer.
    let ticks_per_second = unsafe { libc::sysconf(libc::_SC_CLK_TCK) };
    Some(ticks as f64 / ticks_per_second.max(1) as f64)
}

/// A field of `proc_pid_stat(5)`. Field 3 follows the command name, which may contain spaces and parentheses.
fn field(stat: &str, number: usize) -> Option<u64> {
    stat.rsplit_once(')')?.1.split_ascii_whitespace().nth(number - 3)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_name_may_hold_parentheses_and_spaces() {
        let stat = "7 (a ) b) S 1 7 7 0 -1 4194560 100 0 0 0 250 50 0 0 20 0 1 0";
        assert_eq!([14, 15, 20].map(|number| field(stat, number)), [Some(250), Some(50), Some(1)]);
        assert_eq!(cpu_seconds("7 (a) S 1"), None);
    }
}
