//! Logs the controller's fencing, ISR changes and elections with their reasons.

use ottla_metadata::{
    CommandContext, Controller, ControllerCommand, DiskCondition, DiskReport, Image,
    LeaderRecovery, PartitionImage, UnreadableReplicas, VersionedRecord,
};
use ottla_protocol::MetadataRecord;
use ottla_protocol::ids::{BrokerId, Monotonic, PartitionIndex};
use ottla_protocol::private_tags::PrivateField;
use ottla_runtime::LogLimit;

/// The changes that one command makes to brokers and partitions, with the reason to log for them.
pub(super) struct Decision {
    reason: String,
    before: Image,
    records: Vec<MetadataRecord>,
}

/// One log rate limit per kind of change, so that thousands of ISR changes cannot hide a fencing.
#[derive(Default)]
pub(super) struct DecisionLog {
    brokers: LogLimit,
    isrs: LogLimit,
    elections: LogLimit,
    unclean: LogLimit,
    offline: LogLimit,
}

impl Decision {
    /// Works out a command's reason before the controller handles it. `None` if the command is not logged.
    pub(super) fn of(
        command: &ControllerCommand,
        controller: &Controller,
        context: &CommandContext<'_>,
    ) -> Option<Self> {
        let image = controller.speculative();
        // A single-node cluster does not log its broker's routine start and stop.
        let is_single = image.brokers().all(|broker| broker.id == controller.config().node_id);
        let reason = match command {
            ControllerCommand::FenceStale => controller.fencing_reason(context.now)?,
            ControllerCommand::BrokerHeartbeat(request) if request.want_fence => {
                format!("broker {} requested to be fenced", request.broker_id)
            }
            ControllerCommand::BrokerHeartbeat(_) | ControllerCommand::BrokerRegistration(_)
                if is_single =>
            {
                return None;
            }
            ControllerCommand::BrokerHeartbeat(request) => {
                let broker = image.broker(BrokerId(request.broker_id))?;
                let event = if request.want_shut_down {
                    "is shutting down"
                } else if broker.fenced {
                    "has caught up and is sending heartbeats"
                } else if request.offline_log_dirs.iter().any(|dir| broker.log_dirs.contains(dir)) {
                    "reported a failed log directory"
                } else if DiskReport::read(request)
                    .is_some_and(|it| it.condition != DiskCondition::Working)
                {
                    "reported that a disk hangs or cannot take the metadata log"
                } else if UnreadableReplicas::read(&request.unknown_tagged_fields)
                    .is_some_and(|report| report.in_demand().next().is_some())
                {
                    "reported that it fails to read a part of the log"
                } else {
                    "sent the heartbeat that completed the comparison of the replicas' logs"
                };
                format!("broker {} {event}", broker.id)
            }
            ControllerCommand::BrokerRegistration(request) => {
                let known = image.broker(BrokerId(request.broker_id));
                let is_clean =
                    known.is_some_and(|known| known.epoch == request.previous_broker_epoch);
                let state = if is_clean { "with intact logs" } else { "after an unclean shutdown" };
                format!("broker {} registered {state}", request.broker_id)
            }
            ControllerCommand::UnregisterBroker(request) => {
                format!("broker {} was unregistered", request.broker_id)
            }
            ControllerCommand::AlterPartition(request) => {
                format!("leader {} requested it", request.broker_id)
            }
            ControllerCommand::AssignReplicasToDirs(request) => {
                format!("a log directory of broker {} is offline", request.broker_id)
            }
            ControllerCommand::AlterPartitionReassignments(_) => {
                "the partition was reassigned".to_owned()
            }
            ControllerCommand::ElectLeaders(request) => {
                let kind = if request.election_type == 0 { "a preferred" } else { "an unclean" };
                let origin = if context.client_host.is_empty() {
                    "the periodic check"
                } else {
                    context.principal
                };
                format!("{origin} requested {kind} election")
            }
            _ => return None,
        };
        Some(Self { reason, before: image.clone(), records: Vec::new() })
    }

    pub(super) fn with(self, records: &[VersionedRecord]) -> Self {
        Self { records: records.iter().map(|record| record.record.clone()).collect(), ..self }
    }
}

impl DecisionLog {
    pub(super) fn log(&self, decision: &Decision, now: Monotonic) {
        let Decision { reason, before, records } = decision;
        let broker = |id: i32, action: &str| {
            if self.brokers.allows("fencing", now) {
                tracing::info!("{action} broker {id}: {reason}");
            }
        };
        for record in records {
            match record {
                MetadataRecord::BrokerRegistrationChange(change) if change.fenced != 0 => {
                    let action = if change.fenced > 0 { "fencing" } else { "unfencing" };
                    broker(change.broker_id, action);
                }
                MetadataRecord::RegisterBroker(new)
                    if new.fenced && before.is_alive(BrokerId(new.broker_id)) =>
                {
                    broker(new.broker_id, "fencing");
                }
                MetadataRecord::PartitionChange(change) => {
                    if let Some(topic) = before.topic_by_id(change.topic_id)
                        && let Some(old) = topic.partition(PartitionIndex(change.partition_id))
                        && let Ok(new) = old.changed_by(change)
                    {
                        let (name, index) = (&topic.name, change.partition_id);
                        let line = || {
                            format!("partition {name}-{index}: {}: {reason}", describe(old, &new))
                        };
                        self.log_partition(old, &new, line, now);
                    }
                }
                _ => {}
            }
        }
    }

    fn log_partition(
        &self,
        old: &PartitionImage,
        new: &PartitionImage,
        line: impl Fn() -> String,
        now: Monotonic,
    ) {
        if new.leader == old.leader {
            if (new.isr != old.isr || new.elr != old.elr) && self.isrs.allows("ISR changes", now) {
                tracing::info!("{}", line());
            }
        } else if new.leader().is_some()
            && new.leader_recovery == LeaderRecovery::Recovering
            && !old.elr.contains(&new.leader)
        {
            if self.unclean.allows("unclean elections", now) {
                tracing::warn!("{}; no available replica was known to be complete", line());
            }
        } else if self.elections.allows("elections", now) {
            tracing::info!("{}", line());
        }
    }

    pub(super) fn log_notices(&self, notices: &[String], now: Monotonic) {
        for notice in notices {
            if self.offline.allows("offline partitions", now) {
                tracing::warn!("{notice}");
            }
        }
    }
}

fn describe(old: &PartitionImage, new: &PartitionImage) -> String {
    let ids = |ids: &[BrokerId]| ids.iter().map(|id| id.0).collect::<Vec<_>>();
    let leader = if new.leader == old.leader {
        String::new()
    } else if let Some(id) = new.leader() {
        format!("elected leader {id} in epoch {}, ", new.leader_epoch)
    } else {
        format!("no replica can replace leader {}, ", old.leader)
    };
    format!("{leader}ISR {:?} -> {:?}, ELR {:?}", ids(&old.isr), ids(&new.isr), ids(&new.elr))
}
