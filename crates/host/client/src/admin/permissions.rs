//! Looks up what the user may do (KIP-430), for dry runs and for optional requests.

use ottla_protocol::messages::delete_topics_request::DeleteTopicState;
use ottla_protocol::messages::{
    DeleteTopicsRequest, DescribeClusterRequest, DescribeGroupsRequest, DescribeGroupsResponse,
    MetadataRequest,
};
use ottla_protocol::{ErrorCode, Uuid};
use ottla_security::Operation;

use super::configs::ConfigResource;
use crate::cluster::request_topics;
use crate::failure::{Outcome, check};
use crate::text::list;
use crate::{Cluster, Coordinator, topic_names};

/// The last version of DescribeGroups that returns the authorized operations for an unknown group.
const DESCRIBE_GROUPS_MAX: i16 = 5;
/// The first version of DeleteTopics with topic ids.
const DELETE_BY_ID_FROM: i16 = 6;
/// An id that no topic has: it is not a valid random UUID.
const UNUSED_TOPIC_ID: Uuid = Uuid::from_u128(u128::MAX);

impl Cluster {
    /// Whether the user is known to lack a permission on the cluster.
    pub async fn is_denied_on_cluster(&mut self, operation: Operation) -> Outcome<bool> {
        if !self.supports::<DescribeClusterRequest>().await {
            return Ok(false);
        }
        let request = DescribeClusterRequest {
            include_cluster_authorized_operations: true,
            ..Default::default()
        };
        let response = self.call_any(&request).await?;
        check("DescribeCluster", response.error_code, response.error_message.as_deref())?;
        Ok(denies(response.cluster_authorized_operations, operation))
    }

    /// Fails a dry run if the user is known to lack a permission on the cluster.
    pub async fn require_on_cluster(&mut self, operation: Operation) -> Outcome {
        if self.is_denied_on_cluster(operation).await? {
            return denied(ErrorCode::ClusterAuthorizationFailed, operation, "the cluster");
        }
        Ok(())
    }

    /// Like [`Self::require_on_cluster`], for a group.
    pub async fn require_on_group(&mut self, group: &str, operation: Operation) -> Outcome {
        if self.is_denied_on_group(group, operation).await? {
            return denied(
                ErrorCode::GroupAuthorizationFailed,
                operation,
                &format!("group {group}"),
            );
        }
        Ok(())
    }

    /// Like [`Self::require_on_cluster`], for topics.
    pub async fn require_on_topics(&mut self, topics: &[String], operation: Operation) -> Outcome {
        let topics = self.denied_topics(topics, operation).await?;
        if topics.is_empty() {
            return Ok(());
        }
        denied(
            ErrorCode::TopicAuthorizationFailed,
            operation,
            &format!("topic(s) {}", list(topics)),
        )
    }

    /// Whether a broker is known to have `delete.topic.enable=false`. Needs no permission.
    pub async fn is_topic_deletion_disabled(&mut self, broker: i32) -> Outcome<bool> {
        // Prefer the configuration, because an administrator's DeleteTopics reaches the audit log.
        if !self.is_denied_on_cluster(Operation::DescribeConfigs).await? {
            let entries = self.describe_config(&ConfigResource::broker(broker), false).await?;
            let entry = entries.iter().find(|entry| entry.name == "delete.topic.enable");
            return Ok(entry.is_some_and(|entry| entry.value.as_deref() == Some("false")));
        }
        // Brokers check the setting before they look up or authorize a topic.
        let request = DeleteTopicsRequest {
            topics: vec![DeleteTopicState {
                name: None,
                topic_id: UNUSED_TOPIC_ID,
                ..Default::default()
            }],
            timeout_ms: self.timeout_ms(),
            ..Default::default()
        };
        let response = self.call_broker(broker, &request, DELETE_BY_ID_FROM).await?;
        Ok(response
            .responses
            .iter()
            .any(|it| it.error_code == ErrorCode::TopicDeletionDisabled.code()))
    }

    /// Whether the user may describe a group, but is known to lack another permission on it.
    pub async fn is_denied_on_group(&mut self, group: &str, operation: Operation) -> Outcome<bool> {
        let request = DescribeGroupsRequest {
            groups: vec![group.into()],
            include_authorized_operations: true,
            ..Default::default()
        };
        let code = |r: &DescribeGroupsResponse| r.groups.first().map_or(0, |g| g.error_code);
        let response = self
            .call_coordinator(Coordinator::Group, group, &request, DESCRIBE_GROUPS_MAX, code)
            .await?;
        Ok(response
            .groups
            .iter()
            .any(|it| it.error_code == 0 && denies(it.authorized_operations, operation)))
    }

    /// Those of the topics that the user may describe, but on which the user is known to lack another permission.
    pub async fn denied_topics(
        &mut self,
        topics: &[String],
        operation: Operation,
    ) -> Outcome<Vec<String>> {
        let request = MetadataRequest {
            topics: Some(request_topics(topics)),
            allow_auto_topic_creation: false,
            include_topic_authorized_operations: true,
            ..Default::default()
        };
        let mut found = self.call_any(&request).await?.topics;
        found.retain(|it| it.error_code == 0 && denies(it.topic_authorized_operations, operation));
        Ok(topic_names(&found))
    }
}

/// `i32::MIN` means that the broker did not report the operations.
fn denies(operations: i32, operation: Operation) -> bool {
    operations != i32::MIN && operations & (1 << operation.code()) == 0
}

fn denied(code: ErrorCode, operation: Operation, resource: &str) -> Outcome {
    let message = format!("the user is not authorized to {operation:?} {resource}");
    check("the change would be denied", code.code(), Some(&message))
}
