//! Reads and atomically replaces small files, such as checkpoints and `meta.properties`.

use std::ffi::OsString;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

use super::{At, DirsError};
use crate::disk::{Disk, OpenMode};

/// The largest file that [`read`] accepts. A checkpoint of a million partitions fits.
const BYTES_MAX: u64 = 512 << 20;

/// Atomically and durably replaces the file at `path` with `bytes`: writes `<path>.tmp`, syncs it,
/// renames it, and syncs the directory.
///
/// # Errors
/// An I/O error. The file then has its old content, or new content that may not be durable.
pub fn replace(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> Result<(), DirsError> {
    replace_unsynced_name(disk, path, bytes)?;
    sync_parent(disk, path)
}

/// Like [`replace`], but a crash may restore the old content until the caller syncs the directory.
///
/// # Errors
/// As [`replace`].
pub fn replace_unsynced_name(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> Result<(), DirsError> {
    let temporary = temporary(path);
    let file = disk.open(&temporary, OpenMode::Create).at("create", &temporary)?;
    file.set_len(0).at("truncate", &temporary)?; // A crash may have left this file.
    file.write_at(&[IoSlice::new(bytes)], 0).at("write", &temporary)?;
    file.sync().at("sync", &temporary)?;
    drop(file);
    disk.rename(&temporary, path).at("rename to", path)
}

/// Writes a file in place, without making it durable.
///
/// # Errors
/// A disk operation failed.
pub fn write_unsynced(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> Result<(), DirsError> {
    let file = disk.open(path, OpenMode::Create).at("create", path)?;
    file.set_len(0).at("truncate", path)?;
    file.write_at(&[IoSlice::new(bytes)], 0).at("write", path)
}

/// Reads a whole file. Returns `None` if it does not exist.
///
/// # Errors
/// An I/O error, or the file exceeds the size limit.
pub fn read(disk: &dyn Disk, path: &Path) -> Result<Option<Vec<u8>>, DirsError> {
    let file = match disk.open(path, OpenMode::Read) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error).at("open", path),
    };
    let len = file.len().at("stat", path)?;
    let len = match usize::try_from(len) {
        Ok(buffer_len) if len <= BYTES_MAX => buffer_len,
        _ => {
            let what = format!("the file has {len} bytes, expected at most {BYTES_MAX}");
            return Err(DirsError::Malformed { path: path.to_path_buf(), what });
        }
    };
    let mut bytes = vec![0; len];
    let read = file.read_at(&mut bytes, 0).at("read", path)?;
    bytes.truncate(read);
    Ok(Some(bytes))
}

/// As [`read`], for a file of UTF-8 text.
///
/// # Errors
/// As [`read`], and [`DirsError::Malformed`] when it is not UTF-8.
pub fn read_text(disk: &dyn Disk, path: &Path) -> Result<Option<String>, DirsError> {
    let Some(bytes) = read(disk, path)? else { return Ok(None) };
    String::from_utf8(bytes).map(Some).map_err(|error| {
        let what = format!("invalid UTF-8 at byte {}", error.utf8_error().valid_up_to());
        DirsError::Malformed { path: path.to_path_buf(), what }
    })
}

/// Deletes a file durably, and returns whether it existed.
///
/// # Errors
/// The deletion or the directory sync failed.
pub fn remove(disk: &dyn Disk, path: &Path) -> Result<bool, DirsError> {
    match disk.remove_file(path) {
        Ok(()) => sync_parent(disk, path).map(|()| true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error).at("remove", path),
    }
}

/// Durably creates a directory and its parents. Succeeds if the directory exists.
///
/// # Errors
/// Creating a directory or syncing its parent failed.
pub fn create_dir(disk: &dyn Disk, path: &Path) -> Result<(), DirsError> {
    let mut new = vec![path]; // An existing directory may be unsynced after a crash.
    for ancestor in path.ancestors().filter(|ancestor| !ancestor.as_os_str().is_empty()) {
        if disk.exists(ancestor).at("look for", ancestor)? {
            break;
        }
        if ancestor != path {
            new.push(ancestor);
        }
    }
    disk.create_dir_all(path).at("create", path)?;
    for created in new.iter().rev() {
        sync_parent(disk, created)?;
    }
    Ok(())
}

fn sync_parent(disk: &dyn Disk, path: &Path) -> Result<(), DirsError> {
    let parent = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    disk.sync_dir(parent).at("sync", parent)
}

fn temporary(path: &Path) -> PathBuf {
    let mut name = OsString::from(path);
    name.push(".tmp");
    name.into()
}
