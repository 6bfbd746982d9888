//! Serves the partitions of a Fetch request whose offset is only in remote storage (KIP-405).
//!
//! A request that has nothing else to return waits for its downloads until both its `max_wait_ms` and
//! `remote.fetch.max.wait.ms` have passed, because some clients skip an offset after an empty response. It waits in
//! the same way after throttling. An error waits only for `remote.fetch.max.wait.ms`, so that the client does not
//! retry in a busy loop. Downloads outlive the request, so the next one finds their results.
//!
//! Kafka's counterpart is `DelayedRemoteFetch`.

use std::sync::Arc;

use ottla_config::keys;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::Monotonic;
use ottla_replication::partition::{Partition, Read};
use ottla_tiered::reader::{Poll, RemoteRecords};

use crate::request::context::Context;

/// The interval at which a request checks an exhausted response memory budget.
const BUDGET_CHECK_MS: i64 = 20;

/// The result of reading a remote-only offset.
pub(super) enum RemoteOutcome {
    /// A follower must rebuild its log from remote storage instead.
    Moved,
    Records(RemoteRecords),
    /// No records and no error: a download is running, the read is throttled, or the response is full.
    Nothing,
    /// Remote storage or its metadata is unavailable.
    Failed(ErrorCode),
}

impl RemoteOutcome {
    /// Returns the bytes of records.
    pub(super) fn bytes(&self) -> u32 {
        match self {
            Self::Records(found) => u32::try_from(found.records.len()).unwrap_or(u32::MAX),
            Self::Moved | Self::Nothing | Self::Failed(_) => 0,
        }
    }

    /// Whether to respond without waiting for `min_bytes`. Reading remote records again would charge the remote
    /// fetch quota again.
    pub(super) fn is_urgent(&self) -> bool {
        matches!(self, Self::Moved) || self.bytes() > 0
    }
}

/// The remote reads of one pass over a request's targets.
pub(super) struct RemotePass {
    /// Whether a partition has remote records that this pass could not return.
    pub(super) is_pending: bool,
    /// Whether the read of a partition has failed.
    has_failed: bool,
    /// When a throttled read may succeed.
    retry_at: Monotonic,
    /// The bytes of remote records read so far.
    bytes: u32,
}

impl RemotePass {
    pub(super) const EMPTY: Self =
        Self { is_pending: false, has_failed: false, retry_at: Monotonic::NEVER, bytes: 0 };

    /// Reads a partition from remote storage, without waiting for it. A read that has set `last_error` is not repeated.
    ///
    /// # Errors
    /// Those that the client must act on at once, such as OFFSET_OUT_OF_RANGE or a leader change.
    pub(super) fn read(
        &mut self,
        ctx: &Context<'_>,
        last_error: &mut Option<ErrorCode>,
        partition: &Arc<Partition>,
        read: &Read,
    ) -> Result<RemoteOutcome, ErrorCode> {
        if let Some(error) = *last_error {
            return Ok(self.fail(error));
        }
        // Take at most half of the free budget, so that one client that stops reading cannot exhaust it.
        let budget = u32::try_from(ctx.admission.free_response_bytes() / 2).unwrap_or(u32::MAX);
        if budget == 0 {
            return Ok(self.retry(ctx.now.monotonic.plus_millis(BUDGET_CHECK_MS)));
        }
        let read =
            Read { bytes_max: read.bytes_max.min(budget.saturating_sub(self.bytes)), ..*read };
        if read.bytes_max == 0 && !read.at_least_one_batch {
            return Ok(RemoteOutcome::Nothing);
        }
        let reader = ctx.remote.ok_or(ErrorCode::ReplicaNotAvailable)?.reader();
        match reader.read(partition, &read, ctx.waiter).map_err(|error| ErrorCode::from(&error)) {
            Ok(Poll::Ready(records)) => {
                let outcome = RemoteOutcome::Records(records);
                self.bytes = self.bytes.saturating_add(outcome.bytes());
                Ok(outcome)
            }
            Ok(Poll::Pending) => {
                self.is_pending = true;
                Ok(RemoteOutcome::Nothing)
            }
            Ok(Poll::Throttled(until)) => {
                Ok(self.retry(until.max(ctx.now.monotonic.plus_millis(1))))
            }
            Err(error) if needs_client_action(error) => Err(error),
            Err(error) => {
                *last_error = Some(error);
                Ok(self.fail(error))
            }
        }
    }

    const fn fail(&mut self, error: ErrorCode) -> RemoteOutcome {
        self.is_pending = true;
        self.has_failed = true;
        RemoteOutcome::Failed(error)
    }

    fn retry(&mut self, at: Monotonic) -> RemoteOutcome {
        self.is_pending = true;
        self.retry_at = self.retry_at.min(at);
        RemoteOutcome::Nothing
    }
}

/// The deadlines that remote reads add to a request.
pub(super) struct RemoteWait {
    /// When `remote.fetch.max.wait.ms` ends; `None` until the request first waits for remote records.
    until: Option<Monotonic>,
    /// Whether the last pass found nothing to return but pending remote records.
    is_awaited: bool,
    /// Whether the last pass has an error to return.
    has_failed: bool,
    retry_at: Monotonic,
}

impl RemoteWait {
    pub(super) const IDLE: Self =
        Self { until: None, is_awaited: false, has_failed: false, retry_at: Monotonic::NEVER };

    /// Records a pass. `is_empty` means that it found nothing to return.
    pub(super) fn update(&mut self, ctx: &Context<'_>, pass: &RemotePass, is_empty: bool) {
        self.is_awaited = pass.is_pending && is_empty;
        self.has_failed = pass.has_failed;
        self.retry_at = pass.retry_at;
        if self.is_awaited && self.until.is_none() {
            let wait_ms = ctx.cache.config().get(keys::REMOTE_FETCH_MAX_WAIT_MS);
            self.until = Some(ctx.deadline(wait_ms));
        }
    }

    /// Returns when a request expires whose `max_wait_ms` ends at `max_wait`.
    pub(super) fn deadline(&self, max_wait: Monotonic) -> Monotonic {
        let Some(until) = self.until else { return max_wait };
        if !self.is_awaited {
            max_wait
        } else if self.has_failed {
            until
        } else {
            until.max(max_wait)
        }
    }

    /// Returns when to poll a request whose `max_wait_ms` ends at `max_wait`.
    pub(super) fn next_poll(&self, max_wait: Monotonic) -> Monotonic {
        self.deadline(max_wait).min(self.retry_at)
    }
}

/// Whether the error concerns the client's offset or leader rather than remote storage.
fn needs_client_action(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::OffsetOutOfRange
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::FencedLeaderEpoch
            | ErrorCode::UnknownLeaderEpoch
            | ErrorCode::UnknownTopicOrPartition
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remote_deadline_applies_only_while_nothing_else_can_be_returned() {
        let (never, until) = (Monotonic::NEVER, Some(Monotonic(500)));
        for (name, is_awaited, retry_at, max_wait, want) in [
            ("beyond max_wait_ms", true, never, 100, 500),
            ("before max_wait_ms", true, never, 900, 900),
            ("local records", false, never, 100, 100),
            ("throttled", true, Monotonic(200), 100, 200),
            ("throttled for longer", true, Monotonic(700), 100, 500),
        ] {
            let wait = RemoteWait { until, is_awaited, has_failed: false, retry_at };
            assert_eq!(wait.next_poll(Monotonic(max_wait)), Monotonic(want), "{name}");
        }
        let failed = RemoteWait { until, is_awaited: true, has_failed: true, retry_at: never };
        assert_eq!(failed.next_poll(Monotonic(900)), Monotonic(500));
    }
}
