//! The state of the network: TCP connections, the packets on them, and partitions.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use ottla_broker::ListenerKind;
use ottla_protocol::ApiKey;
use ottla_protocol::codec::Message;
use ottla_protocol::messages::VoteRequest;
use ottla_testkit::Rng;

use super::peers::Link;
use super::{NodeId, SECOND};

/// The ports of clients' listeners are these and the node's number; the host is not looked at.
const BROKER_PORTS: u16 = 9000;
/// The same for the controllers' listeners.
const CONTROLLER_PORTS: u16 = 9100;

/// A listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) node: NodeId,
    pub(super) kind: ListenerKind,
}

impl Place {
    pub(super) const fn broker(node: NodeId) -> Self {
        Self { node, kind: ListenerKind::Broker }
    }

    pub(super) const fn controller(node: NodeId) -> Self {
        Self { node, kind: ListenerKind::Controller }
    }

    pub(super) const fn of_port(port: u16) -> Self {
        match port.checked_sub(CONTROLLER_PORTS) {
            Some(node) => Self::controller(node as NodeId),
            None => Self::broker((port - BROKER_PORTS) as NodeId),
        }
    }

    pub(super) const fn port(self) -> u16 {
        let ports = match self.kind {
            ListenerKind::Broker => BROKER_PORTS,
            ListenerKind::Controller => CONTROLLER_PORTS,
        };
        ports + self.node as u16
    }
}

pub(super) type ConnectionId = u64;

/// The side that opened a connection.
#[derive(Debug, Clone, Copy)]
pub(super) enum Origin {
    /// A client. Partitions do not affect clients, so they also reach stale leaders.
    Guest(usize),
    Node(NodeId, Link),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    ToServer,
    ToClient,
}

pub(super) enum Packet {
    Frame(Bytes),
    Close,
    /// No process listens on the port.
    Refused,
}

/// A connection. Each direction delivers its packets in order and at most once.
pub(super) struct Socket {
    pub(super) origin: Origin,
    pub(super) to: Place,
    pub(super) is_established: bool,
    /// The client has closed its end. Requests that it sent earlier may still arrive.
    pub(super) is_abandoned: bool,
    pub(super) requests: u64,
    pub(super) responses: u64,
    /// The packets of each direction, with their earliest arrival times.
    pipes: [VecDeque<(u64, Packet)>; 2],
}

/// A network partition.
#[derive(Debug)]
pub(super) struct Cut {
    /// The nodes that are cut off from the others.
    pub(super) victims: Vec<NodeId>,
    /// The blocked directions, as sender and receiver.
    pub(super) blocked: Vec<(NodeId, NodeId)>,
    /// No packet passes between a victim and another node.
    pub(super) is_complete: bool,
    pub(super) until: u64,
}

pub(super) struct Network {
    pub(super) sockets: BTreeMap<ConnectionId, Socket>,
    pub(super) next_connection: ConnectionId,
    pub(super) cuts: Vec<Cut>,
    /// The longest usual one-way latency.
    pub(super) latency_max: u64,
    /// One frame in this many is delayed by seconds, and as many reset their connection.
    pub(super) flakiness: Option<u64>,
    /// Controllers that close the connection on a pre-vote, as Kafka 3.9 does.
    pub(super) old_voters: Vec<NodeId>,
}

/// The API of a request frame without its size.
pub(super) fn api_of(frame: &[u8]) -> ApiKey {
    ApiKey::from_key(i16::from_be_bytes([frame[0], frame[1]])).expect("a known API")
}

impl Socket {
    pub(super) fn new(origin: Origin, to: Place) -> Self {
        Self {
            origin,
            to,
            is_established: false,
            is_abandoned: false,
            requests: 0,
            responses: 0,
            pipes: Default::default(),
        }
    }

    pub(super) const fn pipe(&mut self, direction: Direction) -> &mut VecDeque<(u64, Packet)> {
        &mut self.pipes[direction as usize]
    }
}

impl Cut {
    /// Blocks both directions between the victims and the rest of the `nodes` nodes.
    pub(super) fn complete(victims: Vec<NodeId>, nodes: usize, until: u64) -> Self {
        let others = (1..=nodes).filter(|id| !victims.contains(id));
        let pairs = others.flat_map(|other| victims.iter().map(move |&victim| (victim, other)));
        let blocked = pairs.flat_map(|(a, b)| [(a, b), (b, a)]).collect();
        Self { victims, blocked, is_complete: true, until }
    }
}

impl Network {
    pub(super) fn new(rng: &mut Rng) -> Self {
        Self {
            sockets: BTreeMap::new(),
            next_connection: 0,
            cuts: Vec::new(),
            latency_max: *rng.pick(&[0, 100, 2_000, 2_000, 20_000, 20_000, 100_000]),
            flakiness: *rng.pick(&[None, None, None, None, Some(1000), Some(150)]),
            old_voters: Vec::new(),
        }
    }

    /// Whether a node closes the connection when this request arrives.
    pub(super) fn is_unknown_to(&self, node: NodeId, frame: &[u8]) -> bool {
        let newest = VoteRequest::VERSIONS.end().to_be_bytes();
        self.old_voters.contains(&node) && api_of(frame) == ApiKey::Vote && frame[2..4] == newest
    }

    /// The travel time of a packet. It is never zero, so that time passes in every exchange.
    pub(super) fn latency(&self, rng: &mut Rng) -> u64 {
        50 + rng.between(self.latency_max / 4, self.latency_max)
    }

    pub(super) fn glitches(&self, rng: &mut Rng) -> bool {
        self.flakiness.is_some_and(|frames| rng.chance(1, frames))
    }

    /// The extra travel time of a packet that needs retransmissions.
    pub(super) fn delay(&self, rng: &mut Rng) -> u64 {
        if self.glitches(rng) { rng.below(5 * SECOND) } else { 0 }
    }

    /// Whether a partition blocks one direction of a connection. A handshake needs both directions.
    pub(super) fn is_blocked(&self, socket: &Socket, direction: Direction, now: u64) -> bool {
        let Origin::Node(client, _) = socket.origin else { return false };
        let is_cut =
            |pair| self.cuts.iter().any(|cut| now < cut.until && cut.blocked.contains(&pair));
        let (forth, back) = ((client, socket.to.node), (socket.to.node, client));
        match direction {
            Direction::ToServer => is_cut(forth) || (!socket.is_established && is_cut(back)),
            Direction::ToClient => is_cut(back),
        }
    }
}
