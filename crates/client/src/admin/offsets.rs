//! Offsets of partitions: by time, ends, starts; and the way to the leaders.

use std::collections::BTreeMap;
use std::time::Instant;

use ottla_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};

use crate::failure::{ApiError, Failure, Outcome};
use crate::{Cluster, RETRY_PAUSE, TopicPartition, by_topic, is_retriable, is_retriable_code};

/// The replica id of those who ask followers, too, and for all records (Kafka's "debugging consumer").
const DEBUGGING_REPLICA_ID: i32 = -2;
const NO_LEADER: i16 = ottla_protocol::ErrorCode::LeaderNotAvailable as i16;

/// Which offset of a partition is meant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetSpec {
    /// The log's first.
    Earliest,
    /// One past the last that consumers may read: the high watermark, or the last stable offset.
    Latest,
    /// The first whose timestamp is at least this, in milliseconds since 1970.
    Time(i64),
}

impl OffsetSpec {
    const fn timestamp(self) -> i64 {
        match self {
            Self::Latest => -1,
            Self::Earliest => -2,
            Self::Time(millis) => millis,
        }
    }
}

/// Whether records of open and aborted transactions count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum IsolationLevel {
    /// Every record below the high watermark.
    #[default]
    ReadUncommitted = 0,
    /// Records of committed transactions, below the last stable offset.
    ReadCommitted = 1,
}

/// What a leader says of one partition.
type PartitionResult = (TopicPartition, Result<Option<i64>, i16>);

impl Cluster {
    /// Offsets of partitions. `None` for a time after the last record. Partitions without a leader
    /// are waited for until the deadline.
    pub async fn list_offsets(
        &mut self,
        wanted: &[(TopicPartition, OffsetSpec)],
        isolation: IsolationLevel,
    ) -> Outcome<BTreeMap<TopicPartition, Option<i64>>> {
        let (found, errors) = self.list_offsets_partial(wanted, isolation).await?;
        match errors.into_iter().next() {
            None => Ok(found),
            Some((partition, code)) => {
                let what = format!("failed to list the offsets of {partition}");
                Err(Failure::Refused(ApiError { what, code, message: None }))
            }
        }
    }

    /// As [`Self::list_offsets`], but a partition that cannot be asked keeps its error code.
    pub async fn list_offsets_partial(
        &mut self,
        wanted: &[(TopicPartition, OffsetSpec)],
        isolation: IsolationLevel,
    ) -> Outcome<(BTreeMap<TopicPartition, Option<i64>>, BTreeMap<TopicPartition, i16>)> {
        let deadline = self.deadline();
        let mut pending: BTreeMap<TopicPartition, OffsetSpec> = wanted.iter().cloned().collect();
        let mut found = BTreeMap::new();
        loop {
            let mut errors = BTreeMap::new();
            let partitions: Vec<_> = pending.keys().cloned().collect();
            for (leader, partitions) in self.leaders(&partitions).await? {
                let specs = partitions.iter().filter_map(|p| Some((p, *pending.get(p)?)));
                let request = build_request(specs, isolation);
                if leader < 0 {
                    errors.extend(partitions.into_iter().map(|p| (p, NO_LEADER)));
                    continue;
                }
                match self.call_broker(leader, &request, i16::MAX).await {
                    Ok(response) => {
                        for (partition, offset) in partition_results(&response) {
                            match offset {
                                Ok(offset) => {
                                    pending.remove(&partition);
                                    found.insert(partition, offset);
                                }
                                Err(code) => {
                                    errors.insert(partition, code);
                                }
                            }
                        }
                    }
                    Err(failure) if is_retriable(&failure) && Instant::now() < deadline => {
                        errors.extend(partitions.into_iter().map(|p| (p, NO_LEADER)));
                    }
                    Err(failure) => return Err(failure),
                }
            }
            let should_retry = errors.values().any(|code| is_retriable_code(*code));
            if !should_retry || Instant::now() >= deadline {
                return Ok((found, errors));
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// The same offset of every partition.
    pub async fn list_offsets_at(
        &mut self,
        partitions: &[TopicPartition],
        at: OffsetSpec,
    ) -> Outcome<BTreeMap<TopicPartition, i64>> {
        let wanted: Vec<_> = partitions.iter().map(|p| (p.clone(), at)).collect();
        let found = self.list_offsets(&wanted, IsolationLevel::default()).await?;
        Ok(found.into_iter().filter_map(|(p, offset)| Some((p, offset?))).collect())
    }

    /// Where the logs of replicas end on one broker, whether it leads them or follows. Those that it does
    /// not have are left out.
    pub async fn list_log_end_offsets(
        &mut self,
        broker: i32,
        partitions: &[TopicPartition],
    ) -> Outcome<BTreeMap<TopicPartition, i64>> {
        let wanted = partitions.iter().map(|partition| (partition, OffsetSpec::Latest));
        let request = ListOffsetsRequest {
            replica_id: DEBUGGING_REPLICA_ID,
            ..build_request(wanted, IsolationLevel::default())
        };
        let response = self.call_broker(broker, &request, i16::MAX).await?;
        let found = partition_results(&response).into_iter();
        Ok(found.filter_map(|(partition, end)| Some((partition, end.ok()??))).collect())
    }
}

fn build_request<'a>(
    wanted: impl Iterator<Item = (&'a TopicPartition, OffsetSpec)>,
    isolation: IsolationLevel,
) -> ListOffsetsRequest {
    let topics = by_topic(wanted).into_iter().map(|(name, parts)| ListOffsetsTopic {
        name: name.into(),
        partitions: parts
            .into_iter()
            .map(|(partition_index, at)| ListOffsetsPartition {
                partition_index,
                timestamp: at.timestamp(),
                ..Default::default()
            })
            .collect(),
        ..Default::default()
    });
    ListOffsetsRequest {
        replica_id: -1,
        isolation_level: isolation as i8,
        topics: topics.collect(),
        ..Default::default()
    }
}

fn partition_results(response: &ListOffsetsResponse) -> Vec<PartitionResult> {
    let parts = response.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|part| {
            let partition = TopicPartition::new(&*topic.name, part.partition_index);
            let offset = match part.error_code {
                0 => Ok((part.offset >= 0).then_some(part.offset)),
                code => Err(code),
            };
            (partition, offset)
        })
    });
    parts.collect()
}
