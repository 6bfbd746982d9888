//! The format of the file `.ottla_restart_proof`, which Kafka ignores.
//!
//! Its lines are the version, the broker epoch, the two parts of the [`VolumeId`], and then one id for
//! each synced topic. It is replaced atomically.

use std::path::Path;

use ottla_metadata::SyncedTopics;
use ottla_storage::dirs::{DirsError, files};
use ottla_storage::{Disk, VolumeId};

pub(super) const NAME: &str = ".ottla_restart_proof";
const VERSION: &str = "0";

/// The restart proof that the previous process left in one log directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Proof {
    /// Whether the page cache has survived, so that no topic has lost a record.
    pub(crate) is_same_mount: bool,
    pub(crate) synced: SyncedTopics,
}

/// Reads the proof in `dir`; `None` if it is missing, unreadable or was copied from other storage.
pub(super) fn read(disk: &dyn Disk, dir: &Path) -> Option<Proof> {
    parse(&files::read_text(disk, &dir.join(NAME)).ok()??, &disk.volume_id(dir)?)
}

pub(super) fn write(
    disk: &dyn Disk,
    dir: &Path,
    volume: &VolumeId,
    synced: &SyncedTopics,
) -> Result<(), DirsError> {
    files::replace(disk, &dir.join(NAME), format(volume, synced).as_bytes())
}

fn format(VolumeId { files, mount }: &VolumeId, synced: &SyncedTopics) -> String {
    let mount = mount.as_deref().unwrap_or_default();
    let mut text = format!("{VERSION}\n{}\n{files}\n{mount}\n", synced.broker_epoch);
    text.extend(synced.ids.iter().map(|id| format!("{id}\n")));
    text
}

fn parse(text: &str, volume: &VolumeId) -> Option<Proof> {
    let mut lines = text.strip_suffix('\n')?.split('\n');
    if lines.next()? != VERSION {
        return None;
    }
    let broker_epoch = lines.next()?.parse().ok()?;
    let has_same_files = lines.next()? == volume.files;
    if !has_same_files {
        return None;
    }
    let is_same_mount = Some(lines.next()?) == volume.mount.as_deref();
    let ids = lines.map(|id| id.parse().ok()).collect::<Option<_>>()?;
    Some(Proof { is_same_mount, synced: SyncedTopics { broker_epoch, ids } })
}

#[cfg(test)]
mod tests {
    use ottla_protocol::Uuid;

    use super::*;

    #[test]
    fn a_stored_mount_id_proves_nothing_on_a_file_system_that_has_none() {
        let volume = VolumeId { files: "5".into(), mount: None };
        assert!(!parse("0\n120\n5\nboot/mount-1\n", &volume).unwrap().is_same_mount);
    }

    #[test]
    fn a_truncated_file_or_an_unknown_mount_proves_nothing_more() {
        let synced = SyncedTopics { broker_epoch: 120, ids: [Uuid([7; 16]), Uuid([9; 16])].into() };
        for mount in [None, Some("boot/1".to_owned())] {
            let (is_same_mount, volume) = (mount.is_some(), VolumeId { files: "5".into(), mount });
            let text = format(&volume, &synced);
            assert_eq!(
                parse(&text, &volume),
                Some(Proof { is_same_mount, synced: synced.clone() })
            );
            for part in (0..text.len()).filter_map(|len| parse(&text[..len], &volume)) {
                assert_eq!((part.is_same_mount, part.synced.broker_epoch), (is_same_mount, 120));
                assert!(part.synced.ids.is_subset(&synced.ids));
            }
        }
    }
}
