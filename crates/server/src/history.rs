//! The thread that records the console's history of throughput and lag. It runs on every broker, also without
//! an admin listener, because the console of any node adds up the histories of all brokers.

use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread;

use ottla_console::Sampler;

use crate::error::StartError;
use crate::server::NodeStatus;

/// The running sampler. Dropping it stops the thread.
pub(crate) struct HistoryThread {
    _stop: Sender<()>,
}

/// Starts sampling. Returns `None` on a dedicated controller, which serves no clients.
pub(crate) fn start(status: &Arc<NodeStatus>) -> Result<Option<HistoryThread>, StartError> {
    if !status.broker.config().is_broker() {
        return Ok(None);
    }
    let host = Arc::clone(status) as _;
    let mut sampler = Sampler::new(&status.broker, host, Arc::clone(&status.history));
    let (stop, stopped) = mpsc::channel();
    let run = move || {
        while stopped.recv_timeout(sampler.pause()) == Err(RecvTimeoutError::Timeout) {
            sampler.sample();
        }
    };
    let builder = thread::Builder::new().name("ottla-history".to_owned()).stack_size(1 << 20);
    builder.spawn(run).map_err(StartError::system("start threads"))?;
    Ok(Some(HistoryThread { _stop: stop }))
}
