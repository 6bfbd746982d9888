//! The expected state of groups: committed offsets, generations, assignments and dead letters.

use std::collections::{BTreeMap, BTreeSet};

use crate::violation::{Violation, ViolationKind};

/// The group and partition index of a committed offset.
pub(crate) type CommitKey = (String, i32);

/// The known committed offsets. Every client commits increasing offsets, one at a time.
#[derive(Default)]
pub(crate) struct Commits {
    by_key: BTreeMap<CommitKey, Commit>,
}

#[derive(Default)]
struct Commit {
    requested: i64,
    acknowledged: i64,
}

impl Commits {
    /// Returns the next offset to commit and records it as requested.
    pub(crate) fn next_offset(&mut self, key: &CommitKey) -> i64 {
        let commit = self.by_key.entry(key.clone()).or_default();
        commit.requested += 1;
        commit.requested
    }

    pub(crate) fn acknowledged(&mut self, key: &CommitKey, value: i64) {
        let commit = self.by_key.entry(key.clone()).or_default();
        commit.acknowledged = commit.acknowledged.max(value);
    }

    /// Checks the offset `value` that an OffsetFetch returned (-1 for none). It must be an offset that a
    /// client committed, and at least `floor`, the highest offset acknowledged before the request was sent.
    pub(crate) fn found(
        &mut self,
        key: &CommitKey,
        floor: i64,
        value: i64,
    ) -> Result<(), Violation> {
        let commit = self.by_key.entry(key.clone()).or_default();
        let value = value.max(0);
        let (group, index) = key;
        if value > commit.requested {
            return Err(ViolationKind::CommittedOffsetWrong.with(format!(
                "group {group} partition {index}: offset {value} was never committed"
            )));
        }
        if value < floor.min(commit.acknowledged) {
            return Err(ViolationKind::CommittedOffsetWrong.with(format!(
                "group {group} partition {index}: the offset is {value}, but {} was acknowledged",
                commit.acknowledged
            )));
        }
        commit.acknowledged = commit.acknowledged.max(value);
        Ok(())
    }

    /// The lowest offset that an OffsetFetch sent now may return.
    pub(crate) fn floor(&self, key: &CommitKey) -> i64 {
        self.by_key.get(key).map_or(0, |commit| commit.acknowledged)
    }

    /// Forgets which commits were acknowledged, because a power loss may lose commits that were not synced.
    pub(crate) fn forget(&mut self) {
        for commit in self.by_key.values_mut() {
            commit.acknowledged = 0;
        }
    }
}

/// The generations of classic groups, as reported to their members.
#[derive(Default)]
pub(crate) struct Generations {
    seen: BTreeMap<(String, i32), Generation>,

    /// Whether a generation number may be reused, as when a new coordinator takes over before it was stored.
    pub(crate) may_recur: bool,
}

struct Generation {
    leader: String,

    assigned: BTreeMap<String, Vec<u8>>,
}

impl Generations {
    /// Records a JoinGroup response and checks that the generation has only one leader.
    pub(crate) fn joined(
        &mut self,
        group: &str,
        generation: i32,
        leader: &str,
    ) -> Result<(), Violation> {
        let seen = self.seen.entry((group.to_owned(), generation)).or_insert_with(|| Generation {
            leader: leader.to_owned(),

            assigned: BTreeMap::new(),
        });
        if seen.leader != leader && self.may_recur {
            *seen = Generation { leader: leader.to_owned(), assigned: BTreeMap::new() };
        }
        if seen.leader != leader {
            let first = &seen.leader;
            return Err(ViolationKind::AssignmentConflict.with(format!(
                "generation {generation} of {group} is led by {leader} and {first}"
            )));
        }

        Ok(())
    }

    /// Records a SyncGroup response. Checks that the assignment is unique in the generation and has not
    /// changed.
    pub(crate) fn assigned(
        &mut self,
        group: &str,
        generation: i32,
        member: &str,
        assignment: &[u8],
    ) -> Result<(), Violation> {
        let Some(seen) = self.seen.get_mut(&(group.to_owned(), generation)) else { return Ok(()) };
        let twice =
            seen.assigned.iter().any(|(other, a)| other != member && a.as_slice() == assignment);
        if twice {
            return Err(ViolationKind::AssignmentConflict.with(format!(
                "two members of generation {generation} of {group} have the same assignment"
            )));
        }
        let before = seen.assigned.insert(member.to_owned(), assignment.to_vec());
        if before.is_some_and(|before| before != assignment) {
            return Err(ViolationKind::AssignmentConflict.with(format!(
                "{member} of {group} received two assignments in generation {generation}"
            )));
        }
        Ok(())
    }

    /// Forgets all generations when the broker's process ends.
    pub(crate) fn forget(&mut self) {
        self.seen.clear();
    }
}

/// The partitions that the coordinator assigned to members of consumer, share and streams groups.
#[derive(Default)]
pub(crate) struct Assignments {
    /// The assigned partitions, by group and member.
    current: BTreeMap<&'static str, BTreeMap<usize, Vec<i32>>>,
    /// The owning member, by group, member epoch and partition.
    owners: BTreeMap<(&'static str, i32, i32), usize>,
    /// How often a member of each group has left or paused on purpose.
    pub(crate) disruptions: BTreeMap<&'static str, u64>,
    /// The members of the classic group that await an assignment, with the time of their first JoinGroup request.
    pub(crate) joining: BTreeMap<usize, u64>,
}

impl Assignments {
    pub(crate) fn set(&mut self, group: &'static str, member: usize, partitions: &[i32]) {
        self.current.entry(group).or_default().insert(member, partitions.to_vec());
    }

    /// Checks that no other member owned one of this member's partitions in the same epoch.
    pub(crate) fn check_exclusive(
        &mut self,
        group: &'static str,
        member: usize,
        epoch: i32,
    ) -> Result<(), Violation> {
        for &partition in &self.current[group][&member] {
            let owner = *self.owners.entry((group, epoch, partition)).or_insert(member);
            if owner != member {
                return Err(ViolationKind::AssignmentConflict.with(format!(
                    "members {owner} and {member} of {group} own partition {partition} in epoch {epoch}"
                )));
            }
        }
        Ok(())
    }

    /// Whether each member owns its share of this many partitions.
    pub(crate) fn is_balanced(&self, group: &str, members: usize, partitions: usize) -> bool {
        let owned =
            |member| self.current.get(group).and_then(|all| all.get(&member)).map_or(0, Vec::len);
        (0..members).all(|member| owned(member) >= partitions / members)
    }

    /// The number of members that own a partition now.
    pub(crate) fn owner_count(&self, group: &str, partition: i32) -> usize {
        let members = self.current.get(group).into_iter().flat_map(BTreeMap::values);
        members.filter(|owned| owned.contains(&partition)).count()
    }
}

/// The share group's rejected records and their dead letters, by source partition and offset.
#[derive(Default)]
pub(crate) struct DeadLetters {
    /// Whether all brokers know the group's dead-letter topic.
    pub(crate) is_enabled: bool,
    /// The records for which a rejection was sent, and those among them for which it was confirmed.
    pub(crate) requested: BTreeSet<(i32, i64)>,
    pub(crate) rejected: BTreeSet<(i32, i64)>,
    pub(crate) written: BTreeSet<(i32, i64)>,
}

impl DeadLetters {
    pub(crate) fn missing(&self) -> impl Iterator<Item = &(i32, i64)> {
        self.rejected.difference(&self.written)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_generation_may_have_a_second_leader_only_where_the_coordinator_can_move() {
        for may_recur in [true, false] {
            let mut generations = Generations { may_recur, ..Generations::default() };
            generations.joined("group", 1, "a").unwrap();
            assert_eq!(generations.joined("group", 1, "b").is_ok(), may_recur);
        }
    }

    #[test]
    fn a_power_loss_excuses_an_older_offset_but_none_that_was_never_committed() {
        let (mut commits, key) = (Commits::default(), ("group".to_owned(), 0));
        let offset = commits.next_offset(&key);
        commits.acknowledged(&key, offset);
        assert!(commits.found(&key, offset, -1).is_err());
        commits.forget();
        assert!(commits.found(&key, offset, -1).is_ok());
        assert!(commits.found(&key, offset, offset + 1).is_err());
    }
}
