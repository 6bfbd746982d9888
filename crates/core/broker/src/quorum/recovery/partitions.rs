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
pub enum Risk {
    /// A damaged metadata log was longer than the chosen one.
    DamagedMetadata,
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
            Self::DamagedMetadata => (
                "damaged-metadata",
                "Damaged metadata logs with records that no participant has intact. Those changes are undone, including ones to ACLs, passwords and retention",
            ),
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

/// A log that a participating broker has reported.
#[derive(Clone, Copy)]
struct Survivor<'a> {
    broker: BrokerId,
    log: &'a Replica,
}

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
                    .push(Survivor { broker: report.node_id(), log });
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
            logs.iter().copied().filter(|survivor| survivor.is_usable(topic.id, state)).collect();
        let best = most_complete(&usable, state);
        let added = best.map(|best| best.broker).filter(|broker| !state.replicas.contains(broker));
        state.replicas.extend(added);
        state.directories.resize(state.replicas.len(), Uuid::ZERO);
        logs.retain(|survivor| !survivor.is_claimed_by(topic.id, state));
        if let Some(id) = added {
            self.add_risk(Risk::AddedReplica, format!("{name} on broker {id}"));
        }
        let present = state.replicas.iter().filter(|id| self.brokers.contains(id)).count();
        if present < min_isr(image, &topic.name, self.static_min_isr).min(state.replicas.len()) {
            self.add_risk(Risk::BelowMinIsr, name.clone());
        }
        if let Some(Survivor { broker: leader, log }) = best {
            let trusted = [state.isr.as_slice(), &state.elr, &state.last_known_elr].concat();
            if !usable.iter().any(|survivor| trusted.contains(&survivor.broker)) {
                self.add_risk(Risk::NoInSyncReplica, name);
            }
            let mut directories = state.replicas.iter().zip(&mut state.directories);
            if let Some((_, directory)) = directories.find(|(id, _)| **id == leader) {
                *directory = Uuid(log.directory_id);
            }
            self.partitions.push(PartitionPlan {
                topic: topic.name.to_string(),
                index,
                leader,
                last_epoch: LeaderEpoch(log.last_epoch),
                end: Offset(log.end),
            });
        } else {
            self.add_risk(Risk::NoReplica, name);
        }
        await_election(state, best.map(|best| best.broker));
    }

    /// Names the unclaimed logs, the tiered topics and the absent nodes. Call it after the last partition.
    pub(super) fn finish(&mut self, source: &Report, reports: &[Report]) {
        for Survivor { broker, log } in std::mem::take(&mut self.logs).into_values().flatten() {
            self.add_risk(
                Risk::UnknownLog,
                format!("{}-{} on broker {broker}", log.topic, log.partition),
            );
        }
        let image = &source.image;
        let kept = source.position();
        for report in reports {
            if let Some((epoch, end)) = report.node.lost_metadata
                && (epoch, end) > (kept.epoch.0, kept.end.0)
            {
                let subject = format!("offsets {} to {end} on node {}", kept.end, report.node_id());
                self.add_risk(Risk::DamagedMetadata, subject);
            }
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

impl Survivor<'_> {
    /// Whether the broker can open the log as a replica of the partition.
    fn is_usable(self, topic: Uuid, state: &PartitionImage) -> bool {
        let Self { broker, log } = self;
        let is_assigned = state.replicas.contains(&broker);
        // Only the assignment can tie a log without a topic id to the topic.
        let is_of_topic = log.topic_id.map_or(is_assigned, |found| found == topic.0);
        let is_empty_leftover = !is_assigned && log.end <= 0;
        let is_unfinished_move =
            log.is_future && state.directory_of(broker) != Some(Uuid(log.directory_id));
        is_of_topic && !is_empty_leftover && !is_unfinished_move
    }

    /// Whether the partition's assignment accounts for the log.
    fn is_claimed_by(self, topic: Uuid, state: &PartitionImage) -> bool {
        state.replicas.contains(&self.broker)
            && self.log.topic_id.is_none_or(|found| found == topic.0)
    }
}

/// The order of the logs of a partition. An earlier field takes precedence.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Completeness {
    has_offsets: bool,
    last_epoch: i32,
    end: i64,
    /// Higher for a broker that comes earlier in the assignment; `None` outside it.
    preference: Option<usize>,
    is_current_log: bool,
}

fn most_complete<'a>(logs: &[Survivor<'a>], state: &PartitionImage) -> Option<Survivor<'a>> {
    let newest_epoch = logs.iter().map(|survivor| survivor.log.last_epoch).max()?;
    logs.iter().copied().max_by_key(|Survivor { broker, log }| Completeness {
        has_offsets: log.end > 0,
        // A log whose records retention has deleted has no epoch, but may have the highest end offset.
        last_epoch: if log.last_epoch < 0 { newest_epoch } else { log.last_epoch },
        end: log.end,
        preference: state.replicas.iter().rev().position(|replica| replica == broker),
        is_current_log: !log.is_future,
    })
}

/// Removes the partition's leader, and the evidence that would let the controller elect one without comparing the logs.
/// A sole replica stays in the ISR, because there is nothing to compare.
fn await_election(state: &mut PartitionImage, most_complete: Option<BrokerId>) {
    state.leader = BrokerId::NONE;
    state.leader_recovery = LeaderRecovery::Recovered;
    state.elr.clear();
    if let [only] = state.replicas.as_slice() {
        state.isr = vec![*only];
        state.last_known_elr = Vec::new();
    } else {
        state.isr = Vec::new();
        state.last_known_elr = Vec::from_iter(most_complete);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(last_epoch: i32, end: i64) -> Replica {
        Replica {
            topic: "a".to_owned(),
            partition: 0,
            topic_id: None,
            directory_id: [0; 16],
            is_future: false,
            end,
            last_epoch,
            highest_epoch: last_epoch,
            highest_producer_id: -1,
        }
    }

    #[test]
    fn the_most_complete_log_has_the_highest_epoch_and_then_the_highest_end() {
        let state = PartitionImage {
            replicas: vec![BrokerId(2), BrokerId(1)],
            directories: vec![Uuid::ZERO; 2],
            isr: Vec::new(),
            removing: Vec::new(),
            adding: Vec::new(),
            elr: Vec::new(),
            last_known_elr: Vec::new(),
            leader: BrokerId::NONE,
            leader_recovery: LeaderRecovery::Recovered,
            leader_epoch: LeaderEpoch(9),
            partition_epoch: 0,
            tenure: ottla_metadata::Tenure::new(BrokerId::NONE, LeaderEpoch(9)),
        };
        for (case, first, second, winner) in [
            ("a later epoch with fewer records", log(5, 10), log(4, 20), 1),
            ("more records", log(5, 20), log(5, 10), 1),
            ("records that retention has deleted", log(-1, 20), log(5, 10), 1),
            ("an empty log with a later epoch", log(4, 10), log(5, 0), 1),
            ("a tie", log(5, 10), log(5, 10), 2),
        ] {
            let logs = [
                Survivor { broker: BrokerId(1), log: &first },
                Survivor { broker: BrokerId(2), log: &second },
            ];
            assert_eq!(most_complete(&logs, &state).unwrap().broker, BrokerId(winner), "{case}");
        }
    }
}
