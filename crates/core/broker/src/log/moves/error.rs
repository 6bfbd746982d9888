//! The failures of a replica move, and what each means for its destination.

use ottla_replication::partition::PartitionError;
use ottla_storage::{AppendError, StorageError, dirs, is_temporary};

#[derive(Debug, thiserror::Error)]
pub(super) enum MoveError {
    #[error("failed to read the replica: {0}")]
    Source(#[from] PartitionError),
    /// Leaves both directories online, so that the other replicas of a failing disk can still be moved.
    #[error("failed to read the replica: {0}")]
    SourceIo(std::io::Error),
    #[error("failed to write the future log: {0}")]
    Append(#[from] AppendError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Dirs(#[from] dirs::DirsError),
    #[error("{0}")]
    Io(#[from] std::io::Error),
}

pub(super) type MoveResult<T> = Result<T, MoveError>;

impl MoveError {
    /// Whether the move lacks only disk space or file descriptors.
    pub(super) fn is_temporary(&self) -> bool {
        match self {
            Self::Append(AppendError::Storage(error)) | Self::Storage(error) => !error.is_fatal(),
            Self::Source(error) => {
                matches!(error, PartitionError::TooManyFiles(_) | PartitionError::AwaitsRepair(_))
            }
            Self::SourceIo(error) | Self::Io(error) => is_temporary(error),
            Self::Dirs(error) => error.is_temporary(),
            Self::Append(_) => false,
        }
    }

    /// Whether an operation on the destination's disk failed.
    pub(super) fn is_in_destination(&self) -> bool {
        matches!(
            self,
            Self::Append(AppendError::Storage(_)) | Self::Storage(_) | Self::Dirs(_) | Self::Io(_)
        )
    }
}
