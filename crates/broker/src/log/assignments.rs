//! Reports the replicas' log directories (KIP-858) and the cordoned directories (KIP-1066) to the controller.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_config::keys;
use ottla_metadata::{Command, Image, Response, TopicImage};
use ottla_protocol::Uuid;
use ottla_protocol::ids::Monotonic;
use ottla_protocol::messages::AssignReplicasToDirsRequest;
use ottla_protocol::messages::assign_replicas_to_dirs_request::{
    DirectoryData, PartitionData, TopicData,
};
use ottla_replication::partition::{Directory, is_directory_id};

use super::LogManager;

/// The backoff after a failed AssignReplicasToDirs request, in milliseconds.
const RETRY_BACKOFF_MS: i64 = 500;

/// The topics whose AssignReplicasToDirs request failed, and the time to send it again.
pub(super) struct Retry {
    at: Monotonic,
    topics: BTreeSet<Uuid>,
}

impl LogManager {
    fn send_assignments(&self, request: AssignReplicasToDirsRequest) {
        let topics = request.directories.iter().flat_map(|directory| &directory.topics);
        let topics: Vec<_> = topics.map(|topic| topic.topic_id).collect();
        let (retry, runtime) = (Arc::clone(&self.assignment_retry), Arc::clone(&self.runtime));
        let command = Command::AssignReplicasToDirs(request);
        self.controller.send_command(runtime.now(), command).on_complete(move |result| {
            // A partition-level error is not retried: the partition was deleted or reassigned.
            if !matches!(result, Ok(Response::AssignReplicasToDirs(r)) if r.error_code == 0) {
                let at = runtime.monotonic().plus_millis(RETRY_BACKOFF_MS);
                let first = Retry { at, topics: BTreeSet::new() };
                retry.lock().get_or_insert(first).topics.extend(topics);
                runtime.schedule(at);
            }
        });
    }

    /// Retries failed assignments with the replicas' current directories. Returns the time of the next retry.
    pub(crate) fn tick(&self, now: Monotonic) -> Monotonic {
        let due = self.assignment_retry.lock().take_if(|retry| retry.at <= now);
        if let Some(Retry { topics, .. }) = due {
            let image = self.cache.image();
            self.assign_directories(&image, topics.iter().filter_map(|id| image.topic_by_id(*id)));
        }
        self.assignment_retry.lock().as_ref().map_or(Monotonic::NEVER, |retry| retry.at)
    }

    /// Sends AssignReplicasToDirs for the replicas of these topics whose directory differs from the metadata.
    pub(crate) fn assign_directories<'a>(
        &self,
        image: &Image,
        topics: impl IntoIterator<Item = &'a TopicImage>,
    ) {
        if !image.metadata_version().has_directories() {
            return;
        }
        let mut by_directory: BTreeMap<Uuid, Vec<TopicData>> = BTreeMap::new();
        for topic in topics {
            for (directory_id, partitions) in self.unreported_replicas(topic) {
                let topic = TopicData { topic_id: topic.id, partitions, ..TopicData::default() };
                by_directory.entry(directory_id).or_default().push(topic);
            }
        }
        if by_directory.is_empty() {
            return;
        }
        let directories = by_directory.into_iter();
        let directory = |(id, topics)| DirectoryData { id, topics, ..DirectoryData::default() };
        let request = AssignReplicasToDirsRequest {
            broker_id: self.cache.node_id().0,
            broker_epoch: self.cache.epoch(),
            directories: directories.map(directory).collect(),
            ..AssignReplicasToDirsRequest::default()
        };
        self.send_assignments(request);
    }

    /// Returns a topic's local replicas whose directory differs from the metadata, grouped by directory.
    fn unreported_replicas(&self, topic: &TopicImage) -> BTreeMap<Uuid, Vec<PartitionData>> {
        let mut by_directory: BTreeMap<Uuid, Vec<PartitionData>> = BTreeMap::new();
        for (index, partition) in topic.partitions() {
            let Some(assigned) = partition.directory_of(self.cache.node_id()) else { continue };
            let current = || Some(self.partitions.get(topic.id, index.0)?.directory().id);
            let actual = self.moves.assigned((topic.id, index)).or_else(current);
            if let Some(actual) = actual.filter(|actual| *actual != assigned) {
                let data = PartitionData { partition_index: index.0, ..PartitionData::default() };
                by_directory.entry(actual).or_default().push(data);
            }
        }
        by_directory
    }

    /// Whether `cordoned.log.dirs` excludes the directory from new replicas.
    pub(crate) fn is_cordoned(&self, directory: &Directory) -> bool {
        let config = self.cache.config();
        let cordoned = config.get(keys::CORDONED_LOG_DIRS);
        cordoned.iter().any(|path| path == "*" || *directory.path == *path.as_str())
    }

    /// Returns the cordoned directories, if they differ from those in the broker's registration.
    pub(crate) fn unreported_cordoned_dirs(&self, image: &Image) -> Option<Vec<Uuid>> {
        let reported =
            image.broker(self.cache.node_id())?.cordoned_dirs.as_deref().unwrap_or_default();
        let dirs = self.directories.iter().filter(|d| d.holds_replicas() && is_directory_id(d.id));
        let mut ids: Vec<_> = dirs.filter(|dir| self.is_cordoned(dir)).map(|dir| dir.id).collect();
        ids.sort_unstable();
        (ids != reported && image.metadata_version().has_cordoned_dirs()).then_some(ids)
    }
}
