//! What goes into a group shard and what comes out of it.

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
use crate::shard::GroupShard;
use crate::share::{ShareGroupState, ShareKey};

/// A request about groups of this shard, already authorized.
#[derive(Debug, Clone, PartialEq)]
pub enum Command {
    /// Waits until the rebalance it takes part in has gathered its members.
    JoinGroup(JoinGroupRequest),
    /// Waits for the leader's assignment.
    SyncGroup(SyncGroupRequest),
    /// Keeps a member alive.
    Heartbeat(HeartbeatRequest),
    /// Before version 3 `member_id` names the one member that leaves.
    LeaveGroup(LeaveGroupRequest),
    /// A member of a consumer group joins, goes on or leaves (KIP-848).
    ConsumerGroupHeartbeat {
        /// Topics it names are topics that it may know of.
        request: Box<ConsumerGroupHeartbeatRequest>,
        /// Which topics its regular expression may match.
        filter: TopicFilter,
    },
    /// A member of a share group joins, goes on or leaves (KIP-932). As `ConsumerGroupHeartbeat`.
    ShareGroupHeartbeat(Box<ShareGroupHeartbeatRequest>),
    /// A member of a streams group joins, goes on or leaves (KIP-1071). The client may know of all topics
    /// of the topology.
    StreamsGroupHeartbeat(Box<StreamsGroupHeartbeatRequest>),
    /// Those groups of a StreamsGroupDescribe that belong to this shard.
    DescribeStreamsGroups(Vec<ByteString>),
    /// The state of a share partition was made.
    ShareBegun(ShareKey),
    /// Those groups of a ShareGroupDescribe that belong to this shard.
    DescribeShareGroups(Vec<ByteString>),
    /// Where a share group stands.
    LookAtShareGroup(ByteString),
    /// Precedes the deletion of an empty share group's states: its partitions count as uninitialized again, so a
    /// deletion that fails halfway leaves a working group. The response is that of [`Command::LookAtShareGroup`].
    UninitializeShareGroup(ByteString),
    /// States of an empty share group were made or deleted. It is created if need be.
    ChangeShareGroup {
        /// The group.
        group: ByteString,
        /// Partitions that it has a state of now.
        begun: Vec<ShareKey>,
        /// Partitions that it has none of any more.
        ended: Vec<ShareKey>,
    },
    /// Unknown topics and partitions are taken out by the caller, names filled in for topic ids.
    OffsetCommit(OffsetCommitRequest),
    /// As `OffsetCommit`; the caller has verified the transaction with its coordinator.
    TxnOffsetCommit(TxnOffsetCommitRequest),
    /// One group of an OffsetFetch. `topics: None` asks for all; names filled in for topic ids.
    OffsetFetch {
        /// The group and its partitions.
        group: OffsetFetchRequestGroup,
        /// Whether an offset with an open transaction is an error (KIP-447).
        require_stable: bool,
    },
    /// Unknown topics and partitions are taken out by the caller.
    OffsetDelete(OffsetDeleteRequest),
    /// Those groups of a DescribeGroups that belong to this shard.
    DescribeGroups(Vec<ByteString>),
    /// Those groups of a ConsumerGroupDescribe that belong to this shard.
    DescribeConsumerGroups(Vec<ByteString>),
    /// This shard's part of a ListGroups. An empty filter lets all through.
    ListGroups {
        /// Group states, in any case (KIP-518).
        states: Vec<ByteString>,
        /// Group types, in any case (KIP-848).
        types: Vec<ByteString>,
    },
    /// Those groups of a DeleteGroups that belong to this shard.
    DeleteGroups(Vec<ByteString>),
}

/// The answer to a [`Command`], of the variant with the same name.
///
/// Fields that a version lacks or forbids are made fit by [`Response::for_version`].
#[derive(Debug, Clone, PartialEq)]
#[allow(missing_docs, reason = "named after the commands they answer")]
pub enum Response {
    JoinGroup(JoinGroupResponse),
    SyncGroup(SyncGroupResponse),
    Heartbeat(HeartbeatResponse),
    LeaveGroup(LeaveGroupResponse),
    ConsumerGroupHeartbeat(ConsumerGroupHeartbeatResponse),
    ShareGroupHeartbeat(ShareGroupHeartbeatResponse),
    ShareBegun(ErrorCode),
    /// With the internal topics that have to be created.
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

/// What a group shard wants done beside records and answers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GroupAction {
    /// The share coordinator is to make the state of a partition. That it did comes back as
    /// [`Command::ShareBegun`].
    BeginShare {
        /// Which.
        key: ShareKey,
        /// The group's epoch.
        state_epoch: i32,
        /// Where the group begins; -1: as its settings say.
        start_offset: i64,
    },
    /// The share coordinator is to forget a partition.
    EndShare(ShareKey),
}

/// What a group shard wants done.
pub(crate) type Output = crate::machine::Output<GroupShard>;

/// How to put a group right whose records could not be appended.
#[derive(Debug)]
pub struct GroupUndo(pub(crate) Undo);

/// See [`GroupUndo`].
#[derive(Debug)]
pub(crate) enum Undo {
    /// The group was created by this step.
    NewGroup(ByteString),
    /// The leader's assignment was to be stored.
    Assignment(ByteString),
    /// A static member got a new member id.
    StaticMember {
        group: ByteString,
        old_id: ByteString,
        new_id: ByteString,
        /// The member as it was.
        old: Box<Member>,
    },
    /// Offsets of deleted topics were to be deleted, from here on.
    DeletedTopics(Option<OffsetKey>),
}

impl Command {
    /// The answer to this command when it cannot be handed to a shard: `error` at every place
    /// where the response has one, after [`coordinator_error`]. A Heartbeat is good while the shard
    /// is loading: its member is alive, and will hear later what has become of its group.
    #[must_use]
    #[allow(clippy::too_many_lines, reason = "a table: an answer for each command")]
    pub fn refuse(&self, error: ErrorCode) -> Response {
        let code = coordinator_error(error).code();
        match self {
            Self::JoinGroup(request) => {
                Response::JoinGroup(join_error(coordinator_error(error), &request.member_id))
            }
            Self::SyncGroup(_) => {
                Response::SyncGroup(SyncGroupResponse { error_code: code, ..Default::default() })
            }
            Self::Heartbeat(_) => {
                let loading = error == ErrorCode::CoordinatorLoadInProgress;
                let error_code = if loading { 0 } else { code };
                Response::Heartbeat(HeartbeatResponse { error_code, ..Default::default() })
            }
            Self::LeaveGroup(_) => {
                Response::LeaveGroup(LeaveGroupResponse { error_code: code, ..Default::default() })
            }
            Self::ConsumerGroupHeartbeat { .. } => {
                Response::ConsumerGroupHeartbeat(ConsumerGroupHeartbeatResponse {
                    error_code: code,
                    ..Default::default()
                })
            }
            Self::ShareGroupHeartbeat(_) => {
                Response::ShareGroupHeartbeat(ShareGroupHeartbeatResponse {
                    error_code: code,
                    ..Default::default()
                })
            }
            Self::ShareBegun(_) | Self::ChangeShareGroup { .. } => {
                Response::ShareBegun(coordinator_error(error))
            }
            Self::StreamsGroupHeartbeat(_) => {
                Response::StreamsGroupHeartbeat(crate::streams::heartbeat_error(code), Vec::new())
            }
            Self::DescribeStreamsGroups(groups) => Response::DescribeStreamsGroups(
                groups.iter().map(|id| crate::streams::undescribed(id, code)).collect(),
            ),
            Self::LookAtShareGroup(_) | Self::UninitializeShareGroup(_) => {
                Response::ShareGroup(Err(coordinator_error(error)))
            }
            Self::DescribeShareGroups(groups) => Response::DescribeShareGroups(
                groups.iter().map(|id| crate::share::undescribed_share(id, code)).collect(),
            ),
            Self::OffsetCommit(request) => {
                Response::OffsetCommit(crate::offsets::commit_response(request, code))
            }
            Self::TxnOffsetCommit(request) => {
                Response::TxnOffsetCommit(crate::offsets::txn_commit_response(request, code))
            }
            Self::OffsetFetch { group, .. } => Response::OffsetFetch(OffsetFetchResponseGroup {
                group_id: group.group_id.clone(),
                error_code: code,
                ..Default::default()
            }),
            Self::OffsetDelete(_) => Response::OffsetDelete(OffsetDeleteResponse {
                error_code: code,
                ..Default::default()
            }),
            Self::DescribeGroups(groups) => Response::DescribeGroups(
                groups.iter().map(|id| crate::admin::undescribed(id, code)).collect(),
            ),
            Self::DescribeConsumerGroups(groups) => Response::DescribeConsumerGroups(
                groups.iter().map(|id| crate::consumer::undescribed(id, code)).collect(),
            ),
            Self::ListGroups { .. } => {
                Response::ListGroups(ListGroupsResponse { error_code: code, ..Default::default() })
            }
            Self::DeleteGroups(groups) => Response::DeleteGroups(
                groups.iter().map(|id| crate::admin::deletion(id, code)).collect(),
            ),
        }
    }
}

impl Response {
    /// Turns the answer into one that says `error` (after [`coordinator_error`]) instead of success.
    /// Errors inside it stay.
    #[allow(clippy::too_many_lines, reason = "a table: a failure for each answer")]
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
            Self::DescribeStreamsGroups(groups) => {
                for group in groups.iter_mut().filter(|group| group.error_code == 0) {
                    *group = crate::streams::undescribed(&group.group_id, code);
                }
            }
            Self::ShareBegun(r) if *r == ErrorCode::None => *r = coordinator_error(error),
            Self::ShareGroup(r) if r.is_ok() => *r = Err(coordinator_error(error)),
            Self::DescribeShareGroups(groups) => {
                for group in groups.iter_mut().filter(|group| group.error_code == 0) {
                    *group = crate::share::undescribed_share(&group.group_id, code);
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
                set(&mut r.error_code);
            }
            Self::OffsetDelete(r) => {
                r.topics.clear();
                set(&mut r.error_code);
            }
            Self::DescribeGroups(groups) => {
                for group in groups.iter_mut().filter(|group| group.error_code == 0) {
                    *group = crate::admin::undescribed(&group.group_id, code);
                }
            }
            Self::DescribeConsumerGroups(groups) => {
                for group in groups.iter_mut().filter(|group| group.error_code == 0) {
                    *group = crate::consumer::undescribed(&group.group_id, code);
                }
            }
            Self::ListGroups(r) => {
                r.groups.clear();
                set(&mut r.error_code);
            }
            Self::DeleteGroups(results) => results.iter_mut().for_each(|r| set(&mut r.error_code)),
            // These already carry an error.
            Self::JoinGroup(_)
            | Self::SyncGroup(_)
            | Self::ConsumerGroupHeartbeat(_)
            | Self::ShareGroupHeartbeat(_)
            | Self::StreamsGroupHeartbeat(..)
            | Self::ShareBegun(_)
            | Self::ShareGroup(_) => {}
        }
    }

    /// Clears the errors that remove a member from its group, so that [`Response::fail`] replaces them.
    pub(crate) fn clear_membership_errors(&mut self) {
        match self {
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

    /// Makes the answer fit a version of its API: what Kafka says differently in old versions.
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

#[cfg(test)]
mod tests {
    use ottla_protocol::messages::offset_commit_request::{
        OffsetCommitRequestPartition, OffsetCommitRequestTopic,
    };

    use super::*;

    fn code_in(response: &Response) -> Option<i16> {
        match response {
            Response::JoinGroup(r) => Some(r.error_code),
            Response::SyncGroup(r) => Some(r.error_code),
            Response::Heartbeat(r) => Some(r.error_code),
            Response::LeaveGroup(r) => Some(r.error_code),
            Response::ConsumerGroupHeartbeat(r) => Some(r.error_code),
            Response::ShareGroupHeartbeat(r) => Some(r.error_code),
            Response::ShareBegun(r) => Some(r.code()),
            Response::StreamsGroupHeartbeat(r, _) => Some(r.error_code),
            Response::DescribeStreamsGroups(groups) => Some(groups[0].error_code),
            Response::ShareGroup(r) => Some(r.as_ref().err().map_or(0, |e| e.code())),
            Response::DescribeShareGroups(groups) => Some(groups[0].error_code),
            Response::OffsetCommit(r) => Some(r.topics[0].partitions[0].error_code),
            Response::TxnOffsetCommit(_) => None,
            Response::OffsetFetch(r) => Some(r.error_code),
            Response::OffsetDelete(r) => Some(r.error_code),
            Response::DescribeGroups(groups) => Some(groups[0].error_code),
            Response::DescribeConsumerGroups(groups) => Some(groups[0].error_code),
            Response::ListGroups(r) => Some(r.error_code),
            Response::DeleteGroups(results) => Some(results[0].error_code),
        }
    }

    #[test]
    fn a_refusal_and_a_failure_say_why_in_every_answer() {
        let topic = OffsetCommitRequestTopic {
            partitions: vec![OffsetCommitRequestPartition::default()],
            ..Default::default()
        };
        let commit = OffsetCommitRequest { topics: vec![topic], ..Default::default() };
        for command in [
            Command::JoinGroup(JoinGroupRequest::default()),
            Command::SyncGroup(SyncGroupRequest::default()),
            Command::Heartbeat(HeartbeatRequest::default()),
            Command::LeaveGroup(LeaveGroupRequest::default()),
            Command::ConsumerGroupHeartbeat {
                request: Box::default(),
                filter: TopicFilter::default(),
            },
            Command::ShareGroupHeartbeat(Box::default()),
            Command::StreamsGroupHeartbeat(Box::default()),
            Command::DescribeStreamsGroups(vec!["g".into()]),
            Command::DescribeShareGroups(vec!["g".into()]),
            Command::OffsetCommit(commit),
            Command::OffsetFetch { group: Default::default(), require_stable: false },
            Command::OffsetDelete(OffsetDeleteRequest::default()),
            Command::DescribeGroups(vec!["g".into()]),
            Command::DescribeConsumerGroups(vec!["g".into()]),
            Command::ListGroups { states: Vec::new(), types: Vec::new() },
            Command::DeleteGroups(vec!["g".into()]),
        ] {
            let refused = command.refuse(ErrorCode::NotLeaderOrFollower);
            assert_eq!(code_in(&refused), Some(16), "{command:?}");
            let mut failed = command.refuse(ErrorCode::None);
            assert_eq!(code_in(&failed), Some(0), "{command:?}");
            failed.fail(ErrorCode::NotEnoughReplicas);
            assert_eq!(code_in(&failed), Some(15), "{command:?}");
            failed.fail(ErrorCode::MessageTooLarge);
            assert_eq!(code_in(&failed), Some(15), "the first reason stays: {command:?}");
        }
    }
    #[test]
    fn a_loading_shard_takes_a_heartbeat_for_good_and_refuses_the_rest() {
        let loading = ErrorCode::CoordinatorLoadInProgress;
        let heartbeat = Command::Heartbeat(HeartbeatRequest::default()).refuse(loading);
        assert_eq!(code_in(&heartbeat), Some(0));
        let sync = Command::SyncGroup(SyncGroupRequest::default()).refuse(loading);
        assert_eq!(code_in(&sync), Some(loading.code()));
    }
}
