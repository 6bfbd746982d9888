//! Decides which of a peer's batches may replace the bytes at a damage site.
//!
//! Replicas store the same batches in the same order, unless they are compacted. A patch must therefore be the very batch
//! that was there, or cover every offset of the bytes that it overwrites. It never overwrites an intact batch.

use std::io;

use ottla_protocol::ids::Offset;
use ottla_protocol::records::{CRC_START, entries};

use super::{DamageSite, Patch};
use crate::error::{Context, StorageError};
use crate::padding::PADDING_BYTES_MIN;
use crate::resync::{ANY_OFFSET, find_intact_batch};
use crate::scan::{Entry, SEEK_CHUNK, Scanner, Step};
use crate::verify::{DamageKind, contradicting_epoch};

/// The size of a batch's base offset, and that of its CRC field.
const BASE_OFFSET_BYTES: usize = 8;
const CRC_BYTES: usize = 4;

/// The result of comparing a peer's batches with a damage site.
#[derive(Debug, PartialEq, Eq)]
pub enum Plan {
    /// These batches belong there.
    Apply(Patch),
    /// The peer has the same batch, so the leader epoch checkpoint is wrong.
    CorrectEpochs,
    /// The peer has no records in the gap either.
    SameGap,
    /// The batches fit so far. Compare them again, together with the peer's batches from this offset on.
    NeedsMore(Offset),
    /// The batches do not fit, as after a different compaction.
    Mismatch,
}

/// An intact batch of the peer.
pub(super) struct Batch<'a> {
    pub(super) entry: Entry,
    pub(super) bytes: &'a [u8],
}

impl DamageSite {
    /// Compares a peer's committed batches from [`Self::first_needed`] on with the local file. `high_watermark` is the
    /// local one. Blocks on the disk.
    ///
    /// # Errors
    /// An I/O error.
    pub fn plan(&self, fetched: &[u8], high_watermark: Offset) -> Result<Plan, StorageError> {
        self.compare(fetched, high_watermark).context("read", &self.damage.path)
    }

    fn compare(&self, fetched: &[u8], high_watermark: Offset) -> io::Result<Plan> {
        let mut batches = Vec::from_iter(entries(fetched).map_while(|bytes| {
            let bytes = bytes.ok()?;
            let entry = Entry::parse(bytes).ok()?;
            entry.verify(bytes).is_ok().then_some(Batch { entry, bytes })
        }));
        if self.begins_in_deleted_batch(&batches) {
            batches.retain(|it| it.entry.last_offset < high_watermark && self.has_epoch_of(it));
            return self.plan_deleted_prefix(&batches);
        }
        let Some(first) = batches.first() else { return Ok(Plan::Mismatch) };
        if self.is_gap() && first.entry.base_offset >= self.extent.end {
            return Ok(Plan::SameGap);
        }
        if self.damage.kind == DamageKind::Epoch
            && self.stored(self.damage.position, first)? == first.bytes
        {
            return Ok(Plan::CorrectEpochs);
        }
        let end = self.extent.end.min(high_watermark);
        // The checkpoint may be wrong too, if crash recovery has guessed where the batch's epoch starts.
        if self.damage.kind == DamageKind::Epoch
            && self.knows_epoch_of(first)
            && first.entry.last_offset < end
            && let Some(patch) = self.same_batch(std::slice::from_ref(first))?
        {
            return Ok(Plan::Apply(patch));
        }
        let shared = batches.iter().take(self.count_shared(&batches));
        let usable = shared.take_while(|it| it.entry.last_offset < end).count();
        let has_unusable = usable < batches.len();
        batches.truncate(usable);
        if let DamageKind::Unreadable(page) = self.damage.kind {
            return Ok(match self.plan_page(page, &batches)? {
                Plan::NeedsMore(_) if has_unusable => Plan::Mismatch,
                plan => plan,
            });
        }
        let patch = match self.same_batch(&batches)? {
            None => self.run_of_batches(&batches)?,
            found => found,
        };
        Ok(patch.map_or(Plan::Mismatch, Plan::Apply))
    }

    /// Finds the original of the corrupt batch, by its base offset and either its checksum or its content.
    fn same_batch(&self, batches: &[Batch<'_>]) -> io::Result<Option<Patch>> {
        let mut base = [0; BASE_OFFSET_BYTES];
        let position = self.damage.position;
        let has_base = self.file.read_at(&mut base, position.into())? == base.len();
        let is_named = |it: &&Batch<'_>| {
            has_base && it.bytes.starts_with(&base) && it.entry.base_offset >= self.damage.offset
        };
        let Some(batch) = batches.iter().find(is_named) else { return Ok(None) };
        let stored = self.stored(position, batch)?;
        let is_original = stored != batch.bytes && batch.has_content_of(&stored);
        Ok(is_original.then(|| Patch {
            position,
            bytes: batch.bytes.to_vec(),
            end: batch.entry.next_offset(),
        }))
    }

    /// Takes batches without a gap, until they end where the local file continues. In a dense log, a part of that is
    /// enough, because the next patch adds the rest.
    fn run_of_batches(&self, batches: &[Batch<'_>]) -> io::Result<Option<Patch>> {
        let (start, size) = (self.damage.position, self.extent.size);
        let mut patch = Patch { position: start, bytes: Vec::new(), end: self.damage.offset };
        let mut position = start;
        for batch in batches {
            let (base, is_first) = (batch.entry.base_offset, position == start);
            let skips_deleted =
                is_first && self.is_gap() && (patch.end..=self.log_start).contains(&base);
            let is_whole =
                !batch.entry.is_compacted() || batch.has_content_of(&self.stored(position, batch)?);
            let end = position.saturating_add(batch.entry.size);
            if !(base == patch.end || skips_deleted)
                || !is_whole
                || (end > size && !self.may_grow())
            {
                break;
            }
            if end > size.max(self.segment_bytes) && position >= size && position > 0 {
                if is_first {
                    return Ok(Some(patch)); // The segment is full.
                }
                break;
            }
            if base > patch.end && !self.is_start_in_doubt {
                patch.bytes.extend(self.padding(PADDING_BYTES_MIN).unwrap_or_default());
            }
            patch.bytes.extend(batch.bytes);
            patch.end = batch.entry.next_offset();
            position = start.saturating_add(patch.bytes.len() as u32); // A segment bounds it.
            if self.continues_at(position, patch.end)? {
                return Ok(Some(patch));
            }
        }
        if patch.bytes.is_empty() || !self.is_dense {
            return Ok(None);
        }
        let overwrites_intact_batch =
            find_intact_batch(&*self.file, start + 1..position.min(size), size, ANY_OFFSET)?
                .is_some();
        Ok((!overwrites_intact_batch).then_some(patch))
    }

    /// Whether the local file has exactly the offsets from `offset` on at `position`.
    fn continues_at(&self, position: u32, offset: Offset) -> io::Result<bool> {
        let mut scanner = Scanner::new(&*self.file, position, self.extent.size, SEEK_CHUNK);
        Ok(match scanner.step()? {
            Step::Entry { entry, .. } => {
                entry.base_offset == offset && scanner.verify(position, &entry)?.is_ok()
            }
            Step::End => position == self.extent.size && offset == self.extent.end,
            Step::Invalid(_) => false,
        })
    }

    fn has_epoch_of(&self, batch: &Batch<'_>) -> bool {
        contradicting_epoch(&self.epochs, &batch.entry).is_none()
    }

    fn knows_epoch_of(&self, batch: &Batch<'_>) -> bool {
        self.epochs.entries().iter().any(|it| it.epoch == batch.entry.leader_epoch)
    }

    /// Counts the first batches whose leader epochs show that this log had them too.
    fn count_shared(&self, batches: &[Batch<'_>]) -> usize {
        if !self.may_hide_epoch {
            return batches.iter().take_while(|it| self.has_epoch_of(it)).count();
        }
        // The epochs were derived around the damage, so they start too late. Both logs are the same up to a batch whose
        // leader has written to both.
        let is_shared = |batch: &Batch<'_>| {
            contradicting_epoch(&self.epochs, &batch.entry).is_none_or(|listed| {
                listed < batch.entry.leader_epoch && self.knows_epoch_of(batch)
            })
        };
        let end = batches.iter().rposition(is_shared).map_or(0, |last| last + 1);
        let shared = batches.get(..end).unwrap_or_default();
        let newest = shared.last().map(|it| it.entry.leader_epoch);
        shared.iter().take_while(|it| Some(it.entry.leader_epoch) <= newest).count()
    }

    pub(super) const fn may_grow(&self) -> bool {
        self.is_dense && !self.extent.is_active
    }

    const fn is_gap(&self) -> bool {
        self.damage.position >= self.extent.size
    }

    /// The local bytes that `batch` would overwrite at `position`.
    fn stored(&self, position: u32, batch: &Batch<'_>) -> io::Result<Vec<u8>> {
        let mut bytes =
            vec![0; batch.entry.size.min(self.extent.size.saturating_sub(position)) as usize];
        let read = self.file.read_at(&mut bytes, position.into())?;
        bytes.truncate(read);
        Ok(bytes)
    }
}

impl Batch<'_> {
    /// Whether `stored` has this batch's checksum, or all the bytes that the checksum covers.
    fn has_content_of(&self, stored: &[u8]) -> bool {
        let checksum = CRC_START - CRC_BYTES..CRC_START;
        let has_same_part = stored.get(checksum.clone()) == self.bytes.get(checksum)
            || stored.get(CRC_START..) == self.bytes.get(CRC_START..);
        self.entry.header.is_some() && stored.len() == self.bytes.len() && has_same_part
    }
}
