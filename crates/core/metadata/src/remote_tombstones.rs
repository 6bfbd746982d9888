//! The durable evidence that a topic's remote segments may be deleted.
//!
//! A snapshot omits deleted topics, and so does metadata that is older than a topic. The controller therefore
//! records a tombstone in the batch that deletes a tiered topic or disables its tiering. The tombstones are a
//! cluster-wide dynamic config with space-separated entries: `TOPIC_ID` for a deletion, and
//! `TOPIC_ID@TIMESTAMP` for disabling. Unknown entries are ignored.

use std::collections::BTreeMap;

use ottla_config::{Settings, enables_tiering};
use ottla_protocol::ids::Timestamp;
use ottla_protocol::{MetadataRecord, Uuid};

use crate::image::{ConfigResource, Image};
use crate::record::VersionedRecord;

pub(crate) const KEY: &str = "ottla.remote.storage.tombstones";
const ENABLE: &str = "remote.storage.enable";
/// Keeps the value below 32 KiB. The oldest tombstones are dropped.
const TOMBSTONES_MAX: usize = 750;

/// The latest committed change that released a topic's remote segments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RemoteTombstone {
    /// The topic was deleted.
    Deleted,
    /// Its tiering was disabled at this time. It may have been enabled again.
    Disabled(Timestamp),
}

impl RemoteTombstone {
    /// Returns the tombstones of `image` by topic id.
    #[must_use]
    pub fn all(image: &Image) -> BTreeMap<Uuid, Self> {
        entries(image).collect()
    }

    /// Parses the config's value.
    pub fn parse(text: &str) -> impl Iterator<Item = (Uuid, Self)> {
        text.split(' ').filter_map(|entry| {
            Some(match entry.split_once('@') {
                Some((id, time)) => {
                    (id.parse().ok()?, Self::Disabled(Timestamp(time.parse().ok()?)))
                }
                None => (entry.parse().ok()?, Self::Deleted),
            })
        })
    }
}

/// Adds the tombstones for the topics that `records` delete or whose tiering they disable.
pub(crate) fn append(image: &Image, records: &mut Vec<VersionedRecord>, now: Timestamp) {
    let mut added: BTreeMap<_, _> =
        records.iter().filter_map(|it| released(image, &it.record, now)).collect();
    if added.is_empty() {
        return;
    }
    let known = RemoteTombstone::all(image);
    added.retain(|id, _| {
        let overrides = image
            .topic_by_id(*id)
            .and_then(|topic| image.config(&ConfigResource::topic(&topic.name)));
        known.contains_key(id) || overrides.is_some_and(enables_tiering)
    });
    if added.is_empty() {
        return;
    }
    let mut all: Vec<_> = entries(image).filter(|(id, _)| !added.contains_key(id)).collect();
    all.extend(added);
    let newest = all.iter().skip(all.len().saturating_sub(TOMBSTONES_MAX));
    let texts: Vec<_> = newest
        .map(|(id, tombstone)| match tombstone {
            RemoteTombstone::Deleted => id.to_string(),
            RemoteTombstone::Disabled(time) => format!("{id}@{}", time.0),
        })
        .collect();
    records.push(ConfigResource::default_broker().config_record(KEY, Some(&texts.join(" "))));
}

fn entries(image: &Image) -> impl Iterator<Item = (Uuid, RemoteTombstone)> {
    RemoteTombstone::parse(
        image.config_value(&ConfigResource::default_broker(), KEY).unwrap_or_default(),
    )
}

fn released(
    image: &Image,
    record: &MetadataRecord,
    now: Timestamp,
) -> Option<(Uuid, RemoteTombstone)> {
    match record {
        MetadataRecord::RemoveTopic(removed) => Some((removed.topic_id, RemoteTombstone::Deleted)),
        MetadataRecord::Config(set)
            if set.resource_type == ConfigResource::TOPIC && set.name == ENABLE =>
        {
            let before = image.config(&ConfigResource::topic(&set.resource_name))?;
            let after: Settings =
                set.value.iter().map(|value| (ENABLE.to_owned(), value.to_string())).collect();
            let id = image.topic(&set.resource_name)?.id;
            (enables_tiering(before) && !enables_tiering(&after))
                .then_some((id, RemoteTombstone::Disabled(now)))
        }
        _ => None,
    }
}
