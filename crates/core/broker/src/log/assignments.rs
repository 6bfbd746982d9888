//! Reports the replicas' log directories (KIP-858) and the cordoned directories (KIP-1066) to the controller.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_locks::Mutex;
use ottla_metadata::{ControllerCommand, ControllerResponse, Image, TopicImage};
use ottla_protocol::Uuid;
use ottla_protocol::ids::Monotonic;
use ottla_protocol::messages::AssignReplicasToDirsRequest;
use ottla_protocol::messages::assign_replicas_to_dirs_request::{
    DirectoryData, PartitionData, TopicData,
};
use ottla_replication::partition::is_directory_id;
use ottla_runtime::rpc::ControllerClient;

use super::context::LogContext;
use super::moves::MoveTable;

/// The backoff after a failed AssignReplicasToDirs request, in milliseconds.
const RETRY_BACKOFF_MS: i64 = 500;

/// A request ends with the topic that reaches this many replicas, so that it holds the quorum's lock only briefly.
const REPLICAS_PER_REQUEST: usize = 20_000;

/// The topics whose AssignReplicasToDirs request failed, and the time to send it again.
struct Retry {
    at: Monotonic,
    topics: BTreeSet<Uuid>,
}

/// Sends AssignReplicasToDirs, like Kafka's `AssignmentsManager`.
pub(crate) struct Assignments {
    ctx: Arc<LogContext>,
    moves: Arc<MoveTable>,
    controller: Arc<dyn ControllerClient>,
    /// The pending retry of failed requests. Retries never stop: without the assignment, the controller cannot
    /// tell which leaderships to move when a directory fails.
    retry: Arc<Mutex<Option<Retry>>>,
}

impl Assignments {
    pub(super) fn new(
        ctx: &Arc<LogContext>,
        moves: &Arc<MoveTable>,
        controller: &Arc<dyn ControllerClient>,
    ) -> Self {
        Self {
            ctx: Arc::clone(ctx),
            moves: Arc::clone(moves),
            controller: Arc::clone(controller),
            retry: Arc::default(),
        }
    }

    fn send_assignments(&self, request: AssignReplicasToDirsRequest) {
        let topics = request.directories.iter().flat_map(|directory| &directory.topics);
        let topics: Vec<_> = topics.map(|topic| topic.topic_id).collect();
        let (retry, runtime) = (Arc::clone(&self.retry), Arc::clone(&self.ctx.runtime));
        let command = ControllerCommand::AssignReplicasToDirs(request);
        self.controller.submit_command(runtime.now(), command).on_complete(move |result| {
            // A partition-level error is not retried: the partition was deleted or reassigned.
            if !matches!(result, Ok(ControllerResponse::AssignReplicasToDirs(r)) if r.error_code == 0) {
                let at = runtime.monotonic().plus_millis(RETRY_BACKOFF_MS);
                let first = Retry { at, topics: BTreeSet::new() };
                retry.lock().get_or_insert(first).topics.extend(topics);
                runtime.schedule(at);
            }
        });
    }

    /// Retries failed assignments with the replicas' current directories. Returns the time of the next retry.
    pub(crate) fn tick(&self, now: Monotonic) -> Monotonic {
        let due = self.retry.lock().take_if(|retry| retry.at <= now);
        if let Some(Retry { topics, .. }) = due {
            let image = self.ctx.cache.image();
            self.assign_directories(&image, topics.iter().filter_map(|id| image.topic_by_id(*id)));
        }
        self.retry.lock().as_ref().map_or(Monotonic::NEVER, |retry| retry.at)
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
        let mut replicas = 0;
        for topic in topics {
            for (directory_id, partitions) in self.unreported_replicas(topic) {
                replicas += partitions.len();
                let topic = TopicData { topic_id: topic.id, partitions, ..TopicData::default() };
                by_directory.entry(directory_id).or_default().push(topic);
            }
            if replicas >= REPLICAS_PER_REQUEST {
                self.send_directories(std::mem::take(&mut by_directory));
                replicas = 0;
            }
        }
        self.send_directories(by_directory);
    }

    fn send_directories(&self, by_directory: BTreeMap<Uuid, Vec<TopicData>>) {
        if by_directory.is_empty() {
            return;
        }
        let directories = by_directory.into_iter();
        let directory = |(id, topics)| DirectoryData { id, topics, ..DirectoryData::default() };
        let request = AssignReplicasToDirsRequest {
            broker_id: self.ctx.cache.node_id().0,
            broker_epoch: self.ctx.cache.epoch(),
            directories: directories.map(directory).collect(),
            ..AssignReplicasToDirsRequest::default()
        };
        self.send_assignments(request);
    }

    /// Returns a topic's local replicas whose directory differs from the metadata, grouped by directory.
    fn unreported_replicas(&self, topic: &TopicImage) -> BTreeMap<Uuid, Vec<PartitionData>> {
        let mut by_directory: BTreeMap<Uuid, Vec<PartitionData>> = BTreeMap::new();
        for (index, partition) in topic.partitions() {
            let Some(assigned) = partition.directory_of(self.ctx.cache.node_id()) else { continue };
            let current = || Some(self.ctx.partitions.get(topic.id, index.0)?.directory().id);
            let actual = self.moves.assigned((topic.id, index)).or_else(current);
            if let Some(actual) = actual.filter(|actual| *actual != assigned) {
                let data = PartitionData { partition_index: index.0, ..PartitionData::default() };
                by_directory.entry(actual).or_default().push(data);
            }
        }
        by_directory
    }

    /// Returns the cordoned directories, if they differ from those in the broker's registration.
    pub(crate) fn unreported_cordoned_dirs(&self, image: &Image) -> Option<Vec<Uuid>> {
        let reported =
            image.broker(self.ctx.cache.node_id())?.cordoned_dirs.as_deref().unwrap_or_default();
        let dirs =
            self.ctx.directories.iter().filter(|d| d.holds_replicas() && is_directory_id(d.id));
        let mut ids: Vec<_> =
            dirs.filter(|dir| self.ctx.is_cordoned(dir)).map(|dir| dir.id).collect();
        ids.sort_unstable();
        (ids != reported && image.metadata_version().has_cordoned_dirs()).then_some(ids)
    }
}
