//! Checks the record batches in the segments and snapshots of a storage backup.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::path::Path;

use ottla_protocol::records::{BatchView, LegacyMessage, MAGIC_END, entry_bounds, magic_of};

use crate::logdump::segment::Entries;
use crate::shared::backup::files::Listing;

/// The result of scanning a backup's batches.
#[derive(Debug, Default)]
pub(super) struct Scan {
    /// The number of records in each log, including aborted records and control records.
    pub(super) records: BTreeMap<String, u64>,
    /// The path and the first defect of each corrupt file.
    pub(super) corrupt: Vec<(String, String)>,
}

/// Whether a path names a segment or a metadata snapshot.
pub(super) fn has_batches(path: &str) -> bool {
    path.ends_with(".log") || path.ends_with(".checkpoint")
}

/// Checks the CRC of every batch.
pub(super) fn scan(listing: &Listing) -> Scan {
    let log_of = |path: &str| path.rsplit_once('/').map_or("", |(log, _)| log).to_owned();
    // The paths are sorted, so the newest segment of each log replaces the others.
    let segments = listing.files.keys().filter(|path| path.ends_with(".log"));
    let active: BTreeMap<_, _> = segments.map(|path| (log_of(path), path)).collect();
    let mut scan = Scan::default();
    for path in listing.files.keys().filter(|path| has_batches(path)) {
        let (log, mut records) = (log_of(path), 0);
        let is_active = active.get(&log) == Some(&path);
        if let Err(why) = check(&listing.root.join(path), is_active, &mut records) {
            scan.corrupt.push((path.clone(), why));
        }
        if path.ends_with(".log") {
            *scan.records.entry(log).or_default() += records;
        }
    }
    scan
}

/// Checks one file, and counts its records up to the first defect.
fn check(path: &Path, is_active: bool, records: &mut u64) -> Result<(), String> {
    let mut entries = Entries::open(path).map_err(|failure| failure.to_string())?;
    loop {
        let position = entries.position;
        let at = |why: &dyn std::fmt::Display| format!("at position {position}: {why}");
        let entry = match entries.next() {
            None => return Ok(()),
            Some(Ok((_, entry))) => entry,
            Some(Err(why)) => {
                let is_end = is_log_end(path, position, is_active).map_err(|error| at(&error))?;
                return if is_end { Ok(()) } else { Err(at(&why)) };
            }
        };
        let count = match magic_of(&entry) {
            Some(0 | 1) => LegacyMessage::parse(&entry).and_then(|m| m.verify_crc()).map(|()| 1),
            _ => BatchView::parse(&entry)
                .and_then(|batch| batch.verify_crc().map(|()| batch.header().records_count)),
        };
        *records += u64::try_from(count.map_err(|error| at(&error))?).unwrap_or(0);
    }
}

/// Whether the bytes from `position` on are the normal end of a log: preallocated zeros or, in the active
/// segment, a batch that the broker was still writing.
fn is_log_end(path: &Path, position: u64, is_active: bool) -> io::Result<bool> {
    let mut file = BufReader::new(File::open(path)?);
    let left = file.get_ref().metadata()?.len().saturating_sub(position);
    file.seek(SeekFrom::Start(position))?;
    let mut header = Vec::new();
    file.by_ref().take(MAGIC_END as u64).read_to_end(&mut header)?;
    if header.iter().all(|byte| *byte == 0) {
        let nonzero = file.bytes().find(|byte| !matches!(byte, Ok(0)));
        return Ok(nonzero.transpose()?.is_none());
    }
    let is_unfinished = entry_bounds(&header)
        .is_ok_and(|bounds| bounds.is_none_or(|bounds| bounds.size as u64 > left));
    Ok(is_active && is_unfinished)
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ids::Timestamp;
    use ottla_protocol::records::{BatchBuilder, BatchOptions};
    use ottla_testkit::scratch;

    use super::*;

    #[test]
    fn only_the_active_segment_may_end_with_an_unfinished_batch() {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(Timestamp(1), None, Some(b"value")).unwrap();
        let batch = builder.build().unwrap();
        let mut flipped = batch.clone();
        flipped[65] ^= 1;
        let path = scratch("segment-ends").join("0.log");
        for (name, tail, valid_if_active, valid_if_sealed) in [
            ("nothing", Vec::new(), true, true),
            ("zeros", vec![0; 100], true, true),
            ("part of a header", batch[..14].to_vec(), true, false),
            ("part of a batch", batch[..65].to_vec(), true, false),
            ("a flipped bit", flipped, false, false),
            ("a hole", [&[0; 100][..], &batch].concat(), false, false),
        ] {
            std::fs::write(&path, [&batch[..], &tail].concat()).unwrap();
            for (is_active, is_valid) in [(true, valid_if_active), (false, valid_if_sealed)] {
                let mut records = 0;
                let found = check(&path, is_active, &mut records);
                assert_eq!((found.is_ok(), records), (is_valid, 1), "{name}, {is_active}");
            }
        }
    }
}
