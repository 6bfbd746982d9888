//! Limits on the size of one request. They bound the memory and the time that its handler needs.

use ottla_protocol::ApiKey;
use ottla_protocol::codec::{ApiRequest, DecodeError, Decoder};

use super::{Row, Throttle};
use crate::clients::listener::ListenerKind;
use crate::request::context::Context;

/// The default limit on a request's items, which are its array elements at all nesting levels. It is twice
/// the partition count of the largest cluster that is tested.
pub(super) const ITEMS_MAX: usize = 200_000;

/// The item limit for inter-node requests on a controller listener, which may list every replica.
const CONTROL_PLANE_ITEMS_MAX: usize = 2_000_000;

/// The maximum size of a client request other than Produce.
pub(super) const BYTES_MAX: usize = 16 << 20;

/// The limit on a request's item count multiplied by the length of its longest string. It bounds the memory
/// of handlers that copy a name into a record or an error message for each item.
pub(super) const EXPANDED_BYTES_MAX: usize = 64 << 20;

/// A request with more items than this, a few milliseconds of work, is handled off the network threads.
const INLINE_COST_MAX: usize = 10_000;

/// The higher limit for Produce, Fetch and inter-broker requests, which keeps them out of the queue that large
/// admin requests wait in.
const DATA_PATH_INLINE_COST_MAX: usize = 50_000;

/// The number of request bytes that cost as much as one item.
const BYTES_PER_ITEM: usize = 100;

/// The cost of a request whose response size is hard to estimate. Such a request always counts as expensive.
pub(super) const UNKNOWN_COST: usize = usize::MAX;

/// Why a request is rejected before it reaches its handler.
pub(super) enum Rejection {
    Malformed(DecodeError),
    /// Describes the exceeded limit, as a clause for the error message.
    TooLarge(String),
}

/// Decodes a request within its API's limits. Returns it with its cost, in items.
pub(super) fn decode<R: ApiRequest>(
    ctx: &Context<'_>,
    mut body: Decoder,
) -> Result<(R, usize), Rejection> {
    let (row, size) = (ctx.request.row, ctx.request.size);
    let carries_records = row.throttle == Throttle::Produce;
    if size > BYTES_MAX && !carries_records && !is_control_plane(ctx) {
        return Err(Rejection::TooLarge(format!(
            "its size of {size} bytes exceeds the limit of {BYTES_MAX}"
        )));
    }
    let max = if is_control_plane(ctx) { CONTROL_PLANE_ITEMS_MAX } else { row.items_max };
    body.limit_items(max);
    let decoded = R::decode(&mut body, ctx.version());
    let (items, longest) = (body.items(), body.longest_string());
    if items > max {
        return Err(Rejection::TooLarge(format!("it has more than {max} items")));
    }
    if items.saturating_mul(longest) > EXPANDED_BYTES_MAX && !is_control_plane(ctx) {
        return Err(Rejection::TooLarge(format!(
            "its {items} items times its longest string of {longest} bytes exceed {EXPANDED_BYTES_MAX}"
        )));
    }
    let cost = if carries_records { items } else { items.max(size / BYTES_PER_ITEM) };
    Ok((decoded.map_err(Rejection::Malformed)?, cost))
}

/// Whether a request of this cost must wait in the admission queue: see [`crate::request::admission`].
pub(super) fn is_expensive(ctx: &Context<'_>, cost: usize) -> bool {
    let max =
        if is_data_path(ctx.request.row) { DATA_PATH_INLINE_COST_MAX } else { INLINE_COST_MAX };
    // Never queue an Envelope: the request inside it is queued too, and would wait for the Envelope's slot.
    cost > max && !is_control_plane(ctx) && ctx.request.row.api != ApiKey::Envelope
}

fn is_data_path(row: &Row) -> bool {
    matches!(row.throttle, Throttle::Produce | Throttle::Fetch | Throttle::Exempt)
}

fn is_control_plane(ctx: &Context<'_>) -> bool {
    ctx.connection.listener.kind == ListenerKind::Controller && is_data_path(ctx.request.row)
}
