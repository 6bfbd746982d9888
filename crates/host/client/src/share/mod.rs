//! A share consumer (KIP-932): group membership, one share session per partition leader, and acknowledgements.
//!
//! [`ShareConsumer::poll`] acknowledges records only after the sink has flushed them, so delivery is at least
//! once. Requests progress only during a poll.

mod delivery;
mod leaders;
mod membership;
mod session;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::{Duration, Instant};

use futures_util::future::{Either, select};
use ottla_protocol::messages::MetadataRequest;
use ottla_protocol::messages::metadata_request::MetadataRequestTopic;
use ottla_protocol::records::{Record, TimestampType};
use ottla_protocol::{ByteString, ErrorCode, Uuid};
use tokio::time::timeout;

use self::delivery::Acknowledgements;
use self::leaders::Leaders;
use self::membership::Membership;
use crate::consume::Next;
use crate::failure::{Failure, Outcome, check};
use crate::{Address, Cluster, Connection, Target, TopicPartition, is_retriable};

/// How long a poll waits for its acknowledgements. Later polls receive the late ones.
const ACKNOWLEDGE_WAIT: Duration = Duration::from_millis(500);
/// The longest wait for one broker. It is well below the default session timeout of 45 s, so that a silent
/// coordinator does not cost the membership.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// The shortest time between two metadata requests.
const METADATA_PAUSE: Duration = Duration::from_millis(250);
/// The number of distinct warnings that are remembered, so that each is reported once.
const WARNINGS_MAX: usize = 100;

/// A partition as the share protocol names it: topic id and index.
type PartitionId = (Uuid, i32);

/// A consumer's acknowledgement of a record, with its wire value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AcknowledgeType {
    /// The record was processed.
    Accept = 1,
    /// The record may be delivered again.
    Release = 2,
    /// The record cannot be processed, and is not delivered again.
    Reject = 3,
}

/// A record that this member has acquired.
#[derive(Debug)]
pub struct Delivery<'a> {
    /// The record's partition.
    pub partition: &'a TopicPartition,
    /// The record.
    pub record: &'a Record<'a>,
    /// The meaning of the record's timestamp.
    pub timestamp_type: TimestampType,
    /// How often the group has delivered the record, including this time.
    pub count: i16,
}

/// Receives the acquired records.
pub trait ShareSink {
    /// Handles one record. After [`Next::Enough`] or an error, the other acquired records stay locked until
    /// the consumer closes.
    ///
    /// # Errors
    /// The record could not be handled; it is not acknowledged.
    fn record(&mut self, delivery: &Delivery<'_>) -> Outcome<(AcknowledgeType, Next)>;

    /// Writes out all buffered records. They are acknowledged only afterwards.
    ///
    /// # Errors
    /// The output failed.
    fn flush(&mut self) -> Outcome;

    /// Reports a failure that the consumer retries, or an acknowledgement that was lost.
    fn warn(&mut self, failure: &Failure);
}

/// The settings of a share consumer.
#[derive(Debug, Clone)]
pub struct ShareSettings {
    /// The `group.id`.
    pub group: String,
    /// The subscribed topic.
    pub topic: String,
    /// The `client.id`.
    pub client_id: String,
    /// The `client.rack`.
    pub rack: Option<String>,
    /// The `max.poll.records`: how many records to request from each leader.
    pub records_max: i32,
    /// Whether `records_max` is strict (`share.acquire.mode=record_limit`), or a leader completes a batch.
    pub is_record_limit: bool,
    /// The `allow.auto.create.topics`.
    pub may_create_topic: bool,
}

/// A member of a share group that consumes one topic.
#[derive(Debug)]
pub struct ShareConsumer {
    settings: ShareSettings,
    membership: Membership,
    /// The leader of each partition that has one, from the latest metadata.
    leaders: BTreeMap<PartitionId, Address>,
    metadata_at: Option<Instant>,
    is_metadata_stale: bool,
    sessions: Leaders,
    warnings: BTreeSet<String>,
}

impl ShareSettings {
    /// The Java client's defaults.
    #[must_use]
    pub fn new(group: &str, topic: &str) -> Self {
        Self {
            group: group.to_owned(),
            topic: topic.to_owned(),
            client_id: crate::CLIENT_ID.to_owned(),
            rack: None,
            records_max: 500,
            is_record_limit: false,
            may_create_topic: true,
        }
    }

    /// Opens a connection that belongs to the consumer alone.
    async fn connect(&self, target: &Target, address: &Address) -> Outcome<Connection> {
        let timeout = target.timeout.min(REQUEST_TIMEOUT);
        let mut connection = Connection::open(address, timeout, &target.access).await?;
        connection.set_client_id(&self.client_id);
        Ok(connection)
    }
}

impl ShareConsumer {
    /// Creates a consumer, which joins the group in its first poll.
    pub fn new(settings: ShareSettings) -> Outcome<Self> {
        Ok(Self {
            settings,
            membership: Membership::new()?,
            leaders: BTreeMap::new(),
            metadata_at: None,
            is_metadata_stale: true,
            sessions: Leaders::default(),
            warnings: BTreeSet::new(),
        })
    }

    /// Sends a heartbeat if one is due, fetches from every leader, passes the records that arrive first to `sink`
    /// and acknowledges them. Unavailable partitions are retried without limit.
    ///
    /// # Errors
    /// A broker rejected a request for good, the coordinator was unavailable for the cluster's timeout, or
    /// the sink failed. Call [`Self::close`] afterwards.
    pub async fn poll(
        &mut self,
        cluster: &mut Cluster,
        sink: &mut impl ShareSink,
    ) -> Outcome<Next> {
        let is_due = self.metadata_at.is_none_or(|at| at.elapsed() >= METADATA_PAUSE);
        if self.is_metadata_stale && is_due {
            let refreshed = self.refresh_metadata(cluster).await;
            self.tolerate(refreshed, sink)?;
        }
        self.membership.send_heartbeat(cluster, &self.settings);
        let routes = self.route();
        self.sessions.fetch(routes, &cluster.target, &self.settings, &self.membership.id);
        if let Some(failure) = self.receive().await? {
            self.tolerate(Err(failure), sink)?;
        }
        let mut handled = BTreeMap::new();
        let next = self.deliver(&mut handled, sink);
        sink.flush()?;
        let leaders = handled.keys().cloned().collect();
        for (leader, partitions) in handled {
            self.sessions.acknowledge(leader, partitions, self.settings.topic.clone());
        }
        let _ = timeout(ACKNOWLEDGE_WAIT, self.sessions.await_acknowledgements(&leaders)).await;
        for failure in self.sessions.lost.drain(..) {
            self.is_metadata_stale = true;
            sink.warn(&failure);
        }
        next
    }

    /// Waits for a response of the coordinator or a leader. Returns a heartbeat's retriable failure.
    async fn receive(&mut self) -> Outcome<Option<Failure>> {
        let fetch = async {
            if self.sessions.fetched.is_empty() {
                let _ = timeout(METADATA_PAUSE, self.sessions.receive()).await;
            }
        };
        match select(pin!(self.membership.receive_heartbeat()), pin!(fetch)).await {
            Either::Left((heartbeat, _)) => heartbeat,
            Either::Right(_) => Ok(None),
        }
    }

    /// Closes the share sessions, which releases unacknowledged records, and leaves the group.
    pub async fn close(self, cluster: &mut Cluster) -> Outcome {
        let closed = self.sessions.close().await;
        closed.and(self.membership.leave(cluster, &self.settings).await)
    }

    /// Turns a transient failure into a warning, and requests new metadata.
    fn tolerate(&mut self, result: Outcome, sink: &mut impl ShareSink) -> Outcome {
        let Err(failure) = result else { return Ok(()) };
        if !is_transient(&failure) {
            return Err(failure);
        }
        self.is_metadata_stale = true;
        if self.warnings.len() >= WARNINGS_MAX {
            self.warnings.clear();
        }
        if self.warnings.insert(failure.to_string()) {
            sink.warn(&failure);
        }
        Ok(())
    }

    async fn refresh_metadata(&mut self, cluster: &mut Cluster) -> Outcome {
        let is_first = self.metadata_at.replace(Instant::now()).is_none();
        let name = Some(ByteString::from(self.settings.topic.as_str()));
        let request = MetadataRequest {
            topics: Some(vec![MetadataRequestTopic { name, ..Default::default() }]),
            allow_auto_topic_creation: self.settings.may_create_topic,
            ..Default::default()
        };
        let response = cluster.look_up(&request, i16::MAX).await?;
        let address = |id| {
            let broker = response.brokers.iter().find(|broker| broker.node_id == id)?;
            Some(Address { host: broker.host.to_string(), port: broker.port.try_into().ok()? })
        };
        self.leaders.clear();
        for topic in &response.topics {
            match check(format_args!("topic {}", self.settings.topic), topic.error_code, None) {
                // The first request may have just created the topic.
                Err(failure) if is_first && is_transient(&failure) => return Ok(()),
                other => other?,
            }
            self.leaders.extend(topic.partitions.iter().filter_map(|part| {
                Some(((topic.topic_id, part.partition_index), address(part.leader_id)?))
            }));
        }
        self.is_metadata_stale = false;
        Ok(())
    }

    /// Groups the assignment by leader.
    fn route(&mut self) -> BTreeMap<Address, BTreeSet<PartitionId>> {
        let mut routes: BTreeMap<Address, BTreeSet<PartitionId>> = BTreeMap::new();
        for partition in &self.membership.assignment {
            match self.leaders.get(partition) {
                Some(leader) => _ = routes.entry(leader.clone()).or_default().insert(*partition),
                None => self.is_metadata_stale = true,
            }
        }
        routes
    }

    /// Passes the acquired records to `sink`, and collects their acknowledgements in `handled`.
    fn deliver(
        &mut self,
        handled: &mut BTreeMap<Address, BTreeMap<PartitionId, Acknowledgements>>,
        sink: &mut impl ShareSink,
    ) -> Outcome<Next> {
        while let Some((leader, response)) = self.sessions.fetched.pop_first() {
            let Ok(response) = response else {
                self.tolerate(response.map(drop), sink)?;
                continue;
            };
            let parts = (response.responses.iter())
                .flat_map(|topic| topic.partitions.iter().map(|part| (topic.topic_id, part)));
            for (topic_id, part) in parts {
                let partition = TopicPartition::new(&self.settings.topic, part.partition_index);
                let what = format_args!("failed to fetch from {partition}");
                self.tolerate(check(what, part.error_code, part.error_message.as_deref()), sink)?;
                if part.acquired_records.is_empty() {
                    continue;
                }
                let of_leader = handled.entry(leader.clone()).or_default();
                let done = of_leader.entry((topic_id, part.partition_index)).or_default();
                if delivery::deliver(&partition, part, done, sink)? == Next::Enough {
                    return Ok(Next::Enough);
                }
            }
        }
        Ok(Next::More)
    }
}

/// Whether new metadata or a new share session can cure a failure.
fn is_transient(failure: &Failure) -> bool {
    is_retriable(failure)
        || matches!(
            failure.code(),
            Some(
                ErrorCode::UnknownTopicOrPartition
                    | ErrorCode::UnknownTopicId
                    | ErrorCode::InconsistentTopicId
                    | ErrorCode::ReplicaNotAvailable
                    | ErrorCode::RequestTimedOut
                    | ErrorCode::UnknownServerError
                    | ErrorCode::FencedStateEpoch
                    | ErrorCode::ShareSessionNotFound
                    | ErrorCode::InvalidShareSessionEpoch
                    | ErrorCode::ShareSessionLimitReached
            )
        )
}
