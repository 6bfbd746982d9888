//! Reads uncommitted records together with the state of their transactions.
//!
//! Only the response to a `read_committed` fetch lists the aborted transactions. It has their batches too, but ends at
//! the last stable offset. So that level reads up to there, and `read_uncommitted` only the rest.

use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::messages::{FetchRequest, FetchResponse};
use ottla_protocol::records::{BatchView, entries};

use super::FETCH_MAX;
use crate::Connection;
use crate::admin::offsets::IsolationLevel;
use crate::failure::Outcome;
use crate::fetched::fetched_bytes;

/// Fetches up to the high watermark, so that each [`Batch`](crate::fetched::Batch) of the response has a valid
/// visibility. Ignores the request's isolation level.
pub async fn fetch_with_visibility(
    connection: &mut Connection,
    request: &FetchRequest,
) -> Outcome<FetchResponse> {
    let at = |isolation: IsolationLevel| FetchRequest {
        isolation_level: isolation as i8,
        ..request.clone()
    };
    let immediate = FetchRequest { max_wait_ms: 0, ..at(IsolationLevel::ReadCommitted) };
    let stable = connection.call(&immediate, FETCH_MAX).await?;
    if !is_exhausted(&stable) {
        return Ok(stable);
    }
    let rest = connection.call(&at(IsolationLevel::ReadUncommitted), FETCH_MAX).await?;
    if !partitions(&rest).any(has_ended_transaction) {
        return Ok(rest);
    }
    // A transaction has ended between the requests, or the leader has only now loaded remote records.
    connection.call(&at(IsolationLevel::ReadCommitted), FETCH_MAX).await
}

fn partitions(response: &FetchResponse) -> impl Iterator<Item = &PartitionData> {
    response.responses.iter().flat_map(|topic| &topic.partitions)
}

/// Whether no partition has a complete batch. A throttled or failed response has no partitions.
fn is_exhausted(response: &FetchResponse) -> bool {
    !response.responses.is_empty()
        && partitions(response).all(|data| entries(fetched_bytes(data)).next().is_none())
}

fn has_ended_transaction(data: &PartitionData) -> bool {
    let batches = entries(fetched_bytes(data)).map_while(Result::ok);
    batches.filter_map(|entry| BatchView::parse(entry).ok()).any(|batch| {
        let header = batch.header();
        header.is_transactional() && header.last_offset().0 < data.last_stable_offset
    })
}
