//! Files, file systems and the page cache.

use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut};
use std::num::NonZeroU64;
use std::os::fd::BorrowedFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{Advice, AtFlags, FallocateFlags, StatxFlags, fadvise};
use rustix::io::{Errno, ReadWriteFlags};

use super::kernel;
use crate::Space;

/// The maximum number of buffers in one `pwritev` (`IOV_MAX`).
const PARTS_MAX: usize = 1024;

const EXT4: u64 = 0xEF53;
const XFS: u64 = 0x5846_5342;
const BTRFS: u64 = 0x9123_683E;
const F2FS: u64 = 0xF2F5_2010;
const ZFS: u64 = 0x2FC1_2FC1;
const OVERLAY: u64 = 0x794C_7630;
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
    kernel::version() >= (5, 8) && [EXT4, XFS, BTRFS, F2FS, TMPFS].contains(&file_system(directory))
}

/// Whether the file is known to be on a file system in memory: tmpfs or ramfs.
#[must_use]
pub fn is_memory_backed(file: &File) -> bool {
    [TMPFS, RAMFS].contains(&file_system(file))
}

/// Whether the file is on Btrfs or ZFS, whose snapshots keep the blocks that a file frees.
#[must_use]
pub fn supports_snapshots(file: &File) -> bool {
    [BTRFS, ZFS].contains(&file_system(file))
}

/// Reads from the page cache only (`RWF_NOWAIT`).
///
/// # Errors
/// `AGAIN` if the read would wait for the disk. Unsupported if the file system cannot tell, as on overlayfs.
#[inline]
pub fn read_nowait(file: BorrowedFd<'_>, buf: &mut [u8], position: u64) -> Result<usize, Errno> {
    let wanted = buf.len();
    match rustix::io::preadv2(file, &mut [IoSliceMut::new(buf)], position, ReadWriteFlags::NOWAIT) {
        Ok(0) if wanted > 0 => confirm_end_of_file(file, position),
        read => read,
    }
}

/// Interprets a read with `RWF_NOWAIT` that returned no bytes. Linux 5.9 and 5.10 also return none at a page with the
/// read-ahead mark, which only a blocking read removes; see BUGS in readv(2).
#[cold]
fn confirm_end_of_file(file: BorrowedFd<'_>, position: u64) -> Result<usize, Errno> {
    let len = u64::try_from(rustix::fs::fstat(file)?.st_size).unwrap_or(0);
    if position < len { Err(Errno::AGAIN) } else { Ok(0) }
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

/// Identifies the boot, and the mount of the local file system that holds `directory`. The value never
/// returns after an unmount. `None` if the kernel has no such id, and on Btrfs and ZFS, where a snapshot can
/// replace the files within one mount.
#[must_use]
pub fn mount_id(directory: &Path) -> Option<String> {
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let directory = File::open(directory).ok()?;
    let mount = mount_id_on(file_system(&directory), &directory)?;
    Some(format!("{}/{mount}", boot.trim()))
}

fn mount_id_on(file_system: u64, directory: &File) -> Option<String> {
    match file_system {
        EXT4 => superblock_id(directory, "ext4").or_else(|| unique_mount_id(directory)),
        XFS => superblock_id(directory, "xfs").or_else(|| unique_mount_id(directory)),
        // An overlay holds on to its upper directory, so a snapshot of that needs a new mount.
        F2FS | TMPFS | OVERLAY => unique_mount_id(directory),
        _ => None,
    }
}

/// The inode number of the file system's directory in sysfs. The kernel creates that directory when the
/// device is first mounted, so the id survives the restart of a container, which only renews a bind mount.
fn superblock_id(directory: &File, kind: &str) -> Option<String> {
    let device = directory.metadata().ok()?.dev();
    let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
    let target = std::fs::read_link(format!("/sys/dev/block/{major}:{minor}")).ok()?;
    let entry = Path::new("/sys/fs").join(kind).join(target.file_name()?);
    let inode = entry.metadata().ok()?.ino();
    // Before Linux 5.5, sysfs may reuse inode numbers.
    if kernel::version() < (5, 5) {
        return None;
    }
    Some(format!("{kind}-{major}:{minor}-{inode}"))
}

/// The mount id that Linux 6.8 and later never reuse (`STATX_MNT_ID_UNIQUE`).
fn unique_mount_id(directory: &File) -> Option<String> {
    const UNIQUE: u32 = 0x4000;
    let found =
        rustix::fs::statx(directory, "", AtFlags::EMPTY_PATH, StatxFlags::from_bits_retain(UNIQUE))
            .ok()?;
    (found.stx_mask & UNIQUE != 0).then(|| format!("mount-{}", found.stx_mnt_id))
}

/// Allocates the blocks of a range without writing them, and extends the file if necessary.
///
/// # Errors
/// `NOSPC` if the blocks are not free. Unsupported on some file systems.
pub fn allocate(file: &File, position: u64, len: u64) -> Result<(), Errno> {
    rustix::io::retry_on_intr(|| {
        rustix::fs::fallocate(file, FallocateFlags::empty(), position, len)
    })
}

/// The magic number of the file's file system; 0 if `fstatfs` fails.
fn file_system(file: &File) -> u64 {
    rustix::fs::fstatfs(file).map_or(0, |found| found.f_type as u64)
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd;

    use super::*;

    #[test]
    fn an_empty_read_is_the_end_only_from_the_files_length_on() {
        let file = tempfile::tempfile().unwrap();
        file.set_len(10).unwrap();
        let results = [0, 9, 10, 11].map(|position| confirm_end_of_file(file.as_fd(), position));
        assert_eq!(results, [Err(Errno::AGAIN), Err(Errno::AGAIN), Ok(0), Ok(0)]);
    }

    #[test]
    fn btrfs_and_zfs_have_no_mount_id() {
        let directory = File::open("/").unwrap();
        let ids = [BTRFS, ZFS, TMPFS].map(|kind| mount_id_on(kind, &directory));
        assert_eq!(ids, [None, None, unique_mount_id(&directory)]);
    }
}
