//! The Kafka requests of a scan. No failure is retried: a partition that fails is reported, and the others are read.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::http::StatusCode;
use ottla_client::admin::offsets::{IsolationLevel, OffsetSpec};
use ottla_client::consume::fetch_with_visibility;
use ottla_client::failure::{Failure, Outcome, check};
use ottla_client::{Cluster as Kafka, TopicPartition};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::messages::{FetchRequest, FetchResponse};

use super::batches;
use super::forward::{Position, Positions};
use super::query::{Query, Start};
use crate::api::OpenTransaction;
use crate::error::ApiError;
use crate::handlers::Handled;

/// The last version of Fetch that names topics instead of using ids.
const FETCH_VERSION_MAX: i16 = 12;
/// The size limit of a fetch response, which its partitions share. The first batch may exceed every limit.
const FETCH_BYTES: usize = 8 << 20;
const PARTITION_BYTES_MAX: usize = 1 << 20;
/// How long a leader may take before its partitions are reported as unavailable.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause before remote records are requested again. The leader may respond at once if it throttles them.
const REMOTE_PAUSE: Duration = Duration::from_millis(50);

/// A partition at the start of a request. Later records are left for the next request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Bounds {
    pub(super) leader: i32,
    pub(super) start: i64,
    pub(super) end: i64,
}

/// The result of a fetch for one partition.
pub(super) enum Fetched {
    Data(Box<PartitionData>),
    /// The offset was deleted during the request. Holds the new log start offset.
    Deleted(i64),
    Failed(String),
}

/// The leaders of one topic.
pub(super) trait Source {
    /// Sends one Fetch, with the offset of each partition in `wanted`. The result may omit partitions.
    async fn fetch(
        &mut self,
        leader: i32,
        wanted: &[(i32, i64)],
    ) -> Handled<BTreeMap<i32, Fetched>>;
}

/// The partitions of a topic that a request selects.
pub(super) struct Topic {
    kafka: Kafka,
    name: String,
    isolation: IsolationLevel,
    is_tiered: bool,
    /// The available partitions.
    pub(super) bounds: BTreeMap<i32, Bounds>,
    /// The transactions at which those bounds end.
    pub(super) open_transactions: Vec<OpenTransaction>,
    errors: BTreeMap<i32, ApiError>,
}

impl Topic {
    /// Looks up the leaders and offsets. Fails if no selected partition is available.
    pub(super) async fn open(
        mut kafka: Kafka,
        name: &str,
        query: &Query,
        is_tiered: bool,
    ) -> Handled<Self> {
        // Without a timeout, the client neither waits for a leader nor retries.
        kafka.target.timeout = Duration::ZERO;
        let mut partitions = kafka.topic(name).await?.partitions;
        if let Some(only) = query.partition {
            partitions.retain(|partition| partition.partition_index == only);
            if partitions.is_empty() {
                return Err(ApiError::not_found(&format!("partition {only} of topic {name}")));
            }
        }
        if let Start::Before(cursor) = &query.start {
            partitions.retain(|partition| cursor.contains(partition.partition_index));
        }
        let mut by_leader: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
        for partition in partitions {
            by_leader.entry(partition.leader_id).or_default().push(partition.partition_index);
        }
        let (bounds, errors) = Default::default();
        let mut topic = Self {
            kafka,
            name: name.to_owned(),
            isolation: query.isolation,
            is_tiered,
            bounds,
            open_transactions: Vec::new(),
            errors,
        };
        for (leader, partitions) in by_leader {
            topic.look_up_bounds(leader, &partitions).await;
        }
        topic.open_transactions.sort_by_key(|open| open.partition);
        match topic.errors.first_key_value() {
            Some((partition, error)) if topic.bounds.is_empty() => {
                let others = match topic.errors.len() - 1 {
                    0 => String::new(),
                    count => format!(" and {count} more"),
                };
                let cause = &error.message;
                let message = format!("failed to read partition {partition}{others}: {cause}");
                Err(ApiError::new(error.status, message))
            }
            _ => Ok(topic),
        }
    }

    async fn look_up_bounds(&mut self, leader: i32, partitions: &[i32]) {
        let all = partitions.iter().map(|partition| (*partition, OffsetSpec::Earliest));
        let starts = self.list_offsets(leader, all.collect(), self.isolation).await;
        // In this order, a last stable offset below the high watermark proves an open transaction.
        let all = starts.keys().map(|partition| (*partition, OffsetSpec::Latest));
        let high_watermarks =
            self.list_offsets(leader, all.collect(), IsolationLevel::ReadUncommitted).await;
        let ends = if self.isolation == IsolationLevel::ReadCommitted {
            let all = high_watermarks.keys().map(|partition| (*partition, OffsetSpec::Latest));
            self.list_offsets(leader, all.collect(), self.isolation).await
        } else {
            high_watermarks.clone()
        };
        for (partition, end) in ends {
            let start = starts.get(&partition).copied().flatten().unwrap_or(0);
            let end = end.unwrap_or(start);
            self.bounds.insert(partition, Bounds { leader, start, end });
            let last = high_watermarks.get(&partition).copied().flatten().unwrap_or(end);
            if end < last {
                let open = OpenTransaction { partition, offset: end, hidden_offsets: last - end };
                self.open_transactions.push(open);
            }
        }
    }

    /// Why each unavailable partition cannot be read.
    pub(super) fn unavailable(&self) -> BTreeMap<i32, String> {
        self.errors.iter().map(|(partition, error)| (*partition, error.message.clone())).collect()
    }

    /// The positions from which to read forward: an offset for each available partition.
    pub(super) async fn resolve(&mut self, start: &Start) -> Positions {
        let position = |partition: &i32| match start {
            Start::From(position) => *position,
            Start::At(positions) => positions.0.get(partition).copied().unwrap_or(Position::End),
            Start::Newest | Start::Before(_) => Position::End,
        };
        let partitions = self.bounds.keys().chain(self.errors.keys());
        let mut positions: BTreeMap<_, _> = partitions.map(|p| (*p, position(p))).collect();
        let mut times: BTreeMap<i32, Vec<_>> = BTreeMap::new();
        for (partition, bounds) in &self.bounds {
            match positions.get(partition) {
                Some(Position::End) => {
                    _ = positions.insert(*partition, Position::Offset(bounds.end))
                }
                Some(Position::Time(time)) => {
                    times
                        .entry(bounds.leader)
                        .or_default()
                        .push((*partition, OffsetSpec::Time(*time)));
                }
                _ => {}
            }
        }
        for (leader, wanted) in times {
            for (partition, offset) in self.list_offsets(leader, wanted, self.isolation).await {
                let offset = offset.or(self.bounds.get(&partition).map(|bounds| bounds.end));
                positions.extend(offset.map(|offset| (partition, Position::Offset(offset))));
            }
        }
        self.bounds.retain(|partition, _| !self.errors.contains_key(partition));
        Positions(positions)
    }

    /// Looks up offsets on one leader. A partition that fails is added to `errors` instead of the result.
    async fn list_offsets(
        &mut self,
        leader: i32,
        wanted: Vec<(i32, OffsetSpec)>,
        isolation: IsolationLevel,
    ) -> BTreeMap<i32, Option<i64>> {
        let named =
            |(partition, at): &(i32, _)| (TopicPartition::new(&*self.name, *partition), *at);
        let wanted: Vec<_> = wanted.iter().map(named).collect();
        if wanted.is_empty() {
            return BTreeMap::new();
        }
        let result = match leader {
            ..0 => Err(Failure::Unreachable("the partition is offline".to_owned())),
            _ => in_time(leader, self.kafka.list_offsets_partial(&wanted, isolation)).await,
        };
        let (found, codes, error) = match result {
            Ok((found, codes)) => (found, codes, None),
            Err(failure) => {
                self.kafka.disconnect_broker(leader);
                (BTreeMap::new(), BTreeMap::new(), Some(ApiError::from(failure)))
            }
        };
        for (partition, _) in wanted.iter().filter(|(partition, _)| !found.contains_key(partition))
        {
            let code =
                codes.get(partition).copied().unwrap_or(ErrorCode::UnknownServerError as i16);
            let rejected = check(format_args!("node {leader} failed to list offsets"), code, None);
            let error = error.clone().or(rejected.err().map(ApiError::from));
            self.errors.extend(error.map(|error| (partition.partition, error)));
        }
        found.into_iter().map(|(partition, offset)| (partition.partition, offset)).collect()
    }

    async fn send_fetch(&mut self, leader: i32, wanted: &[(i32, i64)]) -> Outcome<FetchResponse> {
        let partition_bytes = (FETCH_BYTES / wanted.len().max(1)).min(PARTITION_BYTES_MAX);
        let partition = |&(partition, fetch_offset): &(i32, i64)| FetchPartition {
            partition,
            fetch_offset,
            partition_max_bytes: partition_bytes as i32,
            ..Default::default()
        };
        let partitions = wanted.iter().map(partition).collect();
        let topic =
            FetchTopic { topic: self.name.as_str().into(), partitions, ..Default::default() };
        let request = FetchRequest {
            replica_id: -1,
            max_wait_ms: 0,
            min_bytes: 1,
            max_bytes: FETCH_BYTES as i32,
            isolation_level: self.isolation as i8,
            topics: vec![topic],
            ..Default::default()
        };
        let response = if self.isolation == IsolationLevel::ReadCommitted {
            self.kafka.call_broker(leader, &request, FETCH_VERSION_MAX).await?
        } else {
            fetch_with_visibility(self.kafka.node(leader).await?, &request).await?
        };
        check("Fetch", response.error_code, None)?;
        Ok(response)
    }

    async fn classify(
        &mut self,
        leader: i32,
        offset: i64,
        data: PartitionData,
    ) -> Handled<Fetched> {
        let what = format!("node {leader} failed to fetch offset {offset}");
        let Err(failure) = check(what, data.error_code, None) else {
            return Ok(Fetched::Data(Box::new(data)));
        };
        if failure.code() == Some(ErrorCode::OffsetOutOfRange) {
            let wanted = vec![(data.partition_index, OffsetSpec::Earliest)];
            let starts = self.list_offsets(leader, wanted, self.isolation).await;
            let start = starts.into_values().flatten().next();
            if let Some(start) = start.filter(|start| *start > offset) {
                return Ok(Fetched::Deleted(start));
            }
        }
        match ApiError::from(failure) {
            error if error.status == StatusCode::FORBIDDEN => Err(error),
            error => Ok(Fetched::Failed(error.message)),
        }
    }
}

impl Source for Topic {
    async fn fetch(
        &mut self,
        leader: i32,
        wanted: &[(i32, i64)],
    ) -> Handled<BTreeMap<i32, Fetched>> {
        let (mut throttle_ms, mut is_downloading) = (0, false);
        let send = async {
            loop {
                let response = self.send_fetch(leader, wanted).await?;
                is_downloading = self.is_tiered && lacks_records(&response, wanted, self.isolation);
                if is_downloading {
                    tokio::time::sleep(REMOTE_PAUSE).await;
                    continue;
                }
                // A broker responds without partitions while a quota throttles the user.
                if !response.responses.is_empty() || response.throttle_time_ms <= 0 {
                    return Ok(response);
                }
                throttle_ms = response.throttle_time_ms.unsigned_abs();
                tokio::time::sleep(Duration::from_millis(throttle_ms.into())).await;
            }
        };
        let response = match in_time(leader, send).await {
            Ok(response) => response,
            Err(failure) => {
                self.kafka.disconnect_broker(leader);
                let error = if is_downloading {
                    format!(
                        "node {leader} has not read the records from remote storage yet; try again"
                    )
                } else if throttle_ms == 0 {
                    failure.to_string()
                } else {
                    format!("a quota on node {leader} throttles reads for {throttle_ms} ms")
                };
                return Ok(wanted
                    .iter()
                    .map(|(p, _)| (*p, Fetched::Failed(error.clone())))
                    .collect());
            }
        };
        let mut results = BTreeMap::new();
        for data in response.responses.into_iter().flat_map(|topic| topic.partitions) {
            if let Some(&(partition, offset)) =
                wanted.iter().find(|(p, _)| *p == data.partition_index)
            {
                results.insert(partition, self.classify(leader, offset, data).await?);
            }
        }
        Ok(results)
    }
}

/// Whether the response for a single partition has neither an error nor a batch, although the log goes on. A tiered
/// topic is not compacted, so its leader is then still downloading the records, and a scan must not skip them.
/// `Scan::fetch` itself discards the empty results of a request for several partitions.
fn lacks_records(
    response: &FetchResponse,
    wanted: &[(i32, i64)],
    isolation: IsolationLevel,
) -> bool {
    let &[(_, offset)] = wanted else { return false };
    response.responses.iter().flat_map(|topic| &topic.partitions).any(|data| {
        let end = match isolation {
            IsolationLevel::ReadCommitted => data.last_stable_offset,
            IsolationLevel::ReadUncommitted => data.high_watermark,
        };
        data.error_code == 0 && offset < end && batches::end_offset(data).is_none()
    })
}

/// Limits a call to [`LEADER_TIMEOUT`]. After a failure, the caller must close the leader's connection.
async fn in_time<T>(leader: i32, call: impl Future<Output = Outcome<T>>) -> Outcome<T> {
    tokio::time::timeout(LEADER_TIMEOUT, call).await.unwrap_or_else(|_| {
        let seconds = LEADER_TIMEOUT.as_secs();
        Err(Failure::Unreachable(format!("node {leader} did not respond within {seconds} s")))
    })
}

#[cfg(test)]
mod tests {
    use ottla_protocol::messages::fetch_response::FetchableTopicResponse;

    use super::*;

    #[test]
    fn an_empty_response_below_the_end_means_that_records_are_pending() {
        use IsolationLevel::{ReadCommitted, ReadUncommitted};
        for (name, error_code, offset, isolation, want) in [
            ("below the end", 0, 0, ReadUncommitted, true),
            ("at the end", 0, 10, ReadUncommitted, false),
            ("below the last stable offset", 0, 4, ReadCommitted, true),
            ("in an open transaction", 0, 5, ReadCommitted, false),
            ("an error", 1, 0, ReadUncommitted, false),
        ] {
            let data = PartitionData {
                error_code,
                high_watermark: 10,
                last_stable_offset: 5,
                ..Default::default()
            };
            let topic = FetchableTopicResponse { partitions: vec![data], ..Default::default() };
            let response = FetchResponse { responses: vec![topic], ..Default::default() };
            assert_eq!(lacks_records(&response, &[(0, offset)], isolation), want, "{name}");
        }
    }
}
