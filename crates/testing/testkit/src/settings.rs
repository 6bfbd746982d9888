//! The settings with which tests open logs and validate batches.

use std::sync::{Arc, LazyLock};

use ottla_config::TopicSettings;
use ottla_storage::{BatchRules, LogSettings};

/// Returns the default settings of a log outside a broker.
#[must_use]
pub fn log_settings() -> LogSettings {
    LogSettings::standalone(Arc::default())
}

/// Returns the rules for a batch of a default topic, with room for any decompressed size that a test needs.
#[must_use]
pub fn batch_rules() -> BatchRules<'static> {
    static TOPIC: LazyLock<TopicSettings> = LazyLock::new(TopicSettings::default);
    let rules = BatchRules::new(&TOPIC, 13);
    BatchRules { inflated_bytes_max: 1 << 30, record_bytes_max: u64::MAX, ..rules }
}

/// Changes the topic settings within other settings.
pub trait WithTopic {
    /// Returns a copy with the changed topic. The values that were derived from the topic stay as they are.
    #[must_use]
    fn with_topic(&self, change: impl FnOnce(&mut TopicSettings)) -> Self;
}

impl WithTopic for LogSettings {
    fn with_topic(&self, change: impl FnOnce(&mut TopicSettings)) -> Self {
        let mut settings = self.clone();
        change(Arc::make_mut(&mut settings.topic));
        settings
    }
}
