//! The conversions between the released `LogConfig` and a log's settings.

use std::sync::Arc;

use ottla_storage::{LocalRetention, LogConfig, LogSettings};
use ottla_testkit::MemDisk;

use crate::common::{clean, open, small};

#[test]
fn a_log_returns_the_configuration_that_it_was_last_given() {
    let (mut log, _) = open(&MemDisk::with_dirs(&["/data"]), &small(), clean()).unwrap();
    assert_eq!(log.config(), &small());
    let changed = LogConfig {
        segment_bytes: 1001,
        index_interval_bytes: 1002,
        segment_index_bytes: 1003,
        retention_ms: 1004,
        retention_bytes: 1005,
        max_message_bytes: 1006,
        flush_messages: 1007,
        flush_ms: 1008,
        file_delete_delay_ms: 1009,
        preallocate: true,
        cleanup_delete: false,
        cleanup_compact: true,
        segment_ms: 1013,
        segment_jitter_ms: 1014,
        snapshot_bytes: 1015,
        producers_max: 1016,
        producer_expiry_ms: 1017,
        verify_transactions: true,
        local_retention: Some(LocalRetention { ms: 1, bytes: 2, is_copy_disabled: true }),
    };
    log.update_config(changed.clone());
    assert_eq!(log.config(), &changed);
    log.set_settings(LogSettings::standalone(Arc::default()));
    assert_eq!(log.config(), &LogConfig::default());
}
