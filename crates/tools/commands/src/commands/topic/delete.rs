//! `ottla topic delete`.

use std::collections::BTreeSet;

use ottla_config::{REMOTE_LOG_METADATA_TOPIC, RestoreState};
use ottla_protocol::ErrorCode;
use ottla_security::Operation;
use serde_json::json;

use crate::client::admin::extents::Extent;
use crate::client::admin::plan::Change;
use crate::client::advice::OTTLA;
use crate::client::{Cluster, topic_names, topic_not_found};
use crate::failure::{Failure, Outcome, check, failed};
use crate::io::output::Out;
use crate::pattern::Pattern;
use crate::shared::consent::{self, Consent};
use crate::shared::messages::warn;
use crate::shared::optional;
use crate::shared::problems::{all_checked, first_failure};

pub(super) const EXAMPLES: &str = "Examples:
  ottla topic delete orders
  ottla topic delete orders --dry-run             # show what would be deleted
  ottla topic delete --matching 'tmp-.*'          # also a dry run
  ottla topic delete --matching 'tmp-.*' --execute";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Topic names
    #[arg(required_unless_present = "matching", value_name = "TOPIC")]
    topics: Vec<String>,
    /// Select the topics whose whole name matches this regular expression, except internal topics and the schema
    /// registry's topic; nothing is deleted without --execute
    #[arg(short, long, value_name = "PATTERN", conflicts_with = "topics")]
    matching: Option<String>,
    /// Only show what would be deleted
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
    /// Delete the topics that --matching selects
    #[arg(long, requires = "matching")]
    execute: bool,
    /// Succeed if a topic does not exist
    #[arg(long)]
    if_exists: bool,
    #[command(flatten)]
    consent: Consent,
}

impl Args {
    /// A provisioning line would also delete a later topic of the same name.
    pub(super) async fn unattended_losses(&self, cluster: &mut Cluster) -> Outcome<Vec<String>> {
        let mut losses = Vec::new();
        for topic in self.selected(cluster).await? {
            if cluster.may_have_records(&topic).await {
                losses.push(format!("topic {topic} has records; delete it by hand"));
            }
        }
        Ok(losses)
    }

    async fn selected(&self, cluster: &mut Cluster) -> Outcome<Vec<String>> {
        match &self.matching {
            Some(pattern) => matching(&Pattern::new(pattern)?, cluster).await,
            None => Ok(self.topics.clone()),
        }
    }
}

pub(crate) async fn run(args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let mut topics = args.selected(cluster).await?;
    // The controller rejects a topic that a request names twice.
    let mut seen = BTreeSet::new();
    topics.retain(|topic| seen.insert(topic.clone()));
    for topic in &topics {
        super::tiering::protect_metadata(cluster, topic, "delete").await?;
    }
    args.consent.check(cluster, &[Change::DeleteTopics(&topics)]).await?;
    consent::announce(cluster);
    if args.dry_run || (args.matching.is_some() && !args.execute) {
        return preview(args, &topics, cluster, out).await;
    }
    if topics.len() > 1 {
        check_all(&topics, cluster).await?;
    }
    let mut rows = Vec::new();
    let mut failures = Vec::new();
    for (topic, done) in cluster.delete_topics(&topics).await? {
        let missing =
            done.as_ref().err().and_then(Failure::code) == Some(ErrorCode::UnknownTopicOrPartition);
        match done {
            Ok(()) => rows.push(json!({"topic": topic, "state": "deleted"})),
            Err(_) if missing && args.if_exists => {
                rows.push(json!({"topic": topic, "state": "not there"}));
            }
            Err(_) if missing => failures.push(topic_not_found(&topic)),
            Err(failure) => failures.push(failure),
        }
    }
    let printed = if rows.is_empty() { Ok(()) } else { out.rows(&["topic", "state"], rows) };
    first_failure(failures).and(printed)
}

/// Checks that every topic can be deleted. A missing one does not stop the others, so that a repeated command
/// can finish.
async fn check_all(topics: &[String], cluster: &mut Cluster) -> Outcome {
    // Kafka lets a user with All on the cluster delete any topic, whatever the topic's ACLs say.
    let needs_topic_acls = cluster.is_denied_on_cluster(Operation::ClusterAction).await?;
    let is_obstacle = |code: i16| match ErrorCode::from_code(code) {
        Some(ErrorCode::TopicAuthorizationFailed) => needs_topic_acls,
        code => code == Some(ErrorCode::InvalidTopicException),
    };
    let mut found = cluster.metadata(Some(topics)).await?.topics;
    let rejected = found.iter().filter(|it| is_obstacle(it.error_code));
    let mut failures = Vec::from_iter(rejected.filter_map(|it| {
        check(format_args!("topic {}", it.name.as_deref()?), it.error_code, None).err()
    }));
    found.retain(|it| it.error_code == 0);
    let existing = topic_names(&found);
    if needs_topic_acls {
        failures.extend(cluster.require_on_topics(&existing, Operation::Delete).await.err());
    }
    failures.extend(check_restores(existing, cluster).await.err());
    all_checked(failures)
}

/// The ordinary topics that match. Without `__remote_log_metadata`, no remote segment could be found again.
async fn matching(pattern: &Pattern, cluster: &mut Cluster) -> Outcome<Vec<String>> {
    let mut topics = cluster.matching_topics(pattern).await?;
    topics.retain(|topic| topic != REMOTE_LOG_METADATA_TOPIC);
    let protected = cluster.registry_topics().await?;
    for topic in topics.extract_if(.., |topic| protected.contains(topic)) {
        warn(&format!(
            "skipped {topic}, which stores a schema registry; to delete it, give its name"
        ));
    }
    if topics.is_empty() {
        Err(Failure::NotFound(format!("no topic matches {pattern}, except protected ones")))
    } else {
        Ok(topics)
    }
}

/// Lists the topics that would be deleted, and how much data they hold.
async fn preview(args: &Args, topics: &[String], cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let mut found = Vec::new();
    for topic in topics {
        match cluster.topic_without_waiting(topic).await {
            Err(Failure::NotFound(_)) if args.if_exists => {}
            described => found.push(described?),
        }
    }
    let extents = cluster.probe_extents(&found, false, optional::limit(cluster)).await;
    let existing = topic_names(&found);
    let mut found = found.iter().peekable();
    let rows =
        topics.iter().map(|name| match found.next_if(|it| it.name.as_deref() == Some(name)) {
            Some(topic) => json!({
                "topic": name,
                "partitions": topic.partitions.len(),
                "offsets": super::total(topic, &extents, Extent::records),
                "state": "kept",
            }),
            None => json!({"topic": name, "state": "not there"}),
        });
    out.rows(&["topic", "partitions", "offsets", "state"], rows.collect())?;
    check_enabled(cluster).await?;
    cluster.require_on_topics(&existing, Operation::Delete).await?;
    check_restores(existing, cluster).await?;
    out.note(if args.dry_run {
        "\nNothing was deleted."
    } else {
        "\nNothing was deleted: add --execute to delete these topics."
    })
}

/// Fails if the broker that would receive the request has deletion disabled.
async fn check_enabled(cluster: &mut Cluster) -> Outcome {
    let broker = cluster.controller;
    match optional::fetch(cluster, async |c| c.is_topic_deletion_disabled(broker).await).await {
        Some(true) => Err(failed(format_args!(
            "the deletion would be rejected: broker {broker} has delete.topic.enable=false; change \
             that in every node's configuration file, and restart the nodes"
        ))),
        Some(false) => Ok(()),
        None => {
            warn(&format!("warning: failed to check delete.topic.enable of broker {broker}"));
            Ok(())
        }
    }
}

/// Fails if a topic whose settings the user may describe is still being restored from remote storage.
async fn check_restores(mut topics: Vec<String>, cluster: &mut Cluster) -> Outcome {
    let hidden =
        BTreeSet::from_iter(cluster.denied_topics(&topics, Operation::DescribeConfigs).await?);
    topics.retain(|topic| !hidden.contains(topic));
    let settings = cluster.topic_config_values(&topics, &[RestoreState::KEY]).await?;
    match settings
        .iter()
        .find(|(_, values)| RestoreState::read(values) == Some(RestoreState::Pending))
    {
        Some((topic, _)) => Err(failed(format_args!(
            "the deletion would be rejected: the restore of topic {topic} is unfinished; repeat \
             `{OTTLA} remote restore`, or first delete the topic's setting {}",
            RestoreState::KEY
        ))),
        None => Ok(()),
    }
}
