//! Finds records by timestamp in both tiers of a log, without waiting for the disk or for remote storage.
//!
//! A local result counts only if remote storage was searched afterwards. The local log start offset only rises in
//! between, so the two searches may overlap, but they leave no gap.

use std::sync::Arc;

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{LeaderEpoch, Monotonic, Timestamp};
use ottla_replication::partition::{Offsets, Partition};
use ottla_runtime::wait::Waiter;
use ottla_storage::{Audience, FoundTimestamp, Log, StorageError};
use ottla_tiered::reader::{Poll, RemoteReader};

use super::LogManager;

/// The interval between searches while a repair may still restore earlier records.
const REPAIR_CHECK_MS: i64 = 100;

/// The record to find.
#[derive(Debug, Clone, Copy)]
pub(crate) enum TimeQuery {
    /// The first record with this timestamp or a later one.
    AtOrAfter(Timestamp),
    /// The first record with the largest timestamp (KIP-734).
    Largest,
}

/// The parameters of a search.
pub(crate) struct TimeSearch<'a> {
    pub(crate) query: TimeQuery,
    /// The client's current leader epoch, if it sent one.
    pub(crate) leader_epoch: Option<LeaderEpoch>,
    /// Whether the search fails on a follower.
    pub(crate) leader_only: bool,
    /// Whether to block on disk I/O.
    pub(crate) may_block: bool,
    /// `None` on a broker without tiered storage.
    pub(crate) remote: Option<&'a RemoteReader>,
    /// The waiter to fire when a download ends.
    pub(crate) waiter: &'a Arc<Waiter>,
}

/// The state of a search.
pub(crate) enum Searched {
    /// The record, if there is one, and the partition's offsets.
    Done(Option<FoundTimestamp>, Offsets),
    /// Data is being loaded from disk; the partition's waiters wake when the load completes.
    Cold,
    /// Remote storage is awaited. Repeat the search when the waiter fires, or at this time.
    Remote(Monotonic),
}

impl LogManager {
    /// Runs a search as far as it gets without waiting, and starts the loads that it needs to continue.
    ///
    /// # Errors
    /// Wrong leader epoch, not leader, or a failure of the disk or of remote storage.
    pub(crate) fn search_time(
        &self,
        partition: &Arc<Partition>,
        search: &TimeSearch<'_>,
    ) -> Result<Searched, ErrorCode> {
        let role = (search.leader_epoch, search.leader_only);
        let awaits_repair =
            partition.with_log_of(role, |log, offsets| log.consumer_start() < offsets.log_start);
        if awaits_repair.map_err(|error| ErrorCode::from(&error))? {
            return Ok(Searched::Remote(self.ctx.runtime.monotonic().plus_millis(REPAIR_CHECK_MS)));
        }
        if let Some(searched) = self.search_remote_first(partition, search)? {
            return Ok(searched);
        }
        let searched = partition.with_log_of(role, |log, offsets| {
            let reader = if search.may_block { log.reader() } else { log.cached_reader() };
            let reader = reader.verifying(Audience::Uncommitted);
            let local = match search.query {
                TimeQuery::AtOrAfter(target) => reader.offset_for_timestamp(target),
                TimeQuery::Largest => reader.max_timestamp(),
            };
            (local, offsets, has_remote_records(log))
        });
        let (local, offsets, has_remote) = searched.map_err(|error| ErrorCode::from(&error))?;
        let mut remote = None;
        if has_remote {
            match search_remote(partition, search, &local)? {
                Poll::Ready(found) => remote = found,
                Poll::Pending => return Ok(Searched::Remote(Monotonic::NEVER)),
                Poll::Throttled(until) => return Ok(self.retry_search(until)),
            }
        }
        if remote.is_some() && matches!(search.query, TimeQuery::AtOrAfter(_)) {
            return Ok(Searched::Done(remote, offsets));
        }
        match local {
            Ok(local) => Ok(Searched::Done(first_largest(remote, local), offsets)),
            Err(StorageError::Cold(cold)) => {
                self.load_cold(partition, cold);
                Ok(Searched::Cold)
            }
            Err(error) => Err(ErrorCode::from(&partition.storage_failed(&error))),
        }
    }

    /// Returns `None` unless remote storage has the record or is awaited. A request repeats its searches after
    /// every download, and a local search holds the partition lock while it decompresses a batch.
    fn search_remote_first(
        &self,
        partition: &Arc<Partition>,
        search: &TimeSearch<'_>,
    ) -> Result<Option<Searched>, ErrorCode> {
        let (TimeQuery::AtOrAfter(target), Some(reader)) = (search.query, search.remote) else {
            return Ok(None);
        };
        let role = (search.leader_epoch, search.leader_only);
        let offsets =
            partition.with_log_of(role, |log, offsets| has_remote_records(log).then_some(offsets));
        let Some(offsets) = offsets.map_err(|error| ErrorCode::from(&error))? else {
            return Ok(None);
        };
        let polled = reader.offset_for_timestamp(partition, target, search.waiter);
        Ok(match polled.map_err(|error| ErrorCode::from(&error))? {
            Poll::Ready(found) => found.map(|found| Searched::Done(Some(found), offsets)),
            Poll::Pending => Some(Searched::Remote(Monotonic::NEVER)),
            Poll::Throttled(until) => Some(self.retry_search(until)),
        })
    }

    fn retry_search(&self, at: Monotonic) -> Searched {
        Searched::Remote(at.max(self.ctx.runtime.monotonic().plus_millis(1)))
    }
}

/// Whether some records of the log are only in remote storage.
fn has_remote_records(log: &Log) -> bool {
    log.is_tiered() && log.local_log_start_offset() > log.log_start_offset()
}

/// Searches the remote-only records, unless the `local` result shows that no download is needed yet.
fn search_remote(
    partition: &Arc<Partition>,
    search: &TimeSearch<'_>,
    local: &Result<Option<FoundTimestamp>, StorageError>,
) -> Result<Poll<Option<FoundTimestamp>>, ErrorCode> {
    let reader = search.remote.ok_or(ErrorCode::ReplicaNotAvailable)?;
    let exceeds_remote = |found: &FoundTimestamp| {
        reader.largest_timestamp_bound(partition).is_some_and(|bound| bound < found.timestamp)
    };
    let polled = match (search.query, local) {
        (TimeQuery::AtOrAfter(target), _) => {
            reader.offset_for_timestamp(partition, target, search.waiter)
        }
        (TimeQuery::Largest, Ok(found)) if !found.as_ref().is_some_and(exceeds_remote) => {
            reader.max_timestamp(partition, search.waiter)
        }
        (TimeQuery::Largest, _) => Ok(Poll::Ready(None)),
    };
    polled.map_err(|error| ErrorCode::from(&error))
}

/// Returns the record with the larger timestamp, and the remote one of two that are equal: it comes first.
fn first_largest(
    remote: Option<FoundTimestamp>,
    local: Option<FoundTimestamp>,
) -> Option<FoundTimestamp> {
    remote.filter(|remote| local.is_none_or(|local| remote.timestamp >= local.timestamp)).or(local)
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ids::Offset;

    use super::*;

    #[test]
    fn the_first_record_with_the_largest_timestamp_wins_in_either_tier() {
        let at = |offset, timestamp: Option<i64>| {
            timestamp.map(|timestamp| FoundTimestamp {
                offset: Offset(offset),
                timestamp: Timestamp(timestamp),
                leader_epoch: LeaderEpoch(0),
            })
        };
        for (remote, local, want) in [
            (Some(9), Some(5), Some(1)),
            (Some(5), Some(5), Some(1)),
            (Some(5), Some(9), Some(2)),
            (Some(5), None, Some(1)),
            (None, Some(5), Some(2)),
            (None, None, None),
        ] {
            let found = first_largest(at(1, remote), at(2, local));
            assert_eq!(found.map(|found| found.offset.0), want, "{remote:?} and {local:?}");
        }
    }
}
