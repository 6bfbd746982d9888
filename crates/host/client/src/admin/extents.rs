//! The offset ranges and sizes of many partitions, for listings that must not wait for a failed broker.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use ottla_protocol::messages::DescribeLogDirsRequest;
use ottla_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use ottla_protocol::messages::metadata_response::MetadataResponseTopic;

use super::log_dirs::logs_in;
use super::offsets::{IsolationLevel, OffsetSpec, build_request, partition_results};
use crate::failure::Outcome;
use crate::partition::index_entries;
use crate::{Cluster, Connection, RETRY_PAUSE, TopicPartition, is_retriable_at_leader};

/// The number of leaders that are queried at a time.
const CONCURRENCY: usize = 32;
/// A new leader rejects requests for a moment.
const ATTEMPTS_MAX: usize = 5;

/// The offsets and size of a leader's log; `None` is unknown.
#[derive(Debug, Default, Clone, Copy)]
pub struct Extent {
    /// The log start offset.
    pub start: Option<i64>,
    /// The high watermark.
    pub end: Option<i64>,
    /// The size of the local log.
    pub bytes: Option<i64>,
}

/// The extent of each partition whose leader responded.
pub type Extents = BTreeMap<TopicPartition, Extent>;

impl Extent {
    /// The number of offsets in the log, which includes transaction markers and compacted records.
    pub fn records(&self) -> Option<i64> {
        Some(self.end?.saturating_sub(self.start?).max(0))
    }
}

impl Cluster {
    /// Queries the leaders concurrently, each for at most `limit`. The sizes need Describe on the cluster.
    pub async fn probe_extents(
        &self,
        topics: &[MetadataResponseTopic],
        with_sizes: bool,
        limit: Duration,
    ) -> Extents {
        let mut by_leader: BTreeMap<_, Vec<TopicPartition>> = BTreeMap::new();
        for topic in topics {
            let name = topic.name.as_deref().unwrap_or_default();
            for part in &topic.partitions {
                if let Some(address) = self.nodes.get(&part.leader_id) {
                    by_leader
                        .entry(address)
                        .or_default()
                        .push(TopicPartition::new(name, part.partition_index));
                }
            }
        }
        let visits = by_leader.into_iter().map(|(address, partitions)| async move {
            let mut found = Extents::new();
            let visit = async {
                let mut leader = self.target.open(address, None).await?;
                add_offsets(&mut leader, &partitions, &mut found).await?;
                if with_sizes {
                    add_sizes(&mut leader, &partitions, &mut found).await
                } else {
                    Ok(())
                }
            };
            // The responses from before a failure are still valid.
            drop(tokio::time::timeout(limit, visit).await);
            found
        });
        stream::iter(visits).buffer_unordered(CONCURRENCY).concat().await
    }
}

async fn add_offsets(
    leader: &mut Connection,
    partitions: &[TopicPartition],
    found: &mut Extents,
) -> Outcome {
    for _ in 0..ATTEMPTS_MAX {
        let mut should_retry = false;
        for spec in [OffsetSpec::Earliest, OffsetSpec::Latest] {
            let request =
                build_request(partitions.iter().map(|p| (p, spec)), IsolationLevel::default());
            for (partition, code, offset) in
                partition_results(&leader.call(&request, i16::MAX).await?)
            {
                should_retry |= is_retriable_at_leader(code);
                let extent = found.entry(partition).or_default();
                let slot =
                    if spec == OffsetSpec::Earliest { &mut extent.start } else { &mut extent.end };
                *slot = if code == 0 { offset } else { None };
            }
        }
        if !should_retry {
            break;
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    Ok(())
}

async fn add_sizes(
    leader: &mut Connection,
    partitions: &[TopicPartition],
    found: &mut Extents,
) -> Outcome {
    let topic =
        |topic, partitions| DescribableLogDirTopic { topic, partitions, ..Default::default() };
    let request = DescribeLogDirsRequest {
        topics: Some(index_entries(partitions, topic)),
        ..Default::default()
    };
    let response = leader.call(&request, i16::MAX).await?;
    for (partition, log) in response.results.iter().flat_map(logs_in) {
        if !log.is_future_key
            && let Some(extent) = found.get_mut(&partition)
        {
            extent.bytes = Some(log.partition_size);
        }
    }
    Ok(())
}
