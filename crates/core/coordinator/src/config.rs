//! The group coordinator's broker settings and their per-group overrides. Kafka's counterparts are
//! `GroupCoordinatorConfig` and `GroupConfig`.

use bytestring::ByteString;
use ottla_metadata::{ConfigMap, ConfigResource, Image};

use crate::consumer::Assignor;

/// The default and bounds of a setting that a group can override. Durations are in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupTime {
    /// The value for groups without an override.
    pub default: i32,
    /// The lower bound to which a group's override is clamped.
    pub min: i32,
    /// The upper bound to which a group's override is clamped.
    pub max: i32,
}

/// The broker settings for share groups (KIP-932).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareGroupSettings {
    /// `group.share.max.size`: the maximum number of members in a share group.
    pub size_max: usize,
    /// The default and bounds of `share.session.timeout.ms`.
    pub session_timeout: GroupTime,
    /// The default and bounds of `share.heartbeat.interval.ms`.
    pub heartbeat_interval: GroupTime,
    /// The default and bounds of `share.assignment.interval.ms`.
    pub assignment_interval: GroupTime,
}

impl ShareGroupSettings {
    /// The effective settings of a share group, including its overrides.
    pub(crate) fn of(&self, image: &Image, group: &str) -> GroupTimings {
        let own = Overrides::of(image, group);
        GroupTimings {
            session_ms: own.time("share.session.timeout.ms", self.session_timeout),
            heartbeat_ms: own.time("share.heartbeat.interval.ms", self.heartbeat_interval),
            assignment_ms: own.time("share.assignment.interval.ms", self.assignment_interval),
        }
    }
}

impl Default for ShareGroupSettings {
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

/// The broker settings for streams groups (KIP-1071).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamsGroupSettings {
    /// `group.streams.max.size`: the maximum number of members in a streams group.
    pub size_max: usize,
    /// The default and bounds of `streams.session.timeout.ms`.
    pub session_timeout: GroupTime,
    /// The default and bounds of `streams.heartbeat.interval.ms`.
    pub heartbeat_interval: GroupTime,
    /// The default and bounds of `streams.assignment.interval.ms`.
    pub assignment_interval: GroupTime,
    /// The default and bounds of `streams.initial.rebalance.delay.ms`.
    pub initial_delay: GroupTime,
    /// The default and bounds of `streams.num.standby.replicas`.
    pub standbys: GroupTime,
}

/// The effective settings of one streams group.
#[derive(Debug, Clone, Copy)]
pub(crate) struct EffectiveStreamsSettings {
    pub(crate) times: GroupTimings,
    pub(crate) initial_delay_ms: i32,
    pub(crate) standbys: usize,
}

impl StreamsGroupSettings {
    /// Resolves a streams group's settings from the broker defaults and the group's overrides.
    pub(crate) fn of(&self, image: &Image, group: &str) -> EffectiveStreamsSettings {
        let own = Overrides::of(image, group);
        EffectiveStreamsSettings {
            times: GroupTimings {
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

impl Default for StreamsGroupSettings {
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

/// The dynamic configuration of one group.
struct Overrides<'a>(Option<&'a ConfigMap>);

impl<'a> Overrides<'a> {
    fn of(image: &'a Image, group: &str) -> Self {
        Self(image.config(&ConfigResource::group(group)))
    }

    /// The group's override of `key`, clamped to the broker's bounds, or else the broker's default.
    fn time(&self, key: &str, time: GroupTime) -> i32 {
        let own = self.0.and_then(|own| own.get(key)?.trim().parse::<i32>().ok());
        own.map_or(time.default, |own| own.max(time.min).min(time.max))
    }
}

/// The broker settings for consumer groups (KIP-848).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerGroupSettings {
    /// `group.consumer.max.size`: the maximum number of members in a consumer group.
    pub size_max: usize,
    /// Whether `group.consumer.migration.policy` lets a non-empty classic group become a consumer
    /// group.
    pub may_upgrade: bool,
    /// Whether `group.consumer.migration.policy` lets a non-empty consumer group become a classic
    /// group.
    pub may_downgrade: bool,
    /// `group.consumer.assignors`: the enabled assignors. The first is the default.
    pub assignors: Vec<Assignor>,
    /// `group.consumer.regex.refresh.interval.ms`: how often regexes are matched against all topics again.
    pub regex_refresh_ms: i32,
    /// The default and bounds of `consumer.session.timeout.ms`.
    pub session_timeout: GroupTime,
    /// The default and bounds of `consumer.heartbeat.interval.ms`.
    pub heartbeat_interval: GroupTime,
    /// The default and bounds of `consumer.assignment.interval.ms`.
    pub assignment_interval: GroupTime,
}

/// A group's effective session timeout, heartbeat interval and assignment interval.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct GroupTimings {
    pub(crate) session_ms: i32,
    pub(crate) heartbeat_ms: i32,
    pub(crate) assignment_ms: i32,
}

impl ConsumerGroupSettings {
    /// Returns the assignor named `preferred`, or the default assignor if that name is absent or
    /// unknown.
    pub(crate) fn assignor(&self, preferred: Option<&ByteString>) -> Assignor {
        let preferred = preferred.and_then(|name| Assignor::from_name(name));
        preferred.or_else(|| self.assignors.first().copied()).unwrap_or(Assignor::Uniform)
    }

    /// The effective settings of a consumer group, including its overrides.
    pub(crate) fn of(&self, image: &Image, group: &str) -> GroupTimings {
        let own = Overrides::of(image, group);
        GroupTimings {
            session_ms: own.time("consumer.session.timeout.ms", self.session_timeout),
            heartbeat_ms: own.time("consumer.heartbeat.interval.ms", self.heartbeat_interval),
            assignment_ms: own.time("consumer.assignment.interval.ms", self.assignment_interval),
        }
    }
}

impl Default for ConsumerGroupSettings {
    fn default() -> Self {
        let time = |default, min, max| GroupTime { default, min, max };
        Self {
            size_max: i32::MAX as usize,
            may_upgrade: true,
            may_downgrade: true,
            assignors: vec![Assignor::Uniform, Assignor::Range],
            regex_refresh_ms: 600_000,
            session_timeout: time(45_000, 45_000, 60_000),
            heartbeat_interval: time(5_000, 5_000, 15_000),
            assignment_interval: time(1_000, 0, 15_000),
        }
    }
}

/// The broker settings that a [`crate::GroupCoordinatorShard`] uses. `Default` gives Kafka's defaults.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupCoordinatorConfig {
    /// `group.max.size`: the maximum number of members in a classic group.
    pub group_size_max: usize,
    /// `group.min.session.timeout.ms`: the shortest session timeout that a JoinGroup may request.
    pub session_timeout_ms_min: i32,
    /// `group.max.session.timeout.ms`: the longest session timeout that a JoinGroup may request.
    pub session_timeout_ms_max: i32,
    /// `group.initial.rebalance.delay.ms`: how long a new group waits for more members (KIP-134).
    pub initial_rebalance_delay_ms: i32,
    /// `offset.metadata.max.bytes`: the maximum length of a committed offset's metadata. As in
    /// Kafka, the length is measured in UTF-16 code units.
    pub offset_metadata_max: usize,
    /// `offsets.retention.minutes`, in milliseconds.
    pub offsets_retention_ms: i64,
    /// `offsets.retention.check.interval.ms`: the interval between checks for expired offsets.
    pub retention_check_interval_ms: i64,
    /// `max.message.bytes` of `__consumer_offsets`, which limits a batch of offset tombstones.
    pub message_bytes_max: usize,
    /// The settings for consumer groups.
    pub consumer: ConsumerGroupSettings,
    /// The settings for share groups.
    pub share: ShareGroupSettings,
    /// The settings for streams groups.
    pub streams: StreamsGroupSettings,
    /// The maximum number of groups in a shard. A request that would create another one gets
    /// COORDINATOR_NOT_AVAILABLE.
    pub groups_max: usize,
    /// The limit on a shard's waiting JoinGroup and SyncGroup requests plus its pending members
    /// (KIP-394). A request that would exceed the limit gets COORDINATOR_NOT_AVAILABLE.
    pub waiting_max: usize,
}

impl GroupCoordinatorConfig {
    /// The name of the default assignor, for consumer groups whose members request none.
    pub(crate) fn assignor(&self) -> &'static str {
        self.consumer.assignor(None).name()
    }
}

impl Default for GroupCoordinatorConfig {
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
            consumer: ConsumerGroupSettings::default(),
            share: ShareGroupSettings::default(),
            streams: StreamsGroupSettings::default(),
            groups_max: 100_000,
            waiting_max: 100_000,
        }
    }
}
