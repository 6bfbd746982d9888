//! The files and the environment of this process, for Kafka's config providers.

use std::io::Read;
use std::path::{Path, PathBuf};

use ottla_config::providers::Host;

/// The size limit of a file that a provider reads.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// The [`Host`] that this process runs on.
#[derive(Debug, Clone, Copy)]
pub struct LocalHost;

impl Host for LocalHost {
    fn read(&self, path: &Path) -> Result<Vec<u8>, String> {
        let mut bytes = Vec::new();
        let read = std::fs::File::open(path)
            .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
            .map_err(|error| format!("failed to read {}: {error}", path.display()))?;
        if read as u64 > FILE_BYTES_MAX {
            return Err(format!("{} is larger than {FILE_BYTES_MAX} bytes", path.display()));
        }
        Ok(bytes)
    }

    fn real_path(&self, path: &Path) -> Result<PathBuf, String> {
        path.canonicalize().map_err(|error| format!("failed to read {}: {error}", path.display()))
    }

    fn variable(&self, name: &str) -> Option<String> {
        std::env::var(name).ok()
    }
}
