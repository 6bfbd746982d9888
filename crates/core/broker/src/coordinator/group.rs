//! The group coordinator: one shard per partition of `__consumer_offsets` that this broker leads.
//!
//! Kafka's counterpart is `GroupCoordinatorService`.

use ottla_config::{BrokerConfig, Key, TopicSettings, keys};
use ottla_coordinator::{
    Assignor, ConsumerGroupSettings, GroupCoordinatorAction, GroupCoordinatorConfig,
    GroupCoordinatorShard, GroupEventKind, GroupOperation, GroupTime, ShareGroupSettings,
    StreamsGroupSettings,
};
use ottla_metadata::Image;
use ottla_protocol::records::Compression;
use ottla_runtime::{LogSubject, info_if};

use crate::coordinator::Coordinators;
use crate::coordinator::runtime::{Coordinator, CoordinatorRuntime};
use crate::coordinator::shard_log::LogSettings;
use crate::log::topic_config;

/// The internal topic that stores group metadata and committed offsets.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

const REBALANCES: LogSubject = LogSubject::per_ten_seconds("rebalances", 50);
const REMOVALS: LogSubject = LogSubject::per_ten_seconds("removed group members", 50);
const EXPIRATIONS: LogSubject = LogSubject::per_ten_seconds("expired offsets and groups", 50);

/// The group coordinator's shards on this broker.
pub(crate) type GroupCoordinator = CoordinatorRuntime<GroupCoordinatorShard>;

impl Coordinator for GroupCoordinatorShard {
    const TOPIC: &'static str = OFFSETS_TOPIC;

    fn config(config: &BrokerConfig, image: &Image) -> GroupCoordinatorConfig {
        let count = |value: i32| usize::try_from(value).unwrap_or(0);
        let (topic, _) =
            TopicSettings::defaults(config).with(&topic_config::overrides(image, OFFSETS_TOPIC));
        GroupCoordinatorConfig {
            group_size_max: count(config.get(keys::GROUP_MAX_SIZE)),
            session_timeout_ms_min: config.get(keys::GROUP_MIN_SESSION_TIMEOUT_MS),
            session_timeout_ms_max: config.get(keys::GROUP_MAX_SESSION_TIMEOUT_MS),
            initial_rebalance_delay_ms: config.get(keys::GROUP_INITIAL_REBALANCE_DELAY_MS),
            offset_metadata_max: count(config.get(keys::OFFSET_METADATA_MAX_BYTES)),
            offsets_retention_ms: i64::from(config.get(keys::OFFSETS_RETENTION_MINUTES)) * 60_000,
            retention_check_interval_ms: config.get(keys::OFFSETS_RETENTION_CHECK_INTERVAL_MS),
            message_bytes_max: topic.max_message_bytes as usize,
            consumer: consumer_config(config),
            share: share_config(config),
            streams: streams_config(config),
            ..GroupCoordinatorConfig::default()
        }
    }

    fn log_settings(config: &BrokerConfig) -> LogSettings {
        let codec = i16::try_from(config.get(keys::OFFSETS_TOPIC_COMPRESSION_CODEC)).ok();
        LogSettings {
            // The fallback is never used: an invalid codec id is rejected at startup.
            compression: codec.and_then(Compression::from_id).unwrap_or(Compression::None),
            commit_timeout_ms: Some(config.get(keys::OFFSETS_COMMIT_TIMEOUT_MS).into()),
            load_bytes: config.get(keys::OFFSETS_LOAD_BUFFER_SIZE).unsigned_abs(),
        }
    }

    fn log_events(&mut self, coordinators: &Coordinators) {
        for event in self.take_events() {
            let subject = match event.kind() {
                GroupEventKind::Rebalance => REBALANCES,
                GroupEventKind::Removal => REMOVALS,
                GroupEventKind::Expiration => EXPIRATIONS,
            };
            let now = coordinators.runtime.monotonic();
            info_if!(
                coordinators.cache.log_limits().allows(subject, event.group(), now),
                "{event}"
            );
        }
    }

    fn copy_to_overtake<'a>(
        command: &GroupOperation,
        mut slow: impl Iterator<Item = &'a GroupOperation>,
    ) -> Option<GroupOperation> {
        let GroupOperation::ConsumerGroupHeartbeat { request, .. } = command else { return None };
        let has_same_group = |other: &GroupOperation| match other {
            GroupOperation::ConsumerGroupHeartbeat { request: other, .. } => {
                other.group_id == request.group_id
            }
            _ => false,
        };
        (!slow.any(has_same_group)).then(|| command.clone())
    }

    fn rarely_writes(command: &GroupOperation) -> bool {
        matches!(
            command,
            GroupOperation::Heartbeat(_)
                | GroupOperation::ConsumerGroupHeartbeat { .. }
                | GroupOperation::ShareGroupHeartbeat(_)
                | GroupOperation::StreamsGroupHeartbeat(_)
                | GroupOperation::OffsetFetch { .. }
        )
    }

    fn is_large_read(command: &GroupOperation) -> bool {
        match command {
            GroupOperation::OffsetFetch { group, .. } => group.topics.is_none(),
            GroupOperation::ListGroups { .. }
            | GroupOperation::DescribeGroups(_)
            | GroupOperation::ConsumerGroupDescribe(_)
            | GroupOperation::ShareGroupDescribe(_)
            | GroupOperation::StreamsGroupDescribe(_) => true,
            _ => false,
        }
    }

    fn run_action(coordinators: &Coordinators, _index: i32, action: GroupCoordinatorAction) {
        coordinators.run_group_action(action);
    }
}

/// Reads a duration from the config keys of its default, minimum and maximum.
fn time(config: &BrokerConfig, keys: [Key<i32>; 3]) -> GroupTime {
    let [default, min, max] = keys.map(|key| config.get(key));
    GroupTime { default, min, max }
}

fn consumer_config(config: &BrokerConfig) -> ConsumerGroupSettings {
    let time = |default, min, max| time(config, [default, min, max]);
    let assignors = config.get(keys::GROUP_CONSUMER_ASSIGNORS);
    let migration = config.get(keys::GROUP_CONSUMER_MIGRATION_POLICY).to_ascii_lowercase();
    ConsumerGroupSettings {
        may_upgrade: ["upgrade", "bidirectional"].contains(&&*migration),
        may_downgrade: ["downgrade", "bidirectional"].contains(&&*migration),
        size_max: usize::try_from(config.get(keys::GROUP_CONSUMER_MAX_SIZE)).unwrap_or(0),
        assignors: assignors.iter().filter_map(|name| Assignor::from_name(name)).collect(),
        regex_refresh_ms: config.get(keys::GROUP_CONSUMER_REGEX_REFRESH_INTERVAL_MS),
        session_timeout: time(
            keys::GROUP_CONSUMER_SESSION_TIMEOUT_MS,
            keys::GROUP_CONSUMER_MIN_SESSION_TIMEOUT_MS,
            keys::GROUP_CONSUMER_MAX_SESSION_TIMEOUT_MS,
        ),
        heartbeat_interval: time(
            keys::GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS,
            keys::GROUP_CONSUMER_MIN_HEARTBEAT_INTERVAL_MS,
            keys::GROUP_CONSUMER_MAX_HEARTBEAT_INTERVAL_MS,
        ),
        assignment_interval: time(
            keys::GROUP_CONSUMER_ASSIGNMENT_INTERVAL_MS,
            keys::GROUP_CONSUMER_MIN_ASSIGNMENT_INTERVAL_MS,
            keys::GROUP_CONSUMER_MAX_ASSIGNMENT_INTERVAL_MS,
        ),
    }
}

fn streams_config(config: &BrokerConfig) -> StreamsGroupSettings {
    let time = |default, min, max| time(config, [default, min, max]);
    let unbounded = |default| GroupTime { default: config.get(default), min: 0, max: i32::MAX };
    StreamsGroupSettings {
        size_max: usize::try_from(config.get(keys::GROUP_STREAMS_MAX_SIZE)).unwrap_or(0),
        session_timeout: time(
            keys::GROUP_STREAMS_SESSION_TIMEOUT_MS,
            keys::GROUP_STREAMS_MIN_SESSION_TIMEOUT_MS,
            keys::GROUP_STREAMS_MAX_SESSION_TIMEOUT_MS,
        ),
        heartbeat_interval: time(
            keys::GROUP_STREAMS_HEARTBEAT_INTERVAL_MS,
            keys::GROUP_STREAMS_MIN_HEARTBEAT_INTERVAL_MS,
            keys::GROUP_STREAMS_MAX_HEARTBEAT_INTERVAL_MS,
        ),
        assignment_interval: time(
            keys::GROUP_STREAMS_ASSIGNMENT_INTERVAL_MS,
            keys::GROUP_STREAMS_MIN_ASSIGNMENT_INTERVAL_MS,
            keys::GROUP_STREAMS_MAX_ASSIGNMENT_INTERVAL_MS,
        ),
        initial_delay: unbounded(keys::GROUP_STREAMS_INITIAL_REBALANCE_DELAY_MS),
        standbys: GroupTime {
            max: config.get(keys::GROUP_STREAMS_MAX_STANDBY_REPLICAS),
            ..unbounded(keys::GROUP_STREAMS_NUM_STANDBY_REPLICAS)
        },
    }
}

fn share_config(config: &BrokerConfig) -> ShareGroupSettings {
    let time = |default, min, max| time(config, [default, min, max]);
    ShareGroupSettings {
        size_max: usize::try_from(config.get(keys::GROUP_SHARE_MAX_SIZE)).unwrap_or(0),
        session_timeout: time(
            keys::GROUP_SHARE_SESSION_TIMEOUT_MS,
            keys::GROUP_SHARE_MIN_SESSION_TIMEOUT_MS,
            keys::GROUP_SHARE_MAX_SESSION_TIMEOUT_MS,
        ),
        heartbeat_interval: time(
            keys::GROUP_SHARE_HEARTBEAT_INTERVAL_MS,
            keys::GROUP_SHARE_MIN_HEARTBEAT_INTERVAL_MS,
            keys::GROUP_SHARE_MAX_HEARTBEAT_INTERVAL_MS,
        ),
        assignment_interval: time(
            keys::GROUP_SHARE_ASSIGNMENT_INTERVAL_MS,
            keys::GROUP_SHARE_MIN_ASSIGNMENT_INTERVAL_MS,
            keys::GROUP_SHARE_MAX_ASSIGNMENT_INTERVAL_MS,
        ),
    }
}
