//! Asks another replica for the committed batches that a repair needs.
//!
//! The request is an ordinary Fetch, which Kafka and earlier releases answer too.

use std::time::Duration;

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{BrokerId, Offset};
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::messages::{FetchRequest, FetchResponse};
use ottla_runtime::rpc::{Sender, TrafficClass};

use crate::follower_fetch::records;
use crate::partition::PartitionName;
use crate::{DEBUGGING_REPLICA_ID, ReplicaManager};

/// The first Fetch version that names a topic by its id.
const FETCH_VERSION: i16 = 13;
const FETCH_BYTES: i32 = 1 << 20;
/// How long the peer may wait for remote storage.
const WAIT_MS: i32 = 500;
const TIMEOUT: Duration = Duration::from_secs(5);

/// Another replica of the partition, or this broker itself, which reads remote storage.
#[derive(Clone, Copy)]
pub(super) struct Peer {
    pub(super) id: BrokerId,
    /// Whether it is in the ISR or the ELR, and so has all committed records.
    pub(super) is_complete: bool,
}

/// A peer's answer.
pub(super) enum Answer {
    Batches(PartitionData),
    /// Its log does not include the offset.
    OutOfRange,
    /// It has no committed records from the offset on, or could not read them in time.
    Empty,
    /// Why it has given no usable answer.
    Unknown(String),
}

impl Answer {
    fn from_response(response: Option<FetchResponse>) -> Self {
        let topics = response.into_iter().flat_map(|response| response.responses);
        let Some(data) = topics.flat_map(|topic| topic.partitions).next() else {
            return Self::Unknown("did not answer".to_owned());
        };
        match ErrorCode::from_code(data.error_code).unwrap_or(ErrorCode::UnknownServerError) {
            ErrorCode::None if records(&data).is_empty() => Self::Empty,
            ErrorCode::None => Self::Batches(data),
            ErrorCode::OffsetOutOfRange => Self::OutOfRange,
            error => Self::Unknown(format!("answered with {error}")),
        }
    }
}

impl ReplicaManager {
    /// Returns the other replicas of a partition. The last one is the most likely to help.
    pub(super) fn peers_of(&self, name: &PartitionName) -> Vec<Peer> {
        let image = self.cache.image();
        let Some(state) = image.partition(name.topic_id, name.index) else { return Vec::new() };
        let others = state.replicas.iter().filter(|id| **id != self.cache.node_id());
        let is_complete = |id| state.isr.contains(id) || state.elr.contains(id);
        let mut peers =
            Vec::from_iter(others.map(|id| Peer { id: *id, is_complete: is_complete(id) }));
        peers.sort_by_key(|peer| (image.is_alive(peer.id), peer.is_complete));
        peers
    }

    /// Returns the peer that stands for remote storage.
    pub(super) fn remote_peer(&self) -> Peer {
        Peer { id: self.cache.node_id(), is_complete: false }
    }

    pub(super) fn name_of(&self, peer: Peer) -> String {
        if peer.id == self.cache.node_id() {
            return "remote storage".to_owned();
        }
        format!("broker {}", peer.id)
    }

    /// Fetches the batches from `offset` on.
    pub(super) fn ask(
        &self,
        peer: Peer,
        name: &PartitionName,
        offset: Offset,
        then: impl FnOnce(&Self, Answer) + Send + 'static,
    ) {
        let partition = FetchPartition {
            partition: name.index.0,
            fetch_offset: offset.0,
            partition_max_bytes: FETCH_BYTES,
            ..FetchPartition::default()
        };
        let topic = FetchTopic {
            topic_id: name.topic_id,
            partitions: vec![partition],
            ..FetchTopic::default()
        };
        let request = FetchRequest {
            replica_id: DEBUGGING_REPLICA_ID,
            max_wait_ms: WAIT_MS,
            min_bytes: 1,
            max_bytes: FETCH_BYTES,
            topics: vec![topic],
            ..FetchRequest::default()
        };
        self.call_broker(
            TrafficClass::Repair,
            peer.id,
            FETCH_VERSION,
            &request,
            TIMEOUT,
            |this, response| {
                then(this, Answer::from_response(response));
            },
        );
    }
}
