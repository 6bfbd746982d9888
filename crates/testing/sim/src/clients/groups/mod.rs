//! Clients of the group coordinator.

pub(crate) mod classic_member;
pub(crate) mod member;
pub(crate) mod membership;
pub(crate) mod offset_committer;
pub(crate) mod retrying_consumer;
pub(crate) mod share_consumer;
mod share_fetch;

use bytes::Bytes;
use ottla_protocol::messages::FindCoordinatorRequest;

use super::{Connections, Context, check_retriable};

const FIND: i16 = 4;

/// Sends FindCoordinator for a group. The response goes to [`is_coordinator_found`].
pub(super) fn find_coordinator(cx: &mut Context<'_>, connections: &mut Connections, group: &str) {
    let request =
        FindCoordinatorRequest { coordinator_keys: vec![group.into()], ..Default::default() };
    connections.send(cx, FIND, &request);
}

/// Whether FindCoordinator succeeded. Reports a violation if it failed with a non-retriable error.
pub(super) fn is_coordinator_found(cx: &mut Context<'_>, frame: Bytes) -> bool {
    let response = cx.decode::<FindCoordinatorRequest>(frame, FIND);
    let code = response.and_then(|response| Some(response.coordinators.first()?.error_code));
    if let Some(code) = code.filter(|code| *code != 0) {
        check_retriable(cx, "FindCoordinator", code);
    }
    code == Some(0)
}
