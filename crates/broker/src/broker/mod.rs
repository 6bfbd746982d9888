//! The broker: what every request reaches, and nothing that runs by itself.

pub(crate) mod dynamic_config;
pub(crate) mod env;
pub mod jobs;
pub(crate) mod publish;
pub(crate) mod startup;
pub(crate) mod timers;
pub(crate) mod watch;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use arc_swap::ArcSwap;
use ottla_config::{BrokerConfig, keys};
use ottla_metadata::{Command, CommandContext, Image, MutationQuota, Random};
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{BrokerId, Monotonic, Now, Offset, ProducerId};
use ottla_protocol::messages::AllocateProducerIdsRequest;
use ottla_security::principal::ANONYMOUS;
use ottla_storage::dirs::LogDirs;
use ottla_storage::{Disk, LogDisk};
use parking_lot::Mutex;

use crate::broker::env::Env;
use crate::broker::jobs::{Due, Job};
use crate::broker::publish::Publisher;
use crate::broker::startup::Leftovers;
use crate::broker::timers::Timers;
use crate::broker::watch::{Spaces, WATCH_MS};
use crate::clients::connections::Clients;
use crate::clients::fetch_sessions::FetchSessions;
use crate::clients::listener::ListenerKind;
use crate::clients::quotas::Quotas;
use crate::clients::telemetry::Telemetry;
use crate::coordinator::group::Groups;
use crate::coordinator::producer_ids::ProducerIds;
use crate::coordinator::share::ShareStates;
use crate::coordinator::transaction::{Transactions, UncommittedMarkers};
use crate::lifecycle::controller_registration::Enrolment;
use crate::lifecycle::heartbeat::Life;
use crate::log::cleaner::Cleaner;
use crate::log::flusher::Flusher;
use crate::log::moves::Moves;
use crate::observability::audit::{Asked, Changes, Teller};
use crate::observability::health::Troubles;
use crate::observability::loggers::Loggers;
use crate::observability::metrics::Metrics;
use crate::partition::{Directory, Partition};
use crate::partitions::Partitions;
use crate::peers::ControllerLink;
use crate::peers::liveness::Presence;
use crate::quorum::{CommandResult, MetadataQuorum};
use crate::replicas::{Fetchers, Followers, Throttles};
use crate::request::auto_topics::AutoTopics;
use crate::request::context::Context;
use crate::security::Security;
use crate::share::Shares;
use crate::wait::{Promise, WaitList};

/// Who this node is.
#[derive(Debug, Clone)]
pub struct Identity {
    /// `node.id`.
    pub node_id: BrokerId,
    /// From `meta.properties`.
    pub cluster_id: String,
}

/// A broker with its controller. `Sync`: every connection's task calls it directly.
pub struct Broker {
    pub(crate) env: Arc<dyn Env>,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) identity: Identity,
    pub(crate) config: ArcSwap<BrokerConfig>,
    /// Without dynamic settings.
    pub(crate) static_config: Arc<BrokerConfig>,
    pub(crate) image: ArcSwap<Image>,
    /// Who waits for the next image.
    pub(crate) image_waiters: Mutex<WaitList>,
    pub(crate) directories: Vec<Arc<Directory>>,
    /// The same disk with the bounds that logs share.
    pub(crate) log_disk: LogDisk,
    /// What the last run left, by directory.
    pub(crate) leftovers: Vec<Leftovers>,
    /// Logs that are to be synced before they are served, while the node starts.
    pub(crate) recovered: Mutex<Vec<Arc<Partition>>>,
    /// Until they are closed.
    pub(crate) dirs: Mutex<Option<LogDirs>>,
    /// Of its registration; -1 before.
    pub(crate) epoch: AtomicI64,
    /// Its way into its cluster, if it is a broker.
    pub(crate) life: Option<Life>,
    /// Its registration as a controller, if it is one.
    pub(crate) enrolment: Option<Enrolment>,
    /// The brokers that send heartbeats to this controller.
    pub(crate) presence: Presence,
    /// What it asks of the active controller, where that may be another node.
    pub(crate) controller: ControllerLink,
    /// The logs that are there at start are open: from now on, publishing opens those of new
    /// partitions.
    pub(crate) opened: AtomicBool,
    pub(crate) publisher: Publisher,
    /// The metadata quorum of this node.
    pub quorum: MetadataQuorum,
    /// The partitions that live here.
    pub partitions: Partitions,
    /// The group coordinator.
    pub groups: Groups,
    /// The share coordinator.
    pub(crate) share_states: ShareStates,
    /// The partitions that share groups read here.
    pub(crate) shares: Shares,
    /// Client quotas, and what clients have used of them.
    pub quotas: Quotas,
    /// The transaction coordinator.
    pub transactions: Transactions,
    pub(crate) markers: UncommittedMarkers,
    /// Coordinator requests to other brokers.
    pub(crate) outboxes: crate::coordinator::outbox::Outboxes,
    /// The connections that are open.
    pub clients: Clients,
    /// Metrics that clients push.
    pub telemetry: Telemetry,
    pub(crate) admission: Arc<crate::request::admission::Admission>,
    /// Incremental fetch sessions.
    pub sessions: FetchSessions,
    pub(crate) producer_ids: ProducerIds,
    /// What it did so far.
    pub metrics: Metrics,
    pub(crate) loggers: Loggers,
    /// What does not work now.
    pub(crate) troubles: Arc<Troubles>,
    pub(crate) spaces: Spaces,
    /// Who may do what.
    pub(crate) security: Security,
    /// Tells who changes what.
    pub(crate) changes: Arc<Changes>,
    pub(crate) auto_topics: AutoTopics,
    pub(crate) cleaner: Cleaner,
    pub(crate) flusher: Flusher,
    pub(crate) moves: Moves,
    /// Those who follow what this broker leads.
    pub(crate) followers: Followers,
    /// What is fetched from other brokers.
    pub(crate) fetchers: Fetchers,
    /// How fast replicas may be copied.
    pub(crate) throttles: Throttles,
    pub(crate) timers: Timers<Due>,
}

impl Broker {
    /// The world around.
    #[must_use]
    pub fn env(&self) -> &dyn Env {
        &*self.env
    }

    /// The disk.
    #[must_use]
    pub fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    /// The configuration now in force.
    #[must_use]
    pub fn config(&self) -> arc_swap::Guard<Arc<BrokerConfig>> {
        self.config.load()
    }

    /// The committed metadata.
    #[must_use]
    pub fn image(&self) -> Arc<Image> {
        self.image.load_full()
    }

    /// `node.id`.
    #[must_use]
    pub fn node_id(&self) -> BrokerId {
        self.identity.node_id
    }

    /// The cluster's id.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        &self.identity.cluster_id
    }

    /// The log directories, in the order of the configuration.
    #[must_use]
    pub fn directories(&self) -> &[Arc<Directory>] {
        &self.directories
    }

    /// The epoch of this broker's registration.
    #[must_use]
    pub fn epoch(&self) -> i64 {
        self.epoch.load(Ordering::Acquire)
    }

    pub(crate) fn set_epoch(&self, epoch: i64) {
        self.epoch.store(epoch, Ordering::Release);
    }

    /// Hands a client's command to the controller. The log tells what it changed.
    pub(crate) fn command(
        &self,
        ctx: &Context<'_>,
        command: Command,
    ) -> Arc<Promise<CommandResult>> {
        let asked = Asked::of(&command);
        let promise = self.hand_over(ctx, command);
        if let Some(asked) = asked {
            let teller = Teller::new(ctx);
            promise.on_kept(move |result| asked.tell(result, &teller));
        }
        promise
    }

    /// Whether a request is decided by this node as a controller, or refused.
    pub(crate) fn decides(&self, ctx: &Context<'_>) -> bool {
        ctx.connection.listener.kind != ListenerKind::Broker || self.quorum.is_alone()
    }

    /// What comes to this node as a controller is decided here or nowhere.
    pub(crate) fn hand_over(
        &self,
        ctx: &Context<'_>,
        command: Command,
    ) -> Arc<Promise<CommandResult>> {
        if !self.decides(ctx) {
            return self.controller.command(self, &command, ctx.now);
        }
        let host = ctx.connection.peer.ip().to_canonical().to_string();
        let mut mutations = ctx.mutation_quota();
        let mutations = mutations.as_mut().map(|quota| quota as &mut dyn MutationQuota);
        self.submit(ctx.now, (&ctx.connection.principal, &host, mutations), command)
    }

    /// Hands a command of this node itself to the active controller.
    pub(crate) fn own_command(&self, now: Now, command: Command) -> Arc<Promise<CommandResult>> {
        match self.quorum.is_alone() {
            true => self.controller_command(now, command),
            false => self.controller.command(self, &command, now),
        }
    }

    /// Hands a command to the controller of this node.
    pub(crate) fn controller_command(
        &self,
        now: Now,
        command: Command,
    ) -> Arc<Promise<CommandResult>> {
        self.submit(now, (ANONYMOUS, "", None), command)
    }

    /// Hands a command to the controller of this node, with who sent it, from where, and the quota it is
    /// under.
    fn submit(
        &self,
        now: Now,
        (principal, host, mutations): (&str, &str, Option<&mut dyn MutationQuota>),
        command: Command,
    ) -> Arc<Promise<CommandResult>> {
        let mut random = EnvRandom(self.env());
        let mut context = CommandContext {
            now,
            next_offset: Offset::NONE,
            random: &mut random,
            principal,
            client_host: host,
            mutations: mutations.map(|quota| quota as _),
        };
        self.quorum.submit(self, command, &mut context)
    }

    /// The next producer id, or `None` while the controller is asked for a block of them.
    pub(crate) fn next_producer_id(
        &self,
        ctx: &Context<'_>,
    ) -> Result<Option<ProducerId>, ErrorCode> {
        self.producer_ids.next(ctx.waiter, || {
            let request = AllocateProducerIdsRequest {
                broker_id: self.node_id().0,
                broker_epoch: self.epoch(),
                ..AllocateProducerIdsRequest::default()
            };
            self.command(ctx, Command::AllocateProducerIds(request))
        })
    }

    /// The finalized features of an image, kraft.version included.
    pub(crate) fn finalized_features(&self, image: &Image) -> Vec<(String, i16)> {
        let mut features: Vec<_> =
            image.features().map(|(name, level)| (name.to_owned(), level)).collect();
        let kraft = self.quorum.kraft_version();
        if kraft > 0 {
            features.push((ottla_metadata::features::KRAFT_VERSION.to_owned(), kraft));
        }
        features
    }

    /// Runs a job after a delay.
    pub(crate) fn delete_later(&self, job: Job, delay_ms: i64) {
        self.run_at(self.env().now().monotonic.plus_millis(delay_ms), job);
    }

    /// Runs a job at a time.
    pub(crate) fn run_at(&self, at: Monotonic, job: Job) {
        self.timers.add(at, Due::Job(job));
        self.env().schedule(at);
    }

    /// Does what is due and returns when to be called again.
    pub fn tick(&self) -> Monotonic {
        self.tick_data().min(self.tick_control())
    }

    /// The control plane's part of [`Broker::tick`]: elections, sessions and heartbeats. It takes no lock of a
    /// partition or a coordinator, so a hung data disk cannot block it.
    pub fn tick_control(&self) -> Monotonic {
        self.tick_quorum().min(self.tick_lifecycle())
    }

    /// The part of [`Broker::tick_control`] that may write the metadata log, and hang with its disk.
    pub fn tick_quorum(&self) -> Monotonic {
        self.quorum.tick(self, self.env().now())
    }

    /// The part of [`Broker::tick_control`] that sends heartbeats and watches the disks.
    pub fn tick_lifecycle(&self) -> Monotonic {
        self.advance(self.env().now())
    }

    /// The rest of [`Broker::tick`]: periodic jobs, coordinators and replication.
    pub fn tick_data(&self) -> Monotonic {
        let now = self.env().now();
        for due in self.timers.due(now.monotonic) {
            self.run_due(due, now);
        }
        let coordinators = self.coordinators().map(|(_, shards)| shards.tick(self, now));
        let shares = self.tick_shares(now);
        let replicas = (self.followers.proposals.tick(self, now))
            .min(self.fetch_from_leaders(now))
            .min(self.publisher.assignments.tick(self, now.monotonic));
        coordinators.into_iter().fold(self.timers.next().min(replicas).min(shares), Monotonic::min)
    }

    /// Does what is due with the controllers. Returns when to be called again.
    pub(crate) fn advance(&self, now: Now) -> Monotonic {
        let life = self.life.as_ref().map_or(Monotonic::NEVER, |life| life.tick(self, now));
        let enrolment = self.enrolment.as_ref();
        let enrolment = enrolment.map_or(Monotonic::NEVER, |enrolment| enrolment.tick(self, now));
        self.controller
            .tick(self, now)
            .min(life)
            .min(enrolment)
            .min(self.presence.probes.tick(self, now.monotonic))
    }

    fn run_due(&self, due: Due, now: Now) {
        let config = self.config();
        let (again, interval_ms, job) = match due {
            Due::Job(job) => return self.env().submit(job),
            Due::Retention => {
                let interval = config.get(keys::LOG_RETENTION_CHECK_INTERVAL_MS);
                (Due::Retention, interval, Job::Retention)
            }
            Due::ExpireProducers => {
                let interval = config.get(keys::PRODUCER_ID_EXPIRATION_CHECK_INTERVAL_MS);
                (Due::ExpireProducers, i64::from(interval), Job::ExpireProducers)
            }
            Due::HighWatermarks => {
                let interval = config.get(keys::REPLICA_HIGH_WATERMARK_CHECKPOINT_INTERVAL_MS);
                (Due::HighWatermarks, interval, Job::CheckpointHighWatermarks)
            }
            Due::RecoveryPoints => {
                let interval = config.get(keys::LOG_FLUSH_OFFSET_CHECKPOINT_INTERVAL_MS);
                (Due::RecoveryPoints, i64::from(interval), Job::CheckpointRecoveryPoints)
            }
            Due::FlushAged => return self.look_for_unsynced(now),
            Due::Watch => (Due::Watch, WATCH_MS, Job::Watch),
            Due::Laggards => {
                self.look_for_laggards(now);
                let again = now.monotonic.plus_millis(self.laggard_interval_ms());
                self.timers.add(again, Due::Laggards);
                return;
            }
        };
        self.timers.add(now.monotonic.plus_millis(interval_ms.max(1)), again);
        self.env().submit(job);
    }

    /// Stops: whoever waits is refused, leaderships are given up, logs are closed and marked clean.
    pub fn shut_down(&self) {
        let now = self.env().now();
        for (_, shards) in self.coordinators() {
            shards.unload_all(now);
        }
        self.leave();
        for job in self.timers.drain() {
            // Files that wait for their delayed removal go now.
            if let Due::Job(job @ (Job::Delete(_) | Job::RemoveDirectory(_))) = job {
                self.run(job);
            }
        }
        self.cleaner.stop();
        self.moves.stop(self);
        self.close_partitions(now);
        if let Err(error) = self.quorum.close(now) {
            tracing::warn!("failed to close the metadata log cleanly: {error}");
        }
        self.close_directories();
    }
}

/// The environment's randomness, for the controller.
struct EnvRandom<'a>(&'a dyn Env);

impl Random for EnvRandom<'_> {
    fn next_u64(&mut self) -> u64 {
        self.0.random()
    }
}
