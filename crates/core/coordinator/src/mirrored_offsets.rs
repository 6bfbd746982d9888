//! The conditional OffsetCommit of a mirror, which never replaces an offset that a client has committed.
//!
//! The shard checks the condition, because a command may wait in a backlog while the topic is promoted. A shard gets
//! each metadata image before the request handlers do.

use ottla_metadata::mirror;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::offset_commit_request::OffsetCommitRequestTopic;
use ottla_protocol::mirror::{FOREIGN_OFFSET, MirrorCondition, WRONG_STATE};

use crate::offsets::{Committed, KeyRef};
use crate::shard::GroupCoordinatorShard;

/// The empty tagged field of `OffsetCommitValue` that marks a mirror's offset. Kafka ignores it (KIP-915).
pub(crate) const MIRRORED_TAG: u32 = 20_300;

impl GroupCoordinatorShard {
    /// Checks the mirror condition of a topic's entry. Returns whether it has one.
    pub(crate) fn check_mirror_condition(
        &self,
        topic: &OffsetCommitRequestTopic,
    ) -> Result<bool, ErrorCode> {
        match MirrorCondition::of(&topic.unknown_tagged_fields)? {
            None => Ok(false),
            Some(condition) if mirror::satisfies(&self.topics.image(), &topic.name, condition) => {
                Ok(true)
            }
            Some(_) => Err(WRONG_STATE),
        }
    }

    /// Fails if a client has a committed or pending offset for `key`. Offsets of a deleted topic do not count.
    pub(crate) fn check_no_client_offset(&self, key: KeyRef<'_>) -> Result<(), ErrorCode> {
        let (group, topic, partition) = key;
        let stored = self.offsets.group(group).and_then(|offsets| offsets.get(topic, partition));
        let is_foreign = |it: &Committed| !it.is_mirrored && !self.topics.is_deleted(it.topic_id);
        if stored.is_some_and(is_foreign) || self.is_unstable(&key.into()) {
            return Err(FOREIGN_OFFSET);
        }
        Ok(())
    }
}
