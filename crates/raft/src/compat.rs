//! The released names of renamed types. Unlike a type alias, a re-export also allows imports of an
//! enum's variants.

pub use crate::follower::{FetchAction as Follow, OutboundFetch as FetchOrder};
pub use crate::message::{
    OutboundRequest as Order, RaftRequest as Ask, Rejection as Refusal, VoteResult as VoteAnswer,
};
pub use crate::progress::FetchValidation as FetchPlace;
