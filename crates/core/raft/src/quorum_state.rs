//! The format of the `quorum-state` file, which keeps a restarted voter from voting twice in an
//! epoch. Corresponds to Kafka's `ElectionState` and `FileQuorumStateStore`.

use ottla_protocol::Uuid;
use ottla_protocol::ids::{BrokerId, LeaderEpoch};
use serde::{Deserialize, Serialize};

use crate::voters::{ReplicaKey, VoterSet};

/// The number of epochs that a voter skips if it has lost `quorum-state`, so that it cannot vote
/// twice in one epoch. The voter may have voted in epochs after the last epoch in its log. There
/// are few such epochs, because a candidate must win a pre-vote before it bumps the epoch.
const EPOCHS_SKIPPED: i32 = 100;

/// The persistent election state of a node. The default is the state of a newly formatted node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuorumState {
    /// The highest epoch seen.
    pub epoch: LeaderEpoch,
    /// The leader of the current epoch, if known.
    pub leader: Option<BrokerId>,
    /// The candidate that this node voted for in the current epoch.
    pub voted: Option<ReplicaKey>,
}

/// A `quorum-state` file that cannot be used.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidQuorumState {
    /// The file is not valid JSON, or lacks a required field.
    #[error("failed to parse quorum-state: {0}")]
    Json(String),
    /// The file has an unsupported `data_version`, probably from a later release.
    #[error(
        "quorum-state has data_version {0}, expected 0 or 1; a later release may have written it"
    )]
    Version(i16),
    /// The `votedDirectoryId` field is not a valid UUID.
    #[error("quorum-state has the invalid voted directory ID {0:?}")]
    Directory(String),
}

impl Default for QuorumState {
    fn default() -> Self {
        Self { epoch: LeaderEpoch(0), leader: None, voted: None }
    }
}

/// The JSON structure of the `quorum-state` file. Several fields exist only in `data_version` 0,
/// which is used with kraft.version 0.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct File {
    #[serde(skip_serializing_if = "Option::is_none", default)]
    cluster_id: Option<String>,
    leader_id: i32,
    leader_epoch: i32,
    voted_id: i32,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    voted_directory_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    applied_offset: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    current_voters: Option<Vec<FileVoter>>,
    #[serde(rename = "data_version")]
    data_version: i16,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct FileVoter {
    voter_id: i32,
}

impl QuorumState {
    /// Chooses the election state at startup from the `quorum-state` file (`stored`) and its
    /// `backup`. Either may be missing or older than the log. `voter` is this node's key, or `None`
    /// if the node cannot have voted.
    ///
    /// If neither file is usable, a voter skips past the epochs in which it may have voted. Its
    /// higher epoch then causes one extra election.
    #[must_use]
    pub fn recover(
        stored: Option<Self>,
        backup: Option<Self>,
        log_epoch: LeaderEpoch,
        voter: Option<ReplicaKey>,
    ) -> Self {
        // If the epochs are equal, prefer the `quorum-state` file to its backup. The backup may be
        // stale if Kafka has run on this directory, because Kafka does not update it.
        let newest = backup.into_iter().chain(stored).max_by_key(|state| state.epoch);
        let state = newest.unwrap_or_default();
        if state.epoch >= log_epoch {
            return state;
        }
        if voter.is_none() {
            return Self { epoch: log_epoch, ..Self::default() };
        }
        let epoch = LeaderEpoch(log_epoch.0.saturating_add(EPOCHS_SKIPPED));
        Self { epoch, leader: None, voted: voter }
    }

    /// Parses the content of a `quorum-state` file.
    ///
    /// # Errors
    /// The JSON is malformed, or its version is unsupported.
    pub fn parse(text: &str) -> Result<Self, InvalidQuorumState> {
        let file: File = serde_json::from_str(text)
            .map_err(|error| InvalidQuorumState::Json(error.to_string()))?;
        if !(0..=1).contains(&file.data_version) {
            return Err(InvalidQuorumState::Version(file.data_version));
        }
        let directory_id = match &file.voted_directory_id {
            Some(id) => id.parse().map_err(|_| InvalidQuorumState::Directory(id.clone()))?,
            None => Uuid::ZERO,
        };
        let some = |id: i32| (id >= 0).then_some(BrokerId(id));
        Ok(Self {
            epoch: LeaderEpoch(file.leader_epoch),
            leader: some(file.leader_id),
            voted: some(file.voted_id).map(|id| ReplicaKey { id, directory_id }),
        })
    }

    /// Serializes the state in Kafka's format. A dynamic quorum uses `data_version` 1. A static
    /// quorum uses `data_version` 0, which also lists the voters.
    #[must_use]
    pub fn to_text(&self, kraft_version: i16, voters: &VoterSet) -> String {
        let dynamic = kraft_version > 0;
        let voted_directory = self.voted.map_or(Uuid::ZERO, |key| key.directory_id);
        let static_voters =
            || voters.iter().map(|voter| FileVoter { voter_id: voter.key.id.0 }).collect();
        let file = File {
            cluster_id: (!dynamic).then(String::new),
            leader_id: self.leader.unwrap_or(BrokerId::NONE).0,
            leader_epoch: self.epoch.0,
            voted_id: self.voted.map_or(-1, |key| key.id.0),
            voted_directory_id: dynamic.then(|| voted_directory.to_string()),
            applied_offset: (!dynamic).then_some(0),
            current_voters: (!dynamic).then(static_voters),
            data_version: i16::from(dynamic),
        };
        // Serializing a struct of numbers and strings cannot fail.
        serde_json::to_string(&file).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::voters::Voter;

    #[test]
    fn the_file_format_matches_kafka() {
        let directory_id = "BkTIgbM1R8Kca0FJ7O2L0Q".parse().unwrap();
        let key = ReplicaKey { id: BrokerId(1), directory_id };
        let voters = VoterSet::new([Voter { key, endpoints: vec![], kraft_versions: (0, 1) }]);
        let state = QuorumState { epoch: LeaderEpoch(3), leader: Some(BrokerId(1)), voted: None };
        let text = state.to_text(1, &voters);
        assert_eq!(
            text,
            r#"{"leaderId":1,"leaderEpoch":3,"votedId":-1,"votedDirectoryId":"AAAAAAAAAAAAAAAAAAAAAA","data_version":1}"#
        );
        assert_eq!(QuorumState::parse(&text), Ok(state.clone()));
        let text = state.to_text(0, &voters);
        assert_eq!(
            text,
            r#"{"clusterId":"","leaderId":1,"leaderEpoch":3,"votedId":-1,"appliedOffset":0,"currentVoters":[{"voterId":1}],"data_version":0}"#
        );
        assert_eq!(QuorumState::parse(&text), Ok(state));
        let voted = QuorumState { epoch: LeaderEpoch(4), leader: None, voted: Some(key) };
        assert_eq!(QuorumState::parse(&voted.to_text(1, &voters)), Ok(voted));
    }

    #[test]
    fn a_voter_without_a_usable_state_skips_the_epochs_in_which_it_may_have_voted() {
        let me = ReplicaKey { id: BrokerId(1), directory_id: Uuid::ZERO };
        let at = |epoch| Some(QuorumState { epoch: LeaderEpoch(epoch), ..QuorumState::default() });
        for (stored, backup, log, voter, expected) in [
            (None, None, 0, Some(me), 0),
            (at(5), at(4), 4, Some(me), 5),
            (at(3), at(5), 4, Some(me), 5),
            (None, at(4), 4, Some(me), 4),
            (None, at(3), 4, Some(me), 104),
            (at(3), None, 4, Some(me), 104),
            (None, None, 4, None, 4),
        ] {
            let row = format!("{stored:?} {backup:?} {log} {voter:?}");
            let state = QuorumState::recover(stored, backup, LeaderEpoch(log), voter);
            assert_eq!(state.epoch.0, expected, "{row}");
        }
    }

    #[test]
    fn a_corrupt_or_newer_file_is_rejected() {
        assert!(matches!(QuorumState::parse(""), Err(InvalidQuorumState::Json(_))));
        assert!(matches!(
            QuorumState::parse(r#"{"leaderId":1}"#),
            Err(InvalidQuorumState::Json(_))
        ));
        let newer = r#"{"leaderId":1,"leaderEpoch":3,"votedId":-1,"data_version":2}"#;
        assert_eq!(QuorumState::parse(newer), Err(InvalidQuorumState::Version(2)));
        let odd = r#"{"leaderId":1,"leaderEpoch":3,"votedId":-1,"votedDirectoryId":"x","data_version":1}"#;
        assert_eq!(QuorumState::parse(odd), Err(InvalidQuorumState::Directory("x".into())));
    }
}
