//! Decides whether the source may delete records on the destination.
//!
//! A source that returns from a snapshot has older retention settings, and may apply them at once. Any partition of a
//! topic can be the one that shows the restore. Leader epochs do not show it, because a restored source uses them
//! again. So a lower retention or a higher log start offset applies only once every partition of its topic has been
//! validated by a fetch that was sent after the retention was read, or no earlier than the fetch that returned the
//! offset.

use super::shared::{Shared, Topic};

/// The evidence that the partitions of one topic give about their source.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Validation {
    /// Each partition without a gap has been validated at this time or later. `None` if one has never been
    /// validated, or has found that the source has lost its records.
    pub(super) at_ms: Option<i64>,
    /// Whether a partition has stopped at a gap. That is no sign of a restore, but its copy may be the only one.
    pub(super) has_gap: bool,
}

impl Validation {
    pub(super) fn of(shared: &Shared, topic: &Topic) -> Self {
        let claims = shared.claims.borrow();
        let standby = shared.standby.borrow();
        let mut validation = Self { at_ms: Some(i64::MAX), has_gap: false };
        for key in (0..topic.partitions).map(|index| (topic.id, index)) {
            let cause;
            let validated_ms;
            if let Some(claim) = claims.get(&key) {
                cause = claim.checkpoint.borrow().stopped().map(|stop| stop.cause);
                validated_ms = claim.validated_ms.get();
            } else if let Some(checkpoint) = standby.get(&key) {
                cause = checkpoint.stopped().map(|stop| stop.cause);
                validated_ms = checkpoint.synced_ms;
            } else {
                return Self::default();
            }
            match cause {
                // `None` is less than any time, so one partition that was never validated makes `at_ms` `None`.
                None => validation.at_ms = validation.at_ms.min(validated_ms),
                Some(cause) if cause.is_gap() => validation.has_gap = true,
                Some(_) => return Self::default(),
            }
        }
        validation
    }

    /// Whether a log start offset may be copied that a fetch sent at `fetched_ms` has returned. An equal time
    /// suffices, because that fetch itself validates its partitions.
    pub(super) fn allows_log_start(self, fetched_ms: i64) -> bool {
        self.at_ms >= Some(fetched_ms)
    }

    /// Whether settings that retain less may be copied, which were read by `read_ms`. An equal time does not suffice,
    /// because a fetch in the same millisecond may have preceded the read.
    pub(super) fn allows_settings(self, read_ms: i64) -> bool {
        !self.has_gap && self.at_ms > Some(read_ms)
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use ottla_client::TopicPartition;
    use ottla_protocol::Uuid;

    use super::*;
    use crate::checkpoint::{Cause, Checkpoint};
    use crate::run::Options;
    use crate::run::shared::Claim;
    use crate::topics::Origin;

    #[test]
    fn every_partition_must_be_validated_after_the_value_was_read() {
        let id = Uuid::from_u128(1);
        let origin = Origin(String::new());
        let topic = Topic { id, origin, partitions: 2, tombstone_retention_ms: None };
        for (validated_ms, cause, expected) in [
            (Some(200), None, [true, true]),
            (Some(50), None, [false, false]),
            (None, None, [false, false]),
            (Some(200), Some(Cause::SourceTruncated), [false, false]),
            (Some(50), Some(Cause::LogStartPassed), [true, false]),
        ] {
            for is_standby in [false, true] {
                let shared = Shared::new(Options::for_tests(), String::new());
                let claim = |index, validated_ms, checkpoint| {
                    let claim = Claim::new(TopicPartition::new("t", index), id, checkpoint);
                    claim.validated_ms.set(validated_ms);
                    shared.claims.borrow_mut().insert((id, index), Rc::new(claim));
                };
                claim(0, Some(300), Checkpoint::default());
                assert_eq!(Validation::of(&shared, &topic).at_ms, None, "an unclaimed partition");
                let stop = cause.map(|cause| cause.with(""));
                let checkpoint = Checkpoint { stop, synced_ms: validated_ms, ..Default::default() };
                if is_standby {
                    shared.standby.borrow_mut().insert((id, 1), checkpoint);
                } else {
                    claim(1, validated_ms, checkpoint);
                }
                let validation = Validation::of(&shared, &topic);
                let allowed = [validation.allows_log_start(100), validation.allows_settings(100)];
                assert_eq!(allowed, expected, "{validated_ms:?} {cause:?} {is_standby}");
            }
        }
    }
}
