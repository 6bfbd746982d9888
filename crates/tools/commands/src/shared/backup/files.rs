//! The files of a backup: listing them, computing their checksums and comparing them with the manifest.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader, Write};
use std::path::{Path, PathBuf};

use ottla_server::RealDisk;
use ottla_storage::Disk;
use ring::digest;
use serde::{Deserialize, Serialize};

use crate::failure::{Failure, Outcome, file_error, print_error};
use crate::io::output::show_bytes;

/// A mount point has this directory, and only root may read it.
pub(crate) const LOST_AND_FOUND: &str = "lost+found";
/// The files that file managers leave in the directories that they show.
const DESKTOP_FILES: [&str; 3] = [".DS_Store", "Thumbs.db", "desktop.ini"];
/// The number of components in the longest path of a backup: data directory, log and file.
const DEPTH_MAX: usize = 3;

/// The size and checksum of a file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Checksum {
    bytes: u64,
    sha256: String,
}

/// Checksums by path, relative to the backup directory.
pub(crate) type Checksums = BTreeMap<String, Checksum>;

/// Computes the [`Checksum`] of the bytes that it receives.
pub(crate) struct Hasher {
    context: digest::Context,
    bytes: u64,
}

/// The contents of a backup directory, without its manifest. Paths are relative to `root`.
///
/// A restore opens only listed files, so neither a manifest nor a symbolic link can lead it elsewhere.
#[derive(Debug)]
pub(crate) struct Listing {
    pub(crate) root: PathBuf,
    /// The sizes of the regular files.
    pub(crate) files: BTreeMap<String, u64>,
    pub(crate) directories: Vec<String>,
    /// Symbolic links, special files, and directories below [`DEPTH_MAX`].
    others: Vec<String>,
}

impl Checksum {
    pub(crate) fn of_file(path: &Path) -> Outcome<Self> {
        let mut hasher = Hasher::default();
        File::open(path)
            .and_then(|file| io::copy(&mut BufReader::with_capacity(1 << 20, file), &mut hasher))
            .map_err(|error| file_error(path, &error))?;
        Ok(hasher.finish())
    }

    pub(crate) fn sha256(self) -> String {
        self.sha256
    }
}

impl Default for Hasher {
    fn default() -> Self {
        Self { context: digest::Context::new(&digest::SHA256), bytes: 0 }
    }
}

impl Hasher {
    pub(crate) fn update(&mut self, bytes: &[u8]) {
        self.context.update(bytes);
        self.bytes += bytes.len() as u64;
    }

    pub(crate) fn finish(self) -> Checksum {
        let digest = self.context.finish();
        let sha256 = hex::encode(digest);
        Checksum { bytes: self.bytes, sha256 }
    }
}

impl Write for Hasher {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Listing {
    /// Lists a backup directory, without following symbolic links.
    pub(crate) fn read(root: &Path, manifest: &str) -> Outcome<Self> {
        let (files, directories, others) = (BTreeMap::new(), Vec::new(), Vec::new());
        let mut listing = Self { root: root.to_owned(), files, directories, others };
        let mut pending = vec![(String::new(), 1)];
        while let Some((prefix, depth)) = pending.pop() {
            let dir = root.join(&prefix);
            for entry in fs::read_dir(&dir).map_err(|error| file_error(&dir, &error))? {
                let entry = entry.map_err(|error| file_error(&dir, &error))?;
                let path = format!("{prefix}{}", entry.file_name().to_string_lossy());
                if path == manifest || path == LOST_AND_FOUND || is_desktop_file(&entry) {
                    continue;
                }
                let meta = entry.metadata().map_err(|error| file_error(&entry.path(), &error))?;
                if meta.is_file() {
                    listing.files.insert(path, meta.len());
                } else if meta.is_dir() && depth < DEPTH_MAX {
                    pending.push((format!("{path}/"), depth + 1));
                    listing.directories.push(path);
                } else {
                    listing.others.push(path);
                }
            }
        }
        Ok(listing)
    }

    /// Forgets the paths for which `is_wanted` is false.
    pub(crate) fn retain(&mut self, is_wanted: impl Fn(&str) -> bool) {
        self.files.retain(|path, _| is_wanted(path));
        self.directories.retain(|path| is_wanted(path));
        self.others.retain(|path| is_wanted(path));
    }

    /// Describes a defect of a file.
    pub(crate) fn defect(&self, path: &str, what: impl std::fmt::Display) -> String {
        format!("{}/{path} {what}", self.root.display())
    }

    /// Describes the entries that no backup contains: links and special files, and the files for which
    /// `is_expected` is false.
    pub(crate) fn unexpected(&self, is_expected: impl Fn(&str) -> bool) -> Vec<String> {
        let others = self.others.iter().map(|path| self.defect(path, "is not a regular file"));
        let extra = self.files.keys().filter(|path| !is_expected(path));
        others.chain(extra.map(|path| self.defect(path, "is not in the manifest"))).collect()
    }

    /// Reads every file, and describes each difference from `expected`.
    pub(crate) fn compare(&self, expected: &Checksums) -> Vec<String> {
        let differences = expected.iter().filter_map(|(path, expected)| {
            Some(self.defect(path, self.difference(path, expected)?))
        });
        differences.chain(self.unexpected(|path| expected.contains_key(path))).collect()
    }

    fn difference(&self, path: &str, expected: &Checksum) -> Option<String> {
        if path.split('/').any(|part| matches!(part, "" | "." | "..")) {
            return Some("is in the manifest, but is not a path inside the backup".to_owned());
        }
        let Some(&bytes) = self.files.get(path) else { return Some("is missing".to_owned()) };
        if bytes != expected.bytes {
            let what = if bytes < expected.bytes { "is truncated" } else { "has grown" };
            return Some(format!("{what}: it has {bytes} bytes, expected {}", expected.bytes));
        }
        match Checksum::of_file(&self.root.join(path)) {
            Ok(found) if found == *expected => None,
            Ok(_) => Some("is corrupt: its SHA-256 checksum differs from the manifest".to_owned()),
            Err(failure) => Some(format!("is unreadable: {failure}")),
        }
    }
}

/// Flushes everything under a directory to disk.
pub(crate) fn sync(disk: &RealDisk, dir: &Path) -> Outcome {
    // The number of files is unknown, so prefer one sync of the file system to any number of single ones.
    match disk.sync_tree(dir, usize::MAX) {
        Ok(true) => Ok(()),
        // The disk cannot sync the tree with one call, and has synced nothing.
        Ok(false) => sync_each(dir),
        Err(error) => Err(file_error(dir, &error)),
    }
}

fn sync_each(path: &Path) -> Outcome {
    let failed = |error: io::Error| file_error(path, &error);
    let file = File::open(path).map_err(failed)?;
    if file.metadata().map_err(failed)?.is_dir() {
        for entry in fs::read_dir(path).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            if entry.file_name() != LOST_AND_FOUND {
                sync_each(&entry.path())?;
            }
        }
    }
    ottla_platform::sync_all(&file).map_err(failed)
}

/// Whether a desktop system added the file. On foreign file systems and in archives, macOS stores a file's attributes
/// in `._NAME`. A directory with such a name may be a topic's log.
fn is_desktop_file(entry: &fs::DirEntry) -> bool {
    let name = entry.file_name();
    (DESKTOP_FILES.iter().any(|known| name == *known) || name.as_encoded_bytes().starts_with(b"._"))
        && entry.file_type().is_ok_and(|kind| kind.is_file())
}

/// Fails unless a directory is absent or empty, apart from `lost+found` and desktop files.
pub(crate) fn check_empty(dir: &Path) -> Outcome {
    let mut entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries.map_err(|error| file_error(dir, &error))?,
    };
    let is_ignored =
        |entry: fs::DirEntry| entry.file_name() == LOST_AND_FOUND || is_desktop_file(&entry);
    if entries.all(|entry| entry.is_ok_and(is_ignored)) {
        return Ok(());
    }
    let dir = dir.display();
    Err(Failure::Failed(format!("{dir} is not empty; existing data is never overwritten")))
}

/// Fails unless the file system of `dir` has `bytes` of free space.
pub(crate) fn check_space(dir: &Path, bytes: u64) -> Outcome {
    let space = RealDisk::default().space(dir).map_err(|error| file_error(dir, &error))?;
    if space.available < bytes {
        return Err(Failure::Failed(format!(
            "not enough disk space: {} required, {} free at {}",
            show_bytes(bytes),
            show_bytes(space.available),
            dir.display()
        )));
    }
    Ok(())
}

pub(crate) fn create_dir(dir: &Path) -> Outcome {
    ottla_platform::create_data_dir(dir).map_err(|error| file_error(dir, &error))
}

/// Creates the directory of one log. It must be new: a file system that ignores case would otherwise merge the
/// logs `Foo-0` and `foo-0`.
pub(crate) fn create_log_dir(dir: &Path) -> Outcome {
    ottla_platform::create_new_data_dir(dir).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => Failure::Failed(format!(
            "failed to create {}: it already exists; if two topic names differ only in case, use \
             a case-sensitive volume",
            dir.display()
        )),
        _ => file_error(dir, &error),
    })
}

/// Removes a file or a directory that a failed command has written. Prints a warning if it remains.
pub(crate) fn discard(path: &Path) {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    if let Some(error) = removed.err().filter(|error| error.kind() != io::ErrorKind::NotFound) {
        let path = path.display();
        print_error(format_args!("ottla: failed to remove the incomplete {path}: {error}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_omits_desktop_files_but_no_log() {
        let root = ottla_testkit::scratch("desktop-files");
        create_dir(&root.join("._topic-0")).unwrap();
        for name in ["._topics.json", "Thumbs.db", "._topic-0/._0.log", "._topic-0/0.log"] {
            fs::write(root.join(name), "").unwrap();
        }
        let listing = Listing::read(&root, "topics.json").unwrap();
        assert_eq!(Vec::from_iter(listing.files.into_keys()), ["._topic-0/0.log"]);
        fs::remove_dir_all(root).unwrap();
    }
}
