//! Unclean recovery (KIP-966): chooses a leader when no replica is known to hold every committed
//! record.
//!
//! Recovery compares the log end positions of all replicas, not only of the former ISR and ELR
//! members. After a power failure, a replica that had just left the ISR may be the only one that
//! still has a record. The controller keeps the positions only in memory, and brokers send them
//! again to a new controller.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::log_lineage::{History, Lineage};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Monotonic, Offset};
use ottla_protocol::messages::BrokerHeartbeatRequest;
use ottla_protocol::private_tags::PrivateField;

use crate::image::convert::raw_ids;
use crate::image::{Image, Indexed, LeaderRecovery, PartitionId, PartitionImage};
use crate::log_report::{LogReport, ShortenedLogs};
use crate::recovery_history::RecoveryHistory;

/// How often the controller checks all leaderless partitions for a replica that it can elect
/// through unclean recovery (KIP-966).
const SCAN_INTERVAL: Duration = Duration::from_secs(10);
/// The additional wait for a broker that is opening its logs. It may be in a crash loop.
const STARTUP_WAIT: Duration = Duration::from_mins(10);

const NOTICES_MAX: usize = 1000;

/// The end position of a replica's log. A greater position means a more complete log. The epoch is
/// compared first, because a log that ends in a later epoch has every record that was committed
/// before that epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    last_epoch: LeaderEpoch,
    log_end: Offset,
}

/// The reason why the controller cannot elect a leader for an offline partition.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum OfflineReason {
    #[error(
        "only brokers {0:?} are known to have every committed record. Start one of them with its log directory"
    )]
    Eligible(Vec<i32>),
    #[error(
        "no replica is known to be complete after unclean shutdowns or lost disks, and brokers {0:?} may have the longest log. Start them with their log directories"
    )]
    Absent(Vec<i32>),
    #[error(
        "no replica is known to be complete, and brokers {0:?} run a version that does not report its logs. Upgrade them"
    )]
    Unsupported(Vec<i32>),
}

/// The unclean recovery state of one leaderless partition. It is reset when the leader epoch
/// changes.
#[derive(Debug)]
struct Offline {
    leader_epoch: LeaderEpoch,
    /// When the controller stops waiting for the absent replicas. It is set once nothing else is missing.
    deadline: Option<Monotonic>,
    positions: BTreeMap<BrokerId, Position>,
    /// The lineages of the logs in `positions`. An earlier release sends none.
    lineages: BTreeMap<BrokerId, Lineage>,
    /// The logs in `positions` that are known to have lost records.
    shortened: BTreeSet<BrokerId>,
    logged: Option<OfflineReason>,
}

/// The controller's state for unclean recovery. Its size is bounded by the number of brokers and
/// the number of replicas of leaderless partitions.
#[derive(Debug, Default)]
pub(crate) struct Recovery {
    offline: BTreeMap<PartitionId, Offline>,
    /// For each broker, whether it supports reporting log end positions in its heartbeats.
    can_report: BTreeMap<BrokerId, bool>,
    /// The brokers whose state or reported log positions have changed since the leaderless
    /// partitions were last examined.
    changed: BTreeSet<BrokerId>,
    next_full_scan: Monotonic,
    pub(crate) notices: Vec<String>,
}

/// Whether the partition needs unclean recovery: it has no leader, and no replica is known to have
/// every committed record.
///
/// If ELR is disabled, the last ISR member stays in the ISR, as Kafka's controllers expect. The
/// leader recovery state RECOVERING then marks that this replica had an unclean shutdown.
pub(crate) fn is_needed(partition: &PartitionImage) -> bool {
    let is_unknown = if partition.isr.is_empty() {
        partition.elr.is_empty()
    } else {
        partition.leader_recovery == LeaderRecovery::Recovering
    };
    partition.leader().is_none() && partition.replicas.len() > 1 && is_unknown
}

impl Recovery {
    /// Discards the log positions that a previous incarnation of the broker reported.
    pub(crate) fn forget(&mut self, id: BrokerId) {
        self.can_report.remove(&id);
        for offline in self.offline.values_mut() {
            offline.positions.remove(&id);
            offline.lineages.remove(&id);
            offline.shortened.remove(&id);
        }
        self.scan_soon(id);
    }

    /// Schedules an unclean recovery attempt for the leaderless partitions with a replica on broker
    /// `id`. The attempt runs when the controller handles the next heartbeat.
    pub(crate) fn scan_soon(&mut self, id: BrokerId) {
        self.changed.insert(id);
    }

    pub(crate) fn is_scan_due(&self, now: Monotonic) -> bool {
        !self.changed.is_empty() || now >= self.next_full_scan
    }

    /// Stores the log end positions that a heartbeat reports for leaderless partitions. The caller
    /// has validated the broker epoch.
    pub(crate) fn receive(&mut self, image: &Image, request: &BrokerHeartbeatRequest) {
        let broker = BrokerId(request.broker_id);
        let reports = LogReport::read(request);
        let mut is_new = self.can_report.insert(broker, reports.is_some()).is_none();
        let mut lineages = Lineage::read(&request.unknown_tagged_fields);
        let shortened = ShortenedLogs::read(&request.unknown_tagged_fields).unwrap_or_default();
        for report in reports.into_iter().flatten() {
            let lineage = lineages.next();
            let id = PartitionId { topic: report.topic_id, index: report.partition };
            let Some(partition) = image.partition(id.topic, id.index) else { continue };
            let is_current =
                partition.leader().is_none() && partition.leader_epoch == report.leader_epoch;
            if is_current && partition.replicas.contains(&broker) {
                let position = Position { last_epoch: report.last_epoch, log_end: report.log_end };
                let offline = self.entry(id, partition);
                is_new |= offline.positions.insert(broker, position) != Some(position);
                offline.lineages.extend(lineage.map(|lineage| (broker, lineage)));
                if shortened.0.contains(&(id.topic, id.index)) {
                    offline.shortened.insert(broker);
                }
            }
        }
        if is_new {
            self.scan_soon(broker);
        }
    }

    fn entry(&mut self, id: PartitionId, partition: &PartitionImage) -> &mut Offline {
        let leader_epoch = partition.leader_epoch;
        let new = || Offline {
            leader_epoch,
            deadline: None,
            positions: BTreeMap::new(),
            lineages: BTreeMap::new(),
            shortened: BTreeSet::new(),
            logged: None,
        };
        let offline = self.offline.entry(id).or_insert_with(new);
        if offline.leader_epoch != leader_epoch {
            *offline = new();
        }
        offline
    }

    /// Returns the replica with the most complete log, for an unclean election. Only replicas that
    /// are online and have reported their log end position are considered.
    pub(crate) fn best_active(&self, image: &Image, id: PartitionId) -> Option<BrokerId> {
        let partition = image.partition(id.topic, id.index)?;
        let offline = self.offline.get(&id).filter(|o| o.leader_epoch == partition.leader_epoch)?;
        let is_active = |broker: &BrokerId| image.may_join((id.topic, id.index), *broker);
        offline.most_complete(partition).into_iter().find(is_active)
    }

    /// Examines the leaderless partitions, and returns the leaders that the controller can now
    /// elect through unclean recovery (KIP-966). Queues a warning for each partition that must stay
    /// offline.
    pub(crate) fn scan(
        &mut self,
        image: &Image,
        wait: Wait<'_>,
        now: Monotonic,
    ) -> BTreeMap<PartitionId, BrokerId> {
        let changed = std::mem::take(&mut self.changed);
        let is_full = now >= self.next_full_scan;
        if is_full {
            self.next_full_scan = now.plus(SCAN_INTERVAL);
            self.offline.retain(|id, _| {
                image.partition(id.topic, id.index).is_some_and(|p| p.leader().is_none())
            });
        }
        let can_report = self.can_report.clone();
        let scan = Scan { image, wait, can_report: &can_report, now };
        let mut leaders = BTreeMap::new();
        for Indexed { id, topic, partition } in image.leaderless_partitions() {
            let is_due = is_full || partition.replicas.iter().any(|id| changed.contains(id));
            if !is_due || partition.replicas.len() <= 1 {
                continue;
            }
            let has_capacity = self.notices.len() < NOTICES_MAX;
            let offline = self.entry(id, partition);
            let chosen = scan.choose(id, partition, offline);
            let deadline = offline.deadline.filter(|at| *at > now).unwrap_or(Monotonic::NEVER);
            match chosen {
                Ok(leader) => drop(leaders.insert(id, leader)),
                Err(obstacle) if has_capacity && offline.logged.as_ref() != Some(&obstacle) => {
                    offline.logged = Some(obstacle.clone());
                    let (name, index) = (&topic.name, id.index);
                    self.notices.push(format!(
                        "partition {name}-{index} stays offline: {obstacle}, or accept the loss of \
                         records with `kafka-leader-election --election-type unclean --topic {name} \
                         --partition {index}`"
                    ));
                }
                Err(_) => {}
            }
            self.next_full_scan = self.next_full_scan.min(deadline);
        }
        leaders
    }
}

impl Offline {
    /// Returns the replicas that have reported their log end positions, with the most complete log
    /// first. The partition's last leader wins a tie.
    fn most_complete(&self, partition: &PartitionImage) -> Vec<BrokerId> {
        let mut replicas = partition.replicas.clone();
        replicas.retain(|id| self.positions.contains_key(id));
        // If retention has deleted all records of a log, the log has no last epoch, but may still
        // have the highest end offset. Rank such a log as if it ended in the newest reported epoch,
        // unless the last leader has records: the offsets may then predate an unclean election.
        let last = partition.last_leader();
        let of_last = last.and_then(|id| self.positions.get(&id));
        let last_has_records = of_last.is_some_and(|log| log.last_epoch > LeaderEpoch::NONE);
        let all = || self.positions.values();
        let newest = all().map(|position| position.last_epoch).max().unwrap_or(LeaderEpoch::NONE);
        let rank = |position: &Position| match position.last_epoch {
            LeaderEpoch::NONE | LogReport::EMPTIED if !last_has_records => {
                Position { last_epoch: newest, ..*position }
            }
            _ => *position,
        };
        let is_empty = |id: &BrokerId| !self.has_records(*id);
        replicas.sort_by_key(|id| {
            let position = std::cmp::Reverse(self.positions.get(id).map(rank));
            (is_empty(id), self.is_abandoned(*id, last), position, Some(*id) != last)
        });
        replicas
    }

    /// Whether a log ends in records that were never committed, because the last leader or a committed prefix has
    /// others at their offsets. Its own high watermark refutes that: the other log may be a restored one.
    fn is_abandoned(&self, id: BrokerId, last_leader: Option<BrokerId>) -> bool {
        let Some(own) = self.history(id) else { return false };
        let is_superseded_by = |other_id: &BrokerId| {
            let Some(other) = self.history(*other_id) else { return false };
            let Some(divergence) = own.divergence(other) else { return false };
            let is_authoritative =
                Some(*other_id) == last_leader || other.lineage.high_watermark > divergence;
            is_authoritative && own.lineage.high_watermark <= divergence
        };
        Some(id) != last_leader && self.lineages.keys().any(is_superseded_by)
    }

    fn history(&self, id: BrokerId) -> Option<History<'_>> {
        Some(History {
            lineage: self.lineages.get(&id)?,
            log_end: self.positions.get(&id)?.log_end,
        })
    }

    fn has_records(&self, id: BrokerId) -> bool {
        self.positions.get(&id).is_some_and(|position| position.log_end > Offset::ZERO)
    }
}

/// How long unclean recovery waits for replicas that have not reported their logs.
pub(crate) struct Wait<'a> {
    /// `ottla.unclean.recovery.timeout.ms`; `None` for no limit.
    pub(crate) timeout: Option<Duration>,
    /// Whether a broker is running and still opens its logs.
    pub(crate) is_starting: &'a dyn Fn(BrokerId) -> bool,
}

struct Scan<'a> {
    image: &'a Image,
    wait: Wait<'a>,
    can_report: &'a BTreeMap<BrokerId, bool>,
    now: Monotonic,
}

impl Scan<'_> {
    fn choose(
        &self,
        id: PartitionId,
        partition: &PartitionImage,
        offline: &mut Offline,
    ) -> Result<BrokerId, OfflineReason> {
        if !is_needed(partition) {
            return Err(OfflineReason::Eligible(raw_ids(
                &[&partition.isr[..], &partition.elr].concat(),
            )));
        }
        let is_active = |broker: &BrokerId| self.image.may_join((id.topic, id.index), *broker);
        let unreported =
            partition.replicas.iter().filter(|broker| !offline.positions.contains_key(broker));
        let (unsupported, mut absent): (Vec<BrokerId>, Vec<BrokerId>) = unreported
            .partition(|broker| is_active(broker) && self.can_report.get(broker) == Some(&false));
        let last = partition.last_leader().filter(|id| !self.image.has_lost(partition, *id));
        if let Some(last) = last.filter(|last| unsupported.contains(last)) {
            // The last leader's broker does not support reporting log positions, so the logs cannot
            // be compared. Elect the last leader, as Kafka does.
            return Ok(last);
        }
        let ranked = offline.most_complete(partition);
        let best = ranked.first().copied();
        let best_has_records = best.is_some_and(|best| offline.has_records(best));
        // Only the last leader can show that the partition is really empty.
        let position = best.and_then(|best| offline.positions.get(&best)).copied();
        // An absent replica may have what the longest log, or the last leader's, is known to have lost.
        let has_known_loss =
            [best, last].into_iter().flatten().any(|id| offline.shortened.contains(&id));
        let looks_intact = (best_has_records || best == last)
            && !has_known_loss
            && position.is_some_and(|log| log.last_epoch != LogReport::EMPTIED);
        let may_return = |id| {
            self.image
                .broker(id)
                .is_some_and(|broker| broker.incarnation != RecoveryHistory::ABSENT_BROKER)
        };
        absent.retain(|broker| Some(*broker) == last || may_return(*broker));
        // Skip absent replicas only where Kafka would elect a leader too: the last one has returned.
        let may_skip =
            looks_intact && partition.last_leader().is_some_and(|id| !absent.contains(&id));
        let may_elect = absent.is_empty() || (may_skip && self.has_timed_out(offline, &absent));
        if !may_elect {
            return Err(OfflineReason::Absent(raw_ids(&absent)));
        }
        if let Some(&unknown) = unsupported.first() {
            if last.is_none() {
                return Err(OfflineReason::Unsupported(raw_ids(&unsupported)));
            }
            // All replicas that reported their log end offsets are empty. Another replica is on a
            // broker that does not support reporting. Elect that replica, because it may still have
            // records.
            if !best_has_records {
                return Ok(unknown);
            }
        }

        let mut winners = ranked;
        winners.retain(|broker| offline.positions.get(broker) == position.as_ref());
        let winner = winners.iter().copied().find(is_active);
        winner.ok_or_else(|| OfflineReason::Absent(raw_ids(&winners)))
    }

    /// Whether the wait for absent replicas is over. The first call starts it.
    fn has_timed_out(&self, offline: &mut Offline, absent: &[BrokerId]) -> bool {
        let is_starting = absent.iter().any(|id| (self.wait.is_starting)(*id));
        let extra = if is_starting { STARTUP_WAIT } else { Duration::ZERO };
        self.wait.timeout.is_some_and(|timeout| {
            self.now >= offline.deadline.get_or_insert(self.now.plus(timeout)).plus(extra)
        })
    }
}
