//! Finds and formats the directories that a node has lost.

use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};

use ottla_config::BrokerConfig;
use ottla_protocol::Uuid;
use ottla_server::{FirstVoters, Format, RealDisk, all_dirs};
use ottla_storage::dirs::{
    BOOTSTRAP_SNAPSHOT, LOCK, META_PROPERTIES, METADATA_LOG, MetaProperties,
};

use crate::failure::{Failure, Outcome, failed, file_error};

/// Returns the node's unformatted directories. Fails if one holds data, or if a formatted one belongs to
/// another node or cluster.
pub(super) fn lost(config: &BrokerConfig, cluster_id: &str) -> Outcome<Vec<PathBuf>> {
    let (all, node) = (all_dirs(config), config.node_id());
    let mut lost = Vec::new();
    for dir in &all {
        match MetaProperties::read(&RealDisk::default(), dir).map_err(failed)? {
            Some(meta) if meta.cluster_id == cluster_id && meta.node_id.0 == node => {}
            Some(meta) => {
                return Err(Failure::Failed(format!(
                    "{} belongs to node {} of cluster {}, not to node {node} of cluster \
                     {cluster_id}; check --config and --brokers",
                    dir.display(),
                    meta.node_id,
                    meta.cluster_id
                )));
            }
            None => {
                check_empty(dir, &all)?;
                lost.push(dir.clone());
            }
        }
    }
    Ok(lost)
}

/// The id of the metadata directory, which identifies the node in the quorum.
pub(super) fn metadata_directory_id(config: &BrokerConfig) -> Outcome<Uuid> {
    let dir = Path::new(config.metadata_log_dir());
    let meta = MetaProperties::read(&RealDisk::default(), dir).map_err(failed)?;
    let missing = || failed(format!("{}/{META_PROPERTIES} has no directory.id", dir.display()));
    meta.and_then(|meta| meta.directory_id).ok_or_else(missing)
}

/// Formats the `lost` directories for a node that joins the cluster. If root runs this, the new files get the
/// owner of their directory, or of its nearest existing parent.
pub(super) fn format(config: &BrokerConfig, cluster_id: &str, lost: &[PathBuf]) -> Outcome {
    let owner = |dir: &PathBuf| dir.ancestors().find_map(|path| path.metadata().ok());
    let owners: Vec<_> = lost.iter().map(owner).collect();
    let format = Format {
        cluster_id: Some(cluster_id.to_owned()),
        voters: FirstVoters::Others,
        ignore_formatted: true,
        ..Format::default()
    };
    ottla_server::format(&RealDisk::default(), config, &format, &[]).map_err(failed)?;
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    for (dir, owner) in lost.iter().zip(owners).filter_map(|(dir, owner)| Some((dir, owner?))) {
        let log = dir.join(METADATA_LOG);
        let written = [dir.clone(), dir.join(META_PROPERTIES), log.join(BOOTSTRAP_SNAPSHOT), log];
        for path in written.iter().filter(|path| path.exists()) {
            lchown(path, Some(owner.uid()), Some(owner.gid()))
                .map_err(|error| file_error(path, &error))?;
        }
    }
    Ok(())
}

/// Accepts only what a new file system, a failed start or an interrupted format leaves in a directory.
fn check_empty(dir: &Path, configured: &[PathBuf]) -> Outcome {
    let starts_with = |path: &Path, prefix: &str| {
        path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(prefix))
    };
    for path in children(dir)? {
        let is_harmless = if path.ends_with(METADATA_LOG) {
            children(&path)?.iter().all(|file| starts_with(file, BOOTSTRAP_SNAPSHOT))
        } else {
            ["lost+found", LOCK].iter().any(|name| path.ends_with(name))
                || starts_with(&path, META_PROPERTIES)
                || configured.iter().any(|other| other.starts_with(&path))
        };
        if !is_harmless {
            return Err(Failure::Failed(format!(
                "{} has no {META_PROPERTIES} but is not empty: it contains {}. Restore that file, \
                 or move the contents away",
                dir.display(),
                path.display()
            )));
        }
    }
    Ok(())
}

fn children(dir: &Path) -> Outcome<Vec<PathBuf>> {
    let paths = dir.read_dir().and_then(|all| all.map(|entry| Ok(entry?.path())).collect());
    match paths {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
        paths => paths.map_err(|error| file_error(dir, &error)),
    }
}
