//! Rebuilds the entries that `__remote_log_metadata` has lost of a topic that the cluster still has.

use ottla_tiered::restore::{LivePartition, TargetTopic, TopicRecord};

use super::super::served;
use super::super::target::LiveTopic;
use super::report::{PartitionReport, Problem, State, TopicReport};
use super::{Args, Restore, history, ownership, topics, undo};
use crate::client::advice::OTTLA;
use crate::client::{Cluster, TopicPartition};
use crate::failure::Outcome;
use crate::shared::store::bucket::pinned_prefix;
use crate::shared::store::scan::Scan;

/// Adds the intact segments even if others are lost: that takes nothing away, and can be repeated.
pub(super) async fn run(
    restore: &mut Restore<'_>,
    cluster: &mut Cluster,
    source: &TopicRecord<'_>,
    topic: &LiveTopic,
    report: &mut TopicReport,
) -> Outcome {
    let (args, bucket) = (restore.args, restore.bucket);
    let is_fenced = restore.contested.contains(&topic.id);
    if is_fenced && !undo::take_back(restore, cluster, source, topic, report).await? {
        return Ok(());
    }
    report_ignored_options(args, topic, report);
    let leaders = topic.leader_logs(cluster).await?;
    if args.dry_run {
        restore.metadata.catch_up(cluster).await?;
    } else {
        topics::await_metadata(restore, cluster).await?;
    }
    let scan = Scan::new(bucket, topic.id, args.verify);
    let target_topic = TargetTopic {
        name: &topic.name,
        topic_id: topic.id,
        prefix: restore.brokers.explicit_prefix(bucket),
        kept_until: ownership::delay_end(args),
    };
    for (leader, index) in leaders.into_iter().zip(0..) {
        let name = leader.0.clone();
        let mut live = topic.partition(cluster, &scan, &restore.metadata.replay, leader).await?;
        let ignored = match history::retain_own(args, cluster, &scan, &name, &mut live).await? {
            Ok(ignored) => ignored,
            Err(conflict) => {
                report.reject(format_args!("conflict in partition {index}: {conflict}"));
                continue;
            }
        };
        let missing = missing_objects(restore, cluster, &scan, topic, &name, &mut live).await?;
        let (forgotten, mut findings) = live.forgotten();
        findings.damage.extend(missing);
        findings.notes.extend(ignored);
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
            let events = segments.map(|it| restore.metadata.replay.missing_events(it));
            restore.metadata.append(cluster, events).await?;
        }
    }
    let last_stored =
        bucket.inventory.topics.get(&topic.id).and_then(|it| it.partitions.keys().next_back());
    if let Some(&index) = last_stored
        && index >= topic.partitions
    {
        report.problems.push(Problem::Other(format!(
            "topic {} lacks partition {index}, which has segments; read them with --as",
            topic.name
        )));
    }
    let has_segments = report.partitions.iter().any(|partition| partition.segments > 0);
    report.state = if !has_segments && report.is_rejected {
        State::Skipped
    } else if !has_segments && !is_fenced {
        State::Unchanged
    } else if args.dry_run {
        State::Planned
    } else {
        State::Rebuilt
    };
    Ok(())
}

fn report_ignored_options(args: &Args, topic: &LiveTopic, report: &mut TopicReport) {
    if let Some(wanted) = args.partitions.filter(|count| *count != topic.partitions) {
        report.problems.push(Problem::Other(format!(
            "topic {} already has {} partition(s), not {wanted}; add partitions with `{OTTLA} topic alter`",
            topic.name, topic.partitions
        )));
    }
    if args.replication_factor.is_some() || !args.topic_configs.is_empty() {
        report.notes.push(format!("topic {} exists, so --replication-factor and --topic-config do not apply; use `{OTTLA} topic alter`", topic.name));
    }
}

/// Names the missing objects of the segments that the cluster serves, and updates `live` if anything seems lost.
async fn missing_objects(
    restore: &mut Restore<'_>,
    cluster: &mut Cluster,
    scan: &Scan<'_>,
    topic: &LiveTopic,
    name: &TopicPartition,
    live: &mut LivePartition<'_>,
) -> Outcome<Vec<String>> {
    // Until an undo, the other cluster may have deleted listed objects too.
    let mut segments = if restore.contested.contains(&topic.id) {
        live.served().collect()
    } else {
        served::unlisted(scan, live)
    };
    // The segments under the brokers' own, other prefix are no part of this restore.
    segments.retain(|it| !restore.brokers.use_other_prefix() || pinned_prefix(it).is_some());
    let mut defects = served::probe(scan, &segments).await?;
    if defects.values().any(|it| !it.is_empty()) || !live.forgotten().1.damage.is_empty() {
        served::refresh(cluster, &mut restore.metadata, (topic.id, name), live).await?;
    }
    Ok(live.served().filter_map(|it| defects.remove(&it.id)).flatten().collect())
}
