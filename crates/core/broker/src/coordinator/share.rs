//! The share coordinator on this broker (KIP-932).
//!
//! Kafka's counterpart is `ShareCoordinatorService`.

use std::sync::Arc;
use std::time::Duration;

use ottla_config::{BrokerConfig, keys};
use ottla_coordinator::{
    GroupCoordinatorAction, GroupOperation, ShareCoordinatorAction, ShareCoordinatorConfig,
    ShareCoordinatorShard, ShareKey, ShareStateOperation, ShareStateRequest,
};
use ottla_metadata::Image;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::Offset;
use ottla_protocol::records::Compression;

use crate::coordinator::group::OFFSETS_TOPIC;
use crate::coordinator::runtime::{Coordinator, CoordinatorRuntime};
use crate::coordinator::shard_log::LogSettings;
use crate::coordinator::{CoordinatorJob, Coordinators};

/// The internal topic that stores the state of share partitions.
pub(crate) const SHARE_STATE_TOPIC: &str = "__share_group_state";

/// The share coordinator's shards on this broker.
pub(crate) type ShareCoordinator = CoordinatorRuntime<ShareCoordinatorShard>;

impl Coordinator for ShareCoordinatorShard {
    const TOPIC: &'static str = SHARE_STATE_TOPIC;

    fn config(config: &BrokerConfig, _image: &Image) -> ShareCoordinatorConfig {
        let updates = config.get(keys::SHARE_COORDINATOR_SNAPSHOT_UPDATE_RECORDS_PER_SNAPSHOT);
        ShareCoordinatorConfig { updates_per_snapshot: usize::try_from(updates).unwrap_or(0) }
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

    fn run_action(coordinators: &Coordinators, index: i32, action: ShareCoordinatorAction) {
        let ShareCoordinatorAction::PruneRecords(offset) = action;
        coordinators.trim_share_states(index, offset);
    }
}

impl Coordinators {
    /// Initializes or deletes a share partition's state on behalf of the group coordinator.
    pub(super) fn run_group_action(&self, action: GroupCoordinatorAction) {
        let persister = &self.persister;
        match action {
            GroupCoordinatorAction::InitializeShareGroupState {
                key,
                state_epoch,
                start_offset,
            } => {
                let operation = ShareStateOperation::Initialize { state_epoch, start_offset };
                let command = ShareStateRequest { key: key.clone(), operation };
                let runtime = Arc::clone(&self.runtime);
                persister.try_once(self, command, move |state| match state.error {
                    ErrorCode::None => runtime.submit(CoordinatorJob::ShareStateInitialized(key)),
                    ErrorCode::FencedStateEpoch => {
                        runtime.submit(CoordinatorJob::ShareStateFenced(key))
                    }
                    error => tracing::debug!("failed to initialize {key}; retrying: {error}"),
                });
            }
            GroupCoordinatorAction::DeleteShareGroupState(key) => {
                persister.submit(
                    self,
                    ShareStateRequest { key, operation: ShareStateOperation::Delete },
                    drop,
                );
            }
        }
    }

    /// Reports to the group coordinator that a share partition's state is initialized.
    pub(crate) fn share_state_initialized(&self, key: ShareKey) {
        let Some(index) = self.group_shard_of(&key) else { return };
        drop(self.groups.submit_internal(
            self,
            index,
            GroupOperation::ShareGroupStateInitialized(key),
        ));
    }

    /// Tells the group coordinator that an initialization was fenced: the stored state epoch is newer.
    pub(crate) fn share_state_fenced(&self, key: &ShareKey) {
        let Some(index) = self.group_shard_of(key) else { return };
        self.groups.step(self, index, |shard| shard.share_state_fenced(key));
    }

    /// Advances the log start offset of a `__share_group_state` partition to `offset`.
    fn trim_share_states(&self, index: i32, offset: Offset) {
        let image = self.cache.image();
        let Some(topic) = image.topic(SHARE_STATE_TOPIC) else { return };
        let Ok(partition) = self.partitions.find(topic, index) else { return };
        let trimmed = partition.update_log(|log, _| Ok(log.increase_log_start_offset(offset)));
        if let Err(error) = trimmed {
            tracing::warn!("failed to advance the log start offset of {}: {error}", partition.name);
        }
    }

    /// The timeout of a share state request: short enough that a retry can reach the new coordinator after a
    /// failover.
    pub(super) fn share_timeout(&self) -> Duration {
        self.cache.duration(keys::SHARE_COORDINATOR_WRITE_TIMEOUT_MS) + Duration::from_secs(1)
    }

    /// Returns the index of the `__share_group_state` partition that stores `key`.
    pub(crate) fn share_shard_of(&self, image: &Image, key: &ShareKey) -> Result<i32, ErrorCode> {
        self.shard_of(image, SHARE_STATE_TOPIC, &key.to_string())
            .ok_or(ErrorCode::CoordinatorNotAvailable)
    }

    fn group_shard_of(&self, key: &ShareKey) -> Option<i32> {
        self.shard_of(&self.cache.image(), OFFSETS_TOPIC, &key.group)
    }
}
