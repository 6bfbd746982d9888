//! A group shard's view of the cluster's topics. It hashes the metadata of subscribed topics like
//! Kafka's `Utils.computeGroupHash`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytestring::ByteString;
use ottla_metadata::{Image, TopicImage};
use ottla_protocol::Uuid;
use ottla_protocol::ids::BrokerId;
use twox_hash::XxHash3_64;

use crate::offsets::Committed;

/// The latest metadata image, and the topic hashes that the shard's groups have needed.
#[derive(Debug, Default)]
pub(crate) struct Topics {
    /// Until an image is set, no topic is considered deleted.
    image: Option<Arc<Image>>,
    version: u64,
    /// The lock is never contended. Unlike a `RefCell`, it keeps `GroupCoordinatorShard` `Sync`.
    hashes: Mutex<BTreeMap<Uuid, i64>>,
}

impl Topics {
    pub(crate) fn replace(&mut self, image: &Arc<Image>) {
        let before = self.image.replace(Arc::clone(image));
        match before.filter(|before| racks(before).eq(racks(image))) {
            Some(before) if before.placement_revision().is_same(image.placement_revision()) => {
                return;
            }
            Some(before) if !self.hashes().is_empty() => {
                for id in image.delta_from(&before).topics {
                    self.hashes().remove(&id);
                }
            }
            _ => self.hashes().clear(),
        }
        self.version += 1;
    }

    pub(crate) fn has_image(&self) -> bool {
        self.image.is_some()
    }

    /// Returns the latest metadata image, or an empty one if none has been set.
    pub(crate) fn image(&self) -> Arc<Image> {
        self.image.clone().unwrap_or_default()
    }

    /// Returns a counter that increases when a metadata hash may have changed. Leader elections, ISR
    /// changes and configs leave it alone.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// Whether the metadata image lacks this topic id; `false` until an image is set.
    pub(crate) fn is_deleted(&self, id: Uuid) -> bool {
        self.image.as_ref().is_some_and(|image| image.topic_by_id(id).is_none())
    }

    /// Fills in the topic id of an offset that was stored without one, by looking up the topic
    /// name.
    pub(crate) fn fill_topic_id(&self, name: &str, committed: &mut Committed) {
        if committed.topic_id.is_zero()
            && let Some(topic) = self.image.as_ref().and_then(|image| image.topic(name))
        {
            committed.topic_id = topic.id;
        }
    }

    /// Hashes the ids, partitions and replica racks of the topics, as Kafka does. A changed hash means
    /// that the group needs a new target assignment.
    pub(crate) fn metadata_hash(&self, names: &BTreeSet<&ByteString>) -> i64 {
        if names.is_empty() {
            return 0;
        }
        let (image, mut known) = (self.image(), self.hashes());
        let mut hash = |topic: &TopicImage| {
            *known.entry(topic.id).or_insert_with(|| topic_hash(&image, topic))
        };
        let hashes = names.iter().map(|name| image.topic(name).map_or(0, &mut hash));
        let bytes: Vec<u8> = hashes.flat_map(i64::to_le_bytes).collect();
        XxHash3_64::oneshot(&bytes).cast_signed()
    }

    fn hashes(&self) -> MutexGuard<'_, BTreeMap<Uuid, i64>> {
        self.hashes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn racks(image: &Image) -> impl Iterator<Item = (BrokerId, &str)> {
    image.brokers().filter_map(|broker| Some((broker.id, broker.rack.as_deref()?)))
}

/// Hashes the same bytes as Kafka's `Utils.computeTopicHash`. The first is the version of that format.
fn topic_hash(image: &Image, topic: &TopicImage) -> i64 {
    let mut bytes = vec![0_u8];
    let id = u128::from_be_bytes(topic.id.0);
    bytes.extend(((id >> 64) as u64).to_le_bytes());
    bytes.extend((id as u64).to_le_bytes());
    put_text(&mut bytes, &topic.name);
    put_number(&mut bytes, topic.partition_count());
    for (index, partition) in topic.partitions() {
        bytes.extend(index.0.to_le_bytes());
        let brokers = partition.replicas.iter().filter_map(|id| image.broker(*id));
        let mut racks: Vec<&str> = brokers.filter_map(|broker| broker.rack.as_deref()).collect();
        racks.sort_unstable();
        for rack in racks {
            put_number(&mut bytes, rack.encode_utf16().count());
            put_text(&mut bytes, rack);
        }
    }
    XxHash3_64::oneshot(&bytes).cast_signed()
}

fn put_text(bytes: &mut Vec<u8>, text: &str) {
    bytes.extend(text.encode_utf16().flat_map(u16::to_le_bytes));
    put_number(bytes, text.encode_utf16().count());
}

fn put_number(bytes: &mut Vec<u8>, number: usize) {
    bytes.extend(i32::try_from(number).unwrap_or(i32::MAX).to_le_bytes());
}
