//! Opens the object store of tiered storage.

use std::sync::Arc;

use ottla_config::RemoteStorageConfig;
use ottla_tiered::ObjectStore;

use crate::config::Loaded;
use crate::error::StartError;

/// An open object store.
pub(crate) struct OpenStore {
    pub(crate) store: Arc<dyn ObjectStore>,
    /// Cancels the store's operations and waits for its threads.
    pub(crate) close: Box<dyn Fn() + Send + Sync>,
}

/// Returns the store of a broker with tiered storage. It sends no request, so an outage of the store does not
/// prevent a start.
pub(crate) fn open(loaded: &Loaded) -> Result<Option<OpenStore>, StartError> {
    if !loaded.config.is_broker() {
        return Ok(None);
    }
    let config = RemoteStorageConfig::from_broker(&loaded.config)
        .map_err(|error| StartError::config(loaded.file.as_deref(), error))?;
    config.map(|config| open_backend(&config)).transpose().map_err(StartError::RemoteStorage)
}

#[cfg(feature = "object-storage")]
fn open_backend(config: &RemoteStorageConfig) -> Result<OpenStore, String> {
    let handle = ottla_objects::StoreHandle::open(config).map_err(|error| error.to_string())?;
    let store = handle.store();
    Ok(OpenStore { store, close: Box::new(move || handle.close()) })
}

#[cfg(not(feature = "object-storage"))]
fn open_backend(config: &RemoteStorageConfig) -> Result<OpenStore, String> {
    Err(format!(
        "failed to open the remote storage {}: this build has no object stores; build ottla-server \
         with the feature object-storage, or disable tiered storage",
        config.backend
    ))
}
