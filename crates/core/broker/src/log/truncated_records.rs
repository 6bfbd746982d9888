//! Keeps the records that a truncation removes although they may have been committed. Kafka has no counterpart.
//!
//! A copy is a `-stray` directory with segment files and a [`Manifest`]. Nothing loads it; `ottla log dump` reads it.
//! It goes when the operator deletes it, when the topic would have deleted its records, and when the disk is full.

pub(super) mod candidate;
mod manifest;

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_locks::Mutex;
use ottla_protocol::ids::{Now, Offset};
use ottla_replication::partition::{Directory, Endangered, Partition};
use ottla_storage::dirs::{self, FoundLog};
use ottla_storage::{LogSlice, OpenMode, ReadError, StorageError, is_out_of_files};

use self::manifest::Manifest;
use super::context::LogContext;
use super::tasks::DirectoryState;
use super::topic_config;
use crate::observability::health::NodeCause;

/// The copies of a log directory take at most this part of its volume, and a new one at most half of the free space.
const VOLUME_DIVISOR: u64 = 10;

const COPY_BYTES: u64 = 1 << 20;

/// The copies in all log directories, by their paths.
pub(super) struct TruncatedRecords {
    ctx: Arc<LogContext>,
    copies: Mutex<BTreeMap<PathBuf, Manifest>>,
}

impl TruncatedRecords {
    pub(super) fn new(ctx: &Arc<LogContext>) -> Self {
        Self { ctx: Arc::clone(ctx), copies: Mutex::default() }
    }

    /// Registers a stray log that startup has found, if it is such a copy.
    pub(super) fn add_stray(&self, directory: &Directory, log: &FoundLog) {
        let path = directory.path.join(&log.dir_name);
        if let Some(manifest) = Manifest::read(self.ctx.disk(), &path) {
            self.copies.lock().insert(path, manifest);
        }
    }

    pub(super) fn has_any_in(&self, directory: &Directory) -> bool {
        self.copies.lock().keys().any(|path| path.parent() == Some(&directory.path))
    }

    /// Copies the records durably. Returns false if the truncation must wait for another attempt. A full
    /// or failing disk does not delay it, because the replica could then never recover.
    pub(super) fn keep(&self, partition: &Partition, records: Endangered) -> bool {
        let now = self.ctx.runtime.now();
        let Some(manifest) = Manifest::of(partition, records, now.wall) else { return true };
        if self.copies.lock().values().any(|known| known.has_records_of(&manifest)) {
            return true;
        }
        let (root, name) = (&partition.directory().path, &partition.name);
        // Startup removes a partial copy under this name.
        let partial =
            dirs::delete_dir_name(&name.topic, name.index, self.ctx.runtime.random_uuid());
        let range = manifest.range_text();
        let Err(error) = self.write(partition, manifest, root, &partial) else {
            self.report(now);
            return true;
        };
        let _ = self.ctx.disk().remove_dir_all(&root.join(partial));
        if is_out_of_files(&error) {
            return false;
        }
        tracing::error!(
            partition = %name,
            "failed to keep a copy of {range}, which the leader lacks and which may have been committed: {error}"
        );
        true
    }

    fn write(
        &self,
        partition: &Partition,
        mut manifest: Manifest,
        root: &Path,
        partial: &str,
    ) -> io::Result<()> {
        let (disk, path) = (self.ctx.disk(), root.join(partial));
        let bytes_max = self.bytes_max(root)?;
        disk.create_dir_all(&path)?;
        let mut next = manifest.offsets.start;
        while next < manifest.offsets.end && manifest.bytes < bytes_max {
            let (slice, segment_end) = rest_of_segment(partition, next)?;
            let len = u64::from(slice.len).min(bytes_max - manifest.bytes);
            if len > 0 {
                self.copy_slice(&slice, len, &path)?;
            }
            manifest.bytes += len;
            if len < u64::from(slice.len) {
                break;
            }
            next = segment_end;
        }
        manifest.is_complete = next >= manifest.offsets.end;
        manifest.write(disk, &path)?;
        disk.sync_dir(&path)?;
        let name = &partition.name;
        let stray = dirs::stray_dir_name(&name.topic, name.index, self.ctx.runtime.random_uuid());
        disk.rename(&path, &root.join(&stray))?;
        self.copies.lock().insert(root.join(stray), manifest);
        disk.sync_dir(root)
    }

    fn bytes_max(&self, root: &Path) -> io::Result<u64> {
        let space = self.ctx.disk().space(root)?;
        let copies = self.copies.lock();
        let local = copies.iter().filter(|(path, _)| path.parent() == Some(root));
        let used: u64 = local.map(|(_, manifest)| manifest.bytes).sum();
        match (space.total / VOLUME_DIVISOR).saturating_sub(used).min(space.available / 2) {
            0 => Err(io::ErrorKind::StorageFull.into()),
            bytes => Ok(bytes),
        }
    }

    /// Copies the first `len` bytes of `slice` to a new segment file in `dir`.
    fn copy_slice(&self, slice: &LogSlice, len: u64, dir: &Path) -> io::Result<()> {
        let path = dir.join(format!("{:020}.log", slice.base_offset.0));
        let copy = self.ctx.disk().open(&path, OpenMode::Create)?;
        for start in (0..len).step_by(COPY_BYTES as usize) {
            let mut chunk = vec![0; COPY_BYTES.min(len - start) as usize];
            if slice.file.read_at(&mut chunk, slice.position + start)? < chunk.len() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            copy.write_at(&[IoSlice::new(&chunk)], start)?;
        }
        copy.sync()
    }

    /// Deletes a directory's copies that have expired, and forgets those that the operator has removed.
    pub(super) fn review(&self, state: &DirectoryState) {
        let directory = &state.directory;
        if !self.ctx.is_serving() || directory.offline().is_some() {
            return;
        }
        let (disk, now) = (self.ctx.disk(), self.ctx.runtime.now());
        let copies = self.copies.lock().clone();
        for (path, manifest) in
            copies.iter().filter(|(path, _)| path.parent() == Some(&directory.path))
        {
            if let Some(reason) = self.expiry_reason(manifest, directory, now) {
                tracing::warn!("deleting the truncated records in {}: {reason}", path.display());
                if let Err(error) = Manifest::remove_with_records(disk, path) {
                    tracing::warn!("failed to delete {}: {error}", path.display());
                }
            }
            if !disk.exists(path).unwrap_or(true) {
                self.copies.lock().remove(path);
            }
        }
        self.report(now);
    }

    fn expiry_reason(
        &self,
        copy: &Manifest,
        directory: &Directory,
        now: Now,
    ) -> Option<&'static str> {
        if self.ctx.is_full(directory) {
            return Some("the disk is full");
        }
        let image = self.ctx.cache.image();
        let Some(topic) = image.topic_by_id(copy.topic_id) else {
            return Some("the topic was deleted");
        };
        let settings = topic_config::resolve(&image, &self.ctx.cache.config(), &topic.name);
        let age_ms = self.ctx.cache.clock().expiry_time(now).0.saturating_sub(copy.newest.0);
        if settings.cleanup_policy.delete && (0..age_ms).contains(&settings.retention_ms) {
            return Some("they exceed retention.ms");
        }
        let replica = self.ctx.partitions.get(copy.topic_id, copy.partition.0)?;
        let log_start = replica.with_replica(|_, offsets| offsets.log_start).ok()?;
        copy.is_deleted_by(log_start).then_some("the log start offset has reached them")
    }

    fn report(&self, now: Now) {
        let image = self.ctx.cache.image();
        let copies = self.copies.lock().clone();
        let issues = copies.iter().filter_map(|(path, copy)| {
            let (topic, path) = (&image.topic_by_id(copy.topic_id)?.name, path.display());
            let extent = if copy.is_complete { "them" } else { "as many as its disk allows" };
            let message = format!(
                "partition {topic}-{} may have lost committed records: its leader lacks {}, and this \
                 replica has kept {extent}. Salvage them with `ottla log dump --records {path}`, then \
                 delete that directory",
                copy.partition,
                copy.range_text()
            );
            Some((path.to_string(), message))
        });
        self.ctx.health.replace_all(NodeCause::TruncatedRecords, issues.collect(), now);
    }
}

/// Returns the batches from `from` to the end of their segment, and the offset at which that segment ends.
fn rest_of_segment(partition: &Partition, from: Offset) -> io::Result<(LogSlice, Offset)> {
    let read = partition.with_replica(|log, offsets| {
        let at_least_one_batch = true;
        let slice = log.read(from, u32::MAX, offsets.log_end, at_least_one_batch)?;
        let next = log.segment_bases().find(|base| *base > from.max(slice.base_offset));
        Ok((slice, next.unwrap_or(offsets.log_end)))
    });
    read.map_err(io::Error::other)?.map_err(|error| match error {
        ReadError::Storage(StorageError::TooManyFiles { source, .. }) => source,
        error => io::Error::other(error),
    })
}
