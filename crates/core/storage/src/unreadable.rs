//! Remembers the pages of a log's files that the disk has failed to read. Kafka has no counterpart.
//!
//! A bad sector fails every read, and can stall the disk for seconds each time. The first failure often comes too late for
//! an error code, because the response is half sent. Later reads therefore fail from memory, and a slice ends before
//! such a page. A page is forgotten once it is written, or once [`UnreadablePages::recheck`] can read it.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use ottla_locks::Mutex;

use crate::disk::{Disk, DiskFile, OpenMode};
use crate::error::is_temporary;

pub(crate) const PAGE_BYTES: u64 = 4096;

/// Further pages of a file are not remembered, so each read of them reaches the disk.
const PAGES_PER_FILE_MAX: usize = 256;

/// A page that the disk has failed to read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("failed to read {} at position {position}: {cause}", path.display())]
pub struct UnreadablePage {
    /// The file.
    pub path: PathBuf,
    /// The file position at which the page starts.
    pub position: u64,
    /// The operating system's error message.
    pub cause: String,
}

impl UnreadablePage {
    pub(crate) fn is_in(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|inner| inner.is::<Self>())
    }
}

/// The unreadable pages of a node's logs.
#[derive(Default)]
pub struct UnreadablePages {
    /// The cause of each failure, by file and position. The lock is a leaf.
    files: Mutex<BTreeMap<PathBuf, BTreeMap<u64, String>>>,
    /// Spares reads and writes the lock while there is no page. Written under that lock.
    has_pages: AtomicBool,
}

impl UnreadablePages {
    /// Whether no page is known to be unreadable. Takes no lock.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        !self.has_pages.load(Ordering::Acquire)
    }

    /// Returns the first unreadable page of each file under `dir`, ordered by path.
    #[must_use]
    pub fn first_pages_under(&self, dir: &Path) -> Vec<UnreadablePage> {
        let files = self.files.lock();
        let under_dir = files.iter().filter(|(path, _)| path.starts_with(dir));
        under_dir.filter_map(|(path, pages)| first_page(path, pages, 0..u64::MAX)).collect()
    }

    /// Forgets the pages under `dir` that are readable again, or whose file is gone. For each file, it stops at the first
    /// page that still fails. Blocks on the disk.
    pub fn recheck(&self, disk: &dyn Disk, dir: &Path) {
        for UnreadablePage { path, .. } in self.first_pages_under(dir) {
            let file = match disk.open(&path, OpenMode::Read) {
                Ok(file) => file,
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    self.forget(&path, 0..u64::MAX);
                    continue;
                }
                Err(_) => continue,
            };
            while let Some(page) = self.first_in(&path, 0..u64::MAX)
                && read_page(&*file, page.position).is_ok()
            {
                self.forget(&path, page.position..page.position + 1);
            }
        }
    }

    /// Returns the first unreadable page that overlaps `positions`.
    pub(crate) fn first_in(&self, path: &Path, positions: Range<u64>) -> Option<UnreadablePage> {
        if self.is_empty() {
            return None;
        }
        first_page(path, self.files.lock().get(path)?, positions)
    }

    fn remember(&self, page: &UnreadablePage) {
        let mut files = self.files.lock();
        let pages = files.entry(page.path.clone()).or_default();
        if pages.len() < PAGES_PER_FILE_MAX {
            pages.insert(page.position, page.cause.clone());
        }
        self.has_pages.store(true, Ordering::Release);
    }

    pub(crate) fn forget(&self, path: &Path, positions: Range<u64>) {
        let mut files = self.files.lock();
        let Some(pages) = files.get_mut(path) else { return };
        let starts = page_starts(positions);
        pages.retain(|position, _| !starts.contains(position));
        if pages.is_empty() {
            files.remove(path);
        }
        self.has_pages.store(!files.is_empty(), Ordering::Release);
    }
}

/// A file whose reads remember the unreadable pages, and fail with [`UnreadablePage`].
pub(crate) struct WatchedFile {
    pub(crate) file: Arc<dyn DiskFile>,
    pub(crate) path: PathBuf,
    pub(crate) unreadable: Arc<UnreadablePages>,
}

impl WatchedFile {
    /// Fails if `positions` overlap a page that is known to be unreadable.
    fn check(&self, positions: Range<u64>) -> io::Result<()> {
        match self.unreadable.first_in(&self.path, positions) {
            Some(page) => Err(io::Error::other(page)),
            None => Ok(()),
        }
    }

    fn read(
        &self,
        buf: &mut [u8],
        position: u64,
        read: impl FnOnce(&dyn DiskFile, &mut [u8], u64) -> io::Result<usize>,
    ) -> io::Result<usize> {
        let positions = position..position.saturating_add(buf.len() as u64);
        self.check(positions.clone())?;
        match read(&*self.file, buf, position) {
            Err(error) if is_disk_failure(&error) => Err(self.locate(positions, &error)),
            result => result,
        }
    }

    /// Finds the page that has failed a read. If all pages are readable now, the read fails only once.
    fn locate(&self, positions: Range<u64>, error: &io::Error) -> io::Error {
        let mut starts = page_starts(positions.clone()).step_by(PAGE_BYTES as usize);
        let failed = starts.find(|start| read_page(&*self.file, *start).is_err());
        let page = UnreadablePage {
            path: self.path.clone(),
            position: failed.unwrap_or(positions.start),
            cause: error.to_string(),
        };
        if failed.is_some() {
            self.unreadable.remember(&page);
        }
        io::Error::other(page)
    }
}

#[deny(clippy::missing_trait_methods)]
impl DiskFile for WatchedFile {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn is_empty(&self) -> io::Result<bool> {
        self.file.is_empty()
    }

    fn data_end(&self) -> io::Result<u64> {
        self.file.data_end()
    }

    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.read(buf, position, |file, buf, position| file.read_at(buf, position))
    }

    fn read_cached(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.read(buf, position, |file, buf, position| file.read_cached(buf, position))
    }

    fn read_uncached(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.read(buf, position, |file, buf, position| file.read_uncached(buf, position))
    }

    /// Remembers no failure, because nobody may need the range.
    fn fetch(&self, position: u64, len: u64) -> io::Result<()> {
        self.check(position..position.saturating_add(len))?;
        self.file.fetch(position, len)
    }

    fn write_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        self.file.write_at(parts, position)?;
        if !self.unreadable.is_empty() {
            let len: usize = parts.iter().map(|part| part.len()).sum();
            self.unreadable.forget(&self.path, position..position.saturating_add(len as u64));
        }
        Ok(())
    }

    fn modified(&self) -> io::Result<Option<SystemTime>> {
        self.file.modified()
    }

    fn set_modified(&self, at: SystemTime) -> io::Result<()> {
        self.file.set_modified(at)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)?;
        if !self.unreadable.is_empty() {
            self.unreadable.forget(&self.path, len..u64::MAX);
        }
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }

    fn raw_fd(&self) -> Option<i32> {
        self.file.raw_fd()
    }
}

fn first_page(
    path: &Path,
    pages: &BTreeMap<u64, String>,
    positions: Range<u64>,
) -> Option<UnreadablePage> {
    let (position, cause) = pages.range(page_starts(positions)).next()?;
    Some(UnreadablePage { path: path.to_path_buf(), position: *position, cause: cause.clone() })
}

/// Returns a range that contains the start of each page that overlaps `positions`.
fn page_starts(positions: Range<u64>) -> Range<u64> {
    if positions.is_empty() {
        return 0..0;
    }
    positions.start - positions.start % PAGE_BYTES..positions.end
}

fn read_page(file: &dyn DiskFile, position: u64) -> io::Result<usize> {
    file.read_at(&mut [0; PAGE_BYTES as usize], position)
}

/// Whether the operating system failed a read for a reason other than a passing shortage, or the deletion of the file on a
/// network file system.
fn is_disk_failure(error: &io::Error) -> bool {
    let is_passing = matches!(
        error.kind(),
        io::ErrorKind::Interrupted
            | io::ErrorKind::WouldBlock
            | io::ErrorKind::OutOfMemory
            | io::ErrorKind::NotFound
            | io::ErrorKind::StaleNetworkFileHandle
    );
    error.raw_os_error().is_some() && !is_passing && !is_temporary(error)
}
