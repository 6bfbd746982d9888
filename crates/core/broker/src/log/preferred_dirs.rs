//! The log directories that AlterReplicaLogDirs has requested for replicas that do not exist yet. As in Kafka,
//! a restart discards them.

use std::collections::BTreeMap;

use ottla_locks::Mutex;
use ottla_protocol::Uuid;
use ottla_protocol::ids::PartitionIndex;

use super::claims::LogName;

/// The limit on entries. A requested replica may never be created.
const ENTRIES_MAX: usize = 100_000;

#[derive(Default)]
pub(crate) struct PreferredDirs {
    entries: Mutex<BTreeMap<LogName, Uuid>>,
}

impl PreferredDirs {
    /// Does nothing beyond the limit. The client gets an error either way, and its retry moves the replica.
    pub(crate) fn insert(&self, topic: &str, index: PartitionIndex, directory: Uuid) {
        let (name, mut entries) = ((topic.into(), index), self.entries.lock());
        if entries.len() < ENTRIES_MAX || entries.contains_key(&name) {
            entries.insert(name, directory);
        }
    }

    pub(super) fn get(&self, topic: &str, index: PartitionIndex) -> Option<Uuid> {
        self.entries.lock().get(&(topic.into(), index)).copied()
    }

    pub(super) fn remove(&self, name: &LogName) {
        self.entries.lock().remove(name);
    }
}
