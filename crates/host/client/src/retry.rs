//! Retries of requests that fail with a retriable error.

use std::time::{Duration, Instant};

use ottla_protocol::ErrorCode;

use crate::failure::{ApiError, Failure, Outcome};

/// The pause before each retry.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Whether a failure is transient: a retriable error code, or an unreachable broker.
pub fn is_retriable(failure: &Failure) -> bool {
    match failure {
        Failure::Refused(ApiError { code, .. }) => is_retriable_code(*code),
        Failure::Unreachable(_) => true,
        _ => false,
    }
}

/// Whether an error code is transient, so that the same request may succeed later.
pub fn is_retriable_code(code: i16) -> bool {
    matches!(
        ErrorCode::from_code(code),
        Some(
            ErrorCode::LeaderNotAvailable
                | ErrorCode::NotLeaderOrFollower
                | ErrorCode::ReplicaNotAvailable
                | ErrorCode::FencedLeaderEpoch
                | ErrorCode::UnknownLeaderEpoch
                | ErrorCode::CoordinatorLoadInProgress
                | ErrorCode::CoordinatorNotAvailable
                | ErrorCode::NotCoordinator
                | ErrorCode::NotController
                | ErrorCode::NotEnoughReplicas
                | ErrorCode::NotEnoughReplicasAfterAppend
                | ErrorCode::OffsetNotAvailable
                | ErrorCode::KafkaStorageError
                | ErrorCode::UnstableOffsetCommit
                | ErrorCode::ConcurrentTransactions
        )
    )
}

/// Like [`is_retriable_code`], for the response of a broker that the metadata names as a partition's leader. That
/// broker may not know a new partition yet. If the topic was deleted instead, the next metadata request fails.
pub(crate) fn is_retriable_at_leader(code: i16) -> bool {
    is_retriable_code(code) || code == ErrorCode::UnknownTopicOrPartition.code()
}

/// Like [`is_retriable_at_leader`], for a failure.
pub(crate) fn is_retriable_leader_failure(failure: &Failure) -> bool {
    is_retriable(failure) || failure.code().is_some_and(|code| is_retriable_at_leader(code.code()))
}

/// Retries `call` until it succeeds, fails with a non-retriable error, or the deadline passes.
pub async fn retry_until<T>(
    deadline: Instant,
    call: impl AsyncFnMut() -> Outcome<T>,
) -> Outcome<T> {
    retry_if(is_retriable, deadline, call).await
}

/// Like [`retry_until`], for a `call` that looks up a partition's leader and sends it a request.
pub(crate) async fn retry_at_leader<T>(
    deadline: Instant,
    call: impl AsyncFnMut() -> Outcome<T>,
) -> Outcome<T> {
    retry_if(is_retriable_leader_failure, deadline, call).await
}

/// Repeats `call` until the deadline while its failure `is_retriable`, and returns the last result.
pub async fn retry_if<T>(
    is_retriable: impl Fn(&Failure) -> bool,
    deadline: Instant,
    mut call: impl AsyncFnMut() -> Outcome<T>,
) -> Outcome<T> {
    loop {
        match call().await {
            Err(failure) if is_retriable(&failure) && Instant::now() + RETRY_PAUSE < deadline => {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            done => return done,
        }
    }
}

#[cfg(test)]
mod mock;
#[cfg(test)]
mod tests;
