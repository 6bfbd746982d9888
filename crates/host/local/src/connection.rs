//! Drives a broker's [`Connection`] without a socket.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use ottla_broker::wait::{Promise, Waiter, Wake};
use ottla_broker::{
    Broker, Connection, ConnectionInfo, ForwardedClient, INSIDE, Listener, ListenerKind,
    NODE_PRINCIPAL, Part, Response,
};
use ottla_client::failure::{Failure, Outcome};
use ottla_client::transport::{ResponseFuture, Transport};
use tokio::sync::Notify;

const WAIT_MAX: Duration = Duration::from_secs(15);

/// An in-process connection to this node's broker.
pub struct LocalConnection {
    broker: Arc<Broker>,
    connection: Connection,
    notifier: Arc<Notifier>,
}

#[derive(Default)]
struct Notifier(Notify);

impl Wake for Notifier {
    fn wake(&self) {
        self.0.notify_one();
    }
}

impl LocalConnection {
    /// Connects as the node itself, which no ACL restricts.
    pub fn of_node(broker: &Arc<Broker>) -> Self {
        let name = broker.config().inter_broker_listener().to_owned();
        let listener = Listener {
            name,
            kind: ListenerKind::Broker,
            advertised: None,
            port: 0,
            gateway: None,
            sasl: None,
        };
        let identity = ForwardedClient {
            principal: NODE_PRINCIPAL.into(),
            is_by_token: false,
            address: Ipv4Addr::LOCALHOST.into(),
        };
        Self::new(broker, &identity, listener)
    }

    /// Connects as a client that `listener` has accepted.
    pub fn new(broker: &Arc<Broker>, identity: &ForwardedClient, listener: Listener) -> Self {
        let info = ConnectionInfo {
            id: INSIDE,
            peer: SocketAddr::new(identity.address, 0),
            local: SocketAddr::new(identity.address, 0),
            listener: Arc::new(listener),
            principal: identity.principal.clone(),
            is_by_token: identity.is_by_token,
            software: Default::default(),
            broker: Default::default(),
            trail: Default::default(),
        };
        let notifier = Arc::new(Notifier::default());
        let connection = Connection::new(Arc::clone(broker), info, Arc::clone(&notifier) as _);
        Self { broker: Arc::clone(broker), connection, notifier }
    }

    /// Sends a request and returns its response. Neither frame has a size prefix.
    pub async fn round_trip(&mut self, frame: Bytes) -> Outcome<Bytes> {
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

    pub(crate) fn info(&self) -> &ConnectionInfo {
        self.connection.info()
    }

    async fn wait(&mut self) -> Outcome {
        if let Some(reason) = self.connection.should_close() {
            return Err(Failure::Failed(reason.to_owned()));
        }
        let left = self.connection.deadline().since(self.broker.env().monotonic());
        // Cap the wait: the connection's deadline may be infinite, which a timer cannot represent.
        let _ = tokio::time::timeout(left.min(WAIT_MAX), self.notifier.0.notified()).await;
        self.connection.poll(self.broker.env().now());
        Ok(())
    }
}

impl Drop for LocalConnection {
    fn drop(&mut self) {
        self.connection.closed(self.broker.env().now());
    }
}

impl fmt::Debug for LocalConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LocalConnection")
    }
}

impl Transport for LocalConnection {
    fn request(&mut self, frame: Bytes) -> ResponseFuture<'_> {
        Box::pin(self.round_trip(frame))
    }
}

/// Copies a response into one buffer without the size prefix, reading its records from the log.
fn flatten(response: Response) -> Outcome<Bytes> {
    let mut bytes = BytesMut::new();
    for part in response.parts {
        match part {
            Part::Bytes(part) => bytes.extend_from_slice(&part),
            Part::Slice(slice) => {
                let read = slice.read().map_err(|error| Failure::Failed(error.to_string()))?;
                if !slice.is_intact() {
                    let reason = "the log was truncated during the read; try again";
                    return Err(Failure::Failed(reason.to_owned()));
                }
                bytes.extend_from_slice(&read);
            }
        }
    }
    Ok(bytes.freeze().split_off(4))
}

/// Waits for the value of a promise.
pub async fn completion<T>(promise: &Promise<T>) -> T {
    let notifier = Arc::new(Notifier::default());
    loop {
        let waiter = Waiter::new(Arc::clone(&notifier) as _);
        if let Some(value) = promise.take(&waiter) {
            return value;
        }
        notifier.0.notified().await;
    }
}
