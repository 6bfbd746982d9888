//! The released types of the share coordinator.

use std::convert::Infallible;

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{LeaderEpoch, Monotonic, Now, Offset, ProducerId};

use crate::{
    CommandContext, LogRecord, Machine, Output, ReplayError, ShareCoordinatorAction,
    ShareCoordinatorConfig, ShareCoordinatorShard, ShareKey, ShareState, ShareStateOperation,
    ShareStateRequest, StateBatch, Ticket,
};

released_shard! {
    /// The share coordinator's [`Machine`] for one partition of `__share_group_state`.
    ShareStateShard => ShareCoordinatorShard:
        ShareStateConfig, ShareStateCommand, ShareState, ShareStateAction, Infallible
}

/// The broker settings that a [`ShareStateShard`] uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareStateConfig {
    pub updates_per_snapshot: usize,
}

impl ShareStateConfig {
    fn into_live(self) -> ShareCoordinatorConfig {
        ShareCoordinatorConfig {
            updates_per_snapshot: self.updates_per_snapshot,
            ..Default::default()
        }
    }
}

/// A request to a [`ShareStateShard`] for one share partition.
#[derive(Debug, Clone, PartialEq)]
pub struct ShareStateCommand {
    pub key: ShareKey,
    pub ask: ShareStateAsk,
}

/// An operation on a share partition's persisted state.
#[derive(Debug, Clone, PartialEq)]
pub enum ShareStateAsk {
    Initialize {
        state_epoch: i32,
        start_offset: i64,
    },
    Read {
        leader_epoch: i32,
    },
    Write {
        state_epoch: i32,
        leader_epoch: i32,
        start_offset: i64,
        complete_count: i32,
        batches: Vec<StateBatch>,
    },
    Summarize,
    Delete,
}

impl ShareStateCommand {
    fn into_live(self) -> ShareStateRequest {
        let operation = map_variants! {
            self.ask, ShareStateAsk => ShareStateOperation,
            [
                Initialize { state_epoch, start_offset }, Read { leader_epoch }, Delete {},
                Write { state_epoch, leader_epoch, start_offset, complete_count, batches },
            ],
            ShareStateAsk::Summarize => ShareStateOperation::ReadSummary,
        };
        ShareStateRequest { key: self.key, operation }
    }
}

// Both shards respond with this type.
impl ShareState {
    const fn into_live(self) -> Self {
        self
    }

    const fn from_live(live: Self) -> Self {
        live
    }
}

/// A side effect that a [`ShareStateShard`] requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShareStateAction {
    Trim(Offset),
}

impl ShareStateAction {
    fn into_live(self) -> ShareCoordinatorAction {
        let Self::Trim(offset) = self;
        ShareCoordinatorAction::PruneRecords(offset)
    }

    fn from_live(live: ShareCoordinatorAction) -> Option<Self> {
        match live {
            ShareCoordinatorAction::PruneRecords(offset) => Some(Self::Trim(offset)),
            _ => None,
        }
    }
}
