//! Chooses the topic ids to restore.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::RemoteTombstone;
use ottla_protocol::Uuid;
use ottla_tiered::restore::{Catalog, StoredTopic, TopicRecord, TopicStatus};

use super::super::target::{Brokers, LiveTopic};
use super::Args;
use super::history::Choice;
use super::report::{Problem, Report};
use crate::client::Cluster;
use crate::client::advice::OTTLA;
use crate::failure::{Failure, Outcome, failed};
use crate::shared::messages::list;
use crate::shared::store::bucket::Bucket;
use crate::shared::store::unknown::Unknown;

/// The ids of the cluster's topics.
pub(super) struct Existing {
    pub(super) all: BTreeSet<Uuid>,
    /// Those that the command works on, whatever a catalog says about them.
    required: BTreeSet<Uuid>,
}

impl Existing {
    pub(super) async fn describe(
        args: &Args,
        cluster: &mut Cluster,
        bucket: &Bucket,
        brokers: &Brokers,
    ) -> Outcome<Self> {
        let all: BTreeSet<_> = cluster.all_topics().await?.iter().map(|it| it.topic_id).collect();
        let mut required = BTreeSet::new();
        for topic in named_topics(args, bucket).iter().filter(|it| all.contains(&it.id)) {
            if is_required(topic, cluster, bucket, brokers).await? {
                required.insert(topic.id);
            }
        }
        Ok(Self { all, required })
    }
}

/// Whether the command works on a topic that the cluster has, whatever a catalog says about it.
async fn is_required(
    topic: &TopicRecord<'_>,
    cluster: &mut Cluster,
    bucket: &Bucket,
    brokers: &Brokers,
) -> Outcome<bool> {
    // A former owner may have deleted a topic whose restore is pending here.
    if topic.status != TopicStatus::Untiered {
        return Ok(true);
    }
    // A new owner may have disabled the topic's tiering.
    if brokers.store_id.is_some_and(|id| bucket.catalog.has_transferred(id, topic.id)) {
        return Ok(true);
    }
    if topic.stored.is_none() {
        return Ok(false);
    }
    // The cluster's own catalog may be outdated.
    Ok(LiveTopic::by_id(cluster, topic.id).await?.is_some_and(|live| live.is_tiered))
}

fn named_topics<'a>(args: &Args, bucket: &'a Bucket) -> Vec<TopicRecord<'a>> {
    let mut topics = bucket.catalog.topics(&bucket.inventory);
    topics.retain(|topic| args.all || args.topics.iter().any(|name| name == topic.name));
    topics
}

pub(super) fn check_usage(args: &Args) -> Outcome {
    if args.topics.len() > 1 && (args.name.is_some() || args.partitions.is_some()) {
        let count = args.topics.len();
        return Err(Failure::Usage(format!(
            "--as and --partitions require exactly one topic, but {count} are selected"
        )));
    }
    Ok(())
}

/// Returns one topic for each selected name, and reports the names that have none or several.
pub(super) fn topics<'a>(
    args: &Args,
    bucket: &'a Bucket,
    brokers: &Brokers,
    existing: &Existing,
    report: &mut Report,
) -> Outcome<Vec<TopicRecord<'a>>> {
    let mut topics = named_topics(args, bucket);
    if args.all || args.source_cluster.is_some() {
        retain_one_cluster(args, &bucket.catalog, &existing.all, &mut topics, report)?;
    }
    check_found(args, bucket, &topics)?;
    for topic in &mut topics {
        if brokers.tombstones.get(&topic.id) == Some(&RemoteTombstone::Deleted) && args.all {
            topic.status = TopicStatus::Deleted;
        }
    }
    let mut selected = Vec::new();
    for namesakes in topics.chunk_by(|a, b| a.name == b.name) {
        let mut chosen: Vec<_> =
            namesakes.iter().filter(|it| args.topic_ids.contains(&it.id)).copied().collect();
        if chosen.is_empty() {
            let own = namesakes.iter().find(|it| existing.required.contains(&it.id));
            chosen = own.map_or_else(|| TopicRecord::current(namesakes), |own| vec![*own]);
            // If a requested name has no chosen topic, the `match` below already reports all its ids.
            let reports_namesakes = args.all || !chosen.is_empty();
            let left_behind = namesakes.iter().filter(|topic| {
                // Only this cluster's own tombstone proves that nobody wants the segments.
                let may_be_wanted =
                    topic.stored.is_some() && !brokers.tombstones.contains_key(&topic.id);
                let is_chosen = chosen.iter().any(|other| other.id == topic.id);
                may_be_wanted && !is_chosen && reports_namesakes
            });
            for topic in left_behind {
                let remedy = format!("restore them with --topic-id {}", topic.id);
                let finding = format_args!(
                    "topic {} {}, but the store has segments of it",
                    topic.name,
                    cause(topic)
                );
                let problem = args.accepted.problem(Unknown::SkippedTopics, finding, &remedy);
                report.problems.extend(problem.map(Problem::MissingEvidence));
            }
        }
        match chosen.as_slice() {
            [topic] => selected.push(*topic),
            [] if args.all => report.skipped.extend(namesakes.iter().map(describe_skipped)),
            [] => {
                report.problems.extend(namesakes.iter().map(describe_skipped).map(Problem::Other))
            }
            [first, ..] => {
                let ids: Vec<_> = chosen.iter().map(|topic| topic.id.to_string()).collect();
                report.problems.push(Problem::Other(format!(
                    "topic {} has the ids {}; compare them with `{OTTLA} remote list`, and choose one with --topic-id",
                    first.name,
                    ids.join(", ")
                )));
            }
        }
    }
    Ok(selected)
}

/// Keeps the topics of `--source-cluster`. Without that option, all must come from one cluster.
fn retain_one_cluster(
    args: &Args,
    catalog: &Catalog,
    existing: &BTreeSet<Uuid>,
    topics: &mut Vec<TopicRecord<'_>>,
    report: &mut Report,
) -> Outcome {
    // A topic that this cluster has also counts for its other owners, so that a takeover can be repeated or undone.
    let sources = |topic: &TopicRecord<'_>| -> BTreeSet<_> {
        let mut sources = BTreeSet::from_iter(topic.describer());
        if existing.contains(&topic.id) {
            sources.extend(catalog.clusters_with_topic(topic.id));
        }
        sources
    };
    let tiered: Vec<_> =
        topics.iter().filter(|topic| topic.status == TopicStatus::Tiered).collect();
    let mut clusters = BTreeMap::<Uuid, Vec<String>>::new();
    for topic in &tiered {
        for id in sources(topic) {
            clusters.entry(id).or_default().push(topic.name.to_owned());
        }
    }
    let all: BTreeSet<_> = topics.iter().flat_map(sources).collect();
    let has_single_source =
        tiered.is_empty() || clusters.values().any(|names| names.len() == tiered.len());
    let finding = match &args.source_cluster {
        None if has_single_source => return Ok(()),
        None => "several clusters share the key prefix".to_owned(),
        Some(name) => match *Vec::from_iter(all.iter().filter(|id| catalog.is_named(**id, name))) {
            [] => format!("cluster {name} has none of the topics"),
            [chosen] => {
                for topic in topics.iter().filter(|topic| topic.describer().is_none()) {
                    let finding = format!("topic {} is in no catalog", topic.name);
                    let remedy = "to restore it, name it without --source-cluster";
                    report.skipped.push(format!("{finding}; {remedy}"));
                    let problem = args.accepted.problem(Unknown::SkippedTopics, finding, remedy);
                    report.problems.extend(problem.map(Problem::MissingEvidence));
                }
                topics.retain(|topic| sources(topic).contains(chosen));
                return Ok(());
            }
            _ => format!("several clusters have the id {name}"),
        },
    };
    let choices = clusters.iter().map(|(id, names)| {
        format!("\n  --source-cluster {} has {}", catalog.name_of(*id), list(names))
    });
    Err(failed(format_args!(
        "nothing was restored, because {finding}; choose one:{}",
        String::from_iter(choices)
    )))
}

fn check_found(args: &Args, bucket: &Bucket, topics: &[TopicRecord<'_>]) -> Outcome {
    let name = args.topics.iter().find(|name| !topics.iter().any(|topic| topic.name == *name));
    let id = args.topic_ids.iter().find(|id| !topics.iter().any(|topic| topic.id == **id));
    let stored = || topics.iter().filter_map(|topic| topic.stored).flat_map(StoredTopic::segments);
    let segment =
        Choice::segments(&args.histories).into_iter().find(|id| !stored().any(|it| it.id == *id));
    let missing = if let Some(name) = name {
        format!("topic {name}")
    } else if let Some(id) = id {
        format!("selected topic with id {id}")
    } else if let Some(id) = segment {
        format!("selected topic with segment {id}")
    } else if topics.is_empty() {
        "topics".to_owned()
    } else {
        return Ok(());
    };
    Err(Failure::NotFound(format!(
        "{} has no {missing}; check the key prefix with `{OTTLA} remote list`",
        bucket.location()
    )))
}

/// Says why a topic is not restored, worded to follow its name.
fn cause(topic: &TopicRecord<'_>) -> &'static str {
    let is_compacted = topic.setting("cleanup.policy").is_some_and(|it| it.contains("compact"));
    match topic.status {
        TopicStatus::Deleted => "was deleted",
        TopicStatus::Untiered if is_compacted => "was compacted",
        TopicStatus::Untiered => "was not tiered",
        TopicStatus::Tiered | TopicStatus::Unknown => "has another topic id, which is skipped",
    }
}

fn describe_skipped(topic: &TopicRecord<'_>) -> String {
    let cause = cause(topic);
    match topic.stored {
        Some(_) => format!(
            "topic {} {cause}; to restore its remaining segments, add --topic-id {}",
            topic.name, topic.id
        ),
        None => format!("topic {} {cause}, so the store has none of its records", topic.name),
    }
}
