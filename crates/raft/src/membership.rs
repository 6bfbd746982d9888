//! Who votes, as the log says at each offset, and how that changes (KIP-853).

use ottla_protocol::ids::{BrokerId, Offset};
use ottla_protocol::{ErrorCode, Uuid};

use crate::action::VoterSource;
use crate::node::{Quorum, QuorumConfig, Role};
use crate::voters::{KRAFT_VERSIONS, ReplicaKey, Voter, VoterSet};

/// A change of the voters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VoterChange {
    /// One more, which has everything that is committed.
    Add(Voter),
    /// One less.
    Remove(ReplicaKey),
    /// A voter listens elsewhere, or knows other versions.
    Update(Voter),
    /// The fixed voters go into the log, where they can change: `kraft.version` becomes 1.
    Free,
}

/// Why the voters stay as they are.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum VoterChangeError {
    /// The leader decides.
    #[error("this node is not the leader of the metadata quorum")]
    NotLeader,
    /// `controller.quorum.voters` says who votes.
    #[error(
        "the quorum is static (controller.quorum.voters); upgrade the feature kraft.version to 1 \
         first"
    )]
    Fixed,
    /// The log names the voters already.
    #[error("the quorum is already dynamic")]
    Free,
    /// Its directory has to be known.
    #[error("node {0} has not fetched the metadata log from this leader yet")]
    Unheard(BrokerId),
    /// One at a time: two majorities must have a voter in common.
    #[error("another voter change is not committed yet")]
    InFlight,
    /// There is one with that id.
    #[error("node {0} is already a voter")]
    Duplicate(BrokerId),
    /// There is none.
    #[error("node {0} with that directory ID is not a voter")]
    Unknown(BrokerId),
    /// Somebody has to lead.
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

/// The voters by the offset from which on they vote, as long as an earlier set may come back.
#[derive(Debug)]
pub(crate) struct VoterHistory {
    current: VoterSource,
    /// Since which offset, while that is not committed; and who voted before.
    before: Vec<(Offset, VoterSource)>,
}

impl VoterHistory {
    pub(crate) fn new(current: VoterSource, before: Option<(Offset, VoterSource)>) -> Self {
        Self { current, before: before.into_iter().collect() }
    }

    pub(crate) const fn current(&self) -> &VoterSource {
        &self.current
    }

    /// Those that are committed.
    pub(crate) fn settled(&self) -> &VoterSource {
        self.before.first().map_or(&self.current, |(_, before)| before)
    }

    /// Other voters from `offset` on.
    pub(crate) fn replace(&mut self, offset: Offset, voters: VoterSource) {
        let before = std::mem::replace(&mut self.current, voters);
        self.before.push((offset, before));
    }

    /// Whether `key` votes, or did before a change that is not committed.
    pub(crate) fn any(&self, key: ReplicaKey) -> bool {
        let before = self.before.iter().map(|(_, voters)| voters);
        before.chain([&self.current]).any(|voters| voters.voters().contains(key))
    }

    /// Whether a change may still be taken back.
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
    /// Has the voters changed by [`Quorum::to_write`]. They decide from then on, also about whether
    /// that is committed.
    ///
    /// # Errors
    /// See [`VoterChangeError`].
    pub fn change_voters(&mut self, change: VoterChange) -> Result<(), VoterChangeError> {
        let voters = self.voter_set();
        let (is_fixed, is_changing) =
            (matches!(self.voters(), VoterSource::Static(_)), self.voters.is_changing());
        let next = match change {
            _ if self.active_epoch().is_none() => return Err(VoterChangeError::NotLeader),
            VoterChange::Free if is_fixed => self.freed_voters()?,
            VoterChange::Free => return Err(VoterChangeError::Free),
            _ if is_fixed => return Err(VoterChangeError::Fixed),
            VoterChange::Add(voter) if voters.get(voter.key.id).is_some() => {
                return Err(VoterChangeError::Duplicate(voter.key.id));
            }
            VoterChange::Remove(key) | VoterChange::Update(Voter { key, .. })
                if !voters.contains(key) =>
            {
                return Err(VoterChangeError::Unknown(key.id));
            }
            VoterChange::Remove(key) if voters.len() == 1 => {
                return Err(VoterChangeError::Last(key.id));
            }
            _ if is_changing => return Err(VoterChangeError::InFlight),
            VoterChange::Add(voter) | VoterChange::Update(voter) => voters.with(voter),
            VoterChange::Remove(key) => voters.without(key.id),
        };
        if let Role::Leader(leader) = &mut self.role {
            leader.change = Some(next);
        }
        Ok(())
    }

    /// The fixed voters with their directories, as they are written into the log.
    fn freed_voters(&self) -> Result<VoterSet, VoterChangeError> {
        let QuorumConfig { replica, endpoints, .. } = &self.config;
        let freed = |voter: &Voter| {
            let is_me = voter.key.id == replica.id;
            let directory_id =
                if is_me { Some(replica.directory_id) } else { self.directory_of(voter.key.id) };
            let directory_id = directory_id.ok_or(VoterChangeError::Unheard(voter.key.id))?;
            let listens = if is_me && !endpoints.is_empty() { endpoints } else { &voter.endpoints };
            Ok(Voter {
                key: ReplicaKey { directory_id, ..voter.key },
                endpoints: listens.clone(),
                kraft_versions: KRAFT_VERSIONS,
            })
        };
        Ok(VoterSet::new(self.voter_set().iter().map(freed).collect::<Result<Vec<_>, _>>()?))
    }

    /// The metadata directory of a follower, as it says when it fetches.
    fn directory_of(&self, id: BrokerId) -> Option<Uuid> {
        let Role::Leader(leader) = &self.role else { return None };
        leader.followers.get(&id).map(|progress| progress.directory_id).filter(|id| !id.is_zero())
    }
}
