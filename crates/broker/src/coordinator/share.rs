//! The share coordinator on this broker (KIP-932).

use std::time::Duration;

use bytestring::ByteString;
use ottla_config::{BrokerConfig, keys};
use ottla_coordinator::{
    Command, GroupAction, ShareKey, ShareStateAction, ShareStateAsk, ShareStateCommand,
    ShareStateConfig, ShareStateShard, partition_for,
};
use ottla_metadata::Image;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::Offset;
use ottla_protocol::records::Compression;

use crate::coordinator::group::OFFSETS_TOPIC;
use crate::coordinator::runtime::{Coordinator, Shards, Submission, own_context};
use crate::coordinator::shard_log::LogSettings;
use crate::coordinator::{CoordinatorJob, Coordinators};

/// The topic that the state of share groups is stored in.
pub(crate) const SHARE_STATE_TOPIC: &str = "__share_group_state";

/// All share-state shards of this broker.
pub(crate) type ShareStates = Shards<ShareStateShard>;

impl Coordinator for ShareStateShard {
    const TOPIC: &'static str = SHARE_STATE_TOPIC;

    fn config(config: &BrokerConfig, _image: &Image) -> ShareStateConfig {
        let updates = config.get(keys::SHARE_COORDINATOR_SNAPSHOT_UPDATE_RECORDS_PER_SNAPSHOT);
        ShareStateConfig { updates_per_snapshot: usize::try_from(updates).unwrap_or(0) }
    }

    fn log_settings(config: &BrokerConfig) -> LogSettings {
        let codec = config.get(keys::SHARE_COORDINATOR_STATE_TOPIC_COMPRESSION_CODEC);
        let codec = i16::try_from(codec).ok().and_then(Compression::from_id);
        LogSettings {
            compression: codec.unwrap_or(Compression::None),
            commit_timeout_ms: Some(config.get(keys::SHARE_COORDINATOR_WRITE_TIMEOUT_MS).into()),
            load_bytes: config.get(keys::SHARE_COORDINATOR_LOAD_BUFFER_SIZE).unsigned_abs(),
        }
    }

    fn act(
        coordinators: &Coordinators,
        index: i32,
        ShareStateAction::Trim(offset): ShareStateAction,
    ) {
        coordinators.trim_share_states(index, offset);
    }
}

impl Coordinators {
    /// Does for share groups what their coordinator wants.
    pub(crate) fn act_for_group(&self, action: GroupAction) {
        let persister = &self.persister;
        match action {
            GroupAction::BeginShare { key, state_epoch, start_offset } => {
                let ask = ShareStateAsk::Initialize { state_epoch, start_offset };
                let command = ShareStateCommand { key: key.clone(), ask };
                let env = std::sync::Arc::clone(&self.runtime);
                persister.try_once(self, command, move |state| match state.error {
                    ErrorCode::None => env.submit(CoordinatorJob::ShareBegun(key)),
                    ErrorCode::FencedStateEpoch => env.submit(CoordinatorJob::ShareForgotten(key)),
                    error => tracing::debug!("failed to initialize {key}; retrying: {error}"),
                });
            }
            GroupAction::EndShare(key) => {
                persister.submit(self, ShareStateCommand { key, ask: ShareStateAsk::Delete }, drop);
            }
        }
    }

    /// Tells the coordinator of a group that the state of a partition exists.
    pub(crate) fn share_begun(&self, key: ShareKey) {
        let Some(index) = group_shard_of(&self.cache.image(), &key) else { return };
        let (command, context) = (Command::ShareBegun(key), own_context(&*self.runtime));
        let submission = Submission { command, context, guard: None };
        drop(self.groups.submit_as(self, index, submission));
    }

    /// Reports to the group's coordinator that the state of a partition has a later epoch than the group.
    pub(crate) fn share_state_fenced(&self, key: &ShareKey) {
        let Some(index) = group_shard_of(&self.cache.image(), key) else { return };
        self.groups.step(self, index, |shard| shard.share_state_fenced(key));
    }

    /// The log of the share coordinator is not needed before `offset`.
    fn trim_share_states(&self, index: i32, offset: Offset) {
        let image = self.cache.image();
        let Some(topic) = image.topic(SHARE_STATE_TOPIC) else { return };
        let Ok(partition) = self.partitions.find(topic, index) else { return };
        let trimmed = partition.update_log(|log, _| Ok(log.increase_log_start_offset(offset)));
        if let Err(error) = trimmed {
            tracing::warn!("failed to advance the log start offset of {}: {error}", partition.name);
        }
    }

    /// The timeout of one request to another broker: short enough for a retry to reach the successor of a silent one.
    pub(crate) fn share_timeout(&self) -> Duration {
        let millis = self.cache.config().get(keys::SHARE_COORDINATOR_WRITE_TIMEOUT_MS);
        Duration::from_millis(u64::try_from(millis).unwrap_or(0)) + Duration::from_secs(1)
    }
}

/// The shard of a key on this broker.
pub(crate) fn shard_of(image: &Image, key: &ShareKey) -> Result<i32, ErrorCode> {
    let topic = image.topic(SHARE_STATE_TOPIC).ok_or(ErrorCode::CoordinatorNotAvailable)?;
    let partitions = i32::try_from(topic.partition_count()).unwrap_or(i32::MAX);
    Ok(partition_for(&ByteString::from(key.to_string()), partitions))
}

fn group_shard_of(image: &Image, key: &ShareKey) -> Option<i32> {
    let partitions = image.topic(OFFSETS_TOPIC)?.partition_count();
    Some(partition_for(&key.group, i32::try_from(partitions).unwrap_or(i32::MAX)))
}
