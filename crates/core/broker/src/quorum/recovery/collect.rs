//! Reads a stopped node's directories into its report, without changing a log.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use ottla_config::{BrokerConfig, keys};
use ottla_coordinator::CoordinatorKind;
use ottla_metadata::Image;
use ottla_protocol::Uuid;
use ottla_protocol::ids::{BrokerId, Offset};
use ottla_protocol::log_record::decode_value;
use ottla_protocol::messages::TransactionLogValue;
use ottla_protocol::records::{BatchView, WalkLimits, records};
use ottla_raft::Endpoint;
use ottla_storage::dirs::{
    DirState, DirsError, FoundLog, LogDir, LogDirs, LogKind, METADATA_LOG, PartitionMetadata,
    list_logs,
};
use ottla_storage::inspect::{LogSummary, OnBatch};
use ottla_storage::{Disk, checkpoint};

use super::RecoveryError;
use super::report::{ControllerState, NodeState, Replica, Report};
use crate::log::KnownTopics;
use crate::quorum::inspect::StoredMetadata;
use crate::quorum::state_file;

/// A node whose directories this process has locked.
pub struct StoppedNode {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) dirs: LogDirs,
    /// The path of `__cluster_metadata-0`.
    pub(super) metadata_log: PathBuf,
    pub(super) report: Report,
}

impl StoppedNode {
    /// Reads the node's logs. `endpoints` are its advertised controller listeners, and `nonce` is random.
    ///
    /// # Errors
    /// A directory or the metadata log is unreadable.
    pub fn read_with_nonce(
        disk: Arc<dyn Disk>,
        dirs: LogDirs,
        config: &BrokerConfig,
        endpoints: Vec<Endpoint>,
        nonce: u64,
    ) -> Result<Self, RecoveryError> {
        let id = dirs.node_id();
        let metadata_dir = Path::new(config.metadata_log_dir());
        let metadata_log = metadata_dir.join(METADATA_LOG);
        let stored = StoredMetadata::read(&*disk, &metadata_log).map_err(|error| {
            RecoveryError::Rejected(format!(
                "failed to read the metadata of node {id}: {error}; to recover from the other nodes' \
                 metadata, move {} out of the log directories",
                metadata_log.display()
            ))
        })?;
        let image = stored.loader.image();
        let reader = ReplicaReader { disk: &*disk, id, image, known: KnownTopics::new(image, id) };
        let (mut replicas, mut removed) = (Vec::new(), Vec::new());
        for dir in dirs.dirs() {
            replicas.extend(reader.read_directory(dir)?);
            removed.extend(reader.read_removed(dir)?);
        }
        let controller = config.is_controller().then(|| ControllerState {
            directory_id: dirs
                .by_path(metadata_dir)
                .and_then(LogDir::directory_id)
                .unwrap_or(Uuid::ZERO)
                .0,
            endpoints: endpoints.into_iter().map(|it| (it.listener, it.host, it.port)).collect(),
            static_voters: config.quorum_voters().iter().map(|voter| voter.id).collect(),
        });
        let node = NodeState {
            cluster_id: dirs.cluster_id().to_owned(),
            id: id.0,
            is_broker: config.is_broker(),
            controller,
            election_epoch: state_file::highest_epoch(&*disk, &metadata_log)?.0,
            metadata_epoch: image.provenance().epoch.0.max(0),
            metadata_end: image.provenance().offset.plus(1).0,
            lost_metadata: stored.lost_position.map(|lost| (lost.epoch.0, lost.end.0)),
            min_isr: config.get(keys::MIN_INSYNC_REPLICAS),
            replicas,
            removed,
            nonce,
            kept_until_ms: None,
            restored: None,
        };
        let report = Report::new(&node, image, stored.voters.as_ref())?;
        Ok(Self { disk, dirs, metadata_log, report })
    }

    /// The node's state when it was read.
    #[must_use]
    pub fn report(&self) -> &Report {
        &self.report
    }
}

struct ReplicaReader<'a> {
    disk: &'a dyn Disk,
    id: BrokerId,
    image: &'a Image,
    known: KnownTopics,
}

impl ReplicaReader<'_> {
    fn read_directory(&self, dir: &LogDir) -> Result<Vec<Replica>, RecoveryError> {
        if let DirState::Offline(reason) = dir.state() {
            return Err(RecoveryError::Rejected(format!(
                "a log directory of node {} is offline: {reason}; repair it, or remove it from log.dirs",
                self.id
            )));
        }
        let recovery_points =
            checkpoint::read(self.disk, dir.path(), checkpoint::RECOVERY_POINT)?.offsets;
        let logs = list_logs(self.disk, dir.path())?.logs.into_iter();
        let read = |log: FoundLog| {
            let point = recovery_points.get(&(log.topic.clone(), log.partition)).copied();
            Ok(self.read_log(dir, log, point.unwrap_or(Offset::ZERO))?)
        };
        logs.filter(|log| matches!(log.kind, LogKind::Normal | LogKind::Future)).map(read).collect()
    }

    /// Reads the logs that await deletion, except those that are partly deleted and unreadable.
    fn read_removed(&self, dir: &LogDir) -> Result<Vec<(String, Replica)>, DirsError> {
        let logs = list_logs(self.disk, dir.path())?
            .logs
            .into_iter()
            .filter(|log| log.kind == LogKind::Delete);
        Ok(logs
            .filter_map(|log| {
                Some((log.dir_name.clone(), self.read_log(dir, log, Offset::ZERO).ok()?))
            })
            .collect())
    }

    fn read_log(
        &self,
        dir: &LogDir,
        log: FoundLog,
        recovery_point: Offset,
    ) -> Result<Replica, DirsError> {
        let path = dir.path().join(&log.dir_name);
        let directory_id = dir.directory_id().unwrap_or(Uuid::ZERO);
        let topic_id = stored_topic_id(self.disk, &path)?.or_else(|| {
            let topic = self.image.topic(&log.topic)?;
            let assigned = topic.partition(log.partition)?.directory_of(self.id);
            self.known.identifies(topic, directory_id, assigned).then_some(topic.id)
        });
        let mut in_records = None;
        let on_batch: OnBatch<'_> =
            &mut |batch| in_records = in_records.max(highest_transactional_producer(batch));
        let on_batch = (log.topic == CoordinatorKind::Transaction.topic()).then_some(on_batch);
        let summary = LogSummary::read(self.disk, &path, recovery_point, on_batch)?;
        Ok(Replica {
            topic: log.topic,
            partition: log.partition.0,
            topic_id: topic_id.map(|id| id.0),
            directory_id: directory_id.0,
            is_future: log.kind == LogKind::Future,
            end: summary.end.0,
            last_epoch: summary.last_epoch.0,
            highest_epoch: summary.highest_epoch.0,
            highest_producer_id: summary.highest_producer_id.max(in_records.unwrap_or(-1)),
        })
    }
}

/// Reads a log's topic id; `None` if a crash has lost or truncated `partition.metadata`.
pub(super) fn stored_topic_id(disk: &dyn Disk, log: &Path) -> Result<Option<Uuid>, DirsError> {
    match PartitionMetadata::read(disk, log) {
        Err(DirsError::Malformed { .. }) => Ok(None),
        read => Ok(read?.map(|metadata| metadata.topic_id)),
    }
}

/// Returns the highest producer id in a batch of `__transaction_state`.
fn highest_transactional_producer(batch: &[u8]) -> Option<i64> {
    let (batch, limits) =
        (BatchView::parse(batch).ok()?, WalkLimits { inflated_bytes_max: 128 << 20 });
    let ids = records(&batch, &limits).ok()?.map_while(Result::ok).filter_map(|record| {
        let (value, _): (TransactionLogValue, _) =
            decode_value(Bytes::copy_from_slice(&record.value?)).ok()?;
        Some(value.producer_id.max(value.next_producer_id))
    });
    ids.max()
}
