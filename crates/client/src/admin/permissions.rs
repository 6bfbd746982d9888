//! Looks up what the user may do (KIP-430), for dry runs and for optional requests.

use ottla_protocol::messages::{
    DescribeClusterRequest, DescribeGroupsRequest, DescribeGroupsResponse, MetadataRequest,
};
use ottla_security::Operation;

use crate::cluster::request_topics;
use crate::failure::{Outcome, check};
use crate::{Cluster, Coordinator, topic_names};

/// The last version of DescribeGroups that returns the authorized operations for an unknown group.
const DESCRIBE_GROUPS_MAX: i16 = 5;

impl Cluster {
    /// Whether the user is known to lack a permission on the cluster.
    #[doc(hidden)]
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

    /// Whether the user may describe a group, but is known to lack another permission on it.
    #[doc(hidden)]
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
    #[doc(hidden)]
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
