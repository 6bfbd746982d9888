//! A timer that wakes its thread only when it expires, and the scheduling state of other threads.

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};

/// A timer that one thread waits for. Other threads can move it without waking that thread.
#[derive(Debug)]
pub struct Alarm(OwnedFd);

impl Alarm {
    /// Creates an alarm that is not set.
    ///
    /// # Errors
    /// The process is out of file descriptors.
    pub fn new() -> io::Result<Self> {
        Ok(Self(timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC)?))
    }

    /// Makes the alarm expire after `delay`, or cancels it.
    pub fn set(&self, delay: Option<Duration>) {
        let zero = Timespec::default();
        // A value of zero would cancel the timer.
        let delay = delay.map(|delay| delay.max(Duration::from_nanos(1)));
        let it_value = delay.and_then(|delay| delay.try_into().ok()).unwrap_or(zero);
        let time = Itimerspec { it_interval: zero, it_value };
        // The call fails only for an invalid descriptor or time.
        let _ = timerfd_settime(&self.0, TimerfdTimerFlags::empty(), &time);
    }

    /// Blocks until the alarm expires. A signal may end the wait early.
    pub fn wait(&self) {
        let _ = rustix::io::read(&self.0, &mut [0; 8]);
    }
}

/// Lets other threads read the scheduling state of one thread.
#[derive(Debug)]
pub struct ThreadState {
    stat_path: Option<PathBuf>,
}

impl ThreadState {
    /// Returns the state of the calling thread.
    #[must_use]
    pub fn of_current_thread() -> Self {
        let directory = fs::read_link("/proc/thread-self").ok();
        Self { stat_path: directory.map(|path| Path::new("/proc").join(path).join("stat")) }
    }

    /// Whether the thread is running or waits for a core; `None` if that is unknown.
    #[must_use]
    pub fn is_runnable(&self) -> Option<bool> {
        let stat = fs::read_to_string(self.stat_path.as_ref()?).ok()?;
        Some(stat.rsplit_once(')')?.1.trim_start().starts_with('R'))
    }
}
