//! Runs the clients and their ends of the connections.

use std::fmt;

use ottla_protocol::crc32c;

use super::network::{Address, ConnectionId, Direction, Origin, Packet, Socket, correlation_of};
use super::{Event, Simulation};
use crate::clients::admin::trims::Trimmer;
use crate::clients::admin::voters::VoterAdmin;
use crate::clients::idle::IdleApplication;
use crate::clients::metadata::MetadataClient;
use crate::clients::transactions::verifier::TxnVerifier;
use crate::clients::{Client, Command, Context, LateDelivery};
use crate::model::{ANY, JOURNAL, Model, TOPIC, Tombstones};
use crate::mutation::ClusterMutation;
use crate::time::{EPOCH_MS, SECOND, jitter, now_at};
use crate::topology::{NodeId, Topology};

/// The value of [`Context::connection`] in a timer callback, which has no connection.
const NO_CONNECTION: u64 = u64::MAX;
/// In a cluster, a client closes its connection if a response takes longer than this.
const REQUEST_TIMEOUT: u64 = 10 * SECOND;
/// Except around the start and end of a fault, a client's timer delay grows by this multiple of itself. That
/// keeps long faults cheap to simulate.
const SLOWDOWN: u64 = 20;
/// The most that `SLOWDOWN` adds to one delay, so that most group members keep their sessions.
const SLOWDOWN_MAX: u64 = 3 * SECOND / 2;

#[derive(Default)]
pub(crate) struct Clients {
    all: Vec<Entry>,
    pub(crate) has_workload: bool,
    has_verifier: bool,
    /// When the [`IdleApplication`] has started, which is after all other checks.
    pub(crate) idle_since: Option<u64>,
    /// The time until which `SLOWDOWN` does not apply.
    full_speed_until: u64,
    /// Whether a fault destroyed every copy of records that the group and transaction checks rely on. If so,
    /// the group and transaction clients stop, and all other checks continue.
    pub(crate) has_lost_history: bool,
    /// The offset of the clients' wall clock from virtual time.
    pub(crate) clock_offset_ms: i64,
}

struct Entry {
    client: Box<dyn Client>,
    name: String,
    needs_history: bool,
}

impl Clients {
    /// Lets clients run without `SLOWDOWN` until the given time.
    pub(crate) fn run_at_full_speed(&mut self, until: u64) {
        self.full_speed_until = self.full_speed_until.max(until);
    }

    pub(crate) fn name(&self, index: usize) -> &str {
        &self.all[index].name
    }

    /// Describes what a client still waits for.
    pub(crate) fn pending(&self, model: &Model) -> Option<String> {
        let mut active =
            self.all.iter().filter(|entry| !(entry.needs_history && self.has_lost_history));
        let pending = active.find_map(|entry| {
            Some(format!("{} waits for {}", entry.name, entry.client.pending(model)?))
        });
        if pending.is_some() || self.has_lost_history {
            return pending;
        }
        let open = model.transactions.any_open().then(|| "a transaction is open".to_owned());
        open.or_else(|| model.awaited.clone())
    }
}

impl Simulation {
    pub(crate) fn add_client(&mut self, client: Box<dyn Client>, needs_history: bool) {
        self.at(self.now, Event::ClientTimer(self.clients.all.len()));
        self.clients.all.push(Entry { name: client.name(), client, needs_history });
    }

    /// Adds the whole workload of a single node, or the client that creates the topics of a cluster.
    pub(crate) fn add_first_clients(&mut self) {
        if self.profile.is_single_node() {
            self.clients.has_workload = true;
            self.clients.run_at_full_speed(u64::MAX);
            for client in self.workload.single_node_clients(self.topology, &mut self.rng) {
                self.add_client(client, false);
            }
            return;
        }
        let mut topology = self.topology;
        topology.allows_unclean |= self.mutation == ClusterMutation::AllowUnclean;
        self.add_client(
            Box::new(MetadataClient::new(self.workload.topics(topology), topology)),
            false,
        );
    }

    /// Starts a cluster's workload clients, once the metadata client has created their topics.
    pub(crate) fn start_workload(&mut self) {
        if self.clients.has_workload || self.clients.pending(&self.model).is_some() {
            return;
        }
        self.clients.has_workload = true;
        self.clients.run_at_full_speed(self.now + 2 * SECOND);
        for ((topic, _), partition) in &mut self.model.ledger.partitions {
            if self.topology.expires_deletes(&self.model.topics[topic].name) {
                let is_gradual = self.topology.edge_cases.expires_deletes;
                partition.tombstones = Some(Tombstones::new(is_gradual));
            }
        }
        for client in self.workload.plain_clients(self.topology, self.mutation, &mut self.rng) {
            self.add_client(client, false);
        }
        for client in self.workload.coordinated_clients(self.topology, &mut self.rng) {
            self.add_client(client, true);
        }
        for partition_id in [TOPIC, JOURNAL]
            .into_iter()
            .flat_map(|name| self.model.partitions_of(name))
            .collect::<Vec<_>>()
        {
            if self.topology.edge_cases.has_trims && self.model.cleanup(partition_id).deletes() {
                self.add_client(Box::new(Trimmer::new(partition_id)), false);
            }
        }
        if self.topology.is_changing {
            let voter = |id: NodeId| (id, self.machines[id].storage.metadata_directory_id());
            let admin = VoterAdmin::new(self.topology.controllers().map(voter).collect());
            self.add_client(Box::new(admin), false);
        }
    }

    /// Starts the final check of all transactions. Returns false if it has already started or is not needed.
    pub(crate) fn start_verifier(&mut self) -> bool {
        if self.workload.transactions.is_none()
            || std::mem::replace(&mut self.clients.has_verifier, true)
        {
            return false;
        }
        self.clients.run_at_full_speed(self.now + 3 * SECOND);
        self.add_client(Box::new(TxnVerifier::new()), true);
        true
    }

    /// Starts the application with idle producers. Returns false if the run has none.
    pub(crate) fn start_idle_application(&mut self) -> bool {
        // Self-healing would change leaders at any time, and then KafkaJS loses records on Kafka too.
        let Topology { edge_cases, brokers, is_self_healing, .. } = self.topology;
        if !edge_cases.has_idle_producers || brokers < 2 || is_self_healing {
            return false;
        }
        self.clients.idle_since = Some(self.now);
        let application = IdleApplication::new(brokers, &mut self.rng);
        self.add_client(Box::new(application), false);
        true
    }

    pub(crate) fn on_client_timer(&mut self, index: usize) {
        self.with_client(index, NO_CONNECTION, |client, cx| client.on_timer(cx));
    }

    fn with_client(
        &mut self,
        index: usize,
        connection: u64,
        call: impl FnOnce(&mut dyn Client, &mut Context<'_>),
    ) {
        let verification_max = self.verification_max();
        let stalls = self.machines.all().iter().flat_map(|machine| {
            machine.stalled_queues.values().copied().chain([machine.stalled_until])
        });
        let jobs_stalled_until = stalls.max().unwrap_or(0);
        let entry = &mut self.clients.all[index];
        if entry.needs_history && self.clients.has_lost_history {
            return;
        }
        let mut cx = Context {
            now: self.now,
            wall: now_at(self.now, EPOCH_MS + self.clients.clock_offset_ms).wall.0,
            rng: &mut self.rng,
            model: &mut self.model,
            mutation: self.mutation.common(),
            tiering: self.profile.tiering(),
            traffic: self.topology.traffic,
            edge_cases: self.topology.edge_cases,
            load: self.topology.load.as_ref(),
            round_trip_max: self.network.round_trip_max(),
            verification_max,
            jobs_stalled_until,
            next_connection: &mut self.network.next_connection,
            connection,
            commands: Vec::new(),
            stored_batches: &|broker, topic, index| {
                self.machines[broker as NodeId].storage.producer_fields(topic, index)
            },
        };
        call(&mut *entry.client, &mut cx);
        for command in cx.commands {
            self.perform(index, command);
        }
        self.check_deletions();
    }

    fn perform(&mut self, index: usize, command: Command) {
        let is_steady = self.topology.load.is_some() && self.clients.all[index].client.is_steady();
        match command {
            Command::Open { connection, node } => {
                let node = match node {
                    ANY => self.rng.between(1, self.topology.brokers as u64) as NodeId,
                    node => node as NodeId,
                };
                let socket = Socket::new(Origin::Client(index), Address::broker(node));
                self.network.sockets.insert(connection, socket);
                if self.network.resets_on_exit && self.machines[node].process.is_none() {
                    self.reset(connection);
                }
            }
            Command::Send { connection, correlation, frame, expects_response, api } => {
                let checksum = self.checksum(&frame);
                let Some(socket) = self.network.sockets.get_mut(&connection) else { return };
                let (name, node) = (&self.clients.all[index].name, socket.to.node);
                self.trace.note(
                    self.now,
                    format_args!(
                        "{name} sends {api} {correlation} on {connection} to {node}{checksum}"
                    ),
                );
                socket.outstanding.extend(expects_response.then_some((correlation, self.now)));
                // Time out only in a cluster; `check_response_times` makes sure a single node responds.
                if !self.profile.is_single_node() {
                    self.at(
                        self.now + REQUEST_TIMEOUT,
                        Event::ClientTimeout { connection, correlation },
                    );
                }
                self.send_request(connection, frame);
            }
            Command::Close { connection, late } => self.close_client_connection(connection, late),
            Command::SetExactTimer(at) => self.at(at, Event::ClientTimer(index)),
            Command::SetTimer(at) if is_steady || self.now < self.clients.full_speed_until => {
                self.at(at, Event::ClientTimer(index))
            }
            Command::SetTimer(at) => {
                let limit = if self.model.stopping { SECOND / 10 } else { SLOWDOWN_MAX };
                let extra = limit.min((at - self.now) * SLOWDOWN);
                self.at(at + extra, Event::ClientTimer(index));
            }
        }
    }

    /// Formats the frame's CRC for the trace, so that the trace hash covers every byte. Empty in a cluster.
    fn checksum(&self, frame: &[u8]) -> impl fmt::Display + use<> {
        let crc = self.profile.is_single_node().then(|| crc32c(frame));
        fmt::from_fn(move |f| crc.map_or(Ok(()), |crc| write!(f, ": {crc:08x}")))
    }

    /// Closes a client's connection. `late` says whether and when its requests in flight still arrive. The
    /// client chooses that, because not every protocol tolerates a late request.
    fn close_client_connection(&mut self, id: ConnectionId, late: LateDelivery) {
        self.trace.note(self.now, format_args!("connection {id} is cut, {late:?}"));
        self.abandon(id);
        let linger = jitter(&mut self.rng, self.network.linger_max);
        let Some(socket) = self.network.sockets.get_mut(&id) else { return };
        let late = match late {
            LateDelivery::By(late) => late,
            LateDelivery::IfRecognizable(late) if socket.is_established => {
                self.network.late_requests.push(id);
                late
            }
            LateDelivery::IfRecognizable(_) | LateDelivery::Lost => return self.discard(id),
        };
        for (at, packet) in socket.pipe(Direction::ToServer) {
            *at += late + if matches!(packet, Packet::Close) { linger } else { 0 };
        }
        self.at(self.now + late + linger + self.network.latency_max + 1000, Event::Discard(id));
    }

    /// Drops the late requests of transaction V1 that would arrive after a move of a coordinator.
    pub(crate) fn on_coordinator_moved(&mut self) {
        for id in std::mem::take(&mut self.network.late_requests) {
            self.discard(id);
        }
    }

    pub(crate) fn time_out_client(&mut self, id: ConnectionId, correlation: i32) {
        if let Some(socket) = self.network.sockets.get(&id)
            && let Origin::Client(index) = socket.origin
            && !socket.is_abandoned
            && socket.outstanding.contains_key(&correlation)
        {
            self.client_receives(index, id, Packet::Close);
        }
    }

    pub(crate) fn client_receives(&mut self, index: usize, id: ConnectionId, packet: Packet) {
        let name = &self.clients.all[index].name;
        let Packet::Frame(frame) = packet else {
            self.trace.note(self.now, format_args!("{name} loses {id}"));
            self.close_client_connection(id, LateDelivery::Lost);
            return self.with_client(index, id, |client, cx| client.on_disconnect(cx));
        };
        let (correlation, checksum) = (correlation_of(&frame), self.checksum(&frame));
        self.trace.note(self.now, format_args!("{name} gets {correlation} on {id}{checksum}"));
        match self.check_response_order(id, correlation) {
            Ok(()) => {
                self.with_client(index, id, |client, cx| client.on_response(cx, correlation, frame))
            }
            Err(violation) => self.model.violate(violation),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::fixtures::cluster;

    #[test]
    fn a_late_end_txn_is_dropped_only_if_the_coordinator_could_not_recognize_it() {
        for (is_established, moves, arrives) in
            [(true, false, true), (true, true, false), (false, false, false)]
        {
            let mut simulation = cluster();
            let mut socket = Socket::new(Origin::Client(0), Address::broker(1));
            socket.is_established = is_established;
            socket.pipe(Direction::ToServer).push_back((0, Packet::Frame(bytes::Bytes::new())));
            simulation.network.sockets.insert(0, socket);
            simulation.close_client_connection(0, LateDelivery::IfRecognizable(SECOND));
            if moves {
                simulation.on_coordinator_moved();
            }
            let pipe = simulation.network.sockets.get_mut(&0).unwrap().pipe(Direction::ToServer);
            assert_eq!(matches!(pipe.front(), Some((_, Packet::Frame(_)))), arrives);
        }
    }
}
