//! The records of `__remote_log_metadata` that attach stored segments to a topic.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::Uuid;
use ottla_protocol::ids::Timestamp;

use super::chain::Chain;
use super::examine::Examined;
use super::inventory::{Inventory, StoredTopic};
use crate::layout::{CustomMetadata, SegmentFlags};
use crate::{MetadataEvent, RemoteLog, RemoteSegment, SegmentState};

/// The replayed contents of a cluster's `__remote_log_metadata`.
#[derive(Debug, Default)]
pub struct Replay {
    /// The segments by topic id and partition index.
    pub logs: BTreeMap<(Uuid, i32), RemoteLog>,
    stored: BTreeSet<Uuid>,
    /// Those of `stored` whose deletion has begun. A log drops them at DELETE_SEGMENT_FINISHED.
    deleted: BTreeSet<Uuid>,
}

/// The topic that receives segments.
#[derive(Debug, Clone, Copy)]
pub struct TargetTopic<'a> {
    /// The topic's name.
    pub name: &'a str,
    /// The topic's id. With another id than that of the segments, the topic only borrows them.
    pub topic_id: Uuid,
    /// The key prefix of the segments, unless it is known to be that of the brokers.
    pub prefix: Option<&'a str>,
    /// Until when the brokers must not delete the objects.
    pub kept_until: Option<Timestamp>,
}

impl Replay {
    /// Creates an empty replay that remembers the deletions of the segments in `inventory`.
    pub fn new(inventory: &Inventory) -> Self {
        let stored = inventory.topics.values().flat_map(StoredTopic::segments);
        Self { stored: stored.map(|segment| segment.id).collect(), ..Self::default() }
    }

    /// Applies the next event of a metadata partition.
    pub fn apply(&mut self, event: MetadataEvent) {
        if let MetadataEvent::Update(update) = &event
            && update.state >= SegmentState::DeleteStarted
            && self.stored.contains(&update.id)
        {
            self.deleted.insert(update.id);
        }
        let key = event.partition();
        self.logs.entry((key.topic_id, key.index.0)).or_default().apply(event);
    }

    /// Returns the segments of a partition.
    pub fn log(&self, topic_id: Uuid, index: i32) -> RemoteLog {
        self.logs.get(&(topic_id, index)).cloned().unwrap_or_default()
    }

    /// Whether the cluster has decided to delete a stored segment.
    pub fn is_deleted(&self, segment_id: Uuid) -> bool {
        self.deleted.contains(&segment_id)
    }

    /// Returns the events that are still needed to make `segment` readable.
    pub fn missing_events(&self, segment: RemoteSegment) -> Vec<MetadataEvent> {
        if self.is_deleted(segment.id) {
            return Vec::new();
        }
        let log = self.logs.get(&(segment.partition.topic_id, segment.partition.index.0));
        let finish = segment.update(SegmentState::CopyFinished, segment.broker, segment.event_time);
        match log.and_then(|log| log.get(segment.id)).map(|known| known.state) {
            None => vec![MetadataEvent::Add(segment), MetadataEvent::Update(finish)],
            Some(SegmentState::CopyStarted) => vec![MetadataEvent::Update(finish)],
            Some(_) => Vec::new(),
        }
    }
}

impl TargetTopic<'_> {
    /// Returns the metadata of a restored log, the head first.
    pub fn restored(&self, chain: &Chain<'_>) -> impl Iterator<Item = RemoteSegment> {
        chain.segments.iter().filter_map(|examined| {
            self.segment(examined, examined.segment.as_ref()?.end.0 + 1 == chain.offsets.end)
        })
    }

    /// Returns the metadata of a segment that the cluster has forgotten.
    pub fn recovered(&self, examined: &Examined<'_>) -> Option<RemoteSegment> {
        self.segment(examined, false)
    }

    fn segment(
        &self,
        examined: &Examined<'_>,
        has_foreign_producers: bool,
    ) -> Option<RemoteSegment> {
        let mut segment = examined.segment.clone()?;
        let is_borrowed = segment.partition.topic_id != self.topic_id;
        if is_borrowed {
            // Brokers identify a segment by its id alone, and may also serve the original.
            let [own, topic] = [segment.id, self.topic_id].map(|id| u128::from_be_bytes(id.0));
            segment.id = Uuid::from_u128(own ^ topic);
            segment.topic = self.name.into();
            segment.partition.topic_id = self.topic_id;
        }
        let custom = CustomMetadata {
            remote_size: None,
            prefix: self.prefix.map(str::to_owned),
            path: is_borrowed.then(|| examined.stored.path().to_owned()),
        };
        let flags = SegmentFlags {
            is_borrowed,
            has_foreign_producers,
            kept_until: self.kept_until,
            ..SegmentFlags::default()
        };
        segment.custom_metadata = custom.encode(flags);
        Some(segment)
    }
}
