//! The broker's interface for the server and the console. Every method delegates to a component.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use ottla_config::BrokerConfig;
use ottla_metadata::{ControllerCommand, Image};
use ottla_protocol::ids::BrokerId;
use ottla_protocol::messages::CreateTopicsRequest;
use ottla_protocol::messages::create_topics_request::CreatableTopic;
use ottla_replication::LocalLogs;
use ottla_replication::partition::Directory;
use ottla_runtime::rpc::{
    Address, CallError, ControllerReply, ForwardedClient, TrafficClass, Transport, broker_address,
};
use ottla_runtime::wait::{Promise, Waiter};
use ottla_security::{Ask, Operation, Resource};
use ottla_storage::Disk;
use ottla_tiered::RemoteLogManager;

use crate::Broker;
use crate::broker::env::Env;
use crate::coordinator::internal_topics::automatic_topic;
use crate::coordinator::lag::LagLookups;
use crate::lifecycle::{Stage, StartupWait};
use crate::log::{CleanerStatus, DiskUsage, ScrubStatus};
use crate::observability::health::{HealthIssue, NodeCause};

impl Broker {
    /// Returns the environment that hosts this node.
    #[must_use]
    pub fn env(&self) -> &dyn Env {
        &*self.runtime.env
    }

    /// Returns the disk that holds the log directories.
    #[must_use]
    pub fn disk(&self) -> &dyn Disk {
        self.logs.disk()
    }

    /// Returns the remote log manager; `None` unless this node is a broker with tiered storage.
    #[must_use]
    pub fn remote_log(&self) -> Option<&RemoteLogManager> {
        self.tiered.manager.as_deref()
    }

    /// Returns the current configuration, including dynamic settings.
    #[must_use]
    pub fn config(&self) -> arc_swap::Guard<Arc<BrokerConfig>> {
        self.cache.config()
    }

    /// Returns the last published metadata image.
    #[must_use]
    pub fn image(&self) -> Arc<Image> {
        self.cache.image()
    }

    /// Returns `node.id`.
    #[must_use]
    pub fn node_id(&self) -> BrokerId {
        self.cache.node_id()
    }

    /// Returns the cluster id.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        self.cache.cluster_id()
    }

    /// Returns the epoch of this broker's registration, or -1 before it has registered.
    #[must_use]
    pub fn epoch(&self) -> i64 {
        self.cache.epoch()
    }

    /// Returns the log directories, in the order of the configuration.
    #[must_use]
    pub fn directories(&self) -> &[Arc<Directory>] {
        self.logs.directories()
    }

    /// Returns the disk usage of the online log directories, measured within the last ten seconds.
    #[must_use]
    pub fn disk_usage(&self) -> Vec<DiskUsage> {
        self.logs.disk_monitor.usage()
    }

    /// Returns the metrics of the log cleaner.
    #[must_use]
    pub fn cleaner_status(&self) -> CleanerStatus {
        self.logs.cleaner.status()
    }

    /// Whether the node remembers a page of a segment that its disk fails to read.
    #[must_use]
    pub fn has_unreadable_pages(&self) -> bool {
        self.logs.unreadable.has_pages()
    }

    /// Returns the progress of the background scrub.
    #[must_use]
    pub fn scrub_status(&self) -> ScrubStatus {
        self.logs.scrubber.status()
    }

    /// Returns the number of repairs of damaged replicas since startup.
    #[must_use]
    pub fn repair_count(&self) -> u64 {
        self.replicas.repairs().count()
    }

    /// Returns the lookups with which the consumer lag of this broker's groups is measured.
    #[must_use]
    pub fn lag_lookups(&self) -> LagLookups<'_> {
        LagLookups { coordinators: &self.coordinators, logs: &self.logs }
    }

    /// Returns the broker's lifecycle stage; always `Serving` on a dedicated controller.
    #[must_use]
    pub fn stage(&self) -> Stage {
        self.lifecycle.stage()
    }

    /// Whether the broker is fenced because of its disks, and rejects clients.
    #[must_use]
    pub fn is_withdrawn(&self) -> bool {
        self.lifecycle.is_withdrawn()
    }

    /// Returns what this starting node needs from the controllers; `None` if it does not wait for them.
    #[must_use]
    pub fn startup_wait(&self) -> Option<StartupWait> {
        self.lifecycle.startup_wait()
    }

    /// Wakes `waiter` at the next change of [`Broker::stage`].
    pub fn on_stage(&self, waiter: &Arc<Waiter>) {
        self.lifecycle.on_stage(waiter);
    }

    /// Starts a controlled shutdown; the broker keeps serving clients meanwhile. The stage becomes
    /// [`Stage::Gone`] when the shutdown completes or the timeout `within` expires.
    pub fn begin_controlled_shutdown(&self, within: Duration) {
        self.lifecycle.begin_controlled_shutdown(within);
    }

    /// Sets whether the node is a test fixture, which spares clients their backoff when they first use a
    /// coordinator.
    pub fn set_fixture(&self, is_fixture: bool) {
        self.client_state.is_fixture.store(is_fixture, Ordering::Relaxed);
    }

    pub(crate) fn is_fixture(&self) -> bool {
        self.client_state.is_fixture.load(Ordering::Relaxed)
    }

    /// Returns the CreateTopics entry with which this broker would auto-create a topic.
    #[must_use]
    pub fn automatic_topic(&self, name: &str) -> CreatableTopic {
        automatic_topic(&self.cache, &name.into())
    }

    /// Sends CreateTopics to the active controller, as this node.
    pub fn create_topics(&self, topics: Vec<CreatableTopic>) -> Arc<Promise<ControllerReply>> {
        let request = CreateTopicsRequest { topics, ..Default::default() };
        self.quorum.route_command(self.env().now(), ControllerCommand::CreateTopics(request))
    }

    /// Sets a dynamic default for all brokers, as this node.
    pub fn set_cluster_config(&self, name: &str, value: &str) -> Arc<Promise<ControllerReply>> {
        self.quorum
            .route_command(self.env().now(), ControllerCommand::set_cluster_config(name, value))
    }

    /// Returns the largest lag of a local follower behind its leader's high watermark, in records.
    #[must_use]
    pub fn replica_lag(&self) -> i64 {
        self.replicas.replica_lag()
    }

    /// Counts the transactional ids that this broker coordinates, by state.
    #[must_use]
    pub fn transactional_ids(&self) -> BTreeMap<&'static str, usize> {
        self.coordinators.transactional_ids()
    }

    /// Whether a paused disk holds the partition's lock, so that a report on all partitions must omit it.
    #[must_use]
    pub fn is_paused(&self, partition: &crate::Partition) -> bool {
        let patience = ottla_replication::partition::PAUSE_PATIENCE;
        partition.is_paused(|path| self.env().disk_stall(path), patience)
    }

    /// Returns the status of the share partitions that this broker leads, by group and topic.
    #[must_use]
    pub fn share_queues(&self) -> BTreeMap<(String, String), crate::share::QueueStatus> {
        self.shares.queues(self.env().monotonic())
    }

    /// Returns the current health issues, the most severe first.
    #[must_use]
    pub fn health_issues(&self) -> Vec<HealthIssue> {
        self.check_health(self.env().now());
        self.observability.health.all()
    }

    /// Records that a listener rejected or delayed connections.
    pub fn report_rejected_connections(&self, subject: &str, reason: &str) {
        self.observability
            .health
            .record(NodeCause::Connections, subject, self.env().now(), || reason.to_owned());
    }

    /// Raises or updates the health issue of a listener's keys. It is critical if a certificate in use `has_expired`.
    pub fn report_certificate(&self, subject: &str, message: String, has_expired: bool) {
        self.observability.health.raise_certificate(
            subject,
            message,
            has_expired,
            self.env().now(),
        );
    }

    /// Resolves an issue of [`Broker::report_certificate`].
    pub fn resolve_certificate(&self, subject: &str) {
        self.observability.health.resolve_certificate(subject, self.env().now());
    }

    /// Replaces the health issues of the schema registry with these messages, by subject.
    pub fn report_schema_registry(&self, messages: BTreeMap<String, String>) {
        self.observability.health.replace_all(
            NodeCause::SchemaRegistry,
            messages,
            self.env().now(),
        );
    }

    /// Records that a listener has no file descriptor left to accept a connection.
    pub fn accept_failed(&self, error: &std::io::Error) {
        self.observability.health.out_of_files("connections", &error.to_string(), self.env().now());
    }

    /// Names the node's SASL listeners, so that it can report their PLAIN users when a password changes.
    pub fn set_sasl_listeners(&self, listeners: &[(&str, &crate::security::Sasl)]) {
        self.client_state.security.set_listeners(listeners);
    }

    /// Names the SCRAM users as which this node authenticates to other nodes, so that tools do not remove them unasked.
    pub fn set_node_users(&self, users: std::collections::BTreeSet<String>) {
        self.client_state.security.set_node_users(users);
    }

    /// Whether ACLs are enforced.
    #[must_use]
    pub fn has_authorizer(&self) -> bool {
        self.client_state.security.has_authorizer()
    }

    /// Whether the node's image has every change of ACLs and credentials from before the node started.
    #[must_use]
    pub fn has_current_metadata(&self) -> bool {
        self.client_state.security.is_current(&self.quorum, &self.image())
    }

    /// Whether no ACL can restrict a console user: it is a super user, or there is no authorizer.
    #[must_use]
    pub fn is_unrestricted(&self, client: &ForwardedClient) -> bool {
        self.client_state.security.is_unrestricted(&client.principal)
    }

    /// Whether the ACLs allow a console user's operation.
    #[must_use]
    pub fn may(
        &self,
        client: &ForwardedClient,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        let host = client.address.to_canonical();
        let request = Ask { principal: &client.principal, host, operation, resource };
        self.client_state.security.authorize(&self.quorum, &self.image(), &request).is_ok()
    }

    /// Forwards a console user's request frame to another broker in an Envelope, and passes the response to
    /// `then`. An Apache Kafka broker closes the connection instead of responding.
    pub fn forward_to_broker(
        &self,
        to: BrokerId,
        client: &ForwardedClient,
        frame: Bytes,
        timeout: Duration,
        then: impl FnOnce(Result<Bytes, CallError>) + Send + 'static,
    ) {
        match client.envelope(self.node_id(), frame) {
            Ok(frame) => self.send_to_node(TrafficClass::NodeQuery, to, frame, timeout, then),
            Err(error) => then(Err(CallError::NoAnswer(error.to_string()))),
        }
    }

    /// Sends a size-prefixed request frame to a controller listener, authenticated as this node. The request
    /// has its own connection, so it does not delay heartbeats or votes.
    pub fn send_to_controller(
        &self,
        to: Address,
        frame: Bytes,
        timeout: Duration,
        then: impl FnOnce(Result<Bytes, CallError>) + Send + 'static,
    ) {
        let route = TrafficClass::ControllerQuery.into();
        let then = Box::new(|(): &(), response| then(response));
        self.runtime.send(route, to, frame, timeout, then);
    }

    /// Sends a size-prefixed request frame to an unfenced broker, authenticated as this node.
    pub fn send_to_node(
        &self,
        class: TrafficClass,
        to: BrokerId,
        frame: Bytes,
        timeout: Duration,
        then: impl FnOnce(Result<Bytes, CallError>) + Send + 'static,
    ) {
        let is_unfenced = self.image().broker(to).is_some_and(|broker| !broker.fenced);
        let address = if is_unfenced { broker_address(&self.cache, to) } else { None };
        let Some(address) = address else {
            return then(Err(CallError::Refused(format!("broker {to} is unavailable"))));
        };
        let then = Box::new(|(): &(), response| then(response));
        self.runtime.send(class.into(), address, frame, timeout, then);
    }
}
