//! Moves a member's tasks towards its target assignment, like Kafka's `CurrentAssignmentBuilder`.
//!
//! A member revokes tasks before it receives new ones. A task that only switches between active and
//! standby stays in the member's assignment throughout. Otherwise Kafka Streams would close the
//! task and lose its in-memory stores.

use bytestring::ByteString;

use super::{Assignment, MemberAssignment, MemberState, Tasks};

/// Identifies a task by its subtopology id and partition number.
type Task<'a> = (&'a ByteString, i32);

impl MemberAssignment {
    /// Computes the member's next assignment on the way to its target assignment, `target`. `epoch`
    /// is the epoch of the target assignment.
    ///
    /// `owned` has the tasks that the heartbeat lists as owned. `is_free` says whether the other
    /// members have released a task.
    pub(super) fn reconcile(
        &self,
        target: &Assignment,
        epoch: i32,
        owned: Option<&Assignment>,
        is_free: impl Fn(&ByteString, i32) -> bool,
    ) -> Self {
        let has_revoked = |tasks: &Assignment| owned.is_some_and(|owned| !owned.overlaps(tasks));
        // The member epoch in case the member must revoke tasks now. Each completed revocation advances it by one.
        let revocation_epoch = match self.state {
            MemberState::Stable if self.epoch == epoch => return self.clone(),
            MemberState::Unrevoked if !has_revoked(&self.revoking) => return self.clone(),
            MemberState::Unrevoked => self.epoch.saturating_add(1),
            MemberState::Stable | MemberState::Unreleased => self.epoch,
        };
        let Assignment { active, standby } = &self.assigned;
        // As in Kafka, a task that the member has just revoked can be reassigned to it only at its
        // next heartbeat.
        let is_free = |(id, p): Task<'_>| !self.revoking.has(id, p) && is_free(id, p);
        let revoking = Assignment {
            active: filter(active, |(id, p)| !target.runs(id, p)),
            standby: filter(standby, |(id, p)| !target.has(id, p)),
        };
        let is_revoking = !revoking.is_empty() && !has_revoked(&revoking);
        let next_active = filter(&target.active, |task| {
            contains(active, task) || (!is_revoking && is_free(task))
        });
        let standbys = each(&target.standby).filter(|&task| {
            contains(standby, task) || ((!is_revoking || contains(active, task)) && is_free(task))
        });
        let awaiting_promotion = each(standby)
            .filter(|&task| contains(&target.active, task) && !contains(&next_active, task));
        let assigned = Assignment {
            standby: collect(standbys.chain(awaiting_promotion)),
            active: next_active,
        };
        if is_revoking {
            let (state, since) = (MemberState::Unrevoked, self.since.clone());
            return Self { epoch: revocation_epoch, state, assigned, revoking, since, ..*self };
        }
        let since = each(&assigned.active)
            .map(|(id, p)| ((id.clone(), p), self.active_since(id, p).unwrap_or(epoch)));
        Self {
            epoch,
            previous: self.epoch,
            state: if assigned.includes(target) {
                MemberState::Stable
            } else {
                MemberState::Unreleased
            },
            since: since.collect(),
            assigned,
            revoking: Assignment::default(),
        }
    }

    /// Removes the tasks for which `is_taken` holds, without a revocation. If the target assignment
    /// has them, the member waits until they are released.
    pub(super) fn give_up(&mut self, is_taken: impl Fn(&ByteString, i32) -> bool) {
        let kept = Assignment {
            active: filter(&self.assigned.active, |(id, p)| !is_taken(id, p)),
            standby: filter(&self.assigned.standby, |(id, p)| !is_taken(id, p)),
        };
        if self.state == MemberState::Stable && kept != self.assigned {
            self.state = MemberState::Unreleased;
        }
        self.assigned = kept;
    }
}

impl Assignment {
    /// Whether this assignment has all active tasks of `other` as active tasks, and all standby
    /// tasks of `other` as standby tasks.
    pub(super) fn includes(&self, other: &Self) -> bool {
        self.has_each(other).all(|has| has)
    }

    /// Whether this assignment and `other` have an active task or a standby task in common.
    fn overlaps(&self, other: &Self) -> bool {
        self.has_each(other).any(|has| has)
    }

    fn has_each(&self, other: &Self) -> impl Iterator<Item = bool> {
        let active = each(&other.active).map(|task| contains(&self.active, task));
        active.chain(each(&other.standby).map(|task| contains(&self.standby, task)))
    }
}

pub(super) fn collect<'a>(tasks: impl Iterator<Item = Task<'a>>) -> Tasks {
    let mut all = Tasks::new();
    for (id, partition) in tasks {
        all.entry(id.clone()).or_default().insert(partition);
    }
    all
}

pub(super) fn each(tasks: &Tasks) -> impl Iterator<Item = Task<'_>> {
    tasks.iter().flat_map(|(id, partitions)| partitions.iter().map(move |p| (id, *p)))
}

fn filter(tasks: &Tasks, keep: impl Fn(Task<'_>) -> bool) -> Tasks {
    collect(each(tasks).filter(|task| keep(*task)))
}

fn contains(tasks: &Tasks, (id, partition): Task<'_>) -> bool {
    tasks.get(id).is_some_and(|partitions| partitions.contains(&partition))
}
