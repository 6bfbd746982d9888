//! Gives the directory of a log another name, also where the file system cannot.
//!
//! On overlayfs a directory of a lower layer, such as data that is part of an image, cannot be renamed
//! (EXDEV): whoever wants it elsewhere has to copy it.

use std::io::{self, IoSlice};
use std::path::Path;

use super::names::{DELETE, STRAY, parse_dir_name};
use super::{At, DirsError, LogKind, PARTITION_METADATA};
use crate::disk::{Disk, OpenMode};

/// Bytes that are copied at once.
const COPY_BYTES: usize = 1 << 20;

/// Gives a log's directory another name, durably. Where that cannot be done, the files of a log to be
/// deleted are removed at once, and the new name is an empty directory's; those of one to be kept are
/// copied.
///
/// # Errors
/// The rename or the sync of the data directory `dir` failed.
pub fn rename_log(disk: &dyn Disk, dir: &Path, from: &str, to: &str) -> Result<(), DirsError> {
    rename_log_unsynced(disk, dir, from, to)?;
    sync_names(disk, dir)
}

/// As [`rename_log`], but the caller makes the name durable, with one [`sync_names`] for many logs.
///
/// # Errors
/// The rename failed.
pub fn rename_log_unsynced(
    disk: &dyn Disk,
    dir: &Path,
    from: &str,
    to: &str,
) -> Result<(), DirsError> {
    let (old, new) = (dir.join(from), dir.join(to));
    match disk.rename(&old, &new) {
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
            match to.strip_suffix(STRAY) {
                // A start removes what a crash leaves under this name.
                Some(plain) => copy_log(disk, dir, &old, &format!("{plain}{DELETE}"), to)?,
                None if parse_dir_name(to).is_some_and(|log| log.kind == LogKind::Delete) => {
                    disk.create_dir_all(&new).at("create", &new)?;
                }
                None => return Err(error).at("rename", &old),
            }
            remove_in_place(disk, &old)?;
        }
        renamed => renamed.at("rename", &old)?,
    }
    Ok(())
}

/// Makes the names of the logs in a data directory durable.
///
/// # Errors
/// What the disk says.
pub fn sync_names(disk: &dyn Disk, dir: &Path) -> Result<(), DirsError> {
    disk.sync_dir(dir).at("sync", dir)
}

/// Copies the files of `old` to `part`, which then is renamed to `to`.
fn copy_log(
    disk: &dyn Disk,
    dir: &Path,
    old: &Path,
    part: &str,
    to: &str,
) -> Result<(), DirsError> {
    let part = dir.join(part);
    disk.create_dir_all(&part).at("create", &part)?;
    for entry in disk.list(old).at("list", old)?.iter().filter(|entry| !entry.is_dir) {
        let (from, to) = (old.join(&entry.name), part.join(&entry.name));
        copy_file(disk, &from, &to).at("copy", &from)?;
    }
    disk.sync_dir(&part).at("sync", &part)?;
    disk.rename(&part, &dir.join(to)).at("rename", &part)?;
    disk.sync_dir(dir).at("sync", dir)
}

fn copy_file(disk: &dyn Disk, from: &Path, to: &Path) -> io::Result<()> {
    let (source, target) = (disk.open(from, OpenMode::Read)?, disk.open(to, OpenMode::CreateNew)?);
    let (mut buffer, mut position) = (vec![0; COPY_BYTES], 0);
    loop {
        let read = source.read_at(&mut buffer, position)?;
        if read == 0 {
            return target.sync();
        }
        target.write_at(&[IoSlice::new(buffer.get(..read).unwrap_or_default())], position)?;
        position += read as u64;
    }
}

/// Removes the directory of a log under its own name. The file that says whose it is goes last: what a
/// crash leaves is not taken for the log of a later topic of that name.
fn remove_in_place(disk: &dyn Disk, old: &Path) -> Result<(), DirsError> {
    let entries = disk.list(old).at("list", old)?;
    let records = entries.iter().filter(|entry| !entry.is_dir && entry.name != PARTITION_METADATA);
    for path in records.map(|entry| old.join(&entry.name)) {
        disk.remove_file(&path).at("remove", &path)?;
    }
    disk.sync_dir(old).at("sync", old)?;
    disk.remove_dir_all(old).at("remove", old)
}
