//! Aborts incomplete multipart uploads, whose parts a bucket would otherwise keep and bill for ever.
//!
//! No failure here fails an operation. A temporary one is retried in the background, until the store closes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use futures_util::future::join_all;
use object_store::MultipartId;
use object_store::path::Path;
use ottla_config::RemoteStorageConfig;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tracing::Dispatch;
use tracing::instrument::WithSubscriber;

use crate::cloud::classify::classify;
use crate::cloud::{Client, DELETE_BATCH, path};
use crate::failure::Failure;

/// The objects of a segment that can exceed one part. Their keys contain the id of the copy, so a late retry
/// cannot abort a later copy.
const MULTIPART_SUFFIXES: [&str; 2] = [".log", ".indexes"];

/// The most aborts that wait for a retry.
const WAITING_MAX: usize = 4096;

/// The retries of one abort. With delays that double between these limits, they span about two hours.
const RETRIES_MAX: usize = 32;
const DELAY_MIN: Duration = Duration::from_secs(1);
const DELAY_MAX: Duration = Duration::from_secs(300);

/// How long deletions do not search for uploads after the store has rejected that.
const SEARCH_PAUSE: Duration = Duration::from_secs(300);

pub(super) struct IncompleteUploads {
    client: Arc<Client>,
    location: String,
    timeout: Duration,
    waiting: Arc<Semaphore>,
    /// Limits the retries in flight.
    retrying: Semaphore,
    search_resumes_at: Mutex<Instant>,
    has_warned: AtomicBool,
}

struct Abort {
    path: Path,
    /// `None` for all uploads of the path.
    id: Option<MultipartId>,
}

impl IncompleteUploads {
    pub(super) fn new(client: Arc<Client>, config: &RemoteStorageConfig) -> Arc<Self> {
        Arc::new(Self {
            client,
            location: config.backend.to_string(),
            timeout: config.operation_timeout,
            waiting: Arc::new(Semaphore::new(WAITING_MAX)),
            retrying: Semaphore::new(DELETE_BATCH),
            search_resumes_at: Mutex::new(Instant::now()),
            has_warned: AtomicBool::new(false),
        })
    }

    /// Aborts an upload of this process.
    pub(super) async fn abort(self: &Arc<Self>, path: Path, id: MultipartId) {
        self.start(Abort { path, id: Some(id) }).await;
    }

    /// Aborts the uploads of deleted keys, whichever process started them.
    pub(super) async fn abort_all(self: &Arc<Self>, keys: &[String]) {
        let keys =
            keys.iter().filter(|key| MULTIPART_SUFFIXES.iter().any(|end| key.ends_with(end)));
        let aborts: Vec<_> =
            keys.flat_map(|key| path(key)).map(|path| Abort { path, id: None }).collect();
        let mut aborts = aborts.into_iter();
        while !aborts.as_slice().is_empty() {
            let batch = join_all(aborts.by_ref().take(DELETE_BATCH).map(|abort| self.start(abort)));
            if let Some(failure) = batch.await.into_iter().flatten().next() {
                // The deletion does not wait for the same failure in every batch.
                return aborts.for_each(|abort| self.retry_later(abort, failure.clone()));
            }
        }
    }

    /// Makes the first attempt, and returns its failure if retries follow.
    async fn start(self: &Arc<Self>, abort: Abort) -> Option<Failure> {
        let failure = self.attempt(&abort).await.err()?;
        self.retry_later(abort, failure.clone());
        Some(failure)
    }

    fn retry_later(self: &Arc<Self>, abort: Abort, mut failure: Failure) {
        let Ok(place) = Arc::clone(&self.waiting).try_acquire_owned() else {
            return self.warn_once(&abort, &failure);
        };
        let this = Arc::clone(self);
        let retries = async move {
            let (_place, mut delay) = (place, DELAY_MIN);
            for _ in 0..RETRIES_MAX {
                tokio::time::sleep(delay).await;
                delay = DELAY_MAX.min(delay * 2);
                let _slot = this.retrying.acquire().await;
                let Err(latest) = this.attempt(&abort).await else { return };
                failure = latest;
            }
            this.warn_once(&abort, &failure);
        };
        tokio::spawn(retries.with_subscriber(Dispatch::none()));
    }

    /// Fails only if a retry may succeed.
    async fn attempt(&self, abort: &Abort) -> Result<(), Failure> {
        match tokio::time::timeout(self.timeout, self.send(abort)).await {
            Ok(Err(failure)) if is_permanent(&failure) => {
                self.warn_once(abort, &failure);
                Ok(())
            }
            Ok(result) => result,
            Err(_) => Err(Failure::timed_out(self.timeout)),
        }
    }

    async fn send(&self, abort: &Abort) -> Result<(), Failure> {
        let ids = match &abort.id {
            Some(id) => vec![id.clone()],
            None => self.search(&abort.path).await?,
        };
        for id in &ids {
            let aborted = self.client.api.abort_multipart(&abort.path, id).await;
            match aborted.map_err(|error| classify(&error)) {
                // With the status 404, the upload is already complete or aborted.
                Err(failure) if failure.status != Some(404) => return Err(failure),
                _ => {}
            }
        }
        Ok(())
    }

    async fn search(&self, path: &Path) -> Result<Vec<MultipartId>, Failure> {
        let is_paused = Instant::now() < *self.search_resumes_at.lock();
        if is_paused {
            return Ok(Vec::new());
        }
        let Some(search) = &self.client.upload_search else {
            return Ok(Vec::new());
        };
        let found = search.find(path.as_ref()).await;
        if found.as_ref().is_err_and(is_permanent) {
            *self.search_resumes_at.lock() = Instant::now() + SEARCH_PAUSE;
        }
        found
    }

    fn warn_once(&self, abort: &Abort, failure: &Failure) {
        if self.has_warned.swap(true, Relaxed) {
            return;
        }
        let message = format!(
            "failed to find and abort incomplete multipart uploads of {} in {}: {}; allow brokers \
             to list and abort multipart uploads, or add a lifecycle rule that aborts them \
             (further failures are not logged)",
            abort.path, self.location, failure.cause
        );
        // The current task discards its log events, to silence `object_store`.
        tokio::spawn(async move { tracing::warn!("{message}") });
    }
}

/// Returns whether a permission is missing or the store does not implement the request. Such a store may also
/// ignore the query and list objects, with the status 200.
fn is_permanent(failure: &Failure) -> bool {
    match (failure.status, failure.code.as_deref().unwrap_or_default()) {
        (_, "InternalError" | "SlowDown" | "RequestTimeout" | "RequestTimeTooSkewed")
        | (_, "ExpiredToken" | "InvalidToken" | "InvalidAccessKeyId" | "SignatureDoesNotMatch")
        | (None | Some(401 | 408 | 409 | 429), _) => false,
        (Some(status), _) => status < 500 || status == 501,
    }
}
