//! Renames partition directories, with a fallback for file systems that cannot.
//!
//! On overlayfs, renaming a directory of a lower layer, such as data in a container image, fails
//! with EXDEV. Such a directory is copied or deleted in place instead.

use std::io::{self, IoSlice};
use std::path::Path;

use super::names::{DELETE, STRAY, parse_dir_name};
use super::{At, DirsError, LogKind, PARTITION_METADATA};
use crate::disk::{Disk, OpenMode};

/// The size of the copy buffer.
const COPY_BYTES: usize = 1 << 20;

/// Durably renames a partition directory in the log directory `dir`.
///
/// If the file system rejects the rename with EXDEV, the fallback depends on the new name. For a
/// `-stray` name, the files are copied and the originals deleted. For a `-delete` name, the files
/// are deleted at once, and an empty directory gets the new name.
///
/// # Errors
/// The rename or the sync of `dir` failed.
pub fn rename_log(disk: &dyn Disk, dir: &Path, from: &str, to: &str) -> Result<(), DirsError> {
    rename_log_unsynced(disk, dir, from, to)?;
    sync_names(disk, dir)
}

/// Like [`rename_log`], but does not sync `dir`. The caller can then make many renames durable with
/// one call to [`sync_names`].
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
                // Copy under a `-delete` name, so that startup removes a partial copy after a
                // crash.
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

/// Syncs the log directory `dir`, which makes the renames of its partition directories durable.
///
/// # Errors
/// An I/O error.
pub fn sync_names(disk: &dyn Disk, dir: &Path) -> Result<(), DirsError> {
    disk.sync_dir(dir).at("sync", dir)
}

/// Copies the files of `old` into the temporary directory `part`, and renames that directory to
/// `to`.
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

/// Deletes a partition directory without renaming it first. `partition.metadata` is deleted last,
/// so that segments left by a crash cannot be attributed to a re-created topic.
fn remove_in_place(disk: &dyn Disk, old: &Path) -> Result<(), DirsError> {
    let entries = disk.list(old).at("list", old)?;
    let records = entries.iter().filter(|entry| !entry.is_dir && entry.name != PARTITION_METADATA);
    for path in records.map(|entry| old.join(&entry.name)) {
        disk.remove_file(&path).at("remove", &path)?;
    }
    disk.sync_dir(old).at("sync", old)?;
    disk.remove_dir_all(old).at("remove", old)
}
