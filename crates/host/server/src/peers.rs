//! The transport for requests to other nodes. Each combination of request class, address and channel has one
//! connection, served by a task on one of the [`IoThreads`].

mod dns;
mod oauth;
mod probe;
pub(crate) mod security;
mod threads;
mod timer;

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::pin::pin;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_broker::observability::metrics::Counter;
use ottla_broker::{Broker, Call, CallError, Channel, TrafficClass};
use ottla_config::{BrokerConfig, keys};
use ottla_net::client::{Client, ClientError, ClientOptions};
use ottla_protocol::backoff::ExponentialBackoff;
use ottla_raft::Address;
use parking_lot::RwLock;
use tokio::sync::mpsc;

use self::dns::DnsCache;
use self::probe::{Prober, is_silent, is_unreachable};
use self::security::{AuthenticationError, CredentialCache, PeerSecurity};
use self::threads::IoThreads;
use self::timer::ConnectionTimer;
use crate::fail_stop::FailStop;
use crate::security::tls::TlsKeys;

/// How long an idle connection stays open.
const IDLE_MAX: Duration = Duration::from_mins(1);

/// The limit on a request's timeout, which keeps its deadline from overflowing.
const TIMEOUT_MAX: Duration = Duration::from_hours(365 * 24);

/// How often a connection in use checks that its host name still leads to its peer.
const ADDRESS_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The connections to other nodes. Each thread starts with its first request, so a single node runs none.
pub(crate) struct Peers {
    fail_stop: FailStop,
    keys: Arc<TlsKeys>,
    broker: OnceLock<Weak<Broker>>,
    dns: Arc<DnsCache>,
    prober: Arc<Prober>,
    credentials: Arc<CredentialCache>,
    pub(crate) raft_traffic: Arc<RaftTraffic>,
    state: RwLock<State>,
}

/// The KRaft requests that this node has sent, and their responses. The sizes include the size prefix.
#[derive(Default)]
pub(crate) struct RaftTraffic {
    pub(crate) requests: Counter,
    pub(crate) bytes_out: Counter,
    pub(crate) responses: Counter,
    pub(crate) bytes_in: Counter,
}

#[derive(Default)]
struct State {
    threads: IoThreads,
    connections: BTreeMap<(TrafficClass, Channel), BTreeMap<Address, CallQueue>>,
    is_stopped: bool,
}

type CallQueue = mpsc::UnboundedSender<Queued>;

/// A call, and when it was queued.
struct Queued {
    call: Call,
    since: Instant,
}

impl Peers {
    /// Creates the transport without opening a connection. `keys` supplies the TLS client configurations.
    pub(crate) fn new(keys: Arc<TlsKeys>, fail_stop: FailStop) -> Self {
        Self {
            fail_stop,
            keys,
            broker: OnceLock::new(),
            dns: Arc::default(),
            prober: Arc::default(),
            credentials: Arc::default(),
            raft_traffic: Arc::default(),
            state: RwLock::default(),
        }
    }

    pub(crate) fn attach(&self, broker: &Arc<Broker>) {
        let _ = self.broker.set(Arc::downgrade(broker));
    }

    /// Queues a request. A connection sends the next request only after the previous one has completed or
    /// timed out. The queue is unbounded because each caller bounds its outstanding requests, or they expire.
    pub(crate) fn send(&self, call: Call) {
        // A halted node must send nothing: a fetch acknowledges records, and a heartbeat extends its session.
        if self.fail_stop.has_ended() {
            return;
        }
        let unsent = self.state.read().enqueue(Queued { call, since: Instant::now() });
        if let Some(call) = unsent {
            self.open_connection(call);
        }
    }

    fn open_connection(&self, call: Queued) {
        let Some(broker) = self.broker.get() else { return };
        let mut state = self.state.write();
        if state.is_stopped {
            return;
        }
        // Another thread may have opened the connection.
        let Some(call) = state.enqueue(call) else { return };
        let State { threads, connections, .. } = &mut *state;
        connections.values_mut().for_each(|all| all.retain(|_, queue| !queue.is_closed()));
        let route @ (line, channel) = (call.call.line, call.call.channel);
        let to = call.call.to.clone();
        let (sender, calls) = mpsc::unbounded_channel();
        let _ = sender.send(call);
        let connection = PeerConnection {
            line,
            only_connects: line.only_connects(channel),
            to: to.clone(),
            keys: Arc::clone(&self.keys),
            dns: Arc::clone(&self.dns),
            prober: Arc::clone(&self.prober),
            credentials: Arc::clone(&self.credentials),
            raft_traffic: Arc::clone(&self.raft_traffic),
            client: None,
            reauthenticate_at: None,
            subject_version: 0,
            address_checked: Instant::now(),
            last_response: None,
            logged_error: None,
            failed_connects: 0,
        };
        if let Err(error) = threads.spawn(line, connection.serve(calls, Weak::clone(broker))) {
            return self.fail_stop.internal_error(&format!("failed to start a thread: {error}"));
        }
        connections.entry(route).or_default().insert(to, sender);
    }

    /// Opens a TCP connection to each address, and reports for each whether the attempt timed out.
    pub(crate) fn test_silence(
        &self,
        all: &[Address],
        timeout: Duration,
    ) -> std::sync::mpsc::Receiver<bool> {
        let (sender, results) = std::sync::mpsc::channel();
        if let Some(runtime) = self.state.read().threads.control() {
            for to in all {
                let (dns, to, sender) = (Arc::clone(&self.dns), to.clone(), sender.clone());
                runtime.spawn(async move { sender.send(is_silent(&dns, &to, timeout).await) });
            }
        }
        results
    }

    /// Closes all connections; pending calls never complete. Waits for a replica append in progress, because
    /// the logs are closed next. Unless the process is about to exit, also waits for the other threads.
    pub(crate) fn stop(&self) {
        let threads = {
            let mut state = self.state.write();
            state.is_stopped = true;
            state.connections.clear();
            std::mem::take(&mut state.threads)
        };
        threads.stop(self.fail_stop.is_embedded() || self.fail_stop.has_ended());
    }
}

impl State {
    /// Queues a call on its connection. Returns the call if there is none, as after the idle timeout.
    fn enqueue(&self, queued: Queued) -> Option<Queued> {
        let Call { line, channel, to, .. } = &queued.call;
        match self.connections.get(&(*line, *channel)).and_then(|all| all.get(to)) {
            Some(connection) => connection.send(queued).err().map(|unsent| unsent.0),
            None => Some(queued),
        }
    }
}

/// A connection to another node. It connects on demand, and reconnects after an error.
struct PeerConnection {
    line: TrafficClass,
    only_connects: bool,
    to: Address,
    keys: Arc<TlsKeys>,
    dns: Arc<DnsCache>,
    prober: Arc<Prober>,
    credentials: Arc<CredentialCache>,
    raft_traffic: Arc<RaftTraffic>,
    client: Option<Client>,
    /// When to replace the connection, ahead of the expiry of its SASL session.
    reauthenticate_at: Option<Instant>,
    /// The [`TlsKeys::subject_version`] with which the connection was opened.
    subject_version: u64,
    address_checked: Instant,
    last_response: Option<Instant>,
    /// The last authentication error that was logged, to avoid repeating it.
    logged_error: Option<String>,
    /// The number of consecutive failed connects. Each doubles the connection setup timeout (KIP-601).
    failed_connects: u32,
}

impl PeerConnection {
    /// Sends the calls in order. A follower's callback appends the records and queues the next fetch, so this
    /// loop then waits only for the socket.
    async fn serve(mut self, mut calls: mpsc::UnboundedReceiver<Queued>, broker: Weak<Broker>) {
        let mut timer = ConnectionTimer::new();
        loop {
            // This block runs only if the queue is empty.
            let idle = async { timer.sleep_until(Instant::now() + IDLE_MAX).await };
            let Some(Queued { call, since }) = next(&mut calls, idle).await else { return };
            let response =
                self.request_queued(&broker, &call.frame, call.timeout, since, &mut timer).await;
            let Some(broker) = broker.upgrade() else { return };
            call.complete(&broker, response);
        }
    }

    /// Sends a request with its whole timeout. If the peer has been silent for that long since `queued_at`, fails it
    /// unsent instead, so that a dead peer does not cost one timeout per queued request.
    async fn request_queued(
        &mut self,
        broker: &Weak<Broker>,
        frame: &Bytes,
        timeout: Duration,
        queued_at: Instant,
        timer: &mut ConnectionTimer,
    ) -> Result<Bytes, CallError> {
        let progress = if self.line.expires_in_queue() { None } else { self.last_response };
        let silent_since = progress.map_or(queued_at, |at| at.max(queued_at));
        // `response` stays `None` if the request expires in the queue, or times out after it is sent.
        let (mut response, now) = (None, Instant::now());
        if now - silent_since < timeout {
            let deadline = now + timeout.min(TIMEOUT_MAX);
            response = timer.timeout_at(deadline, pin!(self.request(broker, frame, now))).await;
            if matches!(response, Some(Ok(_))) {
                self.last_response = Some(Instant::now());
            } else if let Some(client) = self.client.take() {
                client.abort();
            }
        }
        response.unwrap_or_else(|| {
            let Address { host, port } = &self.to;
            Err(CallError::NoAnswer(format!("no response from {host}:{port} within {timeout:?}")))
        })
    }

    /// Sends a request. If an existing connection fails, as after a restart of the other node, and the
    /// request is safe to repeat, retries at once on a new connection, so that the caller need not back off.
    async fn request(
        &mut self,
        broker: &Weak<Broker>,
        frame: &Bytes,
        now: Instant,
    ) -> Result<Bytes, CallError> {
        if self.only_connects {
            return Box::pin(self.prober.probe(&self.dns, &self.to)).await.map(|()| Bytes::new());
        }
        let has_new_subject = self.subject_version != self.keys.subject_version();
        if has_new_subject
            || self.reauthenticate_at.is_some_and(|at| at <= now)
            || self.has_peer_moved(now)
        {
            self.client = None;
        }
        let is_retriable = self.client.is_some()
            && matches!(
                self.line,
                TrafficClass::Metadata | TrafficClass::Quorum | TrafficClass::Replicas
            );
        match self.request_once(broker, frame).await {
            Err(CallError::Disconnected(_)) if is_retriable => {
                self.client = None;
                self.request_once(broker, frame).await
            }
            response => response,
        }
    }

    /// Whether the host name no longer leads to the connection's peer. That peer may be another node, which
    /// has taken over the address and would reject the requests forever.
    fn has_peer_moved(&mut self, now: Instant) -> bool {
        if now - self.address_checked < ADDRESS_CHECK_INTERVAL {
            return false;
        }
        self.address_checked = now;
        let (host, peer) = (&self.to.host, self.client.as_ref().and_then(Client::peer_address));
        let Some(peer) = peer.filter(|peer| self.dns.has_moved(host, *peer)) else { return false };
        tracing::info!("{host} no longer resolves to {}; reconnecting", peer.ip());
        true
    }

    async fn request_once(
        &mut self,
        broker: &Weak<Broker>,
        frame: &Bytes,
    ) -> Result<Bytes, CallError> {
        let client = match &mut self.client {
            Some(client) => client,
            None => {
                // The box keeps the handshakes' large state out of every request's future.
                let connected = Box::pin(self.connect(broker)).await?;
                self.client.insert(connected)
            }
        };
        // Skip the size prefix, which the client adds itself.
        let response = client.request(frame.get(4..).unwrap_or_default()).await;
        if matches!(self.line, TrafficClass::Metadata | TrafficClass::Quorum) {
            self.raft_traffic.requests.add(1);
            self.raft_traffic.bytes_out.add(frame.len() as u64);
            if let Ok(response) = &response {
                self.raft_traffic.responses.add(1);
                self.raft_traffic.bytes_in.add(response.len() as u64 + 4);
            }
        }
        response.map_err(call_error)
    }

    /// Connects, and performs the TLS handshake and SASL authentication that the remote listener requires.
    async fn connect(&mut self, broker: &Weak<Broker>) -> Result<Client, CallError> {
        self.subject_version = self.keys.subject_version();
        let config = broker.upgrade().map(|broker| broker.config());
        let connect_timeout =
            config.as_ref().map_or(IDLE_MAX, |config| setup_timeout(config, self.failed_connects));
        let redact =
            |reason: String| config.as_ref().map(|config| config.redact(&reason)).unwrap_or(reason);
        let security = config.as_ref().map_or_else(
            || Ok(PeerSecurity::default()),
            |config| PeerSecurity::of(config, &self.keys, &self.credentials, self.line),
        );
        let security = security.map_err(|reason| self.authentication_failed(redact(reason)))?;
        let lookup = self.dns.resolve(&self.to.host, self.to.port);
        // The call's own timeout bounds the request.
        let mut options = ClientOptions {
            tls: security.tls.clone(),
            connect_timeout,
            request_timeout: Duration::MAX,
            ..ClientOptions::default()
        };
        if self.line == TrafficClass::Replicas {
            // The fetch and message size settings bound these responses.
            options.response_bytes_max = i32::MAX.unsigned_abs();
        }
        let connected = Client::connect_by(lookup, &self.to.host, self.to.port, options).await;
        self.failed_connects =
            if connected.is_ok() { 0 } else { self.failed_connects.saturating_add(1) };
        let mut client = connected.map_err(|error| match &error {
            // rustls reports a failed handshake, such as an untrusted certificate, as `InvalidData`.
            ClientError::Connect { error: cause, .. } if cause.kind() == ErrorKind::InvalidData => {
                self.authentication_failed(error.to_string())
            }
            _ => call_error(error),
        })?;
        let authenticated = security.authenticate(&mut client, &self.to.host).await;
        let lifetime = authenticated.map_err(|error| match error {
            AuthenticationError::Connection(error) => call_error(error),
            AuthenticationError::Rejected(reason) => self.authentication_failed(redact(reason)),
        })?;
        // Reconnect at 80% of the SASL session lifetime. Once the session expires, the peer closes the
        // connection at the next request.
        self.reauthenticate_at = lifetime.map(|lifetime| Instant::now() + lifetime / 10 * 8);
        self.logged_error = None;
        if self.line == TrafficClass::Replicas {
            client.reuse_buffer();
        }
        Ok(client)
    }

    /// Logs a TLS or SASL failure unless it repeats the last one, because callers retry forever.
    fn authentication_failed(&mut self, reason: String) -> CallError {
        if self.logged_error.as_ref() != Some(&reason) {
            let Address { host, port } = &self.to;
            tracing::warn!("failed to connect to the node at {host}:{port}: {reason}");
            self.logged_error = Some(reason.clone());
        }
        CallError::NoAnswer(reason)
    }
}

fn setup_timeout(config: &BrokerConfig, failed_connects: u32) -> Duration {
    let first = config.get(keys::SOCKET_CONNECTION_SETUP_TIMEOUT_MS);
    let max = config.get(keys::SOCKET_CONNECTION_SETUP_TIMEOUT_MAX_MS);
    ExponentialBackoff::from_millis(first, max).delay(failed_connects).max(Duration::from_millis(1))
}

fn call_error(error: ClientError) -> CallError {
    let message = error.to_string();
    match &error {
        ClientError::Connect { error, .. } if is_unreachable(error) => CallError::Refused(message),
        ClientError::Connect { error, .. } if error.kind() != ErrorKind::TimedOut => {
            CallError::Disconnected(message)
        }
        ClientError::Io { .. } => CallError::Disconnected(message),
        _ => CallError::NoAnswer(message),
    }
}

/// Returns the next call, or `None` once `idle` completes. A call queued at that moment is still returned.
async fn next<T>(
    calls: &mut mpsc::UnboundedReceiver<T>,
    idle: impl Future<Output = ()>,
) -> Option<T> {
    tokio::select! {
        biased;
        call = calls.recv() => return call,
        () = idle => calls.close(),
    }
    calls.recv().await
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[test]
    fn the_connection_setup_timeout_doubles_up_to_its_maximum() {
        let settings = [
            ("socket.connection.setup.timeout.ms", "100"),
            ("socket.connection.setup.timeout.max.ms", "300"),
        ];
        let (config, _) = BrokerConfig::load(None, &settings).unwrap();
        let timeouts =
            [0, 1, 2, u32::MAX].map(|failures| setup_timeout(&config, failures).as_millis());
        assert_eq!(timeouts, [100, 200, 300, 300]);
    }

    async fn echo_connection(line: TrafficClass) -> PeerConnection {
        let socket = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = socket.local_addr().unwrap().port();
        // The server closes each connection after one response.
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = socket.accept().await {
                let mut request = [0; 6];
                stream.read_exact(&mut request).await.unwrap();
                stream.write_all(&request).await.unwrap();
            }
        });
        let (config, _) = BrokerConfig::load(None, &[]).unwrap();
        PeerConnection {
            line,
            only_connects: false,
            to: Address { host: "127.0.0.1".to_owned(), port },
            keys: Arc::new(TlsKeys::open(&config).unwrap()),
            dns: Arc::default(),
            prober: Arc::default(),
            credentials: Arc::default(),
            raft_traffic: Arc::default(),
            client: None,
            reauthenticate_at: None,
            subject_version: 0,
            address_checked: Instant::now(),
            last_response: None,
            logged_error: None,
            failed_connects: 0,
        }
    }

    #[tokio::test]
    async fn a_queued_request_expires_only_if_the_peer_is_silent_or_its_sender_gives_up() {
        let (frame, timeout) = (Bytes::from_static(&[0, 0, 0, 2, 1, 2]), Duration::from_secs(30));
        let long_ago = Instant::now().checked_sub(timeout).unwrap();
        for (line, waits) in [(TrafficClass::Transactions, true), (TrafficClass::NodeQuery, false)]
        {
            let mut connection = echo_connection(line).await;
            let mut timer = ConnectionTimer::new();
            for (queued_at, is_sent) in
                [(long_ago, false), (Instant::now(), true), (long_ago, waits)]
            {
                connection.client = None;
                let response = connection
                    .request_queued(&Weak::new(), &frame, timeout, queued_at, &mut timer)
                    .await;
                assert_eq!(response.is_ok(), is_sent, "{line:?}: {response:?}");
            }
        }
    }

    #[tokio::test]
    async fn a_stale_connection_is_replaced_for_retriable_requests() {
        for (line, succeeds) in [(TrafficClass::Replicas, true), (TrafficClass::Controller, false)]
        {
            let mut connection = echo_connection(line).await;
            let frame = Bytes::from_static(&[0, 0, 0, 2, 1, 2]);
            for succeeds in [true, succeeds] {
                let response = connection.request(&Weak::new(), &frame, Instant::now()).await;
                assert_eq!(response.is_ok(), succeeds, "{line:?}: {response:?}");
            }
        }
    }

    #[tokio::test]
    async fn a_call_that_races_with_the_idle_timeout_is_not_lost() {
        let (connection, mut calls) = mpsc::unbounded_channel();
        let idle = async { connection.send("late").unwrap() };
        assert_eq!(next(&mut calls, idle).await, Some("late"));
        assert!(connection.send("later").is_err(), "the sender has to open a new connection");
        assert_eq!(next(&mut calls, std::future::pending()).await, None);
    }
}
