//! Finds the other processes that run this executable.

use std::ffi::OsString;
use std::fs::Metadata;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, Signal, kill_process, pidfd_open, pidfd_send_signal};

/// Another process of the same executable, user and root directory.
#[derive(Debug)]
pub struct Sibling {
    /// The process id.
    pub pid: i32,
    /// The command line, starting with the program's name.
    pub arguments: Vec<OsString>,
    /// The working directory, if it is readable.
    pub directory: Option<PathBuf>,
    /// A pidfd, which still refers to this process if its PID is reused. `None` before Linux 5.3, and under a
    /// seccomp filter that denies the call.
    process: Option<OwnedFd>,
}

impl Sibling {
    /// Sends a signal. With a pidfd, it never reaches another process that has reused the id. Without one, the id must
    /// still belong to this executable and user just before the signal.
    ///
    /// # Errors
    /// `SRCH` if the process has exited.
    pub fn signal(&self, signal: Signal) -> Result<(), Errno> {
        if let Some(process) = &self.process {
            return pidfd_send_signal(process, signal);
        }
        let is_still_sibling =
            Identity::of(self.pid).is_some_and(|it| Some(it) == Identity::of("self"));
        let pid = Pid::from_raw(self.pid).filter(|_| is_still_sibling).ok_or(Errno::SRCH)?;
        kill_process(pid, signal)
    }
}

/// Lists the other processes of this executable and this user, without those in containers.
///
/// # Errors
/// `/proc` is unreadable.
pub fn siblings() -> io::Result<Vec<Sibling>> {
    let entries = std::fs::read_dir("/proc")
        .map_err(|error| io::Error::new(error.kind(), format!("/proc: {error}")))?;
    let pids = entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let this = Identity::of("self").ok_or_else(|| io::Error::other("/proc/self is unreadable"))?;
    let own = i32::try_from(std::process::id()).unwrap_or(0);
    Ok(pids.filter(|pid| *pid != own).filter_map(|pid| sibling(pid, &this)).collect())
}

fn sibling(pid: i32, this: &Identity) -> Option<Sibling> {
    // Open the pidfd first: if the PID is reused during the checks, the new process gets no signal.
    let process = match pidfd_open(Pid::from_raw(pid)?, PidfdFlags::empty()) {
        Ok(process) => Some(process),
        Err(Errno::SRCH) => return None,
        Err(_) => None,
    };
    if Identity::of(pid).as_ref() != Some(this) {
        return None;
    }
    let line = std::fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    let words = line.strip_suffix(b"\0")?.split(|byte| *byte == 0);
    let arguments = words.map(|word| OsString::from_vec(word.to_vec())).collect();
    let directory = std::fs::read_link(format!("/proc/{pid}/cwd")).ok();
    Some(Sibling { pid, arguments, directory, process })
}

/// Identifies a process's executable, user and root directory.
#[derive(Debug, PartialEq, Eq)]
struct Identity {
    user: u32,
    program: PathBuf,
    /// The device and inode of the process's root directory.
    root: (u64, u64),
}

impl Identity {
    /// Reads a process's identity from `/proc`.
    fn of(pid: impl std::fmt::Display) -> Option<Self> {
        let dir = PathBuf::from(format!("/proc/{pid}"));
        let identity = |meta: &Metadata| (meta.dev(), meta.ino());
        Some(Self {
            user: std::fs::metadata(&dir).ok()?.uid(),
            program: installed(&std::fs::read_link(dir.join("exe")).ok()?),
            root: identity(&std::fs::metadata(dir.join("root/.")).ok()?),
        })
    }
}

/// Strips the ` (deleted)` that `/proc` appends to an executable's path after an upgrade replaces it.
fn installed(program: &Path) -> PathBuf {
    let bytes = program.as_os_str().as_bytes();
    let bytes = bytes.strip_suffix(b" (deleted)").unwrap_or(bytes);
    PathBuf::from(OsString::from_vec(bytes.to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_updated_program_is_still_the_same() {
        let path = Path::new("/usr/bin/ottla");
        assert_eq!(installed(Path::new("/usr/bin/ottla (deleted)")), path);
        assert_eq!(installed(path), path);
    }

    #[test]
    fn without_a_pidfd_only_a_process_of_this_program_gets_a_signal() {
        let signal = |pid: u32| {
            let pid = i32::try_from(pid).unwrap();
            Sibling { pid, arguments: Vec::new(), directory: None, process: None }
                .signal(Signal::CONT)
        };
        assert_eq!(signal(std::process::id()), Ok(()));
        assert_eq!(signal(std::os::unix::process::parent_id()), Err(Errno::SRCH));
    }

    #[test]
    fn a_process_of_another_program_or_file_system_is_another() {
        let this = Identity::of("self").unwrap();
        assert_eq!(Identity::of(std::process::id()).as_ref(), Some(&this));
        let other = Identity { root: (0, 0), ..Identity::of("self").unwrap() };
        assert_ne!(other, this);
        assert!(sibling(i32::try_from(std::process::id()).unwrap(), &other).is_none());
    }
}
