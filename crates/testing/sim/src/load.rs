//! The rates of a busy run, chosen at random from its seed: its producers, links and disks, and the topics that
//! compete for background work. The capacities follow from the load, so that the cluster can always carry it.

use ottla_testkit::Rng;

use crate::model::{COMPETING, DEAD_LETTERS};
use crate::profile::Profile;
use crate::tiering::{Retention, Setting, setting};
use crate::time::{MILLISECOND, SECOND};
use crate::topology::NodeId;
use crate::traffic::CleanupPolicy;

/// In a cluster, this seed and all higher ones are busy.
pub const FIRST_BUSY_SEED: u64 = 2_000_000_000_000;

/// The interval of retention checks, the cleaner's backoff, and the delay before files are deleted.
pub(crate) const CLEANUP_INTERVAL: u64 = SECOND;
/// `leader.imbalance.check.interval.seconds`.
pub(crate) const BALANCE_INTERVAL: u64 = 5 * SECOND;

/// The principal of connections between nodes. Only a super user may connect before the ACLs are loaded.
pub(crate) const NODE_PRINCIPAL: &str = "User:node";

/// The duration of an fsync on a busy hard disk.
pub(crate) const SLOW_FSYNC: u64 = 30 * MILLISECOND;
/// The average size of a batch without padding.
const BATCH_BYTES: u64 = 800;
/// An upper bound on the fsyncs that one segment causes, from its roll to its compaction or deletion.
const FSYNCS_PER_SEGMENT: u64 = 20;

/// Times are in microseconds.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Load {
    /// The time between two batches of the fastest producer.
    pub(crate) interval: u64,
    /// The one-way latency to and from a distant node. The others are ten times closer.
    pub(crate) latency: u64,
    /// Bit N is set if node N is distant.
    distant_nodes: u16,
    /// The bytes per second of each connection.
    pub(crate) bandwidth: u64,
    pub(crate) disk: DiskSpeed,
    /// The time that a partition takes to fill a segment.
    pub(crate) roll_period: u64,
    competitors: [Option<Competitor>; COMPETING.len()],
    /// Whether one of the transactional topics is compacted.
    pub(crate) compacts_transactions: bool,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct DiskSpeed {
    /// The longest duration of an fsync.
    pub(crate) fsync: u64,
    pub(crate) bytes_per_second: u64,
}

/// A topic with a load and settings of its own.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Competitor {
    pub(crate) name: &'static str,
    pub(crate) partitions: i32,
    /// A producer writes one batch in this many of its rounds.
    pub(crate) period: u64,
    /// The bytes that are added to each batch.
    pub(crate) padding: u64,
    pub(crate) cleanup: CleanupPolicy,
    pub(crate) expires_tombstones: bool,
    /// Whether sizes, rather than times, determine rolls and retention.
    is_limited_by_size: bool,
    dirty_ratio: &'static str,
    has_compaction_lag: bool,
}

impl Load {
    /// Draws the load of a run whose main topic has this many `partitions`.
    pub(crate) fn new(profile: Profile, partitions: i32, rng: &mut Rng) -> Self {
        let latency = rng.pick(&[1, 10, 25, 40, 40, 80]) * MILLISECOND;
        // From 25 ms on, a batch arrives in every round trip. A shorter interval would only cost CPU time.
        let interval = latency.max(25 * MILLISECOND) * 5 / 4;
        let fsync = *rng.pick(&[200, 2_000, 10_000, 30_000, 60_000]);
        let competitors = COMPETING
            .map(|name| rng.chance(1, 2).then(|| Competitor::new(name, fsync >= SLOW_FSYNC, rng)));
        let (mut logs, mut rate) =
            (partitions as u64, partitions as u64 * BATCH_BYTES * SECOND / interval);
        for topic in competitors.iter().flatten() {
            logs += topic.partitions as u64;
            rate += topic.partitions as u64 * topic.bytes_per_second(interval);
        }
        let upload =
            profile.tiering().map_or(0, |it| 20 * (latency + fsync + it.store_latency_max));
        let rate = rate.max(250_000);
        Self {
            interval,
            latency,
            distant_nodes: if rng.chance(1, 3) { u16::MAX } else { rng.next_u64() as u16 },
            bandwidth: rate * rng.pick(&[8, 30, 1000]),
            disk: DiskSpeed { fsync, bytes_per_second: rate * rng.pick(&[15, 50, 1000]) },
            roll_period: (logs * FSYNCS_PER_SEGMENT * fsync).max(upload).max(SECOND),
            competitors,
            compacts_transactions: profile.tiering().is_none() && rng.chance(1, 2),
        }
    }

    pub(crate) fn competitors(&self) -> impl Iterator<Item = &Competitor> {
        self.competitors.iter().flatten()
    }

    pub(crate) fn competitor(&self, topic: &str) -> Option<&Competitor> {
        self.competitors().find(|competitor| competitor.name == topic)
    }

    /// Draws the latency of a packet between two nodes, or of a client's if `link` is `None`.
    pub(crate) fn draw_latency(&self, link: Option<[NodeId; 2]>, rng: &mut Rng) -> u64 {
        let is_distant =
            link.is_some_and(|[a, b]| a != b && self.distant_nodes & (1 << a | 1 << b) != 0);
        let latency = if is_distant { self.latency } else { self.latency / 10 };
        50 + rng.between(latency * 9 / 10, latency)
    }

    /// The settings that override a node's `server.properties`.
    pub(crate) fn broker_settings(&self) -> Vec<Setting> {
        // A follower catches up only if a fetch carries much more than arrives in its round trip and fsync.
        let fetch_bytes =
            self.competitors().map(|topic| 25 * topic.padding).fold(1 << 20, u64::max);
        let cleanup_ms = CLEANUP_INTERVAL / MILLISECOND;
        vec![
            setting(
                "authorizer.class.name",
                "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            ),
            setting("super.users", NODE_PRINCIPAL),
            setting("allow.everyone.if.no.acl.found", true),
            setting("log.initial.task.delay.ms", cleanup_ms),
            setting("log.retention.check.interval.ms", cleanup_ms),
            setting("log.cleaner.backoff.ms", cleanup_ms),
            setting("log.segment.delete.delay.ms", cleanup_ms),
            setting("leader.imbalance.check.interval.seconds", BALANCE_INTERVAL / SECOND),
            setting("replica.fetch.max.bytes", fetch_bytes),
            setting("ottla.self.healing.bytes.per.second", self.bandwidth),
        ]
    }

    /// The settings that override those with which every run creates the topic.
    pub(crate) fn topic_settings(&self, name: &str) -> Vec<Setting> {
        if name == DEAD_LETTERS {
            return vec![setting("errors.deadletterqueue.group.enable", true)];
        }
        let roll_ms = self.roll_period / MILLISECOND;
        let mut settings =
            vec![setting("segment.ms", roll_ms), setting("internal.segment.bytes", 1 << 30)];
        let Some(topic) = self.competitor(name) else { return settings };
        if topic.is_limited_by_size {
            settings = vec![
                setting("segment.ms", i32::MAX),
                setting("internal.segment.bytes", self.segment_bytes(topic)),
            ];
        }
        settings.extend(self.retention(topic, 2));
        settings.push(setting("min.cleanable.dirty.ratio", topic.dirty_ratio));
        settings.extend(
            topic.has_compaction_lag.then(|| setting("max.compaction.lag.ms", 2 * roll_ms)),
        );
        settings.extend((topic.padding > 0).then(|| setting("compression.type", "producer")));
        settings
    }

    /// The settings with which a topic retains about this many segments.
    pub(crate) fn retention(&self, topic: &Competitor, segments: u64) -> [Setting; 2] {
        let Retention { ms, bytes } = self.limits(topic, segments);
        [setting("retention.ms", ms.unwrap_or(-1)), setting("retention.bytes", bytes.unwrap_or(-1))]
    }

    /// The lowest retention that the operator sets.
    pub(crate) fn retention_min(&self, topic: &Competitor) -> Retention {
        self.limits(topic, 1)
    }

    fn limits(&self, topic: &Competitor, segments: u64) -> Retention {
        if topic.is_limited_by_size {
            Retention { ms: None, bytes: Some((segments * self.segment_bytes(topic)) as i64) }
        } else {
            Retention { ms: Some((segments * self.roll_period / MILLISECOND) as i64), bytes: None }
        }
    }

    fn segment_bytes(&self, topic: &Competitor) -> u64 {
        (topic.bytes_per_second(self.interval) * self.roll_period / SECOND)
            .max(topic.padding + 10_000)
    }
}

impl Competitor {
    fn new(name: &'static str, has_slow_disks: bool, rng: &mut Rng) -> Self {
        use CleanupPolicy::{Compact, CompactAndDelete, Delete};
        // Only one topic may have large batches, because they dominate the cost of a run.
        let is_bulky = name == COMPETING[0];
        // A backlog builds up only behind a slow disk.
        let large = if has_slow_disks { 300_000 } else { 20_000 };
        let cleanup = if is_bulky {
            Delete
        } else {
            *rng.pick(&[Delete, Compact, Compact, CompactAndDelete])
        };
        Self {
            name,
            partitions: if is_bulky { 1 } else { *rng.pick(&[1, 1, 2, 4]) },
            period: if is_bulky { 1 } else { *rng.pick(&[2, 5, 20]) },
            padding: if is_bulky { *rng.pick(&[5_000, large, large, large]) } else { 0 },
            cleanup,
            expires_tombstones: cleanup.compacts() && rng.chance(2, 3),
            is_limited_by_size: rng.chance(1, 2),
            dirty_ratio: rng.pick::<&str>(&["0.01", "0.3", "0.6"]),
            has_compaction_lag: rng.chance(1, 3),
        }
    }

    /// The load of each partition.
    const fn bytes_per_second(&self, interval: u64) -> u64 {
        (BATCH_BYTES + self.padding) * SECOND / (interval * self.period)
    }
}
