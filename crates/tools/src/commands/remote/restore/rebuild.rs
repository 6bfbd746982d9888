//! Rebuilds the entries that `__remote_log_metadata` has lost of a topic that the cluster still has.

use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_tiered::layout::Layout;
use ottla_tiered::restore::{LivePartition, TargetTopic, TopicRecord};

use super::super::bucket::Bucket;
use super::super::scan::Scan;
use super::super::target::LiveTopic;
use super::report::{PartitionReport, State, TopicReport};
use super::{Args, Restore, history, ownership, topics};
use crate::client::Cluster;
use crate::failure::{Failure, Outcome};

const CONCURRENT_PROBES: usize = 32;

/// Adds the intact segments even if others are lost: that takes nothing away, and can be repeated.
pub(super) async fn run(
    restore: &mut Restore<'_>,
    cluster: &mut Cluster,
    source: &TopicRecord<'_>,
    topic: &LiveTopic,
    report: &mut TopicReport,
) -> Outcome {
    let (args, bucket) = (restore.args, restore.bucket);
    let is_fenced =
        restore.brokers.store_id.is_some_and(|id| bucket.catalog.has_transferred(id, topic.id));
    if is_fenced && !ownership::take_back(restore, cluster, source, topic, report).await? {
        return Ok(());
    }
    report_ignored_options(args, topic, report);
    let leaders = topic.leader_logs(cluster).await?;
    match args.dry_run {
        true => restore.metadata.catch_up(cluster).await?,
        false => topics::await_metadata(restore, cluster).await?,
    }
    let (scan, replay) = (Scan::new(bucket, topic.id, args.verify), &restore.metadata.replay);
    let target_topic = TargetTopic {
        name: &topic.name,
        topic_id: topic.id,
        prefix: restore.brokers.explicit_prefix(bucket),
        kept_until: ownership::delay_end(args),
    };
    for (leader, index) in leaders.into_iter().zip(0..) {
        let name = leader.0.clone();
        let mut live = topic.partition(cluster, &scan, replay, leader).await?;
        if let Err(conflict) = history::retain_own(args, cluster, &scan, &name, &mut live).await? {
            report.reject(format_args!("conflict in partition {index}: {conflict}"));
            continue;
        }
        let (forgotten, mut findings) = live.forgotten();
        if !restore.brokers.use_other_prefix() {
            findings.damage.extend(missing_objects(bucket, &live).await?);
        }
        report.add_findings(index, findings);
        report.partitions.push(PartitionReport {
            partition: index,
            start_offset: live.leader.log_start,
            end_offset: live.leader.end,
            segments: forgotten.len(),
            ..PartitionReport::default()
        });
        if !args.dry_run {
            let segments = forgotten.into_iter().filter_map(|it| target_topic.recovered(it));
            restore.metadata.append(cluster, segments.map(|it| replay.missing_events(it))).await?;
        }
    }
    let stored =
        bucket.inventory.topics.get(&topic.id).and_then(|it| it.partitions.keys().next_back());
    report.problems.extend(stored.filter(|index| **index >= topic.partitions).map(|index| {
        format!(
            "topic {} lacks partition {index}, which has segments; read them with --as",
            topic.name
        )
    }));
    report.state = match report.partitions.iter().any(|partition| partition.segments > 0) {
        false if report.is_rejected => State::Skipped,
        false if !is_fenced => State::Unchanged,
        _ if args.dry_run => State::Planned,
        _ => State::Rebuilt,
    };
    Ok(())
}

fn report_ignored_options(args: &Args, topic: &LiveTopic, report: &mut TopicReport) {
    if let Some(wanted) = args.partitions.filter(|count| *count != topic.partitions) {
        report.problems.push(format!("topic {} already has {} partition(s), not {wanted}; add partitions with `ottla topic alter`", topic.name, topic.partitions));
    }
    if args.replication_factor.is_some() || !args.topic_configs.is_empty() {
        report.notes.push(format!("topic {} exists, so --replication-factor and --topic-config do not apply; use `ottla topic alter`", topic.name));
    }
}

/// Names the missing objects of the segments that the cluster serves. The listing is too old to prove that.
async fn missing_objects(bucket: &Bucket, live: &LivePartition<'_>) -> Outcome<Vec<String>> {
    let layout = Layout::new(&bucket.config);
    let probes = stream::iter(live.unconfirmed().flat_map(|segment| layout.keys(segment))).map(
        async |key| {
            let is_missing = bucket.get(key.clone(), 0..1).await?.is_none();
            Ok::<_, Failure>(Vec::from_iter(is_missing.then(|| format!("{key} is missing"))))
        },
    );
    probes.buffered(CONCURRENT_PROBES).try_concat().await
}
