//! The record that offline recoveries (`ottla storage recover` and `standalone`) leave in the metadata.
//!
//! It is a cluster-wide dynamic config, so Kafka nodes and earlier releases preserve it. The value has
//! space-separated entries of the forms `keep:TOPIC_ID`, `schema-id:ID` and
//! `plan:ID:LEADER_EPOCH:PRODUCER_ID:START_OFFSET:SOURCE_EPOCH:SOURCE_END:CONTINUES`.
//! Unknown entries are ignored.

use ottla_protocol::Uuid;
use ottla_protocol::ids::{LeaderEpoch, Offset};

use crate::image::{ConfigResource, Image, PartitionImage};
use crate::record::VersionedRecord;

pub(crate) const KEY: &str = "ottla.recovery.history";
/// Together with [`RecoveryHistory::KEPT_TOPICS_MAX`], keeps the value below 32 KiB.
const RECOVERIES_MAX: usize = 32;
const SCHEMA_ID: &str = "schema-id:";

/// The offline recoveries that produced an image.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RecoveryHistory {
    /// The recoveries, oldest first.
    pub recoveries: Vec<PastRecovery>,
    /// The topics that had logs but no metadata. Brokers of earlier releases need it to keep their remote segments.
    pub kept_topics: Vec<Uuid>,
    /// The highest schema id that a restore has skipped, because it may have been assigned after the backup.
    pub skipped_schema_id: Option<i32>,
}

/// One offline recovery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PastRecovery {
    /// The id of its plan.
    pub id: u64,
    /// The leader epoch that it gave to every partition.
    pub leader_epoch: LeaderEpoch,
    /// The first producer id that was allocated after it.
    pub first_producer_id: i64,
    /// The end offset of its snapshot. Lower broker epochs predate it.
    pub start: Offset,
    /// The Raft epoch and end offset of the metadata log that it chose.
    pub source: (LeaderEpoch, Offset),
    /// Whether a node that missed the recovery may join if it has committed nothing after `source`.
    pub continues: bool,
}

impl RecoveryHistory {
    /// The incarnation id of a broker that took no part in a recovery, until it registers again.
    pub const ABSENT_BROKER: Uuid = Uuid(*b"missed-recovery!");
    /// The limit on `kept_topics`; the oldest are dropped.
    pub(crate) const KEPT_TOPICS_MAX: usize = 1000;

    /// Reads the history of `image`.
    #[must_use]
    pub fn read(image: &Image) -> Self {
        image
            .config_value(&ConfigResource::default_broker(), KEY)
            .map(Self::parse)
            .unwrap_or_default()
    }

    /// Parses the config's value.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let entries = |prefix| text.split(' ').filter_map(move |entry| entry.strip_prefix(prefix));
        Self {
            recoveries: entries("plan:").filter_map(PastRecovery::parse).collect(),
            kept_topics: entries("keep:").filter_map(|id| id.parse().ok()).collect(),
            skipped_schema_id: entries(SCHEMA_ID).find_map(|id| id.parse().ok()),
        }
    }

    /// Reads only [`Self::skipped_schema_id`], for callers that run at each request.
    #[must_use]
    pub fn read_skipped_schema_id(image: &Image) -> Option<i32> {
        let text = image.config_value(&ConfigResource::default_broker(), KEY)?;
        text.rsplit(' ').find_map(|entry| entry.strip_prefix(SCHEMA_ID))?.parse().ok()
    }

    /// The id of the latest recovery.
    #[must_use]
    pub fn latest_id(&self) -> Option<u64> {
        self.recoveries.last().map(|recovery| recovery.id)
    }

    /// Builds the ConfigRecord that stores this history.
    #[must_use]
    pub fn to_record(&self) -> VersionedRecord {
        let plans = self.recoveries.iter().rev().take(RECOVERIES_MAX).rev().map(|recovery| {
            let PastRecovery { id, leader_epoch, first_producer_id, start, source: (epoch, end), continues } = recovery;
format!("plan:{id:016x}:{leader_epoch}:{first_producer_id}:{start}:{epoch}:{end}:{continues}")
        });
        let kept = self.kept_topics.iter().rev().take(Self::KEPT_TOPICS_MAX).rev();
        let mut entries: Vec<_> = plans.chain(kept.map(|id| format!("keep:{id}"))).collect();
        entries.extend(self.skipped_schema_id.map(|id| format!("{SCHEMA_ID}{id}")));
        ConfigResource::default_broker().config_record(KEY, Some(&entries.join(" ")))
    }
}

impl PastRecovery {
    /// Returns the latest recovery of `image`.
    #[must_use]
    pub fn latest(image: &Image) -> Option<Self> {
        let text = image.config_value(&ConfigResource::default_broker(), KEY)?;
        text.split(' ').map_while(|entry| Self::parse(entry.strip_prefix("plan:")?)).last()
    }

    fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split(':');
        let id = u64::from_str_radix(fields.next()?, 16).ok()?;
        let leader_epoch = LeaderEpoch(fields.next()?.parse().ok()?);
        let first_producer_id = fields.next()?.parse().ok()?;
        let start = Offset(fields.next()?.parse().ok()?);
        let source =
            (LeaderEpoch(fields.next()?.parse().ok()?), Offset(fields.next()?.parse().ok()?));
        Some(Self {
            id,
            leader_epoch,
            first_producer_id,
            start,
            source,
            continues: fields.next()?.parse().ok()?,
        })
    }
}

/// Whether the partition has had no leader since `ottla storage recover`. The controller then compares its
/// logs even if the topic allows unclean elections, so that the first broker to start does not win.
pub(crate) fn awaits_first_leader(image: &Image, partition: &PartitionImage) -> bool {
    crate::recovery::is_needed(partition)
        && PastRecovery::latest(image).is_some_and(|latest| {
            !latest.continues && latest.leader_epoch == partition.leader_epoch
        })
}
