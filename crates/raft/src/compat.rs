//! The released names of renamed types. Unlike a type alias, a re-export also allows imports of an
//! enum's variants.

pub use crate::follower::{FetchAction as Follow, OutboundFetch as FetchOrder};
pub use crate::message::{
    BeginEpochRequest as Claim, EndEpochRequest as EndOfEpoch, OutboundRequest as Order,
    RaftRequest as Ask, RaftResponse as Said, Rejection as Refusal, RequestOutcome as Answer,
    VoteResult as VoteAnswer,
};
pub use crate::progress::FetchValidation as FetchPlace;
