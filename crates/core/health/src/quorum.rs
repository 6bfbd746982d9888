//! The state of the controller quorum.

use std::collections::BTreeMap;

/// A voter that has not fetched or caught up for this long does not count towards the majority. Kafka's
/// leader resigns after this time without a majority (1.5 × `controller.quorum.fetch.timeout.ms`).
const VOTER_TIMEOUT_MS: i64 = 3000;

/// The controller quorum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Quorum {
    /// The cluster has no quorum to describe: it uses ZooKeeper.
    Absent,
    /// The observer could not determine the state; holds the reason.
    Unknown(String),
    /// The observer found no active controller.
    Leaderless {
        /// How the observer noticed.
        why: String,
        /// Whether each voter responds; empty if the observer does not know the voters.
        reachable: BTreeMap<i32, bool>,
    },
    /// The quorum as its leader describes it.
    Active {
        /// The active controller.
        leader: i32,
        /// All voters, including the leader.
        voters: BTreeMap<i32, Voter>,
    },
}

/// A voter, as the leader sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Voter {
    /// The voter leads, or has caught up with the leader.
    InSync,
    /// The voter has not fetched for this many milliseconds; `None` if it never fetched from this leader.
    Down(Option<i64>),
    /// The voter fetches, but lags by this many records.
    Lagging(i64),
}

/// A voter's entry in a DescribeQuorum response. Timestamps are from the leader's clock, or negative.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VoterProgress {
    /// The node id.
    pub id: i32,
    /// The log end offset.
    pub log_end: i64,
    /// When the voter last fetched.
    pub last_fetch_ms: i64,
    /// When the voter last had the leader's whole log.
    pub last_caught_up_ms: i64,
}

impl Default for Quorum {
    fn default() -> Self {
        Self::Unknown("it has not been described yet".to_owned())
    }
}

impl Quorum {
    /// Classifies the voters. The leader's own last fetch timestamp serves as the current time.
    #[must_use]
    pub fn active(leader: i32, voters: &[VoterProgress]) -> Self {
        let own = voters.iter().find(|voter| voter.id == leader);
        // A leader that is removing itself has no entry.
        let latest = |value: fn(&VoterProgress) -> i64| {
            own.map(value).or_else(|| voters.iter().map(value).max()).unwrap_or(-1)
        };
        let (now, end) = (latest(|voter| voter.last_fetch_ms), latest(|voter| voter.log_end));
        let classify = |voter: &VoterProgress| {
            let silence = now.saturating_sub(voter.last_fetch_ms);
            // Older controllers report no timestamps.
            if now < 0 || voter.id == leader {
                Voter::InSync
            } else if voter.last_fetch_ms < 0 {
                Voter::Down(None)
            } else if silence > VOTER_TIMEOUT_MS {
                Voter::Down(Some(silence))
            } else if now.saturating_sub(voter.last_caught_up_ms) > VOTER_TIMEOUT_MS {
                Voter::Lagging(end.saturating_sub(voter.log_end).max(0))
            } else {
                Voter::InSync
            }
        };
        Self::Active { leader, voters: voters.iter().map(|one| (one.id, classify(one))).collect() }
    }

    /// The active controller, if one is known to work.
    #[must_use]
    pub const fn leader(&self) -> Option<i32> {
        match self {
            Self::Active { leader, .. } => Some(*leader),
            _ => None,
        }
    }

    /// The ids of the voters; empty if they are not known.
    #[must_use]
    pub fn voter_ids(&self) -> Vec<i32> {
        match self {
            Self::Absent | Self::Unknown(_) => Vec::new(),
            Self::Leaderless { reachable, .. } => reachable.keys().copied().collect(),
            Self::Active { voters, .. } => voters.keys().copied().collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn voters_are_judged_by_the_leaders_clock() {
        let voter = |id, log_end, last_fetch_ms, last_caught_up_ms| VoterProgress {
            id,
            log_end,
            last_fetch_ms,
            last_caught_up_ms,
        };
        let all = [
            voter(1, 100, 10_000, 10_000),
            voter(2, 100, 9_500, 9_000),
            voter(3, 90, 6_000, 6_000),
            voter(4, -1, -1, -1),
            voter(5, 60, 9_900, 2_000),
        ];
        let want = [
            Voter::InSync,
            Voter::InSync,
            Voter::Down(Some(4000)),
            Voter::Down(None),
            Voter::Lagging(40),
        ];
        assert_eq!(
            Quorum::active(1, &all),
            Quorum::Active { leader: 1, voters: (1..).zip(want).collect() }
        );
        let Quorum::Active { voters, .. } = Quorum::active(1, &all[1..]) else { panic!() };
        assert_eq!(voters[&3], Voter::Down(Some(3900)), "the leader is not a voter");
    }
}
