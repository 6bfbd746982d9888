//! Calls that need only one implementation.

use std::fs::File;
use std::mem::MaybeUninit;
use std::time::Duration;

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};

/// The signal for a write beyond the file size limit.
pub const SIGXFSZ: i32 = libc::SIGXFSZ;

/// Whether the kernel or the file system lacks the operation. Such an error does not indicate a disk failure.
#[inline]
#[must_use]
pub fn is_unsupported(error: Errno) -> bool {
    // The last two are the same number on Linux, but not on macOS.
    [Errno::INVAL, Errno::NOSYS, Errno::OPNOTSUPP, Errno::NOTSUP].contains(&error)
}

/// The CPU time that the calling thread has used.
#[must_use]
pub fn thread_cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

/// Returns the start of the hole at the end of a sparse file, or its length. Moves the file's cursor.
///
/// # Errors
/// The file system does not report holes, or an I/O error occurs.
pub fn data_end(file: &File) -> Result<u64, Errno> {
    let mut end = 0;
    loop {
        match seek(file, SeekFrom::Data(end)) {
            Ok(data) => end = seek(file, SeekFrom::Hole(data))?.max(end + 1),
            Err(Errno::NXIO) => return Ok(end),
            Err(error) => return Err(error),
        }
    }
}

/// The effective user id of this process.
#[must_use]
pub fn user_id() -> u32 {
    rustix::process::geteuid().as_raw()
}

/// The soft open file limit; `None` if it is unlimited.
#[must_use]
pub fn open_files_limit() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

/// The size of a memory page in bytes.
///
/// `rustix::param` panics before Linux 6.4 if `/proc/self/auxv` is unreadable, so this calls the C library.
#[must_use]
pub fn page_size() -> usize {
    // SAFETY: the call takes no pointer.
    let bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) };
    // POSIX requires a positive value.
    usize::try_from(bytes).unwrap_or(1)
}

/// Whether this process ignores the signal, as it does SIGHUP under `nohup`.
#[must_use]
pub fn is_signal_ignored(signal: i32) -> bool {
    let mut action = MaybeUninit::<libc::sigaction>::zeroed();
    // SAFETY: without a new action, the call only writes the current one to `action`.
    let result = unsafe { libc::sigaction(signal, std::ptr::null(), action.as_mut_ptr()) };
    // SAFETY: all zeros are a valid `sigaction`, and so is what the call wrote.
    result == 0 && unsafe { action.assume_init() }.sa_sigaction == libc::SIG_IGN
}

/// Blocks SIGPIPE as [`block_signal`] does. `sendfile` to a closed socket raises that signal, which ends a
/// process that does not ignore it.
pub fn block_sigpipe() {
    block_signal(libc::SIGPIPE);
}

/// Blocks a signal on the calling thread and on the threads that it starts later.
pub fn block_signal(signal: i32) {
    let mut set = MaybeUninit::<libc::sigset_t>::zeroed();
    // SAFETY: `sigemptyset` initializes `set`. The calls fail only for an invalid signal or operation.
    unsafe {
        libc::sigemptyset(set.as_mut_ptr());
        libc::sigaddset(set.as_mut_ptr(), signal);
        libc::pthread_sigmask(libc::SIG_BLOCK, set.as_ptr(), std::ptr::null_mut());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_size_is_the_kernels() {
        assert_eq!(page_size(), rustix::param::page_size());
    }

    fn is_sigpipe_blocked() -> bool {
        let mut set = MaybeUninit::<libc::sigset_t>::zeroed();
        // SAFETY: without a new mask, the first call only writes the current one to `set`.
        unsafe {
            libc::pthread_sigmask(libc::SIG_BLOCK, std::ptr::null(), set.as_mut_ptr());
            libc::sigismember(set.as_ptr(), libc::SIGPIPE) == 1
        }
    }

    #[test]
    fn sigpipe_is_blocked_only_on_the_thread_and_its_descendants() {
        let before = is_sigpipe_blocked();
        let blocking = std::thread::spawn(|| {
            block_sigpipe();
            std::thread::spawn(is_sigpipe_blocked).join().unwrap()
        });
        assert!(blocking.join().unwrap());
        assert_eq!(is_sigpipe_blocked(), before);
    }

    #[test]
    fn only_an_ignored_signal_is_reported() {
        // Rust's runtime ignores SIGPIPE, and no process can ignore SIGKILL.
        assert!(is_signal_ignored(libc::SIGPIPE));
        assert!(!is_signal_ignored(libc::SIGKILL));
        assert!(!is_signal_ignored(-1));
    }
}
