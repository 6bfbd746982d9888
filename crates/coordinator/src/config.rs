//! The configuration keys a group shard obeys, in its own units.

use bytestring::ByteString;
use ottla_metadata::{ConfigMap, ConfigResource, Image};

use crate::consumer::Assignor;

/// A time that groups may set for themselves, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupTime {
    /// Of groups that say nothing.
    pub default: i32,
    /// What a group says is not taken for less,
    pub min: i32,
    /// nor for more.
    pub max: i32,
}

/// What share groups obey (KIP-932).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareGroupConfig {
    /// `group.share.max.size`: members of one group.
    pub size_max: usize,
    /// `share.session.timeout.ms`.
    pub session_timeout: GroupTime,
    /// `share.heartbeat.interval.ms`.
    pub heartbeat_interval: GroupTime,
    /// `share.assignment.interval.ms`.
    pub assignment_interval: GroupTime,
}

impl ShareGroupConfig {
    /// What applies to a group.
    pub(crate) fn of(&self, image: &Image, group: &str) -> Times {
        let own = Overrides::of(image, group);
        Times {
            session_ms: own.time("share.session.timeout.ms", self.session_timeout),
            heartbeat_ms: own.time("share.heartbeat.interval.ms", self.heartbeat_interval),
            assignment_ms: own.time("share.assignment.interval.ms", self.assignment_interval),
        }
    }
}

impl Default for ShareGroupConfig {
    fn default() -> Self {
        let time = |default, min, max| GroupTime { default, min, max };
        Self {
            size_max: 200,
            session_timeout: time(45_000, 45_000, 60_000),
            heartbeat_interval: time(5_000, 5_000, 15_000),
            assignment_interval: time(1_000, 0, 15_000),
        }
    }
}

/// What streams groups obey (KIP-1071).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamsConfig {
    /// `group.streams.max.size`: members of one group.
    pub size_max: usize,
    /// `streams.session.timeout.ms`.
    pub session_timeout: GroupTime,
    /// `streams.heartbeat.interval.ms`.
    pub heartbeat_interval: GroupTime,
    /// `streams.assignment.interval.ms`.
    pub assignment_interval: GroupTime,
    /// `streams.initial.rebalance.delay.ms`.
    pub initial_delay: GroupTime,
    /// `streams.num.standby.replicas`.
    pub standbys: GroupTime,
}

/// What applies to one streams group.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StreamsSettings {
    pub(crate) times: Times,
    pub(crate) initial_delay_ms: i32,
    pub(crate) standbys: usize,
}

impl StreamsConfig {
    /// What applies to a group.
    pub(crate) fn of(&self, image: &Image, group: &str) -> StreamsSettings {
        let own = Overrides::of(image, group);
        StreamsSettings {
            times: Times {
                session_ms: own.time("streams.session.timeout.ms", self.session_timeout),
                heartbeat_ms: own.time("streams.heartbeat.interval.ms", self.heartbeat_interval),
                assignment_ms: own.time("streams.assignment.interval.ms", self.assignment_interval),
            },
            initial_delay_ms: own.time("streams.initial.rebalance.delay.ms", self.initial_delay),
            standbys: usize::try_from(own.time("streams.num.standby.replicas", self.standbys))
                .unwrap_or(0),
        }
    }
}

impl Default for StreamsConfig {
    fn default() -> Self {
        let time = |default, min, max| GroupTime { default, min, max };
        Self {
            size_max: i32::MAX as usize,
            session_timeout: time(45_000, 45_000, 60_000),
            heartbeat_interval: time(5_000, 5_000, 15_000),
            assignment_interval: time(1_000, 0, 15_000),
            initial_delay: time(3_000, 0, i32::MAX),
            standbys: time(0, 0, 2),
        }
    }
}

/// What a group says itself.
struct Overrides<'a>(Option<&'a ConfigMap>);

impl<'a> Overrides<'a> {
    fn of(image: &'a Image, group: &str) -> Self {
        Self(image.config(&ConfigResource::group(group)))
    }

    /// Within the bounds of the broker.
    fn time(&self, key: &str, time: GroupTime) -> i32 {
        let own = self.0.and_then(|own| own.get(key)?.trim().parse::<i32>().ok());
        own.map_or(time.default, |own| own.max(time.min).min(time.max))
    }
}

/// What groups of the consumer protocol obey (KIP-848).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerConfig {
    /// `group.consumer.max.size`: members of one group.
    pub size_max: usize,
    /// `group.consumer.migration.policy`: live classic groups become consumer groups,
    pub may_upgrade: bool,
    /// and the other way round.
    pub may_downgrade: bool,
    /// `group.consumer.assignors`, the default first.
    pub assignors: Vec<Assignor>,
    /// `consumer.session.timeout.ms`.
    pub session_timeout: GroupTime,
    /// `consumer.heartbeat.interval.ms`.
    pub heartbeat_interval: GroupTime,
    /// `consumer.assignment.interval.ms`.
    pub assignment_interval: GroupTime,
}

/// The times of one group, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Times {
    pub(crate) session_ms: i32,
    pub(crate) heartbeat_ms: i32,
    pub(crate) assignment_ms: i32,
}

impl ConsumerConfig {
    /// The assignor that a group's members prefer, or else the default.
    pub(crate) fn assignor(&self, preferred: Option<&ByteString>) -> Assignor {
        let preferred = preferred.and_then(|name| Assignor::from_name(name));
        preferred.or_else(|| self.assignors.first().copied()).unwrap_or(Assignor::Uniform)
    }

    /// What applies to a group.
    pub(crate) fn of(&self, image: &Image, group: &str) -> Times {
        let own = Overrides::of(image, group);
        Times {
            session_ms: own.time("consumer.session.timeout.ms", self.session_timeout),
            heartbeat_ms: own.time("consumer.heartbeat.interval.ms", self.heartbeat_interval),
            assignment_ms: own.time("consumer.assignment.interval.ms", self.assignment_interval),
        }
    }
}

impl Default for ConsumerConfig {
    fn default() -> Self {
        let time = |default, min, max| GroupTime { default, min, max };
        Self {
            size_max: i32::MAX as usize,
            may_upgrade: true,
            may_downgrade: true,
            assignors: vec![Assignor::Uniform, Assignor::Range],
            session_timeout: time(45_000, 45_000, 60_000),
            heartbeat_interval: time(5_000, 5_000, 15_000),
            assignment_interval: time(1_000, 0, 15_000),
        }
    }
}

/// What a [`crate::GroupShard`] reads of the broker's configuration. `Default` is Kafka's default.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupConfig {
    /// `group.max.size`: members of one group.
    pub group_size_max: usize,
    /// `group.min.session.timeout.ms`.
    pub session_timeout_ms_min: i32,
    /// `group.max.session.timeout.ms`.
    pub session_timeout_ms_max: i32,
    /// `group.initial.rebalance.delay.ms`: how long a new group waits for more members (KIP-134).
    pub initial_rebalance_delay_ms: i32,
    /// `offset.metadata.max.bytes`: compared with the length in UTF-16 code units, as Kafka does.
    pub offset_metadata_max: usize,
    /// `offsets.retention.minutes`, in milliseconds.
    pub offsets_retention_ms: i64,
    /// `offsets.retention.check.interval.ms`.
    pub retention_check_interval_ms: i64,
    /// `max.message.bytes` of `__consumer_offsets`: deletions of many offsets are split by it.
    pub message_bytes_max: usize,
    /// Groups of the consumer protocol.
    pub consumer: ConsumerConfig,
    /// Share groups.
    pub share: ShareGroupConfig,
    /// Streams groups.
    pub streams: StreamsConfig,
    /// Groups in one shard. At the bound, what would create a group is answered
    /// COORDINATOR_NOT_AVAILABLE.
    pub groups_max: usize,
    /// Parked JoinGroup and SyncGroup requests plus member ids handed out and not yet used, in one
    /// shard. At the bound, what would add one is answered COORDINATOR_NOT_AVAILABLE.
    pub waiting_max: usize,
}

impl GroupConfig {
    /// The assignor of consumer groups whose members name none.
    pub(crate) fn assignor(&self) -> &'static str {
        self.consumer.assignor(None).name()
    }
}

impl Default for GroupConfig {
    fn default() -> Self {
        Self {
            group_size_max: i32::MAX as usize,
            session_timeout_ms_min: 6_000,
            session_timeout_ms_max: 1_800_000,
            initial_rebalance_delay_ms: 3_000,
            offset_metadata_max: 4_096,
            offsets_retention_ms: 7 * 24 * 60 * 60 * 1000,
            retention_check_interval_ms: 600_000,
            message_bytes_max: 1_048_588,
            consumer: ConsumerConfig::default(),
            share: ShareGroupConfig::default(),
            streams: StreamsConfig::default(),
            groups_max: 100_000,
            waiting_max: 100_000,
        }
    }
}
