//! The mirror append: a Produce request whose batches keep their offsets. It is acknowledged like `acks=all`.

use ottla_protocol::append_condition::AppendCondition;
use ottla_protocol::messages::{ProduceRequest, ProduceResponse};
use ottla_protocol::private_tags::{MirrorLogStart, PrivateField};
use ottla_protocol::{ErrorCode, Records};
use ottla_security::Resource;

use super::{BY_ID, BatchState, DelayedProduce, Entry, Guards, RequestState, find, reject_all};
use crate::log::append::{BatchValidator, Failure};
use crate::request::admission::AdmissionTicket;
use crate::request::api::{Operation, Reply};
use crate::request::context::Context;

/// A larger request is validated and written off the network threads.
const INLINE_BYTES_MAX: usize = 1 << 20;

pub(super) fn handle(ctx: &Context<'_>, request: ProduceRequest) -> Reply<ProduceResponse> {
    if let Err(error) = ctx.check(Operation::Alter, Resource::Cluster) {
        return reject_all(request, error);
    }
    // Only the topic id tells a mirror topic from an earlier one with the same name.
    if ctx.version() < BY_ID || request.transactional_id.is_some() {
        return reject_all(request, ErrorCode::InvalidRequest);
    }
    if let Some(burst) = ctx.burst {
        burst.lock().append(ctx.logs, ctx.now);
    }
    // A byte takes about a nanosecond.
    let queue = || ctx.recompression.select(ctx.request.size as u64);
    let ticket = is_large(ctx).then(|| AdmissionTicket::new(queue()));
    let mut state = RequestState::begin(ctx, request, Guards::default(), ticket);
    match state.poll(ctx, false) {
        Some(response) => Reply::Now(response),
        None => Reply::wait(DelayedProduce { acks: -1, state }),
    }
}

/// Appends the batches of every partition in the request.
pub(super) fn append(ctx: &Context<'_>, request: &ProduceRequest) -> RequestState {
    let mut validator =
        if is_large(ctx) { BatchValidator::exhausted() } else { BatchValidator::default() };
    RequestState::acknowledging(ctx, request, |entry| {
        Some(append_entry(ctx, &mut validator, entry).unwrap_or_else(BatchState::NotFound))
    })
}

fn is_large(ctx: &Context<'_>) -> bool {
    ctx.request.size > INLINE_BYTES_MAX
}

fn append_entry(
    ctx: &Context<'_>,
    validator: &mut BatchValidator,
    &Entry { topic, data, .. }: &Entry<'_>,
) -> Result<BatchState, ErrorCode> {
    let log_start = MirrorLogStart::read(&data.unknown_tagged_fields).map(|field| field.0);
    let tags = AppendCondition::of(data).zip(log_start);
    let (condition, log_start) = tags.ok_or(ErrorCode::InvalidRequest)?;
    let partition = find(ctx, topic, data.index)?;
    let bytes = data.records.as_ref().and_then(Records::as_bytes).map_or(&[][..], |bytes| bytes);
    let outcome = partition.check_in_sync().map_err(Failure::Rejected).and_then(|()| {
        ctx.logs.append_mirrored(validator, &partition, bytes, condition, log_start, ctx.now)
    });
    Ok(match outcome {
        Ok(None) => BatchState::ConditionFailed,
        Ok(Some(outcome)) => BatchState::Done(partition, Ok(outcome)),
        Err(failure) => BatchState::Done(partition, Err(Box::new(failure))),
    })
}
