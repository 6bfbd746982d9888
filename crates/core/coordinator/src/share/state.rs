//! The share coordinator (KIP-932), like Kafka's `ShareCoordinatorShard`. It persists the delivery
//! state of share partitions in `__share_group_state` on behalf of the partition leaders.
//!
//! A share partition's state is its latest ShareSnapshot record plus the later ShareUpdate records.
//! Log pruning never deletes the latest snapshot of a share partition. Old snapshots are therefore
//! rewritten periodically, so that the log start offset can advance.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytestring::ByteString;
use ottla_metadata::Image;
use ottla_protocol::codec::UnknownTaggedFields;
use ottla_protocol::codec::{DecodeError, LogRecord as _, decode_exact};
use ottla_protocol::ids::{LeaderEpoch, Monotonic, Now, Offset, ProducerId};
use ottla_protocol::log_record::{decode_value, encode_key, encode_value, key_type};
use ottla_protocol::messages::{
    ShareSnapshotKey, ShareSnapshotValue, ShareUpdateKey, ShareUpdateValue, share_snapshot_value,
    share_update_value,
};
use ottla_protocol::private_tags::{EpochStarts, PrivateField};
use ottla_protocol::{ErrorCode, Uuid};

use super::batch::{DeliveryState, StateBatch, StateBatches};
use crate::find::CoordinatorKind;
use crate::machine::{
    CommandContext, LogPosition, LogRecord, Machine, Output, Ticket, coordinator_error, detach,
    detach_bytes,
};
use crate::records::{ReplayError, written};
use crate::uncommitted::Uncommitted;

const TOPIC: &str = CoordinatorKind::Share.topic();
const VERSION: i16 = 0;
/// The interval at which `__share_group_state` is pruned. Each pruning rewrites old snapshots at
/// the end of the log, and then advances the log start offset.
const PRUNE_MS: i64 = 300_000;
/// The maximum number of ShareSnapshot records or tombstones that log pruning writes in one batch.
const SNAPSHOTS_MAX: usize = 500;

/// Identifies a share partition: a topic partition as consumed by one share group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ShareKey {
    /// The id of the share group.
    pub group: ByteString,
    /// The id of the consumed topic.
    pub topic_id: Uuid,
    /// The partition's index within the topic.
    pub partition: i32,
}

/// Formats the key as in FindCoordinator: `group:topicId:partition`.
impl fmt::Display for ShareKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.group, self.topic_id, self.partition)
    }
}

/// The broker settings of the share coordinator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareCoordinatorConfig {
    /// `share.coordinator.snapshot.update.records.per.snapshot`: the number of ShareUpdate records
    /// after which a share partition gets a new ShareSnapshot record.
    pub updates_per_snapshot: usize,
}

impl Default for ShareCoordinatorConfig {
    fn default() -> Self {
        Self { updates_per_snapshot: 500 }
    }
}

/// A request to the share coordinator for one share partition.
#[derive(Debug, Clone, PartialEq)]
pub struct ShareStateRequest {
    /// The share partition that the request applies to.
    pub key: ShareKey,
    /// The operation to perform on the share partition's state.
    pub operation: ShareStateOperation,
}

/// An operation on a share partition's persisted state; one variant per share coordinator API.
#[derive(Debug, Clone, PartialEq)]
pub enum ShareStateOperation {
    /// InitializeShareGroupState: creates the state, or resets it to a new start offset.
    Initialize {
        /// The new state epoch, taken from the group epoch. It fences writes to the previous state.
        state_epoch: i32,
        /// The new start offset, or -1 if the partition leader applies `share.auto.offset.reset`.
        start_offset: i64,
    },
    /// ReadShareGroupState: loads the state for a partition leader, and fences earlier leaders.
    Read {
        /// The leader epoch of the partition leader that sends the request.
        leader_epoch: i32,
        /// Where the partition may have lost the end of its log.
        epoch_starts: EpochStarts,
    },
    /// WriteShareGroupState: persists a change that the partition leader made.
    Write {
        /// The state epoch that the partition leader received when it read the state.
        state_epoch: i32,
        /// The leader epoch of the partition leader that sends the request.
        leader_epoch: i32,
        /// Whether `leader_epoch` is known not to be older than the records.
        is_epoch_current: bool,
        /// The share partition's start offset, or -1 to leave it unchanged.
        start_offset: i64,
        /// The number of acknowledged or archived records at or above the start offset.
        complete_count: i32,
        /// The new state of the offset ranges that changed.
        batches: Vec<StateBatch>,
    },
    /// ReadShareGroupStateSummary: returns the state without its batches, from the first unfinished record on.
    ReadSummary,
    /// DeleteShareGroupState: removes the state.
    Delete,
}

/// The share coordinator's response: a share partition's state, or an error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareState {
    /// The error code. The other fields are meaningless after an error.
    pub error: ErrorCode,
    /// The group epoch at which the state was initialized.
    pub state_epoch: i32,
    /// The leader epoch of the last partition leader that read or wrote the state.
    pub leader_epoch: i32,
    /// The share partition's start offset, or -1 if none has been stored.
    pub start_offset: i64,
    /// The number of acknowledged or archived records at or above the start offset.
    pub complete_count: i32,
    /// The delivery state of the offset ranges at or above the start offset. Offsets outside these
    /// ranges are available. Only the response to a `Read` fills this field.
    pub batches: Vec<StateBatch>,
}

impl ShareState {
    /// Returns a response that carries only an error code, which may be NONE.
    #[must_use]
    pub const fn none(error: ErrorCode) -> Self {
        Self {
            error,
            state_epoch: 0,
            leader_epoch: 0,
            start_offset: -1,
            complete_count: -1,
            batches: Vec::new(),
        }
    }
}

/// A side effect that the share coordinator requests from the broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShareCoordinatorAction {
    /// Advances the log start offset to this offset, because all earlier records are redundant.
    PruneRecords(Offset),
}

/// The share coordinator's state machine for one partition of `__share_group_state`.
#[derive(Debug)]
pub struct ShareCoordinatorShard {
    config: ShareCoordinatorConfig,
    states: BTreeMap<ShareKey, StoredState>,
    /// The share partitions whose latest records in `__share_group_state` are not yet committed.
    changed: Uncommitted<ShareKey>,
    prune_at: Option<Monotonic>,
    /// The offset to which the next log pruning advances the log start offset. A share partition
    /// whose latest snapshot is below this offset first gets a new snapshot.
    renew_before: Offset,
    image: Option<Arc<Image>>,
}

#[derive(Debug, Clone)]
struct StoredState {
    snapshot_epoch: i32,
    /// The offset of the latest snapshot's record in `__share_group_state`.
    at: Offset,
    created: i64,
    /// The number of ShareUpdate records since the latest snapshot.
    updates: usize,
    state_epoch: i32,
    leader_epoch: i32,
    /// Whether the last write said so; see [`EpochStarts`]. An operator's offset has no epoch.
    is_epoch_current: bool,
    start_offset: i64,
    complete_count: i32,
    batches: StateBatches,
}

impl StoredState {
    /// Creates the initial state of a share partition, which replaces `previous`.
    fn new(previous: Option<&Self>, state_epoch: i32, start_offset: i64, now: Now) -> Self {
        Self {
            snapshot_epoch: previous.map_or(-1, |previous| previous.snapshot_epoch),
            at: Offset::NONE,
            created: now.wall.0,
            updates: 0,
            state_epoch,
            leader_epoch: 0,
            is_epoch_current: false,
            start_offset,
            complete_count: if start_offset == Offset::NONE.0 { -1 } else { 0 },
            batches: StateBatches::default(),
        }
    }

    fn snapshot(&self, key: &ShareKey, now: Now) -> LogRecord {
        let batches = self.batches.to_vec();
        let batches = batches.into_iter().map(|batch| share_snapshot_value::StateBatch {
            first_offset: batch.first,
            last_offset: batch.last,
            delivery_state: batch.state as i8,
            delivery_count: batch.count,
            ..Default::default()
        });
        let value = ShareSnapshotValue {
            snapshot_epoch: self.snapshot_epoch.saturating_add(1),
            state_epoch: self.state_epoch,
            leader_epoch: self.leader_epoch,
            start_offset: self.start_offset,
            delivery_complete_count: self.complete_count,
            create_timestamp: self.created,
            write_timestamp: now.wall.0,
            state_batches: batches.collect(),
            unknown_tagged_fields: epoch_fields(self.is_epoch_current),
        };
        LogRecord { key: snapshot_key(key), value: Some(written(encode_value(&value, VERSION))) }
    }

    fn summary(&self) -> ShareState {
        ShareState {
            error: ErrorCode::None,
            state_epoch: self.state_epoch,
            leader_epoch: self.leader_epoch,
            start_offset: self.start_offset,
            complete_count: self.complete_count,
            batches: Vec::new(),
        }
    }

    /// Like [`Self::summary`], from the first unfinished record on. A partition leader stores an acknowledgement with
    /// the start offset from before it, so the stored one trails, even in an idle group.
    fn advanced_summary(&self) -> ShareState {
        let start_offset = self.batches.first_unfinished(self.start_offset);
        let passed = i32::try_from(start_offset - self.start_offset).unwrap_or(i32::MAX);
        // A negative count means that it is unknown.
        let complete_count = self.complete_count - passed.min(self.complete_count.max(0));
        ShareState { start_offset, complete_count, ..self.summary() }
    }

    /// Returns the state for the leader in `leader_epoch`, if this one describes records that an election has lost.
    /// New records have their offsets, and would count as delivered.
    fn without_lost_records(&self, epoch_starts: &EpochStarts, leader_epoch: i32) -> Option<Self> {
        let is_next = |epoch: &LeaderEpoch| epoch.0 > self.leader_epoch && epoch.0 <= leader_epoch;
        let (_, Offset(kept_end)) = *epoch_starts.0.iter().find(|(epoch, _)| is_next(epoch))?;
        if !self.is_epoch_current || self.batches.end().unwrap_or(self.start_offset) <= kept_end {
            return None;
        }
        let mut batches = self.batches.clone();
        batches.prune_from(kept_end);
        Some(Self {
            leader_epoch,
            start_offset: self.start_offset.min(kept_end),
            complete_count: i32::try_from(batches.finished_offsets()).unwrap_or(i32::MAX),
            batches,
            ..*self
        })
    }

    /// Returns the update that changes only the leader epoch.
    const fn update_to_epoch(&self, leader_epoch: i32) -> StateUpdate {
        let Self { is_epoch_current, start_offset, complete_count, .. } = *self;
        StateUpdate { leader_epoch, is_epoch_current, start_offset, complete_count }
    }

    fn update(&mut self, start_offset: i64, complete_count: i32, batches: &[StateBatch]) {
        // Updates may arrive out of order, so never move the start offset backwards.
        self.start_offset = self.start_offset.max(start_offset);
        self.complete_count = complete_count;
        batches.iter().for_each(|batch| self.batches.put(*batch));
        self.batches.prune_below(self.start_offset);
    }
}

/// The fields of a ShareUpdate record that a request supplies, apart from the state batches.
#[derive(Clone, Copy)]
struct StateUpdate {
    leader_epoch: i32,
    is_epoch_current: bool,
    start_offset: i64,
    complete_count: i32,
}

fn epoch_fields(is_epoch_current: bool) -> UnknownTaggedFields {
    let mut fields = UnknownTaggedFields::default();
    if is_epoch_current {
        EpochStarts::attach_empty(&mut fields);
    }
    fields
}

fn snapshot_key(key: &ShareKey) -> bytes::Bytes {
    let ShareKey { group, topic_id, partition } = key.clone();
    written(encode_key(&ShareSnapshotKey { group_id: group, topic_id, partition }))
}

impl ShareCoordinatorShard {
    fn execute(
        &self,
        key: &ShareKey,
        operation: ShareStateOperation,
        now: Now,
        records: &mut Vec<LogRecord>,
    ) -> Result<ShareState, ErrorCode> {
        let stored = self.states.get(key);
        match operation {
            ShareStateOperation::Initialize { state_epoch, start_offset } => {
                if stored.is_some_and(|stored| state_epoch < stored.state_epoch) {
                    return Err(ErrorCode::FencedStateEpoch);
                }
                // A delayed duplicate of the first InitializeShareGroupState request must not reset
                // the group's progress, so return the stored state unchanged.
                if let Some(stored) = stored
                    .filter(|s| s.state_epoch == state_epoch && start_offset == Offset::NONE.0)
                {
                    return Ok(stored.summary());
                }
                let new = StoredState::new(stored, state_epoch, start_offset, now);
                records.push(new.snapshot(key, now));
                Ok(new.summary())
            }
            ShareStateOperation::Read { leader_epoch, epoch_starts } => {
                let stored = stored.ok_or(ErrorCode::InvalidRequest)?;
                if leader_epoch < stored.leader_epoch {
                    return Err(ErrorCode::FencedLeaderEpoch);
                }
                let rewound = stored.without_lost_records(&epoch_starts, leader_epoch);
                if let Some(rewound) = &rewound {
                    records.push(rewound.snapshot(key, now));
                } else if leader_epoch > stored.leader_epoch {
                    let update = stored.update_to_epoch(leader_epoch);
                    records.push(self.update_record(key, stored, update, &[], now));
                }
                let stored = rewound.as_ref().unwrap_or(stored);
                Ok(ShareState {
                    batches: stored.batches.to_vec(),
                    leader_epoch,
                    ..stored.summary()
                })
            }
            ShareStateOperation::Write {
                state_epoch,
                leader_epoch,
                is_epoch_current,
                start_offset,
                complete_count,
                batches,
            } => {
                let stored = stored.ok_or(ErrorCode::InvalidRequest)?;
                if !batches.iter().all(StateBatch::is_valid) {
                    return Err(ErrorCode::InvalidRequest);
                }
                if leader_epoch < stored.leader_epoch {
                    return Err(ErrorCode::FencedLeaderEpoch);
                }
                if state_epoch < stored.state_epoch {
                    return Err(ErrorCode::FencedStateEpoch);
                }
                let update =
                    StateUpdate { leader_epoch, is_epoch_current, start_offset, complete_count };
                records.push(self.update_record(key, stored, update, &batches, now));
                Ok(ShareState::none(ErrorCode::None))
            }
            ShareStateOperation::ReadSummary => {
                Ok(stored.map_or(ShareState::none(ErrorCode::None), StoredState::advanced_summary))
            }
            ShareStateOperation::Delete => {
                if stored.is_some() {
                    records.push(LogRecord { key: snapshot_key(key), value: None });
                }
                Ok(ShareState::none(ErrorCode::None))
            }
        }
    }

    /// Builds the record that persists a change to a share partition. This is normally a
    /// ShareUpdate. After `updates_per_snapshot` updates, it is a full ShareSnapshot.
    fn update_record(
        &self,
        key: &ShareKey,
        stored: &StoredState,
        update: StateUpdate,
        batches: &[StateBatch],
        now: Now,
    ) -> LogRecord {
        let StateUpdate { leader_epoch, is_epoch_current, start_offset, complete_count } = update;
        // Writes may arrive out of order, so never go below the stored start offset. Take
        // `complete_count` from the same write, because it counts from that write's start offset.
        let (start_offset, complete_count) =
            (start_offset, complete_count).max((stored.start_offset, stored.complete_count));
        if stored.updates >= self.config.updates_per_snapshot {
            let mut next = StoredState { leader_epoch, is_epoch_current, ..stored.clone() };
            next.update(start_offset, complete_count, batches);
            return next.snapshot(key, now);
        }
        let batches = batches.iter().map(|batch| share_update_value::StateBatch {
            first_offset: batch.first,
            last_offset: batch.last,
            delivery_state: batch.state as i8,
            delivery_count: batch.count,
            ..Default::default()
        });
        let value = ShareUpdateValue {
            snapshot_epoch: stored.snapshot_epoch,
            leader_epoch,
            start_offset,
            delivery_complete_count: complete_count,
            state_batches: batches.collect(),
            unknown_tagged_fields: epoch_fields(is_epoch_current),
        };
        let ShareKey { group, topic_id, partition } = key.clone();
        let key = ShareUpdateKey { group_id: group, topic_id, partition };
        let value = Some(written(encode_value(&value, VERSION)));
        LogRecord { key: written(encode_key(&key)), value }
    }

    fn apply(&mut self, record: &LogRecord, at: Offset) -> Result<(), DecodeError> {
        match key_type(&record.key)? {
            ShareSnapshotKey::TYPE => {
                let key: ShareSnapshotKey = decode_exact(record.key.slice(2..), VERSION)?;
                let group = detach(&key.group_id);
                let key = ShareKey { group, topic_id: key.topic_id, partition: key.partition };
                self.changed.push(key.clone());
                let Some(value) = &record.value else {
                    self.states.remove(&key);
                    return Ok(());
                };
                let (value, _): (ShareSnapshotValue, i16) = decode_value(detach_bytes(value))?;
                let mut batches = StateBatches::default();
                for batch in value.state_batches {
                    batches.put(StateBatch {
                        first: batch.first_offset,
                        last: batch.last_offset,
                        state: DeliveryState::from_number(batch.delivery_state),
                        count: batch.delivery_count,
                    });
                }
                let stored = StoredState {
                    snapshot_epoch: value.snapshot_epoch,
                    at,
                    created: value.create_timestamp,
                    updates: 0,
                    state_epoch: value.state_epoch,
                    leader_epoch: value.leader_epoch,
                    is_epoch_current: EpochStarts::is_in(&value.unknown_tagged_fields),
                    start_offset: value.start_offset,
                    complete_count: value.delivery_complete_count,
                    batches,
                };
                self.states.insert(key, stored);
            }
            ShareUpdateKey::TYPE => {
                let key: ShareUpdateKey = decode_exact(record.key.slice(2..), VERSION)?;
                let group = key.group_id;
                let key = ShareKey { group, topic_id: key.topic_id, partition: key.partition };
                self.changed.push(key.clone());
                let Some(value) = &record.value else { return Ok(()) };
                let (value, _): (ShareUpdateValue, i16) = decode_value(value.clone())?;
                let stored = self.states.get_mut(&key);
                let Some(stored) = stored.filter(|s| s.snapshot_epoch == value.snapshot_epoch)
                else {
                    return Ok(());
                };
                let batches = value.state_batches.iter().map(|batch| StateBatch {
                    first: batch.first_offset,
                    last: batch.last_offset,
                    state: DeliveryState::from_number(batch.delivery_state),
                    count: batch.delivery_count,
                });
                let batches: Vec<StateBatch> = batches.collect();
                stored.leader_epoch = value.leader_epoch;
                stored.is_epoch_current = EpochStarts::is_in(&value.unknown_tagged_fields);
                stored.update(value.start_offset, value.delivery_complete_count, &batches);
                stored.updates += 1;
            }
            _ => {}
        }
        Ok(())
    }
}

impl Machine for ShareCoordinatorShard {
    type Config = ShareCoordinatorConfig;
    type Command = ShareStateRequest;
    type Response = ShareState;
    type Action = ShareCoordinatorAction;
    type Undo = std::convert::Infallible;

    fn new(config: ShareCoordinatorConfig) -> Self {
        Self {
            config,
            states: BTreeMap::new(),
            changed: Uncommitted::default(),
            prune_at: None,
            renew_before: Offset(0),
            image: None,
        }
    }

    fn set_config(&mut self, config: ShareCoordinatorConfig) {
        self.config = config;
    }

    fn set_image(&mut self, image: &Arc<Image>) {
        self.image = Some(Arc::clone(image));
    }

    fn topics_deleted(&mut self, now: Now) {
        self.prune_at = Some(now.monotonic);
    }

    fn set_position(&mut self, position: LogPosition) {
        self.changed.advance(position);
    }

    fn can_respond_early(&self, command: &ShareStateRequest) -> bool {
        matches!(
            command.operation,
            ShareStateOperation::Read { .. } | ShareStateOperation::ReadSummary
        ) && !self.changed.contains(&command.key)
    }

    fn handle(
        &mut self,
        ticket: Ticket,
        command: ShareStateRequest,
        ctx: &CommandContext,
    ) -> Output<Self> {
        let mut out = Output::default();
        let result = self.execute(&command.key, command.operation, ctx.now, &mut out.records);
        out.complete(ticket, result.unwrap_or_else(ShareState::none));
        out
    }

    fn tick(&mut self, now: Now) -> Output<Self> {
        let mut out = Output::default();
        if self.prune_at.is_none_or(|at| at > now.monotonic) {
            return out;
        }
        // Each call writes at most one batch: tombstones for deleted topics first, then new snapshots. `prune_at`
        // stays due until nothing is left to write, so the runtime calls again.
        let is_deleted = |key: &ShareKey| {
            self.image.as_ref().is_some_and(|image| image.topic_by_id(key.topic_id).is_none())
        };
        let deleted = self.states.keys().filter(|key| is_deleted(key)).take(SNAPSHOTS_MAX);
        out.records.extend(deleted.map(|key| LogRecord { key: snapshot_key(key), value: None }));
        if !out.records.is_empty() {
            return out;
        }
        let old = self.states.iter().filter(|(_, stored)| stored.at < self.renew_before);
        let old = old.take(SNAPSHOTS_MAX).map(|(key, stored)| stored.snapshot(key, now));
        out.records.extend(old);
        if out.records.is_empty() {
            // Every share partition has a snapshot at or above `renew_before`, so the records below
            // that offset are redundant.
            if self.renew_before > Offset(0) {
                out.actions.push(ShareCoordinatorAction::PruneRecords(self.renew_before));
            }
            self.renew_before = self.states.values().map(|s| s.at).max().unwrap_or(Offset(0));
            self.prune_at = Some(now.monotonic.plus_millis(PRUNE_MS));
        }
        out
    }

    fn next_deadline(&self) -> Option<Monotonic> {
        self.prune_at
    }

    fn replay(
        &mut self,
        record: &LogRecord,
        offset: Offset,
        _producer: ProducerId,
    ) -> Result<(), ReplayError> {
        self.apply(record, offset).map_err(|reason| ReplayError::Malformed {
            topic: TOPIC,
            offset,
            kind: key_type(&record.key).unwrap_or(-1),
            reason: reason.to_string(),
        })
    }

    fn loaded(&mut self, _epoch: LeaderEpoch, now: Now) -> Output<Self> {
        self.prune_at = Some(now.monotonic.plus_millis(PRUNE_MS));
        Output::default()
    }

    fn append_failed(&mut self, output: Output<Self>, error: ErrorCode, _now: Now) -> Output<Self> {
        let mut out = Output { completions: output.completions, ..Output::default() };
        out.completions.iter_mut().for_each(|(_, response)| Self::fail(response, error));
        self.prune_at = self.prune_at.map(|at| at.plus_millis(PRUNE_MS));
        out
    }

    fn unload(&mut self, _now: Now) -> Output<Self> {
        *self = Self::new(self.config.clone());
        Output::default()
    }

    fn refuse(_command: &ShareStateRequest, error: ErrorCode) -> ShareState {
        ShareState::none(coordinator_error(error))
    }

    fn fail_uncommitted(response: &mut ShareState, error: ErrorCode) {
        *response = ShareState::none(coordinator_error(error));
    }

    fn fail(response: &mut ShareState, error: ErrorCode) {
        if response.error == ErrorCode::None {
            *response = ShareState::none(coordinator_error(error));
        }
    }
}
