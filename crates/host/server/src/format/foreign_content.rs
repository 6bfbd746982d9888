//! Keeps automatic formatting away from a directory that holds something else. A node would rename the subdirectories
//! that look like partitions, and mix its files with the others.

use std::fs::{self, DirEntry, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use ottla_config::{DEFAULT_REMOTE_DIRECTORY, keys};
use ottla_storage::dirs::{META_PROPERTIES, METADATA_LOG, parse_dir_name};

use crate::config::{Loaded, all_dirs};
use crate::error::StartError;

/// What file systems and storage appliances put on a fresh volume, besides hidden entries.
const OF_FRESH_VOLUMES: [&str; 9] = [
    "#recycle",
    "#snapshot",
    "$RECYCLE.BIN",
    "@eaDir",
    "System Volume Information",
    "aquota.group",
    "aquota.user",
    "desktop.ini",
    "lost+found",
];

/// Rejects the node's unformatted directories unless they are empty, or hold a broker's data.
pub(crate) fn check(loaded: &Loaded) -> Result<(), StartError> {
    let dirs = all_dirs(&loaded.config);
    let (formatted, unformatted): (Vec<_>, Vec<_>) =
        dirs.iter().partition(|dir| dir.join(META_PROPERTIES).exists());
    let own = own_paths(loaded, &dirs);
    for dir in unformatted {
        // The formatting reports a directory that cannot be read.
        let entries: Vec<DirEntry> = fs::read_dir(dir).into_iter().flatten().flatten().collect();
        let is_replica = |entry: &DirEntry| entry.path().join("partition.metadata").exists();
        let has_own_data = dir.join(METADATA_LOG).exists()
            || (!formatted.is_empty() && entries.iter().any(is_replica));
        let foreign =
            entries.iter().filter(|entry| is_foreign(entry, &own)).map(DirEntry::file_name).min();
        if let Some(name) = foreign.filter(|_| !has_own_data) {
            return Err(StartError::Format(format!(
                "{} is not a broker's data directory, but holds {}; specify an empty directory, or format this one with \
                 `ottla storage format`",
                dir.display(),
                name.display()
            )));
        }
    }
    Ok(())
}

/// The files and directories that the node itself uses, with the directories that lead to them.
fn own_paths(loaded: &Loaded, dirs: &[PathBuf]) -> Vec<Metadata> {
    let config = &loaded.config;
    let remote =
        config.text("ottla.remote.storage.url").and_then(|url| url.trim().strip_prefix("file://"));
    let named = [config.get(keys::OTTLA_AUDIT_LOG_FILE), "/dev/stdout", "/dev/stderr"]
        .into_iter()
        .chain(remote);
    let paths = named.map(Path::new).chain(dirs.iter().chain(&loaded.file).map(PathBuf::as_path));
    paths.flat_map(Path::ancestors).filter_map(|path| path.metadata().ok()).collect()
}

fn is_foreign(entry: &DirEntry, own: &[Metadata]) -> bool {
    let (path, name) = (entry.path(), entry.file_name());
    let name = name.to_string_lossy();
    let is_own =
        |found: Metadata| own.iter().any(|it| (it.dev(), it.ino()) == (found.dev(), found.ino()));
    if path.metadata().is_ok_and(is_own) {
        return false;
    }
    if path.is_dir() && parse_dir_name(&name).is_some() {
        return true;
    }
    let is_empty_dir = path.read_dir().is_ok_and(|mut entries| entries.next().is_none());
    // An interrupted formatting leaves a temporary `meta.properties`.
    let is_left_over = name.starts_with(META_PROPERTIES) || name == DEFAULT_REMOTE_DIRECTORY;
    !(name.starts_with('.') || OF_FRESH_VOLUMES.contains(&&*name) || is_empty_dir || is_left_over)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Options;

    /// Checks a log directory with these files. The node's audit log is among them.
    fn check_files(files: &[&str]) -> Result<(), String> {
        let scratch = tempfile::tempdir().unwrap();
        let dir = scratch.path();
        for file in files.iter().map(|name| dir.join(name)) {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, "").unwrap();
        }
        let audit_log =
            ("ottla.audit.log.file".to_owned(), dir.join("logs/audit").display().to_string());
        let options = Options {
            data_dir: Some(dir.to_owned()),
            overrides: vec![audit_log],
            ..Options::default()
        };
        check(&options.load().unwrap()).map_err(|error| error.to_string())
    }

    #[test]
    fn an_unformatted_directory_must_hold_nothing_else() {
        for file in [
            "backup-2024/a",
            "invoices/a",
            "notes.txt",
            ".cache-1/a",
            "orders-0/partition.metadata",
        ] {
            let error = check_files(&["lost+found/a", file]).unwrap_err();
            assert!(
                error.contains(&format!("holds {};", file.split('/').next().unwrap())),
                "{error}"
            );
        }
        for files in [
            &["lost+found/a", ".snapshot/a", ".lock", "meta.properties.tmp", "logs/audit"][..],
            &["meta.properties", "backup-2024/a"],
            &["__cluster_metadata-0/quorum-state", "orders-0/partition.metadata"],
        ] {
            assert_eq!(check_files(files), Ok(()));
        }
    }
}
