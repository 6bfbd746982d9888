//! Files, file systems and the page cache.

use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut};
use std::num::NonZeroU64;
use std::os::fd::BorrowedFd;
use std::path::Path;

use rustix::fs::{Advice, fadvise};
use rustix::io::{Errno, ReadWriteFlags};

use crate::Space;

/// The maximum number of buffers in one `pwritev` (`IOV_MAX`).
const PARTS_MAX: usize = 1024;

const TMPFS: u64 = 0x0102_1994;
const RAMFS: u64 = 0x8584_58F6;

/// Makes a file's data and length durable.
///
/// # Errors
/// The file system's error. Nothing may then be assumed durable.
#[inline]
pub fn sync_data(file: &File) -> io::Result<()> {
    file.sync_data()
}

/// Makes a file with all its metadata durable, or the names in a directory.
///
/// # Errors
/// As for [`sync_data`].
#[inline]
pub fn sync_all(file: &File) -> io::Result<()> {
    file.sync_all()
}

/// Makes everything on the directory's file system durable (`syncfs`).
///
/// # Errors
/// A write error on the file system since `directory` was opened.
pub fn sync_file_system(directory: &File) -> Result<(), Errno> {
    rustix::fs::syncfs(directory)
}

/// Whether [`sync_file_system`] reports write errors on this directory's file system.
#[must_use]
pub fn sync_file_system_reports_errors(directory: &File) -> bool {
    const EXT4: u64 = 0xEF53;
    const XFS: u64 = 0x5846_5342;
    const BTRFS: u64 = 0x9123_683E;
    const F2FS: u64 = 0xF2F5_2010;
    let kernel = rustix::system::uname();
    let mut version = kernel.release().to_str().unwrap_or_default().split(['.', '-']);
    let mut number = || version.next().and_then(|part| part.parse().ok()).unwrap_or(0_u32);
    let recent = (number(), number()) >= (5, 8);
    recent && [EXT4, XFS, BTRFS, F2FS, TMPFS].contains(&file_system(directory))
}

/// Whether the file is known to be on a file system in memory: tmpfs or ramfs.
#[must_use]
pub fn is_memory_backed(file: &File) -> bool {
    [TMPFS, RAMFS].contains(&file_system(file))
}

/// Reads from the page cache only (`RWF_NOWAIT`).
///
/// # Errors
/// `AGAIN` if the read would wait for the disk. Unsupported if the file system cannot tell, as on overlayfs.
#[inline]
pub fn read_nowait(file: BorrowedFd<'_>, buf: &mut [u8], position: u64) -> Result<usize, Errno> {
    rustix::io::preadv2(file, &mut [IoSliceMut::new(buf)], position, ReadWriteFlags::NOWAIT)
}

/// Writes a prefix of `parts` with one system call, and returns its length.
///
/// # Errors
/// The file system's error; never `INTR`.
#[inline]
pub fn write_parts_at(file: &File, parts: &[IoSlice<'_>], position: u64) -> Result<usize, Errno> {
    let parts = parts.get(..parts.len().min(PARTS_MAX)).unwrap_or(parts);
    rustix::io::retry_on_intr(|| rustix::io::pwritev(file, parts, position))
}

/// Advises the kernel not to read ahead in this open file.
#[inline]
pub fn advise_random(file: &File) {
    // Advice is only an optimization, so its errors do not matter.
    let _ = fadvise(file, 0, None, Advice::Random);
}

/// Advises the kernel to drop the range's clean pages from the page cache.
#[inline]
pub fn drop_cached(file: &File, position: u64, len: u64) {
    if let Some(len) = NonZeroU64::new(len) {
        let _ = fadvise(file, position, Some(len), Advice::DontNeed);
    }
}

/// The capacity of the file system that holds `path`.
///
/// # Errors
/// The file system's error.
pub fn space(path: &Path) -> io::Result<Space> {
    let found = rustix::fs::statvfs(path)?;
    Ok(Space {
        total_bytes: found.f_blocks.saturating_mul(found.f_frsize),
        available_bytes: found.f_bavail.saturating_mul(found.f_frsize),
    })
}

/// The magic number of the file's file system; 0 if `fstatfs` fails.
fn file_system(file: &File) -> u64 {
    rustix::fs::fstatfs(file).map_or(0, |found| found.f_type as u64)
}
