//! The settings of a follower's Fetch requests.

use std::time::Duration;

use ottla_config::keys;
use ottla_runtime::MetadataCache;

use super::fetch_size::FetchLimits;

/// The settings that every fetch needs. They are read-only, so the fetchers read them once.
pub(super) struct FetchConfig {
    pub(super) limits: FetchLimits,
    /// Whether `replica.fetch.max.bytes` is set, so that lagging partitions must keep to it.
    pub(super) is_size_fixed: bool,
    pub(super) min_bytes: i32,
    pub(super) max_wait_ms: i32,
    pub(super) timeout: Duration,
}

impl FetchConfig {
    pub(super) fn new(cache: &MetadataCache) -> Self {
        let config = cache.config();
        Self {
            limits: FetchLimits {
                partition_bytes: config.get(keys::REPLICA_FETCH_MAX_BYTES).max(1),
                response_bytes: config.get(keys::REPLICA_FETCH_RESPONSE_MAX_BYTES),
            },
            is_size_fixed: config.is_set("replica.fetch.max.bytes"),
            min_bytes: config.get(keys::REPLICA_FETCH_MIN_BYTES),
            max_wait_ms: config.get(keys::REPLICA_FETCH_WAIT_MAX_MS),
            timeout: cache.duration(keys::REPLICA_SOCKET_TIMEOUT_MS),
        }
    }
}
