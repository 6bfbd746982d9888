//! Permission checks for requests that have no `validate_only` field: in dry runs, and before a change of
//! several resources.

use ottla_security::Operation;

use super::messages::list;
use crate::client::Cluster;
use crate::client::advice::OTTLA;
use crate::failure::{Failure, Outcome};

pub(crate) async fn check_group(
    cluster: &mut Cluster,
    group: &str,
    operation: Operation,
) -> Outcome {
    if cluster.is_denied_on_group(group, operation).await? {
        Err(denied(operation, &format!("group {group}")))
    } else {
        Ok(())
    }
}

pub(crate) async fn check_topics(
    cluster: &mut Cluster,
    topics: &[String],
    operation: Operation,
) -> Outcome {
    match cluster.denied_topics(topics, operation).await?.as_slice() {
        [] => Ok(()),
        topics => Err(denied(operation, &format!("topic(s) {}", list(topics)))),
    }
}

fn denied(operation: Operation, resource: &str) -> Failure {
    Failure::Failed(format!(
        "the change would be denied: the user is not authorized to {operation:?} {resource}; \
         `{OTTLA} acl why` explains the decision"
    ))
}
