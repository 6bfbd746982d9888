//! The resources and the identity of processes.

use std::io;
use std::mem::MaybeUninit;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::{IoCounters, ProcessUsage};

/// The most bytes that one `getentropy` returns.
const ENTROPY_BYTES_MAX: usize = 256;

/// The first soft limit to try if the hard open file limit is unlimited.
const OPEN_FILES_MAX: u64 = 1 << 20;

/// Fills `buf` with cryptographically secure random bytes from the operating system.
///
/// # Errors
/// The system has no source of randomness, or denies its use.
pub fn random_bytes(buf: &mut [u8]) -> io::Result<()> {
    for chunk in buf.chunks_mut(ENTROPY_BYTES_MAX) {
        // SAFETY: the call writes at most `chunk.len()` bytes to `chunk`.
        if unsafe { libc::getentropy(chunk.as_mut_ptr().cast(), chunk.len()) } != 0 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(())
}

/// The resources that this process uses now. POSIX reports only the CPU time.
#[must_use]
pub fn process_usage() -> ProcessUsage {
    #[cfg(target_os = "macos")]
    let usage = macos::usage();
    #[cfg(not(target_os = "macos"))]
    let usage = ProcessUsage::default();
    ProcessUsage { cpu_seconds: cpu_seconds(), ..usage }
}

/// Would return the CPU time of another process.
///
/// # Errors
/// Always unsupported.
pub fn cpu_seconds_of(_pid: u32) -> io::Result<f64> {
    Err(super::unsupported("reading the CPU time of another process"))
}

/// The bytes that this process has read from disks and written to them: unknown.
#[must_use]
pub fn io_counters() -> Option<IoCounters> {
    None
}

/// Identifies the boot and the namespace in which this process's id is valid: unknown.
#[must_use]
pub fn pid_space() -> Option<String> {
    None
}

/// Raises the soft open file limit as far as possible. Returns the effective limit; `None` if it is unlimited.
///
/// The hard limit on macOS is usually unlimited, but the kernel enforces `kern.maxfilesperproc`. Depending on its
/// version, it rejects a higher soft limit or accepts it without effect.
pub fn raise_open_files_limit() -> Option<u64> {
    #[cfg(target_os = "macos")]
    let ceiling = macos::files_per_process();
    #[cfg(not(target_os = "macos"))]
    let ceiling = None;
    raise(getrlimit(Resource::Nofile), ceiling, |limit| setrlimit(Resource::Nofile, limit).is_ok())
}

/// Halves the wanted soft limit until `set` accepts it. It never lowers the limit.
fn raise(limit: Rlimit, ceiling: Option<u64>, mut set: impl FnMut(Rlimit) -> bool) -> Option<u64> {
    let Some(soft) = limit.current else { return ceiling };
    let highest = limit.maximum.into_iter().chain(ceiling).min().unwrap_or(OPEN_FILES_MAX);
    let raised = std::iter::successors(Some(highest), |wanted| Some(wanted / 2))
        .take_while(|wanted| *wanted > soft)
        .find(|wanted| set(Rlimit { current: Some(*wanted), maximum: limit.maximum }));
    Some(raised.unwrap_or(soft).min(ceiling.unwrap_or(u64::MAX)))
}

fn cpu_seconds() -> Option<f64> {
    let mut usage = MaybeUninit::<libc::rusage>::zeroed();
    // SAFETY: the call writes one `rusage` to `usage`.
    let result = unsafe { libc::getrusage(libc::RUSAGE_SELF, usage.as_mut_ptr()) };
    // SAFETY: all zeros are a valid `rusage`, and so is what the call wrote.
    let usage = unsafe { usage.assume_init() };
    let micros =
        |time: libc::timeval| i128::from(time.tv_sec) * 1_000_000 + i128::from(time.tv_usec);
    (result == 0).then(|| (micros(usage.ru_utime) + micros(usage.ru_stime)) as f64 / 1e6)
}

#[cfg(target_os = "macos")]
mod macos {
    use std::mem::MaybeUninit;

    use crate::ProcessUsage;

    pub(super) fn usage() -> ProcessUsage {
        let task = task_info();
        ProcessUsage {
            cpu_seconds: None,
            resident_bytes: task.map(|task| task.pti_resident_size),
            virtual_bytes: task.map(|task| task.pti_virtual_size),
            threads: task.and_then(|task| task.pti_threadnum.try_into().ok()),
            descriptors: std::fs::read_dir("/dev/fd").ok().map(|entries| entries.count() as u64),
        }
    }

    pub(super) fn files_per_process() -> Option<u64> {
        let (mut value, mut size): (libc::c_int, _) = (0, size_of::<libc::c_int>());
        // SAFETY: the name ends with NUL, and the call writes at most `size` bytes to `value`.
        let result = unsafe {
            libc::sysctlbyname(
                c"kern.maxfilesperproc".as_ptr(),
                (&raw mut value).cast(),
                &raw mut size,
                std::ptr::null_mut(),
                0,
            )
        };
        u64::try_from(value).ok().filter(|value| result == 0 && *value > 0)
    }

    fn task_info() -> Option<libc::proc_taskinfo> {
        let pid = i32::try_from(std::process::id()).ok()?;
        let size = i32::try_from(size_of::<libc::proc_taskinfo>()).ok()?;
        let mut info = MaybeUninit::<libc::proc_taskinfo>::zeroed();
        // SAFETY: the call writes at most `size` bytes to `info`.
        let written = unsafe {
            libc::proc_pidinfo(pid, libc::PROC_PIDTASKINFO, 0, info.as_mut_ptr().cast(), size)
        };
        // SAFETY: the struct holds only integers, all of them initialized.
        (written == size).then(|| unsafe { info.assume_init() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_open_file_limit_is_the_highest_that_the_kernel_accepts_and_enforces() {
        for (current, maximum, ceiling, accepted, want) in [
            (Some(256), None, Some(61_440), u64::MAX, Some(61_440)),
            (Some(256), None, None, 10_240, Some(8192)),
            (Some(256), Some(4096), Some(61_440), u64::MAX, Some(4096)),
            (Some(256), None, None, 0, Some(256)),
            (Some(1 << 20), None, Some(61_440), u64::MAX, Some(61_440)),
            (None, None, Some(61_440), u64::MAX, Some(61_440)),
            (Some(0), Some(0), None, 0, Some(0)),
        ] {
            let limit = Rlimit { current, maximum };
            let set = |new: Rlimit| {
                assert!(new.current > current && new.maximum == maximum, "{limit:?}: {new:?}");
                new.current <= Some(accepted)
            };
            assert_eq!(raise(limit, ceiling, set), want, "{limit:?} {ceiling:?} {accepted}");
        }
    }
}
