//! Checks the safety of the metadata quorum: a committed batch never changes or differs between nodes, and no
//! epoch has two leaders.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use ottla_protocol::frame::{RequestFrame, decode_response};
use ottla_protocol::ids::Now;
use ottla_protocol::messages::VoteRequest;
use ottla_protocol::records::batches;
use ottla_storage::{Disk, OpenMode};

use crate::driver::machine::Machine;
use crate::mutation::ClusterMutation;
use crate::topology::{NodeId, Topology};
use crate::violation::{Violation, ViolationKind};

/// The API key of Vote.
const VOTE: i16 = 52;

/// A batch of the metadata log. Its CRC does not cover its offset or epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Batch {
    last: i64,
    epoch: i32,
    crc: u32,
}

/// The leaders, votes and committed batches that the nodes have reported so far.
pub(crate) struct QuorumChecker {
    topology: Topology,
    mutation: ClusterMutation,
    /// The committed batches, by base offset.
    committed: BTreeMap<i64, Batch>,
    /// The leader of each epoch, according to the first node that knew it.
    leaders: BTreeMap<i32, i32>,
    /// The candidate that each voter voted for in each epoch.
    votes: BTreeMap<(NodeId, i32), i32>,
    nodes: BTreeMap<NodeId, NodeState>,
}

/// The state of a node at its last check.
#[derive(Default)]
struct NodeState {
    incarnation: u64,
    /// The node's metadata high watermark.
    committed: i64,
    /// The node's log has been compared up to this offset.
    compared: i64,
    /// The name of the segment file that holds offset `compared`, at the byte position `position`.
    segment: String,
    position: u64,
}

impl QuorumChecker {
    pub(crate) fn new(topology: Topology, mutation: ClusterMutation) -> Self {
        let (committed, leaders, votes, nodes) = Default::default();
        Self { topology, mutation, committed, leaders, votes, nodes }
    }

    /// Forgets the votes of a controller whose disk was replaced: with a new directory id, it is a new voter.
    pub(crate) fn forget_votes(&mut self, id: NodeId) {
        self.votes.retain(|(voter, _), _| *voter != id);
    }

    /// The number of epochs that had a leader.
    pub(crate) fn elections(&self) -> usize {
        self.leaders.len()
    }

    /// Checks a node's view of the leader, its high watermark and its newly committed batches.
    pub(crate) fn check(&mut self, machine: &Machine, now: Now) -> Result<(), Violation> {
        let Some(broker) = machine.broker() else { return Ok(()) };
        let leader = broker.quorum.leader("");
        let epoch = match self.mutation {
            ClusterMutation::ConfusedTerms => leader.epoch.0 / 2,
            _ => leader.epoch.0,
        };
        if leader.id.0 >= 0 {
            let known = *self.leaders.entry(epoch).or_insert(leader.id.0);
            if known != leader.id.0 {
                let (id, other) = (machine.id, leader.id);
                return Err(ViolationKind::TwoQuorumLeaders.with(format!(
                    "node {id} reports quorum leader {other} in epoch {epoch}, which {known} leads"
                )));
            }
        }
        let mut committed = broker.quorum.describe(now).high_watermark.0.max(0);
        if self.mutation == ClusterMutation::ForgottenCommit && committed % 10 == 9 {
            committed -= 5;
        }
        let seen = self.nodes.entry(machine.id).or_default();
        if seen.incarnation != machine.incarnation {
            *seen = NodeState { incarnation: machine.incarnation, ..NodeState::default() };
        }
        if committed < seen.committed {
            let (id, before) = (machine.id, seen.committed);
            return Err(ViolationKind::MetadataRegressed.with(format!(
                "the metadata high watermark of node {id} went from {before} to {committed}"
            )));
        }
        if committed > seen.committed {
            seen.committed = committed;
            seen.compare(machine, &mut self.committed)?;
        }
        Ok(())
    }

    /// Checks that a voter grants its vote to only one candidate per epoch. Ignores all requests but Vote.
    pub(crate) fn check_vote(
        &mut self,
        voter: NodeId,
        request: &Bytes,
        response: &Bytes,
    ) -> Result<(), Violation> {
        if !request.starts_with(&VOTE.to_be_bytes()) {
            return Ok(());
        }
        let request = RequestFrame::parse(request.clone())
            .map_err(|error| ViolationKind::InvalidResponse.with(error.to_string()))?;
        let version = request.version;
        let request = request
            .decode::<VoteRequest>()
            .map_err(|error| ViolationKind::InvalidResponse.with(error.to_string()))?;
        let response = decode_response::<VoteRequest>(response.clone(), version);
        let (_, response) =
            response.map_err(|error| ViolationKind::InvalidResponse.with(error.to_string()))?;
        let vote = &request.topics[0].partitions[0];
        let result = response.topics.first().and_then(|topic| topic.partitions.first());
        if vote.pre_vote || !result.is_some_and(|result| result.vote_granted) {
            return Ok(());
        }
        let (mut epoch, candidate) = (vote.replica_epoch, vote.replica_id);
        if self.mutation == ClusterMutation::ConfusedVotes {
            epoch /= 2;
        }
        let before = *self.votes.entry((voter, epoch)).or_insert(candidate);
        if before != candidate {
            return Err(ViolationKind::DoubleVote.with(format!(
                "node {voter} voted for both {before} and {candidate} in epoch {epoch}"
            )));
        }
        Ok(())
    }

    /// Whether one controller leads, all controllers are voters, and all nodes have caught up with the
    /// leader.
    pub(crate) fn is_settled(&self, machines: &[Machine], now: Now) -> bool {
        let known = machines.iter().map(|machine| {
            let broker = machine.broker()?;
            let (leader, known) = (broker.quorum.leader(""), broker.image().provenance().offset);
            Some((leader.id, leader.epoch, broker.quorum.describe(now).high_watermark, known))
        });
        let known: Option<Vec<_>> = known.collect();
        let Some(known) = known else { return false };
        let (leader, _, committed, _) = known[0];
        let Some(leader) = machines.iter().find(|machine| machine.id as i32 == leader.0) else {
            return false;
        };
        let described = leader.broker().map(|broker| broker.quorum.describe(now));
        let has_all = described.is_some_and(|quorum| {
            let is_leader = quorum.leader.is_some_and(|key| key.id.0 == leader.id as i32);
            let voter = quorum.voters.iter().find(|voter| voter.key.id.0 == leader.id as i32);
            let all_vote = quorum.voters.len() == self.topology.controllers().count();
            let has_disks = quorum.voters.iter().all(|voter| {
                let storage = &machines[voter.key.id.0 as usize - 1].storage;
                self.topology.is_static || storage.metadata_directory_id() == voter.key.directory_id
            });
            is_leader
                && has_disks
                && all_vote
                && voter.is_some_and(|voter| voter.log_end == committed)
        });
        let last = self.committed.last_key_value().map_or(-1, |(_, batch)| batch.last);
        has_all && committed.0 > last && known.iter().all(|node| *node == known[0])
    }
}

/// Checks that all nodes have the same metadata image at the end of a run.
pub(crate) fn compare(machines: &[Machine]) -> Result<(), Violation> {
    let images = machines.iter().map(|machine| Some((machine.id, machine.broker()?.image())));
    let images: Vec<_> = images.flatten().collect();
    for pair in images.windows(2) {
        let [(one, image), (other, other_copy)] = pair else { continue };
        if **image != **other_copy {
            let (a, b) = (image.provenance(), other_copy.provenance());
            return Err(ViolationKind::MetadataDiverged.with(format!(
                "nodes {one} and {other} have different metadata, at {a:?} and {b:?}"
            )));
        }
    }
    Ok(())
}

impl NodeState {
    /// Compares a node's newly committed batches with those that any node has committed at the same offsets.
    fn compare(
        &mut self,
        machine: &Machine,
        known: &mut BTreeMap<i64, Batch>,
    ) -> Result<(), Violation> {
        let dir = Path::new(machine.topology.metadata_dir()).join("__cluster_metadata-0");
        while self.compared < self.committed {
            let before = self.compared;
            let Some(bytes) = self.read(machine, &dir) else { return Ok(()) };
            for batch in batches(&bytes) {
                let Ok(batch) = batch else { break };
                let header = batch.header();
                let (base, last) = (header.base_offset.0, header.last_offset().0);
                if last >= self.committed {
                    break;
                }
                self.position += batch.size() as u64;
                self.compared = last + 1;
                let epoch = header.partition_leader_epoch.0;
                let found = Batch { last, epoch, crc: header.crc };
                let other_copy = *known.entry(base).or_insert(found);
                if other_copy != found {
                    return Err(ViolationKind::MetadataDiverged.with(format!(
                        "the metadata at offset {base} was committed as {other_copy:?}, but node {} has \
                         {found:?}",
                        machine.id
                    )));
                }
            }
            if self.compared == before {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Reads the current segment from the position at which the comparison stopped.
    fn read(&mut self, machine: &Machine, dir: &Path) -> Option<Vec<u8>> {
        let entries = machine.storage.disk.list(dir).ok()?;
        let mut segments: Vec<_> =
            entries.into_iter().map(|entry| entry.name).filter(|n| n.ends_with(".log")).collect();
        segments.sort_unstable();
        let base = |name: &String| name.trim_end_matches(".log").parse::<i64>().unwrap_or(i64::MAX);
        let next = segments.iter().rfind(|name| base(name) <= self.compared);
        let segment = next.or(segments.first())?;
        if self.segment != *segment {
            (self.segment, self.position) = (segment.clone(), 0);
        }
        let file = machine.storage.disk.open(&dir.join(segment), OpenMode::Read).ok()?;
        let mut bytes = vec![0; file.len().ok()?.checked_sub(self.position)? as usize];
        let read = file.read_at(&mut bytes, self.position).ok()?;
        bytes.truncate(read);
        Some(bytes)
    }
}

#[cfg(test)]
mod tests {
    use crate::checkers::fixtures::cluster;

    #[test]
    fn only_a_voter_with_a_new_disk_may_vote_again() {
        let mut checker = cluster().quorum;
        checker.votes.extend([((1, 5), 1), ((2, 5), 1)]);
        checker.forget_votes(1);
        assert!(checker.votes.keys().eq([&(2, 5)]));
    }
}
