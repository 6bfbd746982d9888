//! What ShareFetch and ShareAcknowledge share: who asks, and what becomes of acknowledgements.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytestring::ByteString;
use ottla_coordinator::{Acknowledge, ShareKey};
use ottla_protocol::{ErrorCode, Uuid};
use ottla_runtime::wait::Promise;
use ottla_security::Resource;

use super::Operation;
use crate::request::context::Context;
use crate::share::{Member, settings};

/// The type of an acknowledgement that asks for more time.
const RENEW: i8 = 4;

/// A partition in the requests of members.
pub(super) type Place = (Uuid, i32);

/// What becomes of the acknowledgements for partitions.
#[derive(Default)]
pub(super) struct Acknowledged(BTreeMap<Place, Outcome>);

enum Outcome {
    Known(ErrorCode),
    /// It is being stored.
    Stored(Arc<Promise<ErrorCode>>),
}

/// The member that a request comes from.
///
/// # Errors
/// INVALID_REQUEST, GROUP_AUTHORIZATION_FAILED.
pub(super) fn member(
    ctx: &Context<'_>,
    group: Option<&ByteString>,
    id: Option<&ByteString>,
) -> Result<Member, ErrorCode> {
    // Copied: a session outlives the frame that the names are slices of.
    let own = |text: Option<&ByteString>| -> Result<ByteString, ErrorCode> {
        let text = text.filter(|text| !text.is_empty()).ok_or(ErrorCode::InvalidRequest)?;
        Ok(ByteString::from(&**text))
    };
    let member = Member { group: own(group)?, id: own(id)? };
    ctx.check(Operation::Read, Resource::Group(&member.group))?;
    Ok(member)
}

impl Acknowledged {
    /// Applies what a member says of records in one partition.
    pub(super) fn apply(
        &mut self,
        ctx: &Context<'_>,
        member: &Member,
        place: Place,
        (said, may_renew): (&[Acknowledge], bool),
    ) {
        let done = acknowledge(ctx, member, place, said, may_renew);
        if done.is_ok() {
            for one in said {
                // One type for all, or one for each.
                let each = if one.types.len() == 1 {
                    (one.last - one.first + 1).unsigned_abs()
                } else {
                    1
                };
                one.types.iter().for_each(|kind| ctx.metrics.count_acknowledged(*kind, each));
            }
        }
        let outcome = match done {
            Ok(None) => Outcome::Known(ErrorCode::None),
            Ok(Some(promise)) => Outcome::Stored(promise),
            Err(error) => Outcome::Known(error),
        };
        self.0.insert(place, outcome);
    }

    /// Whether all is known; if not, the request is looked at again when more is.
    pub(super) fn are_known(&mut self, ctx: &Context<'_>) -> bool {
        let mut are_known = true;
        for outcome in self.0.values_mut() {
            if let Outcome::Stored(promise) = outcome {
                match promise.take(ctx.waiter) {
                    Some(error) => *outcome = Outcome::Known(error),
                    None => are_known = false,
                }
            }
        }
        are_known
    }

    /// Whether something is being stored.
    pub(super) fn are_pending(&self) -> bool {
        self.0.values().any(|outcome| matches!(outcome, Outcome::Stored(_)))
    }

    /// The error for a partition; `None`: nothing was said of it.
    pub(super) fn error(&self, place: Place) -> Option<ErrorCode> {
        self.0.get(&place).map(|outcome| match outcome {
            Outcome::Known(error) => *error,
            Outcome::Stored(_) => ErrorCode::RequestTimedOut,
        })
    }

    /// All partitions that something was said of.
    pub(super) fn places(&self) -> impl Iterator<Item = Place> + '_ {
        self.0.keys().copied()
    }
}

fn acknowledge(
    ctx: &Context<'_>,
    member: &Member,
    (topic_id, partition): Place,
    said: &[Acknowledge],
    may_renew: bool,
) -> Result<Option<Arc<Promise<ErrorCode>>>, ErrorCode> {
    let unknown = ErrorCode::UnknownTopicOrPartition;
    let topic = ctx.image.topic_by_id(topic_id).ok_or(unknown)?;
    ctx.check(Operation::Read, Resource::Topic(&topic.name))?;
    if said.iter().any(|one| one.types.contains(&RENEW)) {
        if !may_renew {
            return Err(ErrorCode::InvalidRequest);
        }
        if !settings(ctx.cache, &member.group).share_renew_acknowledge {
            return Err(ErrorCode::InvalidRecordState);
        }
    }
    ctx.partitions.find(topic, partition)?;
    let key = ShareKey { group: member.group.clone(), topic_id, partition };
    let shared = ctx.shares.get(&key).ok_or(unknown)?;
    let change = shared.acknowledge(&member.id, said, ctx.now)?;
    Ok(change.map(|change| ctx.shares.persist(&shared, change)))
}
