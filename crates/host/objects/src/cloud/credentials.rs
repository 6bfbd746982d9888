//! Credential providers whose failures can be told from those of the store.

use std::fmt::Debug;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use object_store::CredentialProvider;
use parking_lot::Mutex;

use crate::cloud::classify::classify;

/// How long the credentials of a file are used before it is read again.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// The most bytes that are read of a credentials file.
const FILE_BYTES_MAX: u64 = 1 << 20;

pub(super) type Provider<T> = Arc<dyn CredentialProvider<Credential = T>>;

/// The cause of a failure to get credentials.
#[derive(Debug, thiserror::Error)]
#[error("failed to get credentials: {0}")]
pub(super) struct NoCredentials(String);

/// Reports the failures of a provider as [`NoCredentials`]. Otherwise a 404 from the metadata service would
/// look like a missing object.
#[derive(Debug)]
pub(super) struct Attributed<T> {
    /// Where the credentials come from.
    pub(super) origin: &'static str,
    /// `None` if the origin must not be used.
    pub(super) provider: Option<Provider<T>>,
}

/// The credentials in a file that may change. While it is unreadable or invalid, the previous ones apply.
#[derive(Debug)]
pub(super) struct Reloading<T> {
    path: PathBuf,
    parse: fn(&str) -> Result<T, String>,
    /// The credentials, and when the file was last read.
    latest: Mutex<(Arc<T>, Instant)>,
}

#[async_trait]
impl<T: Debug + Send + Sync + 'static> CredentialProvider for Attributed<T> {
    type Credential = T;

    async fn get_credential(&self) -> object_store::Result<Arc<T>> {
        let cause = match &self.provider {
            Some(provider) => match provider.get_credential().await {
                Ok(credential) => return Ok(credential),
                Err(error) => format!("{}: {}", self.origin, classify(&error).cause),
            },
            None => self.origin.to_owned(),
        };
        let source = Box::new(NoCredentials(cause));
        Err(object_store::Error::Generic { store: "credentials", source })
    }
}

impl<T> Reloading<T> {
    pub(super) fn open(path: &Path, parse: fn(&str) -> Result<T, String>) -> Result<Self, String> {
        let credential = parse(&read_file(path)?)
            .map_err(|cause| format!("invalid credentials file {}: {cause}", path.display()))?;
        let latest = Mutex::new((Arc::new(credential), Instant::now()));
        Ok(Self { path: path.to_owned(), parse, latest })
    }

    /// Returns whether the caller must read the file now.
    fn claim_reload(&self) -> bool {
        let mut latest = self.latest.lock();
        let is_due = latest.1.elapsed() >= RELOAD_INTERVAL;
        if is_due {
            latest.1 = Instant::now();
        }
        is_due
    }
}

#[async_trait]
impl<T: Debug + Send + Sync + 'static> CredentialProvider for Reloading<T> {
    type Credential = T;

    async fn get_credential(&self) -> object_store::Result<Arc<T>> {
        if self.claim_reload() {
            let (path, parse) = (self.path.clone(), self.parse);
            let read = move || read_file(&path).and_then(|text| parse(&text));
            if let Ok(Ok(credential)) = tokio::task::spawn_blocking(read).await {
                self.latest.lock().0 = Arc::new(credential);
            }
        }
        let credential = Arc::clone(&self.latest.lock().0);
        Ok(credential)
    }
}

pub(super) fn read_file(path: &Path) -> Result<String, String> {
    std::fs::File::open(path)
        .and_then(|file| ottla_config::text::read(file, FILE_BYTES_MAX))
        .map_err(|error| format!("failed to read {}: {error}", path.display()))
}
