//! Reads the content of uploads, within the limits on their number and their rate.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_config::RemoteStorageConfig;
use ottla_tiered::{ObjectBody, StoreErrorKind};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

use crate::blocking::Blocking;
use crate::failure::Failure;

/// The most uploads from disk that run at once, and the most from memory.
pub(crate) const UPLOADS_MAX: usize = 16;

/// The memory of all uploads, unless a single one needs more.
const UPLOAD_BYTES_MAX: usize = 256 << 20;

/// The limits that all uploads share.
pub(crate) struct Uploads {
    slots: Semaphore,
    /// For bodies in memory, which must not wait for the upload of a segment.
    memory_slots: Semaphore,
    reads: Blocking,
    bytes_per_second: Option<u64>,
    /// When the rate limit admits the next piece.
    next_piece_at: Mutex<Instant>,
}

/// The content of a running upload.
pub(crate) struct Source<'a> {
    uploads: &'a Uploads,
    body: Arc<dyn ObjectBody>,
    _slot: Option<SemaphorePermit<'a>>,
}

impl Uploads {
    /// `buffered_bytes` is the memory that one upload may hold.
    pub(crate) fn new(config: &RemoteStorageConfig, buffered_bytes: usize) -> Self {
        let slots = (UPLOAD_BYTES_MAX / buffered_bytes.max(1)).clamp(1, UPLOADS_MAX);
        Self {
            slots: Semaphore::new(slots),
            memory_slots: Semaphore::new(UPLOADS_MAX),
            reads: Blocking::new(UPLOADS_MAX, config.operation_timeout),
            bytes_per_second: config.upload_bytes_per_second,
            next_piece_at: Mutex::new(Instant::now()),
        }
    }

    /// Waits for a free slot. The wait ends, because every step of the running uploads has a deadline.
    pub(crate) async fn start(&self, body: Arc<dyn ObjectBody>) -> Source<'_> {
        let slots = if body.is_in_memory() { &self.memory_slots } else { &self.slots };
        // The semaphore is never closed.
        Source { uploads: self, body, _slot: slots.acquire().await.ok() }
    }

    /// Counts `bytes` against the rate limit and returns when they may be sent; `None` without a limit.
    fn reserve(&self, bytes: usize) -> Option<Instant> {
        let rate = self.bytes_per_second?.max(1);
        let mut next = self.next_piece_at.lock();
        let start = Instant::now().max(*next);
        *next = start + Duration::from_secs_f64(bytes as f64 / rate as f64);
        Some(start)
    }
}

impl Source<'_> {
    /// Returns the next piece, or `None` at the end.
    pub(crate) async fn next_piece(&self) -> Result<Option<Bytes>, Failure> {
        let body = Arc::clone(&self.body);
        let read =
            move || body.next_piece().map_err(|error| Failure::unavailable(error.to_string()));
        let is_in_memory = self.body.is_in_memory();
        let piece = if is_in_memory { read() } else { self.uploads.reads.run(read).await };
        let piece = piece.map_err(|failure| {
            let cause = format!("failed to read the local segment: {}", failure.cause);
            Failure::new(StoreErrorKind::Body, cause)
        })?;
        // A body in memory counts against the rate limit, but only segments wait for it.
        if let Some(start) = piece.as_ref().and_then(|piece| self.uploads.reserve(piece.len()))
            && !is_in_memory
        {
            tokio::time::sleep_until(start).await;
        }
        Ok(piece)
    }
}
