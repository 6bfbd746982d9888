//! Voter set changes and their history (KIP-853). Corresponds to Kafka's `VoterSetHistory`,
//! `AddVoterHandler`, `RemoveVoterHandler` and `UpdateVoterHandler`.
//!
//! A voter set takes effect when it is appended, and a leader allows one uncommitted change at a
//! time.

use ottla_protocol::ids::{BrokerId, Offset};
use ottla_protocol::{ErrorCode, Uuid};

use crate::action::VoterSource;
use crate::node::{Quorum, QuorumConfig, Role};
use crate::voters::{KRAFT_VERSIONS, ReplicaKey, Voter, VoterSet};

/// A requested change to the voter set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VoterChange {
    /// Adds a voter, which must have caught up to the high watermark.
    Add(Voter),
    /// Removes the voter with this node id and directory id.
    Remove(ReplicaKey),
    /// Replaces a voter's endpoints and supported `kraft.version` range.
    Update(Voter),
    /// Upgrades a static quorum to `kraft.version` 1 by writing its voter set to the log.
    Free,
}

/// The reason why a voter change was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum VoterChangeError {
    /// Only the active leader can change the voter set.
    #[error("this node is not the leader of the metadata quorum")]
    NotLeader,
    /// The quorum is static: `controller.quorum.voters` defines the voter set.
    #[error(
        "the quorum is static (controller.quorum.voters); upgrade the feature kraft.version to 1 \
         first"
    )]
    Fixed,
    /// The quorum is already at `kraft.version` 1, so there is nothing to upgrade.
    #[error("the quorum is already dynamic")]
    Free,
    /// The upgrade to `kraft.version` 1 needs this voter's directory id. The leader does not know
    /// it yet, because the voter has not fetched.
    #[error("node {0} has not fetched the metadata log from this leader yet")]
    Unheard(BrokerId),
    /// An earlier change is uncommitted. Changes apply one at a time, so that the old and new
    /// majorities overlap.
    #[error("another voter change is not committed yet")]
    InFlight,
    /// A voter with this node id already exists.
    #[error("node {0} is already a voter")]
    Duplicate(BrokerId),
    /// No voter has this node id and directory id.
    #[error("node {0} with that directory ID is not a voter")]
    Unknown(BrokerId),
    /// The only voter cannot be removed.
    #[error("node {0} is the only voter")]
    Last(BrokerId),
}

impl From<&VoterChangeError> for ErrorCode {
    fn from(error: &VoterChangeError) -> Self {
        match error {
            VoterChangeError::NotLeader => Self::NotLeaderOrFollower,
            VoterChangeError::Fixed => Self::UnsupportedVersion,
            VoterChangeError::InFlight => Self::RequestTimedOut,
            VoterChangeError::Free | VoterChangeError::Unheard(_) => Self::InvalidUpdateVersion,
            VoterChangeError::Duplicate(_) => Self::DuplicateVoter,
            VoterChangeError::Unknown(_) | VoterChangeError::Last(_) => Self::VoterNotFound,
        }
    }
}

/// The current voter set, and the earlier sets that a truncation could restore.
#[derive(Debug)]
pub(crate) struct VoterHistory {
    current: VoterSource,
    /// The offset of each uncommitted change and the voter set that it replaced, oldest first.
    before: Vec<(Offset, VoterSource)>,
}

impl VoterHistory {
    pub(crate) fn new(current: VoterSource, before: Option<(Offset, VoterSource)>) -> Self {
        Self { current, before: before.into_iter().collect() }
    }

    pub(crate) const fn current(&self) -> &VoterSource {
        &self.current
    }

    /// Returns the latest committed voter set.
    pub(crate) fn last_committed(&self) -> &VoterSource {
        self.before.first().map_or(&self.current, |(_, before)| before)
    }

    /// Makes `voters` the current set, as of the uncommitted record at `offset`.
    pub(crate) fn replace(&mut self, offset: Offset, voters: VoterSource) {
        let before = std::mem::replace(&mut self.current, voters);
        self.before.push((offset, before));
    }

    /// Whether `key` is in the current voter set, or in an earlier voter set whose replacement is
    /// not yet committed.
    pub(crate) fn any(&self, key: ReplicaKey) -> bool {
        let before = self.before.iter().map(|(_, voters)| voters);
        before.chain([&self.current]).any(|voters| voters.voters().contains(key))
    }

    /// Whether a voter change is still uncommitted.
    pub(crate) fn is_changing(&self) -> bool {
        !self.before.is_empty()
    }

    pub(crate) fn committed(&mut self, end: Offset) {
        self.before.retain(|(offset, _)| *offset >= end);
    }

    pub(crate) fn truncated(&mut self, end: Offset) {
        while let Some((_, before)) = self.before.pop_if(|(offset, _)| *offset >= end) {
            self.current = before;
        }
    }
}

impl Quorum {
    /// Validates a voter change and queues its batch for [`Quorum::to_write`]. Once appended, the
    /// batch needs a majority of the new voter set to commit.
    ///
    /// # Errors
    /// See [`VoterChangeError`].
    pub fn change_voters(&mut self, change: VoterChange) -> Result<(), VoterChangeError> {
        self.validate_voter_change(&change)?;
        let next = match change {
            VoterChange::Free => self.upgraded_voters()?,
            VoterChange::Add(voter) | VoterChange::Update(voter) => self.voter_set().with(voter),
            VoterChange::Remove(key) => self.voter_set().without(key.id),
        };
        if let Role::Leader(leader) = &mut self.role {
            leader.change = Some(next);
        }
        Ok(())
    }

    fn validate_voter_change(&self, change: &VoterChange) -> Result<(), VoterChangeError> {
        if self.active_epoch().is_none() {
            return Err(VoterChangeError::NotLeader);
        }
        let is_upgrade = matches!(change, VoterChange::Free);
        if matches!(self.voters(), VoterSource::Static(_)) {
            // A static quorum allows only its upgrade.
            return if is_upgrade { Ok(()) } else { Err(VoterChangeError::Fixed) };
        }
        let voters = self.voter_set();
        match change {
            VoterChange::Free => return Err(VoterChangeError::Free),
            VoterChange::Add(voter) => {
                if voters.get(voter.key.id).is_some() {
                    return Err(VoterChangeError::Duplicate(voter.key.id));
                }
            }
            VoterChange::Update(voter) => {
                if !voters.contains(voter.key) {
                    return Err(VoterChangeError::Unknown(voter.key.id));
                }
            }
            VoterChange::Remove(key) => {
                if !voters.contains(*key) {
                    return Err(VoterChangeError::Unknown(key.id));
                }
                if voters.len() == 1 {
                    return Err(VoterChangeError::Last(key.id));
                }
            }
        }
        if self.voters.is_changing() {
            return Err(VoterChangeError::InFlight);
        }
        Ok(())
    }

    /// Returns the static voter set with each voter's directory id, for the upgrade to
    /// `kraft.version` 1.
    fn upgraded_voters(&self) -> Result<VoterSet, VoterChangeError> {
        let QuorumConfig { replica, endpoints, .. } = &self.config;
        let upgraded = |voter: &Voter| {
            let is_me = voter.key.id == replica.id;
            let directory_id =
                if is_me { Some(replica.directory_id) } else { self.directory_of(voter.key.id) };
            let directory_id = directory_id.ok_or(VoterChangeError::Unheard(voter.key.id))?;
            let advertised =
                if is_me && !endpoints.is_empty() { endpoints } else { &voter.endpoints };
            Ok(Voter {
                key: ReplicaKey { directory_id, ..voter.key },
                endpoints: advertised.clone(),
                kraft_versions: KRAFT_VERSIONS,
            })
        };
        Ok(VoterSet::new(self.voter_set().iter().map(upgraded).collect::<Result<Vec<_>, _>>()?))
    }

    /// Returns the directory id that a follower sent in its last fetch.
    fn directory_of(&self, id: BrokerId) -> Option<Uuid> {
        let Role::Leader(leader) = &self.role else { return None };
        leader.followers.get(&id).map(|progress| progress.directory_id).filter(|id| !id.is_zero())
    }
}
