//! Repairs damage that begins below the log start offset, from where no replica serves the original batches.
//!
//! A padding batch takes the place of the deleted ones, so that a reader gets from there to the retained batches.

use std::io;

use ottla_protocol::ids::{LeaderEpoch, Timestamp};
use ottla_protocol::records::{BATCH_HEADER_LEN, BatchBuilder, BatchOptions, placeholder_for};

use super::plan::Batch;
use super::{DamageSite, Patch, Plan};
use crate::resync::{Place, resume_after};
use crate::verify::DamageKind;

/// The most bytes that a record needs besides its key and its value.
const RECORD_OVERHEAD_MAX: usize = 16;

impl DamageSite {
    /// A tiered log may lower its log start offset again, which would expose the padding.
    pub(super) fn begins_in_deleted_batch(&self, batches: &[Batch<'_>]) -> bool {
        let is_served = |batch: &Batch<'_>| batch.entry.base_offset <= self.damage.offset;
        self.damage.kind == DamageKind::Batch
            && self.damage.offset < self.log_start
            && !self.is_tiered
            && !batches.first().is_some_and(is_served)
    }

    /// Places the peer's retained `batches` so that they end where the intact batches resume.
    pub(super) fn plan_deleted_prefix(&self, batches: &[Batch<'_>]) -> io::Result<Plan> {
        let start = Place { position: self.damage.position, offset: self.damage.offset };
        let resumed = resume_after(&*self.file, start, self.extent.size, self.extent.end)?;
        let end = resumed.unwrap_or(Place { position: self.extent.size, offset: self.extent.end });
        let mut retained = Vec::new();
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
        let padding = match ((end.position - start.position) as usize).checked_sub(retained.len()) {
            Some(size) => self.padding(size),
            // The file was shortened.
            None => (resumed.is_none() && !self.extent.is_active).then(Vec::new),
        };
        Ok(padding.map_or(Plan::Mismatch, |padding| {
            let bytes = [padding, retained].concat();
            Plan::Apply(Patch { position: start.position, bytes, end: end.offset })
        }))
    }

    /// Returns a batch of exactly `size` bytes with the first damaged offset.
    fn padding(&self, size: usize) -> Option<Vec<u8>> {
        let base_offset = self.damage.offset;
        let leader_epoch = self.epochs.entries().first().map_or(LeaderEpoch::NONE, |it| it.epoch);
        let payload = size.checked_sub(BATCH_HEADER_LEN)?;
        if payload == 0 {
            return Some(placeholder_for(base_offset, 0, leader_epoch).to_vec());
        }
        let build = |key_len, value_len| {
            let options = BatchOptions { base_offset, leader_epoch, ..BatchOptions::default() };
            let mut batch = BatchBuilder::new(options);
            batch.append(Timestamp(0), Some(&vec![0; key_len]), Some(&vec![0; value_len])).ok()?;
            batch.build().ok().filter(|batch| batch.len() == size)
        };
        // The lengths are varints, so the value alone cannot reach every size.
        let value_lens = payload.saturating_sub(RECORD_OVERHEAD_MAX)..payload;
        (0..3)
            .find_map(|key_len| value_lens.clone().find_map(|value_len| build(key_len, value_len)))
    }
}
