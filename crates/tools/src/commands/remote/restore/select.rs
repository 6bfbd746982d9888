//! Chooses the topic ids to restore.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::RemoteTombstone;
use ottla_protocol::Uuid;
use ottla_tiered::restore::{Catalog, StoredTopic, TopicRecord, TopicStatus};

use super::super::bucket::Bucket;
use super::super::target::Brokers;
use super::Args;
use super::history::Choice;
use super::report::Report;
use crate::commands::cluster::messages::list;
use crate::failure::{Failure, Outcome, failed};

pub(super) fn check_usage(args: &Args) -> Outcome {
    if args.topics.len() > 1 && (args.name.is_some() || args.partitions.is_some()) {
        let count = args.topics.len();
        return Err(Failure::Usage(format!(
            "--as and --partitions require exactly one topic, but {count} are selected"
        )));
    }
    Ok(())
}

/// Returns one topic for each selected name, and reports the names that have none or several. `existing` has the
/// ids of the cluster's topics.
pub(super) fn topics<'a>(
    args: &Args,
    bucket: &'a Bucket,
    brokers: &Brokers,
    existing: &BTreeSet<Uuid>,
    report: &mut Report,
) -> Outcome<Vec<TopicRecord<'a>>> {
    let mut topics = bucket.catalog.topics(&bucket.inventory);
    topics.retain(|topic| args.all || args.topics.iter().any(|name| name == topic.name));
    if args.all || args.source_cluster.is_some() {
        retain_one_cluster(args, &bucket.catalog, existing, &mut topics, report)?;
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
            // A former owner may have deleted a topic whose restore is pending here.
            let own = namesakes
                .iter()
                .find(|it| existing.contains(&it.id) && it.status != TopicStatus::Untiered);
            chosen = own.map_or_else(|| TopicRecord::current(namesakes), |own| vec![*own]);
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
                let unknown = topics.iter().filter(|topic| topic.describer().is_none());
                report.skipped.extend(unknown.map(|it| {
                    format!("topic {} is in no catalog; to restore it, name it without --source-cluster", it.name)
                }));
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

/// Says why a deleted or untiered topic is not restored.
fn excuse(topic: &TopicRecord<'_>) -> String {
    let cause = match topic.setting("cleanup.policy") {
        _ if topic.status == TopicStatus::Deleted => "was deleted",
        Some(policy) if policy.contains("compact") => "was compacted",
        _ => "was not tiered",
    };
    match topic.stored {
        Some(_) => format!(
            "topic {} {cause}; to restore its remaining segments, add --topic-id {}",
            topic.name, topic.id
        ),
        None => format!("topic {} {cause}, so the store has none of its records", topic.name),
    }
}
