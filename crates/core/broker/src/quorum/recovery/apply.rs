//! Installs a plan's snapshot on one node.
//!
//! A marker file keeps the node from starting meanwhile. The directory is readable after every step: it holds the
//! old metadata until the snapshot has its name, and the new metadata from then on. So both the same plan and a
//! new one can finish an interrupted recovery.

use std::path::{Path, PathBuf};

use ottla_metadata::RecoveryHistory;
use ottla_protocol::Uuid;
use ottla_protocol::ids::PartitionIndex;
use ottla_raft::QuorumState;
use ottla_storage::Disk;
use ottla_storage::dirs::{
    DirsError, PartitionMetadata, files, log_dir_name, rename_log, sync_names,
};

use super::collect::stored_topic_id;
use super::partitions::last_copies;
use super::{Plan, RecoveryError, StoppedNode};
use crate::quorum::{QuorumError, snapshot, state_file};

/// The file in the metadata log that keeps a node from starting until it has applied a plan.
pub const MARKER: &str = "recovery-incomplete";

impl StoppedNode {
    /// Checks that the plan has this node's current report, or that the node has not run since it applied the plan.
    ///
    /// # Errors
    /// The node's report is missing or stale.
    pub fn check(&self, plan: &Plan) -> Result<(), RecoveryError> {
        let current = &self.report;
        let id = current.node_id();
        let cause = match plan.reports.iter().find(|report| report.node_id() == id) {
            None => format!("node {id} has no report"),
            Some(planned) if planned.node.cluster_id != current.node.cluster_id => format!(
                "the reports belong to cluster {}, but node {id} to cluster {}",
                planned.node.cluster_id, current.node.cluster_id
            ),
            Some(planned) if planned.has_state_of(current) || self.has_snapshot_of(plan) => {
                return Ok(());
            }
            Some(_) => {
                format!("the report of node {id} is stale: the node has run or changed since")
            }
        };
        Err(RecoveryError::Rejected(format!(
            "{cause}; stop all nodes, and collect all reports again"
        )))
    }

    /// Applies the plan, or finishes applying it. Returns the directory with the previous metadata files.
    ///
    /// # Errors
    /// [`Self::check`] or a disk operation fails.
    pub fn apply(&self, plan: &Plan) -> Result<PathBuf, RecoveryError> {
        self.check(plan)?;
        let disk = &*self.disk;
        let dir = &self.metadata_log;
        let key = plan.counters.snapshot;
        let bytes = snapshot::to_bytes(key, &plan.image, plan.voters.as_ref())?;
        files::create_dir(disk, dir)?;
        files::replace(disk, &dir.join(MARKER), b"")?;
        self.label_unknown_logs(plan)?;
        snapshot::store(disk, dir, key, &bytes)?;
        self.keep_last_copies(plan)?;
        // A directory that was migrated from ZooKeeper is valid only with a segment.
        let segment = format!("{:020}.log", key.end.0);
        files::replace(disk, &dir.join(&segment), b"")?;
        let previous = dir.join(format!("before-recovery-{:016x}", plan.id));
        set_aside(disk, dir, &previous, &[MARKER, &segment, &snapshot::file_name(key)])?;
        let state = QuorumState { epoch: key.epoch, leader: None, voted: None };
        let kraft_version = i16::from(plan.voters.is_some());
        let text = state.to_text(kraft_version, &plan.voters.clone().unwrap_or_default());
        let writes_backup = false;
        state_file::write(disk, dir, &text, writes_backup)?;
        files::remove(disk, &dir.join(MARKER))?;
        Ok(previous)
    }

    /// Whether the plan's snapshot is installed, and the node has neither appended nor voted since.
    fn has_snapshot_of(&self, plan: &Plan) -> bool {
        RecoveryHistory::read(&self.report.image).latest_id() == Some(plan.id)
            && self.report.position() == plan.counters.snapshot
            && self.report.node.election_epoch <= plan.counters.snapshot.epoch.0
    }

    /// Renames the logs of [`super::Risk::RemovedLog`], which the next start would delete.
    fn keep_last_copies(&self, plan: &Plan) -> Result<(), DirsError> {
        for (name, log) in last_copies(&self.report, &plan.image, &plan.partitions) {
            if let Some(dir) = self.dirs.by_id(Uuid(log.directory_id)) {
                let stray = format!("{}-stray", name.trim_end_matches("-delete"));
                rename_log(&*self.disk, dir.path(), name, &stray)?;
            }
        }
        Ok(())
    }

    /// Stores the topic ids that only the old metadata knows. The broker would otherwise take such a log for
    /// one of a newer topic with the same name.
    fn label_unknown_logs(&self, plan: &Plan) -> Result<(), DirsError> {
        for log in self.report.node.replicas.iter().filter(|log| !log.is_future) {
            let unknown = log.topic_id.map(Uuid).filter(|id| plan.image.topic_by_id(*id).is_none());
            let Some((topic_id, dir)) = unknown.zip(self.dirs.by_id(Uuid(log.directory_id))) else {
                continue;
            };
            let path = dir.path().join(log_dir_name(&log.topic, PartitionIndex(log.partition)));
            if stored_topic_id(&*self.disk, &path)?.is_none() {
                PartitionMetadata { topic_id }.write(&*self.disk, &path)?;
            }
        }
        Ok(())
    }
}

/// Fails if a recovery of the metadata log in `dir` was interrupted.
pub(in crate::quorum) fn check_complete(disk: &dyn Disk, dir: &Path) -> Result<(), DirsError> {
    if files::read(disk, &dir.join(MARKER))?.is_none() {
        return Ok(());
    }
    let what = "`ottla storage recover`, `restore` or `standalone` was interrupted; run it again";
    Err(DirsError::Malformed { path: dir.to_owned(), what: what.to_owned() })
}

/// Moves the files of `dir` to `target`, except those in `kept`. Never replaces a file in `target`.
fn set_aside(disk: &dyn Disk, dir: &Path, target: &Path, kept: &[&str]) -> Result<(), QuorumError> {
    files::create_dir(disk, target)?;
    let entries = disk.list(dir).map_err(|error| QuorumError::io("list", dir, error))?;
    for entry in
        entries.iter().filter(|entry| !entry.is_dir && !kept.contains(&entry.name.as_str()))
    {
        let (from, mut to) = (dir.join(&entry.name), target.join(&entry.name));
        let failed = |error| QuorumError::io("move", &from, error);
        while disk.exists(&to).map_err(failed)? {
            to.as_mut_os_string().push("~");
        }
        disk.rename(&from, &to).map_err(failed)?;
    }
    sync_names(disk, target)?;
    // The moves must be durable before a new `quorum-state` takes the name of the old one.
    Ok(sync_names(disk, dir)?)
}
