//! Reports why a starting node waits for the controllers, in the log and for the readiness check.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ottla_config::BrokerConfig;

use crate::error::StartError;
use crate::preflight;
use crate::status::NodeStatus;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The delay of the first message, which a normal election does not reach, and the shortest interval between
/// two messages.
const LOG_DELAY: Duration = Duration::from_secs(5);

/// The interval at which an unchanged reason is logged again.
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);

/// The thread that reports the reasons. Dropping this ends and joins it.
pub(super) struct Watcher(Option<(Sender<()>, JoinHandle<()>)>);

impl Drop for Watcher {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            // The panic hook has already reported a panic of the thread.
            let _ = thread.join();
        }
    }
}

/// Watches the node until it has joined the cluster or the watcher is dropped.
pub(super) fn watch(
    status: &Arc<NodeStatus>,
    config: &Arc<BrokerConfig>,
) -> Result<Watcher, StartError> {
    let (stop, stopped) = mpsc::channel();
    let (status, config) = (Arc::clone(status), Arc::clone(config));
    let builder = std::thread::Builder::new().name("ottla-startup".to_owned());
    let thread = builder
        .spawn(move || report(&status, &config, &stopped))
        .map_err(StartError::system("start threads"))?;
    Ok(Watcher(Some((stop, thread))))
}

fn report(status: &NodeStatus, config: &BrokerConfig, stopped: &Receiver<()>) {
    let (broker, started) = (&status.broker, Instant::now());
    let (mut logged, mut logged_at) = (None, started);
    while stopped.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        let mut wait = broker.startup_wait();
        if let Some(wait) = &mut wait {
            wait.detail = config.redact(&wait.detail);
            let interval = if logged == Some(wait.summary) { REPEAT_INTERVAL } else { LOG_DELAY };
            if logged_at.elapsed() >= interval {
                let seconds = started.elapsed().as_secs();
                tracing::warn!(
                    "still waiting after {seconds} s: {}: {}",
                    wait.summary,
                    wait.detail
                );
                (logged, logged_at) = (Some(wait.summary), Instant::now());
            }
        }
        let has_joined = wait.is_none() && status.is_ready.load(Ordering::Acquire);
        status.waiting.set(wait);
        if !has_joined {
            continue;
        }
        // A dedicated controller is ready before it has caught up, so only now is its metadata current.
        if !config.is_broker()
            && let Err(error) = preflight::check_image(config, &broker.quorum.image())
        {
            broker.env().give_up(&error.to_string());
        }
        if logged.is_some() {
            tracing::info!("this node has joined the cluster");
        }
        return;
    }
}
