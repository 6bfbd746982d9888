//! One partition of a Fetch request: its local replica, and the results of reading it.

use std::sync::Arc;

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex};
use ottla_protocol::messages::fetch_response::EpochEndOffset;
use ottla_replication::IdleFetches;
use ottla_replication::partition::{Offsets, Partition, PartitionError, ReadOutcome};
use ottla_runtime::wait::Waiter;

use super::pass::Available;
use super::remote::RemoteOutcome;
use super::session::is_by_id;
use super::{FetchRules, is_unreadable};
use crate::clients::fetch_sessions::{FetchKey, FetchWant, Outcome, Pending, Told};
use crate::request::context::Context;

pub(super) struct Target {
    pub(super) key: FetchKey,
    pub(super) found: Result<Arc<Partition>, ErrorCode>,
    /// Whether the partition was readable when the request began.
    pub(super) was_found: bool,
    pub(super) want: FetchWant,
    /// The offsets that the client has last received.
    pub(super) reported: Told,
    /// Whether the follower is outside the ISR; `None` until its fetch is recorded. Once this is set, later
    /// polls of the request neither record the fetch nor check for divergence again.
    pub(super) is_outside_isr: Option<bool>,
    /// Whether the follower copies a backlog that no producer waits for. Only then may a quota throttle it.
    pub(super) is_catching_up: bool,
    /// The size of the records that the last read found.
    pub(super) available: Option<Available>,
    /// The error of a remote read, which the request does not repeat.
    pub(super) remote_error: Option<ErrorCode>,
    pub(super) has_records: bool,
    /// Whether a pass has skipped the partition, so that the session's waiter may not be registered with it.
    pub(super) was_skipped: bool,
    /// Whether later requests may skip the partition until it wakes its waiter.
    pub(super) is_settled: bool,
    /// See [`Pending`] for the remaining fields.
    slot: usize,
    pub(super) rank: (bool, u64),
    pub(super) waiter: Option<Arc<Waiter>>,
    pub(super) idle_fetches: Option<Arc<IdleFetches>>,
}

/// The result of reading one target.
pub(super) enum Fetched {
    Data(ReadOutcome),
    /// The client's log diverges. Holds the local end offset of the client's last fetched epoch (KIP-595).
    Diverging(ReadOutcome, EpochEndOffset),
    /// The consumer should fetch from this follower instead (KIP-392).
    Redirect(ReadOutcome, BrokerId),
    /// The fetch offset is only in remote storage (KIP-405).
    Remote(Offsets, RemoteOutcome),
    /// The partition was not read, because its lock is held during a pause of its disk.
    Skipped,
    /// The next batch is unreadable, or awaits a repair. The request waits as if there were no records, because the Java client
    /// would repeat it at once. The response to a follower includes the high watermark.
    Unreadable(Option<Offset>),
}

impl Target {
    pub(super) fn resolve(ctx: &Context<'_>, rules: &impl FetchRules, pending: Pending) -> Self {
        let found = find(ctx, rules, &pending);
        let Pending { key, partition, slot, rank, waiter, idle_fetches } = pending;
        Self {
            key,
            was_found: found.is_ok(),
            found,
            want: partition.want,
            reported: partition.told,
            is_outside_isr: None,
            is_catching_up: false,
            available: None,
            remote_error: None,
            has_records: false,
            was_skipped: false,
            is_settled: false,
            slot,
            rank,
            waiter,
            idle_fetches,
        }
    }

    /// Applies a change of the partition while the request is parked. It may have been deleted or denied.
    pub(super) fn refresh(&mut self, ctx: &Context<'_>, rules: &impl FetchRules, pending: Pending) {
        if let Err(error) = find(ctx, rules, &pending) {
            self.found = Err(error);
        }
        self.waiter = pending.waiter;
    }

    /// Records that a pass has not read the partition.
    pub(super) fn skip(&mut self) {
        self.available = None;
        // The session would take a waiter that this request holds for a registered one.
        self.waiter = None;
        self.was_skipped = true;
    }

    pub(super) fn outcome(&self) -> Outcome {
        Outcome {
            slot: self.slot,
            want: self.want,
            told: self.reported,
            has_records: self.has_records,
            is_unreadable: is_unreadable(&self.found),
            is_settled: self.is_settled && !self.was_skipped,
            is_catching_up: self.is_catching_up,
        }
    }

    pub(super) fn count_request(&self, has_failed: bool) {
        let Ok(partition) = &self.found else { return };
        partition.requests.fetch.add(1);
        if has_failed {
            partition.requests.failed_fetch.add(1);
        }
    }
}

impl Fetched {
    /// Converts the result of reading the local log.
    pub(super) fn local(result: Result<ReadOutcome, PartitionError>) -> Result<Self, ErrorCode> {
        match result {
            Err(PartitionError::MovedToTieredStorage(offsets)) => {
                Ok(Self::Remote(offsets, RemoteOutcome::Moved))
            }
            Err(PartitionError::Unreadable(_) | PartitionError::AwaitsRepair(_)) => {
                Ok(Self::Unreadable(None))
            }
            result => Ok(Self::Data(result?)),
        }
    }

    /// Whether the disk or remote storage fails to read the records.
    pub(super) fn is_unreadable(&self) -> bool {
        matches!(self, Self::Unreadable(_) | Self::Remote(_, RemoteOutcome::Failed(_)))
    }

    /// Compares the client's position with the local end of its last fetched epoch; `None` if they agree.
    pub(super) fn divergence(
        want: &FetchWant,
        (epoch, end): (LeaderEpoch, Offset),
        offsets: Offsets,
    ) -> Result<Option<Self>, ErrorCode> {
        if epoch == LeaderEpoch::NONE || end == Offset::NONE {
            return Err(ErrorCode::OffsetOutOfRange);
        }
        Ok((epoch.0 < want.last_fetched_epoch || end.0 < want.offset).then(|| {
            let end =
                EpochEndOffset { epoch: epoch.0, end_offset: end.0, ..EpochEndOffset::default() };
            Self::Diverging(ReadOutcome::nothing(offsets), end)
        }))
    }
}

/// Converts a leader epoch of a request, in which a negative one means none.
pub(super) fn epoch(value: i32) -> Option<LeaderEpoch> {
    (value >= 0).then_some(LeaderEpoch(value))
}

/// Authorizes a partition, and finds its local replica.
fn find(
    ctx: &Context<'_>,
    rules: &impl FetchRules,
    pending: &Pending,
) -> Result<Arc<Partition>, ErrorCode> {
    let FetchKey { topic_id, topic: name, partition: index } = &pending.key;
    let topic = if is_by_id(ctx) {
        ctx.image.topic_by_id(*topic_id).ok_or_else(|| {
            let Some(name) = &pending.partition.topic else { return ErrorCode::UnknownTopicId };
            // The topic was deleted after the session resolved its id.
            match ctx.image.topic(name).and_then(|topic| topic.partition(PartitionIndex(*index))) {
                None => ErrorCode::UnknownTopicOrPartition,
                Some(_) => ErrorCode::InconsistentTopicId,
            }
        })?
    } else if let Some(topic) = ctx.image.topic(name) {
        topic
    } else {
        rules.authorize(ctx, name, None)?;
        return Err(ErrorCode::UnknownTopicOrPartition);
    };
    rules.authorize(ctx, &topic.name, Some(topic))?;
    ctx.local_replica(topic, *index)
}
