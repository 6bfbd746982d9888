//! Chooses the topic ids to restore.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::RemoteTombstone;
use ottla_protocol::Uuid;
use ottla_tiered::restore::{Catalog, StoredTopic, TopicRecord, TopicStatus};

use super::super::target::{Brokers, LiveTopic};
use super::Args;
use super::history::Choice;
use super::report::Report;
use crate::client::Cluster;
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
            // A former owner may have deleted a topic whose restore is pending here, and a new one may have
            // disabled its tiering. The cluster's own catalog may be outdated.
            if topic.status != TopicStatus::Untiered
                || brokers.store_id.is_some_and(|id| bucket.catalog.has_transferred(id, topic.id))
                || (topic.stored.is_some()
                    && LiveTopic::by_id(cluster, topic.id).await?.is_some_and(|it| it.is_tiered))
            {
                required.insert(topic.id);
            }
        }
        Ok(Self { all, required })
    }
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
            // Only this cluster's own tombstone proves that nobody wants the segments.
            let left = namesakes.iter().filter(|it| {
                it.stored.is_some()
                    && !brokers.tombstones.contains_key(&it.id)
                    && chosen.iter().all(|other| other.id != it.id)
                    && (args.all || !chosen.is_empty())
            });
            for topic in left {
                let remedy = format!("restore them with --topic-id {}", topic.id);
                let finding = format_args!(
                    "topic {} {}, but the store has segments of it",
                    topic.name,
                    cause(topic)
                );
                report.problems.extend(args.accepted.problem(
                    Unknown::SkippedTopics,
                    finding,
                    &remedy,
                ));
            }
        }
        match chosen.as_slice() {
            [topic] => selected.push(*topic),
            [] if args.all => report.skipped.extend(namesakes.iter().map(excuse)),
            [] => report.problems.extend(namesakes.iter().map(excuse)),
            [first, ..] => {
                let ids: Vec<_> = chosen.iter().map(|topic| topic.id.to_string()).collect();
                report.problems.push(format!(
                    "topic {} has the ids {}; compare them with `ottla remote list`, and choose one with --topic-id",
                    first.name,
                    ids.join(", ")
                ));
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
        catalog
            .clusters_with_topic(topic.id)
            .filter(|_| existing.contains(&topic.id))
            .chain(topic.describer())
            .collect()
    };
    let tiered: Vec<_> =
        topics.iter().filter(|topic| topic.status == TopicStatus::Tiered).collect();
    let mut clusters = BTreeMap::<_, Vec<_>>::new();
    for topic in &tiered {
        sources(topic)
            .into_iter()
            .for_each(|id| clusters.entry(id).or_default().push(topic.name.to_owned()));
    }
    let all: BTreeSet<_> = topics.iter().flat_map(sources).collect();
    let finding = match &args.source_cluster {
        None if tiered.is_empty() || clusters.values().any(|names| names.len() == tiered.len()) => {
            return Ok(());
        }
        None => "several clusters share the key prefix".to_owned(),
        Some(name) => match *Vec::from_iter(all.iter().filter(|id| catalog.is_named(**id, name))) {
            [] => format!("cluster {name} has none of the topics"),
            [chosen] => {
                for topic in topics.iter().filter(|topic| topic.describer().is_none()) {
                    let finding = format!("topic {} is in no catalog", topic.name);
                    let remedy = "to restore it, name it without --source-cluster";
                    report.skipped.push(format!("{finding}; {remedy}"));
                    report.problems.extend(args.accepted.problem(
                        Unknown::SkippedTopics,
                        finding,
                        remedy,
                    ));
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
    let missing = match (name, id, segment) {
        (Some(name), ..) => format!("topic {name}"),
        (_, Some(id), _) => format!("selected topic with id {id}"),
        (.., Some(id)) => format!("selected topic with segment {id}"),
        _ if topics.is_empty() => "topics".to_owned(),
        _ => return Ok(()),
    };
    Err(Failure::NotFound(format!(
        "{} has no {missing}; check the key prefix with `ottla remote list`",
        bucket.location()
    )))
}

/// Says why a topic is not restored, worded to follow its name.
fn cause(topic: &TopicRecord<'_>) -> &'static str {
    match (topic.status, topic.setting("cleanup.policy")) {
        (TopicStatus::Deleted, _) => "was deleted",
        (TopicStatus::Untiered, Some(policy)) if policy.contains("compact") => "was compacted",
        (TopicStatus::Untiered, _) => "was not tiered",
        (TopicStatus::Tiered | TopicStatus::Unknown, _) => "is skipped under another of its ids",
    }
}

fn excuse(topic: &TopicRecord<'_>) -> String {
    let cause = cause(topic);
    match topic.stored {
        Some(_) => format!(
            "topic {} {cause}; to restore its remaining segments, add --topic-id {}",
            topic.name, topic.id
        ),
        None => format!("topic {} {cause}, so the store has none of its records", topic.name),
    }
}
