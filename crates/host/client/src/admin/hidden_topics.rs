//! Finds out whether ACLs may hide a topic from the user. Brokers omit such a topic from their metadata without an error.

use std::collections::BTreeSet;

use ottla_protocol::ErrorCode;
use ottla_security::{Filter, PatternType, ResourceType};

use super::acls::ANY_FILTER;
use crate::Cluster;
use crate::failure::Outcome;

/// Ends a topic name that only a wildcard or a prefix matches.
const PROBE: &str = ".-acl-probe";

/// Describes topics that the user may not describe, whether or not they exist; `None` if there can be none.
///
/// The same ACLs apply to any topic as to one of these: a name in an ACL, a name with an ACL's prefix, or an unrelated
/// name. So the broker's own decisions on those cover all topics.
pub async fn find(visible: &[String], cluster: &mut Cluster) -> Outcome<Option<String>> {
    let filter = Filter { resource_type: ResourceType::Topic.code(), ..ANY_FILTER };
    let acls = match cluster.describe_acls(&filter).await {
        Err(failure) if failure.code() == Some(ErrorCode::SecurityDisabled) => return Ok(None),
        acls => acls?,
    };
    let mut names = BTreeSet::from([PROBE.to_owned()]);
    for acl in acls {
        if acl.pattern_type == PatternType::Prefixed.code() {
            names.insert(acl.resource_name + PROBE);
        } else if acl.resource_name != "*" {
            names.insert(acl.resource_name);
        }
    }
    for name in visible {
        names.remove(name);
    }
    let topics = cluster.metadata(Some(&Vec::from_iter(names))).await?.topics;
    let denied = ErrorCode::TopicAuthorizationFailed.code();
    let denied = topics.iter().filter(|topic| topic.error_code == denied);
    let first = denied.filter_map(|topic| topic.name.as_deref()).min();
    Ok(first.map(|name| match name.strip_suffix(PROBE) {
        Some("") => "all topics".to_owned(),
        Some(prefix) => format!("the topics with the prefix {prefix}"),
        None => format!("topic {name}"),
    }))
}
