//! Simulated clients. Each is a state machine that consumes timers, responses and disconnects, produces
//! request frames, and records its observations in the [`Model`].

pub(crate) mod admin;
pub(crate) mod consumer;
pub(crate) mod fetch;
mod fetch_session;
pub(crate) mod groups;
pub(crate) mod idle;
pub(crate) mod metadata;
pub(crate) mod producer;
pub(crate) mod remote_consumer;
pub(crate) mod route;
pub(crate) mod router;
pub(crate) mod transactions;

use std::collections::BTreeMap;

use bytes::Bytes;
use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::codec::ApiRequest;
use ottla_protocol::frame::{decode_response, encode_request};
use ottla_testkit::Rng;

use crate::edge_cases::EdgeCases;
use crate::load::Load;
use crate::model::{BrokerNumber, Model};
use crate::mutation::Mutation;
use crate::records::ProducerFields;
use crate::tiering::Tiering;
use crate::traffic::Traffic;
use crate::violation::ViolationKind;

/// The interface between the driver and every client.
pub(crate) trait Client {
    /// Called once at the start, and then as requested with [`Context::set_timer`].
    fn on_timer(&mut self, cx: &mut Context<'_>);
    /// Handles a response. `frame` excludes the size prefix.
    fn on_response(&mut self, cx: &mut Context<'_>, correlation: i32, frame: Bytes);
    /// Called when the broker, the network or a request timeout has closed a connection.
    fn on_disconnect(&mut self, cx: &mut Context<'_>);
    /// Describes the work that the client has yet to finish, if any. It must finish after the last fault.
    fn pending(&self, _model: &Model) -> Option<String> {
        None
    }
    /// Whether the client keeps its pace throughout a busy run. The others slow down between faults.
    fn is_steady(&self) -> bool {
        false
    }
    /// The client's name in traces. Changing it changes the trace hashes.
    fn name(&self) -> String;
}

/// The state that a client may use during one callback, and the commands that it issues.
pub(crate) struct Context<'a> {
    pub(crate) now: u64,
    /// The wall clock of the client, in milliseconds.
    pub(crate) wall: i64,
    pub(crate) rng: &'a mut Rng,
    pub(crate) model: &'a mut Model,
    pub(crate) mutation: Mutation,
    pub(crate) tiering: Option<Tiering>,
    pub(crate) traffic: Traffic,
    pub(crate) edge_cases: EdgeCases,
    pub(crate) load: Option<&'a Load>,
    pub(crate) next_connection: &'a mut u64,
    /// The connection on which the response or the disconnect arrived.
    pub(crate) connection: u64,
    pub(crate) commands: Vec<Command>,
    /// The longest network round trip, in microseconds.
    pub(crate) round_trip_max: u64,
    /// How long a broker may take to read old batches. As in Kafka, that adds to a Fetch's `max_wait_ms`.
    pub(crate) verification_max: u64,
    /// The end of the last fault that has stalled a broker's jobs, and so its reads of old batches.
    pub(crate) jobs_stalled_until: u64,
    /// Returns the producer fields of the batches on a broker's disk, given the topic and the partition. Only a
    /// checker may use them.
    pub(crate) stored_batches: &'a dyn Fn(BrokerNumber, &str, i32) -> Vec<ProducerFields>,
}

/// An action that the driver performs for a client.
pub(crate) enum Command {
    Open {
        connection: u64,
        node: BrokerNumber,
    },
    Send {
        connection: u64,
        correlation: i32,
        frame: Bytes,
        expects_response: bool,
        api: &'static str,
    },
    /// Closes a connection. The client receives nothing more from it.
    Close {
        connection: u64,
        late: LateDelivery,
    },
    SetTimer(u64),
    /// Like `SetTimer`, but the client does not slow down between faults.
    SetExactTimer(u64),
}

/// The delivery policy for requests still in flight when their connection closes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LateDelivery {
    /// The requests are lost.
    Lost,
    /// The requests arrive with this many microseconds of extra delay.
    By(u64),
    /// Like `By`, for an EndTxn or a TxnOffsetCommit below version 5. It is lost if the coordinator could not recognize it: the broker
    /// has not accepted the connection yet, or the coordinator moves.
    IfRecognizable(u64),
}

impl Context<'_> {
    /// Schedules [`Client::on_timer`] after a random delay within these bounds, in microseconds.
    pub(crate) fn set_timer(&mut self, low: u64, high: u64) {
        let at = self.now + self.rng.between(low, high);
        self.commands.push(Command::SetTimer(at));
    }

    /// Draws the timestamp of a new batch.
    pub(crate) fn timestamp(&mut self) -> i64 {
        self.edge_cases.timestamps.draw(self.wall, self.rng)
    }

    /// Decodes a response. A malformed one is a violation.
    pub(crate) fn decode<R: ApiRequest>(
        &mut self,
        frame: Bytes,
        version: i16,
    ) -> Option<R::Response> {
        match decode_response::<R>(frame, version) {
            Ok((_, response)) => Some(response),
            Err(error) => {
                self.model.violate(
                    ViolationKind::InvalidResponse
                        .with(format!("failed to decode a response: {error}")),
                );
                None
            }
        }
    }

    /// Reports a response that arrived while no request was in flight.
    pub(crate) fn unsolicited_response(&mut self) {
        self.model
            .violate(ViolationKind::InvalidResponse.with("received a response without a request"));
    }

    /// Reports an error code that no fault explains.
    pub(crate) fn unexpected(&mut self, api: &str, code: i16) {
        let name = ErrorCode::from_code(code).map(|code| code.to_string());
        self.model.violate(
            ViolationKind::UnexpectedError
                .with(format!("{api}: unexpected error {code} {}", name.unwrap_or_default())),
        );
    }
}

/// Reports a violation unless a coordinator change, a disk fault or a failover explains the error.
pub(crate) fn check_retriable(cx: &mut Context<'_>, api: &str, code: i16) {
    match ErrorCode::from_code(code) {
        Some(
            ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::NotCoordinator,
        ) => {}
        Some(ErrorCode::KafkaStorageError) if cx.model.disk_fault => {}
        Some(code) if cx.model.leaders.is_retriable(code) => {}
        _ => cx.unexpected(api, code),
    }
}

/// A client's connections, at most one per broker. The first request to a broker opens its connection.
#[derive(Default)]
pub(crate) struct Connections {
    by_broker: BTreeMap<BrokerNumber, u64>,
    /// The broker that receives the next request.
    to: BrokerNumber,
    next: i32,
}

impl Connections {
    /// Selects the broker for the following requests.
    pub(crate) fn to(&mut self, node: BrokerNumber) -> &mut Self {
        self.to = node;
        self
    }

    /// Sends a request and returns its correlation id.
    pub(crate) fn send<R: ApiRequest>(
        &mut self,
        cx: &mut Context<'_>,
        version: i16,
        body: &R,
    ) -> i32 {
        self.send_with(cx, version, body, true)
    }

    /// Like [`Connections::send`]. `expects_response` is false for a Produce with `acks=0`.
    pub(crate) fn send_with<R: ApiRequest>(
        &mut self,
        cx: &mut Context<'_>,
        version: i16,
        body: &R,
        expects_response: bool,
    ) -> i32 {
        let node = self.to;
        let connection = *self.by_broker.entry(node).or_insert_with(|| {
            let id = *cx.next_connection;
            *cx.next_connection += 1;
            cx.commands.push(Command::Open { connection: id, node });
            id
        });
        self.next += 1;
        let correlation = self.next;
        let id = ByteString::from_static("sim");
        let encoded =
            encode_request(version, correlation, Some(&id), body).expect("a valid request");
        let frame = encoded.bytes.slice(4..);
        let api = R::API.name();
        cx.commands.push(Command::Send { connection, correlation, frame, expects_response, api });
        correlation
    }

    /// Handles a disconnect by dropping all of the client's connections. The next request reconnects.
    pub(crate) fn lost(&mut self, cx: &mut Context<'_>) {
        let gone = cx.connection;
        self.by_broker.retain(|_, connection| *connection != gone);
        self.close(cx, LateDelivery::Lost);
    }

    /// The broker on whose connection the current event arrived.
    pub(crate) fn sender(&self, cx: &Context<'_>) -> BrokerNumber {
        let found = self.by_broker.iter().find(|(_, connection)| **connection == cx.connection);
        *found.expect("an event of an open connection").0
    }

    /// Handles a disconnect by dropping only that connection. Returns its broker.
    pub(crate) fn lost_one(&mut self, cx: &Context<'_>) -> BrokerNumber {
        let broker = self.sender(cx);
        self.by_broker.remove(&broker);
        broker
    }

    /// Closes all connections. Returns whether any was open.
    pub(crate) fn close(&mut self, cx: &mut Context<'_>, late: LateDelivery) -> bool {
        let connections = std::mem::take(&mut self.by_broker);
        let any = !connections.is_empty();
        let closes =
            connections.into_values().map(|connection| Command::Close { connection, late });
        cx.commands.extend(closes);
        any
    }

    /// Whether `connection` belongs to this set.
    pub(crate) fn is(&self, connection: u64) -> bool {
        self.by_broker.values().any(|known| *known == connection)
    }
}
