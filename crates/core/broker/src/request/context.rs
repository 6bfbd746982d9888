//! The context of a handler call: the request header, the connection and the broker's components.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use ottla_locks::Mutex;
use ottla_metadata::Image;
use ottla_protocol::ids::{BrokerId, Monotonic, Now, PartitionIndex};
use ottla_protocol::messages::RequestHeader;
use ottla_protocol::{ErrorCode, Records, Uuid};
use ottla_replication::partition::Partition;
use ottla_runtime::wait::Waiter;
use ottla_storage::LogSlice;

use crate::Broker;
use crate::broker::Components;
use crate::clients::ConnectionInfo;
use crate::clients::listener::Endpoint;
use crate::clients::telemetry::ClientFacts;
use crate::request::api::Row;
use crate::request::burst::Burst;
use crate::request::connection::Part;
use crate::request::resolved::Resolved;
use crate::request::throttle::Usage;

/// A response copies records from the logs' in-memory tail caches until it has this many bytes of them.
/// Further records are sent from the segment files.
const CACHED_BYTES_MAX: usize = 256 << 10;

/// Smaller remote records are copied into the response, so that they do not keep a whole download in memory.
const SPLICED_BYTES_MIN: usize = 64 << 10;

/// One request's header, resolved to its row of the API table.
#[derive(Debug, Clone)]
pub struct RequestInfo {
    /// The API's row in the table.
    pub row: &'static Row,
    /// The version the client chose, within the row's range.
    pub version: i16,
    /// The correlation id, which the response echoes.
    pub correlation_id: i32,
    /// The `client.id`; empty if the client sent none.
    pub client_id: ByteString,
    /// Length of the request's frame in bytes.
    pub size: usize,
}

impl RequestInfo {
    /// Creates the info from the header of a frame of `size` bytes.
    #[must_use]
    pub fn new(row: &'static Row, header: RequestHeader, size: usize) -> Self {
        Self {
            row,
            version: header.request_api_version,
            correlation_id: header.correlation_id,
            client_id: header.client_id.unwrap_or_default(),
            size,
        }
    }
}

/// A broker's address and state, as advertised on one listener.
#[derive(Debug, Clone)]
pub(crate) struct BrokerEndpoint {
    /// The broker id.
    pub id: BrokerId,
    /// The broker's advertised host and port.
    pub endpoint: Endpoint,
    /// The broker's `broker.rack`.
    pub rack: Option<ByteString>,
    /// Whether the broker is fenced: it is not ready, or its heartbeats have stopped.
    pub is_fenced: bool,
}

/// The context of one call to a handler, or of one poll of a parked request.
pub struct Context<'a> {
    /// The broker, for handlers outside this crate. Handlers in this crate use [`Components`].
    pub broker: &'a Broker,
    components: Components<'a>,
    /// The connection that the request arrived on.
    pub connection: &'a ConnectionInfo,
    /// The connection of the Envelope that carried the request; `connection` is then its sender's claim.
    pub(super) forwarded_by: Option<&'a ConnectionInfo>,
    /// Whether this call's controller command failed with NOT_CONTROLLER.
    pub(super) is_not_controller: Cell<bool>,
    /// The request's header.
    pub request: &'a RequestInfo,
    /// The wall-clock and monotonic time, read once for this call.
    pub now: Now,
    /// The metadata image, fixed for the duration of this call.
    pub image: Arc<Image>,
    /// The waiter to register with whatever the request waits for. Valid for this poll only.
    pub waiter: &'a Arc<Waiter>,
    /// The burst that collects this request's batches, if several frames arrived together.
    pub(super) burst: Option<&'a Arc<Mutex<Burst>>>,
    /// The connection's earlier lookups; `None` inside an Envelope, which has another principal.
    pub(super) resolved: Option<&'a Mutex<Resolved>>,
    /// The records that are spliced into the response.
    attached: RefCell<Vec<Part>>,
    /// The bytes of records copied into the response from memory.
    cached_bytes: Cell<usize>,
    /// When this call began, for measuring handler time. `now` may be older: several calls can share it.
    pub(super) began: Monotonic,
    pub(super) usage: Cell<Usage>,
}

impl<'a> Context<'a> {
    /// Creates the context for one call.
    #[must_use]
    pub fn new(
        broker: &'a Broker,
        connection: &'a ConnectionInfo,
        request: &'a RequestInfo,
        now: Now,
        waiter: &'a Arc<Waiter>,
    ) -> Self {
        let image = broker.image();
        let (attached, usage) = (RefCell::default(), Cell::default());
        let began = broker.env().monotonic();
        let (burst, cached_bytes) = (None, Cell::new(0));
        Self {
            broker,
            components: broker.components(),
            connection,
            forwarded_by: None,
            is_not_controller: Cell::new(false),
            request,
            now,
            image,
            waiter,
            burst,
            resolved: None,
            attached,
            cached_bytes,
            began,
            usage,
        }
    }

    /// Returns the context for the request that is embedded in this Envelope request.
    pub(super) fn nested(&self, connection: &'a ConnectionInfo, request: &'a RequestInfo) -> Self {
        let nested = Self::new(self.broker, connection, request, self.now, self.waiter);
        Self { forwarded_by: Some(self.connection), ..nested }
    }

    /// Returns the microseconds since this call began.
    pub(super) fn elapsed_us(&self) -> u64 {
        let elapsed = self.env.monotonic().since(self.began);
        u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX)
    }

    /// See [`Broker::set_fixture`].
    pub(super) fn is_fixture(&self) -> bool {
        self.broker.is_fixture()
    }

    /// Returns the request's API version.
    #[must_use]
    pub(crate) fn version(&self) -> i16 {
        self.request.version
    }

    /// Returns the monotonic time `millis` from now. A negative value counts as 0.
    #[must_use]
    pub(crate) fn deadline(&self, millis: i32) -> Monotonic {
        self.now.monotonic.plus_millis(i64::from(millis))
    }

    /// Looks up a local partition by topic name.
    ///
    /// # Errors
    /// UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER.
    pub(crate) fn partition(&self, topic: &str, index: i32) -> Result<Arc<Partition>, ErrorCode> {
        let topic = self.image.topic(topic).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        self.partitions.find(topic, index)
    }

    /// Returns the id, the advertised endpoint on this listener and the rack of each unfenced broker.
    pub(crate) fn endpoints(
        &self,
    ) -> impl Iterator<Item = (BrokerId, Endpoint, Option<ByteString>)> {
        let live = self.all_endpoints().filter(|broker| !broker.is_fenced);
        live.map(|broker| (broker.id, broker.endpoint, broker.rack))
    }

    /// Returns a partition's leader id and leader epoch (KIP-951), or -1 for both if the partition is
    /// unknown. Looks the topic up by `id`, or by `name` if `id` is zero.
    pub(super) fn leader_of(&self, id: Uuid, name: &str, index: i32) -> (i32, i32) {
        // A replica resigns, and fails its waiting requests, before the image with its successor is published.
        let image = self.cache.newest_image();
        let topic = if id.is_zero() { image.topic(name) } else { image.topic_by_id(id) };
        let partition = topic.and_then(|topic| topic.partition(PartitionIndex(index)));
        partition.map_or((-1, -1), |partition| (partition.leader.0, partition.leader_epoch.0))
    }

    /// Returns all registered brokers that have this listener, including fenced ones.
    pub(crate) fn all_endpoints(&self) -> impl Iterator<Item = BrokerEndpoint> {
        let listener = &self.connection.listener;
        let node_id = self.cache.node_id();
        self.image.brokers().filter_map(move |broker| {
            // Prefer the registered address: clients keep reconnecting if brokers report different ones.
            let registered = broker.listener(&listener.name);
            let endpoint = if broker.id == node_id
                && (self.image.broker_count() == 1 || registered.is_none())
            {
                self.connection.endpoint()
            } else {
                let registered = registered?;
                Endpoint { host: registered.host.clone(), port: registered.port }
            };
            Some(BrokerEndpoint {
                id: broker.id,
                endpoint,
                rack: broker.rack.as_deref().map(ByteString::from),
                is_fenced: broker.fenced,
            })
        })
    }

    /// Records a partition error in the connection's statistics, for operators.
    pub(super) fn record_partition_error(&self, name: &str, id: Uuid, index: i32, code: i16) {
        let found = self.image.topic_by_id(id).map(|topic| &*topic.name);
        let (topic, api) = (found.unwrap_or(name), self.request.row.name());
        let error = ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError);
        self.connection
            .trail
            .record_rejection(&format!("{api} {topic}-{index}: {error}"), self.now);
    }

    /// Returns the client attributes that are matched against telemetry subscriptions (KIP-714).
    pub(super) fn client_facts(&self) -> ClientFacts {
        let (software_name, software_version) = self.connection.software.get();
        let peer = self.connection.peer;
        ClientFacts {
            client_id: self.request.client_id.to_string(),
            software_name: software_name.to_owned(),
            software_version: software_version.to_owned(),
            address: SocketAddr::new(peer.ip().to_canonical(), peer.port()),
        }
    }

    /// Attaches a log slice to the response, and returns the value for its `records` field. The bytes are
    /// sent from the file when the response is written; small, recent slices are copied from the tail cache.
    #[must_use]
    pub(crate) fn attach(&self, slice: LogSlice) -> Records {
        if self.cached_bytes.get() < CACHED_BYTES_MAX
            && let Some(bytes) = slice.cached()
        {
            self.cached_bytes.set(self.cached_bytes.get() + bytes.len());
            return Records::Bytes(bytes);
        }
        let len = slice.len;
        self.splice(Part::Slice(slice), len)
    }

    /// Attaches records from remote storage. Large ones are sent without a copy, and count against the
    /// response memory budget until then.
    pub(super) fn attach_bytes(&self, bytes: Bytes) -> Records {
        let size = bytes.len();
        let is_copied = size < SPLICED_BYTES_MIN && self.cached_bytes.get() < CACHED_BYTES_MAX;
        match u32::try_from(size) {
            Ok(len @ 1..) if !is_copied => {
                // Small records get a buffer of their own, because they may be a slice of a large download.
                let is_small = size < SPLICED_BYTES_MIN;
                let bytes = if is_small { Bytes::copy_from_slice(&bytes) } else { bytes };
                self.splice(Part::Bytes(self.admission.charge_bytes(bytes, size)), len)
            }
            _ => {
                self.cached_bytes.set(self.cached_bytes.get() + size);
                Records::Bytes(bytes)
            }
        }
    }

    fn splice(&self, part: Part, len: u32) -> Records {
        let mut attached = self.attached.borrow_mut();
        let token = attached.len() as u64;
        attached.push(part);
        Records::External { token, len }
    }

    /// Takes the attached records. A part's index is the `token` of its `Records::External`.
    pub(super) fn take_attached(&self) -> Vec<Part> {
        self.attached.take()
    }
}

impl<'a> std::ops::Deref for Context<'a> {
    type Target = Components<'a>;

    fn deref(&self) -> &Components<'a> {
        &self.components
    }
}
