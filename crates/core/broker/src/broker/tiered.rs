//! Connects tiered storage to the log manager, the controller and the health issues.

use std::path::PathBuf;
use std::sync::Arc;

use ottla_config::RemoteStorageConfig;
use ottla_protocol::ids::{Now, Offset};
use ottla_replication::partition::Partition;
use ottla_replication::{Partitions, RemoteLogs};
use ottla_runtime::MetadataCache;
use ottla_runtime::rpc::PeerClient;
use ottla_storage::Disk;
use ottla_tiered::catalog::{CatalogDeps, CatalogSource, CatalogWriter, MetadataLog};
use ottla_tiered::metadata::{MetadataDeps, RemoteLogMetadata};
use ottla_tiered::{LocalCleanup, ProblemKind, Problems, RemoteDeps, RemoteLogManager};

use crate::broker::adapter::EnvAdapter;
use crate::coordinator::group::GroupCoordinator;
use crate::log::{LogManager, Retention};
use crate::observability::health::{HealthIssues, NodeCause};
use crate::quorum::MetadataQuorum;

/// The components of tiered storage.
pub(super) struct TieredStorage {
    /// The client of `__remote_log_metadata`. It stays idle without a manager.
    pub(super) metadata: Arc<RemoteLogMetadata>,
    /// `None` unless this node is a broker with tiered storage.
    pub(super) manager: Option<Arc<RemoteLogManager>>,
    catalog: Option<Arc<CatalogWriter>>,
}

pub(super) struct TieredDeps {
    pub(super) runtime: Arc<EnvAdapter>,
    pub(super) cache: Arc<MetadataCache>,
    pub(super) peers: PeerClient<RemoteLogMetadata>,
    pub(super) quorum: Arc<MetadataQuorum>,
    pub(super) partitions: Arc<Partitions>,
    pub(super) logs: Arc<LogManager>,
    pub(super) groups: Arc<GroupCoordinator>,
    pub(super) disk: Arc<dyn Disk>,
}

impl TieredStorage {
    /// Creates the components, or returns why the configuration cannot be used.
    pub(super) fn new(deps: TieredDeps) -> Result<Self, String> {
        let TieredDeps { runtime, cache, peers, quorum, partitions, logs, groups, disk } = deps;
        let broker_config = cache.static_config();
        let config = if broker_config.is_broker() {
            RemoteStorageConfig::from_broker(broker_config).map_err(|e| e.to_string())?
        } else {
            None
        };
        let problems = Arc::new(Problems::default());
        let metadata = RemoteLogMetadata::new(MetadataDeps {
            runtime: runtime.clone(),
            flushes: runtime.clone(),
            cache: cache.clone(),
            peers,
            controller: quorum.client(),
            partitions: partitions.clone(),
            disk: disk.clone(),
            snapshot_directory: PathBuf::from(broker_config.metadata_log_dir()),
            topic: config.as_ref().map(|config| config.metadata_topic.clone()).unwrap_or_default(),
            is_only_voter: quorum.is_alone(),
            problems: problems.clone(),
        });
        let Some(config) = config else {
            return Ok(Self { metadata, manager: None, catalog: None });
        };
        let store = runtime.env.object_store().ok_or("the host provides no object store")?;
        let catalog_deps = CatalogDeps {
            runtime: runtime.clone(),
            store: store.clone(),
            prefix: config.key_prefix.clone(),
            broker: cache.node_id(),
            problems: problems.clone(),
        };
        let manager = RemoteLogManager::new(RemoteDeps {
            runtime,
            cache: cache.clone(),
            controller: quorum.client(),
            partitions: partitions.clone(),
            logs: logs.retention.clone(),
            metadata: metadata.clone(),
            store,
            config,
            problems,
        });
        let weak = Arc::downgrade(&manager);
        logs.retention
            .hold_while(move |topic| weak.upgrade().is_some_and(|it| it.holds_retention(topic)));
        let source = CatalogSource {
            cache,
            partitions,
            manager: manager.clone(),
            groups,
            metadata_log: quorum,
            disk,
        };
        let catalog = CatalogWriter::new(catalog_deps, source);
        Ok(Self { metadata, manager: Some(manager), catalog: Some(catalog) })
    }

    /// Starts the periodic work. Call it once the local logs are open.
    pub(super) fn start(&self) {
        self.manager.iter().for_each(|manager| manager.start());
        self.catalog.iter().for_each(CatalogWriter::start);
    }

    pub(super) fn close(&self) {
        self.catalog.iter().for_each(|catalog| catalog.close());
        self.manager.iter().for_each(|manager| manager.close());
    }

    /// Returns the source from which followers rebuild their state.
    pub(super) fn remote_logs(&self) -> Option<Arc<dyn RemoteLogs>> {
        let manager: Arc<dyn RemoteLogs> = self.manager.clone()?;
        Some(manager)
    }

    /// Replaces the health issues of tiered storage with its current problems.
    pub(super) fn report_problems(&self, health: &HealthIssues, now: Now) {
        let Some(manager) = &self.manager else { return };
        for (kind, cause) in [
            (ProblemKind::Store, NodeCause::RemoteStorage),
            (ProblemKind::Metadata, NodeCause::RemoteMetadata),
            (ProblemKind::Object, NodeCause::RemoteObject),
        ] {
            health.replace_all(cause, manager.problems().of(kind), now);
        }
        health.replace_all(NodeCause::RemoteStray, manager.strays(), now);
    }
}

impl LocalCleanup for Retention {
    fn request_retention(&self, partition: &Arc<Partition>) {
        self.request(partition);
    }
}

impl MetadataLog for MetadataQuorum {
    fn checksum_at(&self, offset: Offset) -> Option<u32> {
        self.batch_checksum(offset)
    }
}
