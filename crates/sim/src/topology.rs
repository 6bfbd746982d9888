//! The topology and configuration that a seed draws.

use std::ops::RangeInclusive;

use ottla_config::BrokerConfig;
use ottla_protocol::Uuid;
use ottla_protocol::ids::BrokerId;
use ottla_raft::{Endpoint, ReplicaKey, Voter, VoterSet};
use ottla_testkit::Rng;

use super::network::Place;
use super::{NodeId, SECOND};
use crate::node;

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

/// The nodes of a run. Brokers are numbered from 1, and dedicated controllers follow them.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shape {
    pub(super) brokers: usize,
    controllers: usize,
    initial_voters: usize,
    has_dedicated_controllers: bool,
    /// `controller.quorum.voters` names the voters; otherwise the metadata log does.
    pub(super) is_static: bool,
    /// Controllers join and leave the quorum.
    pub(super) is_changing: bool,
    /// Zero if brokers have no rack.
    racks: usize,
    log_dirs: usize,
    has_metadata_dir: bool,
    pub(super) has_default_timeouts: bool,
    pub(super) is_3_9: bool,
    /// The partition count of the non-transactional topic.
    pub(super) partitions: i32,
    pub(super) replicas: usize,
    pub(super) min_isr: usize,
    /// Replicas fsync before they acknowledge.
    pub(super) is_synced: bool,
    /// The non-transactional topic allows unclean elections.
    pub(super) allows_unclean: bool,
    pub(super) has_small_segments: bool,
}

impl Shape {
    pub(super) fn new(is_3_9: bool, rng: &mut Rng) -> Self {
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
        }
    }

    pub(super) const fn nodes(self) -> usize {
        if self.has_dedicated_controllers { self.brokers + self.controllers } else { self.brokers }
    }

    pub(super) fn controllers(self) -> RangeInclusive<NodeId> {
        let before = if self.has_dedicated_controllers { self.brokers } else { 0 };
        before + 1..=before + self.controllers
    }

    pub(super) fn is_controller(self, id: NodeId) -> bool {
        self.controllers().contains(&id)
    }

    pub(super) fn rack(self, id: NodeId) -> Option<usize> {
        id.checked_rem(self.racks)
    }

    pub(super) fn log_dirs(self) -> &'static [&'static str] {
        &LOG_DIRS[..self.log_dirs]
    }

    pub(super) const fn metadata_dir(self) -> &'static str {
        if self.has_metadata_dir { METADATA_DIR } else { LOG_DIRS[0] }
    }

    /// The log directories and the metadata directory.
    pub(super) fn dirs(self) -> Vec<&'static str> {
        let metadata = self.has_metadata_dir.then_some(METADATA_DIR);
        self.log_dirs().iter().copied().chain(metadata).collect()
    }

    /// The time in which the cluster must work around a fault: a 30 s request timeout, 1.5 times
    /// `replica.lag.time.max.ms`, a broker session and client retries.
    pub(super) const fn failover_time(self) -> u64 {
        if self.has_default_timeouts { 90 * SECOND } else { 45 * SECOND }
    }

    pub(super) fn config(self, id: NodeId) -> BrokerConfig {
        let mut lines = self.roles(id);
        lines.push(SETTINGS.to_owned());
        lines.push(format!("node.id={id}"));
        lines.push(format!("log.dirs={}", self.log_dirs().join(",")));
        lines.extend(self.has_metadata_dir.then(|| format!("metadata.log.dir={METADATA_DIR}")));
        lines.extend(self.rack(id).map(|rack| format!("broker.rack=rack-{rack}")));
        if !self.has_default_timeouts {
            lines.push(SHORT_TIMEOUTS.to_owned());
            for group in ["consumer", "share", "streams"] {
                for bound in ["", "min."] {
                    lines.push(format!("group.{group}.{bound}heartbeat.interval.ms=500"));
                    lines.push(format!("group.{group}.{bound}session.timeout.ms=3000"));
                }
            }
        }
        BrokerConfig::load(Some(&lines.join("\n")), &[]).expect("a valid configuration").0
    }

    /// The lines of `server.properties` that say what a node is.
    fn roles(self, id: NodeId) -> Vec<String> {
        let (mut roles, mut listeners) = (Vec::new(), Vec::new());
        if self.is_controller(id) {
            roles.push("controller");
            listeners.push(format!("CONTROLLER://localhost:{}", Place::controller(id).port()));
        }
        if id <= self.brokers {
            roles.push("broker");
            listeners.push(format!("PLAINTEXT://localhost:{}", Place::broker(id).port()));
        }
        let address = |id| format!("localhost:{}", Place::controller(id).port());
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
    pub(super) fn voters(self, directory: impl Fn(NodeId) -> Uuid) -> VoterSet {
        let voter = |id: NodeId| Voter {
            key: ReplicaKey { id: BrokerId(id as i32), directory_id: directory(id) },
            endpoints: vec![Endpoint {
                listener: "CONTROLLER".to_owned(),
                host: "localhost".to_owned(),
                port: Place::controller(id).port(),
            }],
            kraft_versions: (0, 1),
        };
        VoterSet::new(self.controllers().take(self.initial_voters).map(voter))
    }

    /// The bootstrap snapshot. That of a controller which joins later has no voters.
    pub(super) fn bootstrap(self, voters: &VoterSet, transaction_version: i16) -> Vec<u8> {
        let mut levels = if self.is_3_9 { LEVELS_3_9.to_vec() } else { Vec::new() };
        levels.push(("transaction.version", transaction_version));
        node::bootstrap((!self.is_static).then_some(voters), &levels)
    }
}
