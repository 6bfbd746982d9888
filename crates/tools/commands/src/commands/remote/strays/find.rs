//! Decides which segments are stray, and which of those must stay.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_protocol::Uuid;
use ottla_protocol::ids::Timestamp;
use ottla_tiered::layout::{CustomMetadata, SegmentFlags};
use ottla_tiered::restore::{LivePartition, Part, Replay, StoredSegment};
use ottla_tiered::{RemoteSegment, SegmentState};
use serde::Serialize;

use super::super::target::{Brokers, LiveTopic};
use crate::client::Cluster;
use crate::failure::Outcome;
use crate::shared::store::bucket::Bucket;
use crate::shared::store::scan::Scan;
use crate::time::now_millis;

/// How long an unfinished upload counts as in progress.
const UPLOAD_MS_MAX: i64 = 3_600_000;

/// A segment in the store, in the metadata or in both.
pub(super) struct Stray<'a> {
    pub(super) topic: String,
    pub(super) topic_id: Uuid,
    pub(super) partition: i32,
    pub(super) stored: Option<&'a StoredSegment>,
    pub(super) known: Option<Arc<RemoteSegment>>,
    pub(super) reason: Reason,
    /// Why the segment must not be deleted.
    pub(super) protection: Option<&'static str>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Reason {
    UnknownTopic,
    UnknownPartition,
    UntieredTopic,
    OutsideLineage,
    NotInMetadata,
}

pub(super) struct Finder<'a, 'b> {
    bucket: &'a Bucket,
    brokers: &'b Brokers,
    replay: &'b Replay,
    /// The paths of the segments that the cluster's read-only topics serve.
    borrowed: BTreeSet<String>,
}

/// A partition's segments by id.
type Candidates<'a> = BTreeMap<Uuid, Stray<'a>>;

impl Stray<'_> {
    /// Whether a deletion would remove only the metadata.
    pub(super) fn is_borrowed(&self) -> bool {
        self.known.as_deref().is_some_and(|known| SegmentFlags::of(known).is_borrowed)
    }

    /// Returns the time of the last activity if the upload has not finished.
    fn unfinished_at_ms(&self) -> Option<i64> {
        let uploaded = self.stored.map(|stored| stored.modified_ms);
        match &self.known {
            Some(known) => {
                let is_copying = known.state == SegmentState::CopyStarted;
                if is_copying { uploaded.max(Some(known.event_time.0)) } else { None }
            }
            None => {
                let lacks_manifest =
                    self.stored.is_some_and(|it| it.size(Part::Manifest).is_none());
                if lacks_manifest { uploaded } else { None }
            }
        }
    }
}

impl<'a, 'b> Finder<'a, 'b> {
    pub(super) async fn new(
        cluster: &mut Cluster,
        bucket: &'a Bucket,
        brokers: &'b Brokers,
        replay: &'b Replay,
    ) -> Outcome<Self> {
        let mut borrowed = BTreeSet::new();
        for ((topic_id, _), log) in &replay.logs {
            let segments = log.segments().filter(|segment| SegmentFlags::of(segment).is_borrowed);
            let paths: Vec<_> = segments
                .filter_map(|it| CustomMetadata::decode(it.custom_metadata.as_ref()?)?.path)
                .collect();
            if !paths.is_empty() && LiveTopic::by_id(cluster, *topic_id).await?.is_some() {
                borrowed.extend(paths);
            }
        }
        Ok(Self { bucket, brokers, replay, borrowed })
    }

    pub(super) async fn topic(
        &self,
        cluster: &mut Cluster,
        topic_id: Uuid,
    ) -> Outcome<Vec<Stray<'a>>> {
        let mut partitions = self.candidates(topic_id);
        if partitions.is_empty() {
            return Ok(Vec::new());
        }
        let topic = LiveTopic::by_id(cluster, topic_id).await?;
        if let Some(topic) = &topic {
            // The leaders of a restore may not have their lineage yet.
            if topic.restore.is_some() {
                return Ok(Vec::new());
            }
            let reason =
                if topic.is_tiered { Reason::UnknownPartition } else { Reason::UntieredTopic };
            partitions
                .values_mut()
                .flat_map(BTreeMap::values_mut)
                .for_each(|it| it.reason = reason);
        }
        if let Some(topic) = topic.as_ref().filter(|topic| topic.is_tiered) {
            let scan = Scan::new(self.bucket, topic_id, false);
            for (leader, index) in topic.leader_logs(cluster).await?.into_iter().zip(0..) {
                if let Some(candidates) = partitions.get_mut(&index) {
                    retain_unused(
                        candidates,
                        &topic.partition(cluster, &scan, self.replay, leader).await?,
                    );
                }
            }
        }
        let claim = self.claim(topic_id, topic.is_some());
        let strays = partitions.into_values().flatten().map(|(id, stray)| Stray {
            protection: claim.or(stray.protection).or(self.protection(id, &stray)),
            ..stray
        });
        Ok(strays.collect())
    }

    /// Returns all segments of a topic by partition, as if the cluster did not know the topic.
    fn candidates(&self, topic_id: Uuid) -> BTreeMap<i32, Candidates<'a>> {
        let new = |topic: &str, partition, stored| Stray {
            topic: topic.to_owned(),
            topic_id,
            partition,
            stored,
            known: None,
            reason: Reason::UnknownTopic,
            protection: None,
        };
        let mut partitions = BTreeMap::<_, Candidates<'a>>::new();
        if let Some(topic) = self.bucket.inventory.topics.get(&topic_id) {
            for (&index, stored) in &topic.partitions {
                partitions.insert(
                    index,
                    stored.values().map(|it| (it.id, new(&topic.name, index, Some(it)))).collect(),
                );
            }
        }
        for (&(_, index), log) in self.replay.logs.range((topic_id, 0)..=(topic_id, i32::MAX)) {
            for segment in log.segments() {
                let entry = partitions.entry(index).or_default().entry(segment.id);
                entry.or_insert_with(|| new(&segment.topic, index, None)).known =
                    Some(Arc::clone(segment));
            }
        }
        partitions
    }

    /// Returns why the topic's objects may belong to another cluster.
    fn claim(&self, topic_id: Uuid, exists: bool) -> Option<&'static str> {
        let catalog = &self.bucket.catalog;
        let own = self.brokers.store_id;
        if own.is_some_and(|own| catalog.has_transferred(own, topic_id)) {
            return Some("another cluster has taken the topic over");
        }
        let logs = self.replay.logs.range((topic_id, 0)..=(topic_id, i32::MAX));
        let now = Timestamp(now_millis());
        if logs.flat_map(|(_, log)| log.segments()).any(|it| SegmentFlags::of(it).is_kept(now)) {
            return Some("the deletion delay of the topic's takeover has not ended");
        }
        if now.0 < self.brokers.kept_until_ms {
            return Some(
                "the deletion delay of the cluster's restore, ottla.remote.storage.kept.until, has not ended",
            );
        }
        // A former owner's claim ends only if this cluster is the successor.
        let is_successor = exists || self.brokers.tombstones.contains_key(&topic_id);
        let mut others = catalog.clusters_with_topic(topic_id).filter(|id| Some(*id) != own);
        let has_claim_ended = |other| is_successor && catalog.has_transferred(other, topic_id);
        let is_claimed = !others.all(has_claim_ended);
        is_claimed.then_some("another cluster's catalog has the topic")
    }

    fn protection(&self, id: Uuid, stray: &Stray<'_>) -> Option<&'static str> {
        if stray.stored.is_some_and(|stored| self.borrowed.contains(stored.path())) {
            return Some("a read-only topic uses them");
        }
        let is_recent = stray
            .unfinished_at_ms()
            .is_some_and(|at| now_millis().saturating_sub(at) < UPLOAD_MS_MAX);
        (is_recent && !self.replay.is_deleted(id)).then_some("their upload may be in progress")
    }
}

/// Removes the segments that a partition's leader uses, or will finish or delete by itself.
fn retain_unused(candidates: &mut Candidates<'_>, live: &LivePartition<'_>) {
    let irreplaceable = live.irreplaceable();
    candidates.retain(|id, stray| {
        if let Some(known) = &stray.known {
            stray.reason = Reason::OutsideLineage;
            return known.state == SegmentState::CopyFinished && live.leader.excludes(known);
        }
        stray.reason = Reason::NotInMetadata;
        stray.protection = irreplaceable
            .contains(id)
            .then_some("they hold retained offsets, which `ottla remote restore` attaches");
        true
    });
}
