//! Kafka requests of somebody at the console. Those for this node are handled in this process, as if they had
//! come over a connection on which the person had logged in; those for other nodes go there with the person's
//! name. So the brokers' access rules decide, and nothing here can forget to ask.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use ottla_broker::peers::{CallError, Person};
use ottla_broker::wait::Wake;
use ottla_broker::{
    Broker, Connection, ConnectionInfo, Endpoint, INSIDE, Listener, ListenerKind, Part, Response,
};
use ottla_client::Address;
use ottla_client::carrier::{Answer, Carrier, Dial};
use ottla_client::failure::{Failure, Outcome};
use ottla_protocol::ErrorCode;
use ottla_protocol::frame::decode_response;
use ottla_protocol::ids::BrokerId;
use ottla_protocol::messages::EnvelopeRequest;
use tokio::sync::{Notify, oneshot};

use crate::unsupported_peers::Strangers;

/// How long another node may take to answer.
pub(crate) const PATIENCE: Duration = Duration::from_secs(15);

/// How this node is named to its own console; no listener has port 0.
const SELF: &str = "this-node";

/// The way to the brokers for one person.
#[derive(Clone)]
pub(crate) struct Way {
    pub(crate) broker: Arc<Broker>,
    pub(crate) person: Person,
    pub(crate) strangers: Arc<Strangers>,
    /// Nodes of Apache Kafka do not take a person's name. They are asked in the name of this node, which only
    /// those may have done who may do everything.
    pub(crate) may_borrow: bool,
}

impl Way {
    /// Where to begin.
    pub(crate) fn home() -> Address {
        Address { host: SELF.to_owned(), port: 0 }
    }

    /// A connection to this node, which tells the person the addresses of the listener between brokers.
    fn inside(&self) -> Inside {
        let name = self.broker.config().inter_broker_listener().to_owned();
        let advertised = Some(Endpoint { host: SELF.to_owned(), port: 0 });
        let kind = ListenerKind::Broker;
        Inside::new(
            &self.broker,
            &self.person,
            Listener { name, kind, advertised, port: 0, gateway: None, sasl: None },
        )
    }

    /// The node that clients are told this address of.
    fn node(&self, address: &Address) -> Option<BrokerId> {
        let (image, config) = (self.broker.image(), self.broker.config());
        let is_there = |broker: &&ottla_metadata::BrokerRegistration| {
            let listener = broker.listener(config.inter_broker_listener());
            listener.is_some_and(|l| (&l.host, l.port) == (&address.host, address.port))
        };
        image.brokers().find(is_there).map(|broker| broker.id)
    }
}

impl fmt::Debug for Way {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Way").field("person", &self.person).finish_non_exhaustive()
    }
}

impl Dial for Way {
    fn dial(&self, address: &Address) -> Box<dyn Carrier> {
        match self.node(address) {
            Some(node) if node != self.broker.node_id() => {
                Box::new(Other { way: self.clone(), node })
            }
            _ => Box::new(self.inside()),
        }
    }
}

/// A connection of this process to itself.
pub(crate) struct Inside {
    broker: Arc<Broker>,
    connection: Connection,
    woken: Arc<Woken>,
}

#[derive(Default)]
struct Woken(Notify);

impl Wake for Woken {
    fn wake(&self) {
        self.0.notify_one();
    }
}

impl Inside {
    pub(crate) fn new(broker: &Arc<Broker>, person: &Person, listener: Listener) -> Self {
        let info = ConnectionInfo {
            id: INSIDE,
            peer: SocketAddr::new(person.address, 0),
            local: SocketAddr::new(person.address, 0),
            listener: Arc::new(listener),
            principal: person.principal.clone(),
            is_by_token: person.is_by_token,
            software: Default::default(),
            broker: Default::default(),
            trail: Default::default(),
        };
        let woken = Arc::new(Woken::default());
        let connection = Connection::new(Arc::clone(broker), info, Arc::clone(&woken) as _);
        Self { broker: Arc::clone(broker), connection, woken }
    }

    /// Has a frame, given without its size, answered.
    pub(crate) async fn ask(&mut self, frame: Bytes) -> Outcome<Bytes> {
        while !self.connection.ready_for_frame() {
            self.wait().await?;
        }
        self.connection.frame(frame, self.broker.env().now());
        loop {
            if let Some(response) = self.connection.take_response() {
                return flatten(response);
            }
            self.wait().await?;
        }
    }

    async fn wait(&mut self) -> Outcome {
        if let Some(why) = self.connection.should_close() {
            return Err(Failure::Failed(why.to_owned()));
        }
        let left = self.connection.deadline().since(self.broker.env().monotonic());
        // A deadline that never comes is more than a timer takes.
        let _ = tokio::time::timeout(left.min(PATIENCE), self.woken.0.notified()).await;
        self.connection.poll(self.broker.env().now());
        Ok(())
    }
}

impl Drop for Inside {
    fn drop(&mut self) {
        self.connection.closed(self.broker.env().now());
    }
}

impl fmt::Debug for Inside {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Inside")
    }
}

impl Carrier for Inside {
    fn request(&mut self, frame: Bytes) -> Answer<'_> {
        Box::pin(self.ask(frame))
    }
}

/// The bytes of an answer without its size, records included.
fn flatten(response: Response) -> Outcome<Bytes> {
    let mut bytes = BytesMut::new();
    for part in response.parts {
        match part {
            Part::Bytes(part) => bytes.extend_from_slice(&part),
            Part::Slice(slice) => {
                let read = slice.read().map_err(|error| Failure::Failed(error.to_string()))?;
                if !slice.is_intact() {
                    let why = "the log was truncated during the read; try again";
                    return Err(Failure::Failed(why.to_owned()));
                }
                bytes.extend_from_slice(&read);
            }
        }
    }
    Ok(bytes.freeze().split_off(4))
}

/// Another node, which is asked in the person's name.
#[derive(Debug)]
struct Other {
    way: Way,
    node: BrokerId,
}

impl Other {
    async fn ask(&mut self, frame: Bytes) -> Outcome<Bytes> {
        let Way { broker, person, strangers, may_borrow } = &self.way;
        let node = self.node;
        if !strangers.has(broker, node) {
            let (sender, answer) = oneshot::channel();
            broker.ask_for((node, person), frame.clone(), PATIENCE, |answer| {
                let _ = sender.send(answer);
            });
            match answer.await.unwrap_or_else(|_| Err(CallError::NoAnswer(gone(node)))) {
                Ok(answer) => return unwrap(answer),
                Err(CallError::Disconnected(_)) => strangers.add(broker, node),
                Err(error) => {
                    return Err(Failure::Unreachable(format!(
                        "failed to query node {node}: {error}"
                    )));
                }
            }
        }
        if !may_borrow {
            return Err(Failure::Access(format!(
                "node {node} runs Apache Kafka or another Ottla release: the console cannot check \
                 its ACLs, so only administrators may query it"
            )));
        }
        let (sender, answer) = oneshot::channel();
        let mut sized = BytesMut::with_capacity(frame.len() + 4);
        sized.put_u32(u32::try_from(frame.len()).unwrap_or(u32::MAX));
        sized.extend_from_slice(&frame);
        broker.ask_node(node, sized.freeze(), PATIENCE, |answer| {
            let _ = sender.send(answer);
        });
        let answer = answer.await.unwrap_or_else(|_| Err(CallError::NoAnswer(gone(node))));
        answer
            .map_err(|error| Failure::Unreachable(format!("failed to query node {node}: {error}")))
    }
}

fn gone(node: BrokerId) -> String {
    format!("node {node} did not respond")
}

/// What is in the answer to an Envelope.
pub(crate) fn unwrap(answer: Bytes) -> Outcome<Bytes> {
    let version = *<EnvelopeRequest as ottla_protocol::codec::Message>::VERSIONS.end();
    let (_, envelope) = decode_response::<EnvelopeRequest>(answer, version)
        .map_err(|error| Failure::Failed(error.to_string()))?;
    if envelope.error_code != 0 {
        let code =
            ErrorCode::from_code(envelope.error_code).unwrap_or(ErrorCode::UnknownServerError);
        return Err(Failure::Failed(format!(
            "another node rejected the forwarded request: {code}"
        )));
    }
    envelope
        .response_data
        .ok_or_else(|| Failure::Failed("another node sent an empty response".to_owned()))
}

impl Carrier for Other {
    fn request(&mut self, frame: Bytes) -> Answer<'_> {
        Box::pin(self.ask(frame))
    }
}
