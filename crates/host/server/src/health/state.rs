//! Converts the metadata image and this node's own issues into the health model's types.

use std::sync::Arc;

use ottla_broker::Broker;
use ottla_config::keys;
use ottla_health::{
    ClusterState, Issue, LogDir, MissingReplica, Node, NodeReport, Partition, PartitionName,
    Reason, Space, WireReport,
};
use ottla_metadata::names::is_internal_topic;
use ottla_metadata::{ConfigResource, Image, PartitionImage};
use ottla_protocol::ids::BrokerId;
use parking_lot::Mutex;

/// The number of issues that a node sends to others, the most severe first.
const SENT_ISSUES_MAX: usize = 30;

/// The last result of [`of_image`], which visits every partition of the cluster, with its arguments.
#[derive(Default)]
pub(super) struct LayoutCache(Mutex<Option<Arc<Layout>>>);

struct Layout {
    image: Arc<Image>,
    default_min_isr: usize,
    state: ClusterState,
}

impl LayoutCache {
    /// The brokers and partitions of an image.
    pub(super) fn get(&self, image: Arc<Image>, default_min_isr: usize) -> ClusterState {
        let cached = self.0.lock().clone().filter(|cached| {
            cached.default_min_isr == default_min_isr && cached.image.shares_layout_with(&image)
        });
        let layout = cached.unwrap_or_else(|| {
            let state = of_image(&image, default_min_isr);
            let layout = Arc::new(Layout { image, default_min_isr, state });
            let _replaced = self.0.lock().replace(Arc::clone(&layout));
            layout
        });
        layout.state.clone()
    }
}

/// This node's directories and issues.
pub(super) fn own_report(broker: &Broker) -> NodeReport {
    let issues = broker.health_issues().into_iter().map(|issue| Issue {
        cause: issue.cause.name().to_owned(),
        is_critical: issue.is_critical(),
        since_ms: Some(issue.since.0),
        count: issue.count,
        subject: issue.subject,
        message: issue.message,
    });
    let usage = broker.disk_usage();
    let directories = broker.directories().iter().map(|directory| {
        let space = usage.iter().find(|space| space.path == directory.path);
        LogDir {
            path: directory.path.display().to_string(),
            is_failed: directory.offline().is_some(),
            space: space
                .map(|space| Space { free_bytes: space.available, total_bytes: space.total }),
        }
    });
    NodeReport { directories: directories.collect(), issues: issues.collect() }
}

/// This node's report as it is sent to others, without what it knows about them.
pub(super) fn own_wire_report(broker: &Broker) -> WireReport {
    let mut report = own_report(broker);
    report.issues.sort_by_key(|issue| {
        (!issue.is_critical, ottla_health::cause::find(&issue.cause).is_none())
    });
    report.issues.truncate(SENT_ISSUES_MAX);
    WireReport {
        node: broker.node_id().0,
        report,
        min_isr: min_isr(broker),
        ..WireReport::default()
    }
}

/// This node's default for `min.insync.replicas`.
pub(super) fn min_isr(broker: &Broker) -> usize {
    usize::try_from(broker.config().get(keys::MIN_INSYNC_REPLICAS)).unwrap_or(1)
}

/// The brokers and partitions of an image. Allocates only for unhealthy partitions and internal topics.
fn of_image(image: &Image, default_min_isr: usize) -> ClusterState {
    use ottla_health::Broker::{Down, Up};
    let nodes =
        image.brokers().map(|one| (one.id.0, Node::broker(if one.fenced { Down } else { Up })));
    let mut state = ClusterState {
        nodes: nodes.collect(),
        topics: image.topic_count(),
        ..ClusterState::default()
    };
    for topic in image.topics() {
        let is_internal = is_internal_topic(&topic.name)
            || &*topic.name == ottla_config::REMOTE_LOG_METADATA_TOPIC;
        let mut min_isr = None;
        for (index, part) in topic.partitions() {
            let missing: Vec<_> =
                part.replicas.iter().filter_map(|id| missing_replica(image, part, *id)).collect();
            let leader = part.leader().filter(|leader| image.is_alive(*leader));
            if missing.is_empty() && leader.is_some() && !is_internal {
                continue;
            }
            for one in &missing {
                state.nodes.entry(one.node).or_insert_with(|| Node::broker(Down));
            }
            let min_isr = *min_isr.get_or_insert_with(|| {
                let value =
                    image.config_value(&ConfigResource::topic(&topic.name), "min.insync.replicas");
                value.and_then(|value| value.trim().parse().ok()).unwrap_or(default_min_isr)
            });
            state.partitions.push(Partition {
                name: PartitionName::new(&*topic.name, index.0),
                leader: leader.map_or(-1, |leader| leader.0),
                replicas: part.replicas.iter().map(|id| id.0).collect(),
                isr: part.isr.iter().map(|id| id.0).collect(),
                min_isr: min_isr.min(part.min_isr_max()),
                missing,
            });
        }
    }
    state
}

fn missing_replica(image: &Image, part: &PartitionImage, id: BrokerId) -> Option<MissingReplica> {
    let why = if !image.is_alive(id) {
        Reason::NodeDown
    } else if part.isr.contains(&id) {
        return None;
    } else if image.has_lost(part, id) {
        Reason::Directory(Vec::new())
    } else {
        Reason::Lag
    };
    Some(MissingReplica { node: id.0, why, is_moving: part.adding.contains(&id), behind: None })
}
