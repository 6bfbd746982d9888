//! Calls that need only one implementation.

use std::mem::MaybeUninit;

use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};

/// The signal for a write beyond the file size limit.
pub const SIGXFSZ: i32 = libc::SIGXFSZ;

/// Whether the kernel or the file system lacks the operation. Such an error does not indicate a disk failure.
#[inline]
#[must_use]
pub fn is_unsupported(error: Errno) -> bool {
    // The last two are the same number on Linux, but not on macOS.
    [Errno::INVAL, Errno::NOSYS, Errno::OPNOTSUPP, Errno::NOTSUP].contains(&error)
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

/// Whether this process ignores the signal, as it does SIGHUP under `nohup`.
#[must_use]
pub fn is_signal_ignored(signal: i32) -> bool {
    let mut action = MaybeUninit::<libc::sigaction>::zeroed();
    // SAFETY: without a new action, the call only writes the current one to `action`.
    let result = unsafe { libc::sigaction(signal, std::ptr::null(), action.as_mut_ptr()) };
    // SAFETY: all zeros are a valid `sigaction`, and so is what the call wrote.
    result == 0 && unsafe { action.assume_init() }.sa_sigaction == libc::SIG_IGN
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_ignored_signal_is_reported() {
        // Rust's runtime ignores SIGPIPE, and no process can ignore SIGKILL.
        assert!(is_signal_ignored(libc::SIGPIPE));
        assert!(!is_signal_ignored(libc::SIGKILL));
        assert!(!is_signal_ignored(-1));
    }
}
