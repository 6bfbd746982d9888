//! Plans a reset of a group's offsets, and finds what would make the coordinator reject all or a part of it.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::ErrorCode;
use ottla_security::Operation;

use crate::admin::reset::{OffsetReset, ResetTarget, TopicScope};
use crate::admin::validate;
use crate::failure::{Failure, Outcome, check};
use crate::{Cluster, TopicPartition};

/// The offsets that a reset would commit.
#[derive(Debug)]
pub struct ResetPlan {
    group: String,
    /// The change of each partition.
    pub resets: Vec<OffsetReset>,
    /// The finished tasks of a share group that would run again.
    repeated: BTreeMap<TopicPartition, i64>,
}

impl Cluster {
    /// Computes the new offsets without committing them. `listed` holds the offsets of [`ResetTarget::File`].
    pub async fn plan_reset(
        &mut self,
        group: &str,
        scopes: &[TopicScope],
        to: &ResetTarget,
        listed: Option<&BTreeMap<TopicPartition, i64>>,
    ) -> Outcome<ResetPlan> {
        let resets = self.plan_offset_reset(group, scopes, to, listed).await?;
        validate::reset_group(group, &resets).map_err(Failure::Usage)?;
        // Such a number may be a date, and clamping it would skip the backlog.
        if let ResetTarget::Number(number) = to
            && !resets.is_empty()
            && resets.iter().all(|reset| reset.to < *number)
        {
            return Err(Failure::Usage(format!(
                "offset {number} is beyond the end of every selected partition; use latest, or a time such as \
                 2026-01-31T12:00"
            )));
        }
        let repeated = self.count_repeated_tasks(group, &resets).await?;
        Ok(ResetPlan { group: group.to_owned(), resets, repeated })
    }
}

impl ResetPlan {
    /// Says why a new offset differs from the requested position, and how many finished tasks it repeats.
    pub fn note(&self, reset: &OffsetReset) -> Option<String> {
        reset.note_with(self.repeated.get(&reset.partition))
    }

    /// Fails if the coordinator would reject an offset. It would commit those of the permitted topics all the same.
    pub async fn check(&self, cluster: &mut Cluster) -> Outcome {
        let id = &self.group;
        let members = match cluster.describe_any_group(id).await {
            Ok(group) => group.members.len(),
            Err(failure) if failure.is_not_found() => 0,
            Err(failure) => return Err(failure),
        };
        if members > 0 {
            let message = format!("the group has active members ({members})");
            let what = format_args!("cannot reset the offsets of {id}");
            return check(what, ErrorCode::NonEmptyGroup.code(), Some(&message));
        }
        let topics = BTreeSet::from_iter(self.resets.iter().map(|it| it.partition.topic.clone()));
        cluster.require_on_group(id, Operation::Read).await?;
        cluster.require_on_topics(&Vec::from_iter(topics), Operation::Read).await
    }

    /// Checks the plan, and commits its offsets.
    pub async fn apply(&self, cluster: &mut Cluster) -> Outcome {
        self.check(cluster).await?;
        cluster.apply_offset_reset(&self.group, &self.resets).await
    }
}
