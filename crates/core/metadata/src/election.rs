//! Computes changes to a partition's leader, ISR, ELR (KIP-966) and replicas; the counterpart of
//! Kafka's `PartitionChangeBuilder`.
//!
//! A leader is always in the ISR. The ISR and the ELR are disjoint, and the ELR is empty while the
//! ISR has at least min.insync.replicas members.

use ottla_protocol::Uuid;
use ottla_protocol::ids::{BrokerId, PartitionIndex};
use ottla_protocol::messages as m;

use crate::image::convert::raw_ids;
use crate::image::replay::NO_LEADER_CHANGE;
use crate::image::{ConfigResource, Image, LeaderRecovery, PartitionImage, TopicImage};
use crate::record::VersionedRecord;
use crate::recovery;
use crate::recovery_history::awaits_first_leader;

/// The rule by which a leader is chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Election {
    /// Keep the current leader if possible; otherwise elect a member of the ISR or ELR.
    Online,
    /// Elect the preferred (first) replica if possible.
    Preferred,
    /// Elect this replica if possible.
    To(BrokerId),
    /// Like `Online`, but elect any live replica if no ISR or ELR member is available. Such an
    /// election may lose committed records.
    Unclean,
}

/// Describes whether a replica that leaves the ISR still has all of its records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Departure {
    /// The replica still has all of its records, as far as the controller knows.
    Clean,
    /// The replica may have lost records, for example in an unclean shutdown, so it must not be in
    /// the ELR.
    Unclean,
    /// The replica starts with an empty log in another log directory. It must therefore be neither
    /// in the ELR nor recorded as the last known leader.
    Lost,
}

/// Builds a PartitionChangeRecord. Set the fields to the desired partition state, then call
/// [`PartitionChange::build`].
pub(crate) struct PartitionChange<'a> {
    pub(crate) image: &'a Image,
    pub(crate) topic: Uuid,
    pub(crate) index: PartitionIndex,
    pub(crate) old: &'a PartitionImage,
    /// The topic's min.insync.replicas, capped at the number of replicas.
    pub(crate) min_isr: usize,
    pub(crate) isr: Vec<BrokerId>,
    pub(crate) replicas: Vec<BrokerId>,
    pub(crate) adding: Vec<BrokerId>,
    pub(crate) removing: Vec<BrokerId>,
    pub(crate) election: Election,
    /// A broker that must not be elected, even if the image shows it as active.
    pub(crate) without: Option<BrokerId>,
    /// A broker that may be elected, although the image still shows it as fenced.
    pub(crate) with: Option<BrokerId>,
    /// Whether the replica that is leaving the ISR may have lost records. The field `without` holds
    /// that replica's broker id.
    pub(crate) departure: Departure,
    /// The replica with the longest log, which an unclean election prefers.
    pub(crate) most_complete: Option<BrokerId>,
    pub(crate) recovery: Option<LeaderRecovery>,
}

impl<'a> PartitionChange<'a> {
    pub(crate) fn new(
        image: &'a Image,
        topic: &TopicImage,
        index: PartitionIndex,
        old: &'a PartitionImage,
        min_isr: usize,
    ) -> Self {
        Self {
            image,
            topic: topic.id,
            index,
            old,
            min_isr: min_isr.min(old.replicas.len()),
            isr: old.isr.clone(),
            replicas: old.replicas.clone(),
            adding: old.adding.clone(),
            removing: old.removing.clone(),
            election: Election::Online,
            without: None,
            with: None,
            departure: Departure::Clean,
            most_complete: None,
            recovery: None,
        }
    }

    /// Elects a leader and builds the PartitionChangeRecord. Returns `None` if the partition's
    /// state stays the same.
    pub(crate) fn build(mut self) -> Option<VersionedRecord> {
        // An offline partition commits nothing, so its ELR stays valid if the feature is disabled.
        let elr_on =
            self.image.elr_enabled() || (self.old.isr.is_empty() && !self.old.elr.is_empty());
        self.complete_reassignment();
        if self.isr.is_empty() && !elr_on {
            self.keep_last_member();
        }
        let mut elr = self.target_elr(elr_on);
        let mut record = m::PartitionChangeRecord {
            partition_id: self.index.0,
            topic_id: self.topic,
            leader: NO_LEADER_CHANGE,
            leader_recovery_state: -1,
            ..Default::default()
        };
        self.elect(&mut elr, &mut record);
        let elr: Vec<BrokerId> = elr.into_iter().filter(|id| !self.isr.contains(id)).collect();
        let elr = if self.isr.len() >= self.min_isr { Vec::new() } else { elr };
        self.bump_epoch(&mut record);
        if self.isr != self.old.isr {
            record.isr = Some(raw_ids(&self.isr));
        }
        if elr_on || !self.old.elr.is_empty() || !self.old.last_known_elr.is_empty() {
            self.elr_fields(&elr, &mut record);
        }
        self.assignment_fields(&mut record);
        if let Some(recovery) =
            self.recovery.filter(|recovery| *recovery != self.old.leader_recovery)
        {
            record.leader_recovery_state = recovery.code();
        }
        let version = self.image.metadata_version().partition_record();
        is_change(&record).then(|| VersionedRecord::new(record, version))
    }

    /// Keeps the last ISR member in the ISR when ELR is disabled, unless that replica has lost its
    /// whole log. If the replica may have lost records, sets the leader recovery state to
    /// RECOVERING, which [`recovery::is_needed`] checks.
    fn keep_last_member(&mut self) {
        if self.departure != Departure::Lost {
            self.isr.clone_from(&self.old.isr);
        }
        if self.without.is_some() && self.replicas.len() > 1 {
            self.recovery = Some(match self.departure {
                Departure::Clean => LeaderRecovery::Recovered,
                Departure::Unclean | Departure::Lost => LeaderRecovery::Recovering,
            });
        }
    }

    /// Completes the ongoing reassignment if all added replicas are in the ISR (KIP-455). If the
    /// replication factor shrinks, or the new ISR would be below min ISR, completion also waits
    /// until every replica of the target assignment is in the ISR.
    fn complete_reassignment(&mut self) {
        if self.adding.is_empty() && self.removing.is_empty() {
            return;
        }
        let keep = |id: &BrokerId| !self.removing.contains(id);
        let replicas: Vec<BrokerId> = self.replicas.iter().copied().filter(keep).collect();
        let isr: Vec<BrokerId> = self.isr.iter().copied().filter(keep).collect();
        let in_sync = |ids: &[BrokerId]| ids.iter().all(|id| isr.contains(id));
        let suffices = self.adding.len() >= self.removing.len()
            && isr.len() >= self.min_isr
            && in_sync(&self.adding);
        // Do not complete a reassignment while the partition awaits unclean recovery, because the
        // remaining ISR member may have lost records.
        let is_trusted = !isr.is_empty() && !recovery::is_needed(self.old);
        let done = is_trusted && (suffices || in_sync(&replicas));
        if done {
            self.replicas = replicas;
            self.isr = isr;
            self.adding.clear();
            self.removing.clear();
        }
    }

    /// Computes the new ELR. If the ISR falls below min ISR, the replicas that leave it join the
    /// ELR. The high watermark cannot advance below min ISR, so these replicas still have every
    /// committed record.
    fn target_elr(&self, elr_on: bool) -> Vec<BrokerId> {
        if !elr_on || self.isr.len() >= self.min_isr {
            return Vec::new();
        }
        let lost = |id: &BrokerId| self.departure != Departure::Clean && self.without == Some(*id);
        let mut elr: Vec<BrokerId> = Vec::new();
        for id in self.old.elr.iter().chain(&self.old.isr) {
            let eligible = self.replicas.contains(id) && !self.isr.contains(id) && !lost(id);
            if eligible && !elr.contains(id) {
                elr.push(*id);
            }
        }
        elr
    }

    fn acceptable(&self, id: BrokerId) -> bool {
        let alive = self.with == Some(id)
            || self.image.broker(id).is_some_and(crate::image::BrokerRegistration::is_active);
        alive && self.without != Some(id) && !self.image.has_lost(self.old, id)
    }

    /// Chooses a leader that has every committed record: a member of the ISR, or else of the ELR.
    fn clean_leader(&self, elr: &[BrokerId]) -> Option<BrokerId> {
        if recovery::is_needed(self.old) {
            return None;
        }
        let is_isr_unavailable = !self.isr.iter().any(|id| self.acceptable(*id));
        let is_electable = |id: BrokerId| {
            self.acceptable(id)
                && (self.isr.contains(&id) || (is_isr_unavailable && elr.contains(&id)))
        };
        let wanted = match self.election {
            Election::Preferred => self.replicas.first().copied(),
            Election::To(id) => Some(id),
            Election::Online | Election::Unclean => None,
        };
        if wanted.is_some_and(is_electable) {
            return wanted;
        }
        let current = self.old.leader;
        if self.replicas.contains(&current) && is_electable(current) {
            return Some(current);
        }
        self.replicas.iter().copied().find(|id| is_electable(*id))
    }

    /// Whether an unclean election was requested and may run. A partition that awaits its first
    /// leader allows one only if the most complete replica is known.
    fn is_unclean_election_allowed(&self) -> bool {
        self.election == Election::Unclean
            && (self.most_complete.is_some() || !awaits_first_leader(self.image, self.old))
    }

    fn elect(&mut self, elr: &mut Vec<BrokerId>, record: &mut m::PartitionChangeRecord) {
        let unclean_leader = || {
            // A partition's only replica is always electable, since no other log can be longer.
            let is_allowed = self.is_unclean_election_allowed() || self.replicas.len() == 1;
            if !is_allowed {
                return None;
            }
            let favorites = self.most_complete.into_iter().chain(self.old.last_leader());
            let mut candidates = favorites.chain(self.replicas.iter().copied());
            candidates.find(|id| self.replicas.contains(id) && self.acceptable(*id))
        };
        let clean_leader = self.clean_leader(elr);
        let is_clean = clean_leader.is_some();
        let leader = clean_leader.or_else(unclean_leader).unwrap_or(BrokerId::NONE);
        if leader == self.old.leader {
            return;
        }
        record.leader = leader.0;
        if leader != BrokerId::NONE && !self.isr.contains(&leader) {
            self.isr = vec![leader];
            if !is_clean {
                // Clear the ELR after an unclean election. Its members may have records that the
                // new leader lacks, and will truncate those records.
                elr.clear();
                self.recovery = Some(LeaderRecovery::Recovering);
            }
        }
    }

    /// Bumps the leader epoch when a replica is removed from the assignment. Before
    /// metadata.version 3.6-IV0, an ISR shrink also bumps it.
    fn bump_epoch(&self, record: &mut m::PartitionChangeRecord) {
        if record.leader != NO_LEADER_CHANGE || self.old.leader == BrokerId::NONE {
            return;
        }
        let removes_replica = self.old.replicas.iter().any(|id| !self.replicas.contains(id));
        let isr_shrunk = self.old.isr.iter().any(|id| !self.isr.contains(id));
        let shrink_counts = !self.image.metadata_version().skips_leader_epoch_bump_on_shrink();
        if removes_replica || (isr_shrunk && shrink_counts) {
            record.leader = self.old.leader.0;
        }
    }

    /// Sets the record's ELR fields. `last_known_elr` holds the last leader while the ISR is empty.
    fn elr_fields(&self, elr: &[BrokerId], record: &mut m::PartitionChangeRecord) {
        if elr != self.old.elr {
            record.eligible_leader_replicas = Some(raw_ids(elr));
        }
        let mut last = if !self.isr.is_empty() {
            Vec::new()
        } else if let Some(leader) = self.old.leader() {
            vec![leader]
        } else {
            self.old.last_known_elr.clone()
        };
        last.retain(|id| self.departure != Departure::Lost || self.without != Some(*id));
        if last != self.old.last_known_elr {
            record.last_known_elr = Some(raw_ids(&last));
        }
    }

    fn assignment_fields(&self, record: &mut m::PartitionChangeRecord) {
        if self.replicas != self.old.replicas {
            record.replicas = Some(raw_ids(&self.replicas));
            if self.image.metadata_version().has_directories() {
                let known = |id: &BrokerId| {
                    let fresh = || crate::placement::default_directory(self.image.broker(*id));
                    self.old.directory_of(*id).unwrap_or_else(fresh)
                };
                record.directories = Some(self.replicas.iter().map(known).collect());
            }
        }
        if self.removing != self.old.removing {
            record.removing_replicas = Some(raw_ids(&self.removing));
        }
        if self.adding != self.old.adding {
            record.adding_replicas = Some(raw_ids(&self.adding));
        }
    }
}

/// Returns a topic's min.insync.replicas. The topic's override has priority, then the cluster-wide
/// default, then `static_value`.
#[must_use]
pub fn min_isr(image: &Image, topic: &str, static_value: i32) -> usize {
    const KEY: &str = "min.insync.replicas";
    let value = image
        .config_value(&ConfigResource::topic(topic), KEY)
        .or_else(|| image.config_value(&ConfigResource::default_broker(), KEY))
        .and_then(|value| value.trim().parse().ok())
        .unwrap_or(static_value);
    usize::try_from(value).unwrap_or(1)
}

/// Whether `unclean.leader.election.enable` is in effect for a topic. The topic's override comes
/// first, then the dynamic config of the active `controller`, then the cluster-wide default.
pub(crate) fn allows_unclean(
    image: &Image,
    topic: &str,
    controller: BrokerId,
    static_value: bool,
) -> bool {
    const KEY: &str = "unclean.leader.election.enable";
    image
        .config_value(&ConfigResource::topic(topic), KEY)
        .or_else(|| image.config_value(&ConfigResource::broker(controller), KEY))
        .or_else(|| image.config_value(&ConfigResource::default_broker(), KEY))
        .map_or(static_value, |value| value.trim().eq_ignore_ascii_case("true"))
}

fn is_change(record: &m::PartitionChangeRecord) -> bool {
    record.isr.is_some()
        || record.leader != NO_LEADER_CHANGE
        || record.replicas.is_some()
        || record.removing_replicas.is_some()
        || record.adding_replicas.is_some()
        || record.leader_recovery_state >= 0
        || record.directories.is_some()
        || record.eligible_leader_replicas.is_some()
        || record.last_known_elr.is_some()
}
