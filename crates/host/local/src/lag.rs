//! Measures the consumer lag of the groups that this node coordinates, for the console and for the metrics.
//!
//! A measurement blocks for at most about five seconds. What another node has not reported by then is unknown.

use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use bytestring::ByteString;
use ottla_broker::Broker;
use ottla_broker::coordinator::lag::{
    Found, PartitionId, TIMESTAMPS_MAX, TIMESTAMPS_TIMEOUT_MS, Wanted, lag,
};
use ottla_broker::log::RecordTimes;
use ottla_broker::wait::Promise;
pub use ottla_coordinator::GroupSummary;
use ottla_coordinator::ShareKey;
use ottla_metadata::Image;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{Monotonic, PartitionIndex, Timestamp};
use parking_lot::Mutex;

/// How long a measurement that needed other nodes is reused.
const FRESH_MS: i64 = 1000;

/// How long a measurement waits for the share coordinators, and then for the partitions' leaders.
const SHARE_TIMEOUT_MS: i64 = 1500;
const LEADER_TIMEOUT_MS: i64 = 3000;

/// The pause between timestamp lookups that wait for the disk.
const DISK_POLL: Duration = Duration::from_millis(5);

/// The level of detail of a lag measurement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    /// The lag in records.
    Records,
    /// Also the timestamp of each oldest unconsumed record, which may have to be read from disk.
    Time,
}

/// A group with its position in every partition for which it has one.
#[derive(Debug, Clone)]
pub struct GroupLag {
    /// The group.
    pub summary: GroupSummary,
    /// The positions, by topic.
    pub topics: BTreeMap<ByteString, Vec<PartitionLag>>,
}

/// A group's position in a partition.
#[derive(Debug, Clone, Copy, Default)]
pub struct PartitionLag {
    /// The partition's topic id and index.
    pub id: PartitionId,
    /// The committed offset, or a share group's start offset; `None` if the share coordinator gave none.
    pub offset: Option<i64>,
    /// The records after `offset` that a share group has acknowledged.
    pub completed: i32,
    /// The lag in records; `None` if unknown.
    pub lag: Option<i64>,
    /// The timestamp of the oldest unconsumed record; `None` if unknown, or without lag.
    pub oldest: Option<Timestamp>,
}

/// The result of one measurement. Both lists are sorted by group id.
#[derive(Debug, Clone)]
pub struct Lags {
    /// All groups, with their committed offsets or start offsets.
    pub groups: Arc<Vec<GroupLag>>,
    /// The assigned partitions without a committed offset. All their records count as lag, because a member may
    /// be stuck on the first one. They have no `offset` and no `oldest`.
    pub uncommitted: Arc<Vec<GroupLag>>,
}

/// The latest measurement for each [`Detail`], and when it expires.
#[derive(Debug, Default)]
pub struct LagCache {
    records: Mutex<Option<Cached>>,
    time: Mutex<Option<Cached>>,
}

#[derive(Debug)]
struct Cached {
    expires: Monotonic,
    lags: Lags,
}

impl LagCache {
    /// Returns the groups, sorted by id. Concurrent callers share the requests to other nodes.
    /// The result also has the assigned partitions without a committed offset.
    #[must_use]
    pub fn measure(&self, broker: &Broker, detail: Detail) -> Lags {
        let mut cached = if detail == Detail::Time { &self.time } else { &self.records }.lock();
        if let Some(fresh) = cached.as_ref().filter(|old| broker.env().monotonic() < old.expires) {
            return fresh.lags.clone();
        }
        let mut measurement = Measurement::begin(broker);
        measurement.read_leaders(detail);
        let lags = Lags {
            groups: Arc::new(measurement.groups.into_values().collect()),
            uncommitted: Arc::new(measurement.uncommitted.into_values().collect()),
        };
        let expires = broker.env().monotonic().plus_millis(FRESH_MS);
        *cached = measurement.is_remote.then(|| Cached { expires, lags: lags.clone() });
        lags
    }
}

struct Measurement<'a> {
    broker: &'a Broker,
    image: Arc<Image>,
    groups: BTreeMap<ByteString, GroupLag>,
    uncommitted: BTreeMap<ByteString, GroupLag>,
    /// Whether another node may have been asked.
    is_remote: bool,
}

impl<'a> Measurement<'a> {
    /// Collects the groups and their offsets. No shard's lock is held while anything else is read.
    fn begin(broker: &'a Broker) -> Self {
        let (mut summaries, mut committed, mut shares) = (Vec::new(), Vec::new(), Vec::new());
        let (image, mut assigned) = (broker.image(), Vec::new());
        let is_paused = |partition: &ottla_broker::Partition| broker.is_paused(partition);
        broker.group_coordinator().inspect_unless(is_paused, |shard| {
            assigned.extend(shard.assigned_without_offset(&image));
            summaries.extend(shard.summaries());
            let offsets = shard.committed();
            committed.extend(offsets.map(|(g, t, index, at)| (g.clone(), t.clone(), index, at)));
            shares.extend(shard.share_partitions());
        });
        let group = |summary: GroupSummary| {
            (summary.id.clone(), GroupLag { summary, topics: BTreeMap::new() })
        };
        let groups = summaries.into_iter().map(group).collect();
        let mut this =
            Self { broker, image, groups, uncommitted: BTreeMap::new(), is_remote: false };
        for (group, topic, index, offset) in committed {
            // A negative offset means that the group has none.
            if offset < 0 {
                continue;
            }
            let Some(topic) = this.image.topic(&topic) else { continue };
            let id = (topic.id, PartitionIndex(index));
            this.add(&group, PartitionLag { id, offset: Some(offset), ..PartitionLag::default() });
        }
        for (group, topic_id, index) in assigned {
            this.add_uncommitted(group, (topic_id, index));
        }
        this.read_shares(shares);
        this
    }

    fn add_uncommitted(&mut self, group: ByteString, id: PartitionId) {
        let (Some(known), Some(topic)) = (self.groups.get(&group), self.image.topic_by_id(id.0))
        else {
            return;
        };
        let empty = || GroupLag { summary: known.summary.clone(), topics: BTreeMap::new() };
        let topics = &mut self.uncommitted.entry(group).or_insert_with(empty).topics;
        topics
            .entry((&*topic.name).into())
            .or_default()
            .push(PartitionLag { id, ..PartitionLag::default() });
    }

    /// Adds a position, unless its partition was deleted.
    fn add(&mut self, id: &ByteString, position: PartitionLag) {
        let (topic_id, index) = position.id;
        let topic = self.image.topic_by_id(topic_id).filter(|t| t.partition(index).is_some());
        let Some(topic) = topic else { return };
        // Offsets can be committed without joining a group.
        let group = self.groups.entry(id.clone()).or_insert_with(|| {
            let (id, kind, state) = (id.clone(), "classic", "Empty");
            let summary = GroupSummary { id, kind, state, members: 0, epoch: 0 };
            GroupLag { summary, topics: BTreeMap::new() }
        });
        match group.topics.get_mut(&*topic.name) {
            Some(positions) => positions.push(position),
            None => drop(group.topics.insert((&*topic.name).into(), vec![position])),
        }
    }

    fn read_shares(&mut self, mut keys: Vec<ShareKey>) {
        keys.sort();
        keys.dedup();
        self.is_remote |= !keys.is_empty() && self.image.broker_count() > 1;
        let lookups = self.broker.lag_lookups();
        let promises: Vec<_> = keys.iter().map(|key| lookups.share_state(key.clone())).collect();
        for (key, state) in keys.iter().zip(self.wait(&promises, SHARE_TIMEOUT_MS)) {
            let id = (key.topic_id, PartitionIndex(key.partition));
            let mut position = PartitionLag { id, ..PartitionLag::default() };
            match state.filter(|state| state.error == ErrorCode::None) {
                // The group has not started on this partition, like a consumer without a committed offset.
                Some(state) if state.start_offset < 0 => continue,
                Some(state) => {
                    position.offset = Some(state.start_offset);
                    position.completed = state.complete_count;
                }
                None => {}
            }
            self.add(&key.group, position);
        }
    }

    fn read_leaders(&mut self, detail: Detail) {
        let mut wanted = Wanted::new();
        let mut timestamps_left = if detail == Detail::Time { TIMESTAMPS_MAX } else { 0 };
        for position in positions(&mut self.groups) {
            let Some(offset) = position.offset else { continue };
            let offsets = wanted.entry(position.id).or_default();
            if timestamps_left > 0 && offsets.insert(offset) {
                timestamps_left -= 1;
            }
        }
        for position in positions(&mut self.uncommitted) {
            wanted.entry(position.id).or_default();
        }
        let promises = self.broker.lag_lookups().leader_offsets(wanted);
        // The first promise holds the partitions that this node leads.
        self.is_remote |= promises.len() > 1;
        let results = self.wait(&promises, LEADER_TIMEOUT_MS);
        let found: Found = results.into_iter().flatten().flatten().collect();
        for position in positions(&mut self.groups) {
            let (Some(offset), Some(log)) = (position.offset, found.get(&position.id)) else {
                continue;
            };
            position.lag = Some(lag(log.log_start..log.high_watermark, offset, position.completed));
            position.oldest =
                if is_behind(position) { log.timestamps.get(&offset).copied() } else { None };
        }
        for position in positions(&mut self.uncommitted) {
            position.lag = found
                .get(&position.id)
                .map(|log| lag(log.log_start..log.high_watermark, log.log_start, 0));
        }
        if detail == Detail::Time {
            self.read_local_times();
        }
    }

    /// Reads the missing timestamps from local replicas: those of partitions that this node leads, and of
    /// those that it follows from a leader that reports none.
    fn read_local_times(&mut self) {
        let lacks_time =
            |position: &&mut PartitionLag| is_behind(position) && position.oldest.is_none();
        let mut wanted = Wanted::new();
        for position in positions(&mut self.groups).filter(lacks_time).take(TIMESTAMPS_MAX) {
            wanted.entry(position.id).or_default().extend(position.offset);
        }
        let mut times = RecordTimes::default();
        for ((topic_id, index), offsets) in wanted {
            if let Some(partition) = self.broker.partitions.get(topic_id, index.0)
                && !self.broker.is_paused(&partition)
            {
                times.want(partition, offsets.into_iter().collect());
            }
        }
        let deadline = self.broker.env().monotonic().plus_millis(TIMESTAMPS_TIMEOUT_MS);
        while !self.broker.lag_lookups().record_times(&mut times, deadline) {
            #[allow(
                clippy::disallowed_methods,
                reason = "a measurement runs on a blocking thread"
            )]
            std::thread::sleep(DISK_POLL);
        }
        for position in positions(&mut self.groups).filter(lacks_time) {
            position.oldest = position.offset.and_then(|offset| times.get(position.id, offset));
        }
    }

    /// Returns the promises' values, in order; `None` for those that are incomplete after the timeout.
    fn wait<T>(&self, promises: &[Arc<Promise<T>>], timeout_ms: i64) -> Vec<Option<T>> {
        let now = || self.broker.env().monotonic();
        let deadline = now().plus_millis(timeout_ms);
        let (sender, completions) = mpsc::channel();
        for promise in promises {
            let sender = sender.clone();
            promise.on_complete(move |_| _ = sender.send(()));
        }
        for _ in promises {
            if completions.recv_timeout(deadline.since(now())).is_err() {
                break;
            }
        }
        promises.iter().map(|promise| promise.try_take()).collect()
    }
}

fn positions(
    groups: &mut BTreeMap<ByteString, GroupLag>,
) -> impl Iterator<Item = &mut PartitionLag> {
    groups.values_mut().flat_map(|group| group.topics.values_mut()).flatten()
}

fn is_behind(position: &PartitionLag) -> bool {
    position.lag.is_some_and(|lag| lag > 0)
}
