//! Runs the offline recovery of `ottla_broker` on a node's real directories.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_broker::quorum::recovery::{Plan, RecoveryError, StoppedNode};
use ottla_config::BrokerConfig;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset};
use ottla_raft::Endpoint;
use ottla_storage::dirs::{LogDirs, MetaProperties, OpenDirs};

use crate::config::all_dirs;
use crate::env::disk::RealDisk;
use crate::error::StartError;
use crate::host::host_name;
use crate::random::random_uuid;

/// A stopped controller's quorum state, as [`stand_alone`] found it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Standalone {
    /// The controller's node id.
    pub node: BrokerId,
    /// The voters before the recovery.
    pub voters: Vec<BrokerId>,
    /// The end offset of the metadata log. Of several surviving controllers, recover the one with the longest
    /// log.
    pub log_end: Offset,
    /// The leader epoch of the log's last record.
    pub epoch: LeaderEpoch,
}

/// Reports a stopped controller's quorum state and, if `execute` is set, makes it the only voter. Its whole
/// log then counts as committed from its next start, and all epochs and producer ids advance.
///
/// # Errors
/// The node is running or is not a voter of a dynamic quorum, or a disk operation fails.
pub fn stand_alone(config: &BrokerConfig, execute: bool) -> Result<Standalone, StartError> {
    let node = BrokerId(config.node_id());
    if !config.is_controller() {
        return Err(StartError::Format(format!(
            "node {node} is not a controller: process.roles does not include controller"
        )));
    }
    // A failed log directory must not prevent the recovery of the quorum.
    let stopped = open(config, node, &formatted_dirs(config))?;
    let report = stopped.report();
    let plan = Plan::standalone(report).map_err(start_error)?;
    if execute {
        stopped.apply(&plan).map_err(start_error)?;
    }
    let at = report.position();
    Ok(Standalone { node, voters: report.voter_ids(), log_end: at.end, epoch: at.epoch })
}

/// Locks and reads all directories of a node.
///
/// # Errors
/// The node is running, or a directory is unformatted or unreadable.
pub fn stopped_node(config: &BrokerConfig) -> Result<StoppedNode, StartError> {
    open(config, BrokerId(config.node_id()), &all_dirs(config))
}

/// Locks and reads the directories that a backup of `node` was restored to. Those that it lacks are unformatted.
///
/// # Errors
/// A directory is in use or unreadable.
pub fn restored_node(config: &BrokerConfig, node: BrokerId) -> Result<StoppedNode, StartError> {
    open(config, node, &formatted_dirs(config))
}

fn formatted_dirs(config: &BrokerConfig) -> Vec<PathBuf> {
    let mut paths = all_dirs(config);
    paths.retain(|path| {
        path == Path::new(config.metadata_log_dir())
            || matches!(MetaProperties::read(&RealDisk::default(), path), Ok(Some(_)))
    });
    paths
}

fn open(
    config: &BrokerConfig,
    node_id: BrokerId,
    paths: &[PathBuf],
) -> Result<StoppedNode, StartError> {
    let disk = Arc::new(RealDisk::default());
    let metadata_dir = Path::new(config.metadata_log_dir());
    let dirs = OpenDirs { paths, metadata_dir, node_id, cluster_id: None };
    let dirs = LogDirs::open(disk.clone(), &dirs, &mut random_uuid)?;
    let endpoints = config.advertised_controller_listeners().iter().map(|listener| Endpoint {
        listener: listener.name.clone(),
        host: match listener.server.host.as_str() {
            "" => host_name(),
            host => host.to_owned(),
        },
        port: listener.server.port,
    });
    let nonce = u128::from_be_bytes(random_uuid().0) as u64;
    StoppedNode::read_with_nonce(disk, dirs, config, endpoints.collect(), nonce)
        .map_err(start_error)
}

fn start_error(error: RecoveryError) -> StartError {
    match error {
        RecoveryError::Dirs(error) => error.into(),
        error => StartError::Format(error.to_string()),
    }
}
