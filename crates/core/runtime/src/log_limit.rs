//! Rate limits for messages that a client or a single event can log thousands of times, such as ISR changes.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::time::Duration;

use ottla_locks::Mutex;
use ottla_protocol::ids::Monotonic;

const LINES_MAX: u32 = 100;
const WINDOW: Duration = Duration::from_secs(10);

/// The number of sources whose first line a window allows.
const SOURCES_MAX: usize = 100;
/// The number of further lines that those sources share.
const REPEATS_MAX: u32 = 200;

/// Allows 100 log lines per ten seconds and counts the suppressed ones.
#[derive(Debug, Default)]
pub struct LogLimit {
    window: Mutex<Window>,
}

/// A kind of log line with its own rate limit in [`LogLimits`].
#[derive(Debug, Clone, Copy)]
pub struct LogSubject {
    /// The name in the line that counts the suppressed lines, such as "rebalances".
    name: &'static str,
    source_lines_max: u32,
    window: Duration,
}

/// A node's rate limits, by subject.
///
/// A line has a source, such as a topic, a group or a client. The first line of a source does not compete with the
/// repetitions of others.
#[derive(Debug, Default)]
pub struct LogLimits {
    /// A plain lock, so that a log line is no point at which the simulation suspends a job. Nothing blocks under it.
    windows: parking_lot::Mutex<BTreeMap<&'static str, Window>>,
}

#[derive(Debug, Default)]
struct Window {
    ends: Monotonic,
    /// The number of allowed lines, by the hash of their source.
    sources: BTreeMap<u64, u32>,
    repeats: u32,
    suppressed: u64,
}

/// Logs a line at INFO if the first argument, the decision of a rate limit, is true, and otherwise at DEBUG.
#[macro_export]
macro_rules! info_if {
    ($is_allowed:expr, $($line:tt)+) => {
        if $is_allowed {
            tracing::info!($($line)+);
        } else {
            tracing::debug!($($line)+);
        }
    };
}

impl LogLimit {
    /// Whether another line about `subject` (e.g. "ISR changes") may be logged. This method logs a notice
    /// when suppression begins, and logs the number of suppressed lines on its first call in a later window.
    pub fn allows(&self, subject: &str, now: Monotonic) -> bool {
        let mut window = self.window.lock();
        log_suppressed(subject, window.renew(WINDOW, now));
        let is_allowed = window.count((), LINES_MAX);
        if !is_allowed && window.suppressed == 1 {
            tracing::info!("suppressing further log lines about {subject} for up to {WINDOW:?}");
        }
        is_allowed
    }

    /// Like [`LogLimits::allows`], for a component with only one subject.
    pub fn allows_from(&self, subject: LogSubject, source: impl Hash, now: Monotonic) -> bool {
        let mut window = self.window.lock();
        log_suppressed(subject.name, window.renew(subject.window, now));
        window.count(source, subject.source_lines_max)
    }

    /// Like [`LogLimits::flush`], for [`LogLimit::allows_from`].
    pub fn flush(&self, subject: LogSubject, now: Monotonic) {
        let mut window = self.window.lock();
        if window.ends <= now {
            log_suppressed(subject.name, std::mem::take(&mut *window).suppressed);
        }
    }
}

impl LogSubject {
    /// Allows each source `lines_max` lines in ten seconds.
    #[must_use]
    pub const fn per_ten_seconds(name: &'static str, lines_max: u32) -> Self {
        Self { name, source_lines_max: lines_max, window: WINDOW }
    }

    /// Allows each source `lines_max` lines in a minute.
    #[must_use]
    pub const fn per_minute(name: &'static str, lines_max: u32) -> Self {
        Self { name, source_lines_max: lines_max, window: Duration::from_secs(60) }
    }
}

impl LogLimits {
    /// Whether `source` may log another line about `subject`. Counts the line as suppressed if not.
    pub fn allows(&self, subject: LogSubject, source: impl Hash, now: Monotonic) -> bool {
        let mut windows = self.windows.lock();
        let window = windows.entry(subject.name).or_default();
        let suppressed = window.renew(subject.window, now);
        let is_allowed = window.count(source, subject.source_lines_max);
        drop(windows);
        log_suppressed(subject.name, suppressed);
        is_allowed
    }

    /// Logs the number of suppressed lines of each window that has ended at `now`. Call it periodically, and with
    /// [`Monotonic::NEVER`] at shutdown.
    pub fn flush(&self, now: Monotonic) {
        let ended: Vec<_> = self.windows.lock().extract_if(.., |_, it| it.ends <= now).collect();
        for (subject, window) in ended {
            log_suppressed(subject, window.suppressed);
        }
    }
}

impl Window {
    /// Starts a new window if this one has ended. Returns the number of lines that an ended window suppressed.
    fn renew(&mut self, length: Duration, now: Monotonic) -> u64 {
        if now < self.ends {
            return 0;
        }
        std::mem::replace(self, Self { ends: now.plus(length), ..Self::default() }).suppressed
    }

    /// Counts a line, and returns whether it is allowed.
    fn count(&mut self, source: impl Hash, source_lines_max: u32) -> bool {
        let source = BuildHasherDefault::<DefaultHasher>::default().hash_one(source);
        let has_room = self.sources.len() < SOURCES_MAX;
        match self.sources.get_mut(&source) {
            None if has_room => {
                self.sources.insert(source, 1);
                true
            }
            Some(lines) if *lines < source_lines_max && self.repeats < REPEATS_MAX => {
                *lines += 1;
                self.repeats += 1;
                true
            }
            _ => {
                self.suppressed += 1;
                false
            }
        }
    }
}

fn log_suppressed(subject: &str, count: u64) {
    if count > 0 {
        tracing::info!("suppressed {count} log lines about {subject}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_window_allows_a_hundred_lines() {
        let limit = LogLimit::default();
        for (ms, allowed) in [(0, 100), (9_999, 0), (10_000, 100)] {
            let now = Monotonic(0).plus_millis(ms);
            assert_eq!((0..150).filter(|_| limit.allows("tests", now)).count(), allowed, "at {ms}");
        }
    }
}
