//! Finds the remote segments of deleted topics, and of topics whose tiering was disabled with deletion.
//!
//! The partition's last leader deletes them at once. If it fails or dies, the leader of the metadata partition
//! takes over, so the deletion needs no state beyond `__remote_log_metadata`.
//!
//! A topic that is missing from this broker's image may also be newer than the image. The broker therefore
//! lists the segments first, then has the controller commit a record, and decides only on an image that
//! includes that record. AllocateProducerIds serves as that record, because Kafka's controllers accept it too.

use std::collections::{BTreeMap, BTreeSet};

use ottla_config::TopicConfig;
use ottla_metadata::{Command, ConfigResource, Image, RecoveryHistory, Response};
use ottla_protocol::ids::Monotonic;
use ottla_protocol::messages::AllocateProducerIdsRequest;
use ottla_replication::PartitionKey;
use ottla_rpc::CommandResult;

use super::RemoteLogManager;
use super::delete::Reason;
use crate::RemoteLog;

/// How often and for how long the image is checked for the record.
const IMAGE_CHECK_INTERVAL_MS: i64 = 50;
const IMAGE_TIMEOUT_MS: i64 = 30_000;

type Listed = Vec<(PartitionKey, RemoteLog)>;

/// The partitions whose segments this broker may have to delete.
#[derive(Default)]
pub(super) struct Orphans {
    /// The partitions that this broker led when their replica stopped being tiered.
    adopted: BTreeSet<PartitionKey>,
    /// When this broker takes over, for the partitions whose metadata partition it leads.
    takeover_at: BTreeMap<PartitionKey, Monotonic>,
    is_confirming: bool,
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
        let (image, metadata) = (self.deps.cache.image(), &self.deps.metadata);
        let now = self.deps.runtime.now();
        let mut adopted = std::mem::take(&mut self.orphans.lock().adopted);
        let copying: BTreeSet<_> = self.copies.lock().partitions().collect();
        adopted.retain(|key| {
            let is_done = || self.loaded_log(*key).is_some_and(|log| log.is_empty());
            self.is_orphaned(&image, *key) && (copying.contains(key) || !is_done())
        });
        let previous = std::mem::take(&mut self.orphans.lock().takeover_at);
        let (mut takeover_at, mut listed) = (BTreeMap::new(), Listed::new());
        for key in metadata.loaded_partitions() {
            let is_adopted = adopted.contains(&key);
            let is_responsible = is_adopted || metadata.leads(key);
            if !is_responsible || !self.is_orphaned(&image, key) || !metadata.is_intact(key) {
                continue;
            }
            let later = now.monotonic.plus_millis(self.task_interval_ms());
            let at = *takeover_at.entry(key).or_insert(previous.get(&key).map_or(later, |at| *at));
            let is_busy = copying.contains(&key) || self.deletions.lock().includes(key);
            if (is_adopted || at <= now.monotonic) && !is_busy {
                listed.push((key, metadata.log(key)));
            }
        }
        let mut orphans = self.orphans.lock();
        orphans.adopted.append(&mut adopted);
        orphans.takeover_at = takeover_at;
        if listed.is_empty() || std::mem::replace(&mut orphans.is_confirming, true) {
            return;
        }
        drop(orphans);
        let request = AllocateProducerIdsRequest {
            broker_id: self.deps.cache.node_id().0,
            broker_epoch: self.deps.cache.epoch(),
            ..AllocateProducerIdsRequest::default()
        };
        let then = self.callback(move |this, next_id| this.queue_image_check(listed, next_id));
        let promise = self.deps.controller.send_command(now, Command::AllocateProducerIds(request));
        promise.on_complete(move |result| then(next_producer_id(result)));
    }

    /// Whether `image` has no use for the partition's remote segments.
    pub(super) fn is_orphaned(&self, image: &Image, key: PartitionKey) -> bool {
        let Some(topic) = image.topic_by_id(key.topic_id) else {
            return !RecoveryHistory::read(image).kept_topics.contains(&key.topic_id);
        };
        let overrides = image.config(&ConfigResource::topic(&topic.name));
        overrides.filter(|set| set.get("remote.log.delete.on.disable").is_some()).is_some_and(
            |set| {
                let (config, _) = TopicConfig::defaults(&self.deps.cache.config()).with(set);
                config.tiering().is_none() && config.deletes_remote_on_disable()
            },
        )
    }

    fn queue_image_check(&self, listed: Listed, next_id: Option<i64>) {
        let deadline = self.deps.runtime.monotonic().plus_millis(IMAGE_TIMEOUT_MS);
        let check = move |this: &Self| this.check_image(listed, next_id, deadline);
        self.deps.runtime.submit(self.job("confirm deleted topics", None, check));
    }

    /// Deletes the listed segments once the image includes the producer id block that ends at `next_id`.
    fn check_image(&self, listed: Listed, next_id: Option<i64>, deadline: Monotonic) {
        let image = self.deps.cache.image();
        let block = image.producer_id_block();
        let is_current = next_id.zip(block).is_some_and(|(next_id, block)| block.next >= next_id);
        if !is_current && next_id.is_some() && self.deps.runtime.monotonic() < deadline {
            let check = move |this: &Self| this.check_image(listed, next_id, deadline);
            let job = self.job("confirm deleted topics", None, check);
            return self.deps.runtime.submit_after(IMAGE_CHECK_INTERVAL_MS, job);
        }
        self.orphans.lock().is_confirming = false;
        for (key, log) in listed {
            if is_current && self.is_orphaned(&image, key) {
                self.request_deletion(key, log.segments().cloned().collect(), Reason::Orphaned);
            }
        }
    }
}

/// Returns the first producer id after an allocated block; `None` if the command failed.
fn next_producer_id(result: &CommandResult) -> Option<i64> {
    let Ok(Response::AllocateProducerIds(block)) = result else { return None };
    let len = i64::from(block.producer_id_len);
    (block.error_code == 0).then(|| block.producer_id_start.saturating_add(len))
}
