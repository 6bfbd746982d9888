//! Consumer lag: a group's committed offsets compared with the end offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use ottla_protocol::ErrorCode;

use crate::admin::groups::{CommittedOffset, Group, GroupMember};
use crate::admin::offsets::{IsolationLevel, OffsetSpec, build_request, partition_results};
use crate::failure::{Outcome, check};
use crate::{Cluster, RETRY_PAUSE, TopicPartition, is_retriable, is_retriable_at_leader};

/// A group's progress in all its partitions.
#[derive(Debug, Default)]
pub struct GroupLag {
    /// Every partition that has a committed offset or is assigned to a member.
    pub partitions: Vec<PartitionLag>,
    /// The partitions whose lag could not be measured, each with the reason. A partition that was deleted or
    /// has no committed offset has no lag, and is not listed.
    pub unknown: BTreeMap<TopicPartition, String>,
}

/// The result of one attempt to look up end offsets.
#[derive(Default)]
struct EndOffsets {
    found: BTreeMap<TopicPartition, i64>,
    failed: BTreeMap<TopicPartition, String>,
    /// Whether another attempt may find more.
    should_retry: bool,
}

/// A group's progress in one partition.
#[derive(Debug, Clone)]
pub struct PartitionLag {
    /// The partition.
    pub partition: TopicPartition,
    /// The committed offset, or a share group's start offset.
    pub committed: Option<CommittedOffset>,
    /// The high watermark; `None` if the partition was deleted or its leader did not report one.
    pub end: Option<i64>,
    /// The member that the partition is assigned to.
    pub member: Option<GroupMember>,
    /// The lag that a share group's coordinator reports. It cannot be computed from the offsets, because
    /// members may have acknowledged records after the start offset.
    pub told_lag: Option<i64>,
}

impl PartitionLag {
    /// The consumer lag in records; `None` if the committed or the end offset is unknown.
    pub fn lag(&self) -> Option<i64> {
        self.told_lag.or_else(|| Some(self.end? - self.committed.as_ref()?.offset))
    }
}

impl Cluster {
    /// Returns a group's progress in every partition that has a committed offset or is assigned to a member.
    /// Use [`Self::measure_group_lag`] to learn why a lag is missing.
    pub async fn describe_group_lag(&mut self, group: &Group) -> Outcome<Vec<PartitionLag>> {
        Ok(self.measure_group_lag(group).await?.partitions)
    }

    /// Measures the lag of a group of any type. An unavailable partition does not fail the call.
    pub async fn measure_group_lag(&mut self, group: &Group) -> Outcome<GroupLag> {
        let mut lag = self.group_positions(group).await?;
        let mut ends = self
            .end_offsets(lag.partitions.iter().map(|row| row.partition.clone()).collect())
            .await?;
        for row in &mut lag.partitions {
            row.end = ends.found.get(&row.partition).copied();
            if row.lag().is_none() {
                lag.unknown.extend(ends.failed.remove_entry(&row.partition));
            }
        }
        Ok(lag)
    }

    /// Like [`Self::measure_group_lag`], but without the end offsets, so it needs only the coordinator.
    pub async fn group_positions(&mut self, group: &Group) -> Outcome<GroupLag> {
        let mut rows: BTreeMap<TopicPartition, PartitionLag> = BTreeMap::new();
        let mut unknown = BTreeMap::new();
        let empty = |partition: &TopicPartition| PartitionLag {
            partition: partition.clone(),
            committed: None,
            end: None,
            member: None,
            told_lag: None,
        };
        if group.kind == "share" {
            for (partition, state) in self.describe_share_partitions(&group.id).await? {
                let row = rows.entry(partition.clone()).or_insert_with_key(empty);
                match state {
                    Ok(state) => {
                        let metadata = String::new();
                        row.committed = (state.start).map(|offset| CommittedOffset {
                            offset,
                            leader_epoch: None,
                            metadata,
                        });
                        row.told_lag = state.start.and(state.lag);
                    }
                    Err(failure) => _ = unknown.insert(partition, failure.to_string()),
                }
            }
        } else {
            for (partition, committed) in self.list_consumer_group_offsets(&group.id).await? {
                rows.entry(partition).or_insert_with_key(empty).committed = Some(committed);
            }
        }
        for member in &group.members {
            for partition in &member.partitions {
                let row = rows.entry(partition.clone()).or_insert_with_key(empty);
                row.member = Some(member.clone());
            }
        }
        Ok(GroupLag { partitions: rows.into_values().collect(), unknown })
    }

    /// Looks up high watermarks. Retries a leader that is changing or unreachable up to the deadline, but does
    /// not wait for an offline partition. Omits deleted partitions: committed offsets can outlive them.
    async fn end_offsets(&mut self, mut pending: BTreeSet<TopicPartition>) -> Outcome<EndOffsets> {
        let (deadline, mut found) = (self.deadline(), BTreeMap::new());
        loop {
            let mut attempt = self.try_end_offsets(&pending).await?;
            found.append(&mut attempt.found);
            if !attempt.should_retry || Instant::now() >= deadline {
                return Ok(EndOffsets { found, ..attempt });
            }
            pending = attempt.failed.into_keys().collect();
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn try_end_offsets(&mut self, wanted: &BTreeSet<TopicPartition>) -> Outcome<EndOffsets> {
        let mut ends = EndOffsets::default();
        let mut names: Vec<_> = wanted.iter().map(|partition| partition.topic.clone()).collect();
        names.dedup();
        let mut by_leader: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
        for topic in self.metadata(Some(&names)).await?.topics {
            let name = topic.name.as_deref().unwrap_or_default();
            if topic.error_code != ErrorCode::UnknownTopicOrPartition.code()
                && let Err(failure) = check("failed to describe the topic", topic.error_code, None)
            {
                let of_topic = wanted.iter().filter(|partition| partition.topic == name);
                ends.failed.extend(of_topic.map(|p| (p.clone(), failure.to_string())));
                ends.should_retry |= is_retriable(&failure);
            }
            for part in &topic.partitions {
                let partition = TopicPartition::new(name, part.partition_index);
                if wanted.contains(&partition) {
                    by_leader.entry(part.leader_id).or_default().push(partition);
                }
            }
        }
        for (leader, partitions) in by_leader {
            if leader < 0 {
                let reason = "the partition is offline";
                ends.failed.extend(partitions.into_iter().map(|p| (p, reason.to_owned())));
                continue;
            }
            let specs = partitions.iter().map(|partition| (partition, OffsetSpec::Latest));
            let request = build_request(specs, IsolationLevel::default());
            let response = match self.call_broker(leader, &request, i16::MAX).await {
                Ok(response) => response,
                Err(failure) => {
                    ends.should_retry |= is_retriable(&failure);
                    ends.failed.extend(partitions.into_iter().map(|p| (p, failure.to_string())));
                    continue;
                }
            };
            for (partition, code, end) in partition_results(&response) {
                let what = format!("broker {leader} returned no end offset");
                ends.should_retry |= is_retriable_at_leader(code);
                match (check(&what, code, None), end) {
                    (Ok(()), Some(end)) => _ = ends.found.insert(partition, end),
                    (Ok(()), None) => _ = ends.failed.insert(partition, what),
                    (Err(failure), _) => _ = ends.failed.insert(partition, failure.to_string()),
                }
            }
            for partition in partitions.into_iter().filter(|it| !ends.found.contains_key(it)) {
                ends.failed
                    .entry(partition)
                    .or_insert_with(|| format!("broker {leader} returned no result"));
            }
        }
        Ok(ends)
    }
}
