//! The state and counters of the metadata quorum, for metrics.

use ottla_protocol::ids::{BrokerId, Monotonic, Offset};

use super::{MetadataQuorum, State};

/// Counters of the metadata log since startup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct QuorumCounters {
    /// The metadata records that this node appended as the leader.
    pub appended_records: u64,
    /// The records that this node fetched from the leader.
    pub fetched_records: u64,
    /// The batches that this node appended and saw committed.
    pub commits: u64,
    /// The total time from the append of those batches to their commit, in microseconds.
    pub commit_us: u64,
    /// The damaged files, and the losses of synced records, that the startup and the scrub have found.
    pub damage_findings: u64,
}

/// This node's Raft state and counters, for metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QuorumStats {
    /// `leader`, `follower`, `observer`, `candidate`, `voted` or `unattached`, as in Kafka's `current-state`.
    pub state: &'static str,
    /// The node that this node voted for in the current epoch.
    pub vote: Option<BrokerId>,
    /// The log end offset of the metadata log.
    pub log_end: Offset,
    /// The append, fetch and commit counters since startup.
    pub counters: QuorumCounters,
}

impl MetadataQuorum {
    /// Returns this node's state and counters.
    #[must_use]
    pub fn stats(&self) -> QuorumStats {
        let state = self.state.lock();
        let me = self.cache.node_id();
        let raft = &state.raft;
        let vote = raft.quorum_state().voted.map(|key| key.id);
        let (leader, _) = raft.leader();
        let name = if leader == Some(me) {
            "leader"
        } else if !raft.may_vote() {
            "observer"
        } else if leader.is_some() {
            "follower"
        } else if vote == Some(me) {
            "candidate"
        } else if vote.is_some() {
            "voted"
        } else {
            "unattached"
        };
        QuorumStats { state: name, vote, log_end: raft.log_end(), counters: state.counters }
    }
}

impl State {
    /// Counts the pending batches that a new high watermark commits.
    pub(super) fn count_commits(&mut self, high_watermark: Offset, now: Monotonic) {
        for batch in self.pending.iter().take_while(|batch| batch.at.offset < high_watermark) {
            self.counters.commits += 1;
            self.counters.commit_us += now.0.saturating_sub(batch.appended.0);
        }
    }
}
