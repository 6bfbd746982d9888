//! Requests between nodes, sent as the server sends them: one connection per [`PeerKey`], with one request in
//! flight.

use std::collections::VecDeque;

use bytes::Bytes;
use ottla_broker::{Call, CallError, Channel, TrafficClass};
use ottla_protocol::ApiKey;

use super::Simulation;
use super::lifecycle::Task;
use super::network::{Address, ConnectionId, Origin, Packet, Socket, api_of};
use crate::time::SECOND;
use crate::topology::NodeId;

/// A connection that was idle for this long is not used again.
const IDLE: u64 = 60 * SECOND;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PeerKey {
    line: TrafficClass,
    channel: Channel,
    port: u16,
}

#[derive(Default)]
pub(crate) struct PeerQueue {
    /// The calls, and when they were queued. The first call is in flight.
    calls: VecDeque<(Call, u64)>,
    last_response: u64,
    completed: u64,
    connection: Option<PeerConnection>,
    /// Whether the call in flight is sent once more if its reused connection turns out to be closed.
    may_repeat: bool,
}

#[derive(Clone, Copy)]
pub(crate) struct PeerConnection {
    pub(crate) id: ConnectionId,
    last_api: ApiKey,
    last_used: u64,
}

impl PeerKey {
    /// Whether this key is for liveness probes, which only test that a connection can be opened.
    pub(crate) fn is_probe(self) -> bool {
        self.line.only_connects(self.channel)
    }
}

impl PeerQueue {
    pub(crate) const fn in_use(&self) -> Option<PeerConnection> {
        self.connection
    }
}

impl Simulation {
    fn peer_queue(&mut self, id: NodeId, key: PeerKey) -> &mut PeerQueue {
        self.machines[id].running().peers.entry(key).or_default()
    }

    pub(crate) fn queue_call(&mut self, id: NodeId, call: Call) {
        let key = PeerKey { line: call.line, channel: call.channel, port: call.to.port };
        let now = self.now;
        let queue = self.peer_queue(id, key);
        queue.calls.push_back((call, now));
        if queue.calls.len() == 1 {
            self.begin_call(id, key);
        }
    }

    fn begin_call(&mut self, id: NodeId, key: PeerKey) {
        let now = self.now;
        let queue = self.peer_queue(id, key);
        let Some((call, queued_at)) = queue.calls.front() else { return };
        let limit = call.timeout.as_micros() as u64;
        let progress = if key.line.expires_in_queue() { 0 } else { queue.last_response };
        let deadline = if now < progress.max(*queued_at) + limit { now + limit } else { now };
        let timeout = Task::Timeout(key, queue.completed);
        let idle = queue
            .connection
            .take_if(|connection| key.is_probe() || now > connection.last_used + IDLE);
        queue.may_repeat = queue.connection.is_some()
            && matches!(
                key.line,
                TrafficClass::Metadata | TrafficClass::Quorum | TrafficClass::Replicas
            );
        self.abandon_peer(idle);
        self.schedule(deadline, id, timeout);
        if now < deadline {
            self.send_call(id, key);
        }
    }

    fn send_call(&mut self, id: NodeId, key: PeerKey) {
        let queue = self.peer_queue(id, key);
        let (frame, to) = (queue.calls[0].0.frame.slice(4..), Address::of_port(key.port));
        let connection = queue.connection.map(|connection| connection.id).unwrap_or_else(|| {
            let new = self.network.next_connection;
            self.network.next_connection += 1;
            self.network.sockets.insert(new, Socket::new(Origin::Node(id, key), to));
            new
        });
        let (last_api, last_used) = (api_of(&frame), self.now);
        self.peer_queue(id, key).connection =
            Some(PeerConnection { id: connection, last_api, last_used });
        self.trace.note(self.now, format_args!("node {id} sends {last_api:?} to {}", key.port));
        self.send_request(connection, frame);
    }

    /// Closes a connection to a peer. Its request may still arrive.
    pub(crate) fn abandon_peer(&mut self, connection: Option<PeerConnection>) {
        let Some(connection) = connection else { return };
        self.abandon(connection.id);
        if !may_arrive_late(connection.last_api, self.workload.has_v1_transactions()) {
            self.discard(connection.id);
        }
    }

    pub(crate) fn peer_receives(&mut self, id: NodeId, key: PeerKey, packet: Packet) {
        let queue = self.peer_queue(id, key);
        let result = match packet {
            // Ignore the packet: an idle connection is not read, so the next request finds it closed.
            _ if queue.calls.is_empty() => return,
            Packet::Close if std::mem::take(&mut queue.may_repeat) => {
                let closed = queue.connection.take();
                self.abandon_peer(closed);
                return self.send_call(id, key);
            }
            Packet::Close => Err(CallError::Disconnected("connection reset".to_owned())),
            Packet::Refused => Err(CallError::Refused("connection refused".to_owned())),
            Packet::Frame(frame) => Ok(frame),
        };
        self.set_clock(id);
        self.complete_call(id, key, result);
        self.apply_effects(id);
    }

    /// Fails call `number` with a timeout if it is still in flight. Returns whether it was.
    pub(crate) fn time_out_call(&mut self, id: NodeId, key: PeerKey, number: u64) -> bool {
        let is_in_flight = self.peer_queue(id, key).completed == number;
        if is_in_flight {
            self.complete_call(id, key, Err(CallError::NoAnswer("timed out".to_owned())));
        }
        is_in_flight
    }

    fn complete_call(&mut self, id: NodeId, key: PeerKey, result: Result<Bytes, CallError>) {
        let now = self.now;
        let queue = self.peer_queue(id, key);
        let (call, _) = queue.calls.pop_front().expect("a call in flight");
        queue.completed += 1;
        if let Err(error) = &result {
            let (failed, api) = (queue.connection.take(), api_of(&call.frame[4..]));
            self.trace.note(self.now, format_args!("node {id}: {api:?} to {}: {error}", key.port));
            self.abandon_peer(failed);
        } else {
            queue.last_response = now;
        }
        call.complete(&self.machines[id].running().broker, result);
        self.begin_call(id, key);
    }
}

/// A marker of transaction V1 does not identify its transaction, so a late one would end the next one, in Kafka too.
fn may_arrive_late(api: ApiKey, has_v1_transactions: bool) -> bool {
    api != ApiKey::WriteTxnMarkers || !has_v1_transactions
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_markers_of_transaction_v1_never_arrive_late() {
        assert!(!may_arrive_late(ApiKey::WriteTxnMarkers, true));
        assert!(may_arrive_late(ApiKey::WriteTxnMarkers, false));
        assert!(may_arrive_late(ApiKey::AlterPartition, true));
    }
}
