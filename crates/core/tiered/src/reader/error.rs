//! The reasons why a remote read has no result.

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{Monotonic, Offset};
use ottla_replication::partition::PartitionError;

/// The reason why a remote read failed.
#[derive(Debug, thiserror::Error)]
pub enum RemoteReadError {
    /// The local replica rejected the read.
    #[error(transparent)]
    Partition(#[from] PartitionError),
    /// The metadata is still loading, or another leader may have deleted the segment.
    #[error("no remote segment is known for offset {0}; retry later")]
    NoSegment(Offset),
    /// An object is missing, or has a format that is not supported.
    #[error("{0}")]
    Unreadable(String),
    /// An object is corrupt.
    #[error("{0}")]
    Corrupt(String),
}

impl From<&RemoteReadError> for ErrorCode {
    fn from(error: &RemoteReadError) -> Self {
        match error {
            RemoteReadError::Partition(error) => Self::from(error),
            // The Java consumer and librdkafka retry this code without telling the application.
            RemoteReadError::NoSegment(_) => Self::ReplicaNotAvailable,
            RemoteReadError::Unreadable(_) => Self::UnknownServerError,
            RemoteReadError::Corrupt(_) => Self::CorruptMessage,
        }
    }
}

/// The reason why a poll ends early.
#[derive(Debug)]
pub(super) enum Stop {
    /// The waiter is registered.
    Pending,
    /// The caller should poll again at this time.
    Later(Monotonic),
    Failed(RemoteReadError),
}

impl From<PartitionError> for Stop {
    fn from(error: PartitionError) -> Self {
        Self::Failed(error.into())
    }
}
