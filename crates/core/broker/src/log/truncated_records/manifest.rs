//! The file `.ottla_truncated`, which describes a copy of truncated records. Kafka ignores it.
//!
//! It has one line with the fields of [`Manifest`] in order, separated by spaces.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::Path;

use ottla_protocol::Uuid;
use ottla_protocol::ids::{LeaderEpoch, Offset, PartitionIndex, Timestamp};
use ottla_replication::partition::{Endangered, Partition};
use ottla_storage::dirs::files;
use ottla_storage::{Disk, OpenMode};

const FILE: &str = ".ottla_truncated";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Manifest {
    pub(super) topic_id: Uuid,
    pub(super) partition: PartitionIndex,
    pub(super) offsets: Range<Offset>,
    /// See [`Endangered::log_start`].
    log_start: Offset,
    /// The leader epoch of the last record.
    last_epoch: LeaderEpoch,
    /// The timestamp by which the records expire.
    pub(super) newest: Timestamp,
    pub(super) bytes: u64,
    /// Whether all records fitted.
    pub(super) is_complete: bool,
}

impl Manifest {
    /// Describes a copy that is still empty. Returns `None` if the replica is gone.
    pub(super) fn of(partition: &Partition, records: Endangered, now: Timestamp) -> Option<Self> {
        let Endangered { offsets, log_start } = records;
        let described = partition.with_replica(|log, _| {
            let dated = log.retention_timestamps().unwrap_or_default();
            Self {
                topic_id: partition.name.topic_id,
                partition: partition.name.index,
                log_start,
                last_epoch: log.epoch_at(offsets.end.plus(-1)).unwrap_or(LeaderEpoch::NONE),
                offsets,
                newest: dated.last().map_or(now, |(newest, _)| now.min(*newest)),
                bytes: 0,
                is_complete: false,
            }
        });
        described.ok()
    }

    /// Whether both describe the same records, as after a truncation that failed.
    pub(super) fn has_records_of(&self, other: &Self) -> bool {
        self.topic_id == other.topic_id
            && self.partition == other.partition
            && self.offsets == other.offsets
            && self.last_epoch == other.last_epoch
    }

    /// Whether the partition has since deleted a record at one of these offsets, or all records before them.
    pub(super) fn is_deleted_by(&self, log_start: Offset) -> bool {
        log_start >= self.offsets.start && log_start > self.log_start
    }

    pub(super) fn range_text(&self) -> String {
        format!("offsets {} to {}", self.offsets.start, self.offsets.end.plus(-1))
    }

    /// Returns `None` if the directory has no valid manifest. It is then left alone, like any stray log.
    pub(super) fn read(disk: &dyn Disk, dir: &Path) -> Option<Self> {
        let text = files::read_text(disk, &dir.join(FILE)).ok()??;
        let mut fields = text.split_whitespace();
        Some(Self {
            topic_id: fields.next()?.parse().ok()?,
            partition: PartitionIndex(fields.next()?.parse().ok()?),
            offsets: Offset(fields.next()?.parse().ok()?)..Offset(fields.next()?.parse().ok()?),
            log_start: Offset(fields.next()?.parse().ok()?),
            last_epoch: LeaderEpoch(fields.next()?.parse().ok()?),
            newest: Timestamp(fields.next()?.parse().ok()?),
            bytes: fields.next()?.parse().ok()?,
            is_complete: fields.next()?.parse().ok()?,
        })
    }

    pub(super) fn write(&self, disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        let Self {
            topic_id,
            partition,
            offsets,
            log_start,
            last_epoch,
            newest,
            bytes,
            is_complete,
        } = self;
        let text = format!(
            "{topic_id} {partition} {} {} {log_start} {last_epoch} {} {bytes} {is_complete}\n",
            offsets.start, offsets.end, newest.0
        );
        let file = disk.open(&dir.join(FILE), OpenMode::Create)?;
        file.write_at(&[IoSlice::new(text.as_bytes())], 0)?;
        file.sync()
    }

    /// Deletes a copy. The manifest goes last, so that no crash leaves records that nothing expires.
    pub(super) fn remove_with_records(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        for entry in disk.list(dir)?.iter().filter(|entry| !entry.is_dir && entry.name != FILE) {
            disk.remove_file(&dir.join(&entry.name))?;
        }
        disk.sync_dir(dir)?;
        disk.remove_dir_all(dir)
    }
}
