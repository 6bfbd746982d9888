//! Released names of methods that have been renamed.

use std::collections::BTreeMap;

use ottla_metadata::Command;
use ottla_protocol::messages::alter_partition_request::PartitionData;
use ottla_protocol::{ErrorCode, Uuid};
use ottla_rpc::CommandResult;
use ottla_runtime::MetadataCache;

use crate::partition::{Partition, RemovalReason};

/// Builds this broker's AlterPartition request from proposals and their topic ids.
pub fn alter_partition(cache: &MetadataCache, proposals: impl IntoIterator<Item = (Uuid, PartitionData)>) -> Command {
    let command = crate::alter_partition_command(cache, proposals).into_released();
    command.unwrap_or_else(|| unreachable!("Kafka 4.4 has AlterPartition"))
}

/// Returns the error code of each partition in an AlterPartition response; empty if the request failed.
pub fn partition_errors(result: &CommandResult) -> BTreeMap<crate::partition::PartitionId, ErrorCode> {
    crate::alter_partition_errors(&result.clone().map(Into::into))
}

impl Partition {
    #[doc(hidden)]
    #[deprecated(note = "use `suspend_flushes`, which cannot fail")]
    pub fn hold_flushes(&self) -> bool {
        self.hold_flushes_if_idle()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `is_leader`")]
    pub fn is_led(&self) -> bool {
        self.is_leader()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `is_removed`")]
    pub fn is_given_up(&self) -> bool {
        self.is_removed()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `mark_removed`")]
    pub fn give_up(&self, reason: RemovalReason) {
        self.mark_removed(reason)
    }
}
