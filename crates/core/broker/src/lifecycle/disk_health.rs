//! Handles this broker's full, hung and failed disks.
//!
//! The broker hands over the affected leaderships ([`Handover`]), and reports its disks in each heartbeat.
//! The controller decides whether to fence it. Only then does the broker withdraw: it closes its client
//! connections, because its metadata may be stale. Under a controller that ignores the reports, such as
//! Kafka's, a blocked broker requests its own fencing. Such a controller cannot replace the leader of a partly
//! unreadable log either, so the broker then takes that log's directory offline.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_config::keys;
use ottla_metadata::{Demand, DiskCondition, DiskReport, Image, UnreadableReplicas};
use ottla_protocol::Uuid;
use ottla_protocol::ids::{Monotonic, Now};
use ottla_protocol::messages::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use ottla_protocol::private_tags::PrivateField;
use ottla_replication::LocalLogs;
use ottla_replication::partition::{Directory, PartitionId};

use super::NodeLifecycle;
use super::handover::Handover;
use crate::observability::health::NodeCause;

/// How long writes to the metadata log may fail before the broker's metadata counts as stale.
const METADATA_STALE_AFTER: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct DiskHealth {
    handover: Handover,
    /// The time at which each offline log directory was first detected.
    failed: BTreeMap<Uuid, Monotonic>,
    report: DiskReport,
    /// Whether the controller ignored the last report.
    is_report_ignored: bool,
    unreadable: UnreadableReplicas,
    /// Whether the controller ignored the last list of unreadable replicas.
    is_unreadable_ignored: bool,
    wants_fence: bool,
    is_withdrawn: bool,
}

impl DiskHealth {
    /// Whether the controller has fenced this broker because of its disks.
    pub(super) fn is_withdrawn(&self) -> bool {
        self.is_withdrawn
    }

    /// Checks the disks, at least once per heartbeat. Returns whether a heartbeat must be sent immediately.
    pub(super) fn check(&mut self, node: &NodeLifecycle, now: Now) -> bool {
        let timeout_ms = node.cache.config().get(keys::LOG_DIR_FAILURE_TIMEOUT_MS);
        let timeout = Duration::from_millis(timeout_ms.unsigned_abs());
        let before = (self.failed.len(), self.wants_fence);
        let condition = match node.quorum.write_failing_since() {
            Some(since) if now.monotonic.since(since) >= METADATA_STALE_AFTER => {
                DiskCondition::Blocked
            }
            Some(_) => DiskCondition::Impaired,
            None => DiskCondition::Working,
        };
        let unreadable = node.logs.review_damage(node.replicas.repairs(), now);
        if self.is_unreadable_ignored {
            for (id, demand) in &unreadable.0 {
                fail_directory_if_replaceable(node, *id, *demand);
            }
        }
        node.replicas.unreadable_followers().set_own(unreadable.clone());
        let mut report = DiskReport { condition, stalled: Vec::new() };
        for directory in node.logs.directories() {
            let stall = node.runtime.disk_stall(&directory.path);
            let blocks = stall >= timeout / 2
                && (node.runtime.disk_stall_blocks(&directory.path)
                    || directory.blocks_partition());
            directory.set_hung(blocks);
            report_hung(node, directory, stall >= timeout / 2, now);
            // Report a stall long before acting on it, so that the controller knows of those that began
            // a little later on other brokers.
            if node.logs.is_unresponsive(&directory.path) || directory.is_stalled() {
                report.stalled.push(directory.id);
            }
            if stall >= timeout {
                let condition =
                    if blocks { DiskCondition::Blocked } else { DiskCondition::Impaired };
                report.condition = report.condition.max(condition);
            }
            self.check_reported(node, directory, timeout, now.monotonic);
        }
        self.handover.tick(node, now);
        self.wants_fence = self.is_report_ignored
            && (report.condition == DiskCondition::Blocked || self.handover.is_unsupported())
            && (self.wants_fence || is_replaceable(node, &node.cache.image()));
        let has_changed = report != self.report
            || unreadable != self.unreadable
            || before != (self.failed.len(), self.wants_fence);
        self.report = report;
        self.unreadable = unreadable;
        // This call can only end a withdrawal. Starting one needs a heartbeat response that confirms the fencing.
        self.update_withdrawal(self.is_withdrawn);
        has_changed
    }

    pub(super) fn attach(&self, request: &mut BrokerHeartbeatRequest) {
        request.want_fence = self.wants_fence;
        self.report.attach(request);
        self.unreadable.attach(&mut request.unknown_tagged_fields);
    }

    pub(super) fn on_heartbeat_response(&mut self, response: &BrokerHeartbeatResponse) {
        self.is_report_ignored = !DiskReport::is_supported(response);
        self.is_unreadable_ignored = !UnreadableReplicas::is_in(&response.unknown_tagged_fields);
        self.update_withdrawal(response.is_fenced);
    }

    fn update_withdrawal(&mut self, is_fenced: bool) {
        let withdraws =
            is_fenced && (self.wants_fence || self.report.condition != DiskCondition::Working);
        if withdraws == self.is_withdrawn {
            return;
        }
        self.is_withdrawn = withdraws;
        if withdraws {
            tracing::error!(
                "this broker is fenced and rejects clients: a log directory is full or hung; free \
                 disk space or repair the disk"
            );
        } else {
            tracing::info!("this broker serves clients again");
        }
    }

    /// Exits the process if the controller has not learned of a failed directory within `timeout`. The
    /// broker's session then expires, which is the only other way to move its leaderships (KIP-858).
    fn check_reported(
        &mut self,
        node: &NodeLifecycle,
        directory: &Directory,
        timeout: Duration,
        now: Monotonic,
    ) {
        if directory.offline().is_none() {
            return;
        }
        let since = *self.failed.entry(directory.id).or_insert(now);
        let image = node.cache.image();
        let registered = image.broker(node.cache.node_id()).filter(|registered| !registered.fenced);
        let is_unreported =
            registered.is_some_and(|broker| broker.log_dirs.contains(&directory.id));
        if is_unreported && now.since(since) > timeout && image.broker_count() > 1 {
            node.runtime.exit(&format!(
                "failed to report the offline log directory {} to the controller within \
                 log.dir.failure.timeout.ms={}; exiting so that other brokers take over its partitions",
                directory.path.display(),
                timeout.as_millis()
            ));
        }
    }
}

/// Takes the directory of a partly unreadable leader offline, if requests fail and another replica can then take over.
fn fail_directory_if_replaceable(node: &NodeLifecycle, id: PartitionId, demand: Demand) {
    let (topic_id, index) = id;
    let (image, me) = (node.cache.image(), node.cache.node_id());
    let is_replaceable = image.partition(topic_id, index).is_some_and(|state| {
        let elr = state.elr.iter().filter(|_| demand == Demand::Unusable);
        let mut successors = state.isr.iter().chain(elr);
        state.leader == me && successors.any(|other| *other != me && image.is_alive(*other))
    });
    if demand == Demand::Past || !is_replaceable {
        return;
    }
    for directory in node.logs.directories() {
        if let Some(page) = node.logs.unreadable.first_page(directory, id) {
            directory.take_offline(&format!(
                "{page}, and the controller cannot move the leadership of a single partition"
            ));
        }
    }
}

fn report_hung(node: &NodeLifecycle, directory: &Directory, is_hung: bool, now: Now) {
    if !directory.set_sync_hung(is_hung) {
        return;
    }
    let path = directory.path.display();
    let subject = format!("{path} (hung)");
    if is_hung {
        node.health.raise(NodeCause::DirectoryOffline, &subject, now, || {
            format!(
                "a disk operation in {path} has been blocked for half of \
                 log.dir.failure.timeout.ms; check the disk"
            )
        });
    } else {
        node.health.resolve(now, |issue| issue.subject == subject);
    }
}

/// Whether another broker could take over at least one of this broker's partitions, so that fencing this one
/// helps clients. If this broker has no replicas, any other live broker is enough.
fn is_replaceable(node: &NodeLifecycle, image: &Image) -> bool {
    let node_id = node.cache.node_id();
    let all = image
        .topics()
        .flat_map(|topic| topic.partitions().map(|(index, state)| (topic.id, index, state)));
    let mut local = all.filter(|(_, _, state)| state.replicas.contains(&node_id)).peekable();
    if local.peek().is_none() {
        return image.brokers().any(|other| other.id != node_id && image.is_alive(other.id));
    }
    // Also count fenced ELR members and pending ISR changes, because the failing disk may have left this
    // image stale: the member may be back, and the controller may have accepted the change.
    local.any(|(topic, index, state)| {
        let replica = node.partitions.get(topic, index.0);
        state.isr.iter().chain(&state.elr).any(|id| *id != node_id)
            || replica.is_some_and(|replica| replica.has_undecided_isr_proposal())
    })
}
