//! The replica manager: the leader's and the follower's side of replication for all local replicas.
//!
//! Lock order: the ISR proposals, then a partition, then its directory's locks. The ISR proposals also stay locked
//! during [`ControllerClient::submit_command`]. The fetchers precede the replica registry and a directory's locks, and
//! are never held with a partition. The other locks are leaves.
//!
//! Kafka's counterpart is `ReplicaManager`, without its handling of client requests.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::partition::{Directory, Endangered, Partition};
use crate::repair::{RepairStep, Repairs};
use ottla_metadata::Image;
use ottla_protocol::Uuid;
use ottla_protocol::ids::{Monotonic, Now};
use ottla_protocol::messages::BrokerHeartbeatRequest;
use ottla_runtime::rpc::{ControllerClient, PeerClient, Sender};
use ottla_runtime::{MetadataCache, Scheduler};

use crate::Partitions;
use crate::directory_failures::DirectoryFailures;
use crate::fetch_delay::Followers;
use crate::follower_fetch::{Fetched, Fetchers, RemoteLogs, Truncation};
use crate::isr::Proposals;
use crate::leaderless::Leaderless;
use crate::throttle::Throttles;
use crate::unreadable_followers::UnreadableFollowers;

/// The `partition_max_bytes` with which a follower reports that it cannot store records. The follower still
/// learns the high watermark and the log start offset, so DeleteRecords can free its disk space.
pub const STALLED_FETCH_BYTES: i32 = 0;

/// The `replica_id` of a Fetch for the stored bytes of committed batches, from any replica. Repairs use it.
pub const DEBUGGING_REPLICA_ID: i32 = -2;

/// The log manager's operations that replication calls.
pub trait LocalLogs: Send + Sync {
    /// Returns the log directories, in the order of the configuration.
    fn directories(&self) -> &[Arc<Directory>];
    /// Runs a flush that the partition has requested. Blocks.
    fn flush(&self, partition: &Arc<Partition>);
    /// Copies the records that a truncation is about to remove. Returns false if the truncation must
    /// wait. Blocks.
    fn keep_truncated(&self, partition: &Partition, records: Endangered) -> bool;
    /// Queues a write of the directory's log start offset checkpoint.
    fn request_log_start_checkpoint(&self, directory: &Directory);
    /// Writes the recovery point and log start offset checkpoints of one log directory. Returns
    /// whether both are up to date. Blocks.
    fn checkpoint_directory(&self, directory: &Directory) -> bool;
}

/// The replica manager's blocking work.
pub enum ReplicationJob {
    /// Runs [`ReplicaManager::replicate`].
    Replicate(Fetched),
    /// Truncates or rebuilds a follower's log whose fetch offset is outside the leader's log.
    Truncate(Truncation),
    /// Runs [`LocalLogs::flush`], then [`ReplicaManager::on_flushed`].
    Flush(Arc<Partition>),
    /// Examines or repairs a damaged replica.
    Repair(RepairStep),
}

/// Maintains the ISR of the partitions that this broker leads, and fetches those that it follows.
pub struct ReplicaManager {
    pub(crate) runtime: Arc<dyn Scheduler<ReplicationJob>>,
    pub(crate) cache: Arc<MetadataCache>,
    peers: PeerClient<Self>,
    pub(crate) controller: Arc<dyn ControllerClient>,
    pub(crate) logs: Arc<dyn LocalLogs>,
    /// `None` on a broker without tiered storage.
    pub(crate) remote: Option<Arc<dyn RemoteLogs>>,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) proposals: Proposals,
    followers: Followers,
    unreadable_followers: UnreadableFollowers,
    pub(crate) fetchers: Fetchers,
    pub(crate) throttles: Throttles,
    leaderless: Leaderless,
    failures: DirectoryFailures,
    pub(crate) repairs: Repairs,
}

impl ReplicaManager {
    /// Creates a manager. It fetches nothing until [`ReplicaManager::on_topics_changed`] is called.
    pub fn new(
        runtime: Arc<dyn Scheduler<ReplicationJob>>,
        cache: Arc<MetadataCache>,
        peers: PeerClient<Self>,
        controller: Arc<dyn ControllerClient>,
        logs: Arc<dyn LocalLogs>,
        partitions: Arc<Partitions>,
    ) -> Self {
        let (proposals, followers, throttles, leaderless) = <_>::default();
        let fetchers = Fetchers::new(&cache);
        Self {
            runtime,
            cache,
            peers,
            controller,
            logs,
            remote: None,
            partitions,
            proposals,
            followers,
            unreadable_followers: UnreadableFollowers::default(),
            fetchers,
            throttles,
            leaderless,
            failures: DirectoryFailures::default(),
            repairs: Repairs::default(),
        }
    }

    /// Lets followers of tiered partitions rebuild their logs from remote storage.
    #[must_use]
    pub fn with_remote_logs(self, remote: Option<Arc<dyn RemoteLogs>>) -> Self {
        Self { remote, ..self }
    }

    /// Runs a job. Blocks.
    #[inline]
    pub fn run(&self, job: ReplicationJob) {
        match job {
            ReplicationJob::Replicate(fetched) => self.replicate(fetched),
            ReplicationJob::Truncate(truncation) => self.run_truncation(truncation),
            ReplicationJob::Repair(step) => self.run_repair(step),
            ReplicationJob::Flush(partition) => {
                self.logs.flush(&partition);
                self.on_flushed(&partition);
            }
        }
    }

    /// Starts the ISR changes, follower fetches and repairs that are due, and wakes the requests of failed directories.
    /// Returns the next deadline.
    pub fn tick(&self, now: Now) -> Monotonic {
        (self.failures.wake_requests(self.logs.directories(), &self.partitions, now.monotonic))
            .min(self.proposals.tick(self, now))
            .min(self.fetch_from_leaders(now))
            .min(self.start_repairs(now.monotonic))
    }

    /// Starts and stops fetching to match the current leaders of `topics`. Returns whether any has a
    /// leaderless local replica, whose log position a heartbeat must report.
    pub fn on_topics_changed(&self, image: &Image, topics: &BTreeSet<Uuid>) -> bool {
        self.follow_leaders(image, topics.iter().copied());
        self.leaderless.update(image, topics, &self.partitions, self.cache.node_id())
    }

    /// Applies changed broker and topic settings to the fetchers, and resumes throttled fetches.
    pub fn on_config_changed(&self) {
        self.reconfigure_fetchers();
    }

    /// Adds the log positions of leaderless replicas to a heartbeat, for unclean recovery (KIP-966).
    pub fn attach_log_positions(&self, request: &mut BrokerHeartbeatRequest) {
        self.leaderless.attach(request);
    }

    /// Returns the state that decides how long responses to follower fetches are delayed.
    pub fn followers(&self) -> &Followers {
        &self.followers
    }

    /// Returns the state of the repairs.
    pub fn repairs(&self) -> &Repairs {
        &self.repairs
    }

    /// Returns the reports of the followers with bad sectors.
    pub fn unreadable_followers(&self) -> &UnreadableFollowers {
        &self.unreadable_followers
    }
}

impl Sender for ReplicaManager {
    fn peers(&self) -> &PeerClient<Self> {
        &self.peers
    }
}
