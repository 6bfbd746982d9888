//! Since when a partition's followers have had the same log to copy.
//!
//! The leader epoch does not show that: it also rises when the leader only restarts. A broker may skip metadata images, but
//! it replays every record, so the replay tracks what happened in between.

use ottla_protocol::ids::{BrokerId, LeaderEpoch};

use super::PartitionImage;
use crate::placement::RESERVED_DIRECTORIES;

/// The leader epochs in which at most one broker has led, from one log directory, and in which the partition has lost no
/// replica.
///
/// No record stores it, so it begins anew with a snapshot. It therefore does not count when images are compared.
#[derive(Debug, Clone, Copy, Eq)]
pub struct Tenure {
    leader: BrokerId,
    first_epoch: LeaderEpoch,
}

impl Tenure {
    /// Returns a tenure that begins with `leader` in `epoch`.
    #[must_use]
    pub const fn new(leader: BrokerId, epoch: LeaderEpoch) -> Self {
        Self { leader, first_epoch: epoch }
    }

    /// Whether the tenure had already begun in `epoch`.
    #[must_use]
    pub fn includes(self, epoch: LeaderEpoch) -> bool {
        self.first_epoch <= epoch
    }

    /// Returns the tenure after the partition has changed from `old` to `new`.
    pub(super) fn after_change(old: &PartitionImage, new: &PartitionImage) -> Self {
        let current = old.tenure.leader;
        let leader = new.leader().unwrap_or(current);
        let has_lost_replica = old.replicas.iter().any(|id| !new.replicas.contains(id));
        let has_left_directory = old.directory_of(current).is_some_and(|directory| {
            let is_assigned = u128::from_be_bytes(directory.0) >= RESERVED_DIRECTORIES;
            is_assigned && new.directory_of(current) != Some(directory)
        });
        if leader == current && !has_lost_replica && !has_left_directory {
            return old.tenure;
        }
        Self::new(leader, LeaderEpoch(old.leader_epoch.0.saturating_add(1)))
    }
}

impl PartialEq for Tenure {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::Uuid;
    use ottla_protocol::ids::PartitionIndex;
    use ottla_protocol::messages::{PartitionChangeRecord, PartitionRecord, TopicRecord};

    use super::*;
    use crate::Image;
    use crate::image::replay::NO_LEADER_CHANGE;

    fn leader(leader: i32) -> PartitionChangeRecord {
        PartitionChangeRecord { leader, ..Default::default() }
    }

    fn replicas(replicas: &[i32], directories: &[u8]) -> PartitionChangeRecord {
        PartitionChangeRecord {
            replicas: Some(replicas.to_vec()),
            directories: Some(directories.iter().map(|byte| Uuid([*byte; 16])).collect()),
            ..leader(NO_LEADER_CHANGE)
        }
    }

    #[test]
    fn a_record_that_repeats_the_partitions_state_keeps_the_tenure() {
        let topic = TopicRecord { name: "t".into(), topic_id: Uuid([7; 16]), ..Default::default() };
        let topic_id = topic.topic_id;
        let state = |leader_epoch| PartitionRecord {
            topic_id,
            partition_id: 0,
            replicas: vec![1],
            leader: 1,
            leader_epoch,
            ..Default::default()
        };
        let restart = PartitionChangeRecord { topic_id, partition_id: 0, ..leader(1) };
        let mut image = Image::default();
        for record in [topic.into(), state(0).into(), restart.into(), state(1).into()] {
            image.replay(&record).unwrap();
        }
        let partition = image.partition(topic_id, PartitionIndex(0)).unwrap();
        assert!(partition.tenure.includes(LeaderEpoch(0)));
    }

    #[test]
    fn a_tenure_outlasts_only_restarts_and_added_replicas() {
        let first = PartitionRecord {
            replicas: vec![1, 2],
            directories: vec![Uuid([1; 16]), Uuid([2; 16])],
            leader: 1,
            leader_epoch: 5,
            ..Default::default()
        };
        for (case, changes, continues) in [
            ("restarts", vec![leader(-1), leader(1), leader(-1), leader(1)], true),
            ("an added replica", vec![replicas(&[1, 2, 3], &[1, 2, 3])], true),
            ("a follower's new disk", vec![replicas(&[1, 2], &[1, 9])], true),
            ("another leader in between", vec![leader(2), leader(1)], false),
            ("another leader after an outage", vec![leader(-1), leader(2)], false),
            (
                "the leader's new disk",
                vec![leader(-1), replicas(&[1, 2], &[9, 2]), leader(1)],
                false,
            ),
            ("a removed replica", vec![replicas(&[1], &[1]), replicas(&[1, 2], &[1, 2])], false),
        ] {
            let mut partition = PartitionImage::from_record(&first).unwrap();
            for change in &changes {
                partition = partition.changed_by(change).unwrap();
            }
            assert_eq!(partition.tenure.includes(LeaderEpoch(5)), continues, "{case}");
            assert!(!partition.tenure.includes(LeaderEpoch(4)), "{case}");
        }
    }
}
