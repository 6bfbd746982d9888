//! The client's side of a fetch session with one broker (KIP-227).

use std::collections::{BTreeMap, BTreeSet};

use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::messages::{FetchRequest, FetchResponse};

use crate::model::PartitionId;

/// The first version of Fetch that identifies topics by id.
const TOPIC_IDS: i16 = 13;

#[derive(Default)]
pub(super) struct FetchSession {
    id: i32,
    /// The epoch of the next request, or of the one in flight. Zero is a full request, which closes session `id`.
    epoch: i32,
    /// The partitions that the broker has cached, once it has received the latest request.
    pub(super) partitions: BTreeMap<PartitionId, Wanted>,
}

/// What a consumer requests from one partition.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Wanted {
    pub(super) topic: ByteString,
    pub(super) offset: i64,
    pub(super) leader_epoch: i32,
}

impl FetchSession {
    pub(super) const fn is_incremental(&self) -> bool {
        self.epoch > 0
    }

    /// Makes the next request a full one.
    pub(super) const fn restart(&mut self) {
        self.epoch = 0;
    }

    /// Builds a request with the differences between the session and `wanted`.
    pub(super) fn request(
        &mut self,
        wanted: BTreeMap<PartitionId, Wanted>,
        partition_max_bytes: i32,
    ) -> FetchRequest {
        let mut cached = std::mem::replace(&mut self.partitions, wanted);
        if !self.is_incremental() {
            cached.clear();
        }
        let mut request =
            FetchRequest { session_id: self.id, session_epoch: self.epoch, ..Default::default() };
        for (&(topic_id, partition), wanted) in &self.partitions {
            if cached.remove(&(topic_id, partition)).as_ref() == Some(wanted) {
                continue;
            }
            let partitions = vec![FetchPartition {
                partition,
                current_leader_epoch: wanted.leader_epoch,
                fetch_offset: wanted.offset,
                partition_max_bytes,
                ..Default::default()
            }];
            let topic = wanted.topic.clone();
            request.topics.push(FetchTopic { topic, topic_id, partitions, ..Default::default() });
        }
        for ((topic_id, partition), Wanted { topic, .. }) in cached {
            let partitions = vec![partition];
            let forgotten = ForgottenTopic { topic, topic_id, partitions, ..Default::default() };
            request.forgotten_topics_data.push(forgotten);
        }
        request
    }

    /// Advances the session and returns the partitions of a response. A full response must have exactly the
    /// session's partitions, and an incremental one a subset.
    pub(super) fn on_response(
        &mut self,
        response: FetchResponse,
        version: i16,
    ) -> Result<Vec<(PartitionId, PartitionData)>, String> {
        match ErrorCode::from_code(response.error_code) {
            Some(ErrorCode::None) => {}
            Some(
                ErrorCode::FetchSessionIdNotFound
                | ErrorCode::InvalidFetchSessionEpoch
                | ErrorCode::FetchSessionTopicIdError,
            ) if self.is_incremental() => {
                self.restart();
                return Ok(Vec::new());
            }
            _ => return Err(format!("error {} in epoch {}", response.error_code, self.epoch)),
        }
        let mut missing: BTreeSet<_> = self.partitions.keys().copied().collect();
        let mut found = Vec::new();
        for topic in response.responses {
            let known = self.partitions.iter().find(|((id, _), wanted)| {
                if version >= TOPIC_IDS {
                    *id == topic.topic_id
                } else {
                    wanted.topic == topic.topic
                }
            });
            let Some((&(topic_id, _), _)) = known else {
                return Err(format!("extra topic {:?} with id {}", topic.topic, topic.topic_id));
            };
            for data in topic.partitions {
                let partition_id = (topic_id, data.partition_index);
                if !missing.remove(&partition_id) {
                    return Err(format!("extra or repeated partition {partition_id:?}"));
                }
                found.push((partition_id, data));
            }
        }
        if !self.is_incremental() && !missing.is_empty() {
            return Err(format!("a full response omits {missing:?}"));
        }
        if self.is_incremental() && ![0, self.id].contains(&response.session_id) {
            return Err(format!("session {} instead of {}", response.session_id, self.id));
        }
        self.id = response.session_id;
        self.epoch = if self.id == 0 { 0 } else { self.epoch + 1 };
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::Uuid;
    use ottla_protocol::messages::fetch_response::FetchableTopicResponse;

    use super::*;

    #[test]
    fn a_response_must_match_the_session() {
        let (known, other) = (Uuid::from_random([1; 16]), Uuid::from_random([2; 16]));
        for row @ (epoch, session_id, topic_id, indexes, is_valid) in [
            (0, 8, known, &[1, 0][..], true),
            (0, 8, known, &[0], false),
            (0, 8, known, &[0, 1, 2], false),
            (1, 7, known, &[1], true),
            (1, 7, known, &[2], false),
            (1, 7, known, &[1, 1], false),
            (1, 7, other, &[], false),
            (1, 8, known, &[1], false),
        ] {
            let partitions = [0, 1].map(|index| ((known, index), Wanted::default())).into();
            let mut session = FetchSession { id: 7, epoch, partitions };
            let data = |&partition_index| PartitionData { partition_index, ..Default::default() };
            let partitions = indexes.iter().map(data).collect();
            let responses =
                vec![FetchableTopicResponse { topic_id, partitions, ..Default::default() }];
            let response = FetchResponse { session_id, responses, ..Default::default() };
            assert_eq!(session.on_response(response, TOPIC_IDS).is_ok(), is_valid, "{row:?}");
        }
    }
}
