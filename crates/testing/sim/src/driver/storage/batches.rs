//! Finds the batches that the disks of a machine hold.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use ottla_protocol::ids::{Offset, PartitionIndex};
use ottla_protocol::records::{BatchView, batches};
use ottla_storage::checkpoint;
use ottla_testkit::MemDisk;

use super::Storage;
use crate::records::ProducerFields;

/// Identifies a batch on all replicas.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BatchKey {
    pub(crate) topic: String,
    pub(crate) index: i32,
    pub(crate) offset: i64,
    pub(crate) leader_epoch: i32,
    pub(crate) crc: u32,
}

/// Returns the batches that a log has in remote storage, given its topic, index and first local offset.
pub(crate) type RemoteBatches<'a> = &'a dyn Fn(&str, i32, i64) -> Vec<Bytes>;

impl BatchKey {
    fn new(topic: &str, index: i32, batch: &BatchView<'_>) -> Self {
        let header = batch.header();
        Self {
            topic: topic.to_owned(),
            index,
            offset: header.base_offset.0,
            leader_epoch: header.partition_leader_epoch.0,
            crc: header.crc,
        }
    }
}

impl Storage {
    /// The batches on this disk. Each log is read up to the flaw at which crash recovery would truncate it. A tiered log's
    /// remote batches count too, because only a replica's leader epochs make them reachable.
    pub(crate) fn batches(&self, remote: RemoteBatches<'_>) -> BTreeMap<BatchKey, Vec<u8>> {
        self.scan(|name| name, remote)
    }

    /// The producer fields of a log's local batches.
    pub(crate) fn producer_fields(&self, topic: &str, index: i32) -> Vec<ProducerFields> {
        let all = self.batches(&|_, _, _| Vec::new());
        let of_log = all.iter().filter(|(key, _)| key.topic == topic && key.index == index);
        let fields = of_log.map(|(_, bytes)| {
            let batch = BatchView::parse(bytes).expect("a batch that was parsed before");
            let header = batch.header();
            ProducerFields {
                id: header.producer_id.0,
                epoch: header.producer_epoch.0,
                sequence: header.base_sequence,
                transactional: header.is_transactional(),
            }
        });
        fields.collect()
    }

    /// Like [`Storage::batches`], but includes logs that were renamed for deletion or set aside as strays.
    pub(crate) fn batches_with_removed(
        &self,
        remote: RemoteBatches<'_>,
    ) -> BTreeMap<BatchKey, Vec<u8>> {
        self.scan(
            |name| {
                let is_removed =
                    ["-delete", "-stray", "-future"].iter().any(|suffix| name.ends_with(suffix));
                name.rsplit_once('.')
                    .filter(|_| is_removed)
                    .map_or(name, |(partition, _)| partition)
            },
            remote,
        )
    }

    /// Returns the checkpointed recovery point of the log that has the file `path`; 0 if that checkpoint is damaged.
    pub(crate) fn recovery_point(&self, path: &str, topic: &str, index: i32) -> Offset {
        let log_dir = Path::new(path).ancestors().nth(2).expect("a partition's file");
        let file = log_dir.join(checkpoint::RECOVERY_POINT);
        // The disk itself fails all operations once its crash is due.
        let copy = MemDisk::with_dirs(&[log_dir.to_str().expect("a name of the topology")]);
        copy.put(&file, &self.disk.get(&file).unwrap_or_default());
        let points =
            checkpoint::read(&copy, log_dir, checkpoint::RECOVERY_POINT).unwrap_or_default();
        let point = points.offsets.get(&(topic.to_owned(), PartitionIndex(index)));
        point.copied().filter(|_| points.is_verified).unwrap_or(Offset::ZERO)
    }

    fn scan(
        &self,
        partition_name: fn(&str) -> &str,
        remote: RemoteBatches<'_>,
    ) -> BTreeMap<BatchKey, Vec<u8>> {
        let (mut found, mut ends) = (BTreeMap::new(), BTreeMap::new());
        let paths = self.disk.tree();
        for path in paths.iter().filter(|path| path.trim_end_matches(".swap").ends_with(".log")) {
            let Some((dir, file)) = path.rsplit_once('/') else { continue };
            let name =
                dir.rsplit('/').next().and_then(|name| partition_name(name).rsplit_once('-'));
            let Some((topic, Ok(index))) = name.map(|(topic, index)| (topic, index.parse())) else {
                continue;
            };
            let base = file
                .trim_end_matches(".swap")
                .trim_end_matches(".log")
                .parse::<i64>()
                .expect("a segment name");
            let end = ends.entry(dir).or_insert_with(|| {
                for bytes in remote(topic, index, base) {
                    let batch = BatchView::parse(&bytes).expect("a batch that was parsed before");
                    found.insert(BatchKey::new(topic, index, &batch), bytes.to_vec());
                }
                base
            });
            let has_damage = self.topology.edge_cases.has_log_damage;
            let kept_to = if has_damage { self.recovery_point(path, topic, index).0 } else { 0 };
            // Compaction leaves gaps only inside segments. Its output overlaps the segments that it replaces.
            let is_compacted = self.topology.cleanup(topic).compacts() && base <= kept_to.max(*end);
            let next = if is_compacted { base } else { *end };
            let bytes = self.disk.get(path).unwrap_or_default();
            for batch in (Walk { rest: &bytes, next, is_compacted, kept_to }) {
                let mut key = BatchKey::new(topic, index, &batch);
                if is_compacted {
                    // Each replica rewrites the batch at its own time.
                    key.crc = 0;
                }
                found.entry(key).or_insert_with(|| batch.bytes().to_vec());
                *end = batch.header().next_offset().0.max(*end);
            }
        }
        found
    }
}

/// Iterates over the intact batches of a segment.
struct Walk<'a> {
    rest: &'a [u8],
    /// The offset after the last intact batch.
    next: i64,
    is_compacted: bool,
    /// Crash recovery keeps the batches behind damage that ends at or below this offset.
    kept_to: i64,
}

impl<'a> Iterator for Walk<'a> {
    type Item = BatchView<'a>;

    fn next(&mut self) -> Option<Self::Item> {
        let searched = if self.next < self.kept_to { self.rest.len() } else { 1 };
        let (position, batch) = (0..searched).find_map(|position| {
            let batch = batches(&self.rest[position..]).next()?.ok()?;
            let base = batch.header().base_offset.0;
            let is_adjacent =
                position == 0 && (base == self.next || (self.is_compacted && base > self.next));
            let fits = is_adjacent || (self.next..=self.kept_to).contains(&base);
            (fits && batch.verify_crc().is_ok()).then_some((position, batch))
        })?;
        self.rest = &self.rest[position + batch.size()..];
        self.next = batch.header().next_offset().0;
        Some(batch)
    }
}
