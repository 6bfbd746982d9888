//! Checks of the connections between clients and brokers.

use std::path::Path;

use crate::driver::Simulation;
use crate::driver::network::{ConnectionId, Origin};
use crate::driver::storage::DiskFault;
use crate::driver::wire::WriteError;
use crate::topology::NodeId;
use crate::violation::{Violation, ViolationKind};

impl Simulation {
    /// Checks that a response belongs to the oldest outstanding request of its connection.
    pub(crate) fn check_response_order(
        &mut self,
        id: ConnectionId,
        correlation: i32,
    ) -> Result<(), Violation> {
        let socket = self.network.sockets.get_mut(&id).expect("it exists");
        let expected = socket.outstanding.pop_first().map(|(correlation, _)| correlation);
        if expected == Some(correlation) {
            return Ok(());
        }
        let message =
            format!("received response {correlation} on connection {id}, expected {expected:?}");
        Err(ViolationKind::InvalidResponse.with(message))
    }

    /// Checks that no request has waited longer than `limit` for its response.
    pub(super) fn check_response_times(&self, limit: u64) -> Result<(), Violation> {
        for (id, socket) in self.network.sockets.iter().filter(|(_, socket)| !socket.is_abandoned) {
            if let Origin::Client(client) = socket.origin
                && let Some((correlation, sent_at)) = socket.outstanding.first_key_value()
                && self.now - sent_at > limit
            {
                let name = self.clients.name(client);
                let message =
                    format!("request {correlation} of {name} on connection {id} has no response");
                return Err(ViolationKind::InvalidResponse.with(message));
            }
        }
        Ok(())
    }

    /// Checks that a single node closes a connection in use only on a disk fault or a failed `acks=0` Produce.
    pub(crate) fn check_close(&mut self, id: ConnectionId, reason: &str) {
        if !self.profile.is_single_node() {
            return;
        }
        let message = format!("the broker closed connection {id}: {reason}");
        self.trace.note(self.now, format_args!("{message}"));
        let is_abandoned = self.network.sockets.get(&id).is_some_and(|socket| socket.is_abandoned);
        if !is_abandoned && !may_close(reason, self.model.disk_fault) {
            self.model.violate(ViolationKind::UnexpectedError.with(message));
        }
    }

    /// Checks that only an unreadable directory fails the records of a response, and that it is then offline.
    pub(crate) fn check_write_error(&mut self, node: NodeId, error: &WriteError) {
        let WriteError::Io(error) = error else { return };
        let message = format!("node {node} failed to read the records of a response: {error}");
        if self.profile.is_single_node() {
            return self.model.violate(ViolationKind::RecordLost.with(message));
        }
        let machine = &self.machines[node];
        if let Some(DiskFault::Unreadable(path) | DiskFault::BadSector(path)) =
            machine.storage.fault()
            && let Some(broker) = machine.broker()
            && !broker.has_unreadable_pages()
            && broker
                .directories()
                .iter()
                .any(|dir| dir.path == Path::new(path) && dir.offline().is_none())
        {
            let message = format!("{message}; the next Fetch in {path} would fail in the same way");
            self.model.violate(ViolationKind::NoProgress.with(message));
        }
    }
}

fn may_close(reason: &str, has_disk_fault: bool) -> bool {
    has_disk_fault || reason.contains("acks=0")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_disk_fault_or_a_produce_without_a_response_excuses_a_closed_connection() {
        assert!(
            may_close("failed to read", true) && may_close("a Produce with acks=0 failed", false)
        );
        assert!(!may_close("failed to read", false));
    }
}
