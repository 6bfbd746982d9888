//! The connections to a cluster: bootstrap, metadata, coordinator discovery and request routing.

pub(crate) mod attempt;
mod bootstrap;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow::{Break, Continue};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::advice::{OTTLA, command_start};
use crate::{Access, Address, Connection, TopicPartition, retry_if};
use ottla_protocol::codec::ApiRequest;
use ottla_protocol::messages::metadata_request::MetadataRequestTopic;
use ottla_protocol::messages::metadata_response::MetadataResponseTopic;
use ottla_protocol::messages::{
    DescribeQuorumRequest, FindCoordinatorRequest, MetadataRequest, MetadataResponse,
};
use ottla_protocol::{ErrorCode, Uuid};

use crate::admin::cluster::EndpointType;
use crate::auth::sasl;
use crate::failure::{ApiError, Failure, Outcome, check};
use crate::pattern::Pattern;
use crate::retry::{RETRY_PAUSE, is_retriable, is_retriable_code};

/// The last version of FindCoordinator with a single key; every broker still supports it.
const FIND_COORDINATOR_MAX: i16 = 3;

/// The key type of FindCoordinator, with its wire value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Coordinator {
    /// The group coordinator, looked up by group id.
    Group = 0,
    /// The transaction coordinator, looked up by transactional id.
    Transaction = 1,
}

/// How long a command waits for [`Target::overridden`].
const OVERRIDDEN_TIMEOUT: Duration = Duration::from_secs(2);

/// The bootstrap servers, and the settings for connecting to them.
#[derive(Debug, Clone)]
pub struct Target {
    /// The bootstrap servers; the first one that responds is used.
    pub brokers: Vec<Address>,
    /// The timeout of one operation, including its retries.
    pub timeout: Duration,
    /// The TLS and SASL settings.
    pub access: Arc<Access>,
    /// Whether the bootstrap servers are controllers (KIP-919).
    pub are_controllers: bool,
    /// The bootstrap servers of a file that a flag names, if `OTTLA_BROKERS` overrides them. Both must be of one cluster.
    pub overridden: Vec<Address>,
}

impl Target {
    /// Parses a comma-separated list, as `--brokers` and Kafka's `--bootstrap-server` take it.
    pub fn parse(list: &str, timeout: Duration) -> Result<Self, String> {
        let parts = list.split(',').map(str::trim).filter(|part| !part.is_empty());
        let brokers: Vec<Address> = parts.map(str::parse).collect::<Result<_, _>>()?;
        if brokers.is_empty() {
            return Err("no bootstrap server given: expected HOST:PORT".to_owned());
        }
        Ok(Self {
            brokers,
            timeout,
            access: Arc::default(),
            are_controllers: false,
            overridden: Vec::new(),
        })
    }

    /// Replaces the TLS and SASL settings.
    pub fn with_access(self, access: Access) -> Self {
        Self { access: Arc::new(access), ..self }
    }
}

/// A client of one cluster. It opens connections on demand, and caches broker addresses and coordinators.
#[derive(Debug)]
pub struct Cluster {
    /// The bootstrap servers and connection settings.
    pub target: Target,
    /// The node for requests that any node can serve: the first bootstrap server that responded, until it
    /// fails, or the active controller when bootstrapping from controllers.
    bootstrap: Address,
    /// The address of each broker, from the latest metadata.
    pub nodes: BTreeMap<i32, Address>,
    /// The id of the node that the metadata names as the controller.
    pub controller: i32,
    /// The cluster id, if the brokers report one.
    pub id: Option<String>,
    connections: BTreeMap<Address, Connection>,
    coordinators: BTreeMap<(Coordinator, String), i32>,
}

impl Cluster {
    /// Connects to the first bootstrap server that responds, and discovers the other nodes.
    pub async fn connect(mut target: Target) -> Outcome<Self> {
        let overridden = std::mem::take(&mut target.overridden);
        let cluster = Self::bootstrap(target).await?;
        if !overridden.is_empty() {
            cluster.check_same_cluster(overridden).await?;
        }
        Ok(cluster)
    }

    /// Fails if `servers` report another cluster id. They may be unreachable, as from inside a container.
    async fn check_same_cluster(&self, servers: Vec<Address>) -> Outcome {
        let target = Target { brokers: servers, ..self.target.clone() };
        let Ok(Ok(other)) = tokio::time::timeout(OVERRIDDEN_TIMEOUT, Self::bootstrap(target)).await
        else {
            return Ok(());
        };
        match (&self.id, &other.id) {
            (Some(ours), Some(theirs)) if ours != theirs => Err(Failure::Usage(format!(
                "OTTLA_BROKERS selects cluster {ours} at {}, but --client-config selects cluster {theirs} at {}; \
                 unset the variable, or pass -b",
                self.bootstrap, other.bootstrap
            ))),
            _ => Ok(()),
        }
    }

    async fn bootstrap(target: Target) -> Outcome<Self> {
        let attempts =
            target.brokers.iter().map(|address| Self::connect_at(address, &target)).collect();
        let errors = match bootstrap::race(attempts).await {
            Break(result) => return result,
            Continue(errors) => errors,
        };
        let list = target.brokers.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        let errors = errors.join("; ");
        // A second cluster of a command has its own option for the credentials, and must not get those of the first.
        let program = match target.access.config_option {
            None => OTTLA.at(&list),
            Some(_) => command_start(&[("-b", list.clone())]),
        };
        Err(Failure::Unreachable(format!(
            "failed to connect to {list}: {}; check that the broker is running at this address, \
             or run `{program} doctor`",
            errors.trim_start_matches(&format!("failed to connect to {list}: ")),
        )))
    }

    async fn connect_at(address: &Address, target: &Target) -> bootstrap::Attempt {
        let connection = match target.open(address, None).await {
            Ok(connection) => connection,
            // Do not try the other bootstrap servers: they would reject the same credentials.
            Err(failure @ Failure::Access(_)) => return Break(Err(failure)),
            Err(failure) => {
                let diagnosis = sasl::diagnose_plaintext_server(address, target).await;
                return diagnosis
                    .map_or_else(|| Continue(failure.to_string()), |it| Break(Err(it)));
            }
        };
        let mut cluster = Self {
            bootstrap: address.clone(),
            nodes: BTreeMap::new(),
            controller: -1,
            id: None,
            connections: BTreeMap::from([(address.clone(), connection)]),
            coordinators: BTreeMap::new(),
            target: target.clone(),
        };
        let discovered = if target.are_controllers {
            cluster.find_active_controller().await
        } else {
            cluster.metadata(Some(&[])).await.map(drop)
        };
        let Err(failure) = discovered else { return Break(Ok(cluster)) };
        Break(Err(sasl::diagnose_missing_sasl(address, target).await.unwrap_or(failure)))
    }

    /// Discovers the controllers, and sends all further requests to the active one.
    async fn find_active_controller(&mut self) -> Outcome {
        let response = self.describe_cluster(EndpointType::Controller, false).await?;
        self.id = Some(response.cluster_id.to_string());
        self.controller = response.controller_id;
        let nodes = response.brokers.iter();
        self.nodes = nodes.filter_map(|n| node_address(n.broker_id, &n.host, n.port)).collect();
        if let Some(active) = self.nodes.get(&self.controller) {
            self.bootstrap = active.clone();
        }
        Ok(())
    }

    /// The deadline of an operation that starts now.
    pub fn deadline(&self) -> Instant {
        Instant::now() + self.target.timeout
    }

    /// The value for the `timeout_ms` field of requests.
    pub fn timeout_ms(&self) -> i32 {
        crate::millis(self.target.timeout)
    }

    /// Returns the connection to an address, opening it if necessary.
    async fn connection(&mut self, address: &Address) -> Outcome<&mut Connection> {
        let connection = match self.take_connection(address) {
            Some(connection) => connection,
            None => self.target.open(address, self.attempt_timeout()).await?,
        };
        Ok(self.connections.entry(address.clone()).or_insert(connection))
    }

    /// Returns the connection to a broker, opening it if necessary.
    pub async fn node(&mut self, id: i32) -> Outcome<&mut Connection> {
        let address = self.address_of(id)?;
        self.connection(&address)
            .await
            .map_err(|failure| attempt::advertised(failure, id, &address))
    }

    pub(crate) fn address_of(&self, id: i32) -> Outcome<Address> {
        self.nodes.get(&id).cloned().ok_or_else(|| self.broker_not_found(id))
    }

    /// Fails with the retriable `LEADER_NOT_AVAILABLE` unless the leader of `partitions` is a known broker.
    pub(crate) fn check_leader(&self, leader: i32, partitions: &[TopicPartition]) -> Outcome {
        if self.nodes.contains_key(&leader) {
            return Ok(());
        }
        match partitions.first() {
            Some(partition) => Err(Failure::Refused(ApiError {
                what: format!("partition {partition} has no leader"),
                code: ErrorCode::LeaderNotAvailable.code(),
                message: None,
            })),
            None => Ok(()),
        }
    }

    /// The error for a broker id that is not in the metadata.
    pub fn broker_not_found(&self, id: i32) -> Failure {
        let known = self.nodes.keys().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        Failure::NotFound(format!("broker {id} does not exist; known brokers: {known}"))
    }

    /// Sends a request that any broker can serve.
    pub async fn call_any<R: ApiRequest>(&mut self, request: &R) -> Outcome<R::Response> {
        self.call_any_max(request, i16::MAX).await
    }

    /// Sends a request that any broker can serve, at version `max` or lower. Fails over to the other brokers.
    pub(crate) async fn call_any_max<R: ApiRequest>(
        &mut self,
        request: &R,
        max: i16,
    ) -> Outcome<R::Response> {
        let (first, deadline) = (self.bootstrap.clone(), self.deadline());
        let failure = match self.call_address(&first, request, max).await {
            Err(failure @ Failure::Unreachable(_)) if !self.target.are_controllers => failure,
            done => return done,
        };
        // Try the other brokers in a fixed cycle. After the deadline, the next call continues the cycle.
        let mut cycle = self.addresses();
        cycle.sort_by_key(|address| (*address <= first, address.clone()));
        for address in cycle {
            self.bootstrap = address.clone();
            if address == first || Instant::now() >= deadline {
                break;
            }
            match self.call_address(&address, request, max).await {
                Err(Failure::Unreachable(_)) => {}
                done => return done,
            }
        }
        Err(failure)
    }

    /// Sends a request to the controller. In KRaft, the metadata names a random broker instead, which may be frozen,
    /// so the bootstrap broker forwards the request.
    pub async fn call_controller<R: ApiRequest>(
        &mut self,
        request: &R,
        max: i16,
    ) -> Outcome<R::Response> {
        let is_kraft = self.connections.values().any(Connection::supports::<DescribeQuorumRequest>);
        let named = if is_kraft { None } else { self.nodes.get(&self.controller) };
        let address = named.unwrap_or(&self.bootstrap).clone();
        match self.connection(&address).await.map(drop) {
            // The metadata names a dead broker until the controller fences it.
            Err(Failure::Unreachable(_)) => self.call_any_max(request, max).await,
            Err(failure) => Err(failure),
            Ok(()) => self.call_address(&address, request, max).await,
        }
    }

    /// Sends a request to one broker, at version `max` or lower.
    pub async fn call_broker<R: ApiRequest>(
        &mut self,
        id: i32,
        request: &R,
        max: i16,
    ) -> Outcome<R::Response> {
        let address = self.node(id).await?.address.clone();
        self.call_address(&address, request, max).await
    }

    /// Whether the bootstrap broker supports the API of `R`.
    pub async fn supports<R: ApiRequest>(&mut self) -> bool {
        self.connection_version::<R>().await.is_ok()
    }

    /// The version of `R` that is negotiated with the bootstrap broker.
    pub async fn connection_version<R: ApiRequest>(&mut self) -> Outcome<i16> {
        if let Some(cached) = self.connections.get(&self.bootstrap) {
            return cached.version::<R>(i16::MAX);
        }
        self.connection(&self.bootstrap.clone()).await?.version::<R>(i16::MAX)
    }

    /// The addresses for a later bootstrap: the current bootstrap broker, the other brokers, and the
    /// configured servers.
    pub fn addresses(&self) -> Vec<Address> {
        let mut all = vec![self.bootstrap.clone()];
        for address in self.nodes.values().chain(&self.target.brokers) {
            if !all.contains(address) {
                all.push(address.clone());
            }
        }
        all
    }

    /// Closes the connection to a broker, after an error on it.
    pub fn disconnect_broker(&mut self, id: i32) {
        if let Some(address) = self.nodes.get(&id) {
            self.connections.remove(address);
        }
    }

    /// Closes all connections. Needed after cancelling a call, whose response may be partly read.
    pub fn disconnect(&mut self) {
        self.connections.clear();
    }

    /// Requests the metadata of the named topics, or of all, and updates the known brokers.
    pub async fn metadata(&mut self, topics: Option<&[String]>) -> Outcome<MetadataResponse> {
        self.metadata_of(topics.map(request_topics), false).await
    }

    /// Requests the metadata of the named topics. With `may_create`, the broker may create the missing ones.
    pub async fn topic_metadata(
        &mut self,
        names: &[String],
        may_create: bool,
    ) -> Outcome<Vec<MetadataResponseTopic>> {
        Ok(self.metadata_of(Some(request_topics(names)), may_create).await?.topics)
    }

    /// Requests the metadata of a topic by its id.
    pub async fn metadata_by_id(&mut self, id: Uuid) -> Outcome<MetadataResponse> {
        let topic = MetadataRequestTopic { topic_id: id, name: None, ..Default::default() };
        self.metadata_of(Some(vec![topic]), false).await
    }

    async fn metadata_of(
        &mut self,
        topics: Option<Vec<MetadataRequestTopic>>,
        allow_auto_topic_creation: bool,
    ) -> Outcome<MetadataResponse> {
        let request = MetadataRequest { topics, allow_auto_topic_creation, ..Default::default() };
        let response = self.look_up(&request, i16::MAX).await?;
        check("Metadata", response.error_code, None)?;
        self.controller = response.controller_id;
        self.id = response.cluster_id.as_ref().map(ToString::to_string);
        let brokers = response.brokers.iter();
        self.nodes = brokers.filter_map(|b| node_address(b.node_id, &b.host, b.port)).collect();
        Ok(response)
    }

    /// Returns the metadata of one topic; see [`Self::topics`].
    pub async fn topic(&mut self, name: &str) -> Outcome<MetadataResponseTopic> {
        let mut topics = self.topics(&[name.to_owned()]).await?;
        topics.pop().ok_or_else(|| topic_not_found(name))
    }

    /// Returns a topic's metadata, creating the topic first if the broker allows auto-creation.
    pub async fn topic_or_create(&mut self, name: &str) -> Outcome<MetadataResponseTopic> {
        self.topic_metadata(&[name.to_owned()], true).await?;
        retry_if(Failure::is_not_found, self.deadline(), async || self.topic(name).await).await
    }

    /// Returns the metadata of topics in the order of `names`. Waits up to the deadline for leaderless
    /// partitions to get a leader.
    pub async fn topics(&mut self, names: &[String]) -> Outcome<Vec<MetadataResponseTopic>> {
        self.topics_awaiting(names, |_, _| true).await
    }

    /// Like [`Self::topics`], for a caller that needs no leader.
    pub async fn topics_without_waiting(
        &mut self,
        names: &[String],
    ) -> Outcome<Vec<MetadataResponseTopic>> {
        self.topics_awaiting(names, |_, _| false).await
    }

    /// Like [`Self::topic`], for a caller that needs no leader.
    pub async fn topic_without_waiting(&mut self, name: &str) -> Outcome<MetadataResponseTopic> {
        self.topics_without_waiting(&[name.to_owned()])
            .await?
            .pop()
            .ok_or_else(|| topic_not_found(name))
    }

    /// Like [`Self::topics`], but waits only for the partitions that `is_needed` selects by topic and index.
    async fn topics_awaiting(
        &mut self,
        names: &[String],
        is_needed: impl Fn(&str, i32) -> bool,
    ) -> Outcome<Vec<MetadataResponseTopic>> {
        let deadline = self.deadline();
        loop {
            let mut found = self.metadata(Some(names)).await?.topics;
            let is_leaderless = found.iter().any(|topic| {
                let name = topic.name.as_deref().unwrap_or_default();
                let mut offline = topic.partitions.iter().filter(|part| part.leader_id < 0);
                topic.error_code == ErrorCode::LeaderNotAvailable as i16
                    || offline.any(|part| is_needed(name, part.partition_index))
            });
            if is_leaderless && Instant::now() < deadline {
                tokio::time::sleep(RETRY_PAUSE).await;
                continue;
            }
            for topic in &mut found {
                topic.partitions.sort_by_key(|part| part.partition_index);
                check_topic(topic)?;
            }
            found.sort_by_key(|t| names.iter().position(|name| t.name.as_deref() == Some(name)));
            return Ok(found);
        }
    }

    /// Returns the metadata of all topics, sorted by name.
    pub async fn all_topics(&mut self) -> Outcome<Vec<MetadataResponseTopic>> {
        let mut topics = self.metadata(None).await?.topics;
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        for topic in &mut topics {
            topic.partitions.sort_by_key(|part| part.partition_index);
        }
        Ok(topics)
    }

    /// Returns the names of the non-internal topics that match. Fails if there are none.
    pub async fn matching_topics(&mut self, pattern: &Pattern) -> Outcome<Vec<String>> {
        let mut found = Vec::new();
        for topic in self.all_topics().await? {
            let name = topic.name.as_deref().unwrap_or_default();
            if !topic.is_internal && pattern.is_match(name)? {
                found.push(name.to_owned());
            }
        }
        if found.is_empty() {
            Err(Failure::NotFound(format!("no topic matches {pattern}")))
        } else {
            Ok(found)
        }
    }

    /// Groups partitions by their current leader; the id is -1 for leaderless ones.
    ///
    /// # Errors
    /// A topic or partition does not exist.
    pub(crate) async fn leaders(
        &mut self,
        partitions: &[TopicPartition],
    ) -> Outcome<BTreeMap<i32, Vec<TopicPartition>>> {
        self.find_leaders(partitions, true).await
    }

    /// Like [`Self::leaders`], but waits for leaderless partitions only if `should_wait` is set.
    pub(crate) async fn find_leaders(
        &mut self,
        partitions: &[TopicPartition],
        should_wait: bool,
    ) -> Outcome<BTreeMap<i32, Vec<TopicPartition>>> {
        let names: BTreeSet<_> = partitions.iter().map(|p| p.topic.clone()).collect();
        let is_needed = |topic: &str, index: i32| {
            should_wait && partitions.iter().any(|p| p.partition == index && p.topic == topic)
        };
        let topics = self.topics_awaiting(&Vec::from_iter(names), is_needed).await?;
        let mut by_leader: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
        for wanted in partitions {
            let topic = topics.iter().find(|t| t.name.as_deref() == Some(&wanted.topic));
            let parts = topic.map_or(&[][..], |topic| &topic.partitions);
            let part = parts.iter().find(|part| part.partition_index == wanted.partition);
            let Some(part) = part else {
                return Err(Failure::NotFound(format!(
                    "topic {} has no partition {}; its partition count is {}",
                    wanted.topic,
                    wanted.partition,
                    parts.len()
                )));
            };
            by_leader.entry(part.leader_id).or_default().push(wanted.clone());
        }
        Ok(by_leader)
    }

    /// Lists all partitions of the topics.
    pub async fn partitions_of(&mut self, topics: &[String]) -> Outcome<Vec<TopicPartition>> {
        let mut all = Vec::new();
        for topic in self.topics_without_waiting(topics).await? {
            let name = topic.name.as_deref().unwrap_or_default();
            let indexes = topic.partitions.iter().map(|part| part.partition_index);
            all.extend(indexes.map(|index| TopicPartition::new(name, index)));
        }
        Ok(all)
    }

    /// Returns a coordinator's broker id, from the cache or by FindCoordinator, retrying up to the deadline.
    pub async fn coordinator(&mut self, kind: Coordinator, key: &str) -> Outcome<i32> {
        if let Some(&id) = self.coordinators.get(&(kind, key.to_owned()))
            && self.nodes.contains_key(&id)
        {
            return Ok(id);
        }
        let deadline = self.deadline();
        let request =
            FindCoordinatorRequest { key: key.into(), key_type: kind as i8, ..Default::default() };
        loop {
            let response = self.look_up(&request, FIND_COORDINATOR_MAX).await?;
            let what = format!("failed to find the coordinator of {key}");
            match check(what, response.error_code, response.error_message.as_deref()) {
                Ok(()) => {
                    let node = node_address(response.node_id, &response.host, response.port);
                    if let Some((id, address)) = node {
                        self.nodes.entry(id).or_insert(address);
                    }
                    self.coordinators.insert((kind, key.to_owned()), response.node_id);
                    return Ok(response.node_id);
                }
                Err(failure) if is_retriable(&failure) && Instant::now() < deadline => {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                Err(failure) => return Err(failure),
            }
        }
    }

    /// Sends a request to every broker. After a retriable failure, it looks the brokers up and asks all again,
    /// because the others take over from one that has failed.
    pub(crate) async fn call_all<R: ApiRequest>(
        &mut self,
        request: &R,
        what: &str,
        error_code: fn(&R::Response) -> i16,
    ) -> Outcome<Vec<(i32, R::Response)>> {
        let mut is_retry = false;
        crate::retry_until(self.deadline(), async || {
            if std::mem::replace(&mut is_retry, true) {
                self.metadata(Some(&[])).await?;
            }
            let mut responses = Vec::new();
            for id in self.nodes.clone().into_keys() {
                let response = self.call_broker(id, request, i16::MAX).await?;
                check(
                    format_args!("failed to list the {what} of broker {id}"),
                    error_code(&response),
                    None,
                )?;
                responses.push((id, response));
            }
            Ok(responses)
        })
        .await
    }

    /// Drops a cached coordinator, so that the next request looks it up again.
    pub(crate) fn invalidate_coordinator(&mut self, kind: Coordinator, key: &str) {
        self.coordinators.remove(&(kind, key.to_owned()));
    }

    /// Sends a request to a coordinator. If the coordinator is unreachable, or `error_code` extracts a
    /// retriable error from the response, repeats the lookup and the request until the deadline.
    pub async fn call_coordinator<R: ApiRequest>(
        &mut self,
        kind: Coordinator,
        key: &str,
        request: &R,
        max: i16,
        error_code: impl Fn(&R::Response) -> i16,
    ) -> Outcome<R::Response> {
        let deadline = self.deadline();
        loop {
            let response = match self.coordinator(kind, key).await {
                Ok(id) => self.call_broker(id, request, max).await,
                Err(failure) => Err(failure),
            };
            let should_retry = match &response {
                Ok(response) => is_retriable_code(error_code(response)),
                Err(failure) => matches!(failure, Failure::Unreachable(_)),
            };
            if should_retry {
                self.invalidate_coordinator(kind, key);
            }
            if !should_retry || Instant::now() >= deadline {
                return response;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

pub(crate) fn request_topics(names: &[String]) -> Vec<MetadataRequestTopic> {
    let named = |name: &String| MetadataRequestTopic {
        name: Some(name.as_str().into()),
        ..MetadataRequestTopic::default()
    };
    names.iter().map(named).collect()
}

/// Converts the error code of a topic's metadata.
pub fn check_topic(topic: &MetadataResponseTopic) -> Outcome {
    let name = topic.name.as_deref().unwrap_or_default();
    if topic.error_code == ErrorCode::UnknownTopicOrPartition.code() {
        return Err(topic_not_found(name));
    }
    if topic.error_code == ErrorCode::InvalidReplicationFactor.code() {
        return Err(Failure::NotFound(format!(
            "topic {name} does not exist, and too few brokers are running to create it"
        )));
    }
    check(format_args!("topic {name}"), topic.error_code, None)
}

fn node_address(id: i32, host: &str, port: i32) -> Option<(i32, Address)> {
    Some((id, Address { host: host.to_owned(), port: u16::try_from(port).ok()? }))
}

/// The error for a topic that does not exist.
pub fn topic_not_found(name: &str) -> Failure {
    Failure::NotFound(format!(
        "topic {name} does not exist; run `{OTTLA} topic list` to see the topics"
    ))
}

/// The names of the topics in a metadata response.
pub fn topic_names(topics: &[MetadataResponseTopic]) -> Vec<String> {
    topics.iter().filter_map(|topic| Some(topic.name.as_ref()?.to_string())).collect()
}
