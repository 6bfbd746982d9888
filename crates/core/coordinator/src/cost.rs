//! Decides which group commands are too expensive for a network thread.
//!
//! Offset commits and the heartbeats of a group that needs no new assignment cost in proportion to the
//! request and the member's own partitions. The broker already runs descriptions and listings elsewhere.

use crate::command::GroupOperation;
use crate::machine::CommandContext;
use crate::membership::JOIN_EPOCH;
use crate::shard::GroupCoordinatorShard;

/// Up to this many members, the end of a classic rebalance phase is not worth another thread.
const SMALL_CLASSIC_GROUP: usize = 16;

impl GroupCoordinatorShard {
    /// See [`crate::Machine::is_expensive`].
    pub(crate) fn may_take_long(&self, command: &GroupOperation, ctx: &CommandContext) -> bool {
        let is_large = |id| {
            self.consumers.contains_key(id)
                || self
                    .groups
                    .get(id)
                    .is_some_and(|group| group.members.len() > SMALL_CLASSIC_GROUP)
        };
        match command {
            GroupOperation::JoinGroup(request) => is_large(&request.group_id),
            GroupOperation::SyncGroup(request) => is_large(&request.group_id),
            GroupOperation::LeaveGroup(request) => is_large(&request.group_id),
            GroupOperation::ConsumerGroupHeartbeat { request, filter } => {
                request.member_epoch <= JOIN_EPOCH
                    || self.may_update_consumer_group(request, filter, ctx.now)
            }
            GroupOperation::ShareGroupHeartbeat(request) => {
                request.member_epoch <= JOIN_EPOCH || self.may_update_share_group(request)
            }
            GroupOperation::StreamsGroupHeartbeat(request) => {
                request.member_epoch <= JOIN_EPOCH || self.may_update_streams_group(request, ctx)
            }
            GroupOperation::DeleteGroups(_)
            | GroupOperation::UninitializeShareGroupState(_)
            | GroupOperation::UpdateSharePartitions { .. } => true,
            _ => false,
        }
    }
}
