//! Rebuilds a page that the disk fails to read from a peer's batches. A disk replaces a bad sector when it is written.
//!
//! The peer's batches must equal every local byte that is still readable. The patch is exactly that page, because the
//! kernel would have to read a page of which only a part is written.

use std::io;
use std::ops::Range;

use ottla_protocol::records::BATCH_HEADER_LEN;

use super::plan::Batch;
use super::{DamageSite, Patch, Plan};
use crate::unreadable::{PAGE_BYTES, UnreadablePage};

impl DamageSite {
    /// Lays `batches` out from the damage on, until they cover the page that starts at `page`.
    pub(super) fn plan_page(&self, page: u32, batches: &[Batch<'_>]) -> io::Result<Plan> {
        let start = self.damage.position;
        let page_end = page.saturating_add(PAGE_BYTES as u32).min(self.extent.size);
        let (mut bytes, mut end) = (Vec::new(), self.damage.offset);
        for batch in batches {
            let position = start + bytes.len() as u32;
            let next = position.saturating_add(batch.entry.size);
            if page < start || next > self.extent.size {
                return Ok(Plan::Mismatch);
            }
            let Some(unreadable) = self.compare_readable(position, batch.bytes)? else {
                return Ok(Plan::Mismatch);
            };
            let header = position..position + BATCH_HEADER_LEN as u32;
            let is_identified =
                unreadable.iter().all(|it| it.end <= header.start || header.end <= it.start);
            let is_original = batch.entry.base_offset == end && !batch.entry.is_compacted();
            if !is_identified && !is_original {
                return Ok(Plan::Mismatch);
            }
            bytes.extend(batch.bytes);
            end = batch.entry.next_offset();
            // Other batches of the same size could lie in a compacted log, until a local header shows that they do not.
            let ends_segment = next == self.extent.size && end == self.extent.end;
            if next >= page_end && (self.is_dense || is_identified || ends_segment) {
                bytes.truncate((page_end - start) as usize);
                bytes.drain(..(page - start) as usize);
                // The last batch may continue in another unreadable page.
                return Ok(Plan::Apply(Patch { position: page, bytes, end: self.damage.offset }));
            }
        }
        Ok(Plan::NeedsMore(end))
    }

    /// Compares `expected` with the file at `position`. Returns the unreadable ranges, or `None` if another byte differs.
    fn compare_readable(
        &self,
        mut position: u32,
        mut expected: &[u8],
    ) -> io::Result<Option<Vec<Range<u32>>>> {
        let mut unreadable = Vec::new();
        while !expected.is_empty() {
            let in_page = PAGE_BYTES as usize - position as usize % PAGE_BYTES as usize;
            let (part, rest) = expected.split_at(in_page.min(expected.len()));
            let mut stored = vec![0; part.len()];
            let next = position + part.len() as u32;
            match self.file.read_at(&mut stored, position.into()) {
                Ok(_) if stored == part => {}
                Ok(_) => return Ok(None),
                Err(error) if UnreadablePage::is_in(&error) => unreadable.push(position..next),
                Err(error) => return Err(error),
            }
            (position, expected) = (next, rest);
        }
        Ok(Some(unreadable))
    }
}
