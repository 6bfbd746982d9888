//! Reads the committed offsets of many groups, and commits them on mirror topics.

use std::collections::BTreeMap;

use ottla_client::failure::{Failure, Outcome, check};
use ottla_client::{Cluster, Coordinator, TopicPartition, is_retriable_code};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::list_groups_response::ListedGroup;
use ottla_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::{
    ListGroupsRequest, OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest,
    OffsetFetchResponse,
};
use ottla_protocol::mirror::MirrorCondition;

use crate::{Selection, nest};

/// The age from which copied offsets count as out of date.
pub(crate) const OVERDUE_MS: i64 = 30_000;
/// The first version with `require_stable`, and the last for a single group.
const OFFSET_FETCH_VERSION: i16 = 7;
/// The last version that names topics.
const OFFSET_COMMIT_VERSION: i16 = 9;
/// The number of OffsetFetch requests that share a round trip.
const IN_FLIGHT_MAX: usize = 64;

/// A committed offset without its leader epoch, which means nothing on the destination.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Commit {
    pub(crate) offset: i64,
    pub(crate) metadata: String,
}

pub(crate) type Commits = BTreeMap<TopicPartition, Commit>;

/// The offsets to read.
#[derive(Clone, Copy)]
pub(crate) struct Query<'a> {
    pub(crate) groups: &'a Selection,
    pub(crate) topics: &'a Selection,
    /// Whether an offset fails while a transaction is about to replace it. Either way, only the offsets of
    /// completed transactions are returned.
    pub(crate) require_stable: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Listing {
    pub(crate) groups: Vec<ListedGroup>,
    /// The groups that have offsets on the topics.
    pub(crate) offsets: BTreeMap<String, Commits>,
    /// Why groups may be missing.
    pub(crate) failures: Vec<Failure>,
    /// Set if a broker is down, and the user may not check whether every group still has a coordinator.
    pub(crate) doubt: Option<Failure>,
}

impl Listing {
    /// Reads the groups of each known broker.
    pub(crate) async fn read(cluster: &mut Cluster, query: Query<'_>) -> Self {
        let mut listing = Self::default();
        if query.groups.is_empty() {
            return listing;
        }
        cluster.use_next_broker();
        // This also refreshes the brokers.
        let mut offline = cluster.check_coordinators(Coordinator::Group).await.err();
        listing.doubt =
            offline.take_if(|it| it.code() == Some(ErrorCode::TopicAuthorizationFailed));
        listing.failures.extend(offline);
        for broker in cluster.nodes.clone().into_keys() {
            if let Err(failure) = listing.read_broker(cluster, broker, query).await {
                cluster.disconnect_broker(broker);
                listing.failures.push(failure);
            }
        }
        listing
    }

    async fn read_broker(
        &mut self,
        cluster: &mut Cluster,
        broker: i32,
        query: Query<'_>,
    ) -> Outcome {
        let response = cluster.call_broker(broker, &ListGroupsRequest::default(), i16::MAX).await?;
        check(
            format_args!("failed to list the groups of broker {broker}"),
            response.error_code,
            None,
        )?;
        let mut ids = Vec::new();
        for group in response.groups {
            if query.groups.contains(&group.group_id)? {
                ids.extend((!is_share_group(&group)).then(|| group.group_id.clone()));
                self.groups.push(group);
            }
        }
        let connection = cluster.node(broker).await?;
        let version = connection.version::<OffsetFetchRequest>(OFFSET_FETCH_VERSION)?;
        let require_stable = query.require_stable && version == OFFSET_FETCH_VERSION;
        for ids in ids.chunks(IN_FLIGHT_MAX) {
            let mut in_flight = Vec::new();
            for id in ids {
                let request = OffsetFetchRequest {
                    group_id: id.clone(),
                    topics: None,
                    require_stable,
                    ..Default::default()
                };
                in_flight.push((id, connection.send(&request, version).await?));
            }
            for (id, sent) in in_flight {
                match commits(
                    id,
                    &connection.receive::<OffsetFetchRequest>(sent).await?,
                    query.topics,
                ) {
                    Ok(commits) if commits.is_empty() => {}
                    Ok(commits) => drop(self.offsets.insert(id.to_string(), commits)),
                    Err(failure) if failure.code() == Some(ErrorCode::GroupIdNotFound) => {}
                    Err(failure) => self.failures.push(failure),
                }
            }
        }
        Ok(())
    }
}

pub(crate) fn is_share_group(group: &ListedGroup) -> bool {
    group.protocol_type == "share"
}

fn commits(group: &str, response: &OffsetFetchResponse, topics: &Selection) -> Outcome<Commits> {
    let what = format_args!("failed to read the offsets of group {group}");
    check(what, response.error_code, None)?;
    let mut commits = Commits::new();
    for topic in &response.topics {
        if !topics.contains(&topic.name)? {
            continue;
        }
        for part in &topic.partitions {
            check(what, part.error_code, None)?;
            if part.committed_offset >= 0 {
                let metadata = part.metadata.as_deref().unwrap_or_default().to_owned();
                let name = TopicPartition::new(&*topic.name, part.partition_index);
                commits.insert(name, Commit { offset: part.committed_offset, metadata });
            }
        }
    }
    Ok(commits)
}

/// Keeps the offsets of the partitions in `ends`, and lowers any that is beyond its log.
pub(crate) fn limit_to_ends(commits: &mut Commits, ends: &BTreeMap<TopicPartition, i64>) {
    commits.retain(|name, commit| {
        let Some(&end) = ends.get(name) else { return false };
        commit.offset = commit.offset.min(end);
        true
    });
}

/// Commits offsets on the topics that have a condition. Returns the error code of each rejected partition.
pub(crate) async fn commit(
    cluster: &mut Cluster,
    group: &str,
    commits: &Commits,
    conditions: &BTreeMap<String, MirrorCondition>,
) -> Outcome<BTreeMap<TopicPartition, i16>> {
    let entries = commits.iter().filter_map(|(name, commit)| {
        let entry = OffsetCommitRequestPartition {
            partition_index: name.partition,
            committed_offset: commit.offset,
            committed_metadata: Some(commit.metadata.as_str().into()),
            ..Default::default()
        };
        Some((conditions.get_key_value(&name.topic)?, entry))
    });
    let topics = nest(entries, |(name, condition), partitions| OffsetCommitRequestTopic {
        name: name.as_str().into(),
        partitions,
        unknown_tagged_fields: condition.fields(),
        ..Default::default()
    });
    if topics.is_empty() {
        return Ok(BTreeMap::new());
    }
    let request = OffsetCommitRequest { group_id: group.into(), topics, ..Default::default() };
    let retriable = |response: &_| {
        rejections(response).into_values().find(|code| is_retriable_code(*code)).unwrap_or(0)
    };
    let response = cluster
        .call_coordinator(Coordinator::Group, group, &request, OFFSET_COMMIT_VERSION, retriable)
        .await?;
    Ok(rejections(&response))
}

/// Whether a commit was rejected because clients use the group on the destination.
pub(crate) fn is_in_use(code: i16) -> bool {
    [ottla_protocol::mirror::FOREIGN_OFFSET, ErrorCode::UnknownMemberId]
        .map(ErrorCode::code)
        .contains(&code)
}

fn rejections(response: &OffsetCommitResponse) -> BTreeMap<TopicPartition, i16> {
    let rejected = response.topics.iter().flat_map(|topic| {
        let parts = topic.partitions.iter().filter(|part| part.error_code != 0);
        parts.map(|part| (TopicPartition::new(&*topic.name, part.partition_index), part.error_code))
    });
    rejected.collect()
}
