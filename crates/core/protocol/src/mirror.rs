//! The requests with which `ottla mirror` changes a mirror topic.
//!
//! Each carries a condition that the broker checks together with the change. A request that arrives after a
//! promotion therefore changes nothing, however long it was delayed.

use crate::codec::{UnknownTaggedField, UnknownTaggedFields};
use crate::private_tags::MIRROR_CONDITION;
use crate::{ErrorCode, Uuid};

/// The topic setting that holds the [`MirrorState`]. An ordinary topic lacks it.
pub const STATE_KEY: &str = "ottla.mirror.state";
/// The topic setting that names the source, as `CLUSTER_ID/TOPIC_ID`. Brokers only keep it.
pub const SOURCE_KEY: &str = "ottla.mirror.source";

/// The topic in which mirrors keep their checkpoints and promotions.
pub const STORE_TOPIC: &str = "__ottla_mirror";

/// Marks a Produce request as a mirror's, and means `acks=all`. A broker without mirror topics rejects this value.
pub const MIRROR_ACKS: i16 = -20_312;
/// The error if the topic is not in the state that the request requires.
pub const WRONG_STATE: ErrorCode = ErrorCode::PolicyViolation;
/// The error of a mirror's OffsetCommit for a partition whose offset a client has committed.
pub const FOREIGN_OFFSET: ErrorCode = ErrorCode::DuplicateResource;

/// The state of a mirror topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MirrorState {
    /// Only a mirror appends.
    Active = 0,
    /// Nothing appends, while a promotion commits the last group offsets.
    Promoting = 1,
}

impl MirrorState {
    const ALL: [Self; 2] = [Self::Active, Self::Promoting];

    /// The value of [`STATE_KEY`].
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Promoting => "promoting",
        }
    }

    /// The state with this name.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|state| state.name() == name)
    }
}

/// The mirror topic that a topic's entry in a request requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MirrorCondition {
    /// The topic's id on the destination; zero in CreateTopics.
    pub topic_id: Uuid,
    /// The state before the change.
    pub state: MirrorState,
}

impl MirrorCondition {
    /// The tagged fields of an entry with this condition.
    #[must_use]
    pub fn fields(self) -> UnknownTaggedFields {
        let data = [&self.topic_id.0[..], &[self.state as u8]].concat();
        let mut fields = UnknownTaggedFields::default();
        fields.push(UnknownTaggedField { tag: MIRROR_CONDITION, data: data.into() });
        fields
    }

    /// The condition of an entry, if it has one.
    ///
    /// # Errors
    /// The condition is malformed.
    pub fn of(fields: &UnknownTaggedFields) -> Result<Option<Self>, ErrorCode> {
        let parse = |data: &[u8]| {
            let (id, rest) = data.split_first_chunk()?;
            let state = MirrorState::ALL.into_iter().find(|state| rest == [*state as u8])?;
            Some(Self { topic_id: Uuid(*id), state })
        };
        find(fields, MIRROR_CONDITION)
            .map(|it| parse(it).ok_or(ErrorCode::InvalidRequest))
            .transpose()
    }
}

fn find(fields: &UnknownTaggedFields, tag: u32) -> Option<&[u8]> {
    fields.as_slice().iter().find(|field| field.tag == tag).map(|field| &*field.data)
}
