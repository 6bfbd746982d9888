//! Keeps cluster metadata from a backup from shortening a topic's retention.
//!
//! The catalog names the metadata record that it describes. If the metadata lacks that record, a shorter
//! retention is no decision of an operator, so the broker suspends it until one raises or confirms it.
//!
//! Without a recovery, a rollback goes unnoticed once the metadata log starts after the record that the catalog
//! names, because its checksum is gone. After a restore or recovery, topics that are being copied wait for the
//! catalog without a time limit, until the broker has once found nothing to suspend. The file
//! `ottla-retention-checked` records that.

use std::collections::BTreeMap;

use ottla_config::{TopicSettings, enables_tiering};
use ottla_metadata::names::topic_operand;
use ottla_metadata::{Image, RecoveryHistory, SuspendedRetention};
use ottla_protocol::ids::{Offset, Timestamp};

use super::source::Source;
use crate::layout::cluster::{Topic, Topics};
use crate::retention::Retention;

/// Reads the local metadata log.
pub trait MetadataLog: Send + Sync {
    /// Returns the checksum of the batch that contains `offset`; `None` if the log does not have it.
    fn checksum_at(&self, offset: Offset) -> Option<u32>;
}

/// The topics whose `retention.*` is suspended.
#[derive(Default)]
pub(super) struct Suspensions {
    by_id: BTreeMap<String, Suspension>,
    /// The newest catalog that lists each topic.
    newest: BTreeMap<String, NewestCatalog>,
}

/// The order of the fields makes the later catalog the greater one.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct NewestCatalog {
    time_ms: i64,
    /// Whether the catalog describes lost metadata or leaves the topic unconfirmed. If not, its broker has already
    /// compared the older catalogs, and a shorter retention is an operator's decision.
    is_unsettled: bool,
}

/// A topic as lost metadata defined it.
pub(super) struct Suspension {
    pub(super) topic: Topic,
    /// When a broker wrote that definition.
    pub(super) time_ms: i64,
}

/// The retention settings that a topic has lost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LostRetention {
    pub(super) topic: String,
    pub(super) settings: BTreeMap<&'static str, i64>,
}

impl Suspensions {
    /// Adds the topics that have lost a longer retention, according to one broker's catalog.
    pub(super) fn add(&mut self, stored: &Topics, source: &dyn Source) {
        let lost_at = source.is_rolled_back(stored).then_some(stored.time_ms);
        for (id, topic) in stored.topics.iter().filter(|(_, it)| enables_tiering(&it.settings)) {
            let time_ms = stored.unconfirmed_topics.get(id).copied().or(lost_at);
            let newest = self.newest.entry(id.clone()).or_default();
            let catalog =
                NewestCatalog { time_ms: stored.time_ms, is_unsettled: time_ms.is_some() };
            *newest = (*newest).max(catalog);
            let Some(time_ms) = time_ms else { continue };
            let suspension = Suspension { topic: topic.clone(), time_ms };
            if self.by_id.get(id).is_none_or(|known| known.time_ms < time_ms)
                && source.lost_retention(id, &suspension).is_some()
            {
                self.by_id.insert(id.clone(), suspension);
            }
        }
    }

    /// Ends the suspensions that the operator has settled. Returns, by topic id, `None` for each ended suspension
    /// and a message for each remaining one.
    pub(super) fn review(
        &mut self,
        source: &dyn Source,
        now: Timestamp,
    ) -> BTreeMap<String, Option<String>> {
        let mut messages = BTreeMap::new();
        let newest = std::mem::take(&mut self.newest);
        self.by_id.retain(|id, suspension| {
            let is_unsettled = newest.get(id).is_none_or(|catalog| catalog.is_unsettled);
            let lost = source.lost_retention(id, suspension);
            let confirmation = now.0.max(suspension.time_ms);
            let message =
                if is_unsettled { lost.map(|lost| lost.message(confirmation)) } else { None };
            let stays_suspended = message.is_some();
            messages.insert(id.clone(), message);
            stays_suspended
        });
        messages
    }

    /// Keeps the lost settings in the next catalog, which is their only record.
    pub(super) fn keep_in(&self, next: &mut Topics) {
        for (id, Suspension { topic: lost, time_ms }) in &self.by_id {
            if let Some(topic) = next.topics.get_mut(id) {
                (topic.settings, topic.inherited) = (lost.settings.clone(), lost.inherited.clone());
                next.unconfirmed_topics.insert(id.clone(), *time_ms);
            }
        }
    }
}

impl LostRetention {
    fn message(&self, confirmation: i64) -> String {
        let settings: Vec<_> =
            self.settings.iter().map(|(name, value)| format!("{name}={value}")).collect();
        format!(
            "the retention of topic {0} is suspended, because it was longer before the cluster metadata \
             was rolled back. Run `ottla config set topic {1} {2}`, or confirm the current retention of \
             all topics with `ottla config set broker default \
             ottla.remote.storage.retention.confirmed.at={confirmation}`",
            self.topic,
            topic_operand(&self.topic),
            settings.join(" ")
        )
    }
}

/// Whether the metadata, which has caught up with the controller, lacks the record that `stored` describes.
pub(super) fn is_rolled_back(stored: &Topics, image: &Image, log: &dyn MetadataLog) -> bool {
    let offset = Offset(stored.metadata_offset);
    let recoveries = RecoveryHistory::read(image).recoveries;
    let is_beyond_metadata = offset > image.provenance().offset;
    let is_discarded_by_recovery = recoveries.iter().any(|recovery| {
        let (_, recovered_end) = recovery.source;
        (recovered_end..recovery.start).contains(&offset)
    });
    let has_another_batch = || {
        let checksums = stored.metadata_checksum.zip(log.checksum_at(offset));
        checksums.is_some_and(|(old, new)| old != new)
    };
    is_beyond_metadata || is_discarded_by_recovery || has_another_batch()
}

/// Returns the settings that make `config` retain at least `wanted`. `default_ms` is the brokers' retention by time.
pub(super) fn extension(
    config: &TopicSettings,
    mut wanted: Retention,
    default_ms: i64,
) -> Vec<(&'static str, i64)> {
    let resumed = |ms| match SuspendedRetention::decode(ms)? {
        SuspendedRetention::Inherited => Some(default_ms),
        SuspendedRetention::Own(ms) => Some(ms),
    };
    let (mut now, mut settings) = (Retention::of(config), Vec::new());
    // A restore's suspension must not hide that the operator would resume a shorter retention.
    if let Some(ms) = resumed(now.ms) {
        now.ms = ms;
        wanted.ms = resumed(wanted.ms).unwrap_or(wanted.ms);
    }
    for (total, local, wanted, now) in [
        ("retention.ms", "local.retention.ms", wanted.ms, now.ms),
        ("retention.bytes", "local.retention.bytes", wanted.bytes, now.bytes),
    ] {
        if now >= 0 && (wanted < 0 || wanted > now) {
            settings.push((total, wanted));
            if config.tiering().is_some_and(|tiering| tiering.copy_disabled) {
                // The controller then requires both limits to be equal, which -2 means.
                settings.push((local, -2));
            }
        }
    }
    settings
}
