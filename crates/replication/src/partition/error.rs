//! Why a partition refuses, and what clients are told.

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_storage::{AppendError, ReadError};

/// Why a partition did not do what was asked.
#[derive(Debug, thiserror::Error)]
pub enum PartitionError {
    /// The client's idea of the leader epoch is older than ours (KIP-320).
    #[error("the request's leader epoch {got} is older than the current epoch {ours}")]
    FencedLeaderEpoch {
        /// In the request.
        got: LeaderEpoch,
        /// Ours.
        ours: LeaderEpoch,
    },
    /// The client's idea of the leader epoch is newer than ours.
    #[error("the request's leader epoch {got} is newer than the current epoch {ours}")]
    UnknownLeaderEpoch {
        /// In the request.
        got: LeaderEpoch,
        /// Ours.
        ours: LeaderEpoch,
    },
    /// The topic is deleted.
    #[error("the topic was deleted")]
    Deleted,
    /// This broker does not lead the partition.
    #[error("this broker is not the leader of the partition")]
    NotLeader,
    /// Too few replicas are in sync for a batch whose producer waits for all.
    #[error("the ISR size {in_sync} is below min.insync.replicas={wanted}")]
    NotEnoughReplicas {
        /// How many are.
        in_sync: usize,
        /// How many have to be.
        wanted: usize,
    },
    /// The log directory is offline.
    #[error("the log directory is offline: {0}")]
    Offline(String),
    /// The disk is full: the log is unchanged, reads go on.
    #[error("{0}")]
    DiskFull(String),
    /// Bytes on the disk are not what they must be.
    #[error("{0}")]
    Damaged(String),
    /// No descriptor is left to open a file: the log is unchanged.
    #[error("{0}")]
    TooManyFiles(String),
    /// The log refused the batch.
    #[error(transparent)]
    Append(AppendError),
    /// The log refused the read.
    #[error(transparent)]
    Read(ReadError),
    /// A DeleteRecords offset outside the log.
    #[error(
        "offset {got} is not between the log start offset {start} and the high watermark {end}"
    )]
    OffsetOutOfRange {
        /// In the request.
        got: Offset,
        /// Log start.
        start: Offset,
        /// High watermark.
        end: Offset,
    },
}

/// Why this broker has a replica no longer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RemovalReason {
    /// The topic was deleted.
    TopicDeleted,
    /// The partition was reassigned to other brokers.
    MovedAway,
}

impl From<RemovalReason> for PartitionError {
    fn from(why: RemovalReason) -> Self {
        match why {
            RemovalReason::TopicDeleted => Self::Deleted,
            RemovalReason::MovedAway => Self::NotLeader,
        }
    }
}

impl PartitionError {
    /// Whether the node or the cluster cannot do it now, rather than the client asks for something
    /// wrong: then the client is told why.
    #[must_use]
    pub fn is_ours(&self) -> bool {
        match self {
            Self::NotEnoughReplicas { .. }
            | Self::Offline(_)
            | Self::DiskFull(_)
            | Self::Damaged(_)
            | Self::TooManyFiles(_) => true,
            Self::FencedLeaderEpoch { .. }
            | Self::UnknownLeaderEpoch { .. }
            | Self::Deleted
            | Self::NotLeader
            | Self::Append(_)
            | Self::Read(_)
            | Self::OffsetOutOfRange { .. } => false,
        }
    }
}

impl From<&PartitionError> for ErrorCode {
    fn from(error: &PartitionError) -> Self {
        match error {
            PartitionError::FencedLeaderEpoch { .. } => Self::FencedLeaderEpoch,
            PartitionError::UnknownLeaderEpoch { .. } => Self::UnknownLeaderEpoch,
            PartitionError::Deleted => Self::UnknownTopicOrPartition,
            PartitionError::NotLeader => Self::NotLeaderOrFollower,
            PartitionError::NotEnoughReplicas { .. } => Self::NotEnoughReplicas,
            PartitionError::Offline(_)
            | PartitionError::DiskFull(_)
            | PartitionError::TooManyFiles(_) => Self::KafkaStorageError,
            PartitionError::Damaged(_) => Self::CorruptMessage,
            PartitionError::Append(error) => error.code(),
            PartitionError::Read(error) => error.code(),
            PartitionError::OffsetOutOfRange { .. } => Self::OffsetOutOfRange,
        }
    }
}
