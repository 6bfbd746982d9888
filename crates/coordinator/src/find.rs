//! Maps a FindCoordinator key to a partition of an internal topic. The caller looks up the leader
//! of that partition, which is the coordinator.

use ottla_protocol::{ErrorCode, Uuid};

use crate::partitioner::partition_for;

/// The first FindCoordinator version with share coordinator keys (KIP-932).
const SHARE_FROM: i16 = 6;

/// The type of coordinator that a FindCoordinator request looks up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CoordinatorKind {
    /// The group coordinator (key type 0). The key is a group id.
    Group,
    /// The transaction coordinator (key type 1). The key is a transactional id.
    Transaction,
    /// The share coordinator (key type 2). The key has the form `group:topicId:partition`.
    Share,
}

impl CoordinatorKind {
    /// Decodes the `key_type` field of a FindCoordinator request.
    ///
    /// # Errors
    /// INVALID_REQUEST if the key type is unknown or too new for `api_version`.
    pub fn from_key_type(key_type: i8, api_version: i16) -> Result<Self, ErrorCode> {
        match key_type {
            0 => Ok(Self::Group),
            1 => Ok(Self::Transaction),
            2 if api_version >= SHARE_FROM => Ok(Self::Share),
            _ => Err(ErrorCode::InvalidRequest),
        }
    }

    /// The internal topic whose partition leaders are the coordinators.
    #[must_use]
    pub const fn topic(self) -> &'static str {
        match self {
            Self::Group => "__consumer_offsets",
            Self::Transaction => "__transaction_state",
            Self::Share => "__share_group_state",
        }
    }

    /// Returns the partition of [`CoordinatorKind::topic`] that owns `key`, given the topic's
    /// partition count.
    ///
    /// # Errors
    /// INVALID_REQUEST if a share key does not have the form `group:topicId:partition`.
    pub fn partition(self, key: &str, partitions: i32) -> Result<i32, ErrorCode> {
        if self == Self::Share && !is_share_key(key) {
            return Err(ErrorCode::InvalidRequest);
        }
        Ok(partition_for(key, partitions))
    }
}

fn is_share_key(key: &str) -> bool {
    // Parse from the right, because the group id may contain colons.
    let mut parts = key.rsplitn(3, ':');
    let (Some(partition), Some(topic_id), Some(group)) = (parts.next(), parts.next(), parts.next())
    else {
        return false;
    };
    !group.trim().is_empty() && topic_id.parse::<Uuid>().is_ok() && partition.parse::<i32>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_types_and_keys_are_checked_as_in_the_error_matrix() {
        let invalid = Err(ErrorCode::InvalidRequest);
        for (key_type, version, key, want) in [
            (0, 6, "a", Ok(47)),
            (0, 3, "", Ok(0)),
            (1, 6, "", Ok(0)),
            (9, 6, "a", invalid),
            (-1, 6, "a", invalid),
            (2, 6, "g1", invalid),
            (2, 6, "g1:x:0", invalid),
            (2, 6, "g1:AiTeuvKeRnmqODwOKfhf8w:x", invalid),
            (2, 6, "g1:AiTeuvKeRnmqODwOKfhf8w:0:0", invalid),
            (2, 5, "sg:AiTeuvKeRnmqODwOKfhf8w:0", invalid),
            (2, 6, "sg:AiTeuvKeRnmqODwOKfhf8w:0", Ok(15)),
        ] {
            let found = CoordinatorKind::from_key_type(key_type, version)
                .and_then(|kind| kind.partition(key, 50));
            assert_eq!(found, want, "type {key_type} v{version} {key:?}");
        }
    }
}
