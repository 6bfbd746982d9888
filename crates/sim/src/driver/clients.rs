//! Runs the clients of a cluster and their connections.

use std::fmt;

use ottla_protocol::crc32c;

use super::network::{ConnectionId, Direction, Origin, Packet, Place, Socket, correlation_of};
use super::{Cluster, Event};
use crate::clients::admin::voters::Steward;
use crate::clients::metadata::Scout;
use crate::clients::transactions::verifier::Examiner;
use crate::clients::{Asked, Client, Cx, Late};
use crate::model::{ANY, Model};
use crate::mutation::ClusterMutation;
use crate::time::jitter;
use crate::time::{EPOCH_MS, SECOND, now_at};
use crate::topology::NodeId;

/// For what comes on no connection.
const NO_CONNECTION: u64 = u64::MAX;
/// A client closes a connection whose response takes longer.
const REQUEST_TIMEOUT: u64 = 10 * SECOND;
/// Between the start and the end of a long fault, clients wait this many times longer, which keeps it cheap.
const SLOWDOWN: u64 = 20;
/// The slowdown adds at most this much to a wait, so that most group sessions survive.
const SLOWDOWN_MAX: u64 = 3 * SECOND / 2;

#[derive(Default)]
pub(crate) struct Guests {
    all: Vec<Guest>,
    has_workload: bool,
    has_examiner: bool,
    /// Clients run at full speed until then.
    busy_until: u64,
    /// A fault destroyed every copy of records that the checks of groups and transactions rely on. Their
    /// clients stop, and all other checks continue.
    pub(crate) has_lost_history: bool,
    /// The offset of the clients' wall clock from virtual time.
    pub(crate) clock_offset_ms: i64,
}

struct Guest {
    client: Box<dyn Client>,
    name: String,
    needs_history: bool,
}

impl Guests {
    /// Runs the clients at full speed until then.
    pub(crate) fn hurry(&mut self, until: u64) {
        self.busy_until = self.busy_until.max(until);
    }

    pub(crate) fn name(&self, index: usize) -> &str {
        &self.all[index].name
    }

    /// Describes what a client still waits for.
    pub(crate) fn pending(&self, model: &Model) -> Option<String> {
        let mut active =
            self.all.iter().filter(|guest| !(guest.needs_history && self.has_lost_history));
        let pending = active.find_map(|guest| {
            Some(format!("{} waits for {}", guest.name, guest.client.pending(model)?))
        });
        if pending.is_some() || self.has_lost_history {
            return pending;
        }
        let open = model.transactions.any_open().then(|| "a transaction is open".to_owned());
        open.or_else(|| model.awaited.clone())
    }
}

impl Cluster {
    pub(crate) fn add_guest(&mut self, client: Box<dyn Client>, needs_history: bool) {
        self.at(self.now, Event::Guest(self.guests.all.len()));
        self.guests.all.push(Guest { name: client.name(), client, needs_history });
    }

    /// Adds the whole workload of a single node, or the client that creates the topics of a cluster.
    pub(crate) fn add_first_clients(&mut self) {
        if self.profile.is_single_node() {
            self.guests.has_workload = true;
            self.guests.hurry(u64::MAX);
            for client in self.workload.single_node_clients(self.shape, &mut self.rng) {
                self.add_guest(client, false);
            }
            return;
        }
        let mut shape = self.shape;
        shape.allows_unclean |= self.mutation == ClusterMutation::AllowUnclean;
        self.add_guest(Box::new(Scout::new(self.workload.topics(), shape)), false);
    }

    /// Starts the other clients once their topics exist.
    pub(crate) fn start_workload(&mut self) {
        if self.guests.has_workload || self.guests.pending(&self.model).is_some() {
            return;
        }
        self.guests.has_workload = true;
        self.guests.hurry(self.now + 2 * SECOND);
        for client in self.workload.plain_clients(self.shape, self.mutation) {
            self.add_guest(client, false);
        }
        for client in self.workload.coordinated_clients(self.shape) {
            self.add_guest(client, true);
        }
        if self.shape.is_changing {
            let voter = |id: NodeId| (id, self.machines[id].storage.metadata_directory_id());
            let steward = Steward::new(self.shape.controllers().map(voter).collect());
            self.add_guest(Box::new(steward), false);
        }
    }

    /// Starts the final check of all transactions, once. Returns whether it did.
    pub(crate) fn start_examiner(&mut self) -> bool {
        if self.workload.transactions.is_none()
            || std::mem::replace(&mut self.guests.has_examiner, true)
        {
            return false;
        }
        self.guests.hurry(self.now + 3 * SECOND);
        self.add_guest(Box::new(Examiner::new()), true);
        true
    }

    /// A guest's timer fired.
    pub(crate) fn guest_acts(&mut self, index: usize) {
        self.with_guest(index, NO_CONNECTION, |client, cx| client.act(cx));
    }

    fn with_guest(
        &mut self,
        index: usize,
        connection: u64,
        call: impl FnOnce(&mut dyn Client, &mut Cx<'_>),
    ) {
        let guest = &mut self.guests.all[index];
        if guest.needs_history && self.guests.has_lost_history {
            return;
        }
        let mut cx = Cx {
            now: self.now,
            wall: now_at(self.now, EPOCH_MS + self.guests.clock_offset_ms).wall.0,
            rng: &mut self.rng,
            model: &mut self.model,
            mutation: self.mutation.common(),
            round_trip_max: self.network.round_trip_max(),
            next_connection: &mut self.network.next_connection,
            connection,
            asked: Vec::new(),
        };
        call(&mut *guest.client, &mut cx);
        for asked in cx.asked {
            self.guest_asks(index, asked);
        }
        self.check_deletions();
    }

    fn guest_asks(&mut self, guest: usize, asked: Asked) {
        match asked {
            Asked::Open { connection, node } => {
                let node = match node {
                    ANY => self.rng.between(1, self.shape.brokers as u64) as NodeId,
                    node => node as NodeId,
                };
                let socket = Socket::new(Origin::Guest(guest), Place::broker(node));
                self.network.sockets.insert(connection, socket);
                if self.network.resets_on_exit && self.machines[node].process.is_none() {
                    self.reset(connection);
                }
            }
            Asked::Send { connection, correlation, frame, answered, what } => {
                let checksum = self.checksum(&frame);
                let Some(socket) = self.network.sockets.get_mut(&connection) else { return };
                let (name, node) = (&self.guests.all[guest].name, socket.to.node);
                self.trace.note(
                    self.now,
                    format_args!(
                        "{name} sends {what} {correlation} on {connection} to {node}{checksum}"
                    ),
                );
                socket.outstanding.extend(answered.then_some((correlation, self.now)));
                // A single node must respond to every request, which `check_response_times` verifies.
                if !self.profile.is_single_node() {
                    self.at(
                        self.now + REQUEST_TIMEOUT,
                        Event::GuestTimeout { connection, correlation },
                    );
                }
                self.send_request(connection, frame);
            }
            Asked::Cut { connection, late } => self.cut_guest(connection, late),
            Asked::ActAt(at) if self.now < self.guests.busy_until => {
                self.at(at, Event::Guest(guest))
            }
            Asked::ActAt(at) => {
                let limit = if self.model.stopping { SECOND / 10 } else { SLOWDOWN_MAX };
                let extra = limit.min((at - self.now) * SLOWDOWN);
                self.at(at + extra, Event::Guest(guest));
            }
        }
    }

    /// The trace suffix that makes a single node's hash depend on every byte of every frame.
    fn checksum(&self, frame: &[u8]) -> impl fmt::Display + use<> {
        let crc = self.profile.is_single_node().then(|| crc32c(frame));
        fmt::from_fn(move |f| crc.map_or(Ok(()), |crc| write!(f, ": {crc:08x}")))
    }

    /// Closes a connection. The client decides how late its requests may arrive, because not every protocol
    /// tolerates a late one.
    fn cut_guest(&mut self, id: ConnectionId, late: Late) {
        self.trace.note(self.now, format_args!("connection {id} is cut, {late:?}"));
        self.abandon(id);
        let linger = jitter(&mut self.rng, self.network.linger_max);
        let (Late::By(late), Some(socket)) = (late, self.network.sockets.get_mut(&id)) else {
            return self.discard(id);
        };
        for (at, packet) in socket.pipe(Direction::ToServer) {
            *at += late + if matches!(packet, Packet::Close) { linger } else { 0 };
        }
        self.at(self.now + late + linger + self.network.latency_max + 1000, Event::Discard(id));
    }

    pub(crate) fn time_out_guest(&mut self, id: ConnectionId, correlation: i32) {
        if let Some(socket) = self.network.sockets.get(&id)
            && let Origin::Guest(guest) = socket.origin
            && !socket.is_abandoned
            && socket.outstanding.contains_key(&correlation)
        {
            self.guest_receives(guest, id, Packet::Close);
        }
    }

    pub(crate) fn guest_receives(&mut self, guest: usize, id: ConnectionId, packet: Packet) {
        let name = &self.guests.all[guest].name;
        let Packet::Frame(frame) = packet else {
            self.trace.note(self.now, format_args!("{name} loses {id}"));
            self.cut_guest(id, Late::Lost);
            return self.with_guest(guest, id, |client, cx| client.closed(cx));
        };
        let (correlation, checksum) = (correlation_of(&frame), self.checksum(&frame));
        self.trace.note(self.now, format_args!("{name} gets {correlation} on {id}{checksum}"));
        match self.check_response_order(id, correlation) {
            Ok(()) => {
                self.with_guest(guest, id, |client, cx| client.answer(cx, correlation, frame))
            }
            Err(violation) => self.model.violate(violation),
        }
    }
}
