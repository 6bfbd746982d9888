//! Tells the user of `topic consume` which records are not committed, where the output cannot.

use std::collections::BTreeSet;

use ottla_protocol::records::Record;

use crate::client::TopicPartition;
use crate::client::fetched::{Batch, Visibility};
use crate::io::consume::{ReadOptions, Start};
use crate::shared::messages::warn;

pub(super) struct Marks {
    /// The visibility of the batch that is being printed.
    pub(super) current: Visibility,
    /// The offset that `--from` names, until a warning has said that its record is skipped.
    start: Option<i64>,
    /// The states that a warning has named.
    reported: BTreeSet<Visibility>,
}

impl Marks {
    pub(super) const fn new(reading: &ReadOptions) -> Self {
        let start = if let Start::Offset(offset) = reading.start { Some(offset) } else { None };
        Self { current: Visibility::Committed, start, reported: BTreeSet::new() }
    }

    /// Warns if the requested offset is aborted, because the user could take the next record for it.
    pub(super) fn begin_batch(&mut self, partition: &TopicPartition, batch: &Batch<'_>) {
        self.current = batch.visibility;
        let header = batch.view.header();
        if batch.is_visible || header.is_control() {
            return;
        }
        let offsets = header.base_offset.0..header.next_offset().0;
        if let Some(offset) = self.start.take_if(|offset| offsets.contains(offset)) {
            warn(&format!(
                "warning: {partition}: the record at offset {offset} is aborted; --read-uncommitted shows it"
            ));
        }
    }

    /// Names the first aborted and the first unstable record of a format that has no place for their marks.
    pub(super) fn warn_of_unmarked(&mut self, partition: &TopicPartition, record: &Record<'_>) {
        if let Some(mark) = self.current.mark()
            && self.reported.insert(self.current)
        {
            warn(&format!(
                "warning: {partition}: the record at offset {} is {mark}, and later ones may be too; the default \
                 format and -o json mark each of them",
                record.offset
            ));
        }
    }
}
