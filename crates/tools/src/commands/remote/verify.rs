//! `ottla remote verify`: checks a store against the segments that a cluster serves.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_protocol::Uuid;
use ottla_tiered::SegmentState;
use ottla_tiered::restore::{LeaderLog, LivePartition};
use serde::Serialize;
use serde_json::json;

use super::bucket::{Bucket, StoreArgs};
use super::compare::Comparer;
use super::metadata::MetadataTopic;
use super::scan::Scan;
use super::target::{Brokers, LiveTopic};
use crate::client::admin::offsets::OffsetSpec;
use crate::client::{Cluster, TopicPartition};
use crate::commands::storage::manifest::{require_none, warn};
use crate::failure::{Failure, Outcome};
use crate::io::output::{Out, table};

pub(super) const EXAMPLES: &str = "\
The command reads each segment's manifest, and compares the sizes of its objects. It exits with 1 if
an object is missing or truncated, if segments contradict each other, if retained offsets have no
segment, or if a broker is down or uses another store. It changes nothing.

Examples:
  ottla remote verify --config server.properties
  ottla remote verify orders --config server.properties --download
  ottla remote verify --url s3://my-backup/kafka --copy";

const CONCURRENT_PROBES: usize = 32;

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
    /// Verify a copy, or another mount, of the brokers' store; their later uploads count as missing
    #[arg(long)]
    copy: bool,
}

#[derive(Serialize)]
struct PartitionReport {
    topic: String,
    partition: i32,
    segments: usize,
    state: &'static str,
    problems: Vec<String>,
}

pub(super) async fn run(args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let bucket = &Bucket::open(&args.store).await?;
    let own_problems = check_store(args, cluster, bucket).await?;
    let (mut metadata, mut partitions) = (MetadataTopic::read(cluster, bucket).await?, Vec::new());
    for topic in select(args, cluster, &metadata).await? {
        let (scan, leaders) =
            (Scan::new(bucket, topic.id, args.download), topic.leader_logs(cluster).await?);
        metadata.catch_up(cluster).await?;
        for leader in leaders {
            partitions.push(check_partition(cluster, &scan, &mut metadata, &topic, leader).await?);
        }
    }
    let named = partitions.iter().flat_map(|it| {
        it.problems.iter().map(|text| format!("{}-{}: {text}", it.topic, it.partition))
    });
    let problems: Vec<_> = own_problems.iter().cloned().chain(named).collect();
    let (store, segments) =
        (bucket.location(), partitions.iter().map(|it| it.segments).sum::<usize>());
    let summary = json!({"store": store, "segments": segments, "partitions": partitions, "problems": own_problems});
    let printed = out.report(&summary, || {
        let rows: Vec<_> = partitions.iter().map(|it| json!(it)).collect();
        let rows = table(&["topic", "partition", "segments", "state"], &rows);
        format!(
            "{rows}\nChecked {segments} segment(s) in {store}, and found {} problem(s).\n",
            problems.len()
        )
    });
    let advice = "keep any previous store, and copy the missing objects from it or from a backup";
    require_none(&problems, "the store failed the verification", advice).and(printed)
}

/// Describes why the brokers may not keep the store complete.
async fn check_store(args: &Args, cluster: &mut Cluster, bucket: &Bucket) -> Outcome<Vec<String>> {
    let (brokers, mut problems) =
        (Brokers::describe_any(cluster, bucket).await?, bucket.damage.clone());
    if let Some(id) = brokers.store_id.filter(|_| !brokers.have_identity_in(bucket)) {
        problems.push(format!("the cluster's ottla-clusters/{id}/identity.json is missing"));
    }
    if let Some(own) = brokers.store_id {
        let topics = cluster.all_topics().await?.into_iter();
        let lost = topics
            .filter(|it| bucket.catalog.has_transferred(own, it.topic_id))
            .filter_map(|it| it.name);
        let lost = lost
            .filter(|name| args.topics.is_empty() || args.topics.iter().any(|it| **it == **name));
        problems.extend(lost.map(|name| format!("another cluster has taken over topic {name}")));
    }
    if !args.copy {
        if let Some(id) = brokers.with_hidden_store {
            warn(&[format!(
                "broker {id} does not reveal its store; after a move, check that every broker has restarted"
            )]);
        }
        problems.extend(
            brokers
                .other_store()
                .map(|it| format!("{it}; restart it with this store, or add --copy")),
        );
        let fenced = cluster.list_fenced_brokers().await?;
        problems.extend(
            fenced
                .iter()
                .map(|id| format!("broker {id} is fenced, so its store is unknown; start it")),
        );
    }
    Ok(problems)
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
    cluster: &mut Cluster,
    scan: &Scan<'_>,
    metadata: &mut MetadataTopic,
    topic: &LiveTopic,
    leader: (TopicPartition, LeaderLog),
) -> Outcome<PartitionReport> {
    let name = leader.0.clone();
    let mut live = topic.partition(cluster, scan, &metadata.replay, leader).await?;
    let mut defects = defects(scan.bucket, &live).await?;
    let is_finished =
        |id| live.known.get(id).is_some_and(|it| it.state == SegmentState::CopyFinished);
    let claims = live.claims().filter(|it| is_finished(it.segment.id));
    let compared = Comparer::new(scan, &live.examined).histories(claims).await?;
    let mut problems = Vec::from_iter(compared.map_or_else(Some, |histories| histories.conflict()));
    if !defects.is_empty() || !live.unnamed_offsets().is_empty() {
        // Retention may have run meanwhile. It raises the log start offset before it marks a segment.
        metadata.catch_up(cluster).await?;
        live.known = metadata.replay.log(topic.id, name.partition);
        let starts =
            cluster.list_offsets_at(std::slice::from_ref(&name), OffsetSpec::Earliest).await?;
        live.leader.log_start = starts.into_values().fold(live.leader.log_start, i64::max);
    }
    problems.extend(live.served().filter_map(|it| defects.remove(&it.id)).flatten());
    problems.extend(live.unnamed_offsets().iter().map(|it| {
        format!("the cluster knows no segment for {it}; run `ottla remote restore {}`", topic.name)
    }));
    Ok(PartitionReport {
        topic: topic.name.clone(),
        partition: name.partition,
        segments: live.served().count(),
        state: if problems.is_empty() { "intact" } else { "damaged" },
        problems,
    })
}

/// Describes the missing and corrupt objects of the served segments, by segment id.
async fn defects(
    bucket: &Bucket,
    live: &LivePartition<'_>,
) -> Outcome<BTreeMap<Uuid, Vec<String>>> {
    let listed = live.examined.iter().filter(|it| it.stored.is_complete());
    let mut defects: BTreeMap<_, _> = listed.map(|it| (it.stored.id, it.defects.clone())).collect();
    let probes = stream::iter(live.unconfirmed())
        .map(async |it| bucket.probe(it).await.map(|defect| (it.id, Vec::from_iter(defect))));
    defects.extend(probes.buffered(CONCURRENT_PROBES).try_collect::<Vec<_>>().await?);
    defects.retain(|_, defects| !defects.is_empty());
    Ok(defects)
}
