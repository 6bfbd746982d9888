//! Wires the components together, and starts, ticks and stops them. Only the request layer uses this module.

pub(crate) mod adapter;
mod deferred_changes;
mod dynamic_config;
pub(crate) mod env;
mod facade;
pub mod jobs;
mod mirror_health;
mod periodic;
mod publish;
mod replica_changes;
mod replica_publisher;
pub(crate) mod startup;
mod suspended_topics;
mod tiered;
mod timers;
mod topic_limits;

use std::sync::Arc;

pub use adapter::Call;
use ottla_protocol::ids::{Monotonic, Now};
use ottla_replication::partition::{Directory, PAUSE_PATIENCE};
use ottla_replication::{Partitions, ReplicaManager};
use ottla_runtime::MetadataCache;
use ottla_runtime::rpc::BrokerLiveness;
use ottla_tiered::RemoteLogManager;

use crate::broker::adapter::EnvAdapter;
use crate::broker::deferred_changes::DeferredChanges;
use crate::broker::env::Env;
use crate::broker::periodic::Timer;
use crate::broker::replica_publisher::ReplicaPublisher;
use crate::broker::tiered::TieredStorage;
use crate::clients::admission::{
    Admission, AuthenticationQueues, DirectoryQueues, RecompressionQueues,
};
use crate::clients::auto_topics::AutoTopics;
use crate::clients::fetch_sessions::FetchSessions;
use crate::clients::librdkafka::{DisconnectedProducers, FencedBrokers};
use crate::clients::new_cluster::NewCluster;
use crate::clients::paused_requests::PausedRequests;
use crate::clients::quotas::Quotas;
use crate::clients::telemetry::Telemetry;
use crate::clients::transaction_connections::TransactionConnections;
use crate::clients::{ClientState, Clients};
use crate::coordinator::group::GroupCoordinator;
use crate::coordinator::{Coordinators, internal_topics};
use crate::lifecycle::NodeLifecycle;
use crate::log::LogManager;
use crate::observability::Observability;
use crate::observability::audit::AuditLog;
use crate::observability::health::HealthIssues;
use crate::observability::loggers::Loggers;
use crate::observability::metrics::Metrics;
use crate::quorum::MetadataQuorum;
use crate::security::Security;
use crate::share::SharePartitionManager;

/// One Kafka node: a broker, a controller or both. Every connection's task calls it directly.
pub struct Broker {
    runtime: Arc<EnvAdapter>,
    cache: Arc<MetadataCache>,
    observability: Observability,
    liveness: Arc<BrokerLiveness>,
    pub(crate) logs: Arc<LogManager>,
    replicas: Arc<ReplicaManager>,
    tiered: TieredStorage,
    coordinators: Arc<Coordinators>,
    shares: SharePartitionManager,
    lifecycle: Arc<NodeLifecycle>,
    publisher: ReplicaPublisher,
    client_state: ClientState,
    /// The metadata quorum and the controller.
    pub quorum: Arc<MetadataQuorum>,
    /// The local replicas.
    pub partitions: Arc<Partitions>,
    /// The client quotas and their usage.
    pub quotas: Quotas,
    /// The open connections.
    pub clients: Clients,
    /// The metrics that clients push (KIP-714).
    pub telemetry: Telemetry,
    /// The incremental fetch sessions (KIP-227).
    pub sessions: FetchSessions,
    /// The request and traffic counters.
    pub metrics: Arc<Metrics>,
}

/// The components that the request layer may call. A [`crate::Context`] dereferences to them.
pub struct Components<'a> {
    pub(crate) env: &'a dyn Env,
    pub(crate) runtime: &'a Arc<EnvAdapter>,
    pub(crate) cache: &'a MetadataCache,
    pub(crate) health: &'a Arc<HealthIssues>,
    pub(crate) audit_log: &'a Arc<AuditLog>,
    pub(crate) loggers: &'a Loggers,
    pub(crate) metrics: &'a Metrics,
    pub(crate) liveness: &'a BrokerLiveness,
    pub(crate) quorum: &'a MetadataQuorum,
    pub(crate) partitions: &'a Partitions,
    pub(crate) deferred_changes: &'a DeferredChanges,
    pub(crate) logs: &'a LogManager,
    pub(crate) replicas: &'a ReplicaManager,
    pub(crate) remote: Option<&'a RemoteLogManager>,
    pub(crate) coordinators: &'a Coordinators,
    pub(crate) shares: &'a SharePartitionManager,
    pub(crate) lifecycle: &'a NodeLifecycle,
    pub(crate) security: &'a Security,
    pub(crate) admission: &'a Arc<Admission>,
    pub(crate) authentication: &'a AuthenticationQueues,
    pub(crate) recompression: &'a RecompressionQueues,
    pub(crate) slow_directories: &'a DirectoryQueues,
    pub(crate) paused_requests: &'a PausedRequests,
    pub(crate) timestamp_lookups: &'a Arc<Admission>,
    pub(crate) auto_topics: &'a Arc<AutoTopics>,
    pub(crate) new_cluster: &'a NewCluster,
    pub(crate) fenced: &'a FencedBrokers,
    pub(crate) disconnected: &'a DisconnectedProducers,
    pub(crate) transaction_connections: &'a TransactionConnections,
    pub(crate) quotas: &'a Quotas,
    pub(crate) clients: &'a Clients,
    pub(crate) telemetry: &'a Telemetry,
    pub(crate) sessions: &'a FetchSessions,
}

impl Broker {
    /// Returns the group coordinator, for metrics and the console.
    #[must_use]
    pub fn group_coordinator(&self) -> &GroupCoordinator {
        self.coordinators.groups()
    }

    #[inline]
    pub(crate) fn components(&self) -> Components<'_> {
        Components {
            env: self.env(),
            runtime: &self.runtime,
            cache: &self.cache,
            health: &self.observability.health,
            audit_log: &self.observability.audit_log,
            loggers: &self.observability.loggers,
            metrics: &self.metrics,
            liveness: &self.liveness,
            quorum: &self.quorum,
            partitions: &self.partitions,
            deferred_changes: &self.publisher.deferred,
            logs: &self.logs,
            replicas: &self.replicas,
            remote: self.remote_log(),
            coordinators: &self.coordinators,
            shares: &self.shares,
            lifecycle: &self.lifecycle,
            security: &self.client_state.security,
            admission: &self.client_state.admission,
            authentication: &self.client_state.authentication,
            recompression: &self.client_state.recompression,
            slow_directories: &self.client_state.slow_directories,
            paused_requests: &self.client_state.paused_requests,
            timestamp_lookups: &self.client_state.timestamp_lookups,
            auto_topics: &self.client_state.auto_topics,
            new_cluster: &self.client_state.new_cluster,
            fenced: &self.client_state.fenced,
            disconnected: &self.client_state.disconnected,
            transaction_connections: &self.client_state.transaction_connections,
            quotas: &self.quotas,
            clients: &self.clients,
            telemetry: &self.telemetry,
            sessions: &self.sessions,
        }
    }

    /// Ticks the data plane and the control plane. Returns the time of the next tick.
    pub fn tick(&self) -> Monotonic {
        self.tick_data().min(self.tick_control())
    }

    /// Ticks the control plane: elections, broker sessions and heartbeats. This takes no partition or
    /// coordinator lock, so a hung data disk cannot block it.
    pub fn tick_control(&self) -> Monotonic {
        self.tick_quorum().min(self.tick_lifecycle())
    }

    /// Ticks the quorum. This may write the metadata log, so it blocks if that log's disk hangs.
    pub fn tick_quorum(&self) -> Monotonic {
        self.quorum.tick(self.env().now())
    }

    /// Ticks the part of the control plane that sends heartbeats, watches the disks and probes brokers.
    pub fn tick_lifecycle(&self) -> Monotonic {
        let now = self.env().now();
        let next = self.lifecycle.tick(now).min(self.quorum.channel().tick(now));
        next.min(self.liveness.tick(now.monotonic))
    }

    /// Ticks the data plane: periodic jobs, coordinators and replication.
    pub fn tick_data(&self) -> Monotonic {
        let now = self.env().now();
        for timer in self.runtime.timers.due(now.monotonic) {
            self.on_timer(timer, now);
        }
        (self.coordinators.tick(now))
            .min(self.shares.tick(now))
            .min(self.replicas.tick(now))
            .min(self.logs.assignments.tick(now.monotonic))
            .min(self.tick_paused_requests(now.monotonic))
            .min(self.tick_admission(now.monotonic))
            .min(self.runtime.timers.next())
    }

    fn tick_paused_requests(&self, now: Monotonic) -> Monotonic {
        let delay = self.client_state.paused_requests.tick(|partition| {
            partition.read_delay(|| self.env().disk_pause(&partition.directory().path), now)
        });
        delay.map_or(Monotonic::NEVER, |delay| now.plus(delay))
    }

    fn tick_admission(&self, now: Monotonic) -> Monotonic {
        let is_paused = |dir: &&Arc<Directory>| self.env().disk_pause(&dir.path) >= PAUSE_PATIENCE;
        let count_paused = || self.directories().iter().filter(is_paused).count();
        if self.client_state.adapt_to_pauses(count_paused) {
            now.plus(PAUSE_PATIENCE)
        } else {
            Monotonic::NEVER
        }
    }

    /// Updates the health issues that need no disk access.
    fn check_health(&self, now: Now) {
        self.quotas.report_throttled(&self.observability.health, now);
        self.logs.disk_monitor.report_offline_directories(now);
        self.logs.report_unopened(now);
        self.logs.clock_hold.report(now);
        self.logs.cleaner.replace_blocked_workers();
        self.logs.moves.start_workers();
        self.publisher.report_stale_metadata(&self.observability.health);
        self.publisher.mirrors.report(&self.partitions, &self.observability.health, now);
        self.publisher.suspended.report(&self.cache, &self.observability.health, now);
        self.tiered.report_problems(&self.observability.health, now);
        self.coordinators.check_health(now);
        self.shares.check_dead_letter_topics(now);
        topic_limits::report(&self.cache, self.quorum.leader_id(), &self.observability.health, now);
        internal_topics::check_health(
            &self.cache,
            &self.observability.health,
            self.quorum.is_alone(),
            now,
        );
    }

    /// Logs how many lines the rate limits suppressed in the windows that have ended at `now`.
    fn flush_log_limits(&self, now: Monotonic) {
        self.cache.log_limits().flush(now);
        self.observability.audit_log.log_suppressed(now);
    }

    /// Fails pending requests, resigns the leaderships, closes the logs and marks the shutdown as clean.
    pub fn shut_down(&self) {
        let now = self.env().now();
        self.tiered.close();
        self.coordinators.unload_all(now);
        self.lifecycle.shut_down_locally(&|| self.commit_and_publish());
        for timer in self.runtime.timers.drain() {
            // Run delayed deletions now instead of dropping them.
            if let Timer::Job(job) = timer
                && job.is_deletion()
            {
                self.run_job(job);
            }
        }
        self.logs.close_logs(now);
        if let Err(error) = self.quorum.close(now) {
            tracing::warn!("failed to close the metadata log cleanly: {error}");
        }
        self.logs.close_directories();
        self.flush_log_limits(Monotonic::NEVER);
    }
}

impl Drop for Broker {
    /// Drops the delayed jobs to break a reference cycle: job -> partition -> directory -> timers -> job.
    fn drop(&mut self) {
        drop(self.runtime.timers.drain());
    }
}
