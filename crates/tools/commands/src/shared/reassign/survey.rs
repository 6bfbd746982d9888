//! Reads the brokers, partitions and ongoing reassignments, also while some brokers are dead or frozen.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_metadata::planner::{Broker, BrokerState, Disk, Goal, Layout, Partition};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
use ottla_protocol::messages::metadata_response::MetadataResponsePartition;
use ottla_protocol::messages::{DescribeClusterRequest, DescribeLogDirsResponse};

use super::Job;
use crate::client::admin::cluster::EndpointType;
use crate::client::admin::hidden_topics;
use crate::client::admin::log_dirs::logs_in;
use crate::client::admin::reassignments::PartitionReassignment;
use crate::client::{Cluster, TopicPartition};
use crate::failure::{Outcome, check};
use crate::shared::requests::{is_topic_denied, probe, retry};

const MIN_ISR: &str = "min.insync.replicas";

/// The assignment of some or all topics.
#[derive(Debug, Default)]
pub(crate) struct Status {
    /// The unfenced brokers.
    pub(crate) running: BTreeSet<i32>,
    /// One broker's view of the partitions, which can be older than `ongoing`.
    pub(crate) partitions: BTreeMap<TopicPartition, MetadataResponsePartition>,
    /// The controller's view of the reassignments of all topics.
    pub(super) ongoing: BTreeMap<TopicPartition, PartitionReassignment>,
}

/// Everything that a plan depends on.
#[derive(Debug, Default)]
pub(crate) struct View {
    pub(crate) layout: Layout,
    pub(super) status: Status,
    /// The topics that brokers store but this client may not describe, with those brokers.
    pub(super) denied: BTreeMap<String, BTreeSet<i32>>,
    /// The topics that ACLs may hide on a drained broker which cannot list all its replicas.
    pub(super) hidden: Option<String>,
}

impl Status {
    /// Reads the named topics, or all. Omits deleted topics.
    pub(crate) async fn take(cluster: &mut Cluster, topics: Option<&[String]>) -> Outcome<Self> {
        retry(cluster, async |cluster| {
            let ongoing = cluster.list_partition_reassignments().await?;
            let mut partitions = BTreeMap::new();
            for topic in cluster.metadata(topics).await?.topics {
                let name = topic.name.as_deref().unwrap_or_default();
                if topic.error_code != ErrorCode::UnknownTopicOrPartition.code() {
                    check(format_args!("topic {name}"), topic.error_code, None)?;
                }
                let parts = topic.partitions.into_iter();
                partitions.extend(parts.map(|p| (TopicPartition::new(name, p.partition_index), p)));
            }
            Ok(Self { running: cluster.nodes.keys().copied().collect(), partitions, ongoing })
        })
        .await
    }
}

impl View {
    pub(crate) async fn take(cluster: &mut Cluster, job: &Job) -> Outcome<Self> {
        let mut layout = Layout { brokers: brokers(cluster).await?, partitions: Vec::new() };
        let mut sizes: BTreeMap<TopicPartition, u64> = BTreeMap::new();
        let mut stored: BTreeMap<String, BTreeSet<i32>> = BTreeMap::new();
        let mut fully_listed = BTreeSet::new();
        // Read the sizes first: a frozen broker delays this step, and the assignment must be fresh.
        for (id, broker) in &mut layout.brokers {
            let Some(response) = log_dirs(cluster, *id, None).await? else { continue };
            (broker.state, broker.disks) = state_and_disks(&response.results);
            if response.results.iter().all(|dir| dir.error_code == 0) {
                fully_listed.insert(*id);
            }
            let logs = response.results.iter().flat_map(logs_in);
            for (partition, log) in logs.filter(|(_, log)| !log.is_future_key) {
                stored.entry(partition.topic.clone()).or_default().insert(*id);
                let size = sizes.entry(partition).or_default();
                *size = (*size).max(u64::try_from(log.partition_size).unwrap_or(0));
            }
        }
        let mut status = Status::take(cluster, None).await?;
        // The metadata may already show a reassignment that started after the first listing.
        status
            .ongoing
            .extend(retry(cluster, async |c| c.list_partition_reassignments().await).await?);
        for (_, broker) in layout.brokers.iter_mut().filter(|(id, _)| !status.running.contains(id))
        {
            broker.state = BrokerState::Down;
        }
        let mut names = topics_of(status.partitions.keys());
        stored.retain(|topic, _| names.binary_search(topic).is_err());
        let mut hidden = None;
        if matches!(&job.goal, Goal::Drain(ids) if !ids.is_subset(&fully_listed)) {
            hidden = retry(cluster, async |c| hidden_topics::find(&names, c).await).await?;
        }
        if let Goal::ReplicationFactor { topics, .. } = &job.goal {
            names.retain(|name| topics.contains(name));
            stored.clear();
        }
        let settings = retry(cluster, async |c| c.topic_config_values(&names, &[MIN_ISR]).await);
        let settings = match settings.await {
            // Only a lower replication factor can shrink the ISR. Other moves at worst stall without the value.
            Err(failure) if is_topic_denied(&failure) && !job.may_decrease => BTreeMap::new(),
            settings => settings?,
        };
        for (name, part) in &status.partitions {
            let ongoing = status.ongoing.get(name);
            let min_isr = settings.get(&name.topic).and_then(|all| all.get(MIN_ISR)?.parse().ok());
            layout.partitions.push(Partition {
                topic: Arc::from(name.topic.as_str()),
                index: name.partition,
                replicas: ongoing.map_or_else(|| part.replica_nodes.clone(), target),
                isr: if part.leader_id < 0 { Vec::new() } else { part.isr_nodes.clone() },
                min_isr: min_isr.unwrap_or(1),
                bytes: sizes.get(name).copied().unwrap_or(0),
                is_reassigning: ongoing.is_some(),
            });
        }
        Ok(Self { layout, status, denied: denied(cluster, stored).await?, hidden })
    }
}

/// The replicas that remain when a reassignment completes.
pub(super) fn target(ongoing: &PartitionReassignment) -> Vec<i32> {
    ongoing.replicas.iter().copied().filter(|id| !ongoing.removing.contains(id)).collect()
}

/// The topics of some partitions, sorted and without duplicates.
pub(super) fn topics_of<'a>(
    partitions: impl IntoIterator<Item = &'a TopicPartition>,
) -> Vec<String> {
    let names: BTreeSet<_> = partitions.into_iter().map(|partition| &partition.topic).collect();
    names.into_iter().cloned().collect()
}

/// Describes a broker's log directories; `None` if the broker does not respond.
pub(super) async fn log_dirs(
    cluster: &mut Cluster,
    broker: i32,
    partitions: Option<&[TopicPartition]>,
) -> Outcome<Option<DescribeLogDirsResponse>> {
    let response = probe(cluster, async |c| c.describe_log_dirs(broker, partitions).await).await?;
    let code = response.as_ref().map_or(0, |response| response.error_code);
    check(format_args!("log directories of broker {broker}"), code, None)?;
    Ok(response)
}

/// The registered brokers with their racks, each `Down` until it responds.
async fn brokers(cluster: &mut Cluster) -> Outcome<BTreeMap<i32, Broker>> {
    let response = retry(cluster, async |cluster| {
        cluster.metadata(Some(&[])).await?;
        let lists_fenced = cluster.connection_version::<DescribeClusterRequest>().await? >= 2;
        cluster.describe_cluster(EndpointType::Broker, lists_fenced).await
    });
    let brokers = response.await?.brokers.into_iter().map(|broker| {
        let rack = broker.rack.map(|rack| rack.to_string());
        (broker.broker_id, Broker { rack, state: BrokerState::Down, disks: Vec::new() })
    });
    Ok(brokers.collect())
}

/// A broker accepts replicas in its online, uncordoned directories.
fn state_and_disks(directories: &[DescribeLogDirsResult]) -> (BrokerState, Vec<Disk>) {
    let open = || directories.iter().filter(|dir| dir.error_code == 0 && !dir.is_cordoned);
    let disks = open().filter_map(|dir| {
        let total_bytes = u64::try_from(dir.total_bytes).ok()?;
        Some(Disk { total_bytes, free_bytes: u64::try_from(dir.usable_bytes).ok()? })
    });
    let state =
        if open().next().is_some() { BrokerState::Available } else { BrokerState::Cordoned };
    (state, disks.collect())
}

/// Keeps those of the stored but unlisted topics that ACLs hide; the others were just deleted.
async fn denied(
    cluster: &mut Cluster,
    mut unlisted: BTreeMap<String, BTreeSet<i32>>,
) -> Outcome<BTreeMap<String, BTreeSet<i32>>> {
    if !unlisted.is_empty() {
        let names: Vec<_> = unlisted.keys().cloned().collect();
        let mut topics = retry(cluster, async |c| c.metadata(Some(&names)).await).await?.topics;
        topics.retain(|topic| topic.error_code == ErrorCode::TopicAuthorizationFailed.code());
        let denied = BTreeSet::from_iter(crate::client::topic_names(&topics));
        unlisted.retain(|name, _| denied.contains(name));
    }
    Ok(unlisted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_online_and_uncordoned_directories_accept_replicas() {
        let dir = |error_code, is_cordoned, usable_bytes| DescribeLogDirsResult {
            error_code,
            is_cordoned,
            usable_bytes,
            total_bytes: 100,
            ..Default::default()
        };
        let dirs = [dir(56, false, 1), dir(0, true, 2), dir(0, false, -1), dir(0, false, 4)];
        let disk = Disk { total_bytes: 100, free_bytes: 4 };
        assert_eq!(state_and_disks(&dirs), (BrokerState::Available, vec![disk]));
        assert_eq!(state_and_disks(&dirs[..3]), (BrokerState::Available, vec![]));
        assert_eq!(state_and_disks(&dirs[..2]), (BrokerState::Cordoned, vec![]));
    }
}
