//! Automatic formatting at startup. Decides whether a controller with an empty metadata directory creates a
//! cluster or joins one.

use std::path::{Path, PathBuf};

use ottla_config::{BrokerConfig, Listener, PACKAGED, keys};
use ottla_protocol::ids::BrokerId;
use ottla_security::Acl;
use ottla_storage::dirs::{META_PROPERTIES, MetaProperties};

use super::own_address::{is_local, other_controllers};
use super::{FirstVoters, Format, existing_quorum, format, known_cluster_id};
use crate::config::{Loaded, all_dirs};
use crate::env::disk::RealDisk;
use crate::error::StartError;

const BOOTSTRAP_SERVERS: &str = "controller.quorum.bootstrap.servers";

impl Format {
    /// Checks with the bootstrap servers whether the cluster already exists. If it does, and this node would
    /// create the cluster again or vote although it lost its log, changes these options so that the node is
    /// formatted as an observer, and returns a warning.
    ///
    /// # Errors
    /// A directory cannot be read.
    pub fn join_existing_quorum(
        &mut self,
        config: &BrokerConfig,
    ) -> Result<Option<String>, StartError> {
        let node = BrokerId(config.node_id());
        let is_voter = self.voters.is_only(node) || self.voters.named(node).is_some();
        let known = known_cluster_id(&RealDisk::default(), config)?;
        let Some(cluster_id) = self.cluster_id.clone().or(known) else { return Ok(None) };
        if !is_voter || !config.quorum_voters().is_empty() || !is_new_controller(config)? {
            return Ok(None);
        }
        let Some(server) = existing_quorum::find(config, &cluster_id, &self.voters)? else {
            return Ok(None);
        };
        self.voters = FirstVoters::Others;
        Ok(Some(format!(
            "cluster {cluster_id} already runs at {server}, so node {node} is formatted as an \
             observer with a new directory id. To make it a voter, set \
             controller.quorum.auto.join.enable=true, or run remove-controller for its old \
             directory id and then add-controller with `ottla kafka-metadata-quorum`"
        )))
    }
}

/// Formats the unformatted directories of a node that is about to start, with the requested initial voters.
/// `acls` are the initial ACLs of a new cluster.
///
/// # Errors
/// The node can neither create nor join a cluster safely, or a disk operation fails.
pub fn format_for_start(
    loaded: &Loaded,
    voters: FirstVoters,
    acls: &[Acl],
) -> Result<(), StartError> {
    crate::logging::init(&loaded.config);
    super::foreign_content::check(loaded)?;
    let controller = loaded.config.advertised_controller_listeners();
    execute(&RealDisk::default(), &loaded.config, plan(loaded, voters)?, acls, controller)
}

/// Chooses the options for automatic formatting. Call this before binding the listeners, so that controllers
/// that start together fail to connect to each other at once, instead of waiting for each other's responses.
pub(crate) fn plan(loaded: &Loaded, requested: FirstVoters) -> Result<Format, StartError> {
    let config = &loaded.config;
    let known = known_cluster_id(&RealDisk::default(), config)?;
    let mut plan = Format {
        cluster_id: known.or_else(|| loaded.cluster_id.clone()),
        voters: FirstVoters::Others,
        ignore_formatted: true,
        credentials: loaded.credentials.clone(),
        ..Format::default()
    };
    if !is_new_controller(config)? {
        return Ok(plan);
    }
    let static_voters = config.quorum_voters().len();
    if static_voters > 0 {
        if requested != FirstVoters::Configured {
            tracing::warn!("controller.quorum.voters is set, so the quorum is formatted as static");
        }
        if static_voters == 1 {
            reject_existing_logs(config)?;
        }
        return Ok(plan);
    }
    let is_alone = has_placeholder_server(loaded) || other_controllers(config).is_empty();
    plan.voters = match requested {
        FirstVoters::Configured if is_alone => FirstVoters::Standalone,
        FirstVoters::Configured => FirstVoters::Others,
        requested => requested,
    };
    // The placeholder of a node on an ephemeral port, as in a test, may be the address of an unrelated broker.
    let is_isolated = has_placeholder_server(loaded) && !has_fixed_controller_port(config);
    if !is_isolated && let Some(warning) = plan.join_existing_quorum(config)? {
        tracing::warn!("{warning}");
    } else if plan.voters.is_only(BrokerId(config.node_id())) {
        check_new_cluster(config, &plan)?;
    } else {
        check_joining(config, &plan, is_alone)?;
    }
    Ok(plan)
}

/// Formats according to `plan`. `controller` holds the advertised controller listeners with their bound
/// ports.
pub(crate) fn execute(
    disk: &RealDisk,
    config: &BrokerConfig,
    plan: Format,
    acls: &[Acl],
    controller: &[Listener],
) -> Result<(), StartError> {
    let plan = Format { controller: Some(controller.to_vec()), ..plan };
    let (cluster_id, formatted) = format(disk, config, &plan, acls)?;
    for path in &formatted.new {
        tracing::info!("formatted {} for cluster {cluster_id}", path.display());
    }
    Ok(())
}

fn check_new_cluster(config: &BrokerConfig, plan: &Format) -> Result<(), StartError> {
    reject_existing_logs(config)?;
    match &plan.cluster_id {
        Some(id) if existing_quorum::is_contacted_as_voter(config, id)? => {
            Err(StartError::Format(format!(
                "{} is empty, but a node of cluster {id} contacts this node as a voter. Mount \
                 the node's volume, or add the other controllers to {BOOTSTRAP_SERVERS} to join them",
                config.metadata_log_dir()
            )))
        }
        _ => Ok(()),
    }
}

fn check_joining(config: &BrokerConfig, plan: &Format, is_alone: bool) -> Result<(), StartError> {
    let servers = config.get(keys::CONTROLLER_QUORUM_BOOTSTRAP_SERVERS).join(",");
    let Some(cluster_id) = &plan.cluster_id else {
        return Err(StartError::Format(format!(
            "{} is not formatted, and {BOOTSTRAP_SERVERS}={servers} lists other nodes. Run `ottla \
             storage format --cluster-id ID` with --no-initial-controllers to join their cluster, \
             or with --standalone or --initial-controllers to create a cluster; in a container, \
             set CLUSTER_ID",
            config.metadata_log_dir()
        )));
    };
    if plan.voters != FirstVoters::Others {
        return reject_existing_logs(config);
    }
    if is_alone {
        return Err(StartError::Format(format!(
            "this node is configured to join a quorum, but {BOOTSTRAP_SERVERS}={servers} lists no \
             other node; add the cluster's controllers"
        )));
    }
    tracing::warn!(
        "this node joins cluster {cluster_id} as an observer and waits for a leader at {servers}. \
         To create a new cluster instead, start on empty volumes with KAFKA_INITIAL_CONTROLLERS, \
         or run `ottla storage format` with --standalone or --initial-controllers"
    );
    Ok(())
}

fn is_new_controller(config: &BrokerConfig) -> Result<bool, StartError> {
    let dir = Path::new(config.metadata_log_dir());
    Ok(config.is_controller() && MetaProperties::read(&RealDisk::default(), dir)?.is_none())
}

/// Whether the only entry of `controller.quorum.bootstrap.servers` is a placeholder: either it is left over
/// from the packaged single-node configuration, or it is local and the controller has no fixed port.
fn has_placeholder_server(loaded: &Loaded) -> bool {
    let config = &loaded.config;
    let [server] = &config.bootstrap_servers()[..] else { return false };
    let is_packaged = |key: &str, value: String| PACKAGED.iter().any(|row| *row == (key, &*value));
    let uses_defaults = loaded.file.is_none() && loaded.cluster_id.is_none();
    let is_left_over = is_packaged(BOOTSTRAP_SERVERS, server.to_string())
        && (uses_defaults || is_packaged("node.id", config.node_id().to_string()));
    is_left_over || (!has_fixed_controller_port(config) && is_local(&server.host))
}

fn has_fixed_controller_port(config: &BrokerConfig) -> bool {
    config.controller_listeners().iter().any(|listener| listener.server.port != 0)
}

/// Rejects creating a cluster while a log directory holds partitions. The new cluster knows no topics, and
/// would treat them as strays.
fn reject_existing_logs(config: &BrokerConfig) -> Result<(), StartError> {
    let has_logs = |dir: &PathBuf| {
        let mut entries = dir.read_dir().into_iter().flatten().flatten();
        dir.join(META_PROPERTIES).exists()
            && entries.any(|entry| entry.path().join("partition.metadata").exists())
    };
    let Some(dir) = all_dirs(config).into_iter().find(has_logs) else { return Ok(()) };
    Err(StartError::Format(format!(
        "the metadata directory {} is not formatted, but {} holds partitions of an existing cluster. \
         Mount the metadata volume, or format it explicitly with `ottla storage format \
         --ignore-formatted`",
        config.metadata_log_dir(),
        dir.display()
    )))
}
