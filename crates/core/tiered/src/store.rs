//! The object store, as tiered storage uses it.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

/// Receives the result of an operation. It may use the CPU for milliseconds, but must not block.
pub type OnDone<T> = Box<dyn FnOnce(Result<T, StoreError>) + Send>;

/// A bucket or directory. No method blocks, and none calls `then` before it returns. Every operation has a
/// deadline and calls `then` once, unless the node stops first.
///
/// A failed `put` or `delete` may still take effect, even later.
pub trait ObjectStore: Send + Sync + 'static {
    /// Creates or replaces an object. It appears whole or not at all, and is durable on success.
    fn put(&self, key: String, body: Arc<dyn ObjectBody>, then: OnDone<()>);
    /// Reads an object, or a non-empty range of it. A range that extends past the end is shortened.
    fn get(&self, key: String, range: Option<Range<u64>>, then: OnDone<Bytes>);
    /// Deletes objects. A missing object is not an error.
    fn delete(&self, keys: Vec<String>, then: OnDone<()>);
    /// Checks that the bucket exists and accepts the credentials, without writing to it.
    fn check(&self, then: OnDone<()>);
    /// Returns the store's URL for messages, without credentials.
    fn location(&self) -> &str;

    /// Checks whether an object has at least `size` bytes, which must not be 0. It fails as [`Self::get`] does,
    /// also for a missing object.
    fn has_bytes(&self, key: String, size: u64, then: OnDone<bool>) {
        let last = size.saturating_sub(1)..size;
        self.get(key, Some(last), Box::new(move |read| then(read.map(|byte| !byte.is_empty()))));
    }

    /// Identifies the store without I/O. A directory has no fingerprint unless the last [`Self::check`] has found it.
    fn fingerprint(&self) -> Option<StoreFingerprint> {
        None
    }
}

/// Hashes of a store's address, whose settings may come from secrets. Unlike the identity, it differs for a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoreFingerprint {
    /// The hash of the endpoint and the bucket, or of the directory.
    pub bucket: u64,
    /// The hash of the key prefix.
    pub prefix: u64,
}

impl StoreFingerprint {
    /// The key under which DescribeConfigs returns a broker's fingerprint, if the request names it. It is no setting.
    pub const KEY: &str = "ottla.remote.storage.fingerprint";

    /// Parses the displayed form.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (bucket, prefix) = text.split_once(':')?;
        let hash = |hex| u64::from_str_radix(hex, 16).ok();
        Some(Self { bucket: hash(bucket)?, prefix: hash(prefix)? })
    }
}

impl std::fmt::Display for StoreFingerprint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:016x}:{:016x}", self.bucket, self.prefix)
    }
}

/// The content of an upload, which the store reads piece by piece.
pub trait ObjectBody: Send + Sync + 'static {
    /// Returns the next few megabytes, or `None` at the end. Blocks on the local disk.
    ///
    /// # Errors
    /// The content is no longer available. The store must then abort the upload.
    fn next_piece(&self) -> std::io::Result<Option<Bytes>>;

    /// Returns whether the content is in memory, so that [`Self::next_piece`] never blocks. Such an upload
    /// waits neither for those of segments nor for the rate limit.
    fn is_in_memory(&self) -> bool {
        false
    }
}

/// The class of a [`StoreError`], which determines the remedy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreErrorKind {
    /// The object does not exist.
    NotFound,
    /// The bucket, container or root directory does not exist.
    NoBucket,
    /// The credentials are missing or wrong, or lack a permission.
    Denied,
    /// The store is unreachable, overloaded or too slow.
    Unavailable,
    /// [`ObjectBody::next_piece`] failed.
    Body,
}

/// A failed operation on the object store.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct StoreError {
    /// The class of the error.
    pub kind: StoreErrorKind,
    /// The operation, the object and the cause, on one line and without credentials.
    pub message: String,
}

impl StoreError {
    /// Returns the message followed by the remedy.
    pub(crate) fn with_remedy(&self) -> String {
        format!("{self}; {}", self.remedy())
    }

    /// Returns what the operator should do about the error.
    #[must_use]
    pub const fn remedy(&self) -> &'static str {
        match self.kind {
            StoreErrorKind::NotFound => "restore the object from a backup of the bucket",
            StoreErrorKind::NoBucket => {
                "create the bucket or mount the directory, or correct its name and restart"
            }
            StoreErrorKind::Denied => "correct the credentials or the bucket's permissions",
            StoreErrorKind::Unavailable => "check the object store and the network path to it",
            StoreErrorKind::Body => "check the log directory",
        }
    }
}
