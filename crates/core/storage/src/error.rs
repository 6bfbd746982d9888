//! The errors of log operations, their protocol error codes, and which of them take a log directory
//! offline.

use std::io;
use std::path::{Path, PathBuf};

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{Offset, ProducerEpoch, ProducerId};

use crate::cold::ColdRead;
use crate::unreadable::UnreadablePage;
use crate::verify::{Damage, DamageKind};

/// A disk operation of a log failed.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// The disk is full. The log is unchanged and readable, and a later append may succeed.
    #[error("{}", describe_full(action, path, source))]
    Full {
        /// The operation that failed, such as "write".
        action: &'static str,
        /// The file of the failed operation.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// File descriptors ran out. As with a full disk, a retry may succeed.
    #[error(
        "too many open files: failed to {action} {path}: {source}; raise the open file limit \
         (ulimit -n), or lower ottla.log.open.files.max"
    )]
    TooManyFiles {
        /// The operation that failed, such as "write".
        action: &'static str,
        /// The file of the failed operation.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// A file reached the process's file size limit. As with a full disk, the log stays readable.
    #[error(
        "file size limit reached: failed to {action} {path}: {source}; raise the limit \
         (ulimit -f, LimitFSIZE=) and restart the node"
    )]
    FileTooLarge {
        /// The operation that failed, such as "write".
        action: &'static str,
        /// The file of the failed operation.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// A read needs a job first: one that loads data into the page cache, or verifies it.
    #[error("{0}")]
    Cold(ColdRead),
    /// The disk has failed to read a part of a segment. The log is unchanged, and its other parts may be readable.
    #[error(transparent)]
    Unreadable(UnreadablePage),
    /// A verified read has come to damage. The log's other parts are readable, and a repair may succeed.
    #[error(transparent)]
    Damaged(Box<Damage>),
    /// Any other I/O error. The kernel may have dropped unwritten pages, so the caller takes the
    /// directory offline until a restart recovers it.
    #[error(
        "failed to {action} {path}: {source}; the log directory is offline until a restart \
         recovers it"
    )]
    Offline {
        /// The operation that failed, such as "write".
        action: &'static str,
        /// The file of the failed operation.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// A file has corrupt content.
    #[error("{path} is corrupt: {what}")]
    Corrupt {
        /// The corrupt file.
        path: PathBuf,
        /// A description of the corruption.
        what: String,
    },
    /// An earlier error took this log offline.
    #[error(
        "log {path} is offline after an earlier I/O error; restart the broker once the disk is repaired"
    )]
    AlreadyOffline {
        /// Directory of the log.
        path: PathBuf,
    },
    /// The log was truncated, moved or deleted while it was being read without the partition lock.
    /// This does not indicate a disk failure.
    #[error("{path} was truncated, moved or deleted while it was read")]
    Changed {
        /// The file that was being read.
        path: PathBuf,
    },
}

impl StorageError {
    /// Classifies an I/O error as one of the retriable variants, or else as [`Self::Offline`].
    #[must_use]
    pub fn io(action: &'static str, path: &Path, source: io::Error) -> Self {
        let source = match source.downcast() {
            Ok(cold) => return Self::Cold(cold),
            Err(source) => source,
        };
        let source = match source.downcast() {
            Ok(page) => return Self::Unreadable(page),
            Err(source) => source,
        };
        let path = path.to_path_buf();
        if source.kind() == io::ErrorKind::FileTooLarge {
            Self::FileTooLarge { action, path, source }
        } else if is_full(&source) {
            Self::Full { action, path, source }
        } else if is_out_of_files(&source) {
            Self::TooManyFiles { action, path, source }
        } else {
            Self::Offline { action, path, source }
        }
    }

    /// Returns this error of a read for another reader. The first reader has handled a fatal one.
    pub(crate) fn repeated(&self) -> Self {
        match self {
            Self::Damaged(damage) => Self::Damaged(damage.clone()),
            Self::Unreadable(page) => Self::Unreadable(page.clone()),
            Self::TooManyFiles { action, path, source } => {
                let source = io::Error::other(source.to_string());
                Self::TooManyFiles { action, path: path.clone(), source }
            }
            other => {
                let source = io::Error::other(other.to_string());
                Self::TooManyFiles { action: "verify", path: PathBuf::from("a segment"), source }
            }
        }
    }

    /// Whether a file was not found. Without the partition lock, retention or compaction may have removed it.
    #[must_use]
    pub fn is_missing_file(&self) -> bool {
        match self {
            Self::Offline { source, .. } => source.kind() == io::ErrorKind::NotFound,
            Self::Damaged(damage) => damage.kind == DamageKind::MissingFile,
            _ => false,
        }
    }

    /// Whether the caller must take the directory offline.
    #[must_use]
    pub const fn is_fatal(&self) -> bool {
        matches!(self, Self::Offline { .. } | Self::Corrupt { .. } | Self::AlreadyOffline { .. })
    }
}

/// A directory cannot be created, because the file system is case-insensitive and an existing name
/// differs only in case.
///
/// When converted to an [`io::Error`], this error is classified as temporary. The broker therefore
/// retries creating the partition, and the log directory stays online.
#[derive(Debug, thiserror::Error)]
#[error(
    "the file system ignores case and already has {existing}; delete one of the two topics, or put \
     log.dirs on a case-sensitive volume"
)]
pub struct CaseConflict {
    /// The existing name, which differs only in case.
    pub existing: String,
}

impl From<CaseConflict> for io::Error {
    fn from(conflict: CaseConflict) -> Self {
        Self::new(io::ErrorKind::QuotaExceeded, conflict)
    }
}

fn describe_full(action: &str, path: &Path, source: &io::Error) -> String {
    let failure = format!("failed to {action} {}: {source}", path.display());
    if source.get_ref().is_some_and(|inner| inner.is::<CaseConflict>()) {
        return failure;
    }
    format!(
        "disk full: {failure}; free disk space on that file system and writes resume automatically"
    )
}

/// Whether `error` means a full file system, an exceeded disk quota, or the process's file size
/// limit.
pub(crate) fn is_full(error: &io::Error) -> bool {
    use io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded | FileTooLarge)
}

/// Whether the failed operation can be retried, because it only ran out of disk space or file
/// descriptors.
#[must_use]
pub fn is_temporary(error: &io::Error) -> bool {
    is_full(error) || is_out_of_files(error)
}

/// Whether `error` is EMFILE or ENFILE, for which the standard library has no `ErrorKind`.
#[must_use]
pub fn is_out_of_files(error: &io::Error) -> bool {
    const ENFILE: i32 = 23;
    const EMFILE: i32 = 24;
    matches!(error.raw_os_error(), Some(ENFILE | EMFILE))
}

/// A batch or marker conflicts with its producer's state in the log (KIP-98).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProducerStateError {
    /// The batch neither continues the producer's sequence nor duplicates a recent batch.
    #[error("producer {producer_id} sent sequence {got} after {last}: out of order")]
    OutOfOrderSequence {
        /// The producer id.
        producer_id: ProducerId,
        /// First sequence number of the batch.
        got: i32,
        /// The producer's last sequence number in the log; -1 if it has none in this producer
        /// epoch.
        last: i32,
    },
    /// The producer is fenced: the log has a higher epoch for its id.
    #[error("producer {producer_id} sent epoch {got}, but the current epoch is {current}")]
    InvalidProducerEpoch {
        /// The producer id.
        producer_id: ProducerId,
        /// The producer epoch of the rejected batch.
        got: ProducerEpoch,
        /// The producer's current epoch in the log.
        current: ProducerEpoch,
    },
    /// A producer with an open transaction sent a non-transactional batch.
    #[error(
        "producer {producer_id} sent a non-transactional batch during its transaction, open since \
         offset {first_offset}"
    )]
    InvalidTxnState {
        /// The producer id.
        producer_id: ProducerId,
        /// First offset of the open transaction.
        first_offset: Offset,
    },
    /// The batch would start a transaction that the coordinator has not verified (KIP-890).
    #[error("the batch of producer {producer_id} is not part of an open or verified transaction")]
    NotVerified {
        /// The producer id.
        producer_id: ProducerId,
    },
    /// A `transaction.version` 2 marker has the same epoch as the open transaction, so it is a
    /// delayed marker of an earlier transaction (KIP-890).
    #[error(
        "the marker for producer {producer_id} has epoch {epoch}, which must be greater than the \
         epoch of the open transaction"
    )]
    MarkerNotBumped {
        /// The producer id.
        producer_id: ProducerId,
        /// The producer epoch of both the marker and the open transaction.
        epoch: ProducerEpoch,
    },
    /// The marker comes from a fenced transaction coordinator.
    #[error(
        "the marker for producer {producer_id} has coordinator epoch {got}, but the current \
         coordinator epoch is {current}"
    )]
    CoordinatorFenced {
        /// The producer id.
        producer_id: ProducerId,
        /// The coordinator epoch of the rejected marker.
        got: i32,
        /// The coordinator epoch of the producer's last marker in the log.
        current: i32,
    },
}

/// The reason why an append failed. Nothing was written, except possibly for
/// [`AppendError::Storage`].
#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    /// An I/O error.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The batch violates the idempotence or transaction rules.
    #[error(transparent)]
    Producer(#[from] ProducerStateError),
    /// The records do not fit into one segment.
    #[error("{size} bytes exceed the segment size of {segment_bytes} bytes (segment.bytes)")]
    LargerThanSegment {
        /// The size of the rejected batch in bytes.
        size: usize,
        /// The log's `segment.bytes`.
        segment_bytes: u32,
    },
    /// A follower received a batch that starts below its log end offset.
    #[error("the batch at offset {got} does not match the log end offset {expected}")]
    UnexpectedOffset {
        /// Base offset of the batch.
        got: Offset,
        /// The lowest acceptable base offset.
        expected: Offset,
    },
    /// The bytes are not intact record batches.
    #[error("corrupt records: {0}")]
    Corrupt(String),
    /// The batch's last offset would overflow.
    #[error("no offsets left after {0}")]
    OffsetsExhausted(Offset),
}

impl AppendError {
    /// Returns the Kafka error code for the response.
    #[must_use]
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::Storage(_) => ErrorCode::KafkaStorageError,
            Self::Producer(ProducerStateError::OutOfOrderSequence { .. }) => {
                ErrorCode::OutOfOrderSequenceNumber
            }
            Self::Producer(
                ProducerStateError::InvalidProducerEpoch { .. }
                | ProducerStateError::MarkerNotBumped { .. },
            ) => ErrorCode::InvalidProducerEpoch,
            Self::Producer(
                ProducerStateError::InvalidTxnState { .. } | ProducerStateError::NotVerified { .. },
            ) => ErrorCode::InvalidTxnState,
            Self::Producer(ProducerStateError::CoordinatorFenced { .. }) => {
                ErrorCode::TransactionCoordinatorFenced
            }
            Self::LargerThanSegment { .. } => ErrorCode::RecordListTooLarge,
            Self::Corrupt(_) => ErrorCode::CorruptMessage,
            Self::UnexpectedOffset { .. } | Self::OffsetsExhausted(_) => {
                ErrorCode::UnknownServerError
            }
        }
    }

    /// Whether the Produce response for this error includes the log start offset, instead of -1.
    #[must_use]
    pub const fn reports_log_start(&self) -> bool {
        !matches!(self, Self::Storage(_) | Self::Corrupt(_))
    }

    /// Returns the error message for the response. Only retriable storage errors have one.
    #[must_use]
    pub fn message(&self) -> Option<String> {
        matches!(self, Self::Storage(error) if !error.is_fatal()).then(|| self.to_string())
    }
}

impl ReadError {
    /// Returns the Kafka error code for the response.
    #[must_use]
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::OutOfRange { .. } => ErrorCode::OffsetOutOfRange,
            Self::Storage(_) => ErrorCode::KafkaStorageError,
        }
    }
}

/// The reason why a read failed.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The requested offset is outside the local log.
    #[error("offset {got} is out of range ({log_start} to {log_end})")]
    OutOfRange {
        /// The requested offset.
        got: Offset,
        /// The local log start offset.
        log_start: Offset,
        /// The log end offset.
        log_end: Offset,
    },
    /// An I/O error.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Adds the operation and the file to an I/O result.
pub(crate) trait Context<T> {
    fn context(self, action: &'static str, path: &Path) -> Result<T, StorageError>;

    /// Like [`Self::context`], but builds the path only on error, for hot paths.
    fn at(self, action: &'static str, path: impl FnOnce() -> PathBuf) -> Result<T, StorageError>;
}

impl<T> Context<T> for io::Result<T> {
    fn context(self, action: &'static str, path: &Path) -> Result<T, StorageError> {
        self.map_err(|source| StorageError::io(action, path, source))
    }

    fn at(self, action: &'static str, path: impl FnOnce() -> PathBuf) -> Result<T, StorageError> {
        self.map_err(|source| StorageError::io(action, &path(), source))
    }
}
