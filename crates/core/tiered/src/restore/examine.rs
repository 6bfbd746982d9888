//! Checks the objects of one segment against its manifest.

use std::ops::Range;

use bytes::Bytes;
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_storage::{EpochCache, RemoteState};

use super::chain::Head;
use super::inventory::{Part, Path, StoredSegment};
use crate::layout::{IndexKind, MANIFEST_BYTES_MAX, Manifest};
use crate::{Lineage, MetadataEvent, RemoteSegment, metadata};

/// The result of checking a segment.
#[derive(Debug, Clone)]
pub struct Examined<'a> {
    /// The segment's objects.
    pub stored: &'a StoredSegment,
    /// The segment's metadata; `None` without a readable manifest.
    pub segment: Option<RemoteSegment>,
    /// One message for each missing or corrupt object, with its key.
    pub defects: Vec<String>,
}

/// A valid manifest, which can check the other two objects.
#[derive(Debug)]
pub struct Contents {
    /// The manifest.
    pub manifest: Manifest,
    /// The metadata in it.
    pub segment: RemoteSegment,
}

impl<'a> Examined<'a> {
    /// Checks the manifest, if it exists, and the sizes of the other objects. Returns the contents of a segment
    /// that passes.
    pub fn new(stored: &'a StoredSegment, manifest: Option<&[u8]>) -> (Self, Option<Contents>) {
        let missing = Part::ALL.into_iter().filter(|part| stored.size(*part).is_none());
        let defects = missing.map(|part| format!("{} is missing", stored.key(part))).collect();
        let mut examined = Self { stored, segment: None, defects };
        let contents = match manifest.map(|json| Contents::parse(stored, json)) {
            Some(Ok(contents)) => contents,
            Some(Err(cause)) => {
                examined
                    .defects
                    .push(format!("{} is unreadable: {cause}", stored.key(Part::Manifest)));
                return (examined, None);
            }
            None => return (examined, None),
        };
        for (part, expected) in
            [(Part::Log, contents.manifest.log_bytes()), (Part::Indexes, contents.index_bytes())]
        {
            if let Some(size) = stored.size(part).filter(|size| *size != expected) {
                examined.mark_corrupt(
                    part,
                    &format!("it has {size} bytes, but its manifest describes {expected}"),
                );
            }
        }
        examined.segment = Some(contents.segment.clone());
        let contents = examined.defects.is_empty().then_some(contents);
        (examined, contents)
    }

    /// Records the failure of a further check.
    pub fn mark_corrupt(&mut self, part: Part, cause: &str) {
        self.defects.push(format!("{} is corrupt: {cause}", self.stored.key(part)));
    }

    /// Returns the metadata if no check has failed.
    pub fn intact(&self) -> Option<&RemoteSegment> {
        if self.defects.is_empty() { self.segment.as_ref() } else { None }
    }
}

impl Contents {
    /// The most bytes of a manifest to download.
    pub const MANIFEST_BYTES_MAX: u64 = MANIFEST_BYTES_MAX;

    fn parse(stored: &StoredSegment, json: &[u8]) -> Result<Self, String> {
        let (manifest, segment) = Manifest::parse_with_segment(json)?;
        let path = Path {
            topic: &segment.topic,
            topic_id: segment.partition.topic_id,
            partition: segment.partition.index.0,
            start: segment.start.0,
            id: segment.id,
        };
        if Path::parse(stored.path()) != Some(path) {
            return Err(format!("it describes {segment}, which has another key"));
        }
        // An invalid record would stop the replay on every broker.
        metadata::encode(&MetadataEvent::Add(segment.clone()))
            .map_err(|error| error.to_string())?;
        if !segment.epochs.is_sorted_by_key(|entry| entry.start_offset)
            || segment.last_epoch() < LeaderEpoch(0)
        {
            return Err("its leader epochs are out of order or range".to_owned());
        }
        Ok(Self { manifest, segment })
    }

    /// Returns the size of the `.indexes` object.
    pub fn index_bytes(&self) -> u64 {
        self.manifest.index_bytes()
    }

    /// Checks the `.indexes` object as a broker does when it reads it.
    ///
    /// # Errors
    /// An index is corrupt.
    pub fn check_indexes(&self, object: &Bytes) -> Result<(), String> {
        IndexKind::ALL
            .into_iter()
            .try_for_each(|kind| kind.check(self.index(kind, object)?, &self.segment))
    }

    /// Reads the state at the segment's end from the `.indexes` object.
    ///
    /// # Errors
    /// A leader could not continue the log from this segment.
    pub fn head(&self, object: &Bytes) -> Result<Head, String> {
        self.check_indexes(object)?;
        let end = self.segment.end.plus(1);
        let text = self.index(IndexKind::LeaderEpochs, object)?;
        let mut epochs = EpochCache::parse(&String::from_utf8_lossy(&text))?;
        epochs.truncate_from_end(end);
        let log_start = epochs.entries().first().map_or(Offset::ZERO, |first| first.start_offset);
        let lineage = Lineage {
            epochs: epochs.entries().to_vec(),
            log_start,
            local_start: end,
            log_end: end,
        };
        if !lineage.contains(&self.segment) {
            return Err("its leader epochs contradict those of the manifest".to_owned());
        }
        let producer_snapshot = self.index(IndexKind::ProducerSnapshot, object)?;
        let producers =
            RemoteState { log_start, next_offset: end, epochs, producer_snapshot }.producers()?;
        let open =
            producers.iter().filter_map(|it| Some((it.producer_id.0, it.txn_first_offset?.0)));
        Ok(Head {
            segment: self.segment.clone(),
            lineage,
            producer_id_max: producers.iter().map(|it| it.producer_id.0).max().unwrap_or(0),
            open_transactions: open.collect(),
        })
    }

    fn index(&self, kind: IndexKind, object: &Bytes) -> Result<Bytes, String> {
        let Range { start, end } = self.manifest.index_range(kind);
        if end > object.len() as u64 {
            return Err(format!("it is truncated before byte {end}"));
        }
        Ok(object.slice(start as usize..end as usize))
    }
}
