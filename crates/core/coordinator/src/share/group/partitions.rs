//! Tracks which of a share group's partitions have state in the share coordinator, like Kafka's
//! `ShareGroupStatePartitionMetadataInfo`. A partition is assigned only after it is initialized.

use bytestring::ByteString;
use ottla_metadata::Image;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::Now;

use super::records::Records;
use super::{ShareGroup, ShareGroupState};
use crate::command::{GroupCoordinatorAction, Output, SharePartitionsUpdate};
use crate::consumer::Partitions;
use crate::machine::detach;
use crate::membership::Membership;
use crate::shard::GroupCoordinatorShard;
use crate::share::ShareKey;
use crate::timers::{RETRY_MS, Timer};

/// The interval between attempts to initialize share partition state.
const INITIALIZE_RETRY_MS: i64 = 500;

/// The amount added to a share group's epoch when an initialization fails with FENCED_STATE_EPOCH.
/// A deleted group with the same id may have left state with a higher epoch in the share
/// coordinator, and the new group's epoch must overtake it.
const EPOCH_JUMP: i32 = 1_000;

impl GroupCoordinatorShard {
    /// Requests the initialization of a group's pending share partitions, and schedules a retry. Topics
    /// that are complete do not wait for that retry.
    pub(crate) fn initialize_share_partitions(
        &mut self,
        id: &ByteString,
        now: Now,
        out: &mut Output,
    ) {
        let Some(group) = self.shares.get(id) else { return };
        group.store_confirmed(id, &self.topics.image(), out);
        out.actions.extend(group.initialize_actions(id));
        if !group.initializing.is_empty() {
            let again = now.monotonic.plus_millis(INITIALIZE_RETRY_MS);
            self.timers.set(Timer::InitializeShareState(id.clone()), again);
        }
    }

    /// Handles the successful initialization of a share partition. The record lists all of the group's
    /// partitions, so only the last confirmation writes it.
    pub(crate) fn on_share_partition_initialized(&mut self, key: &ShareKey, out: &mut Output) {
        let id = (key.topic_id, key.partition);
        if let Some(group) = self.shares.get_mut(&key.group)
            && group.is_initializing(id)
        {
            group.confirmed.insert(id);
            if group.confirmed.len() == group.initializing_count {
                group.store_confirmed(&key.group, &self.topics.image(), out);
            }
        }
    }

    /// Handles FENCED_STATE_EPOCH from the initialization of a share partition. An earlier group
    /// with the same id may have left state with a higher epoch. This raises the group epoch, so
    /// that a retry replaces that state.
    ///
    /// Deleting the state would be unsafe, because a deposed group coordinator gets the same error
    /// for valid state that its successor initialized. Raising the epoch is safe, because a deposed
    /// coordinator cannot commit the record with the new epoch.
    pub fn share_state_fenced(&self, key: &ShareKey) -> crate::Output<Self> {
        let mut out = Output::default();
        if let Some(group) = self.shares.get(&key.group)
            && group.is_initializing((key.topic_id, key.partition))
        {
            let mut records = Records { group: &key.group, to: &mut out.records };
            records.group(group.epochs.group.saturating_add(EPOCH_JUMP), group.metadata_hash);
        }
        out
    }

    /// Marks the partitions of an empty share group as uninitialized, before the broker deletes
    /// their state. See [`crate::GroupOperation::UninitializeShareGroupState`].
    pub(crate) fn uninitialize_share_group(
        &mut self,
        id: &ByteString,
        now: Now,
        out: &mut Output,
    ) -> Result<ShareGroupState, ErrorCode> {
        let state = self.share_group_state(id)?;
        if !state.is_empty || state.partitions.is_empty() {
            return Ok(state);
        }
        let group = self.shares.get_mut(id).ok_or(ErrorCode::GroupIdNotFound)?;
        group.confirmed.clear();
        let mut initializing = group.initializing.clone();
        for (topic, partitions) in &group.initialized {
            initializing.entry(*topic).or_default().extend(partitions);
        }
        let mut records = Records { group: id, to: &mut out.records };
        records.group(group.epochs.bumped(), group.metadata_hash);
        records.state_partitions(&self.topics.image(), &initializing, &<_>::default());
        self.await_state_deletion(id, now);
        Ok(state)
    }

    /// Postpones a group's initializations. If a member joined now, its initialization could overtake the deletion,
    /// and the group would list partitions as initialized that have no state.
    fn await_state_deletion(&mut self, id: &ByteString, now: Now) {
        self.timers
            .set(Timer::InitializeShareState(detach(id)), now.monotonic.plus_millis(RETRY_MS));
    }

    /// Deletes an empty share group. Before this call, the broker deleted the group's state in the
    /// share coordinator. So this requests a state deletion only for partitions that were
    /// initialized again in the meantime.
    pub(crate) fn delete_share_group(&self, id: &ByteString, out: &mut Output) {
        let Some(group) = self.shares.get(id) else { return };
        Records { group: id, to: &mut out.records }.group_tombstones();
        let keys = group.keys(id).into_iter();
        let initialized = keys.filter(|key| {
            group.initialized.contains_key(&key.topic_id)
                || group.confirmed.contains(&(key.topic_id, key.partition))
        });
        out.actions.extend(initialized.map(GroupCoordinatorAction::DeleteShareGroupState));
    }

    /// Returns a share group's epoch, whether it is empty, and its share partitions.
    pub(crate) fn share_group_state(&self, id: &ByteString) -> Result<ShareGroupState, ErrorCode> {
        let group = self.shares.get(id).ok_or(ErrorCode::GroupIdNotFound)?;
        let (epoch, is_empty) = (group.epochs.group, group.is_empty());
        Ok(ShareGroupState { epoch, is_empty, partitions: group.keys(id) })
    }

    /// Updates an empty share group after an administrator altered or deleted its offsets. Bumps the group
    /// epoch.
    pub(crate) fn update_share_partitions(
        &mut self,
        id: &ByteString,
        update: &SharePartitionsUpdate,
        now: Now,
        out: &mut Output,
    ) -> Result<(), ErrorCode> {
        let keeps_any = !update.initialized.is_empty() || !update.deleting.is_empty();
        let deletes_any = !update.deleting.is_empty() || !update.deleted.is_empty();
        let only_confirms_deletion = deletes_any && !keeps_any;
        let only_initializes = keeps_any && !deletes_any;
        if deletes_any && let Some(group) = self.shares.get_mut(id) {
            group.confirmed.clear();
        }
        let fresh = ShareGroup::default();
        let group = match self.shares.get(id) {
            // If a member has joined since the state was deleted, its heartbeat initializes it again.
            Some(group) if !group.is_empty() && !only_confirms_deletion => {
                return Err(ErrorCode::NonEmptyGroup);
            }
            Some(group) => group,
            None if self.has_non_share_group(id) => return Err(ErrorCode::GroupIdNotFound),
            None if !only_initializes => return Ok(()),
            None => &fresh,
        };
        let mut initializing = group.initializing.clone();
        let mut initialized = group.initialized.clone();
        for key in update.initialized.iter().chain(&update.deleting).chain(&update.deleted) {
            for partitions in [&mut initializing, &mut initialized] {
                if let Some(of_topic) = partitions.get_mut(&key.topic_id) {
                    of_topic.remove(&key.partition);
                }
            }
        }
        for key in &update.initialized {
            initialized.entry(key.topic_id).or_default().insert(key.partition);
        }
        for key in &update.deleting {
            initializing.entry(key.topic_id).or_default().insert(key.partition);
        }
        initializing.retain(|_, partitions| !partitions.is_empty());
        initialized.retain(|_, partitions| !partitions.is_empty());
        let mut records = Records { group: id, to: &mut out.records };
        records.group(group.epochs.bumped(), group.metadata_hash);
        records.state_partitions(&self.topics.image(), &initializing, &initialized);
        if !update.deleting.is_empty() {
            self.await_state_deletion(id, now);
        } else if initializing.is_empty() {
            self.timers.cancel(Timer::InitializeShareState(id.clone()));
        }
        Ok(())
    }
}

impl ShareGroup {
    /// Marks the topics as initialized whose partitions are all confirmed.
    ///
    /// A topic's partitions are marked together. Otherwise a partition that needs a retry would look like
    /// a new partition of an initialized topic. It would then start at offset 0 and ignore
    /// `share.auto.offset.reset`.
    fn store_confirmed(&self, group: &ByteString, image: &Image, out: &mut Output) {
        let (complete, initializing): (Partitions, Partitions) =
            self.initializing.clone().into_iter().partition(|(topic, partitions)| {
                partitions.iter().all(|partition| self.confirmed.contains(&(*topic, *partition)))
            });
        if complete.is_empty() {
            return;
        }
        let mut initialized = self.initialized.clone();
        for (topic, partitions) in complete {
            initialized.entry(topic).or_default().extend(partitions);
        }
        let mut records = Records { group, to: &mut out.records };
        records.state_partitions(image, &initializing, &initialized);
        if !self.epochs.is_assigning() {
            // Reset the metadata hash, in case a broker of an earlier release becomes the
            // coordinator. Such a broker assigns the newly initialized partitions only if the hash
            // differs.
            records.group(self.epochs.group, 0);
        }
    }

    /// Builds an initialization request for each partition that the share coordinator has not yet
    /// confirmed. A new partition of an already initialized topic starts at offset 0. Other
    /// partitions start according to `share.auto.offset.reset`.
    fn initialize_actions(&self, group: &ByteString) -> Vec<GroupCoordinatorAction> {
        let partitions = self.initializing.iter().flat_map(|(topic, partitions)| {
            let start_offset = if self.initialized.contains_key(topic) { 0 } else { -1 };
            let left = partitions.iter().filter(|p| !self.confirmed.contains(&(*topic, **p)));
            left.map(move |partition| (*topic, *partition, start_offset))
        });
        let action = |(topic_id, partition, start_offset)| {
            GroupCoordinatorAction::InitializeShareGroupState {
                key: ShareKey { group: group.clone(), topic_id, partition },
                state_epoch: self.epochs.group,
                start_offset,
            }
        };
        partitions.map(action).collect()
    }

    /// The keys of all initialized and initializing share partitions.
    fn keys(&self, group: &ByteString) -> Vec<ShareKey> {
        let topics = self.initialized.iter().chain(&self.initializing);
        let keys = topics.flat_map(|(topic_id, partitions)| {
            partitions.iter().map(|partition| ShareKey {
                group: group.clone(),
                topic_id: *topic_id,
                partition: *partition,
            })
        });
        keys.collect()
    }
}
