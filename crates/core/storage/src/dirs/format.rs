//! Formats log directories by writing `meta.properties` and the bootstrap snapshot, like Kafka's
//! `Formatter`.

use std::path::{Path, PathBuf};

use ottla_protocol::Uuid;
use ottla_protocol::ids::BrokerId;

use super::meta::is_reserved;
use super::{DirsError, METADATA_LOG, MetaProperties, files};
use crate::disk::Disk;

/// The snapshot in the metadata log's directory that holds the cluster's first records.
pub const BOOTSTRAP_SNAPSHOT: &str = "00000000000000000000-0000000000.checkpoint";

/// The arguments of [`format_dirs`].
#[derive(Debug, Clone, Copy)]
pub struct FormatParams<'a> {
    /// The cluster's id: a [`Uuid`] in its text form.
    pub cluster_id: &'a str,
    /// The `node.id` to write to `meta.properties`.
    pub node_id: BrokerId,
    /// The distinct paths of `log.dirs` and `metadata.log.dir`, each with the directory id to
    /// assign if it is unformatted.
    pub dirs: &'a [(PathBuf, Uuid)],
    /// The metadata directory to bootstrap; `None` on a node that is only a broker.
    pub metadata: Option<MetadataDir<'a>>,
    /// Whether to skip formatted directories instead of failing.
    pub ignore_formatted: bool,
}

/// The location and initial snapshot of the metadata log.
#[derive(Debug, Clone, Copy)]
pub struct MetadataDir<'a> {
    /// `metadata.log.dir`, which must be one of [`FormatParams::dirs`].
    pub path: &'a Path,
    /// The bytes of [`BOOTSTRAP_SNAPSHOT`].
    pub snapshot: &'a [u8],
}

/// The result of [`format_dirs`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Formatted {
    /// The directories that this call formatted, sorted.
    pub new: Vec<PathBuf>,
    /// Directories that were formatted before and were left as they are, sorted.
    pub old: Vec<PathBuf>,
}

/// Formats the unformatted directories, with the same checks as `kafka-storage format`.
/// `meta.properties` is written last, because its presence marks a directory as formatted.
///
/// # Errors
/// A directory is already formatted (without `ignore_formatted`) or belongs to another cluster or
/// node, an id is invalid, or I/O failed. All checks precede the first write.
pub fn format_dirs(disk: &dyn Disk, params: &FormatParams<'_>) -> Result<Formatted, DirsError> {
    let FormatParams { cluster_id, node_id, metadata, .. } = *params;
    // Kafka does not require a UUID, and many Compose files use a name.
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.+/=".contains(c);
    if !(1..=255).contains(&cluster_id.len()) || !cluster_id.chars().all(is_allowed) {
        return Err(DirsError::InvalidClusterId(cluster_id.to_owned()));
    }
    let mut dirs: Vec<&(PathBuf, Uuid)> = params.dirs.iter().collect();
    dirs.sort();
    let (mut done, mut ids) = (Formatted::default(), Vec::new());
    for (path, id) in dirs.iter().copied() {
        let id = match MetaProperties::read(disk, path)? {
            Some(found) => {
                check_formatted(path, &found, params)?;
                done.old.push(path.clone());
                found.directory_id
            }
            None => {
                done.new.push(path.clone());
                Some(*id)
            }
        };
        if let Some(id) = id {
            check_id(&mut ids, path, id)?;
        }
    }
    for (path, id) in dirs.iter().copied().filter(|(path, _)| done.new.contains(path)) {
        files::create_dir(disk, path)?;
        if let Some(metadata) = metadata.filter(|metadata| metadata.path == path) {
            let log = path.join(METADATA_LOG);
            files::create_dir(disk, &log)?;
            files::replace(disk, &log.join(BOOTSTRAP_SNAPSHOT), metadata.snapshot)?;
        }
        let (cluster_id, directory_id) = (cluster_id.to_owned(), Some(*id));
        let meta = MetaProperties { cluster_id, node_id, directory_id, unknown: Vec::new() };
        meta.write(disk, path)?;
    }
    Ok(done)
}

fn check_formatted(
    path: &Path,
    found: &MetaProperties,
    params: &FormatParams<'_>,
) -> Result<(), DirsError> {
    let path = path.to_path_buf();
    if !params.ignore_formatted {
        return Err(DirsError::AlreadyFormatted { path });
    }
    if found.cluster_id != params.cluster_id {
        let (found, expected) = (found.cluster_id.clone(), params.cluster_id.to_owned());
        return Err(DirsError::ClusterId { path, found, expected });
    }
    if found.node_id != params.node_id {
        return Err(DirsError::NodeId { path, found: found.node_id, expected: params.node_id });
    }
    Ok(())
}

/// Adds a directory's id to `seen`, and rejects a reserved or duplicate id.
pub(super) fn check_id(
    seen: &mut Vec<(PathBuf, Uuid)>,
    path: &Path,
    id: Uuid,
) -> Result<(), DirsError> {
    if is_reserved(id) {
        return Err(DirsError::ReservedDirectoryId(id));
    }
    if let Some((first, _)) = seen.iter().find(|(_, other)| *other == id) {
        let (first, second) = (first.clone(), path.to_path_buf());
        return Err(DirsError::DuplicateDirectoryId { first, second, id });
    }
    seen.push((path.to_path_buf(), id));
    Ok(())
}
