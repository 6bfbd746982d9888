//! `ottla remote verify`: checks a store against the segments that a cluster serves.

use std::collections::BTreeSet;

use ottla_protocol::ids::{Offset, Timestamp};
use ottla_tiered::layout::SegmentFlags;
use ottla_tiered::restore::{LeaderLog, LivePartition};
use ottla_tiered::{RemoteLog, RemoteSegment, SegmentState};
use serde::Serialize;
use serde_json::json;

use super::compare::Comparer;
use super::metadata::MetadataTopic;
use super::served::{self, Defects};
use super::target::{Brokers, LiveTopic};
use crate::client::advice::{OTTLA, operands};
use crate::client::{Cluster, TopicPartition};
use crate::failure::{Failure, Outcome};
use crate::io::output::{Out, show_bytes, table};
use crate::shared::problems::require_none;
use crate::shared::store::bucket::pinned_prefix;
use crate::shared::store::bucket::{Bucket, StoreArgs};
use crate::shared::store::scan::Scan;
use crate::shared::store::unknown::{Accepted, Unknown};
use crate::time::now_millis;

pub(super) const EXAMPLES: &str = "\
The command reads each segment's manifest, and compares the sizes of its objects. It exits with 1 if
an object is missing or truncated, if segments contradict each other, if retained offsets have no
segment, if a broker is down or not known to use this store, or if brokers read segments under
another key prefix. It changes nothing.

Examples:
  ottla remote verify --config server.properties
  ottla remote verify orders --config server.properties --download
  ottla remote verify --url s3://my-backup/kafka --copy";

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Topics to verify; all tiered ones by default
    #[arg(value_name = "TOPIC")]
    topics: Vec<String>,
    #[command(flatten)]
    store: StoreArgs,
    /// Also download the segments and indexes, and verify their checksums
    #[arg(long)]
    download: bool,
    /// Verify a copy, or another mount, of the brokers' store; segments uploaded after the copy was
    /// made are reported as missing
    #[arg(long)]
    copy: bool,
    #[command(flatten)]
    accepted: Accepted,
}

#[derive(Serialize)]
struct PartitionReport {
    topic: String,
    partition: i32,
    segments: usize,
    state: &'static str,
    problems: Vec<String>,
    notes: Vec<String>,
}

impl PartitionReport {
    fn new(
        name: &TopicPartition,
        segments: usize,
        problems: Vec<String>,
        notes: Vec<String>,
    ) -> Self {
        let state = if problems.is_empty() { "intact" } else { "damaged" };
        Self {
            topic: name.topic.to_string(),
            partition: name.partition,
            segments,
            state,
            problems,
            notes,
        }
    }

    fn named<'a>(&'a self, texts: &'a [String]) -> impl Iterator<Item = String> + 'a {
        texts.iter().map(|text| format!("{}-{}: {text}", self.topic, self.partition))
    }
}

pub(super) async fn run(args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let bucket = &Bucket::open(&args.store).await?;
    let brokers = Brokers::describe_any(cluster, bucket).await?;
    let mut own_problems = check_store(args, cluster, bucket, &brokers).await?;
    let mut metadata = MetadataTopic::read(cluster, bucket).await?;
    let topics = select(args, cluster, &metadata).await?;
    let mut partitions = Vec::new();
    if args.topics.is_empty() {
        partitions = check_unserved(bucket, args, &brokers, &metadata, &topics).await?;
    }
    for topic in &topics {
        let scan = Scan::new(bucket, topic.id, args.download);
        let leaders = topic.leader_logs(cluster).await?;
        metadata.catch_up(cluster).await?;
        for leader in leaders {
            partitions
                .push(check_partition(args, cluster, &scan, &mut metadata, topic, leader).await?);
        }
    }
    own_problems.extend(check_prefixes(args, bucket, &metadata));
    let named = partitions.iter().flat_map(|it| it.named(&it.problems));
    let problems: Vec<_> = own_problems.iter().cloned().chain(named).collect();
    let store = bucket.location();
    let segments: usize = partitions.iter().map(|it| it.segments).sum();
    let kept_bytes = kept_bytes(args, &brokers, &metadata);
    let summary = json!({
        "store": store, "segments": segments, "partitions": partitions, "problems": own_problems,
        "kept_bytes": kept_bytes,
    });
    let printed = out.report(&summary, || {
        let rows: Vec<_> = partitions.iter().map(|it| json!(it)).collect();
        let mut lines = vec![table(&["topic", "partition", "segments", "state"], &rows)];
        lines.extend(partitions.iter().flat_map(|it| it.named(&it.notes)));
        lines.extend((kept_bytes > 0).then(|| {
            format!("A deletion delay retains {} of deleted segments.", show_bytes(kept_bytes))
        }));
        lines.extend(args.copy.then(|| {
            "With --copy, the brokers' stores are not checked, so this result does not show that \
             the previous store can be removed."
                .to_owned()
        }));
        lines.push(format!(
            "Checked {segments} segment(s) in {store}, and found {} problem(s).\n",
            problems.len()
        ));
        lines.join("\n")
    });
    let advice = "keep any previous store, and copy any missing objects from it or from a backup";
    require_none(&problems, "the store failed the verification", advice).and(printed)
}

impl Args {
    fn selects(&self, topic: &str) -> bool {
        self.topics.is_empty() || self.topics.iter().any(|it| it == topic)
    }

    /// Returns the selected topics' segments that are in `state`.
    fn segments<'a>(
        &'a self,
        metadata: &'a MetadataTopic,
        state: SegmentState,
    ) -> impl Iterator<Item = &'a RemoteSegment> {
        let all = metadata.replay.logs.values().flat_map(RemoteLog::segments).map(|it| &**it);
        all.filter(move |it| it.state == state && self.selects(&it.topic))
    }
}

/// Describes why the brokers may not keep the store complete.
async fn check_store(
    args: &Args,
    cluster: &mut Cluster,
    bucket: &Bucket,
    brokers: &Brokers,
) -> Outcome<Vec<String>> {
    let mut problems = bucket.damage.clone();
    if let Some(id) = brokers.store_id
        && !brokers.have_identity_in(bucket)
    {
        problems.push(format!("the cluster's ottla-clusters/{id}/identity.json is missing"));
    }
    let topics = cluster.all_topics().await?.into_iter();
    let lost = topics.filter(|it| bucket.is_contested(brokers.store_id, it.topic_id));
    let lost = lost.filter_map(|it| it.name).filter(|name| args.selects(name));
    problems.extend(lost.map(|name| format!("another cluster has taken over topic {name}")));
    if args.copy {
        return Ok(problems);
    }
    for store in &brokers.stores {
        let Some(finding) = store.difference(bucket) else { continue };
        let remedy = "restart the broker with this store (to verify only a backup, use --copy)";
        let is_certainly_other = store.is_other_bucket || store.has_same_prefix == Some(false);
        problems.extend(if is_certainly_other {
            Some(format!("{finding}; {remedy}"))
        } else {
            args.accepted.problem(store.unknown(), finding, remedy)
        });
    }
    for id in cluster.list_fenced_brokers().await? {
        let finding = format_args!("broker {id} is fenced, so its store is unknown");
        problems.extend(args.accepted.problem(Unknown::FencedBroker, finding, "start it"));
    }
    Ok(problems)
}

/// Names the other key prefixes that brokers still read from. The command cannot know that those will stay.
fn check_prefixes(args: &Args, bucket: &Bucket, metadata: &MetadataTopic) -> Vec<String> {
    let pinned = args.segments(metadata, SegmentState::CopyFinished).filter_map(|it| {
        let prefix =
            pinned_prefix(it).filter(|it| !args.copy && *it != bucket.config.key_prefix)?;
        Some((&it.topic, prefix))
    });
    let problems = BTreeSet::from_iter(pinned).into_iter().filter_map(|(topic, prefix)| {
        let finding = format_args!(
            "brokers read segments of topic {topic} under the key prefix {prefix:?} of {}, whatever \
             their settings, so those objects must stay there",
            bucket.config.backend
        );
        args.accepted.problem(Unknown::KeyPrefix, finding, "wait until retention has deleted them")
    });
    problems.collect()
}

/// Returns the size of the deleted segments whose objects a delay keeps.
fn kept_bytes(args: &Args, brokers: &Brokers, metadata: &MetadataTopic) -> u64 {
    let now = Timestamp(now_millis());
    let deleted = args
        .segments(metadata, SegmentState::DeleteStarted)
        .filter(|it| !SegmentFlags::of(it).is_borrowed);
    let kept =
        deleted.filter(|it| SegmentFlags::of(it).is_kept(now) || now.0 < brokers.kept_until_ms);
    kept.map(|it| u64::from(it.size_bytes)).sum()
}

/// Checks the segments of the partitions that are missing or untiered without a recorded deletion. The cluster
/// metadata may be outdated, and a restore would need them.
async fn check_unserved(
    bucket: &Bucket,
    args: &Args,
    brokers: &Brokers,
    metadata: &MetadataTopic,
    served: &[LiveTopic],
) -> Outcome<Vec<PartitionReport>> {
    let served: BTreeSet<_> =
        served.iter().flat_map(|it| (0..it.partitions).map(|index| (it.id, index))).collect();
    let mut reports = Vec::new();
    for (key @ (topic_id, index), log) in &metadata.replay.logs {
        if served.contains(key) || brokers.tombstones.contains_key(topic_id) {
            continue;
        }
        let finished = log.finished_from(Offset::ZERO).map(|it| &**it);
        let segments: Vec<_> = finished.filter(|it| !SegmentFlags::of(it).is_borrowed).collect();
        let Some(first) = segments.first() else { continue };
        let defects =
            served::probe(&Scan::new(bucket, *topic_id, args.download), &segments).await?;
        reports.push(PartitionReport::new(
            &TopicPartition::new(&*first.topic, *index),
            segments.len(),
            defects.into_values().flatten().collect(),
            vec![format!("no tiered partition serves these segments; see `{OTTLA} remote strays`")],
        ));
    }
    Ok(reports)
}

async fn select(
    args: &Args,
    cluster: &mut Cluster,
    metadata: &MetadataTopic,
) -> Outcome<Vec<LiveTopic>> {
    let mut topics = Vec::new();
    for name in &args.topics {
        let topic = LiveTopic::by_name(cluster, name).await?.filter(|topic| topic.is_tiered);
        topics.push(
            topic.ok_or_else(|| {
                Failure::NotFound(format!("the cluster has no tiered topic {name}"))
            })?,
        );
    }
    if args.topics.is_empty() {
        // A topic that ACLs hide must fail the command.
        let with_segments = metadata.replay.logs.iter().filter(|(_, log)| !log.is_empty());
        let mut ids: BTreeSet<_> = with_segments.map(|((id, _), _)| *id).collect();
        ids.extend(
            cluster.all_topics().await?.iter().filter(|it| !it.is_internal).map(|it| it.topic_id),
        );
        for id in ids {
            topics.extend(LiveTopic::by_id(cluster, id).await?.filter(|topic| topic.is_tiered));
        }
    }
    topics.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(topics)
}

async fn check_partition(
    args: &Args,
    cluster: &mut Cluster,
    scan: &Scan<'_>,
    metadata: &mut MetadataTopic,
    topic: &LiveTopic,
    leader: (TopicPartition, LeaderLog),
) -> Outcome<PartitionReport> {
    let name = leader.0.clone();
    let mut live = topic.partition(cluster, scan, &metadata.replay, leader).await?;
    let mut defects = defects(args, scan, &live).await?;
    let is_finished =
        |id| live.known.get(id).is_some_and(|it| it.state == SegmentState::CopyFinished);
    let claims = live.claims().filter(|it| is_finished(it.segment.id));
    let compared = Comparer::new(scan, &live.examined).histories(claims).await?;
    let mut problems = Vec::from_iter(compared.map_or_else(Some, |histories| histories.conflict()));
    if !defects.is_empty() || !live.unnamed_offsets().is_empty() {
        served::refresh(cluster, metadata, (topic.id, &name), &mut live).await?;
    }
    problems.extend(live.served().filter_map(|it| defects.remove(&it.id)).flatten());
    problems.extend(live.unnamed_offsets().iter().map(|it| {
        format!(
            "the cluster knows no segment for {it}; run `{OTTLA} remote restore {}`",
            operands(&[&topic.name])
        )
    }));
    Ok(PartitionReport::new(&name, live.served().count(), problems, live.forgotten().1.notes))
}

/// Describes the missing and corrupt objects of the served segments. A copy may have them under any prefix.
async fn defects(args: &Args, scan: &Scan<'_>, live: &LivePartition<'_>) -> Outcome<Defects> {
    let listed = live.examined.iter().filter(|it| it.stored.is_complete());
    let mut defects: Defects = listed.map(|it| (it.stored.id, it.defects.clone())).collect();
    let unlisted =
        if args.copy { live.unconfirmed().collect() } else { served::unlisted(scan, live) };
    defects.extend(served::probe(scan, &unlisted).await?);
    defects.retain(|_, defects| !defects.is_empty());
    Ok(defects)
}
