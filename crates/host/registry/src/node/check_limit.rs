//! The time limit of the work on one request's schemas.

use std::cell::Cell;
use std::time::Duration;

use ottla_platform::thread_cpu_time;
use tokio::time::Instant;

/// Limits the CPU time of the current thread, so that a busy node accepts the same schemas as an idle one.
pub(super) struct CheckLimit {
    cpu_time_max: Duration,
    deadline: Instant,
    /// The earliest time at which the limit can be exceeded. Reading the CPU time takes a system call.
    due_at: Cell<Instant>,
}

impl CheckLimit {
    /// The work also ends at the request's `deadline`.
    pub(super) fn start(cpu_time: Duration, deadline: Instant) -> Self {
        let due_at = Cell::new(deadline.min(Instant::now() + cpu_time));
        Self { cpu_time_max: thread_cpu_time() + cpu_time, deadline, due_at }
    }

    pub(super) fn is_exceeded(&self) -> bool {
        let now = Instant::now();
        if now < self.due_at.get() {
            return false;
        }
        let left = self.cpu_time_max.saturating_sub(thread_cpu_time());
        self.due_at.set(self.deadline.min(now + left));
        now >= self.due_at.get()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CPU_TIME: Duration = Duration::from_millis(50);

    #[test]
    #[allow(clippy::disallowed_methods, reason = "the thread must lose time without using the CPU")]
    fn only_the_time_on_the_cpu_counts() {
        let (limit, started) = (
            CheckLimit::start(CPU_TIME, Instant::now() + Duration::from_hours(1)),
            thread_cpu_time(),
        );
        std::thread::sleep(CPU_TIME * 2);
        assert!(!limit.is_exceeded());
        while !limit.is_exceeded() {}
        assert!((CPU_TIME / 2..CPU_TIME * 4).contains(&thread_cpu_time().saturating_sub(started)));
    }

    #[test]
    fn the_deadline_ends_the_work() {
        assert!(CheckLimit::start(Duration::from_hours(1), Instant::now()).is_exceeded());
    }
}
