//! Moves packets over connections and runs the server's end of them.

use std::collections::VecDeque;

use bytes::Bytes;
use ottla_broker::{ANONYMOUS, Response};

use super::lifecycle::Task;
use super::machine::{Accepted, CrashKind, Process};
use super::network::{ConnectionId, Direction, Origin, Packet, api_of, correlation_of};
use super::{Event, RETRY, Simulation, wire};
use crate::faults::schedule::Trigger;
use crate::load::NODE_PRINCIPAL;
use crate::mutation::Mutation;
use crate::time::SECOND;
use crate::topology::NodeId;
use crate::violation::ViolationKind;

/// The longest interval between retransmissions.
const RETRANSMIT_MAX: u64 = 2 * SECOND;

impl Simulation {
    pub(crate) fn transmit(&mut self, id: ConnectionId, direction: Direction, packet: Packet) {
        let arrival = match self.topology.load.as_ref().zip(self.network.sockets.get_mut(&id)) {
            Some((load, socket)) => {
                socket.arrival(direction, &packet, load, self.now, &mut self.rng)
            }
            None => self.now + self.network.latency(&mut self.rng),
        };
        let mut at = arrival + self.network.delay(&mut self.rng);
        if direction == Direction::ToClient {
            at += self.network.slow_link_delay(id, self.now, &mut self.rng);
        }
        let Some(socket) = self.network.sockets.get_mut(&id) else { return };
        let pipe = socket.pipe(direction);
        pipe.push_back((at, packet));
        if pipe.len() == 1 {
            self.at(at, Event::Deliver(id, direction));
        }
    }

    /// Sends a request. A flaky network may reset the connection and still deliver the request.
    pub(crate) fn send_request(&mut self, id: ConnectionId, frame: Bytes) {
        self.transmit(id, Direction::ToServer, Packet::Frame(frame));
        if self.network.glitches(&mut self.rng) {
            self.transmit(id, Direction::ToClient, Packet::Close);
        }
    }

    /// Closes the client's end of a connection.
    pub(crate) fn abandon(&mut self, id: ConnectionId) {
        let Some(socket) = self.network.sockets.get_mut(&id) else { return };
        socket.is_abandoned = true;
        self.transmit(id, Direction::ToServer, Packet::Close);
    }

    /// Drops the requests of a connection that the server has not read.
    pub(crate) fn discard(&mut self, id: ConnectionId) {
        let Some(socket) = self.network.sockets.get_mut(&id) else { return };
        socket.pipe(Direction::ToServer).retain(|(_, packet)| matches!(packet, Packet::Close));
        let node = socket.to.node;
        if let Some(accepted) = self.accepted(node, id) {
            accepted.unread.clear();
        }
    }

    /// Resets a client's connection. Packets in flight are lost, and no process accepts the connection later.
    pub(crate) fn reset(&mut self, id: ConnectionId) {
        let socket = self.network.sockets.get_mut(&id).expect("it exists");
        socket.is_established = true;
        socket.pipe(Direction::ToServer).clear();
        socket.pipe(Direction::ToClient).clear();
        self.transmit(id, Direction::ToClient, Packet::Close);
    }

    /// Closes the sockets of an ended process, as the kernel would. After a power loss, peers are not told.
    pub(crate) fn close_sockets(&mut self, process: &Process, crash_kind: CrashKind) {
        for &id in process.connections.keys() {
            if crash_kind == CrashKind::Kill {
                self.transmit(id, Direction::ToClient, Packet::Close);
            } else if let Some(socket) = self.network.sockets.get_mut(&id) {
                socket.pipe(Direction::ToClient).clear();
            }
        }
        if self.network.resets_on_exit {
            self.network.sockets.retain(|_, socket| !socket.is_abandoned);
            for id in self.network.sockets.keys().copied().collect::<Vec<_>>() {
                self.reset(id);
            }
        }
        for queue in process.peers.values() {
            self.abandon_peer(queue.in_use());
            if crash_kind == CrashKind::PowerLoss
                && let Some(connection) = queue.in_use()
            {
                self.network.sockets.remove(&connection.id);
            }
        }
    }

    pub(crate) fn deliver(&mut self, id: ConnectionId, direction: Direction) {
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
            if self.network.reads_in_bursts && direction == Direction::ToServer && next <= self.now
            {
                self.server_receives(id, packet);
                return self.deliver(id, direction);
            }
            self.at(next, Event::Deliver(id, direction));
        }
        match (direction, origin) {
            (Direction::ToServer, _) => self.server_receives(id, packet),
            (Direction::ToClient, Origin::Client(index)) => self.client_receives(index, id, packet),
            (Direction::ToClient, Origin::Node(node, key)) => self.peer_receives(node, key, packet),
        }
    }

    fn accepted(&mut self, node: NodeId, id: ConnectionId) -> Option<&mut Accepted> {
        self.machines[node].process.as_mut()?.connections.get_mut(&id)
    }

    /// Delivers a packet to the server, whose kernel accepts it even while the process is paused or starting.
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
            let is_refused =
                self.now < self.network.refuses_until && matches!(socket.origin, Origin::Node(..));
            let Some(process) = self.machines[to.node].process.as_mut().filter(|_| !is_refused)
            else {
                return self.transmit(id, Direction::ToClient, Packet::Refused);
            };
            if matches!(socket.origin, Origin::Node(_, key) if key.is_probe()) {
                return self.transmit(id, Direction::ToClient, Packet::Frame(Bytes::new()));
            }
            let is_node = matches!(socket.origin, Origin::Node(..)) && self.topology.load.is_some();
            let principal = if is_node { NODE_PRINCIPAL } else { ANONYMOUS };
            let accepted = Accepted {
                connection: wire::accept(&process.broker, &process.env, id, to, principal),
                kind: to.kind,
                unread: VecDeque::new(),
                in_progress: VecDeque::new(),
                unwritten: VecDeque::new(),
                is_closed: false,
                poll_at: u64::MAX,
            };
            process.connections.insert(id, accepted);
        }
        if self.network.is_unknown_to(to.node, &frame) || self.network.is_rejected(id, self.now) {
            return self.transmit(id, Direction::ToClient, Packet::Close);
        }
        let Some(accepted) = self.accepted(to.node, id) else {
            return self.transmit(id, Direction::ToClient, Packet::Close);
        };
        let api = api_of(&frame);
        accepted.unread.push_back(frame);
        self.poll_at(self.now, to.node, id);
        self.trigger(id, Trigger { api, direction: Direction::ToServer });
    }

    pub(crate) fn poll_at(&mut self, at: u64, node: NodeId, id: ConnectionId) {
        if let Some(accepted) = self.accepted(node, id).filter(|accepted| at < accepted.poll_at) {
            accepted.poll_at = at;
            self.schedule(at, node, Task::Poll(id));
        }
    }

    /// Polls the server's end of a connection: reads requests and writes responses. Returns whether the
    /// broker had any work to do.
    pub(crate) fn serve(&mut self, node: NodeId, id: ConnectionId) -> bool {
        let now = self.machines[node].clock(self.now);
        if self.accepted(node, id).is_none_or(|accepted| accepted.poll_at > now.monotonic.0) {
            return false;
        }
        let mut accepted =
            self.machines[node].running().connections.remove(&id).expect("it exists");
        let has_work = accepted.is_closed || !accepted.in_progress.is_empty();
        let (mut has_read, mut is_in_burst, mut next) = (false, false, u64::MAX);
        accepted.connection.poll(now);
        while self.write_responses(node, id, &mut accepted) {
            let Some(frame) =
                accepted.unread.front().filter(|_| accepted.connection.ready_for_frame()).cloned()
            else {
                if !std::mem::take(&mut is_in_burst) {
                    break;
                }
                accepted.connection.poll(now);
                continue;
            };
            let machine = &self.machines[node];
            if !machine.reads(accepted.kind) || machine.request_hangs(accepted.kind, &frame) {
                next = self.now + RETRY;
                break;
            }
            accepted.in_progress.extend(accepted.unread.pop_front());
            if self.network.reads_in_bursts && !accepted.unread.is_empty() {
                is_in_burst = true;
                accepted.connection.begin_burst();
            }
            accepted.connection.frame(frame, now);
            has_read = true;
        }
        let write_at = accepted.unwritten.front().map(|(at, _)| *at);
        let close_reason = accepted.connection.should_close();
        if let Some(reason) = close_reason {
            self.check_close(id, reason);
        }
        // Close if the client has closed, or if the broker wants to close and has written all responses.
        if (accepted.is_closed && next == u64::MAX)
            || (close_reason.is_some() && write_at.is_none())
        {
            accepted.connection.closed(now);
            self.transmit(id, Direction::ToClient, Packet::Close);
        } else {
            if close_reason.is_none() {
                next = next.min(accepted.connection.deadline().0);
            }
            accepted.poll_at = u64::MAX;
            self.machines[node].running().connections.insert(id, accepted);
            self.poll_at(next.min(write_at.unwrap_or(u64::MAX)), node, id);
        }
        has_work || has_read
    }

    /// Sends the responses that are due. Returns whether the connection is still usable.
    fn write_responses(&mut self, node: NodeId, id: ConnectionId, accepted: &mut Accepted) -> bool {
        loop {
            let response = accepted.connection.take_response();
            let is_drained = response.is_none();
            let delayed = |response| (self.now + self.network.write_delay(&mut self.rng), response);
            accepted.unwritten.extend(response.map(delayed));
            if let Some((_, response)) = accepted.unwritten.pop_front_if(|(at, _)| *at <= self.now)
            {
                if !self.write(node, id, accepted, response) {
                    accepted.is_closed = true;
                    return false;
                }
            } else if is_drained {
                return true;
            }
        }
    }

    /// Sends one response. Returns false if its records are unreadable or the machine has crashed.
    fn write(
        &mut self,
        node: NodeId,
        id: ConnectionId,
        accepted: &mut Accepted,
        response: Response,
    ) -> bool {
        let is_armed = self.model.counts.fetched > 20 && !self.has_mutated_response;
        let mutation = if is_armed { self.mutation.common() } else { Mutation::None };
        let corrupts = mutation == Mutation::ChangeServedRecord && response.parts.len() > 1;
        self.has_mutated_response |= corrupts || mutation == Mutation::LoseAnswer;
        let frame = match wire::flatten(response, corrupts) {
            _ if self.machines[node].failed().is_some() => return false,
            _ if mutation == Mutation::LoseAnswer => return true,
            Ok(frame) => frame,
            Err(error) => {
                self.check_write_error(node, &error);
                return false;
            }
        };
        // Find the request, skipping `acks=0` Produce requests, which get no response. Clients check the
        // order of responses.
        let mut requests = std::iter::from_fn(|| accepted.in_progress.pop_front());
        if let Some(request) = requests.find(|request| request[4..8] == frame[..4]) {
            if let Err(violation) = self.quorum.check_vote(node, &request, &frame) {
                self.model.violate(violation);
            }
            let frame = self.network.response_of(node, &request, frame);
            self.transmit(id, Direction::ToClient, Packet::Frame(frame));
            self.trigger(id, Trigger { api: api_of(&request), direction: Direction::ToClient });
        } else {
            let message =
                format!("response {} matches no request in progress", correlation_of(&frame));
            self.model.violate(ViolationKind::InvalidResponse.with(message));
        }
        true
    }
}
