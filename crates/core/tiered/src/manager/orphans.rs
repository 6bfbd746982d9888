//! Finds the remote segments of deleted topics, and of topics whose tiering was disabled with deletion.
//!
//! The partition's last leader deletes them at once. If it fails or dies, the leader of the metadata partition
//! takes over, so the deletion needs no state beyond `__remote_log_metadata`.
//!
//! Segments that [`crate::evidence`] does not release are only reported.
//!
//! Tiering may have been enabled again since this broker's image. For a disabled topic, the broker therefore
//! lists the segments first, then has the controller commit a record, and decides only on an image that
//! includes that record. AllocateProducerIds serves as that record, because Kafka's controllers accept it too.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::{ControllerCommand, ControllerResponse};
use ottla_protocol::ids::Monotonic;
use ottla_protocol::messages::AllocateProducerIdsRequest;
use ottla_replication::PartitionKey;
use ottla_runtime::rpc::ControllerReply;

use super::RemoteLogManager;
use super::delete::Reason;
use crate::evidence::Standing;
use crate::{RemoteLog, RemoteSegment, SegmentState};

/// How often the image is checked for the record.
const IMAGE_CHECK_INTERVAL_MS: i64 = 50;
/// How long after the request for that record segments may still be marked for deletion.
const CONFIRMATION_MS: i64 = 25_000;
/// How long after the takeover segments count as stray. Their topic may be newer than the image.
const STRAY_DELAY_MS: i64 = 5000;
/// The most topics whose stray segments are reported.
const STRAYS_MAX: usize = 1000;

type Listed = Vec<(PartitionKey, RemoteLog)>;

/// The partitions whose segments this broker may have to delete.
#[derive(Default)]
pub(super) struct Orphans {
    /// The partitions that this broker led when their replica stopped being tiered.
    adopted: BTreeSet<PartitionKey>,
    /// When this broker takes over, for the partitions whose metadata partition it leads.
    takeover_at: BTreeMap<PartitionKey, Monotonic>,
    is_confirming: bool,
    /// The reports of stray segments, by topic id.
    pub(super) strays: BTreeMap<String, String>,
}

impl Orphans {
    pub(super) fn adopt(&mut self, key: PartitionKey) {
        self.adopted.insert(key);
    }

    pub(super) fn adopted(&self) -> impl Iterator<Item = PartitionKey> {
        self.adopted.iter().copied()
    }
}

impl RemoteLogManager {
    /// Starts deleting the orphaned segments that this broker is responsible for.
    pub(super) fn find_orphans(&self) {
        let metadata = &self.deps.metadata;
        let now = self.deps.runtime.monotonic();
        let standing_of = |key: PartitionKey| self.evidence.lock().partition_standing(key);
        let mut adopted = std::mem::take(&mut self.orphans.lock().adopted);
        let copying: BTreeSet<_> = self.copies.lock().partitions().collect();
        adopted.retain(|key| {
            let is_done = || self.loaded_log(*key).is_some_and(|log| log.is_empty());
            standing_of(*key) != Standing::InUse && (copying.contains(key) || !is_done())
        });
        let previous_takeovers = std::mem::take(&mut self.orphans.lock().takeover_at);
        let mut takeovers = BTreeMap::new();
        let mut strays = BTreeMap::new();
        let mut disabled = Listed::new();
        for key in metadata.loaded_partitions() {
            let is_adopted = adopted.contains(&key);
            let standing = standing_of(key);
            if standing == Standing::InUse || !(is_adopted || metadata.leads(key)) {
                continue;
            }
            let Some(log) = self.loaded_log(key) else { continue };
            let next_round = now.plus_millis(self.task_interval_ms());
            let takeover_at = previous_takeovers.get(&key).copied().unwrap_or(next_round);
            takeovers.insert(key, takeover_at);
            if now >= takeover_at.plus_millis(STRAY_DELAY_MS)
                && strays.len() < STRAYS_MAX
                && let Some(stray) = log.segments().find(|segment| !standing.releases(segment))
            {
                strays.insert(key.topic_id.to_string(), describe_stray(stray));
            }
            let is_busy = copying.contains(&key) || self.deletions.lock().includes(key);
            let is_responsible = is_adopted || now >= takeover_at;
            if is_busy || !is_responsible {
                continue;
            }
            if standing == Standing::Deleted {
                self.delete_released(key, &log, standing, Reason::TopicDeleted);
            } else if needs_confirmation(&log, standing) {
                disabled.push((key, log));
            } else {
                // The deletion of every released segment has already begun, so none needs a confirmation.
                self.delete_released(key, &log, standing, Reason::Begun);
            }
        }
        let mut orphans = self.orphans.lock();
        orphans.adopted.append(&mut adopted);
        orphans.takeover_at = takeovers;
        orphans.strays = strays;
        if disabled.is_empty() || orphans.is_confirming {
            return;
        }
        orphans.is_confirming = true;
        drop(orphans);
        self.confirm_disabled(disabled);
    }

    fn delete_released(
        &self,
        key: PartitionKey,
        log: &RemoteLog,
        standing: Standing,
        reason: Reason,
    ) {
        self.request_deletion(
            key,
            log.segments().filter(|it| standing.releases(it)).cloned().collect(),
            reason,
        );
    }

    fn confirm_disabled(&self, listed: Listed) {
        let now = self.deps.runtime.now();
        let deadline = now.monotonic.plus_millis(CONFIRMATION_MS);
        let request = AllocateProducerIdsRequest {
            broker_id: self.deps.cache.node_id().0,
            broker_epoch: self.deps.cache.epoch(),
            ..AllocateProducerIdsRequest::default()
        };
        let then =
            self.callback(move |this, next_id| this.queue_image_check(listed, next_id, deadline));
        let promise = self
            .deps
            .controller
            .submit_command(now, ControllerCommand::AllocateProducerIds(request));
        promise.on_complete(move |result| then(next_producer_id(result)));
    }

    fn queue_image_check(&self, listed: Listed, next_id: Option<i64>, deadline: Monotonic) {
        let check = move |this: &Self| this.check_image(listed, next_id, deadline);
        self.deps.runtime.submit_after(
            IMAGE_CHECK_INTERVAL_MS,
            self.job("confirm disabled tiering", None, check),
        );
    }

    /// Deletes the listed segments once the image includes the producer id block that ends at `next_id`.
    fn check_image(&self, listed: Listed, next_id: Option<i64>, deadline: Monotonic) {
        let image = self.deps.cache.image();
        let now = self.deps.runtime.monotonic();
        let block = image.producer_id_block();
        let is_current = next_id.zip(block).is_some_and(|(next_id, block)| block.next >= next_id);
        if !is_current && next_id.is_some() && now < deadline {
            return self.queue_image_check(listed, next_id, deadline);
        }
        self.orphans.lock().is_confirming = false;
        self.evidence.lock().observe(&image, now);
        for (key, log) in listed {
            let standing = self.evidence.lock().standing(key.topic_id);
            if is_current && standing != Standing::InUse {
                self.delete_released(key, &log, standing, Reason::Disabled(deadline));
            }
        }
    }
}

/// Whether a topic with disabled tiering has a released segment whose deletion has not begun.
fn needs_confirmation(log: &RemoteLog, standing: Standing) -> bool {
    log.segments()
        .any(|segment| standing.releases(segment) && segment.state != SegmentState::DeleteStarted)
}

fn describe_stray(RemoteSegment { topic, partition, .. }: &RemoteSegment) -> String {
    format!(
        "remote storage holds segments of topic {topic} with id {}, which is missing, untiered or without partition {} \
         although no deletion is on record; the cluster metadata may be outdated. The segments stay: \
         run `ottla remote restore` to use them, or `ottla remote strays` to delete them",
        partition.topic_id, partition.index
    )
}

/// Returns the first producer id after an allocated block; `None` if the command failed.
fn next_producer_id(result: &ControllerReply) -> Option<i64> {
    let Ok(ControllerResponse::AllocateProducerIds(block)) = result else { return None };
    let len = i64::from(block.producer_id_len);
    (block.error_code == 0).then(|| block.producer_id_start.saturating_add(len))
}
