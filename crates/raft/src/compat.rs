//! Keeps renamed types available under the names that earlier releases used. These are re-exports,
//! because enum variants cannot be imported through a type alias.

pub use crate::follower::{FetchAction as Follow, OutboundFetch as FetchOrder};
pub use crate::message::{
    BeginEpochRequest as Claim, EndEpochRequest as EndOfEpoch, OutboundRequest as Order,
    RaftRequest as Ask, RaftResponse as Said, Rejection as Refusal, RequestOutcome as Answer,
    VoteResult as VoteAnswer,
};
pub use crate::progress::FetchValidation as FetchPlace;
