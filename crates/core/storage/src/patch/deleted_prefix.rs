//! Repairs damage that begins below the log start offset, from where no replica serves the original batches.
//!
//! A [padding](crate::padding) takes the place of the deleted ones, so that a reader gets from there to the retained batches.

use std::io;

use ottla_protocol::ids::LeaderEpoch;

use super::plan::Batch;
use super::{DamageSite, Patch, Plan};
use crate::padding::{PADDING_BYTES_MIN, padding};
use crate::resync::{Place, resume_after};
use crate::verify::DamageKind;

impl DamageSite {
    /// A lower log start offset would expose the padding.
    pub(super) fn begins_in_deleted_batch(&self, batches: &[Batch<'_>]) -> bool {
        let is_served = |batch: &Batch<'_>| batch.entry.base_offset <= self.damage.offset;
        self.damage.kind == DamageKind::Batch
            && self.damage.offset < self.log_start
            && !self.is_start_in_doubt
            && !batches.first().is_some_and(is_served)
    }

    /// Places the peer's retained `batches` so that they end where the intact batches resume.
    pub(super) fn plan_deleted_prefix(&self, batches: &[Batch<'_>]) -> io::Result<Plan> {
        let start = Place { position: self.damage.position, offset: self.damage.offset };
        let resumed = resume_after(&*self.file, start, self.extent.size, self.extent.end)?;
        let end = resumed.unwrap_or(Place { position: self.extent.size, offset: self.extent.end });
        let mut retained: Vec<u8> = Vec::new();
        let mut next =
            batches.first().map_or(self.log_start, |it| it.entry.base_offset.min(self.log_start));
        let mut batches = batches.iter();
        while self.log_start < end.offset && next < end.offset {
            let Some(batch) = batches.next() else { return Ok(Plan::NeedsMore(next)) };
            let entry = &batch.entry;
            if entry.base_offset != next || entry.is_compacted() || entry.last_offset >= end.offset
            {
                return Ok(Plan::Mismatch);
            }
            retained.extend(batch.bytes);
            next = entry.next_offset();
        }
        // The padding would hide that the peer has records which this replica has compacted.
        if !self.is_dense && !retained.is_empty() {
            return Ok(Plan::Mismatch);
        }
        let mut size = ((end.position - start.position) as usize).saturating_sub(retained.len());
        // A shortened file may have lost a marker, however few bytes remain.
        if resumed.is_none() && self.may_grow() {
            size = size.max(PADDING_BYTES_MIN);
        }
        let Some(mut bytes) = self.padding(size) else { return Ok(Plan::Mismatch) };
        bytes.extend(retained);
        Ok(Plan::Apply(Patch { position: start.position, bytes, end: end.offset }))
    }

    /// Returns a batch of exactly `size` bytes with the first damaged offset.
    pub(super) fn padding(&self, size: usize) -> Option<Vec<u8>> {
        let leader_epoch = self.epochs.entries().first().map_or(LeaderEpoch::NONE, |it| it.epoch);
        padding(self.damage.offset, leader_epoch, size)
    }
}
