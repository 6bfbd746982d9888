//! The state of the network: TCP connections, the packets on them, and network partitions.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use ottla_broker::ListenerKind;
use ottla_protocol::ApiKey;
use ottla_protocol::codec::Message;
use ottla_protocol::frame::{decode_response, encode_response};
use ottla_protocol::messages::{ApiVersionsRequest, VoteRequest};
use ottla_testkit::Rng;

use super::peers::PeerKey;
use crate::load::Load;
use crate::profile::Profile;
use crate::time::{SECOND, jitter};
use crate::topology::{NodeId, Topology};

/// A broker listener's port is this base plus the node id. Host names are ignored.
const BROKER_PORTS: u16 = 9000;
/// The base port of the controller listeners.
const CONTROLLER_PORTS: u16 = 9100;

/// The address of a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Address {
    pub(crate) node: NodeId,
    pub(crate) kind: ListenerKind,
}

impl Address {
    pub(crate) const fn broker(node: NodeId) -> Self {
        Self { node, kind: ListenerKind::Broker }
    }

    pub(crate) const fn controller(node: NodeId) -> Self {
        Self { node, kind: ListenerKind::Controller }
    }

    pub(crate) const fn of_port(port: u16) -> Self {
        match port.checked_sub(CONTROLLER_PORTS) {
            Some(node) => Self::controller(node as NodeId),
            None => Self::broker((port - BROKER_PORTS) as NodeId),
        }
    }

    pub(crate) const fn port(self) -> u16 {
        let ports = match self.kind {
            ListenerKind::Broker => BROKER_PORTS,
            ListenerKind::Controller => CONTROLLER_PORTS,
        };
        ports + self.node as u16
    }
}

pub(crate) type ConnectionId = u64;

/// The side that opened a connection.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Origin {
    /// The client with this index. Network partitions do not affect clients, so they can reach stale leaders.
    Client(usize),
    Node(NodeId, PeerKey),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    ToServer,
    ToClient,
}

pub(crate) enum Packet {
    Frame(Bytes),
    Close,
    /// No process listens on the port.
    Refused,
}

/// A connection. Each direction delivers its packets in order and at most once.
pub(crate) struct Socket {
    pub(crate) origin: Origin,
    pub(crate) to: Address,
    pub(crate) is_established: bool,
    /// Whether the client has closed its end. Requests that it sent earlier may still arrive.
    pub(crate) is_abandoned: bool,
    /// The send time of each client request that awaits a response, by correlation id.
    pub(crate) outstanding: BTreeMap<i32, u64>,
    /// The packets of each direction, with their earliest arrival times.
    pipes: [VecDeque<(u64, Packet)>; 2],
}

#[derive(Debug)]
pub(crate) struct NetworkPartition {
    /// The nodes that are cut off from the others.
    pub(crate) victims: Vec<NodeId>,
    /// The blocked directions, as sender and receiver.
    pub(crate) blocked: Vec<(NodeId, NodeId)>,
    /// Whether every link between a victim and any other node is blocked, in both directions.
    pub(crate) is_complete: bool,
    pub(crate) until: u64,
}

/// A node whose connections to or from the other nodes are accepted, and closed at each request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rejection {
    pub(crate) node: NodeId,
    pub(crate) is_outgoing: bool,
    pub(crate) is_incoming: bool,
    pub(crate) until: u64,
}

#[derive(Default)]
pub(crate) struct Network {
    pub(crate) sockets: BTreeMap<ConnectionId, Socket>,
    pub(crate) next_connection: ConnectionId,
    pub(crate) partitions: Vec<NetworkPartition>,
    pub(crate) rejection: Option<Rejection>,
    /// Connections between nodes are refused until this time.
    pub(crate) refuses_until: u64,
    /// The closed connections that may still deliver an EndTxn or a TxnOffsetCommit below version 5.
    pub(crate) late_requests: Vec<ConnectionId>,
    /// The time until which responses are slow to reach each node.
    pub(crate) slow_until: BTreeMap<NodeId, u64>,
    latency_min: u64,
    /// The longest one-way latency, not counting latency spikes and flakiness.
    pub(crate) latency_max: u64,
    /// With `Some(n)`, 1 in `n` packets is delayed by up to 5 s, and 1 in `n` requests resets its connection.
    pub(crate) flakiness: Option<u64>,
    /// Controllers that close the connection on a pre-vote, as Kafka 3.9 does.
    legacy_voters: Vec<NodeId>,
    /// The longest latency spike. One packet in 200 gets a spike, which never resets its connection.
    spike_max: u64,
    /// The longest delay before the server writes a response. One response in 20 is delayed.
    write_delay_max: u64,
    /// The longest time that the server keeps reading from a connection that its client has closed.
    pub(crate) linger_max: u64,
    /// Whether the server reads requests that arrive together as one burst.
    pub(crate) reads_in_bursts: bool,
    /// Whether a process exit resets all client connections and drops their packets. The restart checker
    /// relies on this: no request or response may cross a restart.
    pub(crate) resets_on_exit: bool,
}

/// The API key of a request. `frame` excludes the size prefix.
pub(crate) fn api_of(frame: &[u8]) -> ApiKey {
    ApiKey::from_key(i16::from_be_bytes([frame[0], frame[1]])).expect("a known API")
}

/// The correlation id of a response. `response` excludes the size prefix.
pub(crate) fn correlation_of(response: &[u8]) -> i32 {
    i32::from_be_bytes(*response.first_chunk().expect("a response header"))
}

/// Returns a random delay below `max` with probability 1/`period`, and zero otherwise.
fn rare_delay(rng: &mut Rng, period: u64, max: u64) -> u64 {
    if max > 0 && rng.chance(1, period) { jitter(rng, max) } else { 0 }
}

impl Socket {
    pub(crate) fn new(origin: Origin, to: Address) -> Self {
        Self {
            origin,
            to,
            is_established: false,
            is_abandoned: false,
            outstanding: BTreeMap::new(),
            pipes: Default::default(),
        }
    }

    /// Draws when a packet that is sent at `now` arrives in a busy run.
    pub(crate) fn arrival(
        &mut self,
        direction: Direction,
        packet: &Packet,
        load: &Load,
        now: u64,
        rng: &mut Rng,
    ) -> u64 {
        let link = match self.origin {
            Origin::Node(node, _) => Some([node, self.to.node]),
            Origin::Client(_) => None,
        };
        let bytes = if let Packet::Frame(frame) = packet { frame.len() as u64 } else { 0 };
        let previous = self.pipe(direction).back().map_or(0, |(at, _)| *at);
        previous.max(now + load.draw_latency(link, rng)) + bytes * SECOND / load.bandwidth
    }

    pub(crate) const fn pipe(&mut self, direction: Direction) -> &mut VecDeque<(u64, Packet)> {
        &mut self.pipes[direction as usize]
    }
}

impl NetworkPartition {
    /// Creates a network partition that cuts `victims` off from all other nodes. `nodes` is the node count.
    pub(crate) fn complete(victims: Vec<NodeId>, nodes: usize, until: u64) -> Self {
        let members = (1..=nodes).filter(|id| !victims.contains(id));
        let pairs = members.flat_map(|other| victims.iter().map(move |&victim| (victim, other)));
        let blocked = pairs.flat_map(|(a, b)| [(a, b), (b, a)]).collect();
        Self { victims, blocked, is_complete: true, until }
    }
}

impl Network {
    pub(crate) fn new(profile: Profile, topology: Topology, rng: &mut Rng) -> Self {
        if let Profile::SingleNode { is_transactional } = profile {
            let latency_max = *rng.pick(&[50, 1_000, 20_000]);
            return Self {
                latency_max,
                spike_max: if is_transactional {
                    *rng.pick(&[0, 0, 100_000, 1_500_000])
                } else {
                    0
                },
                write_delay_max: latency_max,
                linger_max: SECOND / 5,
                reads_in_bursts: true,
                resets_on_exit: true,
                ..Self::default()
            };
        }
        let latency_max = *rng.pick(&[0, 100, 2_000, 2_000, 20_000, 20_000, 100_000]);
        let flakiness = *rng.pick(&[None, None, None, None, Some(1000), Some(150)]);
        let network = Self {
            latency_min: latency_max / 4,
            latency_max,
            // With lost packets, any voter may start an election, so a rejected node could not be blamed for one.
            flakiness: flakiness.filter(|_| !topology.has_rejected_node),
            legacy_voters: topology
                .controllers()
                .filter(|_| topology.is_3_9 && rng.chance(1, 2))
                .collect(),
            ..Self::default()
        };
        let Some(load) = topology.load else { return network };
        Self {
            latency_min: 0,
            latency_max: load.latency,
            // A busy run has many more packets.
            flakiness: rng.chance(1, 8).then_some(3000),
            reads_in_bursts: true,
            ..network
        }
    }

    /// An upper bound on the time that a request and its response spend on a network without flakiness.
    pub(crate) const fn round_trip_max(&self) -> u64 {
        4 * self.latency_max + 2 * self.spike_max + 1000
    }

    /// Whether `node` imitates Kafka 3.9 and `frame` is a Vote too new for it, so it closes the connection.
    pub(crate) fn is_unknown_to(&self, node: NodeId, frame: &[u8]) -> bool {
        let newest = VoteRequest::VERSIONS.end().to_be_bytes();
        self.legacy_voters.contains(&node) && api_of(frame) == ApiKey::Vote && frame[2..4] == newest
    }

    pub(crate) const fn has_legacy_voters(&self) -> bool {
        !self.legacy_voters.is_empty()
    }

    /// Removes pre-votes from the ApiVersions response of a node that imitates Kafka 3.9. Returns any other
    /// response unchanged.
    pub(crate) fn response_of(&self, node: NodeId, request: &[u8], response: Bytes) -> Bytes {
        if !self.legacy_voters.contains(&node) || api_of(request) != ApiKey::ApiVersions {
            return response;
        }
        let version = i16::from_be_bytes([request[2], request[3]]);
        let correlation_id = correlation_of(&response);
        let (_, mut body) =
            decode_response::<ApiVersionsRequest>(response, version).expect("a valid response");
        for api in body.api_keys.iter_mut().filter(|api| api.api_key == ApiKey::Vote.key()) {
            api.max_version -= 1;
        }
        let frame = encode_response(ApiKey::ApiVersions, version, correlation_id, &body);
        frame.expect("a valid response").bytes.slice(4..)
    }

    /// Whether the server closes this connection instead of reading a request.
    pub(crate) fn is_rejected(&self, id: ConnectionId, now: u64) -> bool {
        let Some(rejection) = self.rejection.filter(|it| now < it.until) else { return false };
        let Some(socket) = self.sockets.get(&id) else { return false };
        let Origin::Node(client, _) = socket.origin else { return false };
        let is_outgoing = rejection.is_outgoing && client == rejection.node;
        let is_incoming = rejection.is_incoming && socket.to.node == rejection.node;
        is_outgoing || is_incoming
    }

    /// The travel time of a packet. It is never zero, so that time passes in every exchange.
    pub(crate) fn latency(&self, rng: &mut Rng) -> u64 {
        50 + rng.between(self.latency_min, self.latency_max) + rare_delay(rng, 200, self.spike_max)
    }

    pub(crate) fn write_delay(&self, rng: &mut Rng) -> u64 {
        rare_delay(rng, 20, self.write_delay_max)
    }

    pub(crate) fn glitches(&self, rng: &mut Rng) -> bool {
        self.flakiness.is_some_and(|frames| rng.chance(1, frames))
    }

    /// The extra travel time of a packet that needs retransmissions.
    pub(crate) fn delay(&self, rng: &mut Rng) -> u64 {
        if self.glitches(rng) { rng.below(5 * SECOND) } else { 0 }
    }

    /// The extra travel time of a response to a node with slow links.
    pub(crate) fn slow_link_delay(&self, id: ConnectionId, now: u64, rng: &mut Rng) -> u64 {
        let Some(Origin::Node(node, _)) = self.sockets.get(&id).map(|socket| socket.origin) else {
            return 0;
        };
        let left = self.slow_until.get(&node).map_or(0, |until| until.saturating_sub(now));
        jitter(rng, left.min(SECOND))
    }

    /// Whether a network partition blocks this direction of a connection. A handshake needs both directions.
    pub(crate) fn is_blocked(&self, socket: &Socket, direction: Direction, now: u64) -> bool {
        let Origin::Node(client, _) = socket.origin else { return false };
        let is_cut = |pair| {
            self.partitions
                .iter()
                .any(|partition| now < partition.until && partition.blocked.contains(&pair))
        };
        let (forth, back) = ((client, socket.to.node), (socket.to.node, client));
        match direction {
            Direction::ToServer => is_cut(forth) || (!socket.is_established && is_cut(back)),
            Direction::ToClient => is_cut(back),
        }
    }
}
