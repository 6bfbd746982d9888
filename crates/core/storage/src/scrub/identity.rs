//! Compares `partition.metadata` and `leader-epoch-checkpoint` with the open log. Only a restart reads those files, and it
//! could then take the log for another topic's, or for a diverged one.

use ottla_protocol::Uuid;

use crate::dirs::{DirsError, PARTITION_METADATA, PartitionMetadata, files};
use crate::epochs::EpochCache;
use crate::error::{Context, StorageError};
use crate::flush::{EPOCH_FILE, epoch_path, replace};
use crate::location::LogLocation;
use crate::log::Log;

/// The topic id and the leader epochs of an open log. Comparing them with their files needs no partition lock.
pub struct Identity {
    loc: LogLocation,
    metadata: PartitionMetadata,
    /// `None` while a flush still has to write them.
    epochs: Option<EpochCache>,
}

impl Identity {
    /// Returns the name of a file that is wrong, missing or unreadable. Blocks on the disk.
    #[must_use]
    pub fn wrong_file(&self) -> Option<&'static str> {
        let disk = self.loc.disk.as_ref();
        let is_wrong = |is_equal: Result<bool, DirsError>| match is_equal {
            Ok(is_equal) => !is_equal,
            Err(error) => !error.is_temporary(),
        };
        let stored = PartitionMetadata::read(disk, &self.loc.dir);
        if is_wrong(stored.map(|stored| stored == Some(self.metadata))) {
            return Some(PARTITION_METADATA);
        }
        let epochs = self.epochs.as_ref()?;
        let text = files::read_text(disk, &epoch_path(&self.loc)).map(Option::unwrap_or_default);
        is_wrong(text.map(|text| EpochCache::parse(&text).as_ref() == Ok(epochs)))
            .then_some(EPOCH_FILE)
    }
}

impl Log {
    /// Returns the expected content of `partition.metadata` and of the leader epoch checkpoint.
    #[must_use]
    pub fn identity(&self, topic_id: Uuid) -> Identity {
        Identity {
            loc: self.loc.clone(),
            metadata: PartitionMetadata { topic_id },
            epochs: (!self.unsynced.epochs.pending()).then(|| self.epochs.clone()),
        }
    }

    /// Writes the [wrong file](Identity::wrong_file) again, if there is one, and returns its name.
    ///
    /// # Errors
    /// An I/O error.
    pub fn restore_identity(
        &mut self,
        topic_id: Uuid,
    ) -> Result<Option<&'static str>, StorageError> {
        self.begin_change()?;
        let identity = self.identity(topic_id);
        let Some(name) = identity.wrong_file() else { return Ok(None) };
        if name == EPOCH_FILE {
            self.unsynced.epochs.change();
            self.write_epochs()?;
        } else {
            let (path, text) = (self.loc.dir.join(name), identity.metadata.to_text());
            replace(self.loc.disk.as_ref(), &path, text.as_bytes()).context("write", &path)?;
            self.loc.sync_dir()?;
        }
        Ok(Some(name))
    }
}
