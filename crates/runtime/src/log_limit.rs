//! Rate limit for messages that a single event can log thousands of times, such as ISR changes.

use std::time::Duration;

use ottla_locks::Mutex;
use ottla_protocol::ids::Monotonic;

const LINES_MAX: u32 = 100;
const WINDOW: Duration = Duration::from_secs(10);

/// Allows 100 log lines per ten seconds and counts the suppressed ones.
#[derive(Debug, Default)]
pub struct LogLimit {
    window: Mutex<Window>,
}

#[derive(Debug, Default)]
struct Window {
    ends: Monotonic,
    lines: u32,
}

impl LogLimit {
    /// Whether another line about `subject` (e.g. "ISR changes") may be logged. This method logs a notice
    /// when suppression begins, and logs the number of suppressed lines on its first call in a later window.
    pub fn allows(&self, subject: &str, now: Monotonic) -> bool {
        let mut window = self.window.lock();
        if now >= window.ends {
            if window.lines > LINES_MAX {
                tracing::info!("suppressed {} log lines about {subject}", window.lines - LINES_MAX);
            }
            *window = Window { ends: now.plus(WINDOW), lines: 0 };
        }
        window.lines = window.lines.saturating_add(1);
        if window.lines == LINES_MAX + 1 {
            tracing::info!("suppressing further log lines about {subject} for up to {WINDOW:?}");
        }
        window.lines <= LINES_MAX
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
