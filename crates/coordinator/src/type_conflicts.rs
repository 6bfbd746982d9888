//! Repairs groups whose records in the log have more than one group type.
//!
//! Earlier releases could change a group's type without writing the old type's tombstones. Such a
//! log loads as one group, with all its offsets.

use bytestring::ByteString;

use crate::machine::{LogRecord, detach};
use crate::membership::Membership;
use crate::records;
use crate::shard::GroupShard;

/// The type of a group, or of one of its records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GroupType {
    Classic,
    Consumer,
    Streams,
    Share,
}

impl GroupShard {
    /// During loading, records a conflict if group `id` already exists with a type other than
    /// `kind`.
    pub(crate) fn detect_type_conflict(&mut self, id: &ByteString, kind: GroupType) {
        if self.types_of(id).any(|(other, _)| other != kind) {
            self.type_conflicts.insert(detach(id), kind);
        }
    }

    /// Keeps one type of each group: the one with members, or else the one of its last record. A
    /// share group always stays, because its offsets depend on it.
    ///
    /// Returns the tombstones of the other types. If their append fails, the next load repeats it.
    pub(crate) fn resolve_type_conflicts(&mut self) -> Vec<LogRecord> {
        let mut tombstones = Vec::new();
        for (id, last) in std::mem::take(&mut self.type_conflicts) {
            let kept = self
                .types_of(&id)
                .max_by_key(|(kind, size)| (*kind == GroupType::Share, *size > 0, *kind == last));
            let Some((kept, _)) = kept else { continue };
            // For Kafka, a classic record replaces the group, and a later tombstone of another type
            // fails the load of the whole partition.
            let needs_tombstones = |is_empty: bool| kept != GroupType::Classic || !is_empty;
            if kept != GroupType::Classic && self.groups.remove(&id).is_some() {
                tombstones.push(records::group_tombstone(&id));
            }
            if kept != GroupType::Consumer
                && let Some(group) = self.consumers.remove(&id)
                && needs_tombstones(group.is_empty())
            {
                tombstones.extend(group.tombstones(&id));
            }
            if kept != GroupType::Streams
                && let Some(group) = self.streams.remove(&id)
                && needs_tombstones(group.is_empty())
            {
                tombstones.extend(group.tombstones(&id));
            }
        }
        tombstones
    }

    /// The types that a group has, each with its member count.
    fn types_of(&self, id: &str) -> impl Iterator<Item = (GroupType, usize)> {
        let types = [
            self.groups.get(id).map(|group| (GroupType::Classic, group.members.len())),
            self.consumers.get(id).map(|group| (GroupType::Consumer, group.members().len())),
            self.streams.get(id).map(|group| (GroupType::Streams, group.members().len())),
            self.shares.get(id).map(|group| (GroupType::Share, group.members().len())),
        ];
        types.into_iter().flatten()
    }
}
