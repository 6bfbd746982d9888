//! The released types of the group coordinator.

use std::collections::{BTreeMap, BTreeSet};

use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{LeaderEpoch, Monotonic, Now, Offset, ProducerId};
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

use crate::{
    CommandContext, CommittedAt, GroupConfig, GroupCoordinatorAction, GroupCoordinatorShard,
    GroupOperation, GroupResponse, GroupSummary, GroupUndo, LogRecord, Machine, Output,
    ReplayError, ShareGroupState, ShareKey, SharePartitionsUpdate, Ticket, TopicFilter,
};

released_shard! {
    /// The group coordinator's [`Machine`] for one partition of `__consumer_offsets`.
    GroupShard => GroupCoordinatorShard: GroupConfig, Command, Response, GroupAction, GroupUndo
}

impl GroupShard {
    pub fn committed(&self) -> impl Iterator<Item = (&ByteString, &ByteString, i32, i64)> {
        self.live.committed()
    }

    #[must_use]
    pub fn committed_by(&self, group: &str) -> Vec<CommittedAt> {
        self.live.committed_by(group)
    }

    #[must_use]
    pub fn groups_by_state(&self) -> BTreeMap<&'static str, usize> {
        self.live.groups_by_state()
    }

    pub fn share_partitions(&self) -> impl Iterator<Item = ShareKey> {
        self.live.share_partitions()
    }

    pub fn share_state_fenced(&self, key: &ShareKey) -> Output<Self> {
        Self::output(self.live.share_state_fenced(key))
    }

    pub fn summaries(&self) -> impl Iterator<Item = GroupSummary> {
        self.live.summaries()
    }
}

/// An authorized request to a [`GroupShard`].
#[derive(Debug, Clone, PartialEq)]
pub enum Command {
    JoinGroup(JoinGroupRequest),
    SyncGroup(SyncGroupRequest),
    Heartbeat(HeartbeatRequest),
    LeaveGroup(LeaveGroupRequest),
    ConsumerGroupHeartbeat { request: Box<ConsumerGroupHeartbeatRequest>, filter: TopicFilter },
    ShareGroupHeartbeat(Box<ShareGroupHeartbeatRequest>),
    StreamsGroupHeartbeat(Box<StreamsGroupHeartbeatRequest>),
    DescribeStreamsGroups(Vec<ByteString>),
    ShareBegun(ShareKey),
    DescribeShareGroups(Vec<ByteString>),
    LookAtShareGroup(ByteString),
    UninitializeShareGroup(ByteString),
    ChangeShareGroup { group: ByteString, begun: Vec<ShareKey>, ended: Vec<ShareKey> },
    OffsetCommit(OffsetCommitRequest),
    TxnOffsetCommit(TxnOffsetCommitRequest),
    OffsetFetch { group: OffsetFetchRequestGroup, require_stable: bool },
    OffsetDelete(OffsetDeleteRequest),
    DescribeGroups(Vec<ByteString>),
    DescribeConsumerGroups(Vec<ByteString>),
    ListGroups { states: Vec<ByteString>, types: Vec<ByteString> },
    DeleteGroups(Vec<ByteString>),
}

impl Command {
    /// See [`Machine::refuse`].
    #[must_use]
    pub fn refuse(&self, error: ErrorCode) -> Response {
        GroupShard::refuse(self, error)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn into_live(self) -> GroupOperation {
        map_variants! {
            self, Self => GroupOperation,
            [
                JoinGroup(it), SyncGroup(it), Heartbeat(it), LeaveGroup(it), ShareGroupHeartbeat(it),
                OffsetCommit(it), TxnOffsetCommit(it), OffsetDelete(it), DescribeGroups(it), DeleteGroups(it),
                ConsumerGroupHeartbeat { request, filter }, StreamsGroupHeartbeat(it),
                OffsetFetch { group, require_stable }, ListGroups { states, types },
            ],
            Self::DescribeConsumerGroups(it) => GroupOperation::ConsumerGroupDescribe(it),
            Self::DescribeShareGroups(it) => GroupOperation::ShareGroupDescribe(it),
            Self::DescribeStreamsGroups(it) => GroupOperation::StreamsGroupDescribe(it),
            Self::ShareBegun(it) => GroupOperation::ShareGroupStateInitialized(it),
            Self::LookAtShareGroup(it) => GroupOperation::DescribeSharePartitions(it),
            Self::UninitializeShareGroup(it) => GroupOperation::UninitializeShareGroupState(it),
            Self::ChangeShareGroup { group, begun, ended } => {
                // A partition in both lists is about to be deleted.
                let (begun, ended) = (BTreeSet::from_iter(begun), BTreeSet::from_iter(ended));
                let update = SharePartitionsUpdate {
                    initialized: begun.difference(&ended).cloned().collect(),
                    deleting: begun.intersection(&ended).cloned().collect(),
                    deleted: ended.difference(&begun).cloned().collect(),
                };
                GroupOperation::UpdateSharePartitions { group, update }
            }
        }
    }
}

/// The response to a [`Command`].
#[derive(Debug, Clone, PartialEq)]
pub enum Response {
    JoinGroup(JoinGroupResponse),
    SyncGroup(SyncGroupResponse),
    Heartbeat(HeartbeatResponse),
    LeaveGroup(LeaveGroupResponse),
    ConsumerGroupHeartbeat(ConsumerGroupHeartbeatResponse),
    ShareGroupHeartbeat(ShareGroupHeartbeatResponse),
    ShareBegun(ErrorCode),
    StreamsGroupHeartbeat(StreamsGroupHeartbeatResponse, Vec<CreatableTopic>),
    DescribeStreamsGroups(Vec<DescribedStreamsGroup>),
    DescribeShareGroups(Vec<DescribedShareGroup>),
    ShareGroup(Result<ShareGroupState, ErrorCode>),
    OffsetCommit(OffsetCommitResponse),
    TxnOffsetCommit(TxnOffsetCommitResponse),
    OffsetFetch(OffsetFetchResponseGroup),
    OffsetDelete(OffsetDeleteResponse),
    DescribeGroups(Vec<DescribedGroup>),
    DescribeConsumerGroups(Vec<DescribedConsumerGroup>),
    ListGroups(ListGroupsResponse),
    DeleteGroups(Vec<DeletableGroupResult>),
}

impl Response {
    /// See [`Machine::fail`].
    pub fn fail(&mut self, error: ErrorCode) {
        GroupShard::fail(self, error);
    }

    /// Adapts the response to the request's API version.
    #[must_use]
    pub fn for_version(self, version: i16) -> Self {
        Self::from_live(self.into_live().for_version(version))
    }

    fn into_live(self) -> GroupResponse {
        map_variants! {
            self, Self => GroupResponse,
            [
                JoinGroup(it), SyncGroup(it), Heartbeat(it), LeaveGroup(it), ShareGroupHeartbeat(it),
                OffsetCommit(it), TxnOffsetCommit(it), OffsetDelete(it), DescribeGroups(it), DeleteGroups(it),
                ConsumerGroupHeartbeat(it), StreamsGroupHeartbeat(it, topics), OffsetFetch(it), ListGroups(it),
            ],
            Self::DescribeConsumerGroups(it) => GroupResponse::ConsumerGroupDescribe(it),
            Self::DescribeShareGroups(it) => GroupResponse::ShareGroupDescribe(it),
            Self::DescribeStreamsGroups(it) => GroupResponse::StreamsGroupDescribe(it),
            Self::ShareBegun(it) => GroupResponse::ShareGroupStateInitialized(it),
            Self::ShareGroup(it) => GroupResponse::SharePartitions(it),
        }
    }

    #[doc(hidden)]
    #[must_use]
    pub fn from_live(live: GroupResponse) -> Self {
        map_variants! {
            live, GroupResponse => Self,
            [
                JoinGroup(it), SyncGroup(it), Heartbeat(it), LeaveGroup(it), ShareGroupHeartbeat(it),
                OffsetCommit(it), TxnOffsetCommit(it), OffsetDelete(it), DescribeGroups(it), DeleteGroups(it),
                ConsumerGroupHeartbeat(it), StreamsGroupHeartbeat(it, topics), OffsetFetch(it), ListGroups(it),
            ],
            GroupResponse::ConsumerGroupDescribe(it) => Self::DescribeConsumerGroups(it),
            GroupResponse::ShareGroupDescribe(it) => Self::DescribeShareGroups(it),
            GroupResponse::StreamsGroupDescribe(it) => Self::DescribeStreamsGroups(it),
            GroupResponse::ShareGroupStateInitialized(it) => Self::ShareBegun(it),
            GroupResponse::SharePartitions(it) => Self::ShareGroup(it),
            GroupResponse::UpdateSharePartitions(it) => Self::ShareBegun(it),
            later => unreachable!("no released command has the response {later:?}"),
        }
    }
}

/// A request to the share coordinator on behalf of a [`GroupShard`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GroupAction {
    BeginShare { key: ShareKey, state_epoch: i32, start_offset: i64 },
    EndShare(ShareKey),
}

impl GroupAction {
    fn into_live(self) -> GroupCoordinatorAction {
        match self {
            Self::BeginShare { key, state_epoch, start_offset } => {
                GroupCoordinatorAction::InitializeShareGroupState { key, state_epoch, start_offset }
            }
            Self::EndShare(key) => GroupCoordinatorAction::DeleteShareGroupState(key),
        }
    }

    fn from_live(live: GroupCoordinatorAction) -> Option<Self> {
        match live {
            GroupCoordinatorAction::InitializeShareGroupState {
                key,
                state_epoch,
                start_offset,
            } => Some(Self::BeginShare { key, state_epoch, start_offset }),
            GroupCoordinatorAction::DeleteShareGroupState(key) => Some(Self::EndShare(key)),
            _ => None,
        }
    }
}
