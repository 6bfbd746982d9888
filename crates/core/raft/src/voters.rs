//! The voter set of the metadata quorum (KIP-853), like Kafka's `VoterSet` and `ReplicaKey`. Node
//! ids are unique within a set.

use std::collections::BTreeMap;

use ottla_protocol::Uuid;
use ottla_protocol::ids::BrokerId;

/// Identifies a replica by node id and metadata directory id. A node with a replaced disk has a new
/// directory id, and so counts as a different replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReplicaKey {
    /// The replica's `node.id`.
    pub id: BrokerId,
    /// The id of the replica's metadata directory; [`Uuid::ZERO`] if unknown (kraft.version 0).
    pub directory_id: Uuid,
}

/// The advertised address of one of a voter's controller listeners.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// The listener's name, such as `CONTROLLER`.
    pub listener: String,
    /// Host name or address, without brackets.
    pub host: String,
    /// TCP port.
    pub port: u16,
}

/// A member of the voter set, as stored in a VotersRecord.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Voter {
    /// The voter's node id and directory id.
    pub key: ReplicaKey,
    /// The voter's advertised endpoints, one per controller listener.
    pub endpoints: Vec<Endpoint>,
    /// The lowest and highest `kraft.version` that the voter supports.
    pub kraft_versions: (i16, i16),
}

/// The lowest and highest `kraft.version` that this release supports.
pub const KRAFT_VERSIONS: (i16, i16) = (0, 1);

/// The voters, by node id.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct VoterSet(BTreeMap<BrokerId, Voter>);

impl VoterSet {
    /// Creates a voter set. If two voters have the same node id, the later one wins.
    #[must_use]
    pub fn new(voters: impl IntoIterator<Item = Voter>) -> Self {
        Self(voters.into_iter().map(|voter| (voter.key.id, voter)).collect())
    }

    /// The voters in ascending order of their ids.
    pub fn iter(&self) -> impl Iterator<Item = &Voter> {
        self.0.values()
    }

    /// The voter with this node id.
    #[must_use]
    pub fn get(&self, id: BrokerId) -> Option<&Voter> {
        self.0.get(&id)
    }

    /// Returns the number of voters.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns the number of voters that form a majority.
    #[must_use]
    pub fn majority(&self) -> usize {
        self.len() / 2 + 1
    }

    /// Returns a copy of the set with `voter` added, replacing any voter with the same node id.
    #[must_use]
    pub fn with(&self, voter: Voter) -> Self {
        let mut voters = self.0.clone();
        voters.insert(voter.key.id, voter);
        Self(voters)
    }

    /// Returns a copy of the set without the voter `id`.
    #[must_use]
    pub fn without(&self, id: BrokerId) -> Self {
        let mut voters = self.0.clone();
        voters.remove(&id);
        Self(voters)
    }

    /// Whether the set has no voters.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether `key` is a voter. An unknown directory id, in `key` or in the set, matches any
    /// directory.
    #[must_use]
    pub fn contains(&self, key: ReplicaKey) -> bool {
        self.get(key.id).is_some_and(|voter| {
            let ours = voter.key.directory_id;
            ours.is_zero() || key.directory_id.is_zero() || ours == key.directory_id
        })
    }

    /// Whether `key` is the only voter.
    #[must_use]
    pub(crate) fn is_only(&self, key: ReplicaKey) -> bool {
        self.len() == 1 && self.contains(key)
    }
}
