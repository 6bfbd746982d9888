//! The group offsets of one moment, and the records that the destination needs before it may get them.
//!
//! An application writes its output before it commits the offsets of its input, and any topic may hold that output.
//! So a snapshot has the offsets, and the later high watermark of every selected partition. The mirror must have
//! copied each record below those, unless the source had deleted it before the offsets were read. Kafka Streams
//! purges a record only after it has committed an offset beyond it, so such offsets account for its output too.

use std::collections::BTreeMap;
use std::fmt;

use ottla_client::{Cluster, TopicPartition, now_millis};

use super::shared::Shared;
use crate::checkpoint::{Cause, Checkpoint, State};
use crate::groups::Commits;
use crate::layout::Layout;
use crate::offsets::{self, Bound};
use crate::store::Key;
use crate::topics::is_purged_by_streams;

#[derive(Default)]
pub(super) struct Snapshot {
    pub(super) read_ms: i64,
    pub(super) offsets: BTreeMap<String, Commits>,
    pub(super) is_complete: bool,
    pub(super) layout: Layout,
    pub(super) ends: BTreeMap<TopicPartition, i64>,
    /// The source's log start offsets before the group offsets were read.
    pub(super) starts: BTreeMap<Key, i64>,
}

/// Why the group offsets wait for a partition, from the most ordinary reason to the least.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Hold {
    /// The mirror has yet to copy the records.
    Lag,
    /// The mirror has skipped records, so only a later snapshot can pass.
    Gap,
    /// The end offset is unknown, for this reason.
    Unreadable(String),
    OpenTransaction,
    /// The copy keeps failing with this error.
    Failing(String),
    Stopped(Cause),
    /// The mirror topic cannot be created, for this reason. An ordinary topic may have its name.
    Rejected(String),
}

impl Snapshot {
    /// Returns the log start offset of each partition. Call it before the group offsets are read.
    pub(super) async fn read_starts(shared: &Shared, source: &mut Cluster) -> BTreeMap<Key, i64> {
        let mut starts: BTreeMap<_, _> =
            shared.standby.borrow().iter().map(|(key, it)| (*key, it.first_offset)).collect();
        let mut purged = Vec::new();
        for (key, claim) in shared.claims.borrow().iter() {
            starts
                .insert(*key, claim.source_start.get().max(claim.checkpoint.borrow().first_offset));
            // The last fetch may be older than a purge, whose gap would then void the snapshot.
            if is_purged_by_streams(&claim.name.topic)
                && let Some(route) = claim.route.get()
            {
                purged.push((*key, claim.name.clone(), route.source));
            }
        }
        let leaders = purged.iter().map(|(_, name, leader)| (name.clone(), *leader));
        let found = offsets::list(source, leaders, Bound::LogStart).await;
        for (key, name, _) in &purged {
            if let Ok(log_start) = found.get(name) {
                starts.insert(*key, log_start);
            }
        }
        starts
    }

    /// Removes the gaps that neither this snapshot nor a later one needs.
    pub(super) fn remove_earlier_gaps(&self, shared: &Shared) {
        for (key, claim) in shared.claims.borrow().iter() {
            claim.gaps.borrow_mut().remove_before(self.starts.get(key).copied().unwrap_or(0));
        }
    }

    /// The partitions whose end the mirror has not passed, in the log of the leader that reported it.
    pub(super) fn holds<'a>(
        &'a self,
        shared: &'a Shared,
    ) -> impl Iterator<Item = (&'a TopicPartition, Hold)> {
        self.ends.iter().filter_map(|(name, end)| Some((name, self.hold(shared, name, *end)?)))
    }

    pub(super) fn is_passed(&self, shared: &Shared) -> bool {
        self.holds(shared).next().is_none()
    }

    fn hold(&self, shared: &Shared, name: &TopicPartition, end: i64) -> Option<Hold> {
        let topics = shared.topics.borrow();
        let Some(topic) = topics.get(&name.topic) else {
            if end <= 0 {
                return None;
            }
            let rejection = shared.rejected.borrow().get(&name.topic).cloned();
            return Some(rejection.map_or(Hold::Lag, Hold::Rejected));
        };
        // A topic whose promotion has begun holds no offsets back.
        let topic = topic.as_ref()?;
        if let Err(stop) = topic.origin.find(&self.layout, &name.topic) {
            return Some(Hold::Stopped(stop.cause));
        }
        let key = (topic.id, name.partition);
        let needed = self.starts.get(&key).copied().unwrap_or(0)..end;
        if let Some(claim) = shared.claims.borrow().get(&key) {
            let has_skipped = claim.gaps.borrow().overlaps(&needed);
            return self.hold_of_copy(name, end, &claim.checkpoint.borrow(), has_skipped);
        }
        let standby = shared.standby.borrow();
        let Some(checkpoint) = standby.get(&key) else { return Some(Hold::Lag) };
        // A checkpoint has only the end of the last gap.
        let has_skipped = checkpoint.first_offset > needed.start;
        self.hold_of_copy(name, end, checkpoint, has_skipped)
    }

    /// Judges a partition whose copy has begun. `has_skipped` says whether the copy lacks records that this snapshot needs.
    fn hold_of_copy(
        &self,
        name: &TopicPartition,
        end: i64,
        checkpoint: &Checkpoint,
        has_skipped: bool,
    ) -> Option<Hold> {
        if let Some(stop) = checkpoint.stopped() {
            return Some(Hold::Stopped(stop.cause));
        }
        if has_skipped {
            return Some(Hold::Gap);
        }
        let leader_epoch = self.layout.leader(name).map(|leader| leader.epoch);
        let is_validated = checkpoint.validated_epoch >= leader_epoch;
        if checkpoint.position >= end && is_validated {
            return None;
        }
        if checkpoint.state(now_millis()) == State::Failing {
            return Some(Hold::Failing(checkpoint.failure().to_owned()));
        }
        if checkpoint.waits_for_transaction() {
            return Some(Hold::OpenTransaction);
        }
        Some(Hold::Lag)
    }

    /// Drops the ends of deleted topics, which the mirror could never pass. Returns whether the source still has
    /// the others.
    pub(super) fn reconcile(&mut self, later: &Self) -> bool {
        self.ends.retain(|name, _| later.layout.topics.contains_key(&name.topic));
        let id = |snapshot: &Self, name: &TopicPartition| {
            snapshot.layout.topics.get(&name.topic).map(|it| it.id)
        };
        self.ends.iter().all(|(name, end)| {
            later.ends.get(name) >= Some(end) && id(self, name) == id(later, name)
        })
    }
}

impl Hold {
    /// Whether the hold has already lasted longer than a leader change or an ordinary transaction.
    pub(super) const fn needs_operator(&self) -> bool {
        !matches!(self, Self::Lag | Self::Gap | Self::Unreadable(_))
    }
}

impl fmt::Display for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (label, error) = match self {
            Self::Lag => return f.write_str("its records are being copied"),
            Self::Gap => {
                return f.write_str("the source deletes its records before they are copied");
            }
            Self::OpenTransaction => return f.write_str("open transaction"),
            Self::Stopped(cause) => return write!(f, "stopped: {cause}"),
            Self::Unreadable(error) => ("unreadable", error),
            Self::Failing(error) => ("failing", error),
            Self::Rejected(error) => ("no mirror topic", error),
        };
        let error = without_advice(error);
        write!(f, "{label}: {error:.400}")
    }
}

/// Removes the general advice that the client appends to an error message; the log has it. Only the text is
/// available for an error in a checkpoint, which another instance or an earlier release may have written.
fn without_advice(error_message: &str) -> &str {
    error_message.split_once("; run `").map_or(error_message, |(cause, _)| cause)
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use ottla_client::failure::check;
    use ottla_protocol::{ErrorCode, Uuid};

    use super::*;
    use crate::layout::{Leader, TopicLayout};
    use crate::run::Options;
    use crate::run::shared::{Claim, Topic};
    use crate::topics::Origin;

    /// A snapshot that needs offsets 10 to 99 of one partition, which the mirror has passed.
    fn passed() -> (Shared, Rc<Claim>, Snapshot) {
        let (name, id) = (TopicPartition::new("t", 0), Uuid::from_u128(1));
        let original = TopicLayout { id, leaders: [(0, Leader { id: 1, epoch: 3 })].into() };
        let mut snapshot = Snapshot::default();
        let origin = Origin::new(&snapshot.layout, &original);
        snapshot.layout.topics.insert("t".to_owned(), original);
        snapshot.ends.insert(name.clone(), 100);
        snapshot.starts.insert((id, 0), 10);
        let shared = Shared::new(Options::for_tests(), String::new());
        let topic = Topic { id, origin, partitions: 1, tombstone_retention_ms: None };
        shared.topics.borrow_mut().insert("t".to_owned(), Some(topic));
        let checkpoint =
            Checkpoint { position: 500, validated_epoch: Some(3), ..Checkpoint::default() };
        let claim = Rc::new(Claim::new(name, id, checkpoint));
        shared.claims.borrow_mut().insert((id, 0), Rc::clone(&claim));
        (shared, claim, snapshot)
    }

    #[test]
    fn only_a_gap_in_the_records_that_a_snapshot_needs_voids_it() {
        for (gaps, is_passed) in [
            (vec![0..10, 100..300], true),
            (vec![0..5, 5..11], false),
            (vec![99..120, 200..300], false),
            (vec![0..10, 50..51, 200..300], false),
        ] {
            let (shared, claim, snapshot) = passed();
            gaps.iter().for_each(|gap| claim.gaps.borrow_mut().push(gap.clone()));
            assert_eq!(snapshot.is_passed(&shared), is_passed, "{gaps:?}");
        }
    }

    #[test]
    fn the_gaps_of_a_long_hold_do_not_void_later_snapshots() {
        let (shared, claim, mut snapshot) = passed();
        (0..40).for_each(|at| claim.gaps.borrow_mut().push(at * 2..at * 2 + 1));
        snapshot.starts.insert((claim.topic_id, 0), 80);
        snapshot.remove_earlier_gaps(&shared);
        claim.gaps.borrow_mut().push(200..300);
        assert!(snapshot.is_passed(&shared));
    }

    #[test]
    fn a_gap_that_another_instance_has_skipped_voids_a_snapshot() {
        for (first_offset, is_passed) in [(10, true), (11, false)] {
            let (shared, claim, snapshot) = passed();
            shared.claims.take();
            let checkpoint = Checkpoint { first_offset, ..claim.checkpoint.take() };
            shared.standby.borrow_mut().insert((claim.topic_id, 0), checkpoint.clone());
            assert_eq!(snapshot.is_passed(&shared), is_passed, "standby at {first_offset}");
            let claim = Claim::new(claim.name.clone(), claim.topic_id, checkpoint);
            shared.claims.borrow_mut().insert((claim.topic_id, 0), Rc::new(claim));
            assert_eq!(snapshot.is_passed(&shared), is_passed, "taken over at {first_offset}");
        }
    }

    #[test]
    fn a_hold_omits_the_advice_in_an_error_message() {
        let denied = check("topic t", ErrorCode::TopicAuthorizationFailed.code(), None);
        let message = denied.unwrap_err().to_string();
        assert!(message.contains("ottla acl why"), "{message}");
        assert_eq!(without_advice(&message), "topic t: TOPIC_AUTHORIZATION_FAILED");
        assert_eq!(without_advice("no leader; retrying"), "no leader; retrying");
    }
}
