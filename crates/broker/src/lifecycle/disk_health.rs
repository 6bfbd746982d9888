//! Handles this broker's full, hung and failed disks.
//!
//! The broker first hands over the affected leaderships ([`Handover`]). If that is not enough, it withdraws:
//! it requests fencing and closes client connections until the disk recovers. It does not withdraw if no
//! other broker has an in-sync replica to take over.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_config::keys;
use ottla_metadata::Image;
use ottla_protocol::Uuid;
use ottla_protocol::ids::{Monotonic, Now};
use ottla_replication::LocalLogs;
use ottla_replication::partition::Directory;

use super::NodeLifecycle;
use super::handover::Handover;
use crate::observability::health::Cause;

/// How long writes to the metadata log may fail before the broker's metadata counts as stale.
const METADATA_STALE_AFTER: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct DiskHealth {
    handover: Handover,
    /// The time at which each offline log directory was first detected.
    failed: BTreeMap<Uuid, Monotonic>,
    wants_fence: bool,
}

impl DiskHealth {
    pub(super) fn wants_fence(&self) -> bool {
        self.wants_fence
    }

    /// Checks the disks, at least once per heartbeat. Returns whether a heartbeat must be sent immediately.
    pub(super) fn check(&mut self, node: &NodeLifecycle, now: Now) -> bool {
        let timeout_ms = node.cache.config().get(keys::LOG_DIR_FAILURE_TIMEOUT_MS);
        let timeout = Duration::from_millis(timeout_ms.unsigned_abs());
        let before = (self.failed.len(), self.wants_fence);
        let mut longest_stall = Duration::ZERO;
        for directory in node.logs.directories() {
            let stall = node.runtime.disk_stall(&directory.path);
            if directory.has_metadata_log() || node.runtime.disk_stall_blocks(&directory.path) {
                longest_stall = longest_stall.max(stall);
            }
            report_hung(node, directory, stall >= timeout / 2, now);
            self.check_reported(node, directory, timeout, now.monotonic);
        }
        self.handover.tick(node, now);
        let failing_for = node.quorum.write_failing_since().map(|since| now.monotonic.since(since));
        let reason = if longest_stall >= timeout {
            Some("a disk operation has not completed within log.dir.failure.timeout.ms")
        } else if failing_for.is_some_and(|duration| duration >= METADATA_STALE_AFTER) {
            Some("it cannot write the metadata log")
        } else if self.handover.is_unsupported() {
            Some(
                "a log directory is full or hung, and the controller does not support a leadership handover",
            )
        } else {
            None
        };
        match reason {
            Some(reason) if !self.wants_fence && is_replaceable(node, &node.cache.image()) => {
                tracing::error!(
                    "this broker requests to be fenced and rejects clients: {reason}; free disk \
                     space or repair the disk"
                );
                self.wants_fence = true;
            }
            None if self.wants_fence => {
                tracing::info!("the disks have recovered; this broker requests to be unfenced");
                self.wants_fence = false;
            }
            _ => {}
        }
        before != (self.failed.len(), self.wants_fence)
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

fn report_hung(node: &NodeLifecycle, directory: &Directory, is_hung: bool, now: Now) {
    if !directory.set_hung(is_hung) {
        return;
    }
    let path = directory.path.display();
    let subject = format!("{path} (hung)");
    if is_hung {
        node.health.raise(Cause::DirectoryOffline, &subject, now, || {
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
