//! The settings of tiered storage in a run, chosen at random from its seed.

use ottla_testkit::Rng;

use crate::model::{JOURNAL, RECREATED, TOPIC, TRANSACTIONAL};
use crate::records::SEGMENT_BYTES_MIN;
use crate::topology::Topology;

/// The name and value of a setting.
pub(crate) type Setting = (&'static str, String);

pub(crate) const STORAGE_ENABLE: &str = "remote.storage.enable";
pub(crate) const COPY_DISABLE: &str = "remote.log.copy.disable";

/// The value of `retention.*` that sets no limit.
const UNLIMITED: i64 = -1;
/// The value of `local.retention.*` that stands for `retention.*`.
const AS_TOTAL: i64 = -2;

/// The limits of a log's age and size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Retention {
    pub(crate) ms: Option<i64>,
    pub(crate) bytes: Option<i64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Tiering {
    chunk_bytes: u32,
    is_compressed: bool,
    cache_bytes: u32,
    task_interval_ms: u32,
    /// `follower.fetch.last.tiered.offset.enable`.
    skips_local_log: bool,
    metadata_partitions: u32,
    segment_ms: u32,
    index_interval_bytes: u32,
    pub(crate) local_retention: Retention,
    /// The total retention of the non-transactional topics.
    retention: Retention,
    /// Whether a topology with unclean elections allows them in a transactional topic too.
    has_unclean_transactions: bool,
    /// The longest one-way latency of the object store, in microseconds.
    pub(crate) store_latency_max: u64,
    /// With `Some(n)`, 1 in `n` requests to the object store fails until the faults are over.
    pub(crate) store_flakiness: Option<u64>,
}

/// Whether a run with tiered storage creates the topic with `remote.storage.enable=true`.
pub(crate) fn is_tiered(topic: &str) -> bool {
    tiered_topics().any(|name| name == topic)
}

pub(crate) fn tiered_topics() -> impl Iterator<Item = &'static str> {
    [TOPIC, RECREATED].into_iter().chain(TRANSACTIONAL)
}

impl Tiering {
    pub(crate) fn of_seed(seed: u64) -> Self {
        let mut rng = Rng::new(seed ^ 0x7469_6572_696e_6773);
        let (ms, bytes) = (Some(*rng.pick(&[200, 1_500])), Some(*rng.pick(&[1, 1, 9_000])));
        Self {
            chunk_bytes: *rng.pick(&[1_024, 3_000, 16_384]),
            is_compressed: rng.chance(1, 3),
            cache_bytes: *rng.pick(&[40_000, 1 << 20]),
            task_interval_ms: *rng.pick(&[150, 400, 1_100]),
            skips_local_log: rng.chance(1, 3),
            metadata_partitions: *rng.pick(&[1, 1, 2, 3]),
            segment_ms: *rng.pick(&[300, 1_000, 604_800_000]),
            index_interval_bytes: *rng.pick(&[0, 300, 4_096]),
            local_retention: *rng.pick(&[
                Retention { ms, bytes },
                Retention { ms, bytes: None },
                Retention { ms: None, bytes },
            ]),
            retention: Retention {
                ms: *rng.pick(&[None, None, None, None, Some(4_000), Some(15_000)]),
                bytes: *rng.pick(&[None, None, None, Some(12_000), Some(30_000)]),
            },
            has_unclean_transactions: rng.chance(1, 2),
            store_latency_max: *rng.pick(&[1_000, 20_000, 20_000, 150_000]),
            store_flakiness: *rng.pick(&[None, Some(40), Some(8)]),
        }
    }

    /// A topic's total retention. Transactional topics have none, because their checks need every record.
    pub(crate) fn retention(self, topic: &str) -> Retention {
        if TRANSACTIONAL.contains(&topic) { Retention::default() } else { self.retention }
    }

    /// Whether this transactional topic allows unclean elections.
    pub(crate) fn allows_unclean(self, topology: Topology, topic: &str) -> bool {
        topology.allows_unclean && self.has_unclean_transactions && topic == JOURNAL
    }

    /// The settings that override a node's `server.properties`.
    pub(crate) fn broker_settings(self, topology: Topology) -> Vec<Setting> {
        let mut settings = vec![
            // The simulated store replaces this one.
            setting("ottla.remote.storage.url", "file:///bucket"),
            setting("rsm.config.chunk.size", self.chunk_bytes),
            setting("rsm.config.compression.enabled", self.is_compressed),
            setting("ottla.remote.storage.cache.bytes", self.cache_bytes),
            setting(
                "rlmm.config.remote.log.metadata.topic.num.partitions",
                self.metadata_partitions,
            ),
            setting("rlmm.config.remote.log.metadata.topic.replication.factor", topology.replicas),
            setting("rlmm.config.remote.log.metadata.topic.min.isr", topology.min_isr),
            setting("remote.log.manager.task.interval.ms", self.task_interval_ms),
            setting("remote.log.manager.task.retry.backoff.ms", 100),
            setting("remote.log.manager.task.retry.backoff.max.ms", 2_000),
            setting("remote.list.offsets.request.timeout.ms", 2_000),
            setting("follower.fetch.last.tiered.offset.enable", self.skips_local_log),
            setting("log.initial.task.delay.ms", 700),
            setting("log.retention.check.interval.ms", 900),
            setting("log.segment.delete.delay.ms", 500),
        ];
        // The brokers create the remote log metadata topic, so only their default can make it fsync.
        settings.extend(topology.is_synced.then(|| setting("log.flush.interval.messages", 1)));
        settings
    }

    /// The settings with which a topic is created, in addition to those of every cluster.
    pub(crate) fn topic_settings(self, topology: Topology, topic: &str) -> Vec<Setting> {
        if !is_tiered(topic) {
            return Vec::new();
        }
        let retention = self.retention(topic);
        let mut settings = self.copying();
        settings.extend([
            setting("internal.segment.bytes", SEGMENT_BYTES_MIN),
            setting("segment.ms", self.segment_ms),
            setting("index.interval.bytes", self.index_interval_bytes),
            setting("retention.ms", retention.ms.unwrap_or(UNLIMITED)),
            setting("retention.bytes", retention.bytes.unwrap_or(UNLIMITED)),
        ]);
        if self.allows_unclean(topology, topic) {
            settings.push(setting("unclean.leader.election.enable", true));
        }
        settings
    }

    /// The topic settings that enable tiered storage and copying.
    pub(crate) fn copying(self) -> Vec<Setting> {
        enabled(false, self.local_retention)
    }
}

/// The topic settings that stop copying and keep the remote segments (KIP-950).
pub(crate) fn read_only() -> Vec<Setting> {
    enabled(true, Retention::default())
}

/// The topic settings that disable tiered storage and delete the remote segments (KIP-950).
pub(crate) fn disabled() -> Vec<Setting> {
    vec![setting(STORAGE_ENABLE, false), setting("remote.log.delete.on.disable", true)]
}

fn enabled(is_copy_disabled: bool, local: Retention) -> Vec<Setting> {
    vec![
        setting(STORAGE_ENABLE, true),
        setting(COPY_DISABLE, is_copy_disabled),
        setting("local.retention.ms", local.ms.unwrap_or(AS_TOTAL)),
        setting("local.retention.bytes", local.bytes.unwrap_or(AS_TOTAL)),
    ]
}

pub(crate) fn setting(name: &'static str, value: impl ToString) -> Setting {
    (name, value.to_string())
}
