//! Checks the identity of a node's directories, and locks them for a start.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_config::BrokerConfig;
use ottla_platform::FileLock;
use ottla_protocol::ids::BrokerId;
use ottla_storage::Disk;
use ottla_storage::dirs::{DirState, DirsError, LOCK, LogDirs, OpenDirs};
use rustix::fs::Access;

use crate::config::{Loaded, all_dirs};
use crate::env::disk::RealDisk;
use crate::error::StartError;
use crate::format;
use crate::format_command::FormatCommand;
use crate::random::random_uuid;

/// Checks what [`open_dirs`] checks, without locking.
pub(super) fn check(loaded: &Loaded) -> Result<(), StartError> {
    let (config, disk) = (&loaded.config, RealDisk::default());
    let paths = all_dirs(config);
    let plan = plan(config, &paths)?;
    if loaded.formats {
        format::foreign_content::check(loaded)?;
    }
    let dirs = match LogDirs::inspect(&disk, &plan) {
        Err(DirsError::Unformatted { .. }) if loaded.formats => return Ok(()),
        inspected => inspected.map_err(|error| with_advice(&disk, loaded, error))?.1,
    };
    for dir in dirs {
        if let DirState::Offline(reason) = dir.state() {
            tracing::warn!("log directory {} is unusable: {reason}", dir.path().display());
        }
    }
    // A lock file that another user left behind prevents locking, as does a read-only directory.
    let lock = plan.metadata_dir.join(LOCK);
    let path = if lock.exists() { lock } else { plan.metadata_dir.to_owned() };
    let writable = rustix::fs::access(&path, Access::WRITE_OK);
    writable
        .map_err(|error| DirsError::Io { action: "write to", path, source: error.into() }.into())
}

/// Whether a node, Kafka or Ottla, has locked one of the directories.
pub(super) fn are_locked(config: &BrokerConfig) -> bool {
    all_dirs(config).iter().any(|dir| FileLock::is_held(&dir.join(LOCK)))
}

/// Validates and locks the node's directories.
pub(crate) fn open_dirs(disk: &Arc<dyn Disk>, loaded: &Loaded) -> Result<LogDirs, StartError> {
    let paths = all_dirs(&loaded.config);
    let opened = LogDirs::open(Arc::clone(disk), &plan(&loaded.config, &paths)?, &mut random_uuid);
    let dirs = opened.map_err(|error| with_advice(&**disk, loaded, error))?;
    for path in &paths {
        tracing::info!("data directory {}", path.display());
    }
    Ok(dirs)
}

fn plan<'a>(config: &'a BrokerConfig, paths: &'a [PathBuf]) -> Result<OpenDirs<'a>, StartError> {
    let metadata_dir = Path::new(config.metadata_log_dir());
    // Fail only if the metadata directory is not a directory; any other bad path just goes offline.
    format::check_is_dir(metadata_dir)?;
    Ok(OpenDirs { paths, metadata_dir, node_id: BrokerId(config.node_id()), cluster_id: None })
}

fn with_advice(disk: &dyn Disk, loaded: &Loaded, error: DirsError) -> StartError {
    match error {
        DirsError::Unformatted { path } => {
            let command = FormatCommand::for_node(disk, &loaded.config, loaded.file.as_deref());
            StartError::Unformatted { path, command }
        }
        error => StartError::Dirs(error),
    }
}
