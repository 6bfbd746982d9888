//! Metrics for replicas, partition leaders, brokers and the metadata quorum.

use ottla_broker::{Broker, Partition};
use ottla_metadata::{Image, PartitionImage};

use crate::metrics::{Labels, Page, declared};

/// Partition counts by replication state.
#[derive(Debug, Default)]
struct Counts {
    all: usize,
    leaderless: usize,
    not_preferred: usize,
    /// The number of partitions that this broker leads. The next three fields count only these partitions.
    led: usize,
    under_replicated: usize,
    under_min_isr: usize,
    at_min_isr: usize,
    /// The replicas assigned to this broker that are not open or whose log directory is offline.
    offline: usize,
}

pub(super) fn render(page: &mut Page, broker: &Broker) {
    let image = broker.image();
    let counts = count(broker, &image);
    let directories = broker.directories().iter();
    let failed = directories.filter(|directory| directory.offline().is_some()).count();
    let fenced = image.brokers().filter(|broker| broker.fenced).count();
    let local = broker.partitions.all().len();
    page.single(declared::PARTITION_COUNT, local);
    page.single(declared::LEADER_COUNT, counts.led);
    page.single(declared::UNDER_REPLICATED_PARTITIONS, counts.under_replicated);
    page.single(declared::UNDER_MIN_ISR_PARTITIONS, counts.under_min_isr);
    page.single(declared::AT_MIN_ISR_PARTITIONS, counts.at_min_isr);
    page.single(declared::OFFLINE_REPLICAS, counts.offline);
    page.single(declared::OFFLINE_DIRECTORIES, failed);
    let topics = image.topics().count();
    page.single(declared::GLOBAL_TOPICS, topics);
    page.single(declared::GLOBAL_PARTITIONS, counts.all);
    page.single(declared::OFFLINE_PARTITIONS, counts.leaderless);
    page.single(declared::PREFERRED_REPLICA_IMBALANCE, counts.not_preferred);
    page.single(declared::ACTIVE_BROKERS, image.broker_count() - fenced);
    page.single(declared::FENCED_BROKERS, fenced);
    let elections = broker.metrics.leader_elections.get();
    page.family(declared::LEADER_ELECTIONS).suffixed("_count", &Labels::new([]), elections);
    page.family(declared::FOLLOWER_MAX_LAG).sample(["Replica"], broker.replica_lag());
    quorum(page, broker);
}

/// Counts the partitions in the metadata image. One that this broker leads from an offline log directory
/// counts as leaderless.
fn count(broker: &Broker, image: &Image) -> Counts {
    let me = broker.node_id();
    let is_offline = |partition: &Partition| partition.directory().offline().is_some();
    let mut counts = Counts::default();
    for topic in image.topics() {
        for (index, partition) in topic.partitions() {
            counts.all += 1;
            counts.not_preferred += usize::from(partition.leader != partition.preferred_leader());
            let is_alive = image.is_alive(partition.leader);
            if !partition.replicas.contains(&me) {
                counts.leaderless += usize::from(!is_alive);
                continue;
            }
            let local = broker.partitions.get(topic.id, index.0);
            let local = local.as_deref().filter(|local| !is_offline(local));
            counts.offline += usize::from(local.is_none());
            let leads = partition.leader == me;
            counts.leaderless += usize::from(!is_alive || (leads && local.is_none()));
            if leads && let Some(local) = local {
                counts.add_led(partition, local.topic_settings().min_insync_replicas);
            }
        }
    }
    counts
}

impl Counts {
    fn add_led(&mut self, partition: &PartitionImage, min_isr: i32) {
        let (in_sync, all) = (partition.isr.len(), partition.replicas.len());
        let min_isr = usize::try_from(min_isr).unwrap_or(1).min(partition.min_isr_max());
        self.led += 1;
        // Replicas that a reassignment is adding do not make the partition under-replicated.
        self.under_replicated += usize::from(in_sync < all - partition.adding.len());
        self.under_min_isr += usize::from(in_sync < min_isr);
        self.at_min_isr += usize::from(in_sync == min_isr);
    }
}

/// Renders this node's view of the metadata quorum.
fn quorum(page: &mut Page, broker: &Broker) {
    // The leader's address is not needed, so the listener name is empty.
    let leader = broker.quorum.leader("");
    let high_watermark = broker.quorum.describe(broker.env().now()).high_watermark;
    let is_active = u8::from(leader.id == broker.node_id());
    page.single(declared::ACTIVE_CONTROLLERS, is_active);
    page.single(declared::RAFT_LEADER, leader.id.0);
    page.single(declared::RAFT_EPOCH, leader.epoch.0);
    page.single(declared::RAFT_HIGH_WATERMARK, high_watermark.0);
}
