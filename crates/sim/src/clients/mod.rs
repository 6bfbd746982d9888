//! Simulated clients. Each is a state machine: timers, answers and closed connections go in,
//! frames come out; what it learns it tells the [`Model`].

pub(crate) mod admin;
pub(crate) mod consumer;
mod fetch;
pub(crate) mod groups;
pub(crate) mod metadata;
pub(crate) mod partition_consumer;
pub(crate) mod partition_producer;
pub(crate) mod producer;
pub(crate) mod route;
pub(crate) mod transactions;

use std::collections::BTreeMap;

use bytes::Bytes;
use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::codec::Request;
use ottla_protocol::frame::{decode_response, encode_request};
use ottla_testkit::Rng;

use crate::model::{BrokerNumber, Model};
use crate::mutation::Mutation;
use crate::violation::ViolationKind;

/// A client.
pub(crate) trait Client {
    /// Its timer fired.
    fn on_timer(&mut self, cx: &mut Context<'_>);
    /// An answer arrived.
    fn on_response(&mut self, cx: &mut Context<'_>, correlation: i32, frame: Bytes);
    /// The connection was closed by the other side or by the network.
    fn on_disconnect(&mut self, cx: &mut Context<'_>);
    /// Describes unfinished work that must complete after the last fault.
    fn pending(&self, _model: &Model) -> Option<String> {
        None
    }
    /// For the trace.
    fn name(&self) -> String;
}

/// What a client may look at and ask for.
pub(crate) struct Context<'a> {
    pub(crate) now: u64,
    /// The wall clock of the client, in milliseconds.
    pub(crate) wall: i64,
    pub(crate) rng: &'a mut Rng,
    pub(crate) model: &'a mut Model,
    pub(crate) mutation: Mutation,
    pub(crate) next_connection: &'a mut u64,
    /// The connection that an answer or the end of a connection came on.
    pub(crate) connection: u64,
    pub(crate) commands: Vec<Command>,
    /// Longest way of a frame there and back, in microseconds.
    pub(crate) round_trip_max: u64,
}

/// What a client asks of the simulation.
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
    /// The client hears nothing of this connection any more.
    Close {
        connection: u64,
        late: LateDelivery,
    },
    SetTimer(u64),
}

/// What becomes of requests that are on the way when a connection breaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LateDelivery {
    /// They are lost.
    Lost,
    /// They arrive, so many microseconds later than they would have.
    By(u64),
}

impl Context<'_> {
    /// Asks for the next call of `act`, within these bounds in microseconds.
    pub(crate) fn set_timer(&mut self, low: u64, high: u64) {
        let at = self.now + self.rng.between(low, high);
        self.commands.push(Command::SetTimer(at));
    }

    /// Decodes an answer; one that cannot be read is a violation.
    pub(crate) fn decode<R: Request>(&mut self, frame: Bytes, version: i16) -> Option<R::Response> {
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

    /// An error code that nothing explains.
    pub(crate) fn unexpected(&mut self, api: &str, code: i16) {
        let name = ErrorCode::from_code(code).map(|code| code.to_string());
        self.model.violate(
            ViolationKind::UnexpectedError
                .with(format!("{api}: unexpected error {code} {}", name.unwrap_or_default())),
        );
    }
}

/// Whether a coordinator may say this.
pub(crate) fn check_retriable(cx: &mut Context<'_>, api: &str, code: i16) {
    match ErrorCode::from_code(code) {
        Some(
            ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::NotCoordinator,
        ) => {}
        Some(ErrorCode::KafkaStorageError | ErrorCode::UnknownServerError)
            if cx.model.disk_fault => {}
        Some(code) if cx.model.leaders.is_retriable(code) => {}
        _ => cx.unexpected(api, code),
    }
}

/// A client's connections, one to each node: opened when something is sent.
#[derive(Default)]
pub(crate) struct Connections {
    by_broker: BTreeMap<BrokerNumber, u64>,
    /// Where requests go.
    to: BrokerNumber,
    next: i32,
}

impl Connections {
    /// Requests go to this node from now on.
    pub(crate) fn to(&mut self, node: BrokerNumber) -> &mut Self {
        self.to = node;
        self
    }

    /// Sends a request; returns its correlation id.
    pub(crate) fn send<R: Request>(&mut self, cx: &mut Context<'_>, version: i16, body: &R) -> i32 {
        self.send_with(cx, version, body, true)
    }

    /// Sends a request that may have no answer.
    pub(crate) fn send_with<R: Request>(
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
        let api = R::KEY.name();
        cx.commands.push(Command::Send { connection, correlation, frame, expects_response, api });
        correlation
    }

    /// The connection that `cx` tells of is gone, and the others are given up with it. The next request
    /// opens another one.
    pub(crate) fn lost(&mut self, cx: &mut Context<'_>) {
        let gone = cx.connection;
        self.by_broker.retain(|_, connection| *connection != gone);
        self.close(cx, LateDelivery::Lost);
    }

    /// Cuts the connections, if there are any.
    pub(crate) fn close(&mut self, cx: &mut Context<'_>, late: LateDelivery) -> bool {
        let connections = std::mem::take(&mut self.by_broker);
        let any = !connections.is_empty();
        let cuts = connections.into_values().map(|connection| Command::Close { connection, late });
        cx.commands.extend(cuts);
        any
    }

    /// Whether this is one of the connections.
    pub(crate) fn is(&self, connection: u64) -> bool {
        self.by_broker.values().any(|known| *known == connection)
    }
}
