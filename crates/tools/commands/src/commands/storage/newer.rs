//! Compares the store with the logs from which a restored or recovered cluster continues.

use std::collections::BTreeMap;

use ottla_config::{BrokerConfig, REMOTE_STORAGE_ID, enables_tiering};
use ottla_metadata::{ConfigResource, Image};
use ottla_protocol::Uuid;
use ottla_server::recovery::Plan;
use ottla_tiered::RemoteSegment;
use ottla_tiered::restore::{Examined, StoredSegment, StoredTopic, TopicRecord, TopicStatus};

use crate::client::text::shell_word;
use crate::failure::Outcome;
use crate::io::output::show_bytes;
use crate::shared::servers::Selection;
use crate::shared::store::PARTITIONS_MAX;
use crate::shared::store::bucket::Bucket;
use crate::shared::store::scan::Scan;

/// Describes the records in the store that the cluster will not serve, and the bytes that its delay covers.
pub(super) async fn describe(
    config: &BrokerConfig,
    plan: &Plan,
    image: &Image,
) -> Outcome<Vec<String>> {
    let bucket = &Bucket::open_for(config).await?;
    let ends: BTreeMap<_, _> =
        plan.partitions.iter().map(|it| ((it.topic.as_str(), it.index.0), it.end.0)).collect();
    let topics = bucket.catalog.topics(&bucket.inventory);
    let is_own = |id| image.topic_by_id(id).is_some();
    let store_id = own_store_id(bucket, image, &topics);
    let mut lines = Vec::new();
    let mut bytes = 0;
    let selection = super::protection::selection(Some(config));
    let is_absent = |id| bucket.catalog.topic(id, &bucket.inventory).is_none();
    for topic in image.topics().filter(|it| is_tiered(image, &it.name) && is_absent(it.id)) {
        lines.push(describe_deletion(&topic.name));
    }
    for topic in &topics {
        if is_own(topic.id) {
            lines.extend(later_loss(bucket, image, store_id, topic));
        }
        let Some(stored) = topic.stored else { continue };
        let name = shell_word(topic.name);
        if is_own(topic.id) {
            bytes += stored.segments().map(StoredSegment::bytes).sum::<u64>();
            lines.extend(
                later_records(
                    &Scan::new(bucket, topic.id, false),
                    topic,
                    stored,
                    &ends,
                    &selection,
                )
                .await?,
            );
        } else if topic.status != TopicStatus::Deleted && is_unclaimed(topic, store_id) {
            let words = format!(
                "remote restore --topic-id {} --take-ownership --config FILE -- {name}",
                topic.id
            );
            lines.push(format!(
                "The store has segments of topic {name}, which the restored metadata lacks. After the start, \
                 attach them with `{}`.",
                selection.command(&words)
            ));
        }
    }
    lines.extend((bytes > 0 && plan.kept_until_ms().is_some()).then(|| {
        format!("The deletion delay retains up to {} in {}.", show_bytes(bytes), bucket.location())
    }));
    Ok(lines)
}

/// Returns this cluster's store id. If the metadata is older than that id, it is the owner of a topic of the metadata
/// that no cluster has taken over.
fn own_store_id(bucket: &Bucket, image: &Image, topics: &[TopicRecord<'_>]) -> Option<Uuid> {
    if let Some(id) = image.config_value(&ConfigResource::default_broker(), REMOTE_STORAGE_ID) {
        return id.parse().ok();
    }
    let is_never_taken = |id| bucket.catalog.identities().all(|(_, identity)| identity.owns(id));
    let own = topics.iter().filter(|topic| image.topic_by_id(topic.id).is_some());
    own.filter(|topic| is_never_taken(topic.id)).find_map(TopicRecord::owner)
}

/// Whether a takeover by the cluster with this store id would take the topic from no other cluster.
fn is_unclaimed(topic: &TopicRecord<'_>, store_id: Option<Uuid>) -> bool {
    topic.describer().is_none() || (store_id.is_some() && topic.owner() == store_id)
}

/// Says that a topic's ownership, or objects that the restored metadata may name, are gone.
fn later_loss(
    bucket: &Bucket,
    image: &Image,
    store_id: Option<Uuid>,
    topic: &TopicRecord<'_>,
) -> Option<String> {
    let name = topic.name;
    if bucket.is_contested(store_id, topic.id) {
        return Some(format!(
            "Another cluster has taken over topic {name}. Do not produce to it in this cluster, unless you undo that \
             takeover."
        ));
    }
    let is_trimmed = (0..topic.partition_count().min(PARTITIONS_MAX))
        .any(|at| topic.offsets(at).is_some_and(|it| it.log_start > 0));
    (is_tiered(image, name) && (is_trimmed || topic.status != TopicStatus::Tiered))
        .then(|| describe_deletion(name))
}

fn is_tiered(image: &Image, topic: &str) -> bool {
    image.config(&ConfigResource::topic(topic)).is_some_and(enables_tiering)
}

fn describe_deletion(topic: &str) -> String {
    format!(
        "The original cluster may have deleted segments of topic {topic} that this cluster expects. After the start, \
         `ottla remote verify` names them; copy them back, or skip them with `ottla topic trim-prefix`."
    )
}

/// Names the stored offsets of a topic from the log `ends` on, and the command that keeps them.
async fn later_records(
    scan: &Scan<'_>,
    record: &TopicRecord<'_>,
    topic: &StoredTopic,
    ends: &BTreeMap<(&str, i32), i64>,
    selection: &Selection,
) -> Outcome<Vec<String>> {
    let mut lines = Vec::new();
    let mut histories = Vec::new();
    // The partitions by the first offset to keep.
    let mut trims = BTreeMap::<String, Vec<String>>::new();
    for (index, segments) in &topic.partitions {
        let end = ends.get(&(topic.name.as_str(), *index)).copied().unwrap_or(0);
        // Of the segments that start below `end`, only the last is examined, because it may reach beyond the log.
        let from = segments.values().map(|it| it.start).filter(|start| *start < end).max();
        let examined = scan.examine(segments.values().filter(|it| Some(it.start) >= from)).await?;
        let later = examined
            .iter()
            .filter_map(Examined::intact)
            .filter(|it| it.end.0 >= end && !record.has_discarded(it));
        // The value for `trim-prefix --offset`: the copy needs nothing of a partition without later records.
        let mut first_kept = "end".to_owned();
        if let Some(RemoteSegment { id, end: last, .. }) =
            later.max_by_key(|it| (it.event_time, it.end))
        {
            lines.push(format!(
                "{}-{index}: the store has the offsets {end} to {last}, which the restored log lacks.",
                topic.name
            ));
            histories.push(format!("--history {id}"));
            first_kept = end.to_string();
        }
        if first_kept != "0" {
            trims.entry(first_kept).or_default().push(index.to_string());
        }
    }
    if !histories.is_empty() {
        lines.push(describe_keeping(&topic.name, &histories, &trims, selection));
    }
    Ok(lines)
}

/// The commands that keep a topic's later records. The earlier segments stay the topic's own, and expire with it.
fn describe_keeping(
    topic: &str,
    histories: &[String],
    trims: &BTreeMap<String, Vec<String>>,
    selection: &Selection,
) -> String {
    let name = shell_word(topic);
    let copy = format!("{topic:.240}-later");
    let copy = shell_word(&copy);
    let words =
        format!("remote restore --as={copy} {} --config FILE -- {name}", histories.join(" "));
    let mut text = format!(
        "New records of topic {name} reuse those offsets. To keep the stored ones, run `{}` after the start.",
        selection.command(&words)
    );
    let trim = |(offset, partitions): (&String, &Vec<String>)| {
        let words = format!(
            "topic trim-prefix --offset {offset} -p {} --execute -- {copy}",
            partitions.join(",")
        );
        format!("`{}`", selection.command(&words))
    };
    if !trims.is_empty() {
        text += &format!(
            " Then run {}, because the retention of {name} still deletes the earlier segments.",
            Vec::from_iter(trims.iter().map(trim)).join(" and ")
        );
    }
    text + " To continue from the stored records and from the later group offsets instead, do not start this cluster, \
            and follow docs/REMOTE-RESTORE.md."
}
