//! Helpers of ShareFetch and ShareAcknowledge: member validation and acknowledgement handling.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytestring::ByteString;
use ottla_config::GroupConfig;
use ottla_coordinator::{Acknowledge, ShareKey};
use ottla_metadata::features::SHARE_VERSION;
use ottla_protocol::ids::PartitionIndex;
use ottla_protocol::{ErrorCode, Uuid};
use ottla_runtime::wait::Promise;
use ottla_security::Resource;

use super::Operation;
use crate::request::context::Context;
use crate::share::{Member, retry_backoff};

/// The acknowledgement type that renews a record's acquisition lock.
const RENEW: i8 = 4;

/// A topic id and a partition index.
pub(super) type PartitionId = (Uuid, i32);

/// The results of a request's acknowledgements, by partition.
#[derive(Default)]
pub(super) struct Acknowledgements(BTreeMap<PartitionId, Outcome>);

enum Outcome {
    Known(ErrorCode),
    /// The share coordinator is still persisting the change.
    Persisting(Arc<Promise<ErrorCode>>),
}

/// Whether the feature level disables share groups.
pub(super) fn is_disabled(ctx: &Context<'_>) -> bool {
    ctx.image.feature(SHARE_VERSION) == 0
}

/// Identifies the member that sent a request.
///
/// # Errors
/// UNSUPPORTED_VERSION if share groups are disabled.
/// INVALID_REQUEST for a missing group or member id; GROUP_AUTHORIZATION_FAILED without Read on the group.
pub(super) fn member(
    ctx: &Context<'_>,
    group: Option<&ByteString>,
    id: Option<&ByteString>,
) -> Result<Member, ErrorCode> {
    if is_disabled(ctx) {
        return Err(ErrorCode::UnsupportedVersion);
    }
    // Copy the ids: they point into the request's buffer, which the session would keep allocated.
    let own = |text: Option<&ByteString>| -> Result<ByteString, ErrorCode> {
        let text = text.filter(|text| !text.is_empty()).ok_or(ErrorCode::InvalidRequest)?;
        Ok(ByteString::from(&**text))
    };
    let member = Member { group: own(group)?, id: own(id)? };
    ctx.check(Operation::Read, Resource::Group(&member.group))?;
    Ok(member)
}

/// The leader's id and epoch, if `error` means that the partition's leadership has moved.
pub(super) fn current_leader(
    ctx: &Context<'_>,
    id: PartitionId,
    error: Option<ErrorCode>,
) -> Option<(i32, i32)> {
    let has_moved = matches!(error?, ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch);
    has_moved.then(|| ctx.leader_of(id.0, "", id.1))
}

impl Acknowledgements {
    /// Applies a member's acknowledgements for one partition.
    pub(super) fn apply(
        &mut self,
        ctx: &Context<'_>,
        member: &Member,
        id: PartitionId,
        batches: &[Acknowledge],
        may_renew: bool,
        settings: &GroupConfig,
    ) {
        let done = acknowledge(ctx, member, id, batches, may_renew, settings);
        if done.is_ok() {
            for batch in batches {
                // A batch has either one type for all its offsets or one type per offset.
                let each = if batch.types.len() == 1 {
                    (batch.last - batch.first + 1).unsigned_abs()
                } else {
                    1
                };
                batch.types.iter().for_each(|kind| ctx.metrics.count_acknowledged(*kind, each));
            }
        }
        let outcome = match done {
            Ok(None) => Outcome::Known(ErrorCode::None),
            Ok(Some(promise)) => Outcome::Persisting(promise),
            Err(error) => Outcome::Known(error),
        };
        self.0.insert(id, outcome);
    }

    /// Whether all results are known. If not, the request's waiter is registered for the pending ones.
    pub(super) fn are_known(&mut self, ctx: &Context<'_>) -> bool {
        let mut are_known = true;
        for outcome in self.0.values_mut() {
            if let Outcome::Persisting(promise) = outcome {
                match promise.take(ctx.waiter) {
                    Some(error) => *outcome = Outcome::Known(error),
                    None => are_known = false,
                }
            }
        }
        are_known
    }

    /// Whether any change is still being persisted.
    pub(super) fn are_pending(&self) -> bool {
        self.0.values().any(|outcome| matches!(outcome, Outcome::Persisting(_)))
    }

    /// A partition's result; `None` if the request acknowledged nothing in it.
    pub(super) fn error(&self, id: PartitionId) -> Option<ErrorCode> {
        self.0.get(&id).map(|outcome| match outcome {
            Outcome::Known(error) => *error,
            Outcome::Persisting(_) => ErrorCode::RequestTimedOut,
        })
    }

    /// The partitions that have acknowledgements.
    pub(super) fn partitions(&self) -> impl Iterator<Item = PartitionId> + '_ {
        self.0.keys().copied()
    }
}

fn acknowledge(
    ctx: &Context<'_>,
    member: &Member,
    (topic_id, partition): PartitionId,
    batches: &[Acknowledge],
    may_renew: bool,
    settings: &GroupConfig,
) -> Result<Option<Arc<Promise<ErrorCode>>>, ErrorCode> {
    let unknown = ErrorCode::UnknownTopicOrPartition;
    let topic = ctx.image.topic_by_id(topic_id).ok_or(ErrorCode::UnknownTopicId)?;
    if !is_well_formed(batches, may_renew) {
        return Err(ErrorCode::InvalidRequest);
    }
    ctx.check(Operation::Read, Resource::Topic(&topic.name))?;
    topic.partition(PartitionIndex(partition)).ok_or(unknown)?;
    if batches.is_empty() {
        return Ok(None);
    }
    ctx.partitions.find(topic, partition)?;
    let key = ShareKey { group: member.group.clone(), topic_id, partition };
    let shared = ctx.shares.get(&key).ok_or(unknown)?;
    if batches.iter().any(|batch| batch.types.contains(&RENEW)) && !settings.share_renew_acknowledge
    {
        return Err(ErrorCode::InvalidRecordState);
    }
    shared.configure(settings, retry_backoff(ctx.cache, &member.group));
    let change = shared.acknowledge(&member.id, batches, ctx.now)?;
    Ok(change.map(|change| ctx.shares.persist(&shared, change)))
}

/// Whether the batches are in ascending order, and each has one valid type for all offsets or one per offset.
fn is_well_formed(batches: &[Acknowledge], may_renew: bool) -> bool {
    let is_valid = |batch: &Acknowledge| {
        let offsets = i128::from(batch.last) - i128::from(batch.first) + 1;
        offsets > 0
            && [1, offsets].contains(&(batch.types.len() as i128))
            && batch
                .types
                .iter()
                .all(|kind| (0..RENEW).contains(kind) || (may_renew && *kind == RENEW))
    };
    batches.iter().all(is_valid) && batches.is_sorted_by(|a, b| a.last <= b.first)
}
