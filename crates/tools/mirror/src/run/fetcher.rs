//! A lane's fetch session with its source broker (KIP-227), and the size of its fetches.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::time::{Duration, Instant};

use ottla_client::failure::{Outcome, check};
use ottla_client::fetched::fetched_bytes;
use ottla_client::{Cluster, TopicPartition};
use ottla_protocol::Uuid;
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::messages::metadata_request::MetadataRequestTopic;
use ottla_protocol::messages::{FetchRequest, MetadataRequest};

use super::cursor::Cursor;
use crate::batches::{FETCH_BY_NAME, READ_COMMITTED};
use crate::nest;

const MAX_WAIT_MS: i32 = 500;
/// A large fetch hides the latency of a fast link, but would time out on a slow one. So the size doubles after a
/// full and quick response, and halves after a slow one.
const BYTES: std::ops::RangeInclusive<usize> = 512 << 10..=16 << 20;
const SLOW_RESPONSE: Duration = Duration::from_secs(2);
/// A consumer's default for `max.partition.fetch.bytes`.
const PARTITION_BYTES_MIN: usize = 1 << 20;

pub(super) struct Fetcher {
    pub(super) cluster: Cluster,
    broker: i32,
    session_id: i32,
    /// The epoch of the next request; 0 starts a new session.
    session_epoch: i32,
    session_size: usize,
    /// The session's topics by their id on the source.
    names: BTreeMap<Uuid, String>,
    /// The first partition with records in the last response. Only that one may exceed the size limits, so a full
    /// fetch begins after it.
    last_served: TopicPartition,
    bytes: usize,
}

pub(super) type Cursors = BTreeMap<TopicPartition, Cursor>;

impl Fetcher {
    pub(super) fn new(cluster: Cluster, broker: i32) -> Self {
        Self {
            cluster,
            broker,
            session_id: 0,
            session_epoch: 0,
            session_size: 0,
            names: BTreeMap::new(),
            last_served: TopicPartition::new("", 0),
            bytes: *BYTES.start(),
        }
    }

    /// Fetches for the open cursors, and returns the partitions that have changed. `None` means that the source's quota
    /// has emptied the response, so any of them may have changed.
    pub(super) async fn fetch(
        &mut self,
        cursors: &mut Cursors,
        bytes_max: usize,
    ) -> Outcome<Option<Vec<(TopicPartition, PartitionData)>>> {
        let size_before = self.bytes;
        let size = size_before.min(bytes_max.max(1));
        let request = self.request(cursors, size);
        let version = if self.names.contains_key(&Uuid::ZERO) { FETCH_BY_NAME } else { i16::MAX };
        // If this fetch fails, the next one starts a new session, with the smallest size.
        (self.session_epoch, self.bytes) = (0, *BYTES.start());
        let started = Instant::now();
        let response = self.cluster.call_broker(self.broker, &request, version).await?;
        check("failed to fetch", response.error_code, None)?;
        self.session_id = response.session_id;
        if response.session_id != 0 {
            self.session_epoch = request.session_epoch.checked_add(1).unwrap_or(1);
        }
        let (mut changed, mut bytes) = (Vec::new(), 0);
        for topic in response.responses {
            let by_id = if topic.topic.is_empty() { self.names.get(&topic.topic_id) } else { None };
            for data in topic.partitions {
                let name = TopicPartition::new(
                    by_id.map_or(&*topic.topic, String::as_str),
                    data.partition_index,
                );
                bytes += fetched_bytes(&data).len();
                changed.push((name, data));
            }
        }
        if let Some((name, _)) = changed.iter().find(|(_, data)| !fetched_bytes(data).is_empty()) {
            self.last_served = name.clone();
        }
        if response.throttle_time_ms > 0 && changed.is_empty() {
            // A quota replaces the response with an empty one. Only a small enough fetch ever fits.
            tokio::time::sleep(Duration::from_millis(
                response.throttle_time_ms.unsigned_abs().into(),
            ))
            .await;
            return Ok(None);
        }
        let next =
            if started.elapsed() > SLOW_RESPONSE { size / 2 } else { size_before.max(bytes * 2) };
        self.bytes = next.clamp(*BYTES.start(), *BYTES.end());
        Ok(Some(changed))
    }

    /// Returns the ids that the broker has for these topics.
    pub(super) async fn topic_ids(&mut self, names: BTreeSet<&str>) -> Outcome<BTreeSet<Uuid>> {
        let topics = names
            .into_iter()
            .map(|name| MetadataRequestTopic { name: Some(name.into()), ..Default::default() });
        let request = MetadataRequest {
            topics: Some(topics.collect()),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let response = self.cluster.call_broker(self.broker, &request, i16::MAX).await?;
        Ok(response.topics.iter().map(|topic| topic.topic_id).collect())
    }

    fn request(&mut self, cursors: &mut Cursors, size: usize) -> FetchRequest {
        // A partition leaves only after an error or a leader change, so that simply starts a new session.
        if self.session_epoch == 0
            || cursors.values().filter(|it| it.in_session.is_some()).count() != self.session_size
        {
            (self.session_epoch, self.session_size) = (0, 0);
            self.names.clear();
            cursors.values_mut().for_each(|cursor| cursor.in_session = None);
        }
        let behind = cursors.values().filter(|it| it.is_behind()).count();
        let as_i32 = |bytes: usize| i32::try_from(bytes).unwrap_or(i32::MAX);
        let partition_max_bytes = as_i32((size / behind.max(1)).max(PARTITION_BYTES_MIN));
        let mut entries = Vec::new();
        let mut add = |(name, cursor): (&TopicPartition, &mut Cursor)| {
            let Some(fetch_offset) =
                cursor.fetch_offset().filter(|it| cursor.in_session != Some(*it))
            else {
                return;
            };
            let id = cursor.route.source_topic_id;
            if cursor.in_session.replace(fetch_offset).is_none() {
                self.session_size += 1;
                self.names.entry(id).or_insert_with(|| name.topic.clone());
            }
            let entry = FetchPartition {
                partition: name.partition,
                current_leader_epoch: cursor.route.source.epoch,
                fetch_offset,
                partition_max_bytes,
                ..Default::default()
            };
            entries.push(((name.topic.clone(), id), entry));
        };
        cursors.range_mut((Excluded(&self.last_served), Unbounded)).for_each(&mut add);
        cursors.range_mut(..=&self.last_served).for_each(&mut add);
        FetchRequest {
            max_wait_ms: MAX_WAIT_MS,
            min_bytes: 1,
            max_bytes: as_i32(size),
            isolation_level: READ_COMMITTED,
            session_id: self.session_id,
            session_epoch: self.session_epoch,
            topics: nest(entries, |(name, topic_id), partitions| FetchTopic {
                topic: name.into(),
                topic_id,
                partitions,
                ..Default::default()
            }),
            ..Default::default()
        }
    }
}
