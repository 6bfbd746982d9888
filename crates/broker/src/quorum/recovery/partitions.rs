//! Compares the surviving logs with the chosen metadata, and prepares each partition's election.
//!
//! The metadata's ISR and ELR say nothing about logs from other moments, so both become empty. No clean
//! shutdown marker or restart proof can then make a replica eligible, and the controller's unclean recovery
//! compares the opened logs. The most complete replica becomes the last known leader, which it always awaits.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::{Image, LeaderRecovery, PartitionImage, TopicImage, min_isr};
use ottla_protocol::Uuid;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex};
use ottla_storage::dirs::log_dir_name;

use super::report::{Replica, Report};
use crate::log::topic_config;

/// A partition and its most complete surviving replica.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionPlan {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub index: PartitionIndex,
    /// The broker of that replica.
    pub leader: BrokerId,
    /// The leader epoch of its last record.
    pub last_epoch: LeaderEpoch,
    /// Its log end offset.
    pub end: Offset,
}

/// A kind of loss or danger that a plan names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Risk {
    /// No participating broker has a log of a partition.
    NoReplica,
    /// No member of a partition's ISR or ELR has a log of it.
    NoInSyncReplica,
    /// Too few of a partition's brokers take part.
    BelowMinIsr,
    /// The chosen metadata does not assign a log to its broker.
    UnknownLog,
    /// A partition's most complete log is outside its assignment.
    AddedReplica,
    /// A log that awaits deletion is longer than its partition's replicas.
    RemovedLog,
    /// A topic has remote segments.
    Tiered,
    /// A registered broker or a voter takes no part.
    AbsentNode,
}

impl Risk {
    /// The name in JSON output, and the description with its consequence.
    #[must_use]
    pub const fn describe(self) -> (&'static str, &'static str) {
        match self {
            Self::NoReplica => (
                "no-replica",
                "Partitions without a surviving replica. Their records are lost; they start empty once one of their brokers runs",
            ),
            Self::NoInSyncReplica => (
                "no-in-sync-replica",
                "Partitions without a surviving in-sync replica. They may lose acknowledged records",
            ),
            Self::BelowMinIsr => (
                "below-min-isr",
                "Partitions below min.insync.replicas. They reject acks=all and hide their newest records until more replicas join",
            ),
            Self::UnknownLog => (
                "unknown-log",
                "Logs that the chosen metadata does not know. Their brokers keep them as -stray directories",
            ),
            Self::AddedReplica => (
                "added-replica",
                "Logs that are added to their partition's replicas, because they are the most complete",
            ),
            Self::RemovedLog => (
                "removed-log",
                "Logs that a reassignment removed, with records that no replica has. To use one, rename it to TOPIC-PARTITION and collect again; otherwise it is kept as a -stray directory",
            ),
            Self::Tiered => (
                "tiered-topic",
                "Tiered topics. Retention follows the chosen metadata unless the catalog has a longer one; back up remote storage before you start a node",
            ),
            Self::AbsentNode => (
                "absent-node",
                "Nodes that take no part. Records that only they have are lost, and they cannot rejoin with their old metadata",
            ),
        }
    }
}

type Survivor<'a> = (BrokerId, &'a Replica);

/// The surviving logs, and the findings about the partitions that were examined so far.
#[derive(Default)]
pub(super) struct Survey<'a> {
    /// The logs that no partition has claimed, by topic name and partition index.
    logs: BTreeMap<(&'a str, i32), Vec<Survivor<'a>>>,
    static_min_isr: i32,
    pub(super) brokers: BTreeSet<BrokerId>,
    pub(super) partitions: Vec<PartitionPlan>,
    pub(super) risks: BTreeMap<Risk, Vec<String>>,
}

impl<'a> Survey<'a> {
    pub(super) fn new(reports: &'a [Report]) -> Self {
        let mut survey = Self::default();
        for report in reports.iter().filter(|report| report.node.is_broker) {
            survey.brokers.insert(report.node_id());
            survey.static_min_isr = survey.static_min_isr.max(report.node.min_isr);
            for log in &report.node.replicas {
                survey
                    .logs
                    .entry((&log.topic, log.partition))
                    .or_default()
                    .push((report.node_id(), log));
            }
        }
        survey
    }

    /// Changes a partition's `state` so that the controller elects its most complete replica.
    pub(super) fn prepare_election(
        &mut self,
        image: &Image,
        topic: &'a TopicImage,
        index: PartitionIndex,
        state: &mut PartitionImage,
    ) {
        let name = log_dir_name(&topic.name, index);
        let logs = self.logs.entry((&topic.name, index.0)).or_default();
        let usable: Vec<_> =
            logs.iter().copied().filter(|log| is_usable(*log, topic.id, state)).collect();
        let best = most_complete(&usable, state);
        let added = best.map(|(id, _)| id).filter(|id| !state.replicas.contains(id));
        state.replicas.extend(added);
        state.directories.resize(state.replicas.len(), Uuid::ZERO);
        logs.retain(|(id, log)| {
            !state.replicas.contains(id) || log.topic_id.is_some_and(|it| it != topic.id.0)
        });
        if let Some(id) = added {
            self.add_risk(Risk::AddedReplica, format!("{name} on broker {id}"));
        }
        let present = state.replicas.iter().filter(|id| self.brokers.contains(id)).count();
        if present < min_isr(image, &topic.name, self.static_min_isr).min(state.replicas.len()) {
            self.add_risk(Risk::BelowMinIsr, name.clone());
        }
        if let Some((leader, log)) = best {
            let trusted = [state.isr.as_slice(), &state.elr, &state.last_known_elr].concat();
            if !usable.iter().any(|(id, _)| trusted.contains(id)) {
                self.add_risk(Risk::NoInSyncReplica, name);
            }
            let mut directories = state.replicas.iter().zip(&mut state.directories);
            if let Some((_, directory)) = directories.find(|(id, _)| **id == leader) {
                *directory = Uuid(log.directory_id);
            }
            let (last_epoch, end) = (LeaderEpoch(log.last_epoch), Offset(log.end));
            self.partitions.push(PartitionPlan {
                topic: topic.name.to_string(),
                index,
                leader,
                last_epoch,
                end,
            });
        } else {
            self.add_risk(Risk::NoReplica, name);
        }
        (state.leader, state.leader_recovery) = (BrokerId::NONE, LeaderRecovery::Recovered);
        state.elr.clear();
        (state.isr, state.last_known_elr) = match state.replicas.as_slice() {
            [only] => (vec![*only], Vec::new()),
            _ => (Vec::new(), best.iter().map(|(id, _)| *id).collect()),
        };
    }

    /// Names the unclaimed logs, the tiered topics and the absent nodes. Call it after the last partition.
    pub(super) fn finish(&mut self, source: &Report, reports: &[Report]) {
        for (id, log) in std::mem::take(&mut self.logs).into_values().flatten() {
            self.add_risk(
                Risk::UnknownLog,
                format!("{}-{} on broker {id}", log.topic, log.partition),
            );
        }
        let image = &source.image;
        for report in reports {
            for (name, _) in last_copies(report, image, &self.partitions) {
                self.add_risk(Risk::RemovedLog, format!("{name} on broker {}", report.node_id()));
            }
        }
        for topic in image.topics().filter(|topic| topic_config::is_tiered(image, &topic.name)) {
            self.add_risk(Risk::Tiered, topic.name.to_string());
        }
        let controllers = reports.iter().filter_map(|report| report.node.controller.as_ref());
        let mut absent: BTreeSet<_> =
            controllers.flat_map(|it| &it.static_voters).copied().map(BrokerId).collect();
        absent.extend(image.brokers().map(|broker| broker.id).chain(source.voter_ids()));
        absent.retain(|id| reports.iter().all(|report| report.node_id() != *id));
        for id in absent {
            self.add_risk(Risk::AbsentNode, id.to_string());
        }
    }

    fn add_risk(&mut self, risk: Risk, subject: String) {
        self.risks.entry(risk).or_default().push(subject);
    }
}

/// Returns the node's logs that await deletion, but end after the most complete replica of their partition.
pub(super) fn last_copies<'a>(
    report: &'a Report,
    image: &Image,
    partitions: &[PartitionPlan],
) -> Vec<&'a (String, Replica)> {
    let ends: BTreeMap<_, _> =
        partitions.iter().map(|it| ((it.topic.as_str(), it.index.0), it.end.0)).collect();
    let is_longer = |log: &Replica| {
        let topic = log.topic_id.and_then(|id| image.topic_by_id(Uuid(id)));
        topic.is_some_and(|topic| {
            log.end > ends.get(&(&*topic.name, log.partition)).copied().unwrap_or(0)
        })
    };
    report.node.removed.iter().filter(|(_, log)| is_longer(log)).collect()
}

/// Whether the log's broker can open it as a replica of the partition.
fn is_usable((id, log): Survivor<'_>, topic: Uuid, state: &PartitionImage) -> bool {
    let is_assigned = state.replicas.contains(&id);
    log.topic_id.map_or(is_assigned, |found| found == topic.0)
        && (is_assigned || log.end > 0)
        && (!log.is_future || state.directory_of(id) == Some(Uuid(log.directory_id)))
}

/// Compares the logs by epoch, then offset. The order of the assignment breaks a tie.
fn most_complete<'a>(logs: &[Survivor<'a>], state: &PartitionImage) -> Option<Survivor<'a>> {
    let newest = logs.iter().map(|(_, log)| log.last_epoch).max()?;
    logs.iter().copied().max_by_key(|(id, log)| {
        // A log whose records retention has deleted has no epoch, but may have the highest end offset.
        let epoch = if log.last_epoch < 0 { newest } else { log.last_epoch };
        let preference = state.replicas.iter().rev().position(|replica| replica == id);
        (log.end > 0, epoch, log.end, preference, !log.is_future)
    })
}
