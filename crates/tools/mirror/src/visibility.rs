//! Warns of the groups and topics that the source's ACLs may hide. Brokers omit those without an error.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_client::Cluster;
use ottla_client::failure::Outcome;

use crate::TopicSelection;
use crate::groups::name_some;
use crate::layout::Layout;

/// How long a frozen broker or a missing coordinator delays each request of the check.
const TIMEOUT: Duration = Duration::from_secs(3);

const HIDDEN_GROUPS: &str = "groups may be missing: the source lists only those that the user may describe, and the \
                             others get no offsets; grant Describe on the cluster or on all groups";
const HIDDEN_TOPICS: &str = "topics may be missing: the source lists only those that the user may describe; grant \
                             Describe on the cluster so that the mirror can detect hidden \
                             topics, or name the topics";

/// Returns the warnings for the user that `source` is connected as.
pub(crate) async fn warnings(
    source: &Cluster,
    topics: &TopicSelection,
    needs_groups: bool,
) -> Vec<String> {
    let mut source = source.fork();
    source.target.timeout = source.target.timeout.min(TIMEOUT);
    let permission = source.may_describe_cluster().await;
    let may_describe_cluster = matches!(permission, Ok(true));
    let doubt = permission.err().map(|it| format!(" (failed to check that permission: {it})"));
    let doubt = doubt.unwrap_or_default();
    let mut warnings = Vec::new();
    if needs_groups && !may_describe_cluster && !source.has_group_wildcard().await {
        warnings.push(format!("{HIDDEN_GROUPS}{doubt}"));
    }
    if topics.others.is_empty() {
        // A request for a named topic fails if it is denied.
        return warnings;
    }
    if may_describe_cluster {
        match denied_topics(&mut source, topics).await {
            Ok(denied) => warnings.extend(name_some(&denied).map(|names| {
                format!(
                    "the user may not describe the source's topic {names}, which is not copied; grant the \
                     permissions, or leave it out with --exclude"
                )
            })),
            Err(failure) => warnings.push(format!("failed to check for hidden topics: {failure}")),
        }
    } else if !source.has_topic_and_group_wildcards().await {
        warnings.push(format!("{HIDDEN_TOPICS}{doubt}"));
    }
    warnings
}

/// Returns the selected topics that the brokers have logs of, but that the user may not describe.
async fn denied_topics(source: &mut Cluster, topics: &TopicSelection) -> Outcome<Vec<String>> {
    let visible = Layout::read(source, topics).await?.topics;
    let requests = source.nodes.keys().map(|broker| {
        let mut source = source.fork();
        async move { source.describe_log_dirs(*broker, None).await }
    });
    // Only ACLs hide topics, so a broker that has just died causes no warning.
    let responses = join_all(requests).await.into_iter().flatten();
    let mut unlisted = BTreeSet::new();
    for topic in responses.flat_map(|response| response.results).flat_map(|log_dir| log_dir.topics)
    {
        if topics.contains(&topic.name)? && !visible.contains_key(&*topic.name) {
            unlisted.insert(topic.name.to_string());
        }
    }
    if unlisted.is_empty() {
        return Ok(Vec::new());
    }
    // A log may also belong to a topic that has just been created or deleted.
    Ok(Layout::read(source, &TopicSelection::named(unlisted)).await?.errors.into_keys().collect())
}
