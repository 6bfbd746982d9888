//! Lists the groups of a cluster in which some coordinators may be unavailable.

use std::time::Instant;

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::list_groups_response::ListedGroup;

use crate::failure::{Failure, Outcome, check};
use crate::{Cluster, RETRY_PAUSE, is_retriable};

/// The topic whose partition leaders are the group coordinators.
const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The groups that could be listed, and the reasons why others may be missing.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct GroupListing {
    /// The groups, sorted by id.
    pub groups: Vec<ListedGroup>,
    /// Empty only if the list is complete.
    pub failures: Vec<Failure>,
}

impl Cluster {
    /// Like [`Self::list_groups`], but keeps the groups of the coordinators that respond, and also detects
    /// groups that have no coordinator.
    pub async fn list_available_groups(&mut self) -> Outcome<GroupListing> {
        let deadline = self.deadline();
        loop {
            // Every attempt lists all brokers: the groups of one that failed move to the others.
            let mut listing = GroupListing::default();
            let offline = self.check_coordinators().await?;
            for id in self.nodes.clone().into_keys() {
                match self.list_groups_of(id).await {
                    Ok(groups) => listing.groups.extend(groups),
                    Err(failure) => listing.failures.push(failure),
                }
            }
            if listing.failures.iter().any(is_retriable) && Instant::now() < deadline {
                tokio::time::sleep(RETRY_PAUSE).await;
                continue;
            }
            listing.failures.extend(offline);
            listing.groups.sort_by(|a, b| a.group_id.cmp(&b.group_id));
            listing.groups.dedup_by(|a, b| a.group_id == b.group_id);
            return Ok(listing);
        }
    }

    /// Refreshes the brokers, and returns a failure unless every group is known to have a coordinator.
    async fn check_coordinators(&mut self) -> Outcome<Option<Failure>> {
        let topics = self.metadata(Some(&[OFFSETS_TOPIC.to_owned()])).await?.topics;
        let Some(topic) = topics.first() else { return Ok(None) };
        let list = |ids: &[i32]| ids.iter().map(i32::to_string).collect::<Vec<_>>().join(", ");
        if topic.error_code == ErrorCode::TopicAuthorizationFailed.code() {
            let fenced = self.list_fenced_brokers().await?;
            return Ok((!fenced.is_empty()).then(|| {
                Failure::Failed(format!(
                    "groups may be missing: broker {} is down, and checking for groups without a \
                     coordinator requires the Describe permission on topic {OFFSETS_TOPIC}",
                    list(&fenced)
                ))
            }));
        }
        if topic.error_code != ErrorCode::UnknownTopicOrPartition.code() {
            let what = format_args!("groups may be missing: topic {OFFSETS_TOPIC}");
            if let Err(failure) = check(what, topic.error_code, None) {
                return Ok(Some(failure));
            }
        }
        let offline = topic.partitions.iter().filter(|p| !self.nodes.contains_key(&p.leader_id));
        let mut replicas: Vec<i32> =
            offline.clone().flat_map(|part| part.replica_nodes.iter().copied()).collect();
        replicas.sort_unstable();
        replicas.dedup();
        let count = offline.count();
        Ok((count > 0).then(|| {
            Failure::Failed(format!(
                "groups may be missing: {count} of {} partitions of {OFFSETS_TOPIC} are offline, \
                 so their groups have no coordinator; their replicas are on broker {}; run \
                 `ottla cluster health`",
                topic.partitions.len(),
                list(&replicas)
            ))
        }))
    }
}
