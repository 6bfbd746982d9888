//! Metrics for replicas, partition leaders, brokers and the metadata quorum.

use ottla_broker::{Broker, Partition};
use ottla_metadata::{Image, PartitionImage};

use crate::metrics::Page;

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
    page.gauge("kafka_server_replicamanager_partitioncount", "Partitions on this broker.", local);
    let help = "Partitions that this broker leads.";
    page.gauge("kafka_server_replicamanager_leadercount", help, counts.led);
    let name = "kafka_server_replicamanager_underreplicatedpartitions";
    let help = "Under-replicated partitions that this broker leads.";
    page.gauge(name, help, counts.under_replicated);
    let help = "Partitions that this broker leads with an ISR below min.insync.replicas.";
    page.gauge("kafka_server_replicamanager_underminisrpartitioncount", help, counts.under_min_isr);
    let help = "Partitions that this broker leads with an ISR at min.insync.replicas.";
    page.gauge("kafka_server_replicamanager_atminisrpartitioncount", help, counts.at_min_isr);
    let help = "Offline replicas on this broker.";
    page.gauge("kafka_server_replicamanager_offlinereplicacount", help, counts.offline);
    page.gauge("kafka_log_logmanager_offlinelogdirectorycount", "Offline log directories.", failed);
    let topics = image.topics().count();
    page.gauge("kafka_controller_kafkacontroller_globaltopiccount", "Topics.", topics);
    page.gauge("kafka_controller_kafkacontroller_globalpartitioncount", "Partitions.", counts.all);
    let help = "Partitions without an available leader.";
    page.gauge("kafka_controller_kafkacontroller_offlinepartitionscount", help, counts.leaderless);
    let name = "kafka_controller_kafkacontroller_preferredreplicaimbalancecount";
    let help = "Partitions whose leader is not the preferred replica.";
    page.gauge(name, help, counts.not_preferred);
    let name = "kafka_controller_kafkacontroller_activebrokercount";
    let help = "Registered brokers that are unfenced.";
    page.gauge(name, help, image.broker_count() - fenced);
    let help = "Registered brokers that are fenced.";
    page.gauge("kafka_controller_kafkacontroller_fencedbrokercount", help, fenced);
    changes(page, broker);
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
            if let Some(local) = local.filter(|_| leads) {
                counts.add_led(partition, local.topic_config().min_insync_replicas);
            }
        }
    }
    counts
}

impl Counts {
    fn add_led(&mut self, partition: &PartitionImage, min_isr: i32) {
        let (in_sync, all) = (partition.isr.len(), partition.replicas.len());
        let min_isr = usize::try_from(min_isr).unwrap_or(1).min(all);
        self.led += 1;
        // Replicas that a reassignment is adding do not make the partition under-replicated.
        self.under_replicated += usize::from(in_sync < all - partition.adding.len());
        self.under_min_isr += usize::from(in_sync < min_isr);
        self.at_min_isr += usize::from(in_sync == min_isr);
    }
}

/// Renders the ISR change and leader election counters, and the maximum follower lag.
fn changes(page: &mut Page, broker: &Broker) {
    let metrics = &broker.metrics;
    let help = "ISR shrinks of partitions that this broker leads.";
    page.counter("kafka_server_replicamanager_isrshrinks_total", help, metrics.isr_shrinks.get());
    let help = "ISR expansions of partitions that this broker leads.";
    page.counter("kafka_server_replicamanager_isrexpands_total", help, metrics.isr_expands.get());
    let name = "kafka_controller_controllerstats_uncleanleaderelections_total";
    let help = "Unclean leader elections in the cluster.";
    page.counter(name, help, metrics.unclean_elections.get());
    // Kafka's metric is a timer, but Ottla does not time elections separately, so it reports only the count.
    let name = "kafka_controller_controllerstats_leaderelectionrateandtimems";
    page.head(name, "summary", "Partition leader elections in the cluster.");
    page.sample(&format!("{name}_count"), &[], metrics.leader_elections.get());
    let name = "kafka_server_replicafetchermanager_maxlag";
    let help = "Maximum lag of a follower replica on this broker, in committed records.";
    page.gauge_by(name, help, "clientId", [("Replica", broker.replica_lag())]);
}

/// Renders this node's view of the metadata quorum.
fn quorum(page: &mut Page, broker: &Broker) {
    // The leader's address is not needed, so the listener name is empty.
    let leader = broker.quorum.leader("");
    let high_watermark = broker.quorum.describe(broker.env().now()).high_watermark;
    let is_active = u8::from(leader.id == broker.node_id());
    let help = "1 on the active controller, otherwise 0.";
    page.gauge("kafka_controller_kafkacontroller_activecontrollercount", help, is_active);
    let help = "Node id of the metadata quorum leader; -1 if unknown.";
    page.gauge("kafka_server_raftmetrics_current_leader", help, leader.id.0);
    let help = "Current epoch of the metadata quorum.";
    page.gauge("kafka_server_raftmetrics_current_epoch", help, leader.epoch.0);
    let help = "High watermark of the metadata log; -1 if unknown.";
    page.gauge("kafka_server_raftmetrics_high_watermark", help, high_watermark.0);
}
