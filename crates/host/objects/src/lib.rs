//! The object stores of tiered storage: Amazon S3, Google Cloud Storage, Azure Blob Storage and a directory.
//!
//! [`open`] returns an [`ObjectStore`] that runs on its own threads, so a slow store never occupies the
//! broker's. Dropping it abandons the operations in progress without waiting for them; [`StoreHandle::close`]
//! waits.
#![allow(
    clippy::disallowed_methods,
    reason = "this crate is an edge: it reaches clocks, files and the network for tiered storage"
)]

mod blocking;
mod cloud;
mod diagnosis;
mod directory;
mod failure;
mod listing;
mod source;
mod store;
#[cfg(test)]
mod tests;
mod update;

use std::sync::{Arc, mpsc};
use std::time::Duration;

use ottla_config::{Backend, RemoteStorageConfig};
use ottla_tiered::{ObjectStore, StoreError};

use crate::cloud::Environment;
pub use crate::diagnosis::Diagnosis;
pub(crate) use crate::listing::ListedObject;
use crate::store::Store;
pub use crate::update::Conditions;

/// The settings or credentials of an object store cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("failed to open the remote storage {location}: {cause}")]
pub struct OpenError {
    location: String,
    cause: String,
}

/// An object store that its owner can close while others still hold it.
pub struct StoreHandle(Arc<Store>);

impl StoreHandle {
    /// Opens the configured store without sending a request. Creates the directory if it is the default one.
    ///
    /// # Errors
    /// A setting or a credentials file is invalid, or threads cannot be started.
    pub fn open(config: &RemoteStorageConfig) -> Result<Self, OpenError> {
        let error = |cause| OpenError { location: config.backend.to_string(), cause };
        let store = Store::new(config, &Environment::of_process()).map_err(error)?;
        if let Backend::Directory(root) = &config.backend
            && config.is_default_directory
        {
            directory::create_root(root).map_err(|cause| error(cause.to_string()))?;
        }
        Ok(Self(Arc::new(store)))
    }

    /// Returns the store.
    #[must_use]
    pub fn store(&self) -> Arc<dyn ObjectStore> {
        Arc::clone(&self.0) as _
    }

    /// Visits every object whose key starts with the string `prefix`, in any order. The configured key prefix is
    /// not added. A directory's staging files count as objects.
    ///
    /// This blocks, with a deadline for each page. It needs nothing of the caller's runtime, if there is one.
    ///
    /// # Errors
    /// The bucket is missing, or a page cannot be read. The objects visited until then are not all.
    pub fn list(
        &self,
        prefix: &str,
        visit: &mut dyn FnMut(ListedObject),
    ) -> Result<(), StoreError> {
        self.0.list(prefix, visit)
    }

    /// Writes the scratch object `key`, which the caller deletes, to learn in which form the store enforces
    /// conditions. Later calls of [`Self::update`] use that form, or none. It blocks as [`Self::list`] does.
    ///
    /// # Errors
    /// A read or a write fails for another reason than its condition.
    pub fn try_conditions(&self, key: &str) -> Result<Conditions, StoreError> {
        self.0.try_conditions(key)
    }

    /// Changes a small object atomically with respect to other updates. It blocks as [`Self::list`] does.
    ///
    /// `change` gets the content, or `None` for a missing object, and returns the new content. It is called
    /// again after each write, and must return `None` once its change is present. On a store without
    /// conditional writes or locks, that second read is the only protection.
    ///
    /// # Errors
    /// A read or a write fails, or other writers always win. The change may still have taken effect.
    pub fn update(&self, key: &str, change: &mut update::Change<'_>) -> Result<(), StoreError> {
        self.0.update(key, change)
    }

    /// Cancels the operations without calling their callbacks, and ignores later ones. A directory does not
    /// change after this returns. This blocks, so asynchronous code and callbacks must not call it.
    pub fn close(&self) {
        self.0.close();
    }
}

/// Tries the operations that brokers need, with a small object that it deletes. This blocks for up to `timeout`
/// per request.
#[must_use]
pub fn diagnose(config: &RemoteStorageConfig, timeout: Duration) -> Diagnosis {
    let config = RemoteStorageConfig {
        is_default_directory: false,
        operation_timeout: timeout.min(config.operation_timeout),
        ..config.clone()
    };
    match StoreHandle::open(&config) {
        Ok(handle) => handle.0.diagnose(&config),
        Err(error) => Diagnosis::failed(error.to_string()),
    }
}

/// Checks that the store exists and accepts the credentials, without changing anything.
///
/// # Errors
/// The cause and the remedy, if the check fails or takes longer than `timeout`.
pub fn check_blocking(config: &RemoteStorageConfig, timeout: Duration) -> Result<(), String> {
    // The broker creates the default directory when it starts.
    if config.is_default_directory
        && matches!(&config.backend, Backend::Directory(root) if !root.exists())
    {
        return Ok(());
    }
    let store = StoreHandle::open(config).map_err(|error| error.to_string())?.store();
    let (sender, receiver) = mpsc::channel();
    store.check(Box::new(move |result| drop(sender.send(result))));
    match receiver.recv_timeout(timeout) {
        Ok(result) => result.map_err(|error| format!("{error}; {}", error.remedy())),
        Err(_) => Err(format!(
            "failed to check {}: no response within {} ms; check the object store, the network \
             path to it and the source of the credentials",
            store.location(),
            timeout.as_millis()
        )),
    }
}
