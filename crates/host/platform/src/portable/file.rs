//! Files and file systems.

use std::fs::File;
use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::Path;

use rustix::io::{Errno, retry_on_intr};

use crate::{Space, is_unsupported};

/// The maximum number of buffers in one `pwritev` (`IOV_MAX` on macOS and the BSDs).
const PARTS_MAX: usize = 1024;

/// macOS rejects a larger write instead of shortening it.
const WRITE_BYTES_MAX: usize = i32::MAX as usize;

/// Makes a file's data and length durable.
///
/// # Errors
/// The file system's error. Nothing may then be assumed durable.
pub fn sync_data(file: &File) -> io::Result<()> {
    sync_all(file)
}

/// Makes a file with all its metadata durable, or the names in a directory.
///
/// On macOS, `fsync` leaves the data in the drive's cache, so this uses `F_FULLFSYNC`. `File::sync_all` does too,
/// but fails on file systems without it, such as SMB.
///
/// # Errors
/// As for [`sync_data`].
pub fn sync_all(file: &File) -> io::Result<()> {
    #[cfg(target_vendor = "apple")]
    let full = || rustix::fs::fcntl_fullfsync(file);
    #[cfg(not(target_vendor = "apple"))]
    let full = || Err(Errno::NOTSUP);
    Ok(sync_with(full, || rustix::fs::fsync(file))?)
}

/// Would make everything on the directory's file system durable.
///
/// # Errors
/// Always unsupported: POSIX `sync` neither waits nor reports errors.
pub fn sync_file_system(_directory: &File) -> Result<(), Errno> {
    Err(Errno::NOSYS)
}

/// Whether [`sync_file_system`] reports write errors: never.
#[must_use]
pub fn sync_file_system_reports_errors(_directory: &File) -> bool {
    false
}

/// Whether the file is known to be on a file system in memory: never.
#[must_use]
pub fn is_memory_backed(_file: &File) -> bool {
    false
}

/// Would read from the page cache only.
///
/// # Errors
/// Always unsupported, so the caller reads on a thread that may block.
#[inline]
pub fn read_nowait(_file: BorrowedFd<'_>, _buf: &mut [u8], _position: u64) -> Result<usize, Errno> {
    Err(Errno::NOSYS)
}

/// Writes a prefix of `parts` with one system call, and returns its length.
///
/// # Errors
/// The file system's error; never `INTR`.
pub fn write_parts_at(file: &File, parts: &[IoSlice<'_>], position: u64) -> Result<usize, Errno> {
    let count = parts_in_one_write(parts.iter().map(|part| part.len()));
    match (parts.get(..count), parts.first()) {
        // macOS rejects a `pwritev` without buffers.
        (_, None) => Ok(0),
        (Some(parts @ [_, _, ..]), _) => {
            retry_on_intr(|| rustix::io::pwritev(file, parts, position))
        }
        (_, Some(first)) => {
            let bytes = first.get(..WRITE_BYTES_MAX).unwrap_or(first);
            retry_on_intr(|| rustix::io::pwrite(file, bytes, position))
        }
    }
}

/// Does nothing: macOS has no `posix_fadvise`.
pub fn advise_random(_file: &File) {}

/// Does nothing: macOS has no `posix_fadvise`.
pub fn drop_cached(_file: &File, _position: u64, _len: u64) {}

/// The capacity of the file system that holds `path`.
///
/// # Errors
/// The file system's error.
pub fn space(path: &Path) -> io::Result<Space> {
    // On macOS, `statvfs` counts blocks in 32 bits.
    #[cfg(target_vendor = "apple")]
    let (found, block_bytes) =
        rustix::fs::statfs(path).map(|found| (found, found.f_bsize.into()))?;
    #[cfg(not(target_vendor = "apple"))]
    let found = rustix::fs::statvfs(path)?;
    #[cfg(not(target_vendor = "apple"))]
    let block_bytes = found.f_frsize;
    Ok(Space {
        total_bytes: found.f_blocks.saturating_mul(block_bytes),
        available_bytes: found.f_bavail.saturating_mul(block_bytes),
    })
}

/// Runs `full`, or `plain` if the file system lacks that. After any other error, `plain` could succeed although
/// data is lost.
fn sync_with(
    full: impl FnMut() -> Result<(), Errno>,
    plain: impl FnMut() -> Result<(), Errno>,
) -> Result<(), Errno> {
    match retry_on_intr(full) {
        // `F_FULLFSYNC` reaches the file system as an ioctl, and `NOTTY` rejects an unknown one.
        Err(error) if is_unsupported(error) || error == Errno::NOTTY => retry_on_intr(plain),
        result => result,
    }
}

/// The number of leading parts that fit into one `pwritev`.
fn parts_in_one_write(lengths: impl Iterator<Item = usize>) -> usize {
    let mut total = 0_usize;
    let fits = |length: &usize| {
        total = total.saturating_add(*length);
        total <= WRITE_BYTES_MAX
    };
    lengths.take(PARTS_MAX).take_while(fits).count()
}

/// Always `None`: POSIX identifies neither a boot nor a mount.
#[must_use]
pub fn mount_id(_directory: &Path) -> Option<String> {
    None
}

/// Always false: POSIX does not identify file systems.
#[must_use]
pub fn supports_snapshots(_file: &File) -> bool {
    false
}

/// Would allocate the blocks of a range without writing them.
///
/// # Errors
/// Always unsupported.
pub fn allocate(_file: &File, _position: u64, _len: u64) -> Result<(), Errno> {
    Err(Errno::NOSYS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_sync_falls_back_only_if_it_is_unsupported() {
        for (results, falls_back, want) in [
            (vec![Ok(())], false, Ok(())),
            (vec![Err(Errno::INTR), Ok(())], false, Ok(())),
            (vec![Err(Errno::IO)], false, Err(Errno::IO)),
            (vec![Err(Errno::NOSPC)], false, Err(Errno::NOSPC)),
            (vec![Err(Errno::NOTSUP)], true, Err(Errno::DQUOT)),
            (vec![Err(Errno::NOTTY)], true, Err(Errno::DQUOT)),
        ] {
            let (mut full, mut has_fallen_back) = (results.iter().copied(), false);
            let plain = || {
                has_fallen_back = true;
                Err(Errno::DQUOT)
            };
            assert_eq!(sync_with(|| full.next().unwrap(), plain), want, "{results:?}");
            assert_eq!(has_fallen_back, falls_back, "{results:?}");
        }
    }

    #[test]
    fn one_write_stays_within_the_limits_of_macos() {
        assert_eq!(parts_in_one_write([1; 2000].into_iter()), PARTS_MAX);
        assert_eq!(parts_in_one_write([1, WRITE_BYTES_MAX - 1, 1].into_iter()), 2);
        assert_eq!(parts_in_one_write([usize::MAX, 1].into_iter()), 0);
    }
}
