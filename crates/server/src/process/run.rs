//! Runs a node as a process, from loading the configuration to the graceful shutdown.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

use super::signals::Signals;
use super::systemd::ServiceManager;
use crate::config::{Loaded, Options};
use crate::error::StartError;
use crate::logging;
use crate::server::{Node, runtime};

/// Runs a node until SIGTERM, SIGINT or SIGHUP. `started` is the start time of the process.
///
/// # Errors
/// The node cannot start; see [`StartError`].
pub fn run(options: &Options, started: Instant) -> Result<(), StartError> {
    run_loaded(&options.load()?, started, |_| ())
}

/// Like [`run`], with a configuration that is already loaded. Calls `ready` once the node serves clients.
///
/// # Errors
/// The node cannot start; see [`StartError`].
pub fn run_loaded(
    loaded: &Loaded,
    started: Instant,
    ready: impl FnOnce(&Node),
) -> Result<(), StartError> {
    logging::init(&loaded.config);
    for warning in &loaded.warnings {
        tracing::warn!("{warning}");
    }
    let runtime = runtime()?;
    let is_ready = Arc::new(AtomicBool::new(false));
    let stop = runtime
        .block_on(async { Ok::<_, StartError>(Signals::new()?.stop(Arc::clone(&is_ready))) })?;
    let manager = ServiceManager::from_env();
    let starting = manager.extend_timeout(&runtime);
    let node = Node::start(loaded, &runtime, Arc::clone(&is_ready))
        .map_err(|error| error.redacted(&loaded.config))?;
    starting.abort();
    let addresses: Vec<_> =
        node.addresses().iter().map(|(name, at)| format!("{name} {at}")).collect();
    let page = node.console().map(|at| format!("; its console is at {at}"));
    tracing::info!(
        "ready after {} ms: node {} of cluster {} listens on {}{}",
        started.elapsed().as_millis(),
        node.broker().node_id(),
        node.broker().cluster_id(),
        addresses.join(", "),
        page.unwrap_or_default()
    );
    manager.ready(&runtime);
    ready(&node);
    // An error means that the signal task is gone, which happens only when the process exits.
    let _ = runtime.block_on(stop);
    manager.stopping();
    node.stop(&runtime);
    Ok(())
}
