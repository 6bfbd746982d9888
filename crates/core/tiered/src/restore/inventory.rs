//! Sorts the keys of a listing into topics, partitions and segments.

use std::collections::{BTreeMap, BTreeSet};

use ottla_config::may_be_tiered;
use ottla_metadata::names::validate_topic_name;
use ottla_protocol::Uuid;

use crate::layout::cluster::{DIRECTORY, IDENTITY};

/// The length of an id in Kafka's Base64 form, which may contain dashes.
const ID_LEN: usize = 22;

/// The objects under one key prefix. Keys in any other form than the layout's are ignored.
#[derive(Debug, Default)]
pub struct Inventory {
    /// The topics by id.
    pub topics: BTreeMap<Uuid, StoredTopic>,
    /// The identities and catalogs.
    pub cluster_objects: Vec<ClusterObject>,
}

/// The objects of one topic.
#[derive(Debug, Default)]
pub struct StoredTopic {
    /// The topic's name.
    pub name: String,
    /// The segments by partition index and path, and so by base offset.
    pub partitions: BTreeMap<i32, BTreeMap<String, StoredSegment>>,
}

/// The objects that exist of one segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredSegment {
    /// The segment's id.
    pub id: Uuid,
    /// The base offset.
    pub start: i64,
    /// The time of the latest upload.
    pub modified_ms: i64,
    /// The keys without their suffix.
    stem: String,
    prefix_len: usize,
    sizes: [Option<u64>; 3],
}

/// One of a segment's objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// `.log`.
    Log,
    /// `.indexes`.
    Indexes,
    /// `.rsm-manifest`, which is uploaded last.
    Manifest,
}

/// An object in a cluster's directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterObject {
    /// The whole key.
    pub key: String,
    /// The size.
    pub bytes: u64,
    /// The cluster's store id.
    pub store_id: Uuid,
    pub(super) kind: Kind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Identity,
    Topics,
    Offsets,
}

/// The fields of `TOPIC-TOPICID/PARTITION/START-SEGMENTID`.
#[derive(PartialEq, Eq)]
pub(super) struct Path<'a> {
    pub(super) topic: &'a str,
    pub(super) topic_id: Uuid,
    pub(super) partition: i32,
    pub(super) start: i64,
    pub(super) id: Uuid,
}

impl Inventory {
    /// Adds an object of the listing of `prefix`.
    pub fn add(&mut self, prefix: &str, key: &str, bytes: u64, modified_ms: i64) {
        let Some(rest) = key.strip_prefix(prefix) else { return };
        if let Some((store_id, kind)) = parse_cluster_key(rest) {
            self.cluster_objects.push(ClusterObject { key: key.to_owned(), bytes, store_id, kind });
            return;
        }
        let Some((text, suffix)) = rest.rsplit_once('.') else { return };
        let part = Part::ALL.into_iter().find(|part| part.suffix() == suffix);
        let Some((part, path)) = part.zip(Path::parse(text)) else { return };
        let topic = self.topics.entry(path.topic_id).or_default();
        // A copy under a longer prefix without a slash appears to have a longer name.
        if topic.name.is_empty() || path.topic.len() < topic.name.len() {
            *topic = StoredTopic { name: path.topic.to_owned(), partitions: BTreeMap::new() };
        } else if topic.name != path.topic {
            return;
        }
        let segments = topic.partitions.entry(path.partition).or_default();
        let segment = segments.entry(text.to_owned()).or_insert_with(|| StoredSegment {
            id: path.id,
            start: path.start,
            modified_ms,
            stem: format!("{prefix}{text}"),
            prefix_len: prefix.len(),
            sizes: [None; 3],
        });
        segment.modified_ms = segment.modified_ms.max(modified_ms);
        if let Some(size) = segment.sizes.get_mut(part as usize) {
            *size = Some(bytes);
        }
    }

    /// Names the missing one of each pair of catalog objects, which a broker writes together.
    pub fn missing_catalog_objects(&self) -> impl Iterator<Item = String> {
        let keys: BTreeSet<_> =
            self.cluster_objects.iter().map(|object| object.key.as_str()).collect();
        self.cluster_objects.iter().filter_map(move |object| {
            let (own, other) = match object.kind {
                Kind::Identity => return None,
                Kind::Topics => ("/topics-", "/offsets-"),
                Kind::Offsets => ("/offsets-", "/topics-"),
            };
            let (directory, broker) = object.key.rsplit_once(own)?;
            let key = [directory, other, broker].concat();
            (!keys.contains(key.as_str())).then(|| format!("{key} is missing"))
        })
    }

    /// Returns the segments of a partition, by base offset.
    pub fn segments(
        &self,
        topic_id: Uuid,
        index: i32,
    ) -> impl DoubleEndedIterator<Item = &StoredSegment> {
        let partition = self.topics.get(&topic_id).and_then(|topic| topic.partitions.get(&index));
        partition.into_iter().flat_map(BTreeMap::values)
    }
}

impl StoredTopic {
    /// Returns the segments of all partitions.
    pub fn segments(&self) -> impl Iterator<Item = &StoredSegment> {
        self.partitions.values().flat_map(BTreeMap::values)
    }

    /// Returns the time of the latest upload.
    pub fn modified_ms(&self) -> Option<i64> {
        self.segments().map(|segment| segment.modified_ms).max()
    }
}

impl StoredSegment {
    /// Returns the key of an object, whether or not it exists.
    pub fn key(&self, part: Part) -> String {
        format!("{}.{}", self.stem, part.suffix())
    }

    /// Returns the keys of the objects that exist.
    pub fn keys(&self) -> impl Iterator<Item = String> {
        Part::ALL.into_iter().filter(|part| self.size(*part).is_some()).map(|part| self.key(part))
    }

    /// Returns the keys without prefix and suffix.
    pub fn path(&self) -> &str {
        self.stem.get(self.prefix_len..).unwrap_or_default()
    }

    /// Returns the size of an object; `None` if it is missing.
    pub fn size(&self, part: Part) -> Option<u64> {
        self.sizes.get(part as usize).copied().flatten()
    }

    /// Returns the total size of the objects.
    pub fn bytes(&self) -> u64 {
        self.sizes.into_iter().flatten().fold(0, u64::saturating_add)
    }

    /// Whether all three objects exist.
    pub fn is_complete(&self) -> bool {
        self.sizes.iter().all(Option::is_some)
    }
}

impl Part {
    /// The objects in upload order.
    pub const ALL: [Self; 3] = [Self::Log, Self::Indexes, Self::Manifest];

    const fn suffix(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::Indexes => "indexes",
            Self::Manifest => "rsm-manifest",
        }
    }
}

impl<'a> Path<'a> {
    /// Accepts only the spelling that a broker derives from the fields.
    pub(super) fn parse(text: &'a str) -> Option<Self> {
        let (directory, rest) = text.split_once('/')?;
        let (partition, file) = rest.split_once('/')?;
        let ((topic, topic_id), (start, id)) = (split_id(directory)?, split_id(file)?);
        let partition = partition.parse().ok().filter(|index| (0..i32::MAX).contains(index))?;
        let start = start.parse().ok().filter(|start| *start >= 0)?;
        let is_valid = validate_topic_name(topic).is_ok()
            && may_be_tiered(topic)
            && text == format!("{topic}-{topic_id}/{partition}/{start:020}-{id}");
        is_valid.then_some(Self { topic, topic_id, partition, start, id })
    }
}

fn split_id(text: &str) -> Option<(&str, Uuid)> {
    let (head, id) = text.split_at_checked(text.len().checked_sub(ID_LEN)?)?;
    Some((head.strip_suffix('-')?, id.parse().ok()?))
}

fn parse_cluster_key(key: &str) -> Option<(Uuid, Kind)> {
    let (store_id, name) = key.strip_prefix(DIRECTORY)?.split_once('/')?;
    let kind = match name.strip_suffix(".json")?.split_once('-') {
        None if name == IDENTITY => Kind::Identity,
        Some(("topics", broker)) if broker.parse::<i32>().is_ok() => Kind::Topics,
        Some(("offsets", broker)) if broker.parse::<i32>().is_ok() => Kind::Offsets,
        _ => return None,
    };
    Some((store_id.parse().ok()?, kind))
}
