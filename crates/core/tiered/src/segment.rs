//! The metadata of a remote segment, and the events that change it.

use bytes::Bytes;
use bytestring::ByteString;
use ottla_protocol::Uuid;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset, Timestamp};
use ottla_replication::PartitionKey;
use ottla_storage::EpochEntry;

/// The state of a remote segment. The discriminants are Kafka's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(i8)]
pub enum SegmentState {
    /// COPY_SEGMENT_STARTED: some objects may exist.
    CopyStarted = 0,
    /// COPY_SEGMENT_FINISHED: all objects exist. Only this state is readable.
    CopyFinished = 1,
    /// DELETE_SEGMENT_STARTED: some objects may remain.
    DeleteStarted = 2,
    /// DELETE_SEGMENT_FINISHED: no object remains.
    DeleteFinished = 3,
}

impl SegmentState {
    /// Returns the state with Kafka's id `id`.
    #[must_use]
    pub(crate) const fn from_id(id: i8) -> Option<Self> {
        match id {
            0 => Some(Self::CopyStarted),
            1 => Some(Self::CopyFinished),
            2 => Some(Self::DeleteStarted),
            3 => Some(Self::DeleteFinished),
            _ => None,
        }
    }

    /// Whether a segment may change from this state to `next`.
    #[must_use]
    pub(crate) const fn may_become(self, next: Self) -> bool {
        matches!(
            (self, next),
            (Self::CopyStarted, Self::CopyFinished | Self::DeleteStarted)
                | (Self::CopyFinished, Self::DeleteStarted)
                | (Self::DeleteStarted, Self::DeleteFinished)
        )
    }
}

/// One attempt to copy a segment to remote storage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemoteSegment {
    /// The topic's name.
    pub topic: ByteString,
    /// The topic's id and the partition's index.
    pub partition: PartitionKey,
    /// The random id of this copy.
    pub id: Uuid,
    /// The base offset.
    pub start: Offset,
    /// The last offset: the next segment's base offset minus one.
    pub end: Offset,
    /// The largest timestamp of its records.
    pub max_timestamp: Timestamp,
    /// The broker that wrote the latest event.
    pub broker: BrokerId,
    /// The time of the latest event.
    pub event_time: Timestamp,
    /// The leader epochs of its records, oldest first.
    pub epochs: Vec<EpochEntry>,
    /// The size of the local segment file.
    pub size_bytes: u32,
    /// The storage plug-in's own metadata.
    pub custom_metadata: Option<Bytes>,
    /// Whether the segment is known to have no abort markers.
    pub is_txn_index_empty: bool,
    /// The current state.
    pub state: SegmentState,
}

impl RemoteSegment {
    /// Returns the leader epoch of the last record.
    #[must_use]
    pub fn last_epoch(&self) -> LeaderEpoch {
        let last = self.epochs.iter().rfind(|entry| entry.start_offset <= self.end);
        last.map_or(LeaderEpoch::NONE, |entry| entry.epoch)
    }

    /// Returns the event with which `broker` changes this segment's state.
    #[must_use]
    pub fn update(&self, state: SegmentState, broker: BrokerId, now: Timestamp) -> SegmentUpdate {
        SegmentUpdate {
            topic: self.topic.clone(),
            partition: self.partition,
            id: self.id,
            broker,
            event_time: now,
            custom_metadata: self.custom_metadata.clone(),
            state,
        }
    }
}

impl std::fmt::Display for RemoteSegment {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { topic, partition, id, start, end, .. } = self;
        write!(f, "segment {id} of {topic}-{} (offsets {start} to {end})", partition.index)
    }
}

/// A change of a segment's state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SegmentUpdate {
    /// The topic's name.
    pub topic: ByteString,
    /// The topic's id and the partition's index.
    pub partition: PartitionKey,
    /// The segment's id.
    pub id: Uuid,
    /// The broker that wrote the event.
    pub broker: BrokerId,
    /// The time of the event.
    pub event_time: Timestamp,
    /// The storage plug-in's own metadata, which replaces the segment's.
    pub custom_metadata: Option<Bytes>,
    /// The new state.
    pub state: SegmentState,
}

/// A record of `__remote_log_metadata`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MetadataEvent {
    /// Adds a segment in the state [`SegmentState::CopyStarted`].
    Add(RemoteSegment),
    /// Changes a segment's state.
    Update(SegmentUpdate),
}

impl MetadataEvent {
    /// Returns the partition that the event is about.
    #[must_use]
    pub const fn partition(&self) -> PartitionKey {
        match self {
            Self::Add(segment) => segment.partition,
            Self::Update(update) => update.partition,
        }
    }
}
