//! The log positions of leaderless replicas, which heartbeats report for unclean recovery (KIP-966).
//!
//! A leaderless log does not change, so its position is read once, when the metadata is applied. Heartbeats
//! then need no partition lock.

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::Ordering;

use ottla_locks::Mutex;
use ottla_metadata::{Image, Lineage, LogReport, ShortenedLogs};
use ottla_protocol::Uuid;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset};
use ottla_protocol::messages::BrokerHeartbeatRequest;
use ottla_protocol::private_tags::PrivateField;
use ottla_storage::Log;

use crate::partition::Partition;
use crate::partitions::Partitions;

/// The log positions to report, at most one per local replica. The next heartbeat sends those at the front.
#[derive(Default)]
pub(crate) struct Leaderless(Mutex<VecDeque<Report>>);

struct Report {
    position: LogReport,
    lineage: Lineage,
    is_shortened: bool,
}

impl Leaderless {
    /// Rereads the log positions of the leaderless replicas of `topics`. Returns whether there are any.
    pub(crate) fn update(
        &self,
        image: &Image,
        topics: &BTreeSet<Uuid>,
        partitions: &Partitions,
        node_id: BrokerId,
    ) -> bool {
        let mut updated = Vec::new();
        for topic in topics.iter().filter_map(|id| image.topic_by_id(*id)) {
            let leaderless =
                topic.partitions().filter(|(_, p)| p.leader().is_none() && p.replicas.len() > 1);
            updated.extend(leaderless.filter_map(|(index, state)| {
                let replica = partitions.get(topic.id, index.0)?;
                if replica.has_deferred_changes() {
                    return None;
                }
                let shortened_to = Offset(replica.shortened_to.load(Ordering::Acquire));
                let report = replica.with_replica(|log, offsets| {
                    let log_end = offsets.log_end;
                    let is_shortened = log_end == shortened_to;
                    let last_epoch = if is_shortened && log_end == offsets.log_start {
                        LogReport::EMPTIED
                    } else {
                        last_epoch(log, state.last_leader() == Some(node_id))
                    };
                    let position = LogReport {
                        topic_id: topic.id,
                        partition: index,
                        leader_epoch: state.leader_epoch,
                        last_epoch,
                        log_end,
                    };
                    Report { position, lineage: lineage(log, offsets.high_watermark), is_shortened }
                });
                report.ok()
            }));
        }
        let mut reports = self.0.lock();
        reports.retain(|report| !topics.contains(&report.position.topic_id));
        let has_any = !updated.is_empty();
        reports.extend(updated);
        has_any
    }

    /// Adds reports to a heartbeat, rotating through them if they do not all fit.
    pub(crate) fn attach(&self, request: &mut BrokerHeartbeatRequest) {
        let mut reports = self.0.lock();
        let sent = reports.len().min(LogReport::PER_HEARTBEAT_MAX);
        let positions: Vec<_> = reports.range(..sent).map(|report| report.position).collect();
        LogReport::attach(&positions, request);
        let lineages = reports.range(..sent).map(|report| &report.lineage);
        Lineage::attach(lineages, &mut request.unknown_tagged_fields);
        let shortened = reports.range(..sent).filter(|report| report.is_shortened);
        let ids = shortened.map(|report| (report.position.topic_id, report.position.partition));
        let shortened = ShortenedLogs(ids.collect());
        if !shortened.0.is_empty() {
            shortened.attach(&mut request.unknown_tagged_fields);
        }
        reports.rotate_left(sent);
    }
}

fn lineage(log: &Log, high_watermark: Offset) -> Lineage {
    let with_records =
        log.epochs().iter().rev().filter(|entry| entry.start_offset < log.log_end_offset());
    let last = with_records.take(Lineage::EPOCHS_MAX);
    let mut epochs: Vec<_> = last.map(|entry| (entry.epoch, entry.start_offset)).collect();
    epochs.reverse();
    Lineage { high_watermark, epochs }
}

/// The leader epoch by which unclean recovery ranks a log.
///
/// If all records are deleted, only the epoch cache shows that a longer log of an older epoch has diverged. That entry
/// may name an epoch without records. It is evidence only on the last leader, because a later leader may have committed
/// the records of the older epoch.
fn last_epoch(log: &Log, is_last_leader: bool) -> LeaderEpoch {
    let log_end = log.log_end_offset();
    if let Some(epoch) = log.epoch_at(log_end.plus(-1)) {
        return epoch;
    }
    if is_last_leader && log_end > Offset::ZERO {
        return log.epoch_at(log_end).unwrap_or(LeaderEpoch::NONE);
    }
    LeaderEpoch::NONE
}

impl Partition {
    /// Tells unclean recovery that this log has lost its end, until the log grows again.
    pub fn mark_shortened(&self) {
        self.shortened_to.store(self.log_end_offset().0, Ordering::Release);
    }
}
