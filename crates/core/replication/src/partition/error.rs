//! The errors of partition operations, and their Kafka error codes.

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_storage::{AppendError, ReadError, UnreadablePage};

use super::Offsets;

/// The reason why a partition operation failed.
#[derive(Debug, thiserror::Error)]
pub enum PartitionError {
    /// The request's leader epoch is older than the replica's (KIP-320).
    #[error("the request's leader epoch {got} is older than the current epoch {ours}")]
    FencedLeaderEpoch {
        /// The leader epoch in the request.
        got: LeaderEpoch,
        /// The replica's leader epoch.
        ours: LeaderEpoch,
    },
    /// The request's leader epoch is newer than the replica's.
    #[error("the request's leader epoch {got} is newer than the current epoch {ours}")]
    UnknownLeaderEpoch {
        /// The leader epoch in the request.
        got: LeaderEpoch,
        /// The replica's leader epoch.
        ours: LeaderEpoch,
    },
    /// The topic is deleted.
    #[error("the topic was deleted")]
    Deleted,
    /// This broker does not lead the partition.
    #[error("this broker is not the leader of the partition")]
    NotLeader,
    /// The ISR is too small for a produce with `acks=all`.
    #[error("the ISR size {in_sync} is below min.insync.replicas={wanted}")]
    NotEnoughReplicas {
        /// The size of the ISR.
        in_sync: usize,
        /// The value of `min.insync.replicas`.
        wanted: usize,
    },
    /// The log directory is offline.
    #[error("the log directory is offline: {0}")]
    Offline(String),
    /// The disk is full. The log is unchanged and still readable.
    #[error("{0}")]
    DiskFull(String),
    /// The data on disk is corrupt.
    #[error("{0}")]
    Damaged(String),
    /// The data on disk is corrupt, and another replica may have a copy.
    #[error("{0}")]
    AwaitsRepair(String),
    /// The disk fails to read a part of the log.
    #[error(transparent)]
    Unreadable(UnreadablePage),
    /// The process is out of file descriptors. The log is unchanged.
    #[error("{0}")]
    TooManyFiles(String),
    /// The log rejected the batch.
    #[error(transparent)]
    Append(AppendError),
    /// The log rejected the read.
    #[error(transparent)]
    Read(ReadError),
    /// The offset of a read or of DeleteRecords is outside the log.
    #[error(
        "offset {got} is not between the log start offset {start} and the high watermark {end}"
    )]
    OffsetOutOfRange {
        /// The offset in the request.
        got: Offset,
        /// The log start offset.
        start: Offset,
        /// The highest valid offset: the high watermark for DeleteRecords, otherwise the log end offset.
        end: Offset,
    },
    /// The offset of a read is below the local log start offset. Holds the offsets at the time of the read.
    #[error("the records are only in remote storage")]
    MovedToTieredStorage(Offsets),
}

/// The reason why a local replica was removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RemovalReason {
    /// The topic was deleted.
    TopicDeleted,
    /// The partition was reassigned to other brokers.
    MovedAway,
}

impl From<RemovalReason> for PartitionError {
    fn from(reason: RemovalReason) -> Self {
        match reason {
            RemovalReason::TopicDeleted => Self::Deleted,
            RemovalReason::MovedAway => Self::NotLeader,
        }
    }
}

impl PartitionError {
    /// Whether the fault lies with the node or the cluster rather than the request. If so, the response to
    /// the client includes the error message.
    #[must_use]
    pub fn is_ours(&self) -> bool {
        match self {
            Self::NotEnoughReplicas { .. }
            | Self::Offline(_)
            | Self::DiskFull(_)
            | Self::Damaged(_)
            | Self::AwaitsRepair(_)
            | Self::Unreadable(_)
            | Self::TooManyFiles(_) => true,
            Self::FencedLeaderEpoch { .. }
            | Self::UnknownLeaderEpoch { .. }
            | Self::Deleted
            | Self::NotLeader
            | Self::Append(_)
            | Self::Read(_)
            | Self::OffsetOutOfRange { .. }
            | Self::MovedToTieredStorage(_) => false,
        }
    }
}

impl From<PartitionError> for ErrorCode {
    fn from(error: PartitionError) -> Self {
        Self::from(&error)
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
            | PartitionError::AwaitsRepair(_)
            | PartitionError::Unreadable(_)
            | PartitionError::TooManyFiles(_) => Self::KafkaStorageError,
            PartitionError::Damaged(_) => Self::CorruptMessage,
            PartitionError::Append(error) => error.code(),
            PartitionError::Read(error) => error.code(),
            PartitionError::OffsetOutOfRange { .. } => Self::OffsetOutOfRange,
            PartitionError::MovedToTieredStorage(_) => Self::OffsetMovedToTieredStorage,
        }
    }
}
