//! Moves a member towards its target assignment, like Kafka's `CurrentAssignmentBuilder`. A member
//! revokes partitions first, and gets a partition only after its previous owner has revoked it.

use ottla_protocol::Uuid;
use ottla_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;

use super::{Assigned, MemberAssignment, MemberState, Partitions};

/// The inputs for reconciling a member's current assignment with its target assignment during one
/// heartbeat.
pub(crate) struct Reconciliation<'a> {
    /// The epoch of the target assignment.
    pub(crate) epoch: i32,
    pub(crate) target: &'a Partitions,
    /// The partitions that the heartbeat reports as owned; `None` if it omits them.
    pub(crate) owned: Option<&'a [TopicPartitions]>,
    /// Whether the heartbeat changes the member's subscription.
    pub(crate) has_subscription_changed: bool,
    /// Whether a topic exists and the member subscribes to it.
    pub(crate) is_subscribed: &'a dyn Fn(Uuid) -> bool,
    /// Tests whether a partition is free, which means that no other member owns it.
    pub(crate) is_free: &'a dyn Fn(Uuid, i32) -> bool,
}

/// Computes a member's next assignment on the way to its target assignment. Returns `None` if
/// nothing changes. The caller must update [`MemberAssignment::previous`].
pub(crate) fn step(
    current: &MemberAssignment,
    input: &Reconciliation<'_>,
) -> Option<MemberAssignment> {
    match current.state {
        MemberState::Unrevoked if !input.proves_revoked(&current.revoking) => {
            revoke_unsubscribed(current, input)
        }
        MemberState::Stable if current.epoch == input.epoch => revoke_unsubscribed(current, input),
        _ => Some(next(current, input)),
    }
}

impl Reconciliation<'_> {
    fn proves_revoked(&self, revoking: &Assigned) -> bool {
        self.owned.is_some_and(|owned| {
            owned.iter().all(|topic| {
                let revoking = revoking.get(&topic.topic_id);
                revoking.is_none_or(|p| !topic.partitions.iter().any(|index| p.contains_key(index)))
            })
        })
    }

    fn wants(&self, topic: Uuid, partition: i32) -> bool {
        self.target.get(&topic).is_some_and(|partitions| partitions.contains(&partition))
            && (self.is_subscribed)(topic)
    }
}

/// Revokes the partitions of unsubscribed and deleted topics when a member changes its
/// subscription. This does not wait for a new target assignment. Returns `None` if no partition is
/// revoked.
fn revoke_unsubscribed(
    current: &MemberAssignment,
    input: &Reconciliation<'_>,
) -> Option<MemberAssignment> {
    if !input.has_subscription_changed
        || current.assigned.keys().all(|topic| (input.is_subscribed)(*topic))
    {
        return None;
    }
    let mut current = current.clone();
    let (kept, unsubscribed) = std::mem::take(&mut current.assigned)
        .into_iter()
        .partition::<Assigned, _>(|(topic, _)| (input.is_subscribed)(*topic));
    current.assigned = kept;
    for (topic, partitions) in unsubscribed {
        current.revoking.entry(topic).or_default().extend(partitions);
    }
    if current.state != MemberState::Unrevoked && input.proves_revoked(&current.revoking) {
        current.revoking.clear();
    } else {
        current.state = MemberState::Unrevoked;
    }
    Some(current)
}

fn next(current: &MemberAssignment, input: &Reconciliation<'_>) -> MemberAssignment {
    let (mut assigned, mut revoking) = (Assigned::new(), Assigned::new());
    for (topic, partitions) in &current.assigned {
        for (partition, epoch) in partitions {
            let to = if input.wants(*topic, *partition) { &mut assigned } else { &mut revoking };
            to.entry(*topic).or_default().insert(*partition, *epoch);
        }
    }
    if !revoking.is_empty() && !input.proves_revoked(&revoking) {
        return MemberAssignment { state: MemberState::Unrevoked, assigned, revoking, ..*current };
    }
    let mut state = MemberState::Stable;
    for (topic, partitions) in
        input.target.iter().filter(|(topic, _)| (input.is_subscribed)(**topic))
    {
        for partition in partitions {
            if assigned.get(topic).is_some_and(|has| has.contains_key(partition)) {
                continue;
            }
            if (input.is_free)(*topic, *partition) {
                assigned.entry(*topic).or_default().insert(*partition, input.epoch);
            } else {
                state = MemberState::Unreleased;
            }
        }
    }
    let revoking = Assigned::new();
    MemberAssignment { epoch: input.epoch, state, assigned, revoking, ..*current }
}
