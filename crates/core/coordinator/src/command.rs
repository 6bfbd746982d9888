//! The inputs and outputs of a group coordinator shard: commands, their responses, and the actions
//! that the broker executes. Kafka's counterpart is the `GroupCoordinator` interface.

use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::consumer_group_describe_response::DescribedGroup as DescribedConsumerGroup;
use ottla_protocol::messages::create_topics_request::CreatableTopic;
use ottla_protocol::messages::delete_groups_response::DeletableGroupResult;
use ottla_protocol::messages::describe_groups_response::DescribedGroup;
use ottla_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use ottla_protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use ottla_protocol::messages::share_group_describe_response::DescribedGroup as DescribedShareGroup;
use ottla_protocol::messages::streams_group_describe_response::DescribedGroup as DescribedStreamsGroup;
use ottla_protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, HeartbeatRequest,
    HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse,
    ListGroupsResponse, OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest,
    OffsetDeleteResponse, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, SyncGroupRequest,
    SyncGroupResponse, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};

use crate::classic::{Member, join_error};
use crate::consumer::TopicFilter;
use crate::machine::coordinator_error;
use crate::offsets::OffsetKey;
use crate::shard::GroupCoordinatorShard;
use crate::share::{ShareGroupState, ShareKey};

/// A request to a group coordinator shard. The broker has already authorized the request.
#[derive(Debug, Clone, PartialEq)]
pub enum GroupOperation {
    /// Joins a classic group. The response waits until the rebalance's join phase completes.
    JoinGroup(JoinGroupRequest),
    /// Fetches a classic member's assignment. The response waits for the group leader's SyncGroup.
    SyncGroup(SyncGroupRequest),
    /// Renews a classic member's session.
    Heartbeat(HeartbeatRequest),
    /// Removes members from a group. Before version 3, a request removes only the member
    /// `member_id`.
    LeaveGroup(LeaveGroupRequest),
    /// Joins, stays in or leaves a consumer group (KIP-848).
    ConsumerGroupHeartbeat {
        /// The heartbeat request. The caller has checked that the client is authorized for the
        /// topics that the request lists by name.
        request: Box<ConsumerGroupHeartbeatRequest>,
        /// The topics that the client is authorized to describe. A regex subscription matches only
        /// these topics.
        filter: TopicFilter,
    },
    /// Joins, stays in or leaves a share group (KIP-932). The caller has checked that the client is
    /// authorized for the subscribed topics.
    ShareGroupHeartbeat(Box<ShareGroupHeartbeatRequest>),
    /// Joins, stays in or leaves a streams group (KIP-1071). The caller has checked that the client
    /// is authorized for the topics of the topology.
    StreamsGroupHeartbeat(Box<StreamsGroupHeartbeatRequest>),
    /// Describes the streams groups with these ids.
    StreamsGroupDescribe(Vec<ByteString>),
    /// Reports that the share coordinator has initialized the state of a share partition.
    ShareGroupStateInitialized(ShareKey),
    /// Describes the share groups with these ids.
    ShareGroupDescribe(Vec<ByteString>),
    /// Returns a share group's epoch, whether it is empty, and its share partitions.
    DescribeSharePartitions(ByteString),
    /// Marks the partitions of an empty share group as uninitialized. The broker sends this command
    /// before it deletes the partitions' state in the share coordinator. If that deletion fails
    /// halfway, the group initializes the partitions again and keeps working.
    UninitializeShareGroupState(ByteString),
    /// Records that an empty share group's offsets were altered or deleted. Creates the group if
    /// necessary.
    UpdateSharePartitions {
        /// The share group's id.
        group: ByteString,
        /// The share partitions that have changed.
        update: SharePartitionsUpdate,
    },
    /// Commits offsets. The caller has removed unknown partitions and resolved topic ids to names.
    OffsetCommit(OffsetCommitRequest),
    /// Commits offsets in a transaction. The caller has removed unknown partitions and resolved
    /// topic ids to names. It has also verified the transaction with the transaction coordinator.
    TxnOffsetCommit(TxnOffsetCommitRequest),
    /// Fetches one group's committed offsets; all of them if `topics` is `None`. The caller has
    /// resolved topic ids to names.
    OffsetFetch {
        /// The group id and the requested partitions.
        group: OffsetFetchRequestGroup,
        /// Whether a pending transactional offset causes UNSTABLE_OFFSET_COMMIT (KIP-447).
        require_stable: bool,
    },
    /// Deletes committed offsets. The caller has removed unknown topics and partitions.
    OffsetDelete(OffsetDeleteRequest),
    /// Describes the classic groups with these ids.
    DescribeGroups(Vec<ByteString>),
    /// Describes the consumer groups with these ids.
    ConsumerGroupDescribe(Vec<ByteString>),
    /// Lists this shard's groups. An empty filter matches every group.
    ListGroups {
        /// The group states to list, case-insensitive (KIP-518).
        states: Vec<ByteString>,
        /// The group types to list, case-insensitive (KIP-848).
        types: Vec<ByteString>,
    },
    /// Deletes the groups with these ids, if they are empty.
    DeleteGroups(Vec<ByteString>),
}

/// How AlterShareGroupOffsets or DeleteShareGroupOffsets changes the state of a share group's partitions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SharePartitionsUpdate {
    /// The partitions whose state was initialized.
    pub initialized: Vec<ShareKey>,
    /// The partitions whose state the broker is about to delete. They become uninitialized, so the group keeps
    /// working if the deletion is interrupted.
    pub deleting: Vec<ShareKey>,
    /// The partitions whose state was deleted. The group forgets them.
    pub deleted: Vec<ShareKey>,
}

/// The response to the [`GroupOperation`] variant of the same name.
///
/// [`GroupResponse::for_version`] adapts it to an older API version.
#[derive(Debug, Clone, PartialEq)]
#[allow(missing_docs, reason = "named after the corresponding commands")]
pub enum GroupResponse {
    JoinGroup(JoinGroupResponse),
    SyncGroup(SyncGroupResponse),
    Heartbeat(HeartbeatResponse),
    LeaveGroup(LeaveGroupResponse),
    ConsumerGroupHeartbeat(ConsumerGroupHeartbeatResponse),
    ShareGroupHeartbeat(ShareGroupHeartbeatResponse),
    ShareGroupStateInitialized(ErrorCode),
    UpdateSharePartitions(ErrorCode),
    /// The heartbeat response, and the internal topics that the broker must create.
    StreamsGroupHeartbeat(StreamsGroupHeartbeatResponse, Vec<CreatableTopic>),
    StreamsGroupDescribe(Vec<DescribedStreamsGroup>),
    ShareGroupDescribe(Vec<DescribedShareGroup>),
    /// The response to `DescribeSharePartitions` and `UninitializeShareGroupState`.
    SharePartitions(Result<ShareGroupState, ErrorCode>),
    OffsetCommit(OffsetCommitResponse),
    TxnOffsetCommit(TxnOffsetCommitResponse),
    OffsetFetch(OffsetFetchResponseGroup),
    OffsetDelete(OffsetDeleteResponse),
    DescribeGroups(Vec<DescribedGroup>),
    ConsumerGroupDescribe(Vec<DescribedConsumerGroup>),
    ListGroups(ListGroupsResponse),
    DeleteGroups(Vec<DeletableGroupResult>),
}

/// A request that the broker sends to the share coordinator on behalf of a group shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GroupCoordinatorAction {
    /// Initializes a share partition's state. Success is reported with [`GroupOperation::ShareGroupStateInitialized`].
    InitializeShareGroupState {
        /// The share partition to initialize.
        key: ShareKey,
        /// The group epoch, which becomes the share partition's state epoch.
        state_epoch: i32,
        /// The share partition's start offset, or -1 to let `share.auto.offset.reset` determine it.
        start_offset: i64,
    },
    /// Deletes a share partition's state.
    DeleteShareGroupState(ShareKey),
}

/// The result of a command or timer in a group coordinator shard: records to append, responses to
/// send, and actions for the broker to execute.
pub(crate) type Output = crate::machine::Output<GroupCoordinatorShard>;

/// Describes how to roll back an in-memory change to the group coordinator if the records of that
/// change fail to append.
#[derive(Debug)]
pub struct GroupUndo(pub(crate) Undo);

/// The kinds of change that a [`GroupUndo`] rolls back.
#[derive(Debug)]
pub(crate) enum Undo {
    /// A JoinGroup created the classic group with this id. The rollback removes the group.
    NewGroup(ByteString),
    /// The leader's SyncGroup set the assignment of the classic group with this id. The rollback
    /// clears the assignment and starts a rebalance.
    Assignment(ByteString),
    /// A static member got a new member id. The rollback restores its old id and state.
    StaticMember {
        group: ByteString,
        old_id: ByteString,
        new_id: ByteString,
        /// The static member's state before it got the new member id.
        old: Box<Member>,
    },
    /// The coordinator emitted tombstones for offsets of deleted topics. The value is the offset
    /// key at which the search for those offsets began. The rollback schedules the search to run
    /// again from that key.
    DeletedTopics(Option<OffsetKey>),
    /// Offset expiration filled a batch with tombstones while it processed the group with this id.
    /// If the append fails, expiration skips the group, because it would otherwise retry at once.
    Expiration(ByteString),
}

impl GroupOperation {
    /// Builds the error response for a command that no coordinator shard can handle, for example
    /// because the shard is loading. Every error field gets `error`, mapped by
    /// [`coordinator_error`].
    ///
    /// As in Kafka, a classic Heartbeat succeeds while the shard is loading. A heartbeat after the
    /// load validates the member.
    #[must_use]
    #[allow(clippy::too_many_lines, reason = "one arm for each command")]
    pub fn refuse(&self, error: ErrorCode) -> GroupResponse {
        let code = coordinator_error(error).code();
        match self {
            Self::JoinGroup(request) => {
                GroupResponse::JoinGroup(join_error(coordinator_error(error), &request.member_id))
            }
            Self::SyncGroup(_) => GroupResponse::SyncGroup(SyncGroupResponse {
                error_code: code,
                ..Default::default()
            }),
            Self::Heartbeat(_) => {
                let loading = error == ErrorCode::CoordinatorLoadInProgress;
                let error_code = if loading { 0 } else { code };
                GroupResponse::Heartbeat(HeartbeatResponse { error_code, ..Default::default() })
            }
            Self::LeaveGroup(_) => GroupResponse::LeaveGroup(LeaveGroupResponse {
                error_code: code,
                ..Default::default()
            }),
            Self::ConsumerGroupHeartbeat { .. } => {
                GroupResponse::ConsumerGroupHeartbeat(ConsumerGroupHeartbeatResponse {
                    error_code: code,
                    ..Default::default()
                })
            }
            Self::ShareGroupHeartbeat(_) => {
                GroupResponse::ShareGroupHeartbeat(ShareGroupHeartbeatResponse {
                    error_code: code,
                    ..Default::default()
                })
            }
            Self::UpdateSharePartitions { .. } => {
                GroupResponse::UpdateSharePartitions(coordinator_error(error))
            }
            Self::ShareGroupStateInitialized(_) => {
                GroupResponse::ShareGroupStateInitialized(coordinator_error(error))
            }
            Self::StreamsGroupHeartbeat(_) => GroupResponse::StreamsGroupHeartbeat(
                crate::streams::heartbeat_error(code),
                Vec::new(),
            ),
            Self::StreamsGroupDescribe(groups) => GroupResponse::StreamsGroupDescribe(
                groups.iter().map(|id| crate::streams::describe_error(id, code)).collect(),
            ),
            Self::DescribeSharePartitions(_) | Self::UninitializeShareGroupState(_) => {
                GroupResponse::SharePartitions(Err(coordinator_error(error)))
            }
            Self::ShareGroupDescribe(groups) => GroupResponse::ShareGroupDescribe(
                groups.iter().map(|id| crate::share::describe_error(id, code)).collect(),
            ),
            Self::OffsetCommit(request) => {
                GroupResponse::OffsetCommit(crate::offsets::commit_response(request, code))
            }
            Self::TxnOffsetCommit(request) => {
                GroupResponse::TxnOffsetCommit(crate::offsets::txn_commit_response(request, code))
            }
            Self::OffsetFetch { group, .. } => {
                GroupResponse::OffsetFetch(OffsetFetchResponseGroup {
                    group_id: group.group_id.clone(),
                    error_code: offset_fetch_error(error).code(),
                    ..Default::default()
                })
            }
            Self::OffsetDelete(_) => GroupResponse::OffsetDelete(OffsetDeleteResponse {
                error_code: code,
                ..Default::default()
            }),
            Self::DescribeGroups(groups) => GroupResponse::DescribeGroups(
                groups.iter().map(|id| crate::admin::describe_error(id, code)).collect(),
            ),
            Self::ConsumerGroupDescribe(groups) => GroupResponse::ConsumerGroupDescribe(
                groups.iter().map(|id| crate::consumer::describe_error(id, code)).collect(),
            ),
            Self::ListGroups { .. } => GroupResponse::ListGroups(ListGroupsResponse {
                error_code: code,
                ..Default::default()
            }),
            Self::DeleteGroups(groups) => GroupResponse::DeleteGroups(
                groups.iter().map(|id| crate::admin::deletion_result(id, code)).collect(),
            ),
        }
    }
}

impl GroupResponse {
    /// Replaces each success code in the response with `error`, mapped by [`coordinator_error`].
    /// Existing errors are kept.
    #[allow(clippy::too_many_lines, reason = "one arm for each response")]
    pub fn fail(&mut self, error: ErrorCode) {
        let code = coordinator_error(error).code();
        let set = |field: &mut i16| {
            if *field == 0 {
                *field = code;
            }
        };
        match self {
            Self::JoinGroup(r) if r.error_code == 0 => {
                *r = join_error(coordinator_error(error), &r.member_id)
            }
            Self::SyncGroup(r) if r.error_code == 0 => {
                *r = SyncGroupResponse { error_code: code, ..Default::default() }
            }
            Self::Heartbeat(r) => set(&mut r.error_code),
            Self::LeaveGroup(r) => {
                r.members.clear();
                set(&mut r.error_code);
            }
            Self::ConsumerGroupHeartbeat(r) if r.error_code == 0 => {
                *r = ConsumerGroupHeartbeatResponse { error_code: code, ..Default::default() }
            }
            Self::ShareGroupHeartbeat(r) if r.error_code == 0 => {
                *r = ShareGroupHeartbeatResponse { error_code: code, ..Default::default() }
            }
            Self::StreamsGroupHeartbeat(r, to_create) if r.error_code == 0 => {
                *r = crate::streams::heartbeat_error(code);
                to_create.clear();
            }
            Self::StreamsGroupDescribe(groups) => {
                for group in groups.iter_mut().filter(|group| group.error_code == 0) {
                    *group = crate::streams::describe_error(&group.group_id, code);
                }
            }
            Self::ShareGroupStateInitialized(r) | Self::UpdateSharePartitions(r)
                if *r == ErrorCode::None =>
            {
                *r = coordinator_error(error)
            }
            Self::SharePartitions(r) if r.is_ok() => *r = Err(coordinator_error(error)),
            Self::ShareGroupDescribe(groups) => {
                for group in groups.iter_mut().filter(|group| group.error_code == 0) {
                    *group = crate::share::describe_error(&group.group_id, code);
                }
            }
            Self::OffsetCommit(r) => {
                r.topics.iter_mut().flat_map(|t| &mut t.partitions).for_each(|p| {
                    set(&mut p.error_code);
                });
            }
            Self::TxnOffsetCommit(r) => {
                r.topics.iter_mut().flat_map(|t| &mut t.partitions).for_each(|p| {
                    set(&mut p.error_code);
                });
            }
            Self::OffsetFetch(r) => {
                r.topics.clear();
                if r.error_code == 0 {
                    r.error_code = offset_fetch_error(error).code();
                }
            }
            Self::OffsetDelete(r) => {
                r.topics.clear();
                set(&mut r.error_code);
            }
            Self::DescribeGroups(groups) => {
                for group in groups.iter_mut().filter(|group| group.error_code == 0) {
                    *group = crate::admin::describe_error(&group.group_id, code);
                }
            }
            Self::ConsumerGroupDescribe(groups) => {
                for group in groups.iter_mut().filter(|group| group.error_code == 0) {
                    *group = crate::consumer::describe_error(&group.group_id, code);
                }
            }
            Self::ListGroups(r) => {
                r.groups.clear();
                set(&mut r.error_code);
            }
            Self::DeleteGroups(results) => results.iter_mut().for_each(|r| set(&mut r.error_code)),
            // These responses already carry an error.
            Self::JoinGroup(_)
            | Self::SyncGroup(_)
            | Self::ConsumerGroupHeartbeat(_)
            | Self::ShareGroupHeartbeat(_)
            | Self::StreamsGroupHeartbeat(..)
            | Self::ShareGroupStateInitialized(_)
            | Self::UpdateSharePartitions(_)
            | Self::SharePartitions(_) => {}
        }
    }

    /// Clears the error codes of responses that can tell a client that it is no longer a group
    /// member. [`GroupResponse::fail`] replaces only success codes, so this lets it replace those errors
    /// too.
    pub(crate) fn clear_membership_errors(&mut self) {
        match self {
            // A member id that the client never receives would block the rebalance until it expires.
            Self::JoinGroup(r) if r.error_code == ErrorCode::MemberIdRequired.code() => {}
            Self::JoinGroup(r) => r.error_code = 0,
            Self::SyncGroup(r) => r.error_code = 0,
            Self::Heartbeat(r) => r.error_code = 0,
            Self::ConsumerGroupHeartbeat(r) => r.error_code = 0,
            Self::ShareGroupHeartbeat(r) => r.error_code = 0,
            Self::StreamsGroupHeartbeat(r, _) => r.error_code = 0,
            Self::OffsetFetch(r) => r.error_code = 0,
            Self::OffsetCommit(r) => {
                r.topics.iter_mut().flat_map(|t| &mut t.partitions).for_each(|p| p.error_code = 0);
            }
            Self::TxnOffsetCommit(r) => {
                r.topics.iter_mut().flat_map(|t| &mut t.partitions).for_each(|p| p.error_code = 0);
            }
            _ => {}
        }
    }

    /// Adapts the response to the request's API version. Older versions represent some errors and
    /// null fields differently.
    #[must_use]
    pub fn for_version(mut self, version: i16) -> Self {
        match &mut self {
            Self::JoinGroup(r) if version < 7 => {
                r.protocol_name.get_or_insert_default();
            }
            Self::LeaveGroup(r) if version < 3 => {
                let first = r.members.first().map_or(0, |m| m.error_code);
                r.error_code = if r.error_code == 0 { first } else { r.error_code };
                r.members.clear();
            }
            Self::DescribeGroups(groups) if version < 6 => {
                for group in groups {
                    if group.error_code == ErrorCode::GroupIdNotFound.code() {
                        group.error_code = 0;
                    }
                    group.error_message = None;
                }
            }
            Self::DeleteGroups(results) if version < 3 => {
                results.iter_mut().for_each(|r| r.error_message = None);
            }
            _ => {}
        }
        self
    }
}

/// Maps `error` to the error code of an OffsetFetch response. COORDINATOR_NOT_AVAILABLE becomes
/// NOT_COORDINATOR, because Java consumers before 3.9 do not retry an OffsetFetch that fails with
/// COORDINATOR_NOT_AVAILABLE.
fn offset_fetch_error(error: ErrorCode) -> ErrorCode {
    match coordinator_error(error) {
        ErrorCode::CoordinatorNotAvailable => ErrorCode::NotCoordinator,
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::messages::offset_commit_request::{
        OffsetCommitRequestPartition, OffsetCommitRequestTopic,
    };

    use super::*;

    fn code_in(response: &GroupResponse) -> Option<i16> {
        match response {
            GroupResponse::JoinGroup(r) => Some(r.error_code),
            GroupResponse::SyncGroup(r) => Some(r.error_code),
            GroupResponse::Heartbeat(r) => Some(r.error_code),
            GroupResponse::LeaveGroup(r) => Some(r.error_code),
            GroupResponse::ConsumerGroupHeartbeat(r) => Some(r.error_code),
            GroupResponse::ShareGroupHeartbeat(r) => Some(r.error_code),
            GroupResponse::ShareGroupStateInitialized(r)
            | GroupResponse::UpdateSharePartitions(r) => Some(r.code()),
            GroupResponse::StreamsGroupHeartbeat(r, _) => Some(r.error_code),
            GroupResponse::StreamsGroupDescribe(groups) => Some(groups[0].error_code),
            GroupResponse::SharePartitions(r) => Some(r.as_ref().err().map_or(0, |e| e.code())),
            GroupResponse::ShareGroupDescribe(groups) => Some(groups[0].error_code),
            GroupResponse::OffsetCommit(r) => Some(r.topics[0].partitions[0].error_code),
            GroupResponse::TxnOffsetCommit(_) => None,
            GroupResponse::OffsetFetch(r) => Some(r.error_code),
            GroupResponse::OffsetDelete(r) => Some(r.error_code),
            GroupResponse::DescribeGroups(groups) => Some(groups[0].error_code),
            GroupResponse::ConsumerGroupDescribe(groups) => Some(groups[0].error_code),
            GroupResponse::ListGroups(r) => Some(r.error_code),
            GroupResponse::DeleteGroups(results) => Some(results[0].error_code),
        }
    }

    #[test]
    fn every_response_type_reports_a_rejection_and_a_failure() {
        let topic = OffsetCommitRequestTopic {
            partitions: vec![OffsetCommitRequestPartition::default()],
            ..Default::default()
        };
        let commit = OffsetCommitRequest { topics: vec![topic], ..Default::default() };
        for command in [
            GroupOperation::JoinGroup(JoinGroupRequest::default()),
            GroupOperation::SyncGroup(SyncGroupRequest::default()),
            GroupOperation::Heartbeat(HeartbeatRequest::default()),
            GroupOperation::LeaveGroup(LeaveGroupRequest::default()),
            GroupOperation::ConsumerGroupHeartbeat {
                request: Box::default(),
                filter: TopicFilter::default(),
            },
            GroupOperation::ShareGroupHeartbeat(Box::default()),
            GroupOperation::StreamsGroupHeartbeat(Box::default()),
            GroupOperation::StreamsGroupDescribe(vec!["g".into()]),
            GroupOperation::ShareGroupDescribe(vec!["g".into()]),
            GroupOperation::OffsetCommit(commit),
            GroupOperation::OffsetFetch { group: Default::default(), require_stable: false },
            GroupOperation::OffsetDelete(OffsetDeleteRequest::default()),
            GroupOperation::DescribeGroups(vec!["g".into()]),
            GroupOperation::ConsumerGroupDescribe(vec!["g".into()]),
            GroupOperation::ListGroups { states: Vec::new(), types: Vec::new() },
            GroupOperation::DeleteGroups(vec!["g".into()]),
        ] {
            let rejected = command.refuse(ErrorCode::NotLeaderOrFollower);
            assert_eq!(code_in(&rejected), Some(16), "{command:?}");
            let mut failed = command.refuse(ErrorCode::None);
            assert_eq!(code_in(&failed), Some(0), "{command:?}");
            let want =
                Some(if matches!(command, GroupOperation::OffsetFetch { .. }) { 16 } else { 15 });
            assert_eq!(code_in(&command.refuse(ErrorCode::RequestTimedOut)), want, "{command:?}");
            failed.fail(ErrorCode::NotEnoughReplicas);
            assert_eq!(code_in(&failed), want, "{command:?}");
            failed.fail(ErrorCode::MessageTooLarge);
            assert_eq!(code_in(&failed), want, "the first reason stays: {command:?}");
        }
    }
    #[test]
    fn a_loading_shard_accepts_heartbeats_and_rejects_other_requests() {
        let loading = ErrorCode::CoordinatorLoadInProgress;
        let heartbeat = GroupOperation::Heartbeat(HeartbeatRequest::default()).refuse(loading);
        assert_eq!(code_in(&heartbeat), Some(0));
        let sync = GroupOperation::SyncGroup(SyncGroupRequest::default()).refuse(loading);
        assert_eq!(code_in(&sync), Some(loading.code()));
    }
}
