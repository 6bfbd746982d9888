//! Finds the end of a stopped node's log, and its highest epoch and producer id, without changing a file.

use std::io;
use std::path::Path;

use ottla_protocol::ids::{LeaderEpoch, Offset};

use super::{offset_index, producer_snapshot};
use crate::dirs::{At, DirsError, files};
use crate::disk::{Disk, DiskFile, OpenMode};
use crate::epochs::EpochCache;
use crate::location::{ext, parse_name};
use crate::scan::{SCAN_CHUNK, SEEK_CHUNK, Scanner, Step};
use crate::segment::can_reach;

/// No controller allocates ids this high, but a client can put any id in a batch.
const PRODUCER_ID_MAX: i64 = 1 << 62;

/// A function that receives whole batches.
pub type OnBatch<'a> = &'a mut dyn FnMut(&[u8]);

/// What a partition directory holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogSummary {
    /// The offset after the last batch that crash recovery keeps.
    pub end: Offset,
    /// The leader epoch of that batch; -1 if unknown.
    pub last_epoch: LeaderEpoch,
    /// The highest leader epoch in the batches and the checkpoint, even without records; -1 if none.
    pub highest_epoch: LeaderEpoch,
    /// The highest producer id in the newest producer snapshot and the batches after it; -1 if none.
    pub highest_producer_id: i64,
}

impl LogSummary {
    /// Reads the log in `dir` from its recovery point or its newest producer snapshot, whichever is older.
    /// With `on_batch`, reads all of it.
    ///
    /// # Errors
    /// An I/O error.
    pub fn read(
        disk: &dyn Disk,
        dir: &Path,
        recovery_point: Offset,
        on_batch: Option<OnBatch<'_>>,
    ) -> Result<Self, DirsError> {
        let entries = disk.list(dir).at("list", dir)?;
        let files_of = |wanted: &'static str| {
            entries.iter().filter_map(move |entry| {
                let (offset, _) = parse_name(&entry.name).filter(|(_, found)| *found == wanted)?;
                Some((offset, dir.join(&entry.name)))
            })
        };
        let epochs = files::read(disk, &dir.join("leader-epoch-checkpoint"))?.unwrap_or_default();
        let epochs = EpochCache::parse(&String::from_utf8_lossy(&epochs)).unwrap_or_default();
        let mut summary = Self {
            end: Offset::ZERO,
            last_epoch: LeaderEpoch::NONE,
            highest_epoch: epochs.latest().unwrap_or(LeaderEpoch::NONE),
            highest_producer_id: -1,
        };
        let mut scan_from = Offset::ZERO;
        for (offset, path) in files_of(ext::SNAPSHOT).rev() {
            let Ok(producers) = producer_snapshot(&files::read(disk, &path)?.unwrap_or_default())
            else {
                continue;
            };
            for producer in producers {
                summary.add_producer(producer.producer_id.0);
            }
            if on_batch.is_none() {
                scan_from = offset.min(recovery_point);
            }
            break;
        }
        let segments: Vec<_> = files_of(ext::LOG).collect();
        let first = segments.iter().rposition(|(base, _)| *base < scan_from).unwrap_or(0);
        let mut scan = Scan { summary, recovery_point, on_batch, is_compacted: false };
        let mut is_intact = true;
        let mut previous_base = None;
        for (base, path) in segments.iter().skip(first) {
            let is_reachable = previous_base.is_some_and(|previous| can_reach(previous, *base));
            previous_base = Some(*base);
            let has_gap = is_reachable && *base != scan.summary.end && !scan.is_compacted;
            // Crash recovery would truncate the log before this unflushed segment.
            if *base > recovery_point && (has_gap || !is_intact) {
                break;
            }
            let index = files::read(disk, &path.with_extension("index"))?.unwrap_or_default();
            let hint =
                offset_index(&index, *base).into_iter().rfind(|(offset, _)| *offset < scan_from);
            let file = disk.open(path, OpenMode::Read).at("open", path)?;
            is_intact = scan.segment(&*file, *base, hint).at("read", path)?;
        }
        let mut summary = scan.summary;
        if summary.last_epoch == LeaderEpoch::NONE {
            summary.last_epoch = epochs.epoch_at(summary.end.plus(-1)).unwrap_or(LeaderEpoch::NONE);
        }
        Ok(summary)
    }

    fn add_producer(&mut self, id: i64) {
        if id < PRODUCER_ID_MAX {
            self.highest_producer_id = self.highest_producer_id.max(id);
        }
    }
}

struct Scan<'a> {
    summary: LogSummary,
    recovery_point: Offset,
    on_batch: Option<OnBatch<'a>>,
    /// Whether a batch shows compaction, which explains gaps between segments.
    is_compacted: bool,
}

impl Scan<'_> {
    /// Reads a segment, from the index entry `hint` if that is correct. Returns false at an invalid batch.
    fn segment(
        &mut self,
        file: &dyn DiskFile,
        base: Offset,
        hint: Option<(Offset, u32)>,
    ) -> io::Result<bool> {
        let size = u32::try_from(file.len()?).unwrap_or(u32::MAX);
        let mut start = 0;
        if let Some((offset, at)) = hint
            && let Step::Entry { entry, .. } = Scanner::new(file, at, size, SEEK_CHUNK).step()?
            && entry.last_offset == offset
        {
            start = at;
        }
        self.summary.end = base;
        let mut scanner = Scanner::new(file, start, size, SCAN_CHUNK);
        loop {
            let (position, entry) = match scanner.step()? {
                Step::Entry { position, entry } => (position, entry),
                Step::End => return Ok(true),
                Step::Invalid(_) => return Ok(false),
            };
            let is_valid = scanner.verify(position, &entry)?.is_ok();
            let is_torn = !is_valid && entry.last_offset >= self.recovery_point;
            if is_torn || entry.offset_error(base, self.summary.end).is_some() {
                return Ok(false);
            }
            self.is_compacted |=
                entry.is_compacted() || (position > start && entry.base_offset > self.summary.end);
            self.summary.end = entry.next_offset();
            if !is_valid {
                continue;
            }
            let Some(header) = entry.header else { continue };
            self.summary.last_epoch = entry.leader_epoch;
            self.summary.highest_epoch = self.summary.highest_epoch.max(entry.leader_epoch);
            self.summary.add_producer(header.producer_id.0);
            if let Some(on_batch) = &mut self.on_batch {
                on_batch(scanner.read_entry(position, &entry)?);
            }
        }
    }
}
