//! Lists the files below a directory, page by page.

use std::fs::{self, DirEntry, Metadata, ReadDir};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::io::Errno;

use super::require_directory;
use crate::listing::{ListedObject, Page};

/// The directory entries that one page examines.
const PAGE_ENTRIES: usize = 1000;

/// Only root may read this directory of a volume. Any other unreadable one may hold objects, and is an error.
const LOST_AND_FOUND: &str = "lost+found";

/// A depth-first search. It follows symbolic links, as reads do.
pub(crate) struct Walk {
    prefix: String,
    /// The open directories, outermost first.
    levels: Vec<Level>,
}

struct Level {
    /// The start of the keys of the entries: empty, or ending with a slash.
    key: String,
    device_and_inode: (u64, u64),
    entries: ReadDir,
}

impl Walk {
    /// Starts in the innermost directory that `prefix` names in full.
    pub(super) fn start(root: &Path, prefix: String) -> io::Result<Self> {
        let key = prefix.trim_end_matches(|character| character != '/').to_owned();
        let mut walk = Self { prefix, levels: Vec::new() };
        if key.split_terminator('/').all(|name| !matches!(name, "" | "." | "..")) {
            let path = root.join(&key);
            if let Some(metadata) = if_present(&path, fs::metadata(&path))? {
                walk.enter(&path, key, &metadata)?;
            }
        }
        Ok(walk)
    }

    pub(super) fn next_page(mut self, root: &Path) -> io::Result<Page<Self>> {
        let mut objects = Vec::new();
        for _ in 0..PAGE_ENTRIES {
            let Some(level) = self.levels.last_mut() else { break };
            let Some(entry) = level.entries.next().transpose()? else {
                self.levels.pop();
                continue;
            };
            // No key can name a file whose name is not UTF-8.
            let key = entry.file_name().to_str().map(|name| format!("{}{name}", level.key));
            if let Some(key) = key.filter(|key| key.starts_with(&self.prefix)) {
                objects.extend(self.examine(&entry, key)?);
            }
        }
        // Without the root, every file looks deleted.
        require_directory(root)?;
        Ok(Page { objects, next: (!self.levels.is_empty()).then_some(self) })
    }

    /// Returns a regular file as an object, and enters a directory.
    fn examine(&mut self, entry: &DirEntry, key: String) -> io::Result<Option<ListedObject>> {
        let path = entry.path();
        let Some(metadata) = if_present(&path, fs::metadata(&path))? else { return Ok(None) };
        if metadata.is_dir() {
            return self.enter(&path, key + "/", &metadata).map(|()| None);
        }
        let modified_ms =
            metadata.mtime().saturating_mul(1000).saturating_add(metadata.mtime_nsec() / 1_000_000);
        Ok(metadata.is_file().then_some(ListedObject { key, bytes: metadata.len(), modified_ms }))
    }

    fn enter(&mut self, path: &Path, key: String, metadata: &Metadata) -> io::Result<()> {
        let device_and_inode = (metadata.dev(), metadata.ino());
        let is_cycle = path.is_symlink()
            && self.levels.iter().any(|level| level.device_and_inode == device_and_inode);
        if !is_cycle && let Some(entries) = if_present(path, fs::read_dir(path))? {
            self.levels.push(Level { key, device_and_inode, entries });
        }
        Ok(())
    }
}

/// Returns `None` if the error shows that `path` has no objects, and adds the path to any other error.
fn if_present<T>(path: &Path, result: io::Result<T>) -> io::Result<Option<T>> {
    let error = match result {
        Ok(value) => return Ok(Some(value)),
        Err(error) => error,
    };
    let kind = error.kind();
    let is_missing = matches!(kind, ErrorKind::NotFound | ErrorKind::NotADirectory);
    let is_lost_and_found = kind == ErrorKind::PermissionDenied && path.ends_with(LOST_AND_FOUND);
    let is_symlink_loop = Errno::from_io_error(&error) == Some(Errno::LOOP);
    if is_missing || is_lost_and_found || is_symlink_loop {
        return Ok(None);
    }
    Err(io::Error::new(kind, format!("{}: {error}", path.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lost_and_found_may_be_unreadable() {
        let denied =
            |path| if_present::<()>(Path::new(path), Err(ErrorKind::PermissionDenied.into()));
        assert_eq!(denied("/store/lost+found").unwrap(), None);
        assert!(denied("/store/topic").unwrap_err().to_string().starts_with("/store/topic: "));
    }
}
