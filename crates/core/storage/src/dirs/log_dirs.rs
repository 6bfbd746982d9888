//! Validates and locks a node's log directories, like Kafka's `MetaPropertiesEnsemble` and
//! `LogManager.lockLogDirs`, and tracks which are offline.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_protocol::Uuid;
use ottla_protocol::ids::BrokerId;

use super::format::check_id;
use super::{At, CleanShutdown, DirsError, LOCK, META_PROPERTIES, METADATA_LOG, MetaProperties};
use crate::disk::Disk;
use crate::location::{ext, parse_name};

/// Whether a log directory is online.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DirState {
    /// The directory is usable.
    Online,
    /// The directory failed for the given reason, and stays offline until a restart.
    Offline(String),
}

/// One log directory, with its id, state and lock.
pub struct LogDir {
    path: PathBuf,
    directory_id: Option<Uuid>,
    state: DirState,
    lock: Option<Box<dyn Send + Sync>>,
}

/// A directory with its `meta.properties`; `None` if the directory is offline.
type Identified = (LogDir, Option<MetaProperties>);

/// All log directories of a node.
pub struct LogDirs {
    disk: Arc<dyn Disk>,
    dirs: Vec<LogDir>,
    cluster_id: String,
    node_id: BrokerId,
}

/// The arguments of [`LogDirs::open`].
#[derive(Debug, Clone, Copy)]
pub struct OpenDirs<'a> {
    /// The distinct paths of `log.dirs` and `metadata.log.dir`.
    pub paths: &'a [PathBuf],
    /// `metadata.log.dir`, by default the first of `log.dirs`.
    pub metadata_dir: &'a Path,
    /// The configured `node.id`.
    pub node_id: BrokerId,
    /// The expected cluster id. If `None`, the directories only have to agree with each other.
    pub cluster_id: Option<&'a str>,
}

impl LogDirs {
    /// Validates each directory's `meta.properties` and locks the directory. As in Kafka, an
    /// unreadable directory goes offline, unless it holds the metadata log or is the last usable
    /// directory. A directory without an id (from before KIP-858) gets one from `fresh_id`.
    ///
    /// # Errors
    /// A directory is unformatted, belongs to another cluster or node, duplicates a directory id,
    /// is locked, or holds an unexpected metadata log; or no directory is usable.
    pub fn open(
        disk: Arc<dyn Disk>,
        plan: &OpenDirs<'_>,
        fresh_id: &mut dyn FnMut() -> Uuid,
    ) -> Result<Self, DirsError> {
        let (cluster_id, dirs) = Self::identify_all(&*disk, plan)?;
        let mut opened = Vec::new();
        for (mut dir, meta) in dirs {
            if let Some(meta) = meta {
                dir.claim(&*disk, meta, fresh_id, plan.metadata_dir)?;
            }
            opened.push(dir);
        }
        let opened = Self { disk, dirs: opened, cluster_id, node_id: plan.node_id };
        opened.check_any_online()?;
        Ok(opened)
    }

    /// Runs the checks of [`Self::open`] without locking or writing. Returns the cluster id and the
    /// directories.
    ///
    /// # Errors
    /// As for [`Self::open`], except that a directory may be in use.
    pub fn inspect(
        disk: &dyn Disk,
        plan: &OpenDirs<'_>,
    ) -> Result<(String, Vec<LogDir>), DirsError> {
        let (cluster_id, dirs) = Self::identify_all(disk, plan)?;
        Ok((cluster_id, dirs.into_iter().map(|(dir, _)| dir).collect()))
    }

    fn identify_all(
        disk: &dyn Disk,
        plan: &OpenDirs<'_>,
    ) -> Result<(String, Vec<Identified>), DirsError> {
        let mut cluster_id = plan.cluster_id.map(str::to_owned);
        let mut dirs = Vec::new();
        let mut ids = Vec::new();
        let mut last_error = String::new();
        for path in plan.paths {
            let (meta, state) = match identify(disk, path, plan, &mut cluster_id) {
                Ok(meta) => (Some(meta), DirState::Online),
                Err(error @ DirsError::Io { .. })
                    if path != plan.metadata_dir && !error.is_out_of_files() =>
                {
                    last_error = error.to_string();
                    (None, DirState::Offline(last_error.clone()))
                }
                Err(error) => return Err(error),
            };
            let directory_id = meta.as_ref().and_then(|meta| meta.directory_id);
            if let Some(id) = directory_id {
                check_id(&mut ids, path, id)?;
            }
            dirs.push((LogDir { path: path.clone(), directory_id, state, lock: None }, meta));
        }
        let is_any_online = dirs.iter().any(|(_, meta)| meta.is_some());
        if is_any_online && let Some(cluster_id) = cluster_id {
            return Ok((cluster_id, dirs));
        }
        Err(DirsError::AllOffline(last_error))
    }

    /// The cluster's id.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// Returns the id of this node.
    #[must_use]
    pub const fn node_id(&self) -> BrokerId {
        self.node_id
    }

    /// The directories, in the order of the configuration.
    #[must_use]
    pub fn dirs(&self) -> &[LogDir] {
        &self.dirs
    }

    /// Returns the online directories.
    pub fn online(&self) -> impl Iterator<Item = &LogDir> {
        self.dirs.iter().filter(|dir| dir.is_online())
    }

    /// The directory at `path`.
    #[must_use]
    pub fn by_path(&self, path: &Path) -> Option<&LogDir> {
        self.dirs.iter().find(|dir| dir.path == path)
    }

    /// Returns the directory with the given id. A directory with an unreadable `meta.properties`
    /// has no id.
    #[must_use]
    pub fn by_id(&self, id: Uuid) -> Option<&LogDir> {
        self.dirs.iter().find(|dir| dir.directory_id == Some(id))
    }

    /// Takes a directory offline until a restart, and returns whether it was online. If it is
    /// already offline, `reason` is ignored. The directory stays locked, since its files may still
    /// be open.
    pub fn set_offline(&mut self, path: &Path, reason: String) -> bool {
        let dir = self.dirs.iter_mut().find(|dir| dir.path == path && dir.is_online());
        let Some(dir) = dir else { return false };
        dir.state = DirState::Offline(reason);
        true
    }

    /// Returns the previous broker epoch if all directories were shut down cleanly in that epoch
    /// (KIP-966). `None` means that the node may have lost acknowledged records. Call this before
    /// [`CleanShutdown::delete`].
    #[must_use]
    pub fn previous_broker_epoch(&self) -> Option<i64> {
        let mut epochs = self.dirs.iter().map(|dir| {
            if !dir.is_online() {
                return None;
            }
            let clean_shutdown = CleanShutdown::read(&*self.disk, &dir.path).ok().flatten()?;
            clean_shutdown.broker_epoch
        });
        let first = epochs.next().flatten()?;
        let do_all_agree = epochs.all(|epoch| epoch == Some(first));
        do_all_agree.then_some(first)
    }

    /// Writes the clean shutdown file to each online directory, and deletes the lock files. All
    /// logs must be closed and all checkpoints written. Returns the directories where the write
    /// failed; the next startup recovers their logs.
    pub fn close(self, clean: CleanShutdown) -> Vec<(PathBuf, DirsError)> {
        let mut failed = Vec::new();
        for dir in self.dirs {
            if dir.is_online()
                && let Err(error) = clean.write(&*self.disk, &dir.path)
            {
                failed.push((dir.path.clone(), error));
            }
            if dir.lock.is_some() {
                // Delete the lock file, as Kafka does. A failure is harmless, because an unlocked
                // file blocks no one.
                let _ = self.disk.remove_file(&dir.path.join(LOCK));
            }
        }
        failed
    }

    fn check_any_online(&self) -> Result<(), DirsError> {
        let mut last = String::new();
        for dir in &self.dirs {
            match &dir.state {
                DirState::Online => return Ok(()),
                DirState::Offline(reason) => last.clone_from(reason),
            }
        }
        Err(DirsError::AllOffline(last))
    }
}

impl LogDir {
    /// Returns the path of the directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the directory id; `None` if `meta.properties` was unreadable.
    #[must_use]
    pub const fn directory_id(&self) -> Option<Uuid> {
        self.directory_id
    }

    /// Returns whether the directory is online, or why it is offline.
    #[must_use]
    pub const fn state(&self) -> &DirState {
        &self.state
    }

    /// Whether the directory is online.
    #[must_use]
    pub fn is_online(&self) -> bool {
        self.state == DirState::Online
    }

    /// Locks the directory, and assigns it a directory id if it has none.
    fn claim(
        &mut self,
        disk: &dyn Disk,
        meta: MetaProperties,
        fresh_id: &mut dyn FnMut() -> Uuid,
        metadata_dir: &Path,
    ) -> Result<(), DirsError> {
        let claimed = match disk.lock(&self.path.join(LOCK)) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                return Err(DirsError::Locked { path: self.path.clone() });
            }
            Err(error) => Err(error).at("lock", &self.path.join(LOCK)),
            Ok(lock) => {
                self.lock = Some(lock);
                self.ensure_directory_id(disk, meta, fresh_id)
            }
        };
        match claimed {
            Err(error) if self.path == metadata_dir || error.is_out_of_files() => Err(error),
            Err(error) => {
                self.state = DirState::Offline(error.to_string());
                Ok(())
            }
            Ok(()) => Ok(()),
        }
    }

    fn ensure_directory_id(
        &mut self,
        disk: &dyn Disk,
        mut meta: MetaProperties,
        fresh_id: &mut dyn FnMut() -> Uuid,
    ) -> Result<(), DirsError> {
        if meta.directory_id.is_none() {
            meta.directory_id = Some(fresh_id());
            meta.write(disk, &self.path)?;
        }
        self.directory_id = meta.directory_id;
        Ok(())
    }
}

/// Reads a directory's `meta.properties`, and checks it against the expected node and cluster ids.
fn identify(
    disk: &dyn Disk,
    path: &Path,
    plan: &OpenDirs<'_>,
    cluster_id: &mut Option<String>,
) -> Result<MetaProperties, DirsError> {
    let path_buf = || path.to_path_buf();
    let Some(meta) = MetaProperties::read(disk, path)? else {
        return Err(DirsError::Unformatted { path: path_buf() });
    };
    if meta.predates_kraft() {
        check_migrated(disk, path, plan.metadata_dir)?;
    }
    if meta.node_id != plan.node_id {
        let (found, expected) = (meta.node_id, plan.node_id);
        return Err(DirsError::NodeId { path: path_buf(), found, expected });
    }
    let expected = cluster_id.get_or_insert_with(|| meta.cluster_id.clone());
    if meta.cluster_id != *expected {
        let (found, expected) = (meta.cluster_id, expected.clone());
        return Err(DirsError::ClusterId { path: path_buf(), found, expected });
    }
    let metadata = path.join(METADATA_LOG);
    if path != plan.metadata_dir && disk.exists(&metadata).at("look for", &metadata)? {
        let expected = plan.metadata_dir.to_path_buf();
        return Err(DirsError::MetadataElsewhere { path: path_buf(), expected });
    }
    Ok(meta)
}

/// Checks that the log directory `path`, which a ZooKeeper-based broker created, was migrated to
/// KRaft. The check fails if the node has no metadata log segment. Without the migrated metadata,
/// the broker would treat all of its partitions as stray.
fn check_migrated(disk: &dyn Disk, path: &Path, metadata_dir: &Path) -> Result<(), DirsError> {
    let log = metadata_dir.join(METADATA_LOG);
    if disk.exists(&log).at("look for", &log)?
        && disk
            .list(&log)
            .at("list", &log)?
            .iter()
            .any(|entry| matches!(parse_name(&entry.name), Some((_, ext::LOG))))
    {
        return Ok(());
    }
    let what = "version 0 was written by a ZooKeeper-based broker, and the node has no metadata \
                log; migrate that cluster to KRaft with Kafka 3.9 first or, if it is migrated, \
                set version=1 and rename broker.id to node.id";
    Err(DirsError::Malformed { path: path.join(META_PROPERTIES), what: what.to_owned() })
}
