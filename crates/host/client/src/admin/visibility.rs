//! Checks whether listings are complete. Brokers omit, without an error, what has no running coordinator and
//! what the user may not describe.

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::metadata_request::MetadataRequestTopic;
use ottla_protocol::messages::{
    DescribeClusterRequest, DescribeGroupsRequest, DescribeGroupsResponse,
    DescribeTransactionsRequest, MetadataRequest,
};
use ottla_security::Operation;

use crate::advice::OTTLA;
use crate::failure::{Outcome, check, no_description};
use crate::{Cluster, Coordinator};

/// A resource name that only a wildcard ACL matches.
const PROBE: &str = "-wildcard-acl-probe";
/// The last version of DescribeGroups that returns the authorized operations for an unknown group.
const DESCRIBE_GROUPS_MAX: i16 = 5;

impl Cluster {
    /// Checks that every group, or every transactional id, has a coordinator that can list it.
    ///
    /// # Errors
    /// `COORDINATOR_NOT_AVAILABLE` if a partition of the coordinators' topic has no leader.
    /// `TOPIC_AUTHORIZATION_FAILED` if that is unknown: a broker is down, and the user may not describe the
    /// topic.
    pub async fn check_coordinators(&mut self, kind: Coordinator) -> Outcome {
        let (name, items) = match kind {
            Coordinator::Group => ("__consumer_offsets", "groups"),
            Coordinator::Transaction => ("__transaction_state", "transactions"),
        };
        let topic = self.metadata(Some(&[name.to_owned()])).await?.topics.pop();
        let topic = topic.ok_or_else(|| no_description(format_args!("topic {name}")))?;
        let list = |mut ids: Vec<i32>| {
            ids.sort_unstable();
            ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
        };
        if topic.error_code == ErrorCode::TopicAuthorizationFailed.code() {
            let fenced = self.list_fenced_brokers().await?;
            if fenced.is_empty() {
                return Ok(());
            }
            let message = format!(
                "broker(s) {} are down, and the user may not describe {name} to check its leaders",
                list(fenced)
            );
            return check(format_args!("{items} may be missing"), topic.error_code, Some(&message));
        }
        let offline =
            topic.partitions.iter().filter(|part| !self.nodes.contains_key(&part.leader_id));
        let offline: Vec<_> = offline.map(|part| part.partition_index).collect();
        if offline.is_empty() {
            return Ok(());
        }
        let message = format!(
            "partition(s) {} of {name} are offline and have no leader; run `{OTTLA} cluster health`",
            list(offline)
        );
        let what = format_args!("{items} may be missing");
        check(what, ErrorCode::CoordinatorNotAvailable.code(), Some(&message))
    }

    /// Whether the user may describe the cluster. Only then do brokers list every group and every log.
    pub async fn may_describe_cluster(&mut self) -> Outcome<bool> {
        let request = DescribeClusterRequest {
            include_cluster_authorized_operations: true,
            ..Default::default()
        };
        let response = self.call_any(&request).await?;
        check("DescribeCluster", response.error_code, response.error_message.as_deref())?;
        Ok(allows(response.cluster_authorized_operations, Operation::Describe))
    }

    /// Whether a wildcard ACL allows the user to describe groups, so that only a Deny ACL can hide one. False if
    /// that is unknown.
    pub async fn has_group_wildcard(&mut self) -> bool {
        let request = DescribeGroupsRequest {
            groups: vec![PROBE.into()],
            include_authorized_operations: true,
            ..Default::default()
        };
        let code = |r: &DescribeGroupsResponse| r.groups.first().map_or(0, |g| g.error_code);
        let (kind, max) = (Coordinator::Group, DESCRIBE_GROUPS_MAX);
        let Ok(response) = self.call_coordinator(kind, PROBE, &request, max, code).await else {
            return false;
        };
        let operations = response.groups.first().map_or(0, |group| group.authorized_operations);
        if !allows(operations, Operation::Delete) {
            return allows(operations, Operation::Describe);
        }
        // `allow.everyone.if.no.acl.found` also allows every operation, but hides the groups that have ACLs.
        // A denial on another unknown resource rules that setting out.
        let request = DescribeTransactionsRequest {
            transactional_ids: vec![PROBE.into()],
            ..Default::default()
        };
        let Ok(response) = self.call_any(&request).await else { return false };
        let denied = ErrorCode::TransactionalIdAuthorizationFailed.code();
        response.transaction_states.iter().any(|state| state.error_code == denied)
    }

    /// Like [`Self::has_group_wildcard`], for both topics and groups.
    pub async fn has_topic_and_group_wildcards(&mut self) -> bool {
        let Ok(response) = self.metadata(Some(&[PROBE.to_owned()])).await else { return false };
        let unknown = ErrorCode::UnknownTopicOrPartition.code();
        response.topics.iter().any(|topic| topic.error_code == unknown)
            && self.has_group_wildcard().await
    }

    /// Returns those of the topics that the user may describe but not read.
    pub async fn unreadable_topics(&mut self, topics: &[String]) -> Outcome<Vec<String>> {
        let named = |name: &String| MetadataRequestTopic {
            name: Some(name.as_str().into()),
            ..Default::default()
        };
        let request = MetadataRequest {
            topics: Some(topics.iter().map(named).collect()),
            allow_auto_topic_creation: false,
            include_topic_authorized_operations: true,
            ..Default::default()
        };
        let mut found = self.call_any(&request).await?.topics;
        found.retain(|topic| {
            topic.error_code == 0 && !allows(topic.topic_authorized_operations, Operation::Read)
        });
        Ok(crate::topic_names(&found))
    }
}

/// Whether an `authorized_operations` bit set (KIP-430) contains the operation.
fn allows(operations: i32, operation: Operation) -> bool {
    operations & (1 << operation.code()) != 0
}
