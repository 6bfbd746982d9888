//! The messages of the health issues that the logs and the coordinators raise.

use ottla_metadata::ControllerResponse;
use ottla_metadata::names::is_internal_topic;
use ottla_protocol::ids::Now;
use ottla_replication::partition::{Partition, PartitionError};
use ottla_runtime::rpc::ControllerReply;

use super::{HealthIssues, NodeCause, quoted};

impl HealthIssues {
    /// Records a partition's append or read error, if the node rather than the client caused it.
    pub(crate) fn on_partition_error(
        &self,
        partition: &Partition,
        error: &PartitionError,
        now: Now,
    ) {
        match error {
            PartitionError::DiskFull(reason) => {
                self.on_disk_full(&partition.directory(), reason, now);
            }
            PartitionError::TooManyFiles(reason) => self.out_of_files("logs", reason, now),
            PartitionError::NotEnoughReplicas { in_sync, wanted } => {
                let topic = &*partition.name.topic;
                self.record(NodeCause::InSyncReplicas, topic, now, || {
                    format!(
                        "produce requests with acks=all were recently rejected for topic {}: \
                         min.insync.replicas is {wanted} and the ISR size was {in_sync}. `ottla \
                         cluster health` shows whether replicas are still out of sync, and why",
                        quoted(topic)
                    )
                });
            }
            PartitionError::FencedLeaderEpoch { .. }
            | PartitionError::UnknownLeaderEpoch { .. }
            | PartitionError::Deleted
            | PartitionError::NotLeader
            | PartitionError::Offline(_)
            | PartitionError::Damaged(_)
            | PartitionError::AwaitsRepair(_)
            | PartitionError::Unreadable(_)
            | PartitionError::Append(_)
            | PartitionError::Read(_)
            | PartitionError::MovedToTieredStorage(_)
            | PartitionError::OffsetOutOfRange { .. } => {}
        }
    }

    /// Reports that a coordinator failed to replay a partition of its topic.
    pub(crate) fn on_coordinator_load_failure(
        &self,
        partition: &Partition,
        reason: &str,
        now: Now,
    ) {
        let name = partition.name.to_string();
        self.raise(NodeCause::CoordinatorLoad, &name, now, || {
            format!(
                "failed to load {name}, so its groups or transactions have no coordinator: \
                 {reason}. The node retries; if the error persists, inspect the log with `ottla \
                 log dump`"
            )
        });
    }

    /// Reports a failed read as a lack of file descriptors, unless the failure took the directory offline.
    pub(crate) fn on_read_error(&self, partition: &Partition, now: Now) {
        if partition.directory().offline().is_none() {
            self.out_of_files("logs", "failed to open a segment", now);
        }
    }

    /// Records that no file descriptor was left for `what`.
    pub(crate) fn out_of_files(&self, what: &str, reason: &str, now: Now) {
        self.record(NodeCause::OpenFiles, what, now, || {
            format!(
                "no file descriptors are left for {what}: {reason}; raise the open file limit \
                 (`ulimit -n`, or LimitNOFILE in the systemd unit)"
            )
        });
    }

    /// Records the failures in the result of automatic topic creation.
    pub(crate) fn on_auto_created(&self, result: &ControllerReply, now: Now) {
        let Ok(ControllerResponse::CreateTopics(response)) = result else { return };
        for topic in &response.topics {
            // NONE, TOPIC_ALREADY_EXISTS (a race between clients), THROTTLING_QUOTA_EXCEEDED (retriable).
            const BENIGN: [i16; 3] = [0, 36, 89];
            if BENIGN.contains(&topic.error_code) {
                continue;
            }
            let name = &*topic.name;
            let is_internal = is_internal_topic(name);
            let cause =
                if is_internal { NodeCause::CoordinatorTopic } else { NodeCause::TopicCreation };
            self.record(cause, name, now, || {
                let reason =
                    topic.error_message.as_deref().unwrap_or("the controller rejected the request");
                let reason = reason.trim_end_matches('.');
                if is_internal {
                    return format!("{name} cannot be created: {reason}");
                }
                format!(
                    "failed to auto-create topic {}: {reason}. Check default.replication.factor \
                     and num.partitions, or create the topic manually",
                    quoted(name)
                )
            });
        }
    }

    /// Raises or updates a certificate's issue.
    pub(crate) fn raise_certificate(
        &self,
        subject: &str,
        message: String,
        has_expired: bool,
        now: Now,
    ) {
        let cause =
            if has_expired { NodeCause::ExpiredCertificate } else { NodeCause::Certificate };
        self.raise_or_replace(cause, subject, now, message);
    }

    pub(crate) fn resolve_certificate(&self, subject: &str, now: Now) {
        let causes = [NodeCause::ExpiredCertificate, NodeCause::Certificate];
        self.resolve(now, |issue| causes.contains(&issue.cause) && issue.subject == subject);
    }
}
