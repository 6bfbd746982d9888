//! Reads the committed offsets of many groups, and commits them on mirror topics.

use std::collections::BTreeMap;

use ottla_client::failure::{Failure, Outcome, check};
use ottla_client::text::shell_word;
use ottla_client::{Cluster, Coordinator, TopicPartition, is_retriable_code};
use ottla_protocol::messages::list_groups_response::ListedGroup;
use ottla_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use ottla_protocol::messages::{
    ListGroupsRequest, OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest,
    OffsetFetchResponse,
};
use ottla_protocol::mirror::MirrorCondition;
use ottla_protocol::{ByteString, ErrorCode};

use crate::{Selection, TopicSelection, nest};

/// The age from which copied offsets count as out of date.
pub(crate) const OVERDUE_MS: i64 = 30_000;
/// The last version that names topics.
const OFFSET_FETCH_VERSION: i16 = 9;
/// The first version of OffsetFetch with `require_stable`, and the last for a single group.
const SINGLE_GROUP_VERSION: i16 = 7;
/// A response has the offsets of all topics of its groups, so a larger batch needs much memory.
const GROUPS_PER_REQUEST: usize = 16;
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
    pub(crate) topics: &'a TopicSelection,
    /// Whether an offset fails while a transaction is about to replace it. Either way, only the offsets of
    /// completed transactions are returned.
    pub(crate) require_stable: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Listing {
    /// Each group with the id of its coordinator.
    pub(crate) groups: Vec<(i32, ListedGroup)>,
    /// The groups that have offsets on the topics.
    pub(crate) offsets: BTreeMap<String, Commits>,
    /// The groups that the user may list, but not describe.
    pub(crate) denied: Vec<String>,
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

    /// Names the groups whose offsets ACLs hide.
    pub(crate) fn denial(&self) -> Option<String> {
        let groups = name_some(&self.denied)?;
        Some(format!(
            "the user may not describe group {groups}, whose offsets are not copied; grant Describe, or select the \
             groups with --groups"
        ))
    }

    /// Says that the value of `--groups` has matched no group, although all brokers have listed theirs.
    pub(crate) fn describe_unmatched(&self, groups: &Selection) -> Option<String> {
        let pattern = groups.patterns().first()?.to_string();
        if !self.groups.is_empty() || !self.failures.is_empty() {
            return None;
        }
        Some(format!("--groups {} matches no group that the user may see", shell_word(&pattern)))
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
                self.groups.push((broker, group));
            }
        }
        let connection = cluster.node(broker).await?;
        let version = connection.version::<OffsetFetchRequest>(OFFSET_FETCH_VERSION)?;
        let per_request = if version > SINGLE_GROUP_VERSION { GROUPS_PER_REQUEST } else { 1 };
        for ids in ids.chunks(IN_FLIGHT_MAX * per_request) {
            let mut in_flight = Vec::new();
            for ids in ids.chunks(per_request) {
                let request = offset_fetch(ids, version, query.require_stable);
                in_flight
                    .push((request.group_id.clone(), connection.send(&request, version).await?));
            }
            for (id, sent) in in_flight {
                let response = connection.receive::<OffsetFetchRequest>(sent).await?;
                self.add_response(&id, &response, version, query.topics);
            }
        }
        Ok(())
    }

    /// `id` is the group of a request for a single one.
    fn add_response(
        &mut self,
        id: &str,
        response: &OffsetFetchResponse,
        version: i16,
        topics: &TopicSelection,
    ) {
        if version <= SINGLE_GROUP_VERSION {
            let entries = response.topics.iter().flat_map(|topic| {
                topic.partitions.iter().map(|it| Fetched {
                    topic: &topic.name,
                    partition: it.partition_index,
                    offset: it.committed_offset,
                    metadata: it.metadata.as_deref(),
                    error_code: it.error_code,
                })
            });
            self.add(id, commits(id, response.error_code, entries, topics));
        }
        for group in &response.groups {
            let entries = group.topics.iter().flat_map(|topic| {
                topic.partitions.iter().map(|it| Fetched {
                    topic: &topic.name,
                    partition: it.partition_index,
                    offset: it.committed_offset,
                    metadata: it.metadata.as_deref(),
                    error_code: it.error_code,
                })
            });
            self.add(&group.group_id, commits(&group.group_id, group.error_code, entries, topics));
        }
    }

    fn add(&mut self, id: &str, commits: Outcome<Commits>) {
        match commits {
            Ok(commits) if commits.is_empty() => {}
            Ok(commits) => drop(self.offsets.insert(id.to_owned(), commits)),
            Err(failure) => match failure.code() {
                Some(ErrorCode::GroupIdNotFound) => {}
                Some(ErrorCode::GroupAuthorizationFailed) => self.denied.push(id.to_owned()),
                _ => self.failures.push(failure),
            },
        }
    }
}

/// A partition's entry in any version of an OffsetFetch response.
struct Fetched<'a> {
    topic: &'a str,
    partition: i32,
    offset: i64,
    metadata: Option<&'a str>,
    error_code: i16,
}

fn offset_fetch(ids: &[ByteString], version: i16, require_stable: bool) -> OffsetFetchRequest {
    let require_stable = require_stable && version >= SINGLE_GROUP_VERSION;
    let mut request = OffsetFetchRequest { require_stable, ..Default::default() };
    if version <= SINGLE_GROUP_VERSION {
        request.group_id = ids.first().cloned().unwrap_or_default();
        request.topics = None;
    } else {
        let group = |id: &ByteString| OffsetFetchRequestGroup {
            group_id: id.clone(),
            topics: None,
            ..Default::default()
        };
        request.groups = ids.iter().map(group).collect();
    }
    request
}

/// Names the first groups for a message; `None` if there are none.
pub(crate) fn name_some(ids: &[String]) -> Option<String> {
    let (named, rest) = ids.split_at(ids.len().min(5));
    let more = if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
    (!ids.is_empty()).then(|| format!("{}{more}", named.join(", ")))
}

pub(crate) fn is_share_group(group: &ListedGroup) -> bool {
    group.protocol_type == "share"
}

fn commits<'a>(
    group: &str,
    error_code: i16,
    entries: impl Iterator<Item = Fetched<'a>>,
    topics: &TopicSelection,
) -> Outcome<Commits> {
    let what = format_args!("failed to read the offsets of group {group}");
    check(what, error_code, None)?;
    let mut commits = Commits::new();
    for Fetched { topic, partition, offset, metadata, error_code } in entries {
        if !topics.admits(topic)? {
            continue;
        }
        check(what, error_code, None)?;
        if offset >= 0 {
            let metadata = metadata.unwrap_or_default().to_owned();
            commits.insert(TopicPartition::new(topic, partition), Commit { offset, metadata });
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
