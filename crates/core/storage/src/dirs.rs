//! Log directories (`log.dirs`): their `meta.properties`, lock file, clean shutdown file and
//! partition directories. Kafka handles these in `LogManager` and `MetaPropertiesEnsemble`.

pub mod files;
mod format;
mod log_dirs;
mod meta;
mod names;
mod partition_metadata;
mod rename;
mod shutdown;

use std::io;
use std::path::{Path, PathBuf};

use ottla_protocol::Uuid;
use ottla_protocol::ids::BrokerId;

pub use self::format::{BOOTSTRAP_SNAPSHOT, FormatParams, Formatted, MetadataDir, format_dirs};
pub use self::log_dirs::{DirState, LogDir, LogDirs, OpenDirs};
pub use self::meta::{META_PROPERTIES, MetaProperties};
pub use self::names::{
    FoundLog, Listing, LogKind, METADATA_LOG, delete_dir_name, future_dir_name, list_logs,
    log_dir_name, parse_dir_name, remove_log, stray_dir_name,
};
pub use self::partition_metadata::{PARTITION_METADATA, PartitionMetadata};
pub use self::rename::{rename_log, rename_log_unsynced, sync_names};
pub use self::shutdown::{CLEAN_SHUTDOWN, CleanShutdown};

/// The name of the file, in the metadata log's directory, that stores this node's Raft epoch and
/// vote. The `raft` crate defines its format. Write it with [`files::replace`].
pub const QUORUM_STATE: &str = "quorum-state";

/// The name of the lock file that gives one process exclusive use of a log directory.
pub const LOCK: &str = ".lock";

/// An error in accessing or validating a log directory.
#[derive(Debug, thiserror::Error)]
pub enum DirsError {
    /// A disk operation failed.
    #[error("failed to {action} {path}: {source}")]
    Io {
        /// The operation that failed, such as "write".
        action: &'static str,
        /// The file or directory of the failed operation.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// A file has invalid content.
    #[error("{path} is invalid: {what}")]
    Malformed {
        /// The invalid file.
        path: PathBuf,
        /// A description of the problem and its remedy.
        what: String,
    },
    /// The directory has no `meta.properties`.
    #[error(
        "{path} is not formatted: meta.properties is missing; run the format command, or mount \
         the correct disk there"
    )]
    Unformatted {
        /// The unformatted directory.
        path: PathBuf,
    },
    /// The directory to format already has a `meta.properties`.
    #[error(
        "{path} is already formatted; use --ignore-formatted to skip it and format the other \
         directories"
    )]
    AlreadyFormatted {
        /// The formatted directory.
        path: PathBuf,
    },
    /// The directory belongs to another cluster.
    #[error(
        "{path} belongs to cluster {found}, expected cluster {expected}; log.dirs contains a \
         directory of another cluster"
    )]
    ClusterId {
        /// The log directory.
        path: PathBuf,
        /// The `cluster.id` in the directory's `meta.properties`.
        found: String,
        /// The cluster id of the other directories, or the one that the caller specified.
        expected: String,
    },
    /// The directory belongs to another node.
    #[error(
        "{path} belongs to node {found}, but node.id is {expected}; correct node.id or log.dirs"
    )]
    NodeId {
        /// The log directory.
        path: PathBuf,
        /// The `node.id` in the directory's `meta.properties`.
        found: BrokerId,
        /// The configured `node.id`.
        expected: BrokerId,
    },
    /// Two directories have the same `directory.id`, so one is a copy of the other.
    #[error("{first} and {second} have the same directory.id {id}; remove the one that is a copy")]
    DuplicateDirectoryId {
        /// The first directory with this id.
        first: PathBuf,
        /// The second directory with this id.
        second: PathBuf,
        /// The duplicated directory id.
        id: Uuid,
    },
    /// Another process holds the directory's lock.
    #[error(
        "{path} is in use by another process or node, which holds the lock on {path}/.lock; stop it, \
         or choose another directory"
    )]
    Locked {
        /// The locked directory.
        path: PathBuf,
    },
    /// A directory other than `metadata.log.dir` contains a metadata log.
    #[error(
        "{path} contains a {METADATA_LOG} directory, but metadata.log.dir is {expected}; point \
         metadata.log.dir to it, or remove the unused directory"
    )]
    MetadataElsewhere {
        /// The directory that contains the unexpected metadata log.
        path: PathBuf,
        /// The configured `metadata.log.dir`.
        expected: PathBuf,
    },
    /// The cluster id is empty, too long or has an unsupported character.
    #[error(
        "invalid cluster ID {0:?}: expected 1 to 255 letters, digits or characters of -_.+/=; \
         generate one with `kafka-storage random-uuid`"
    )]
    InvalidClusterId(String),
    /// A directory id with a reserved value.
    #[error("directory ID {0} is reserved; choose a random ID")]
    ReservedDirectoryId(Uuid),
    /// All log directories are offline.
    #[error("no log directory is usable; last error: {0}")]
    AllOffline(String),
    /// The partition directory to delete lacks the `-delete` suffix.
    #[error("{0} was not deleted because it is not marked for deletion")]
    NotMarked(PathBuf),
}

impl DirsError {
    /// Whether the operation may succeed later, because it only ran out of disk space or file
    /// descriptors. Any other I/O error takes the log directory offline.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::Io { source, .. } if crate::error::is_temporary(source))
    }

    /// Whether file descriptors ran out (EMFILE or ENFILE), which does not indicate a disk failure.
    #[must_use]
    pub fn is_out_of_files(&self) -> bool {
        matches!(self, Self::Io { source, .. } if crate::error::is_out_of_files(source))
    }
}

/// Adds the operation and the path to an I/O result.
pub(crate) trait At<T> {
    fn at(self, action: &'static str, path: &Path) -> Result<T, DirsError>;
}

impl<T> At<T> for io::Result<T> {
    fn at(self, action: &'static str, path: &Path) -> Result<T, DirsError> {
        self.map_err(|source| DirsError::Io { action, path: path.to_path_buf(), source })
    }
}
