//! A node's report, and its file format: a line with the version and a checksum of the rest, a line
//! of JSON, and the node's metadata as a snapshot.

use std::collections::BTreeSet;

use ottla_metadata::Image;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset, Timestamp};
use ottla_raft::{SnapshotKey, VoterSet};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::RecoveryError;
use crate::quorum::{QuorumError, snapshot};

const VERSION: &str = "ottla-recovery-report 1";

/// The state of a stopped node. It includes the metadata's secrets.
#[derive(Clone)]
pub struct Report {
    pub(super) node: NodeState,
    pub(super) image: Image,
    /// The voters in the node's metadata log; `None` in a static quorum.
    pub(super) voters: Option<VoterSet>,
    bytes: Vec<u8>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct NodeState {
    pub(super) cluster_id: String,
    pub(super) id: i32,
    pub(super) is_broker: bool,
    pub(super) controller: Option<ControllerState>,
    /// The epoch in `quorum-state`.
    pub(super) election_epoch: i32,
    pub(super) metadata_epoch: i32,
    pub(super) metadata_end: i64,
    /// The epoch and the end offset that the metadata log had before it lost records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) lost_metadata: Option<(i32, i64)>,
    /// The static `min.insync.replicas`.
    pub(super) min_isr: i32,
    pub(super) replicas: Vec<Replica>,
    /// The logs that await deletion, with their directory names.
    pub(super) removed: Vec<(String, Replica)>,
    /// A random number, so that two recoveries from one backup get different epochs.
    #[serde(default)]
    pub(super) nonce: u64,
    /// The end of the deletion delay that the operator has requested.
    #[serde(default)]
    pub(super) kept_until_ms: Option<i64>,
    /// `None` unless the node's files come from a backup or a snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) restored: Option<Restored>,
}

/// What a recovery must protect on a node whose files come from a backup or a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restored {
    /// The topics whose retention by time must be suspended.
    pub expiring_topics: BTreeSet<String>,
    /// The id up to which the schema registry must assign none; `None` without a registry.
    pub skipped_schema_id: Option<i32>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct ControllerState {
    pub(super) directory_id: [u8; 16],
    /// The listener name, host and port of each advertised endpoint.
    pub(super) endpoints: Vec<(String, String, u16)>,
    /// The ids in `controller.quorum.voters`.
    pub(super) static_voters: Vec<i32>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Replica {
    pub(super) topic: String,
    pub(super) partition: i32,
    pub(super) topic_id: Option<[u8; 16]>,
    pub(super) directory_id: [u8; 16],
    /// Whether the log is the destination of a move between log directories.
    pub(super) is_future: bool,
    pub(super) end: i64,
    pub(super) last_epoch: i32,
    pub(super) highest_epoch: i32,
    pub(super) highest_producer_id: i64,
}

impl Report {
    pub(super) fn new(
        node: &NodeState,
        image: &Image,
        voters: Option<&VoterSet>,
    ) -> Result<Self, RecoveryError> {
        let mut body = serde_json::to_vec(node).map_err(QuorumError::encode)?;
        body.push(b'\n');
        body.extend(snapshot::to_bytes(node.position(), image, voters)?);
        // Decode the bytes, so that a plan does not depend on whether its reports came from files.
        Self::decode(Self::with_checksum(&body))
    }

    /// Returns a report whose plan keeps the existing remote segments until `end`.
    ///
    /// # Errors
    /// The report cannot be encoded.
    pub fn with_deletion_delay(&self, end: Timestamp) -> Result<Self, RecoveryError> {
        self.with_node(&NodeState { kept_until_ms: Some(end.0), ..self.node.clone() })
    }

    /// Returns a report whose plan protects what was restored.
    ///
    /// # Errors
    /// The report cannot be encoded.
    pub fn with_restored(&self, restored: Restored) -> Result<Self, RecoveryError> {
        self.with_node(&NodeState { restored: Some(restored), ..self.node.clone() })
    }

    /// What [`Self::with_restored`] has added.
    #[must_use]
    pub const fn restored(&self) -> Option<&Restored> {
        self.node.restored.as_ref()
    }

    fn with_node(&self, node: &NodeState) -> Result<Self, RecoveryError> {
        let json = serde_json::to_vec(node).map_err(QuorumError::encode)?;
        Self::decode(Self::with_checksum(&[&json[..], b"\n", self.metadata()].concat()))
    }

    fn metadata(&self) -> &[u8] {
        split_line(split_line(&self.bytes).1).1
    }

    /// Prepends the first line of a report to the rest.
    #[must_use]
    pub fn with_checksum(body: &[u8]) -> Vec<u8> {
        [first_line(body).as_bytes(), b"\n", body].concat()
    }

    /// Parses the content of a report file.
    ///
    /// # Errors
    /// The content is truncated or corrupt, or has another version.
    pub fn decode(bytes: Vec<u8>) -> Result<Self, RecoveryError> {
        let invalid = |cause: &dyn std::fmt::Display| {
            RecoveryError::Rejected(format!(
                "the report is invalid: {cause}; copy it again, or collect it again with this release"
            ))
        };
        let (first, body) = split_line(&bytes);
        if first != first_line(body).as_bytes() {
            return Err(invalid(&"its version or checksum does not match"));
        }
        let (json, metadata) = split_line(body);
        let node: NodeState = serde_json::from_slice(json).map_err(|error| invalid(&error))?;
        if node.id < 0 || node.metadata_end < 0 {
            return Err(invalid(&"its node ID or metadata offset is negative"));
        }
        let decoded = snapshot::decode(metadata, node.position(), &"its metadata")
            .map_err(|error| invalid(&error))?;
        Ok(Self { node, image: decoded.image, voters: decoded.voters, bytes })
    }

    /// The content of the report's file.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The node's cluster metadata.
    #[must_use]
    pub const fn image(&self) -> &Image {
        &self.image
    }

    /// Whether both reports describe the same state, whatever their nonces and requested protections.
    pub(super) fn has_state_of(&self, other: &Self) -> bool {
        let NodeState { nonce, kept_until_ms, .. } = other.node;
        let restored = other.node.restored.clone();
        self.metadata() == other.metadata()
            && other.node == NodeState { nonce, kept_until_ms, restored, ..self.node.clone() }
    }

    /// Whether the node has a metadata log with records.
    #[must_use]
    pub fn has_metadata(&self) -> bool {
        self.image.features().next().is_some()
    }

    /// The other brokers and controllers of the node's cluster.
    #[must_use]
    pub fn peers(&self) -> BTreeSet<BrokerId> {
        let listed = self.node.controller.iter().flat_map(|it| &it.static_voters);
        let mut peers: BTreeSet<_> = self.voter_ids().into_iter().collect();
        if peers.is_empty() {
            peers.extend(listed.copied().map(BrokerId));
            peers.extend(self.image.controllers().map(|controller| controller.id));
        }
        peers.extend(self.image.brokers().map(|broker| broker.id));
        peers.remove(&self.node_id());
        peers
    }

    /// The node's id.
    #[must_use]
    pub fn node_id(&self) -> BrokerId {
        BrokerId(self.node.id)
    }

    /// The end offset and last epoch of the node's metadata log.
    #[must_use]
    pub fn position(&self) -> SnapshotKey {
        self.node.position()
    }

    /// The voters in the node's metadata log; empty in a static quorum.
    #[must_use]
    pub fn voter_ids(&self) -> Vec<BrokerId> {
        self.voters.iter().flat_map(VoterSet::iter).map(|voter| voter.key.id).collect()
    }
}

impl NodeState {
    fn position(&self) -> SnapshotKey {
        SnapshotKey { end: Offset(self.metadata_end), epoch: LeaderEpoch(self.metadata_epoch) }
    }
}

/// Returns the first 64 bits of the SHA-256 checksum of `parts`.
pub(super) fn digest<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> u64 {
    let hash = parts.into_iter().fold(Sha256::new(), Sha256::chain_update).finalize();
    hash.iter().take(8).fold(0, |value, byte| (value << 8) | u64::from(*byte))
}

fn first_line(body: &[u8]) -> String {
    format!("{VERSION} {:016x}", digest([body]))
}

fn split_line(bytes: &[u8]) -> (&[u8], &[u8]) {
    let mut parts = bytes.splitn(2, |byte| *byte == b'\n');
    (parts.next().unwrap_or_default(), parts.next().unwrap_or_default())
}
