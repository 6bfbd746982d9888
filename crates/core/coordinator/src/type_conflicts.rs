//! Repairs groups whose records in the log have more than one group type.
//!
//! Earlier releases could change a group's type without writing tombstones for the old type's
//! records. Loading keeps only one type for such a group. The group keeps all its offsets.

use bytestring::ByteString;

use crate::machine::{LogRecord, detach};
use crate::membership::Membership;
use crate::records;
use crate::shard::GroupCoordinatorShard;

/// The type of a group, or of one of its records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GroupType {
    Classic,
    Consumer,
    Streams,
    Share,
}

impl GroupCoordinatorShard {
    /// During loading, records a conflict if group `id` already exists with a type other than
    /// `kind`.
    pub(crate) fn detect_type_conflict(&mut self, id: &ByteString, kind: GroupType) {
        if self.types_of(id).any(|(other, _)| other != kind) {
            self.type_conflicts.insert(detach(id), kind);
        }
    }

    /// Keeps one group for each group id that was loaded with several group types. A share group
    /// always wins, because its offsets cannot exist without it. Otherwise a group with members
    /// wins. In a tie, the type of the id's last record wins.
    ///
    /// Returns the tombstones that delete the other groups. If they fail to append, the next load
    /// emits them again.
    pub(crate) fn resolve_type_conflicts(&mut self) -> Vec<LogRecord> {
        let mut tombstones = Vec::new();
        for (id, last) in std::mem::take(&mut self.type_conflicts) {
            let kept = self
                .types_of(&id)
                .max_by_key(|(kind, size)| (*kind == GroupType::Share, *size > 0, *kind == last));
            let Some((kept, _)) = kept else { continue };
            // If the classic group is kept, write no tombstones for an empty group of another type.
            // When Kafka replays this log, the classic record has already replaced that group. A
            // later tombstone of another type would make Kafka fail to load the whole partition.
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

    /// Returns the type and member count of each loaded group that has this id.
    pub(crate) fn types_of(&self, id: &str) -> impl Iterator<Item = (GroupType, usize)> {
        let types = [
            self.groups.get(id).map(|group| (GroupType::Classic, group.members.len())),
            self.consumers.get(id).map(|group| (GroupType::Consumer, group.members().len())),
            self.streams.get(id).map(|group| (GroupType::Streams, group.members().len())),
            self.shares.get(id).map(|group| (GroupType::Share, group.members().len())),
        ];
        types.into_iter().flatten()
    }
}
