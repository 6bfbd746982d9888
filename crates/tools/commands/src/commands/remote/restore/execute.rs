//! Carries out a plan. Each step either skips or repeats harmlessly what an earlier run has done.

use std::collections::BTreeMap;

use ottla_config::RestoreState;
use ottla_tiered::restore::TargetTopic;

use super::super::wait_for;
use super::plan::Plan;
use super::report::{State, TopicReport};
use super::{Restore, groups, ownership, topics};
use crate::client::admin::configs::{AlterConfigOp, ConfigResource};
use crate::client::admin::offsets::{IsolationLevel, OffsetSpec};
use crate::client::{Cluster, TopicPartition, retry_until};
use crate::failure::Outcome;

pub(super) async fn run(
    restore: &mut Restore<'_>,
    cluster: &mut Cluster,
    plan: &Plan<'_>,
    report: &mut TopicReport,
) -> Outcome {
    let args = restore.args;
    let bucket = restore.bucket;
    let name = &plan.definition.name;
    if args.take_ownership {
        ownership::try_conditions(restore, &plan.source).await?;
    }
    topics::provide_metadata(restore, cluster, plan.definition.replicas).await?;
    if let Some(drill) = &plan.existing
        && !plan.is_resumed()
    {
        topics::delete(cluster, name, drill.id).await?;
    }
    if args.take_ownership {
        if !ownership::claim(restore, &plan.source)? {
            report.reject(ownership::LOST_RACE);
            return Ok(());
        }
        ownership::take(restore, cluster, plan.source.id).await?;
    }
    // The metadata precedes the topic, so that the first segment that a leader learns of is the head.
    let target_topic = TargetTopic {
        name,
        topic_id: plan.definition.restored.id,
        prefix: restore.brokers.explicit_prefix(bucket),
        kept_until: ownership::delay_end(args),
    };
    let segments = plan.chains.iter().flat_map(|chain| target_topic.restored(chain));
    restore
        .metadata
        .append(cluster, segments.map(|it| restore.metadata.replay.missing_events(it)))
        .await?;
    if !plan.is_resumed() {
        plan.definition.create(cluster).await?;
    }
    wait_for(cluster, restore.brokers.patience, async |cluster| uninstalled(cluster, plan).await)
        .await?;
    retry_until(cluster.deadline(), async || trim(cluster, plan).await).await?;
    groups::commit(cluster, report).await;
    if !args.take_ownership {
        report.state = State::ReadOnly;
    } else if report.problems.is_empty() || args.allow_incomplete {
        if let Some(objection) = ownership::confirm(restore, cluster, plan.source.id).await? {
            report.problems.push(objection.of_topic(name));
            return Ok(());
        }
        ownership::allow_undo(restore)?;
        let finish = AlterConfigOp::Delete(RestoreState::KEY.to_owned());
        cluster.incremental_alter_configs(&ConfigResource::topic(name), &[finish]).await?;
        report.state = State::Restored;
    }
    Ok(())
}

/// Describes the replicas that lack the head's state, or an abort marker for one of its open transactions.
async fn uninstalled(cluster: &mut Cluster, plan: &Plan<'_>) -> Outcome<Option<String>> {
    let name = &plan.definition.name;
    let (mut ends, mut by_broker) = (BTreeMap::new(), BTreeMap::<_, Vec<_>>::new());
    for (chain, metadata) in plan.chains.iter().zip(cluster.topic(name).await?.partitions) {
        let partition = TopicPartition::new(name, metadata.partition_index);
        let markers = chain.head.as_ref().map_or(0, |head| head.open_transactions.len());
        for broker in metadata.replica_nodes {
            by_broker.entry(broker).or_default().push(partition.clone());
        }
        let end = if chain.head.is_some() { chain.offsets.end } else { 0 };
        ends.insert(partition, end.saturating_add(markers as i64));
    }
    for (broker, mut partitions) in by_broker {
        let found = cluster.list_log_end_offsets(broker, &partitions).await?;
        partitions.retain(|partition| found.get(partition) < ends.get(partition));
        if let Some(first) = partitions.first() {
            let count = partitions.len();
            return Ok(Some(format!(
                "broker {broker} has not loaded {count} partition(s), such as {first}; check that it uses the same store"
            )));
        }
    }
    let wanted: Vec<_> =
        ends.keys().map(|partition| (partition.clone(), OffsetSpec::Latest)).collect();
    let stable = cluster.list_offsets(&wanted, IsolationLevel::ReadCommitted).await?;
    let unstable = ends
        .iter()
        .find(|(partition, end)| stable.get(*partition).copied().flatten() < Some(**end));
    Ok(unstable.map(|(partition, end)| {
        format!("the last stable offset of {partition} has not reached {end}")
    }))
}

/// Raises the log start offsets from those of the heads to the planned ones.
async fn trim(cluster: &mut Cluster, plan: &Plan<'_>) -> Outcome {
    let trimmed = plan.chains.iter().zip(0..).filter(|(chain, _)| {
        chain.head.as_ref().map_or(0, |head| head.lineage.log_start.0) < chain.offsets.start
    });
    let starts = trimmed.map(|(chain, index)| {
        (TopicPartition::new(&plan.definition.name, index), chain.offsets.start)
    });
    cluster
        .delete_records(&starts.collect())
        .await?
        .into_values()
        .try_for_each(|result| result.map(drop))
}
