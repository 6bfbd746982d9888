//! Moves packets over connections and runs the server's end of them.

use std::collections::VecDeque;

use bytes::Bytes;

use super::lifecycle::Task;
use super::machine::{Accepted, Process, Way};
use super::network::{ConnectionId, Direction, Origin, Packet, api_of};
use super::schedule::Trigger;
use super::{Cluster, Event, NodeId, RETRY, SECOND};
use crate::wire;

/// The longest interval between retransmissions.
const RETRANSMIT_MAX: u64 = 2 * SECOND;

impl Cluster<'_> {
    pub(super) fn transmit(&mut self, id: ConnectionId, direction: Direction, packet: Packet) {
        let at = self.now + self.network.latency(&mut self.rng) + self.network.delay(&mut self.rng);
        let Some(socket) = self.network.sockets.get_mut(&id) else { return };
        let pipe = socket.pipe(direction);
        pipe.push_back((at, packet));
        if pipe.len() == 1 {
            self.at(at, Event::Deliver(id, direction));
        }
    }

    /// Sends a request. A flaky network may reset the connection and still deliver the request.
    pub(super) fn send_request(&mut self, id: ConnectionId, frame: Bytes) {
        self.transmit(id, Direction::ToServer, Packet::Frame(frame));
        if self.network.glitches(&mut self.rng) {
            self.transmit(id, Direction::ToClient, Packet::Close);
        }
    }

    /// Closes the client's end of a connection.
    pub(super) fn abandon(&mut self, id: ConnectionId) {
        let Some(socket) = self.network.sockets.get_mut(&id) else { return };
        socket.is_abandoned = true;
        self.transmit(id, Direction::ToServer, Packet::Close);
    }

    /// Drops the requests of a connection that the server has not read.
    pub(super) fn discard(&mut self, id: ConnectionId) {
        let Some(socket) = self.network.sockets.get_mut(&id) else { return };
        socket.pipe(Direction::ToServer).retain(|(_, packet)| matches!(packet, Packet::Close));
        let node = socket.to.node;
        if let Some(accepted) = self.accepted(node, id) {
            accepted.unread.clear();
        }
    }

    /// The kernel closes the sockets of a process that ended. After a power loss, peers notice nothing.
    pub(super) fn close_sockets(&mut self, process: &Process, way: Way) {
        for &id in process.connections.keys() {
            if way == Way::Kill {
                self.transmit(id, Direction::ToClient, Packet::Close);
            } else if let Some(socket) = self.network.sockets.get_mut(&id) {
                socket.pipe(Direction::ToClient).clear();
            }
        }
        for queue in process.peers.values() {
            self.abandon_peer(queue.in_use());
            if way == Way::PowerLoss
                && let Some(connection) = queue.in_use()
            {
                self.network.sockets.remove(&connection.id);
            }
        }
    }

    pub(super) fn deliver(&mut self, id: ConnectionId, direction: Direction) {
        let Some(socket) = self.network.sockets.get(&id) else { return };
        let (origin, server) = (socket.origin, socket.to.node);
        let is_blocked = self.network.is_blocked(socket, direction, self.now)
            || (direction == Direction::ToServer && !self.machines[server].has_power);
        let ready_at = match (direction, origin) {
            (Direction::ToClient, _) if socket.is_abandoned => return,
            (Direction::ToClient, Origin::Node(client, _)) => self.machines[client].paused_until,
            _ => 0,
        };
        if is_blocked && socket.is_abandoned && !socket.is_established {
            return drop(self.network.sockets.remove(&id));
        }
        let pipe = self.network.sockets.get_mut(&id).expect("it exists").pipe(direction);
        let Some(due) = pipe.front().map(|(due, _)| ready_at.max(*due)) else { return };
        if due > self.now {
            let at = due + self.rng.below(1000);
            return self.at(at, Event::Deliver(id, direction));
        }
        if is_blocked {
            let backoff = RETRY + self.rng.below(RETRANSMIT_MAX.min(self.now - due + 1));
            return self.at(self.now + backoff, Event::Deliver(id, direction));
        }
        let (_, packet) = pipe.pop_front().expect("a packet");
        if let Some(&(next, _)) = pipe.front() {
            self.at(next, Event::Deliver(id, direction));
        }
        match (direction, origin) {
            (Direction::ToServer, _) => self.server_receives(id, packet),
            (Direction::ToClient, Origin::Guest(guest)) => self.guest_receives(guest, id, packet),
            (Direction::ToClient, Origin::Node(node, link)) => {
                self.peer_receives(node, link, packet)
            }
        }
    }

    fn accepted(&mut self, node: NodeId, id: ConnectionId) -> Option<&mut Accepted> {
        self.machines[node].process.as_mut()?.connections.get_mut(&id)
    }

    /// The kernel accepts connections and buffers requests even while the process is paused or starting.
    fn server_receives(&mut self, id: ConnectionId, packet: Packet) {
        let socket = self.network.sockets.get_mut(&id).expect("it exists");
        let to = socket.to;
        let Packet::Frame(frame) = packet else {
            match self.accepted(to.node, id) {
                Some(accepted) => accepted.is_closed = true,
                None => drop(self.network.sockets.remove(&id)),
            }
            return self.poll_at(self.now, to.node, id);
        };
        if !std::mem::replace(&mut socket.is_established, true) {
            let Some(process) = &mut self.machines[to.node].process else {
                return self.transmit(id, Direction::ToClient, Packet::Refused);
            };
            if matches!(socket.origin, Origin::Node(_, link) if link.is_probe()) {
                return self.transmit(id, Direction::ToClient, Packet::Frame(Bytes::new()));
            }
            let accepted = Accepted {
                connection: wire::accept((&process.broker, &process.env), id, (to.kind, to.port())),
                kind: to.kind,
                unread: VecDeque::new(),
                in_progress: VecDeque::new(),
                is_closed: false,
                poll_at: u64::MAX,
            };
            process.connections.insert(id, accepted);
        }
        let is_known = !self.network.is_unknown_to(to.node, &frame);
        let Some(accepted) = self.accepted(to.node, id).filter(|_| is_known) else {
            return self.transmit(id, Direction::ToClient, Packet::Close);
        };
        let api = api_of(&frame);
        accepted.unread.push_back(frame);
        self.poll_at(self.now, to.node, id);
        self.trigger(id, Trigger { api, direction: Direction::ToServer });
    }

    pub(super) fn poll_at(&mut self, at: u64, node: NodeId, id: ConnectionId) {
        if let Some(accepted) = self.accepted(node, id).filter(|accepted| at < accepted.poll_at) {
            accepted.poll_at = at;
            self.schedule(at, node, Task::Poll(id));
        }
    }

    /// Runs the task of a connection. Returns whether the broker ran.
    pub(super) fn serve(&mut self, node: NodeId, id: ConnectionId) -> bool {
        let now = self.machines[node].clock(self.now);
        if self.accepted(node, id).is_none_or(|accepted| accepted.poll_at > now.monotonic.0) {
            return false;
        }
        let mut accepted =
            self.machines[node].running().connections.remove(&id).expect("it exists");
        let has_work = accepted.is_closed || !accepted.in_progress.is_empty();
        let (mut has_read, mut next) = (false, u64::MAX);
        accepted.connection.poll(now);
        while self.respond(node, id, &mut accepted)
            && accepted.connection.ready_for_frame()
            && let Some(frame) = accepted.unread.front().cloned()
        {
            let machine = &self.machines[node];
            if !machine.reads(accepted.kind) || machine.request_hangs(accepted.kind, &frame) {
                next = self.now + RETRY;
                break;
            }
            accepted.in_progress.extend(accepted.unread.pop_front());
            accepted.connection.frame(frame, now);
            has_read = true;
        }
        if (accepted.is_closed && next == u64::MAX) || accepted.connection.should_close().is_some()
        {
            accepted.connection.closed(now);
            self.transmit(id, Direction::ToClient, Packet::Close);
        } else {
            next = next.min(accepted.connection.deadline().0);
            accepted.poll_at = u64::MAX;
            self.machines[node].running().connections.insert(id, accepted);
            self.poll_at(next, node, id);
        }
        has_work || has_read
    }

    /// Sends the responses that are ready. Returns whether the connection is still usable.
    fn respond(&mut self, node: NodeId, id: ConnectionId, accepted: &mut Accepted) -> bool {
        while let Some(response) = accepted.connection.take_response() {
            let request = accepted.in_progress.pop_front().expect("a request for each response");
            let frame = wire::flatten(response, false).ok();
            let Some(frame) = frame.filter(|_| self.machines[node].failed().is_none()) else {
                accepted.is_closed = true;
                return false;
            };
            if let Err(violation) = self.quorum.hear(node, &request, &frame) {
                self.model.violate(violation);
            }
            self.transmit(id, Direction::ToClient, Packet::Frame(frame));
            self.trigger(id, Trigger { api: api_of(&request), direction: Direction::ToClient });
        }
        true
    }
}
