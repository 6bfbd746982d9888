//! Decides whether a topic has given up its remote segments.
//!
//! A topic that is missing or untiered in the image proves nothing, because the metadata may be older than the
//! segments. The evidence is a tombstone or, since Kafka's controllers write none, a change that this process saw.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_config::enables_tiering;
use ottla_metadata::{ConfigResource, Image, PastRecovery, RemoteTombstone, TopicImage};
use ottla_protocol::Uuid;
use ottla_protocol::ids::{Monotonic, Timestamp};
use ottla_replication::PartitionKey;

use crate::{RemoteSegment, SegmentState};

/// How long a change without a tombstone is remembered.
const MEMORY: Duration = Duration::from_secs(24 * 3600);

/// The tombstones and the tiered topics in the metadata images so far.
#[derive(Default)]
pub(crate) struct Evidence {
    image: Option<Arc<Image>>,
    tombstones: BTreeMap<Uuid, RemoteTombstone>,
    /// When each topic was last seen tiered.
    tiered_at: BTreeMap<Uuid, Monotonic>,
}

/// The standing of a topic's remote segments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Standing {
    InUse,
    Deleted,
    /// Tiering is disabled. The evidence covers the segments up to this time.
    Disabled(Timestamp),
    /// The topic is missing or untiered without an explanation.
    Stray,
}

impl Evidence {
    /// Takes the next image.
    pub(crate) fn observe(&mut self, image: &Arc<Image>, now: Monotonic) {
        let previous = self.image.replace(Arc::clone(image));
        // An offline recovery drops topics without deleting them.
        if previous.is_some_and(|old| PastRecovery::latest(&old) != PastRecovery::latest(image)) {
            self.tiered_at.clear();
        }
        self.tombstones = RemoteTombstone::all(image);
        self.tiered_at.extend(
            image.topics().filter(|topic| is_tiered(image, topic)).map(|topic| (topic.id, now)),
        );
        self.tiered_at.retain(|_, at| now.since(*at) < MEMORY);
    }

    pub(crate) fn tombstone(&self, topic: Uuid) -> Option<RemoteTombstone> {
        self.tombstones.get(&topic).copied()
    }

    /// Like [`Self::standing`], but a partition that its tiered topic lacks is stray.
    pub(crate) fn partition_standing(&self, key: PartitionKey) -> Standing {
        let is_missing = self
            .image
            .as_ref()
            .is_some_and(|image| image.partition(key.topic_id, key.index).is_none());
        match self.standing(key.topic_id) {
            Standing::InUse if is_missing => Standing::Stray,
            standing => standing,
        }
    }

    pub(crate) fn standing(&self, id: Uuid) -> Standing {
        let Some(image) = &self.image else { return Standing::InUse };
        let was_tiered = self.tiered_at.contains_key(&id);
        let tombstone = self.tombstone(id);
        let Some(topic) = image.topic_by_id(id) else {
            let is_deleted = was_tiered || tombstone == Some(RemoteTombstone::Deleted);
            return if is_deleted { Standing::Deleted } else { Standing::Stray };
        };
        if is_tiered(image, topic) {
            return Standing::InUse;
        }
        if was_tiered {
            return Standing::Disabled(Timestamp(i64::MAX));
        }
        match tombstone {
            Some(RemoteTombstone::Disabled(at)) => Standing::Disabled(at),
            _ => Standing::Stray,
        }
    }
}

impl Standing {
    /// Whether the segment may be deleted without a leader's decision.
    pub(crate) fn releases(self, segment: &RemoteSegment) -> bool {
        let has_begun = segment.state == SegmentState::DeleteStarted;
        match self {
            Self::InUse => false,
            Self::Deleted => true,
            Self::Disabled(at) => has_begun || segment.event_time <= at,
            Self::Stray => has_begun,
        }
    }
}

pub(crate) fn is_tiered(image: &Image, topic: &TopicImage) -> bool {
    image.config(&ConfigResource::topic(&topic.name)).is_some_and(enables_tiering)
}

#[cfg(test)]
mod tests {
    use ottla_protocol::MetadataRecord;
    use ottla_protocol::messages::{ConfigRecord, TopicRecord};

    use super::*;

    const ID: Uuid = Uuid([7; 16]);

    /// An image whose topic is missing or has this `remote.storage.enable`, with the suffix of its tombstone.
    fn image(is_tiered: Option<bool>, tombstone: Option<&str>) -> Arc<Image> {
        let set = |resource_type, resource: &str, name: &str, value: String| -> MetadataRecord {
            ConfigRecord {
                resource_type,
                resource_name: resource.into(),
                name: name.into(),
                value: Some(value.into()),
                ..Default::default()
            }
            .into()
        };
        let mut image = Image::default();
        if let Some(is_tiered) = is_tiered {
            image
                .replay(
                    &TopicRecord { name: "t".into(), topic_id: ID, ..Default::default() }.into(),
                )
                .unwrap();
            image.replay(&set(2, "t", "remote.storage.enable", is_tiered.to_string())).unwrap();
        }
        if let Some(suffix) = tombstone {
            image
                .replay(&set(4, "", "ottla.remote.storage.tombstones", format!("{ID}{suffix}")))
                .unwrap();
        }
        Arc::new(image)
    }

    #[test]
    fn only_a_tombstone_or_an_observed_change_releases_segments() {
        for (was_seen, is_tiered, tombstone, expected) in [
            (false, None, None, Standing::Stray),
            (false, Some(false), None, Standing::Stray),
            (false, None, Some("@5"), Standing::Stray),
            (false, None, Some(""), Standing::Deleted),
            (true, None, None, Standing::Deleted),
            (false, Some(false), Some("@5"), Standing::Disabled(Timestamp(5))),
            (true, Some(false), None, Standing::Disabled(Timestamp(i64::MAX))),
            (true, Some(true), Some("@5"), Standing::InUse),
        ] {
            let mut evidence = Evidence::default();
            evidence.observe(&image(was_seen.then_some(true), None), Monotonic(0));
            evidence.observe(&image(is_tiered, tombstone), Monotonic(1));
            assert_eq!(evidence.standing(ID), expected, "{was_seen} {is_tiered:?} {tombstone:?}");
        }
    }
}
