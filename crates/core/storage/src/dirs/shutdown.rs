//! The `.kafka_cleanshutdown` file, which a graceful shutdown writes last, like Kafka's
//! `CleanShutdownFileHandler`.

use std::path::Path;

use super::{DirsError, files};
use crate::disk::Disk;

/// The name of the clean shutdown file.
pub const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";

/// The content of the clean shutdown file, whose presence means that the directory's logs need no
/// recovery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CleanShutdown {
    /// The broker epoch at shutdown, which the next registration reports (KIP-966). `None` for the
    /// empty file of older Kafka versions.
    pub broker_epoch: Option<i64>,
}

impl CleanShutdown {
    /// Reads the clean shutdown file in `dir`. Returns `None` if it is missing, in which case the
    /// logs need recovery.
    ///
    /// # Errors
    /// An I/O error. As in Kafka, malformed content only makes the broker epoch unknown.
    pub fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Self>, DirsError> {
        let bytes = files::read(disk, &dir.join(CLEAN_SHUTDOWN))?;
        Ok(bytes.map(|bytes| Self { broker_epoch: parse(&bytes) }))
    }

    /// Writes the clean shutdown file. All other data in `dir` must already be durable.
    ///
    /// # Errors
    /// An I/O error.
    pub fn write(&self, disk: &dyn Disk, dir: &Path) -> Result<(), DirsError> {
        let epoch = self.broker_epoch.unwrap_or(-1);
        let text = format!("{{\"version\":0,\"brokerEpoch\":{epoch}}}");
        files::replace(disk, &dir.join(CLEAN_SHUTDOWN), text.as_bytes())
    }

    /// Durably deletes the clean shutdown file. Call this before modifying any log in `dir`.
    ///
    /// # Errors
    /// An I/O error.
    pub fn delete(disk: &dyn Disk, dir: &Path) -> Result<(), DirsError> {
        files::remove(disk, &dir.join(CLEAN_SHUTDOWN)).map(|_| ())
    }
}

fn parse(bytes: &[u8]) -> Option<i64> {
    let json: serde_json::Value = serde_json::from_slice(bytes).ok()?;
    json.get("brokerEpoch")?.as_i64().filter(|&epoch| epoch >= 0)
}
