//! The released configuration of the group coordinator.

use crate::{
    Assignor, ConsumerGroupSettings, GroupCoordinatorConfig, GroupTime, ShareGroupSettings,
    StreamsGroupSettings,
};

/// The broker settings that a [`crate::GroupShard`] uses. `Default` gives Kafka's defaults.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupConfig {
    pub group_size_max: usize,
    pub session_timeout_ms_min: i32,
    pub session_timeout_ms_max: i32,
    pub initial_rebalance_delay_ms: i32,
    pub offset_metadata_max: usize,
    pub offsets_retention_ms: i64,
    pub retention_check_interval_ms: i64,
    pub message_bytes_max: usize,
    pub consumer: ConsumerConfig,
    pub share: ShareGroupConfig,
    pub streams: StreamsConfig,
    pub groups_max: usize,
    pub waiting_max: usize,
}

released_config!(GroupConfig => GroupCoordinatorConfig {
    group_size_max, session_timeout_ms_min, session_timeout_ms_max, initial_rebalance_delay_ms,
    offset_metadata_max, offsets_retention_ms, retention_check_interval_ms, message_bytes_max,
    groups_max, waiting_max;
    consumer: ConsumerConfig, share: ShareGroupConfig, streams: StreamsConfig
});

/// The broker settings for consumer groups (KIP-848).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerConfig {
    pub size_max: usize,
    pub may_upgrade: bool,
    pub may_downgrade: bool,
    pub assignors: Vec<Assignor>,
    pub session_timeout: GroupTime,
    pub heartbeat_interval: GroupTime,
    pub assignment_interval: GroupTime,
}

released_config!(ConsumerConfig => ConsumerGroupSettings {
    size_max, may_upgrade, may_downgrade, assignors, session_timeout, heartbeat_interval,
    assignment_interval
});

/// The broker settings for share groups (KIP-932).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareGroupConfig {
    pub size_max: usize,
    pub session_timeout: GroupTime,
    pub heartbeat_interval: GroupTime,
    pub assignment_interval: GroupTime,
}

released_config!(ShareGroupConfig => ShareGroupSettings {
    size_max, session_timeout, heartbeat_interval, assignment_interval
});

/// The broker settings for streams groups (KIP-1071).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamsConfig {
    pub size_max: usize,
    pub session_timeout: GroupTime,
    pub heartbeat_interval: GroupTime,
    pub assignment_interval: GroupTime,
    pub initial_delay: GroupTime,
    pub standbys: GroupTime,
}

released_config!(StreamsConfig => StreamsGroupSettings {
    size_max, session_timeout, heartbeat_interval, assignment_interval, initial_delay, standbys
});
