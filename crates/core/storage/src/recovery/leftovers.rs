//! Deletes temporary files and installs the `.swap` segments of an interrupted compaction at
//! startup, like the first passes of Kafka's `LogLoader.load`.

use std::collections::BTreeSet;
use std::path::PathBuf;

use ottla_protocol::ids::Offset;

use crate::disk::{DirEntry, OpenMode};
use crate::error::{Context, StorageError};
use crate::location::{LogLocation, ext, parse_name};
use crate::scan::{Entry, SCAN_CHUNK, Scanner, Step};
use crate::txn_index;

/// Returns the segments whose deletion has renamed the `.log` file, but not yet the offset index.
fn half_deleted(entries: &[DirEntry]) -> BTreeSet<Offset> {
    let renamed = |wanted: &str| {
        let names = entries.iter().filter_map(|it| parse_name(it.name.strip_suffix(".deleted")?));
        BTreeSet::from_iter(names.filter(|(_, ext)| *ext == wanted).map(|(base, _)| base))
    };
    &renamed(ext::LOG) - &renamed(ext::INDEX)
}

/// Deletes `.deleted`, `.cleaned` and `.tmp` files, and installs the `.swap` segments that an
/// interrupted compaction left.
///
/// A `.swap` segment is deleted instead if a `.cleaned` file exists at the same or a lower offset,
/// because the segment may then be incomplete. A `.swap` index without its `.log.swap` is deleted,
/// because it may not match the current segment. Missing indexes are rebuilt later.
pub(crate) fn resolve(loc: &LogLocation, entries: &[DirEntry]) -> Result<(), StorageError> {
    let names = || entries.iter().filter(|entry| !entry.is_dir).map(|entry| entry.name.as_str());
    let first_cleaned = names()
        .filter_map(|name| parse_name(name.strip_suffix(".cleaned")?))
        .map(|(base, _)| base)
        .min();
    let mut swaps = Vec::new();
    let mut has_discarded = false;
    for name in names() {
        let Some((base, ext)) = name.strip_suffix(".swap").and_then(parse_name) else { continue };
        if first_cleaned.is_some_and(|first| base >= first) {
            loc.remove(&loc.dir.join(name))?;
            has_discarded = true;
        } else {
            swaps.push((base, ext));
        }
    }
    // The renamed file shows that the remaining index is no evidence of a lost segment, so it must outlast that index.
    for base in half_deleted(entries) {
        if !names().any(|name| parse_name(name.trim_end_matches(".swap")) == Some((base, ext::LOG)))
        {
            loc.remove(&loc.path(base, ext::INDEX))?;
            has_discarded = true;
        }
    }
    // The `.cleaned` files must outlast the `.swap` files that they invalidate. Otherwise the startup
    // after another crash could install a part of a split segment.
    if has_discarded {
        loc.sync_dir()?;
    }
    for name in names() {
        if [".deleted", ".cleaned", ".tmp"].iter().any(|end| name.ends_with(end)) {
            loc.remove(&loc.dir.join(name))?;
        }
    }
    let logs = swaps.iter().filter(|(_, ext)| *ext == ext::LOG);
    let swapped: BTreeSet<Offset> = logs.map(|(base, _)| *base).collect();
    for base in &swapped {
        drop_replaced(loc, entries, *base, &swapped)?;
    }
    for (base, ext) in swaps.into_iter().filter(|(_, ext)| *ext != ext::LOG) {
        let path = swap_path(loc, base, ext);
        if swapped.contains(&base) {
            loc.rename(&path, &loc.path(base, ext))?;
        } else {
            loc.remove(&path)?;
        }
    }
    loc.sync_dir()?;
    // Rename the `.log.swap` files last. If the broker crashes before this point, the next startup
    // still finds them and repeats their installation.
    for base in swapped {
        loc.rename(&swap_path(loc, base, ext::LOG), &loc.path(base, ext::LOG))?;
    }
    loc.sync_dir()
}

/// Deletes the old segments that the `.swap` segment at `base` replaces.
fn drop_replaced(
    loc: &LogLocation,
    entries: &[DirEntry],
    base: Offset,
    swapped: &BTreeSet<Offset>,
) -> Result<(), StorageError> {
    // Kafka stages no transaction index if no abort remains, so `.txnindex` may be the old segment's.
    let aborted = txn_index::read(loc, base).unwrap_or_default();
    // The index is stale unless the `.swap` segment has one of the abort markers that it lists.
    let mut is_index_stale = !aborted.is_empty();
    let mut end = base;
    scan_swap(loc, base, |entry| {
        end = entry.next_offset();
        let is_marker =
            entry.header.is_some_and(|header| header.is_control() && header.records_count > 0);
        if is_marker
            && aborted.binary_search_by_key(&entry.base_offset, |txn| txn.last_offset).is_ok()
        {
            is_index_stale = false;
        }
    })?;
    for entry in entries {
        let Some((other, ext)) = parse_name(&entry.name) else { continue };
        let is_replaced = other > base && other < end && !swapped.contains(&other);
        let is_stale_txn_index = is_index_stale && other == base && ext == ext::TXN_INDEX;
        if (is_replaced || is_stale_txn_index) && ext::SEGMENT.contains(&ext) {
            loc.remove(&loc.path(other, ext))?;
        }
    }
    Ok(())
}

fn scan_swap(
    loc: &LogLocation,
    base: Offset,
    mut each: impl FnMut(Entry),
) -> Result<(), StorageError> {
    let path = swap_path(loc, base, ext::LOG);
    let file = loc.open(&path, OpenMode::Read)?;
    let size = u32::try_from(file.len().context("stat", &path)?).unwrap_or(u32::MAX);
    let mut scanner = Scanner::new(file.as_ref(), 0, size, SCAN_CHUNK);
    while let Step::Entry { entry, .. } = scanner.step_headers().context("read", &path)? {
        each(entry);
    }
    Ok(())
}

fn swap_path(loc: &LogLocation, base: Offset, ext: &str) -> PathBuf {
    loc.dir.join(format!("{}.swap", crate::location::file_name(base, ext)))
}
