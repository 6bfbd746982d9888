//! Handles OffsetCommit, TxnOffsetCommit, OffsetFetch and OffsetDelete, like Kafka's
//! `OffsetMetadataManager`. The handlers only emit records. The stored offsets change when the
//! records are replayed.

use bytestring::ByteString;
use ottla_protocol::ids::{Now, Offset, ProducerEpoch, ProducerId};
use ottla_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use ottla_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use ottla_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use ottla_protocol::messages::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse,
    TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use ottla_protocol::private_tags::{OffsetAge, PrivateField};
use ottla_protocol::{ErrorCode, Uuid};

use crate::classic::{ClassicGroup, GroupState};
use crate::command::Output;
use crate::machine::{CommandContext, LogRecord};
use crate::membership::Membership;
use crate::offsets::{CommitMetadata, Committed, OffsetKey, commit_response, txn_commit_response};
use crate::records;
use crate::shard::GroupCoordinatorShard;

/// The first OffsetCommit version that returns GROUP_ID_NOT_FOUND for an unknown group (KIP-848).
const GROUP_ID_NOT_FOUND_FROM: i16 = 9;
/// The first version of OffsetCommit with a member epoch (KIP-848).
const MEMBER_EPOCH_FROM: i16 = 9;
/// The first version of TxnOffsetCommit with GROUP_ID_NOT_FOUND and STALE_MEMBER_EPOCH.
const TXN_SPECIFIC_ERRORS_FROM: i16 = 6;

/// The identity of the client that sent an OffsetCommit or TxnOffsetCommit request.
pub(crate) struct Committer<'a> {
    pub(crate) group: &'a ByteString,
    pub(crate) member_id: &'a ByteString,
    pub(crate) instance: Option<&'a ByteString>,
    /// The generation id in a classic group, or the member epoch in a consumer or streams group.
    pub(crate) generation: i32,
    pub(crate) transactional: bool,
    pub(crate) api_version: i16,
}

impl Committer<'_> {
    /// Returns the error code for an offset commit with a wrong member epoch. It applies to members
    /// that use the consumer or streams protocol.
    pub(crate) fn stale_epoch(&self) -> ErrorCode {
        if self.transactional && self.api_version < TXN_SPECIFIC_ERRORS_FROM {
            ErrorCode::IllegalGeneration
        } else {
            ErrorCode::StaleMemberEpoch
        }
    }

    /// Rejects OffsetCommit versions that have no member epoch. Members that use the consumer or
    /// streams protocol cannot commit with those versions.
    pub(crate) fn check_epoch_version(&self) -> Result<(), ErrorCode> {
        let has_epoch = self.transactional || self.api_version >= MEMBER_EPOCH_FROM;
        if has_epoch { Ok(()) } else { Err(ErrorCode::UnsupportedVersion) }
    }

    /// Whether the commit is transactional and has no member id or generation, as before KIP-447.
    pub(crate) fn is_anonymous_producer(&self) -> bool {
        self.transactional
            && self.generation == -1
            && self.member_id.is_empty()
            && self.instance.is_none()
    }

    fn unknown_group_error(&self) -> ErrorCode {
        let from =
            if self.transactional { TXN_SPECIFIC_ERRORS_FROM } else { GROUP_ID_NOT_FOUND_FROM };
        if self.api_version >= from {
            ErrorCode::GroupIdNotFound
        } else {
            ErrorCode::IllegalGeneration
        }
    }
}

/// The offset and metadata that a request commits for one partition.
struct PartitionCommit<'a> {
    offset: i64,
    leader_epoch: i32,
    metadata: Option<&'a ByteString>,
    topic_id: Uuid,
    is_mirrored: bool,
}

impl GroupCoordinatorShard {
    pub(crate) fn offset_commit(
        &mut self,
        request: &OffsetCommitRequest,
        ctx: &CommandContext,
        out: &mut Output,
    ) -> OffsetCommitResponse {
        let committer = Committer {
            group: &request.group_id,
            member_id: &request.member_id,
            instance: request.group_instance_id.as_ref(),
            generation: request.generation_id_or_member_epoch,
            transactional: false,
            api_version: ctx.api_version,
        };
        let partitions = request.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|p| (&topic.name, topic.topic_id, p.partition_index))
        });
        if let Err(error) = self.check_commit(&committer, partitions) {
            return commit_response(request, error.code());
        }
        self.renew_committer(&committer, ctx.now);
        let mut response = commit_response(request, 0);
        let expire = expire_timestamp(request.retention_time_ms, ctx.now);
        for (topic, results) in request.topics.iter().zip(&mut response.topics) {
            let mirror_check = self.check_mirror_condition(topic);
            let is_mirrored = mirror_check == Ok(true);
            for (partition, result) in topic.partitions.iter().zip(&mut results.partitions) {
                let commit = PartitionCommit {
                    offset: partition.committed_offset,
                    leader_epoch: partition.committed_leader_epoch,
                    metadata: partition.committed_metadata.as_ref(),
                    topic_id: topic.topic_id,
                    is_mirrored,
                };
                let key = (&request.group_id, &topic.name, partition.partition_index);
                match mirror_check.and_then(|_| self.commit_record(key, &commit, ctx.now, expire)) {
                    Ok(record) => out.records.push(record),
                    Err(error) => result.error_code = error.code(),
                }
            }
        }
        response
    }

    pub(crate) fn txn_offset_commit(
        &mut self,
        request: &TxnOffsetCommitRequest,
        ctx: &CommandContext,
        out: &mut Output,
    ) -> TxnOffsetCommitResponse {
        let committer = Committer {
            group: &request.group_id,
            member_id: &request.member_id,
            instance: request.group_instance_id.as_ref(),
            generation: request.generation_id_or_member_epoch,
            transactional: true,
            api_version: ctx.api_version,
        };
        let partitions = request.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|p| (&topic.name, topic.topic_id, p.partition_index))
        });
        if let Err(error) = self.check_commit(&committer, partitions) {
            return txn_commit_response(request, error.code());
        }
        let mut response = txn_commit_response(request, 0);
        for (topic, results) in request.topics.iter().zip(&mut response.topics) {
            for (partition, result) in topic.partitions.iter().zip(&mut results.partitions) {
                let commit = PartitionCommit {
                    offset: partition.committed_offset,
                    leader_epoch: partition.committed_leader_epoch,
                    metadata: partition.committed_metadata.as_ref(),
                    topic_id: topic.topic_id,
                    is_mirrored: false,
                };
                let key = (&request.group_id, &topic.name, partition.partition_index);
                match self.commit_record(key, &commit, ctx.now, -1) {
                    Ok(record) => out.records.push(record),
                    Err(error) => result.error_code = error.code(),
                }
            }
        }
        if !out.records.is_empty() {
            out.producer =
                Some((ProducerId(request.producer_id), ProducerEpoch(request.producer_epoch)));
        }
        response
    }

    /// Handles one group of an OffsetFetch request. An unknown group has no committed offsets.
    pub(crate) fn offset_fetch(
        &self,
        group: &OffsetFetchRequestGroup,
        require_stable: bool,
        now: Now,
    ) -> OffsetFetchResponseGroup {
        let id = &group.group_id;
        if let Err(error) = self.check_fetch(group) {
            return OffsetFetchResponseGroup {
                group_id: id.clone(),
                error_code: error.code(),
                ..Default::default()
            };
        }
        let offsets =
            if require_stable { self.offsets.latest(id) } else { self.offsets.replicated(id) };
        let exists = |found: &Committed| !self.topics.is_deleted(found.topic_id);
        let wants_age = OffsetAge::is_in(&group.unknown_tagged_fields);
        let fetch_partition = |topic: &ByteString, id: Uuid, partition: i32| {
            if require_stable
                && offsets.is_pending(topic, partition)
                && self.is_unstable(&OffsetKey::from((&group.group_id, topic, partition)))
            {
                return unknown_offset(partition, ErrorCode::UnstableOffsetCommit);
            }
            match offsets.get(topic, partition) {
                Some(found) if same_topic(found.topic_id, id) && exists(found) => {
                    let mut known = known_offset(partition, found);
                    if wants_age {
                        let age_ms = now.wall.0.saturating_sub(found.changed_timestamp);
                        OffsetAge { age_ms, rate: found.progress.rate() }
                            .attach(&mut known.unknown_tagged_fields);
                    }
                    known
                }
                _ => unknown_offset(partition, ErrorCode::None),
            }
        };
        let topics = match &group.topics {
            Some(topics) => topics
                .iter()
                .map(|t| {
                    let partitions = t
                        .partition_indexes
                        .iter()
                        .map(|p| fetch_partition(&t.name, t.topic_id, *p));
                    fetched_topic(&t.name, t.topic_id, partitions)
                })
                .collect(),
            None => offsets
                .committed
                .iter()
                .filter_map(|(name, partitions)| {
                    let existing = partitions.iter().filter(|(_, found)| exists(found));
                    let topic_id = existing.clone().map(|(_, found)| found.topic_id).max()?;
                    let partitions = existing
                        .map(|(partition, _)| fetch_partition(name, Uuid::ZERO, *partition));
                    Some(fetched_topic(name, topic_id, partitions))
                })
                .collect(),
        };
        OffsetFetchResponseGroup { group_id: group.group_id.clone(), topics, ..Default::default() }
    }

    pub(crate) fn offset_delete(
        &self,
        request: &OffsetDeleteRequest,
        out: &mut Output,
    ) -> OffsetDeleteResponse {
        let mut response = OffsetDeleteResponse::default();
        let id = &request.group_id;
        if let Err(error) = self.check_delete_offsets(id) {
            response.error_code = error.code();
            return response;
        }
        for topic in &request.topics {
            let subscribed = self.is_subscribed_to(id, &topic.name);
            let error =
                if subscribed { ErrorCode::GroupSubscribedToTopic } else { ErrorCode::None };
            let mut results = Vec::with_capacity(topic.partitions.len());
            for partition in &topic.partitions {
                let index = partition.partition_index;
                results.push(OffsetDeleteResponsePartition {
                    partition_index: index,
                    error_code: error.code(),
                });
                if !subscribed && self.has_offset(id, &topic.name, index) {
                    out.records.push(records::offset_tombstone(id, &topic.name, index));
                }
            }
            response
                .topics
                .push(OffsetDeleteResponseTopic { name: topic.name.clone(), partitions: results });
        }
        response
    }

    /// Validates the member id and epoch of an OffsetFetch for a consumer or streams group.
    fn check_fetch(&self, request: &OffsetFetchRequestGroup) -> Result<(), ErrorCode> {
        let (id, epoch) = (&request.group_id, request.member_epoch);
        if request.member_id.is_none() && epoch < 0 {
            return Ok(());
        }
        let member = request.member_id.as_deref().unwrap_or_default();
        match self.consumers.get(id) {
            Some(group) => group.check_fetch(member, epoch),
            None => self.streams.get(id).map_or(Ok(()), |group| group.check_fetch(member, epoch)),
        }
    }

    /// Checks that the client may commit offsets for the group. If the client's member epoch is too
    /// old for any one of `partitions`, the whole request fails.
    fn check_commit<'a>(
        &self,
        committer: &Committer<'_>,
        partitions: impl Iterator<Item = (&'a ByteString, Uuid, i32)>,
    ) -> Result<(), ErrorCode> {
        // OffsetCommit accepts an empty group id for compatibility; TxnOffsetCommit does not.
        if committer.transactional && committer.group.is_empty() {
            return Err(ErrorCode::InvalidGroupId);
        }
        if self.shares.contains_key(committer.group) {
            return Err(ErrorCode::GroupIdNotFound);
        }
        if let Some(group) = self.consumers.get(committer.group) {
            let epochs = partitions
                .map(|(_, id, index)| group.assigned_since(committer.member_id, id, index));
            return group.check_commit(committer, epochs);
        }
        if let Some(group) = self.streams.get(committer.group) {
            let epochs = partitions
                .map(|(name, _, index)| group.assigned_since(committer.member_id, name, index));
            return group.check_commit(committer, epochs);
        }
        match self.groups.get(committer.group) {
            Some(group) => check_committer(group, committer),
            // An admin client or a consumer with manual assignment may commit to an unknown group.
            // Replaying the offset commit record then creates a group that only stores offsets.
            None if committer.generation < 0 && self.groups_count() < self.config.groups_max => {
                Ok(())
            }
            None if committer.generation < 0 => Err(ErrorCode::CoordinatorNotAvailable),
            None => Err(committer.unknown_group_error()),
        }
    }

    /// Restarts the session timeout of a classic group's member: a commit counts as a heartbeat.
    fn renew_committer(&mut self, committer: &Committer<'_>, now: Now) {
        let id = committer.member_id;
        let alive = self.groups.get(committer.group).is_some_and(|group| {
            (group.is(GroupState::Stable) || group.is(GroupState::PreparingRebalance))
                && group.members.contains_key(id)
        });
        if alive {
            let mut out = Output::default();
            self.with_group(committer.group, now, &mut out, |group, step| {
                group.renew_session(step, id)
            });
        }
    }

    fn commit_record(
        &self,
        key: (&ByteString, &ByteString, i32),
        commit: &PartitionCommit<'_>,
        now: Now,
        expire_timestamp: i64,
    ) -> Result<LogRecord, ErrorCode> {
        if self.topics.is_deleted(commit.topic_id) {
            return Err(ErrorCode::UnknownTopicOrPartition); // Deleted since the handler checked.
        }
        if commit.is_mirrored {
            self.check_no_client_offset(key)?;
        }
        let max = self.config.offset_metadata_max;
        // Kafka limits the metadata's length in UTF-16 code units. That length never exceeds the
        // length in UTF-8 bytes, so do the cheap byte check first.
        let too_large = |text: &ByteString| text.len() > max && text.encode_utf16().count() > max;
        if commit.metadata.is_some_and(too_large) {
            return Err(ErrorCode::OffsetMetadataTooLarge);
        }
        let committed = Committed {
            offset: commit.offset,
            leader_epoch: commit.leader_epoch,
            metadata: commit.metadata.map(CommitMetadata::new).unwrap_or_default(),
            commit_timestamp: now.wall.0,
            changed_timestamp: now.wall.0,
            progress: Default::default(),
            // The record version with an expiry time has no tagged fields.
            expire_timestamp: if commit.is_mirrored { -1 } else { expire_timestamp },
            topic_id: commit.topic_id,
            is_mirrored: commit.is_mirrored,
            at: Offset::NONE,
        };
        Ok(records::offset_commit(key, &committed))
    }

    fn check_delete_offsets(&self, id: &str) -> Result<(), ErrorCode> {
        if id.is_empty() {
            return Err(ErrorCode::InvalidGroupId);
        }
        if self.consumers.contains_key(id) || self.streams.contains_key(id) {
            return Ok(());
        }
        let group = self.groups.get(id).ok_or(ErrorCode::GroupIdNotFound)?;
        if !group.is(GroupState::Empty) && !group.is_consumer_group() {
            return Err(ErrorCode::NonEmptyGroup);
        }
        Ok(())
    }

    fn has_offset(&self, group: &str, topic: &str, partition: i32) -> bool {
        self.offsets.group(group).is_some_and(|offsets| {
            offsets.get(topic, partition).is_some() || offsets.is_pending(topic, partition)
        })
    }
}

fn check_committer(group: &ClassicGroup, committer: &Committer<'_>) -> Result<(), ErrorCode> {
    let empty = group.is(GroupState::Empty);
    if committer.generation < 0 && empty {
        return Ok(());
    }
    let claims_membership = committer.generation >= 0
        || !committer.member_id.is_empty()
        || committer.instance.is_some();
    if claims_membership {
        group.check_member(committer.member_id, committer.instance)?;
        if committer.generation != group.generation {
            return Err(ErrorCode::IllegalGeneration);
        }
    } else if !committer.transactional && !empty {
        return Err(ErrorCode::UnknownMemberId);
    }
    if !committer.transactional && group.is(GroupState::CompletingRebalance) {
        return Err(ErrorCode::RebalanceInProgress);
    }
    Ok(())
}

fn expire_timestamp(retention_ms: i64, now: Now) -> i64 {
    if retention_ms == -1 { -1 } else { now.wall.0.saturating_add(retention_ms) }
}

/// Whether two topic ids match. A zero id means "unknown" and matches every id. This check stops a
/// recreated topic from inheriting the offsets of the deleted topic with the same name.
fn same_topic(stored: Uuid, requested: Uuid) -> bool {
    stored.is_zero() || requested.is_zero() || stored == requested
}

fn fetched_topic(
    name: &ByteString,
    topic_id: Uuid,
    partitions: impl Iterator<Item = OffsetFetchResponsePartitions>,
) -> OffsetFetchResponseTopics {
    let partitions = partitions.collect();
    OffsetFetchResponseTopics { name: name.clone(), topic_id, partitions, ..Default::default() }
}

fn known_offset(partition: i32, found: &Committed) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index: partition,
        committed_offset: found.offset,
        committed_leader_epoch: found.leader_epoch,
        metadata: Some(found.metadata.text()),
        ..Default::default()
    }
}

fn unknown_offset(partition: i32, error: ErrorCode) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index: partition,
        committed_offset: -1,
        committed_leader_epoch: -1,
        metadata: Some(ByteString::new()),
        error_code: error.code(),
        ..Default::default()
    }
}
