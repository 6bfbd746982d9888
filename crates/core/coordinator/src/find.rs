//! Maps a FindCoordinator key to a partition of an internal topic. The caller looks up the leader
//! of that partition, which is the coordinator.

use ottla_protocol::{ErrorCode, Uuid};

use crate::partitioner::partition_for;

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
    fn keys_are_checked_as_in_the_error_matrix() {
        use CoordinatorKind::{Group, Share, Transaction};
        let invalid = Err(ErrorCode::InvalidRequest);
        for (kind, key, want) in [
            (Group, "a", Ok(47)),
            (Group, "", Ok(0)),
            (Transaction, "", Ok(0)),
            (Share, "g1", invalid),
            (Share, "g1:x:0", invalid),
            (Share, "g1:AiTeuvKeRnmqODwOKfhf8w:x", invalid),
            (Share, "g1:AiTeuvKeRnmqODwOKfhf8w:0:0", invalid),
            (Share, "sg:AiTeuvKeRnmqODwOKfhf8w:0", Ok(15)),
        ] {
            assert_eq!(kind.partition(key, 50), want, "{kind:?} {key:?}");
        }
    }
}
