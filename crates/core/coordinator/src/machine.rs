//! The interface between a coordinator's state machine and the broker's coordinator runtime.
//! Kafka's counterparts are `CoordinatorShard` and `CoordinatorResult`.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use ottla_metadata::Image;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{
    LeaderEpoch, Monotonic, Now, Offset, ProducerEpoch, ProducerId, Timestamp,
};

use crate::records::ReplayError;

/// The state machine of a coordinator for one partition of its internal topic.
///
/// To load the partition, the runtime calls [`Machine::new`], then [`Machine::replay`] for each
/// record, and then [`Machine::loaded`]. It then calls [`Machine::handle`] for requests and
/// [`Machine::tick`] for timers, until it calls [`Machine::unload`].
///
/// Persistent state changes only in `replay`, so serving and loading share one code path.
/// [`Output`] describes the runtime's obligations.
pub trait Machine: Debug + Send + Sized {
    /// The broker settings that this coordinator uses.
    type Config: Clone;
    /// A request to the coordinator. The broker has already authorized the request.
    type Command: Debug + Send;
    /// The response to a command.
    type Response: Debug + Send;
    /// A side effect for the runtime to execute, such as writing transaction markers.
    type Action: Debug + Send;
    /// The data needed to roll back in-memory changes after a failed append.
    type Undo: Debug + Send;

    /// Creates an empty state machine, ready to replay its log.
    #[must_use]
    fn new(config: Self::Config) -> Self;

    /// Replaces the configuration. Timers that are already scheduled keep their deadlines.
    fn set_config(&mut self, config: Self::Config);

    /// Replaces the metadata image. The runtime calls this before the first replay. It also calls
    /// this with the latest image before each command, if it has changed. A command is therefore never
    /// based on newer metadata than the state machine has.
    fn set_image(&mut self, _image: &Arc<Image>) {}

    /// Signals that topics were deleted in the image that [`Machine::set_image`] last received.
    /// Later calls of [`Machine::tick`] delete the state that is stored for those topics.
    fn topics_deleted(&mut self, _now: Now) {}

    /// Tells the state machine its partition's leader epoch, high watermark and log end offset. The
    /// runtime calls this before each command, tick or transaction marker. If it is never called,
    /// all replayed records count as committed.
    fn set_position(&mut self, _position: LogPosition) {}

    /// Tells the state machine whether the wall clock is too doubtful to delete state because of its age. The
    /// runtime calls this before each [`Machine::tick`].
    fn set_expiry_suspended(&mut self, _is_suspended: bool) {}

    /// Tells the state machine the timestamp of the batch whose records it replays next.
    fn set_batch_time(&mut self, _time: Timestamp) {}

    /// Whether the response to `command` can be sent without waiting for earlier records to commit.
    /// Applies only if the command itself writes no records.
    fn can_respond_early(&self, _command: &Self::Command) -> bool {
        false
    }

    /// Whether handling `command` now may take much longer than decoding it did, for example to compute
    /// an assignment. The runtime handles such a command off the network threads.
    fn is_expensive(&self, _command: &Self::Command, _ctx: &CommandContext) -> bool {
        false
    }

    /// Does the part of an expensive command that changes no state, as long as `has_time` allows, and stores the
    /// progress in `command`. Returns whether that part is complete. [`Machine::handle`] does whatever remains.
    fn prepare(
        &self,
        _command: &mut Self::Command,
        _now: Now,
        _has_time: &dyn Fn() -> bool,
    ) -> bool {
        true
    }

    /// Reports the time at which a command and the replay of its records have finished.
    fn finished(&mut self, _now: Now) {}

    /// Handles a command. Each command gets exactly one response. The response is in the returned
    /// [`Output`], or in the `Output` of a later call if the command has to wait.
    fn handle(
        &mut self,
        ticket: Ticket,
        command: Self::Command,
        ctx: &CommandContext,
    ) -> Output<Self>;

    /// Fires expired timers. One call produces at most one record batch, so call it again while
    /// [`Machine::next_deadline`] is at or before `now`.
    fn tick(&mut self, now: Now) -> Output<Self>;

    /// The time at which [`Machine::tick`] must be called next; `None` if no timer is scheduled.
    #[must_use]
    fn next_deadline(&self) -> Option<Monotonic>;

    /// Applies the record at `offset`, either during loading or right after its append. `producer`
    /// is the batch's producer id if the batch is transactional.
    ///
    /// # Errors
    /// A record of a known type is malformed. Records of unknown types are skipped.
    fn replay(
        &mut self,
        record: &LogRecord,
        offset: Offset,
        producer: ProducerId,
    ) -> Result<(), ReplayError>;

    /// Whether [`Machine::replay`] may keep a reference to a record's bytes during loading, given
    /// the record's key. If this returns false, the loader need not copy the record out of its read
    /// buffer.
    #[must_use]
    fn retains_record(_key: &[u8]) -> bool {
        true
    }

    /// Applies the control batch that ends the transaction of `producer`.
    fn replay_end_marker(&mut self, _producer: ProducerId, _commit: bool) {}

    /// Completes loading, after the whole log has been replayed. `epoch` is the partition's leader
    /// epoch, which serves as the coordinator epoch.
    fn loaded(&mut self, epoch: LeaderEpoch, now: Now) -> Output<Self>;

    /// Handles a failure to append the records of `output`. Turns the responses in `output` into
    /// errors, and rolls back the in-memory changes that were made with the records. The returned
    /// [`Output`] may contain new records.
    fn append_failed(&mut self, output: Output<Self>, error: ErrorCode, now: Now) -> Output<Self>;

    /// Resigns as the partition's coordinator: fails all waiting requests and drops all state.
    fn unload(&mut self, now: Now) -> Output<Self>;

    /// Builds the error response for a command that no state machine can handle, for example
    /// because the partition is loading. Every error field gets `error`, mapped by
    /// [`coordinator_error`].
    fn refuse(command: &Self::Command, error: ErrorCode) -> Self::Response;

    /// Replaces each success code in `response` with `error`, mapped by [`coordinator_error`].
    /// Existing errors are kept.
    fn fail(response: &mut Self::Response, error: ErrorCode);

    /// Fails a response that was derived from records which may never be committed. Unlike
    /// [`Machine::fail`], this also replaces existing errors that depend on those records. For
    /// example, a fencing error is wrong if the next coordinator lacks the record that fenced the
    /// client.
    fn fail_uncommitted(response: &mut Self::Response, error: ErrorCode) {
        Self::fail(response, error);
    }
}

/// The leader epoch, high watermark and log end offset of a coordinator's partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogPosition {
    /// The current leader epoch, which can grow while the leader stays the same.
    pub leader_epoch: LeaderEpoch,
    /// Records below this offset are committed.
    pub high_watermark: Offset,
    /// The log end offset, which will be the base offset of the next appended batch.
    pub log_end: Offset,
}

/// Correlates a command with its response. The caller chooses a value that is unique in the shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// A command's request context: the client's identity, the current time and random bits.
#[derive(Debug, Clone)]
pub struct CommandContext {
    /// The time at which the command is handled.
    pub now: Now,
    /// The client id of the request header; empty if null.
    pub client_id: ByteString,
    /// The client's address as Kafka prints it (`/127.0.0.1`).
    pub client_host: ByteString,
    /// The client's authenticated principal. The state machines do not use it.
    pub principal: ByteString,
    /// The version of the request.
    pub api_version: i16,
    /// 128 fresh random bits, from which the coordinator generates a member id if it needs one.
    pub random: u128,
}

/// A record in the coordinator's partition of its internal topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogRecord {
    /// The encoded key, prefixed with the record type.
    pub key: Bytes,
    /// The encoded value, prefixed with its version; `None` is a tombstone.
    pub value: Option<Bytes>,
}

/// The records, responses and actions that result from a command or from expired timers.
///
/// The runtime appends `records` as one batch while it still holds the state machine's lock. If the
/// append succeeds, the runtime calls [`Machine::replay`] for each record. Otherwise it calls
/// [`Machine::append_failed`].
///
/// The runtime sends `completions` and executes `actions` once all records appended so far are
/// below the high watermark. It waits even if `records` is empty, because the responses may reflect
/// earlier appends.
///
/// After `offsets.commit.timeout.ms` the runtime fails the responses with REQUEST_TIMED_OUT, but
/// the actions keep waiting. Unloading drops the actions, because the next coordinator derives them
/// from the log.
#[derive(Debug)]
#[must_use = "dropping an output loses records and responses"]
pub struct Output<M: Machine> {
    /// The records to append atomically, in one batch.
    pub records: Vec<LogRecord>,
    /// The producer id and epoch with which to append `records`, if they belong to a transaction.
    pub producer: Option<(ProducerId, ProducerEpoch)>,
    /// The responses to send, in the order in which they were produced.
    pub completions: Vec<(Ticket, M::Response)>,
    /// The side effects to execute, in order, after the records are committed.
    pub actions: Vec<M::Action>,
    pub(crate) undo: Option<M::Undo>,
}

impl<M: Machine> Default for Output<M> {
    fn default() -> Self {
        Self {
            records: Vec::new(),
            producer: None,
            completions: Vec::new(),
            actions: Vec::new(),
            undo: None,
        }
    }
}

impl<M: Machine> Output<M> {
    pub(crate) fn complete(&mut self, ticket: Ticket, response: M::Response) {
        self.completions.push((ticket, response));
    }
}

/// Maps an append error, a commit timeout or an unavailable shard to the error that the client
/// gets, like Kafka's `CoordinatorOperationExceptionHelper`.
#[must_use]
pub(crate) fn coordinator_error(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::UnknownTopicOrPartition
        | ErrorCode::NotEnoughReplicas
        | ErrorCode::NotEnoughReplicasAfterAppend
        | ErrorCode::RequestTimedOut => ErrorCode::CoordinatorNotAvailable,
        ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError => ErrorCode::NotCoordinator,
        ErrorCode::MessageTooLarge
        | ErrorCode::RecordListTooLarge
        | ErrorCode::InvalidFetchSize => ErrorCode::UnknownServerError,
        other => other,
    }
}

/// Copies `text`, so that storing it does not keep the request's whole buffer alive.
pub(crate) fn detach(text: &ByteString) -> ByteString {
    ByteString::from(&**text)
}

/// Copies `bytes`, so that storing them does not keep the request's whole buffer alive.
pub(crate) fn detach_bytes(bytes: &Bytes) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

/// Removes a key, and frees the map's memory if it was the last. An emptied `BTreeMap` keeps a node
/// for 11 entries, and an empty group stays in memory until its offsets expire.
pub(crate) fn remove_and_shrink<K, Q, V>(map: &mut BTreeMap<K, V>, key: &Q) -> Option<V>
where
    K: Ord + Borrow<Q>,
    Q: Ord + ?Sized,
{
    let removed = map.remove(key);
    if map.is_empty() {
        map.clear();
    }
    removed
}
