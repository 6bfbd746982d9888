//! The topology and configuration of a run, chosen at random from its seed.

use std::ops::RangeInclusive;

use ottla_config::BrokerConfig;
use ottla_protocol::Uuid;
use ottla_protocol::ids::BrokerId;
use ottla_raft::{Endpoint, ReplicaKey, Voter, VoterSet};
use ottla_testkit::Rng;

use crate::driver::network::Address;
use crate::driver::startup;
use crate::edge_cases::EdgeCases;
use crate::load::{Competitor, FIRST_BUSY_SEED, Load, SLOW_FSYNC};
use crate::model::{GROUPS, JOURNAL, TOPIC, TRANSACTIONS};
use crate::profile::Profile;
use crate::time::SECOND;
use crate::traffic::{CleanupPolicy, Traffic};

/// The id of a node and of its machine, starting at 1.
pub(crate) type NodeId = usize;

const LOG_DIRS: [&str; 3] = ["/data0", "/data1", "/data2"];
const METADATA_DIR: &str = "/metadata";

/// The feature levels of a new Kafka 3.9 cluster, except `transaction.version`, which the workload sets.
const LEVELS_3_9: [(&str, i16); 5] = [
    ("metadata.version", 21),
    ("group.version", 0),
    ("eligible.leader.replicas.version", 0),
    ("share.version", 0),
    ("streams.version", 0),
];

const SETTINGS: &str = "\
controller.listener.names=CONTROLLER
inter.broker.listener.name=PLAINTEXT
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT
auto.create.topics.enable=false
log.message.timestamp.after.max.ms=9223372036854775807
metadata.log.max.record.bytes.between.snapshots=3000
ottla.log.scrub.interval.ms=0
ottla.log.scrub.bytes.per.second=100000
group.initial.rebalance.delay.ms=50
group.min.session.timeout.ms=500
group.share.delivery.count.limit=10";

const SHORT_TIMEOUTS: &str = "\
broker.heartbeat.interval.ms=500
broker.session.timeout.ms=3000
replica.lag.time.max.ms=4000
replica.fetch.wait.max.ms=1500
log.initial.task.delay.ms=700
log.retention.check.interval.ms=5000
log.segment.delete.delay.ms=2000
log.dir.failure.timeout.ms=10000
leader.imbalance.check.interval.seconds=7
unclean.leader.election.interval.ms=5000
metadata.max.retention.bytes=0
controller.quorum.fetch.snapshot.max.bytes=1500
replica.high.watermark.checkpoint.interval.ms=3100
log.flush.offset.checkpoint.interval.ms=5300
group.streams.initial.rebalance.delay.ms=50
group.share.min.record.lock.duration.ms=1000
group.share.record.lock.duration.ms=3000
transaction.abort.timed.out.transaction.cleanup.interval.ms=900";

const SELF_HEALING: &str = "\
ottla.self.healing.enable=true
ottla.self.healing.delay.ms=2000
ottla.self.healing.bytes.per.second=100000
ottla.self.healing.moves.max=3";

/// Overrides of the packaged configuration, with intervals so short that every periodic job runs many times.
const SINGLE_NODE_SETTINGS: &str = "\
log.initial.task.delay.ms=700
log.retention.check.interval.ms=1500
replica.high.watermark.checkpoint.interval.ms=1100
log.flush.offset.checkpoint.interval.ms=1300
log.segment.delete.delay.ms=900
offsets.topic.num.partitions=2";

const SINGLE_NODE_TXN_SETTINGS: &str = "\
transaction.state.log.num.partitions=2
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.abort.timed.out.transaction.cleanup.interval.ms=400
log.cleaner.min.cleanable.ratio=0.2
log.cleaner.backoff.ms=700";

/// The nodes of a run. Brokers are numbered from 1, and dedicated controllers follow them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Topology {
    pub(crate) brokers: usize,
    controllers: usize,
    initial_voters: usize,
    pub(crate) has_dedicated_controllers: bool,
    /// Whether the quorum is static: `controller.quorum.voters` names the voters instead of the metadata log.
    pub(crate) is_static: bool,
    /// Whether controllers join and leave the quorum during the run.
    pub(crate) is_changing: bool,
    /// The number of racks; zero if brokers have none.
    racks: usize,
    log_dirs: usize,
    has_metadata_dir: bool,
    pub(crate) has_default_timeouts: bool,
    pub(crate) is_3_9: bool,
    /// The partition count of the non-transactional topic.
    pub(crate) partitions: i32,
    pub(crate) replicas: usize,
    pub(crate) min_isr: usize,
    /// Whether replicas fsync before they acknowledge.
    pub(crate) is_synced: bool,
    /// Whether the non-transactional topic allows unclean elections.
    pub(crate) allows_unclean: bool,
    pub(crate) has_small_segments: bool,
    /// Whether the controllers replace dead brokers and fill new ones.
    pub(crate) is_self_healing: bool,
    /// Whether `quorum-state` is deleted before every start, as Strimzi does.
    pub(crate) deletes_quorum_state: bool,
    /// Whether `ottla.fast.failover.enable` is set.
    pub(crate) has_fast_failover: bool,
    /// Whether the run begins with a single fault that fast failover must judge. Overlapping faults almost never
    /// leave it a case that the checkers can decide.
    pub(crate) tests_fast_failover: bool,
    /// Whether the run fills a leader's metadata disk at the moment that it proposes an ISR expansion.
    pub(crate) tests_frozen_leader: bool,
    /// Whether the run has a fault that hits all nodes alike.
    pub(crate) has_correlated_fault: bool,
    /// Whether the run begins with a node whose connections are rejected.
    pub(crate) has_rejected_node: bool,
    /// Whether unclean recovery stops waiting for absent replicas, which may have the last copy of a record.
    pub(crate) has_recovery_timeout: bool,
    pub(crate) traffic: Traffic,
    pub(crate) edge_cases: EdgeCases,
    /// The `cleanup.policy` of [`JOURNAL`].
    journal_cleanup: CleanupPolicy,
    /// The rates of a busy run.
    pub(crate) load: Option<Load>,
    cleaner_threads: u64,
    /// `num.replica.alter.log.dirs.threads`; 0 for its default.
    mover_threads: u64,
    /// The initial value of `num.replica.fetchers`.
    fetchers: u64,
}

impl Topology {
    /// Returns the topology of a seed, and the generator for the rest of its run.
    pub(crate) fn of_seed(seed: u64, profile: Profile) -> (Self, Rng) {
        let mut rng = Rng::new(seed ^ 0x636c_7573_7465_7273);
        let topology = Self::new(profile, &mut rng).with_operations(profile, &mut Rng::new(seed));
        let is_busy = seed >= FIRST_BUSY_SEED && !profile.is_single_node();
        let topology = if is_busy {
            topology.with_load(profile, &mut rng)
        } else {
            topology.with_rejected_node(profile, seed)
        };
        let edge_cases = EdgeCases::of_seed(seed, profile, is_busy);
        (topology.with_edge_cases(edge_cases, profile, &mut rng), rng)
    }

    fn new(profile: Profile, rng: &mut Rng) -> Self {
        match profile {
            Profile::SingleNode { is_transactional } => Self::single_node(is_transactional, rng),
            Profile::Cluster { is_3_9 } => Self::cluster(is_3_9, rng),
            Profile::Tiered(_) => Self::tiered(rng),
        }
    }

    /// One node without any of the options.
    fn plain() -> Self {
        Self {
            brokers: 1,
            controllers: 1,
            initial_voters: 1,
            has_dedicated_controllers: false,
            is_static: false,
            is_changing: false,
            racks: 0,
            log_dirs: 1,
            has_metadata_dir: false,
            has_default_timeouts: true,
            is_3_9: false,
            partitions: 0,
            replicas: 1,
            min_isr: 1,
            is_synced: false,
            allows_unclean: false,
            has_small_segments: false,
            is_self_healing: false,
            deletes_quorum_state: false,
            has_fast_failover: false,
            tests_fast_failover: false,
            tests_frozen_leader: false,
            has_correlated_fault: false,
            has_rejected_node: false,
            has_recovery_timeout: false,
            traffic: Traffic::default(),
            edge_cases: EdgeCases::default(),
            journal_cleanup: CleanupPolicy::Delete,
            load: None,
            cleaner_threads: 1,
            mover_threads: 0,
            fetchers: 1,
        }
    }

    fn single_node(is_transactional: bool, rng: &mut Rng) -> Self {
        let log_dirs = rng.between(1, 3) as usize;
        // Always fsync with transactions: a single node has no other way to keep exactly-once semantics.
        Self { log_dirs, is_synced: is_transactional || rng.chance(1, 2), ..Self::plain() }
    }

    fn cluster(is_3_9: bool, rng: &mut Rng) -> Self {
        let brokers = *rng.pick(&[1, 2, 2, 3, 3, 3, 3, 3, 3, 4, 4, 5, 6, 7]);
        let controllers = *rng.pick(&[1, 1, 1, 1, 2, 3, 3, 3, 3, 3, 4, 5]);
        let is_static = rng.chance(1, 3);
        let is_changing = !is_static && controllers > 1 && rng.chance(1, 3);
        let replicas = brokers.min(*rng.pick(&[1, 2, 2, 3, 3, 3, 3, 3, 4]));
        Self {
            brokers,
            controllers,
            initial_voters: if is_changing {
                rng.between(1, controllers as u64) as usize
            } else {
                controllers
            },
            has_dedicated_controllers: controllers > brokers || rng.chance(1, 2),
            is_static,
            is_changing,
            racks: *rng.pick(&[0, 0, 2, 3]),
            log_dirs: *rng.pick(&[1, 1, 2, 3]),
            has_metadata_dir: rng.chance(1, 3),
            has_default_timeouts: rng.chance(1, 4),
            is_3_9,
            partitions: rng.between(1, 3) as i32,
            replicas,
            min_isr: replicas.min(*rng.pick(&[1, 2, 2])),
            is_synced: rng.chance(1, 2),
            allows_unclean: rng.chance(1, 12),
            has_small_segments: rng.chance(1, 3),
            ..Self::plain()
        }
    }

    /// Draws a small cluster that mostly has followers. Most fsync, so that remote log metadata is rarely lost.
    fn tiered(rng: &mut Rng) -> Self {
        let (replicas_min, is_synced) = (if rng.chance(1, 10) { 1 } else { 2 }, rng.chance(3, 4));
        let topology = loop {
            let drawn = Self::cluster(false, rng);
            if drawn.brokers <= 5 && drawn.replicas >= replicas_min {
                break Self {
                    is_synced,
                    allows_unclean: false,
                    has_small_segments: false,
                    ..drawn
                };
            }
        };
        if topology.brokers == 1 || rng.chance(3, 5) {
            return topology;
        }
        // An unclean election needs a leader that writes alone, and a quorum that outlives the other brokers.
        Self {
            allows_unclean: true,
            replicas: topology.brokers.min(3),
            min_isr: 1,
            has_dedicated_controllers: true,
            has_default_timeouts: false,
            ..topology
        }
    }

    /// Chooses how the cluster is operated. A separate generator keeps these draws from changing a seed's others.
    fn with_operations(self, profile: Profile, rng: &mut Rng) -> Self {
        let has_spare = self.brokers > self.replicas;
        let is_self_healing =
            rng.chance(if has_spare { 6 } else { 1 }, 10) && !profile.is_single_node();
        // With `min.insync.replicas=1`, the other broker leaves the ISR without joining the ELR.
        let may_lead_alone = (self.brokers, self.replicas, self.min_isr) == (2, 2, 1)
            && self.has_dedicated_controllers;
        let is_plain_cluster = matches!(profile, Profile::Cluster { .. });
        let has_observers = self.has_default_timeouts && self.brokers >= 3 && self.replicas > 1;
        let drawn = Self {
            is_self_healing,
            deletes_quorum_state: rng.chance(1, 3),
            cleaner_threads: rng.between(1, 4),
            mover_threads: rng.below(4),
            fetchers: rng.between(1, 4),
            tests_fast_failover: has_observers && !self.is_changing && rng.chance(1, 4),
            tests_frozen_leader: may_lead_alone && profile.tiering().is_none() && rng.chance(1, 3),
            traffic: Traffic::new(profile, rng),
            ..self
        };
        Self {
            has_fast_failover: drawn.tests_fast_failover || (has_observers && rng.chance(1, 2)),
            has_correlated_fault: is_plain_cluster && self.brokers > 1 && rng.chance(1, 5),
            has_recovery_timeout: is_plain_cluster && rng.chance(1, 5),
            ..drawn
        }
    }

    /// Gives a rejected node to some of the runs whose other voters are a majority. A separate generator keeps
    /// this draw from changing a seed's others.
    fn with_rejected_node(self, profile: Profile, seed: u64) -> Self {
        let has_spare_voter = self.controllers >= 3 && !self.is_changing;
        let has_exact_faults =
            self.tests_fast_failover || self.tests_frozen_leader || self.has_correlated_fault;
        let has_rejected_node = matches!(profile, Profile::Cluster { .. })
            && has_spare_voter
            && !has_exact_faults
            && Rng::new(seed ^ 0x7265_6a65_6374).chance(1, 4);
        Self { has_rejected_node, ..self }
    }

    /// Makes the run busy. Busy runs are few, so more of them have the options that operators use.
    fn with_load(self, profile: Profile, rng: &mut Rng) -> Self {
        let load = Load::new(profile, self.partitions, rng);
        // Producers pause while their acknowledgements wait for a slow fsync. Tiered runs need durable metadata.
        let may_sync =
            load.disk.fsync < SLOW_FSYNC || profile.tiering().is_some() || rng.chance(1, 3);
        Self {
            load: Some(load),
            log_dirs: *rng.pick(&[1, 2, 2, 3]),
            is_synced: self.is_synced && may_sync,
            has_recovery_timeout: profile.tiering().is_none() && rng.chance(3, 4),
            has_dedicated_controllers: self.has_dedicated_controllers || rng.chance(1, 3),
            tests_fast_failover: false,
            tests_frozen_leader: false,
            ..self
        }
    }

    /// Adds the edge cases, and the cleanup policies that they need.
    fn with_edge_cases(mut self, edge_cases: EdgeCases, profile: Profile, rng: &mut Rng) -> Self {
        // The checks of these runs rely on their exact faults.
        if self.tests_fast_failover || self.tests_frozen_leader {
            return self;
        }
        self.edge_cases = edge_cases;
        // The checks of these faults rely on knowing what overlaps them.
        self.edge_cases.has_log_damage &= !self.has_correlated_fault && !self.has_rejected_node;
        self.has_small_segments |= self.edge_cases.has_log_damage && rng.chance(1, 2);
        let compacted = if edge_cases.has_trims {
            CleanupPolicy::CompactAndDelete
        } else {
            CleanupPolicy::Compact
        };
        if self.load.is_some_and(|load| load.compacts_transactions) {
            self.journal_cleanup = compacted;
        }
        // A tiered topic cannot be compacted (KIP-405).
        if edge_cases.expires_deletes && profile.tiering().is_none() {
            self.journal_cleanup = compacted;
            if rng.chance(2, 3) {
                self.traffic.cleanup = compacted;
            }
        }
        self
    }

    /// The `cleanup.policy` of a cluster's topic. A coordinator's topic counts as compacted only if it rolls segments.
    pub(crate) fn cleanup(&self, topic: &str) -> CleanupPolicy {
        // An append rolls a segment whose first batch is unreadable or corrupt.
        let EdgeCases { expires_deletes, has_read_errors, has_log_damage, .. } = self.edge_cases;
        match topic {
            GROUPS | TRANSACTIONS if expires_deletes || has_read_errors || has_log_damage => {
                CleanupPolicy::Compact
            }
            TOPIC => self.traffic.cleanup,
            JOURNAL => self.journal_cleanup,
            _ => self.competitor(topic).map(|it| it.cleanup).unwrap_or_default(),
        }
    }

    /// Whether the tombstones and markers of a cluster's topic can expire during the run.
    pub(crate) fn expires_deletes(&self, topic: &str) -> bool {
        match self.competitor(topic) {
            Some(competitor) => competitor.expires_tombstones,
            None => self.edge_cases.expires_deletes && self.cleanup(topic).compacts(),
        }
    }

    fn competitor(&self, topic: &str) -> Option<&Competitor> {
        self.load.as_ref()?.competitor(topic)
    }

    pub(crate) const fn nodes(self) -> usize {
        if self.has_dedicated_controllers { self.brokers + self.controllers } else { self.brokers }
    }

    pub(crate) fn controllers(self) -> RangeInclusive<NodeId> {
        let before = if self.has_dedicated_controllers { self.brokers } else { 0 };
        before + 1..=before + self.controllers
    }

    pub(crate) fn is_controller(self, id: NodeId) -> bool {
        self.controllers().contains(&id)
    }

    pub(crate) fn rack(self, id: NodeId) -> Option<usize> {
        id.checked_rem(self.racks)
    }

    pub(crate) fn log_dirs(self) -> &'static [&'static str] {
        &LOG_DIRS[..self.log_dirs]
    }

    pub(crate) const fn metadata_dir(self) -> &'static str {
        if self.has_metadata_dir { METADATA_DIR } else { LOG_DIRS[0] }
    }

    /// The log directories and the metadata directory.
    pub(crate) fn dirs(self) -> Vec<&'static str> {
        let metadata = self.has_metadata_dir.then_some(METADATA_DIR);
        self.log_dirs().iter().copied().chain(metadata).collect()
    }

    /// The time within which the cluster must make progress again after a fault. It covers a 30 s request
    /// timeout, 1.5 times `replica.lag.time.max.ms`, a broker session timeout and client retries.
    pub(crate) const fn failover_time(self) -> u64 {
        if self.has_default_timeouts { 90 * SECOND } else { 45 * SECOND }
    }

    pub(crate) fn config(self, profile: Profile, id: NodeId) -> BrokerConfig {
        let mut lines = self.roles(id);
        lines.push(SETTINGS.to_owned());
        lines.push(format!("node.id={id}"));
        lines.push(format!("num.replica.fetchers={}", self.fetchers));
        lines.push(format!("log.dirs={}", self.log_dirs().join(",")));
        lines.extend(self.has_metadata_dir.then(|| format!("metadata.log.dir={METADATA_DIR}")));
        lines.extend(self.rack(id).map(|rack| format!("broker.rack=rack-{rack}")));
        lines.extend(self.is_self_healing.then(|| SELF_HEALING.to_owned()));
        lines.push(format!("ottla.fast.failover.enable={}", self.has_fast_failover));
        let recovery_timeout = if self.has_recovery_timeout { 3000 } else { -1 };
        lines.push(format!("ottla.unclean.recovery.timeout.ms={recovery_timeout}"));
        lines.push(format!("log.cleaner.threads={}", self.cleaner_threads));
        lines.push(format!("replica.fetch.max.bytes={}", self.traffic.follower_limit));
        lines.extend(
            self.traffic.cleanup.compacts().then(|| "log.cleaner.backoff.ms=700".to_owned()),
        );
        lines.extend(self.edge_cases.broker_settings().into_iter().map(str::to_owned));
        if self.mover_threads > 0 {
            lines.push(format!("num.replica.alter.log.dirs.threads={}", self.mover_threads));
        }
        if !self.has_default_timeouts {
            lines.push(SHORT_TIMEOUTS.to_owned());
            for group in ["consumer", "share", "streams"] {
                for bound in ["", "min."] {
                    lines.push(format!("group.{group}.{bound}heartbeat.interval.ms=500"));
                    lines.push(format!("group.{group}.{bound}session.timeout.ms=3000"));
                }
            }
        }
        let loaded = if let Profile::SingleNode { is_transactional } = profile {
            lines.push(SINGLE_NODE_SETTINGS.to_owned());
            lines.push(format!("metadata.log.dir={}", self.metadata_dir()));
            lines.extend(is_transactional.then(|| SINGLE_NODE_TXN_SETTINGS.to_owned()));
            // A single node syncs by default.
            lines.extend(
                (!self.is_synced).then(|| format!("log.flush.interval.messages={}", i64::MAX)),
            );
            let text = lines.join("\n");
            let overrides: Vec<_> = text.lines().filter_map(|line| line.split_once('=')).collect();
            BrokerConfig::load(None, &overrides)
        } else {
            let settings = profile.tiering().map(|tiering| tiering.broker_settings(self));
            let settings = [self.load.map(|load| load.broker_settings()), settings];
            let overrides: Vec<_> = settings
                .iter()
                .flatten()
                .flatten()
                .map(|(name, value)| (*name, value.as_str()))
                .collect();
            BrokerConfig::load(Some(&lines.join("\n")), &overrides)
        };
        loaded.expect("a valid configuration").0
    }

    /// The lines of `server.properties` that set a node's roles, listeners and quorum.
    fn roles(self, id: NodeId) -> Vec<String> {
        let (mut roles, mut listeners) = (Vec::new(), Vec::new());
        if self.is_controller(id) {
            roles.push("controller");
            listeners.push(format!("CONTROLLER://localhost:{}", Address::controller(id).port()));
        }
        if id <= self.brokers {
            roles.push("broker");
            listeners.push(format!("PLAINTEXT://localhost:{}", Address::broker(id).port()));
        }
        let address = |id| format!("localhost:{}", Address::controller(id).port());
        let quorum = if self.is_static {
            let voters = self.controllers().map(|id| format!("{id}@{}", address(id)));
            format!("controller.quorum.voters={}", voters.collect::<Vec<_>>().join(","))
        } else {
            let servers = self.controllers().map(address).collect::<Vec<_>>();
            format!("controller.quorum.bootstrap.servers={}", servers.join(","))
        };
        let listeners = listeners.join(",");
        vec![
            format!("process.roles={}", roles.join(",")),
            format!("listeners={listeners}"),
            format!("advertised.listeners={listeners}"),
            quorum,
        ]
    }

    /// The initial voters, given the id of each node's metadata directory.
    pub(crate) fn voters(self, directory: impl Fn(NodeId) -> Uuid) -> VoterSet {
        let voter = |id: NodeId| Voter {
            key: ReplicaKey { id: BrokerId(id as i32), directory_id: directory(id) },
            endpoints: vec![Endpoint {
                listener: "CONTROLLER".to_owned(),
                host: "localhost".to_owned(),
                port: Address::controller(id).port(),
            }],
            kraft_versions: (0, 1),
        };
        VoterSet::new(self.controllers().take(self.initial_voters).map(voter))
    }

    /// The bootstrap snapshot. For a controller that joins later, `voters` is empty.
    pub(crate) fn bootstrap(self, voters: &VoterSet, transaction_version: i16) -> Vec<u8> {
        let mut levels = if self.is_3_9 { LEVELS_3_9.to_vec() } else { Vec::new() };
        levels.push(("transaction.version", transaction_version));
        startup::bootstrap((!self.is_static).then_some(voters), &levels)
    }
}
