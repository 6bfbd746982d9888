//! Gets the inputs of consumer lag that a group coordinator does not have: the offsets of partitions from their
//! leaders, and the start offsets of share groups from the share coordinators.
//!
//! A leader gets two ListOffsets requests, for the earliest and the latest offsets. Their partitions carry a
//! tagged field with offsets, to which an Ottla leader responds with those records' timestamps. Apache Kafka
//! ignores the field. The callers that arrive during a lookup share the next one.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::{ShareKey, ShareState, ShareStateOperation, ShareStateRequest};
use ottla_locks::Mutex;
use ottla_metadata::Image;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{BrokerId, Monotonic, PartitionIndex, Timestamp};
use ottla_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};
use ottla_protocol::private_tags::{self, PrivateField};
use ottla_replication::partition::PAUSE_PATIENCE;
pub use ottla_replication::partition::PartitionId;
use ottla_runtime::rpc::{CallError, Sender, TrafficClass, broker_address};
use ottla_runtime::wait::Promise;

use crate::coordinator::share::SHARE_STATE_TOPIC;
use crate::coordinator::share_persister::find_coordinator;
use crate::coordinator::{Coordinators, share_rpc};
use crate::log::{LogManager, RecordTimes};

/// The first ListOffsets version with tagged fields.
const VERSION: i16 = 6;
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

/// The timeout of one request to a leader.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The limit on partitions in one request.
const PARTITIONS_MAX: usize = 5000;

/// The limit on timestamps that one request or one measurement looks up.
pub const TIMESTAMPS_MAX: usize = private_tags::RecordTimes::COUNT_MAX;

/// How long timestamp lookups may take, including waits for the disk.
pub const TIMESTAMPS_TIMEOUT_MS: i64 = 500;

/// The partitions to look up, each with the offsets whose timestamps are wanted.
pub type Wanted = BTreeMap<PartitionId, BTreeSet<i64>>;

/// The results of lookups. A partition is missing if it has no leader, or its leader gave no offsets.
pub type Found = BTreeMap<PartitionId, LeaderOffsets>;

/// A partition's offsets on its leader.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LeaderOffsets {
    /// The log start offset.
    pub log_start: i64,
    /// The high watermark.
    pub high_watermark: i64,
    /// The timestamps by offset that a remote leader reported.
    pub timestamps: BTreeMap<i64, Timestamp>,
}

/// Computes a group's lag in a partition that holds the records `log`: those from `offset` on, less the
/// `completed` ones that a share group has already acknowledged. Deleted records do not count.
#[must_use]
pub fn lag(log: std::ops::Range<i64>, offset: i64, completed: i32) -> i64 {
    let unread = log.end.saturating_sub(offset).saturating_sub(completed.max(0).into());
    unread.min(log.end.saturating_sub(log.start)).max(0)
}

/// The lookups that a measurement of consumer lag needs. Every promise completes, at the latest after a
/// timeout.
pub struct LagLookups<'a> {
    pub(crate) coordinators: &'a Coordinators,
    pub(crate) logs: &'a LogManager,
}

impl LagLookups<'_> {
    /// Looks up partitions on their leaders. The first promise is complete, and holds those led here.
    #[must_use]
    pub fn leader_offsets(&self, wanted: Wanted) -> Vec<Arc<Promise<Found>>> {
        self.coordinators.leader_offsets(wanted)
    }

    /// Reads the start offset of a share partition. This bypasses the persister's queue and its retries, so
    /// that it neither delays acknowledgements nor piles up behind a dead coordinator.
    #[must_use]
    pub fn share_state(&self, key: ShareKey) -> Arc<Promise<ShareState>> {
        let coordinators = self.coordinators;
        if coordinators.cache.image().topic(SHARE_STATE_TOPIC).is_none() {
            return Promise::completed(ShareState::none(ErrorCode::None));
        }
        let Some(target) = find_coordinator(coordinators, &key) else {
            return Promise::completed(ShareState::none(ErrorCode::CoordinatorNotAvailable));
        };
        let command = ShareStateRequest { key, operation: ShareStateOperation::ReadSummary };
        if target.leader == coordinators.cache.node_id() {
            let index = target.partition.partition;
            return coordinators.share_states.submit_internal(coordinators, index, command);
        }
        let promise = Promise::new();
        let completion = Arc::clone(&promise);
        let on_response = move |_: &Coordinators, state| completion.complete(state);
        share_rpc::send(coordinators, target, command, Box::new(on_response));
        promise
    }

    /// Advances timestamp lookups in local replicas. Returns whether they have ended, as they do at `deadline`.
    pub fn record_times(&self, times: &mut RecordTimes, deadline: Monotonic) -> bool {
        self.logs.read_record_times(times, deadline)
    }
}

/// The callers that wait for each remote leader. A leader has an entry while a lookup is in flight to it.
#[derive(Default)]
pub(super) struct LookupQueues(Mutex<BTreeMap<BrokerId, VecDeque<Caller>>>);

struct Caller {
    wanted: Wanted,
    promise: Arc<Promise<Found>>,
}

/// The lookup of some partitions on one remote leader.
struct Lookup {
    leader: BrokerId,
    image: Arc<Image>,
    wanted: Wanted,
    /// The result of the first request; `None` while that is in flight.
    log_starts: Option<BTreeMap<PartitionId, i64>>,
    has_retried: bool,
    callers: Vec<Caller>,
}

impl Coordinators {
    pub(crate) fn leader_offsets(&self, wanted: Wanted) -> Vec<Arc<Promise<Found>>> {
        let image = self.cache.image();
        let mut local = Found::new();
        let mut remote: BTreeMap<BrokerId, Vec<Wanted>> = BTreeMap::new();
        for (id, offsets) in wanted {
            let leader = image.partition(id.0, id.1).and_then(|partition| partition.leader());
            match leader.filter(|leader| image.is_alive(*leader)) {
                None => {}
                Some(leader) if leader == self.cache.node_id() => {
                    local.extend(self.local_offsets(id).map(|found| (id, found)));
                }
                Some(leader) => {
                    let batches = remote.entry(leader).or_default();
                    match batches.last_mut().filter(|last| last.len() < PARTITIONS_MAX) {
                        Some(last) => drop(last.insert(id, offsets)),
                        None => batches.push(Wanted::from([(id, offsets)])),
                    }
                }
            }
        }
        let mut promises = vec![Promise::completed(local)];
        for (leader, batches) in remote {
            let mut queues = self.lookups.0.lock();
            let is_idle = !queues.contains_key(&leader);
            for wanted in batches {
                let promise = Promise::new();
                promises.push(Arc::clone(&promise));
                queues.entry(leader).or_default().push_back(Caller { wanted, promise });
            }
            drop(queues);
            if is_idle {
                self.send_next_lookup(leader);
            }
        }
        promises
    }

    /// Sends one lookup for as many of a leader's queued callers as fit.
    fn send_next_lookup(&self, leader: BrokerId) {
        let (mut wanted, mut callers) = (Wanted::new(), Vec::new());
        let mut queues = self.lookups.0.lock();
        let queue = queues.entry(leader).or_default();
        while let Some(caller) =
            queue.pop_front_if(|next| wanted.len() + next.wanted.len() <= PARTITIONS_MAX)
        {
            for (id, offsets) in &caller.wanted {
                wanted.entry(*id).or_default().extend(offsets);
            }
            callers.push(caller);
        }
        if callers.is_empty() {
            queues.remove(&leader);
            return;
        }
        drop(queues);
        let image = self.cache.image();
        Lookup { leader, image, wanted, log_starts: None, has_retried: false, callers }.send(self);
    }

    fn local_offsets(&self, (topic_id, index): PartitionId) -> Option<LeaderOffsets> {
        let partition = self.partitions.get(topic_id, index.0)?;
        if partition.is_paused(|path| self.runtime.disk_stall(path), PAUSE_PATIENCE) {
            return None;
        }
        let offsets = partition.offsets(None).ok()?;
        // A new leader's high watermark may be behind the previous leader's (KIP-207).
        (!offsets.is_young).then(|| LeaderOffsets {
            log_start: offsets.log_start.0,
            high_watermark: offsets.high_watermark.0,
            timestamps: BTreeMap::new(),
        })
    }
}

impl Lookup {
    fn send(self, coordinators: &Coordinators) {
        let Some(address) = broker_address(&coordinators.cache, self.leader) else {
            return self.fail(coordinators);
        };
        let request = self.request();
        let then =
            move |coordinators: &Coordinators, response| self.receive(coordinators, response);
        coordinators.call_address(
            TrafficClass::ShareLag,
            address,
            VERSION,
            &request,
            TIMEOUT,
            then,
        );
    }

    fn request(&self) -> ListOffsetsRequest {
        let is_latest = self.log_starts.is_some();
        let mut topics: Vec<ListOffsetsTopic> = Vec::new();
        for ((topic_id, index), offsets) in &self.wanted {
            let Some(topic) = self.image.topic_by_id(*topic_id) else { continue };
            let mut partition = ListOffsetsPartition {
                partition_index: index.0,
                current_leader_epoch: -1,
                timestamp: if is_latest { LATEST } else { EARLIEST },
                ..ListOffsetsPartition::default()
            };
            let offsets = if is_latest { offsets.iter().copied().collect() } else { Vec::new() };
            private_tags::RecordTimes(offsets).attach(&mut partition.unknown_tagged_fields);
            match topics.last_mut().filter(|last| *last.name == *topic.name) {
                Some(last) => last.partitions.push(partition),
                None => topics.push(ListOffsetsTopic {
                    name: (&*topic.name).into(),
                    partitions: vec![partition],
                    ..Default::default()
                }),
            }
        }
        // A consumer's replica id selects the high watermark instead of the log end offset.
        ListOffsetsRequest { replica_id: -1, topics, ..Default::default() }
    }

    fn receive(
        mut self,
        coordinators: &Coordinators,
        response: Result<ListOffsetsResponse, CallError>,
    ) {
        let response = match response {
            Ok(response) => response,
            // The connection may date from before the leader's last restart.
            Err(CallError::Disconnected(_)) if !self.has_retried => {
                self.has_retried = true;
                return self.send(coordinators);
            }
            Err(_) => return self.fail(coordinators),
        };
        let image = Arc::clone(&self.image);
        let results = response.topics.iter().flat_map(|topic| {
            let topic_id = image.topic(&topic.name).map(|topic| topic.id);
            let valid = topic.partitions.iter().filter(|p| p.error_code == 0 && p.offset >= 0);
            valid.filter_map(move |p| Some(((topic_id?, PartitionIndex(p.partition_index)), p)))
        });
        let Some(log_starts) = &self.log_starts else {
            self.log_starts = Some(results.map(|(id, result)| (id, result.offset)).collect());
            return self.send(coordinators);
        };
        let found = results.filter_map(|(id, result)| {
            let field = private_tags::RecordTimes::read(&result.unknown_tagged_fields);
            let times = field.map(|field| field.0).unwrap_or_default();
            let times = self.wanted.get(&id)?.iter().zip(times).filter(|(_, time)| *time >= 0);
            let timestamps = times.map(|(offset, time)| (*offset, Timestamp(time))).collect();
            let log_start = *log_starts.get(&id)?;
            Some((id, LeaderOffsets { log_start, high_watermark: result.offset, timestamps }))
        });
        let found: Found = found.collect();
        for Caller { wanted, promise } in self.callers {
            promise.complete(
                wanted.keys().filter_map(|id| Some((*id, found.get(id)?.clone()))).collect(),
            );
        }
        coordinators.send_next_lookup(self.leader);
    }

    /// Fails the queued callers too, so that they do not wait for one timeout after another.
    fn fail(self, coordinators: &Coordinators) {
        let queued = coordinators.lookups.0.lock().remove(&self.leader);
        for caller in self.callers.into_iter().chain(queued.into_iter().flatten()) {
            caller.promise.complete(Found::new());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_counts_only_records_that_can_still_be_consumed() {
        for (name, offset, completed, want) in [
            ("behind", 40, 0, 60),
            ("below the log start", 3, 0, 90),
            ("beyond the end", 120, 0, 0),
            ("acknowledged out of order", 40, 5, 55),
            ("an unknown count", 40, -1, 60),
            ("the smallest offset", i64::MIN, 0, 90),
        ] {
            assert_eq!(lag(10..100, offset, completed), want, "{name}");
        }
    }
}
