//! Tracks whether local write failures prevent this node from following an otherwise healthy quorum.

use std::time::Duration;

use ottla_protocol::ids::Monotonic;

/// How long a remote leader counts as healthy after it last showed progress. Longer than an election takes.
const LEADER_VALID_FOR: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct WriteHealth {
    failing_since: Option<Monotonic>,
    leader_valid_until: Monotonic,
}

impl WriteHealth {
    /// Records that a remote leader is making progress without this node.
    pub(super) fn leader_is_ahead(&mut self, now: Monotonic) {
        self.leader_valid_until = now.plus(LEADER_VALID_FOR);
    }

    pub(super) fn failed(&mut self, now: Monotonic) {
        self.failing_since.get_or_insert(now);
        self.expire(now);
    }

    pub(super) fn succeeded(&mut self) {
        *self = Self::default();
    }

    /// Clears the failure if no leader is healthy, because this node is then not missing any metadata.
    pub(super) fn expire(&mut self, now: Monotonic) {
        if now >= self.leader_valid_until {
            self.failing_since = None;
        }
    }

    pub(super) fn failing_since(&self) -> Option<Monotonic> {
        self.failing_since
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_counts_only_while_another_leader_makes_progress() {
        let at = |ms| Monotonic(0).plus_millis(ms);
        let mut health = WriteHealth::default();
        health.failed(at(1));
        assert_eq!(health.failing_since(), None);
        for ms in [10, 4000] {
            health.leader_is_ahead(at(ms));
            health.failed(at(ms));
            assert_eq!(health.failing_since(), Some(at(10)));
        }
        health.expire(at(9000));
        assert_eq!(health.failing_since(), None);
    }
}
