//! Signal handling: the first SIGTERM, SIGINT or SIGHUP starts a graceful shutdown. A later one ends the wait
//! for the controller, or else exits at once.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_platform::{SIGXFSZ, is_signal_ignored};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::Instant;

use crate::error::StartError;
use crate::server::ShutdownWait;

/// Signals within this window count as one: `timeout` and some supervisors signal both the process and its
/// group.
const COALESCE_WINDOW: Duration = Duration::from_secs(1);

/// The termination signals that the process has received since this value was created.
pub(crate) struct Signals {
    interrupt: Signal,
    terminate: Signal,
    /// `None` if the process was started with SIGHUP ignored, as by `nohup`.
    hangup: Option<Signal>,
}

impl Signals {
    /// Installs the signal handlers. Must be called within a tokio runtime.
    pub(crate) fn new() -> Result<Self, StartError> {
        let take = |kind| signal(kind).map_err(StartError::system("handle signals"));
        // Handle and ignore SIGXFSZ. A write beyond the file size limit then fails with EFBIG, which is
        // treated as a full disk, instead of silently killing the process.
        drop(take(SignalKind::from_raw(SIGXFSZ))?);
        let hangup = SignalKind::hangup();
        Ok(Self {
            interrupt: take(SignalKind::interrupt())?,
            terminate: take(SignalKind::terminate())?,
            hangup: if is_signal_ignored(hangup.as_raw_value()) {
                None
            } else {
                Some(take(hangup)?)
            },
        })
    }

    /// Waits for the next signal and returns its conventional exit code, 128 plus its number.
    async fn next(&mut self) -> i32 {
        let hangup = async {
            match &mut self.hangup {
                Some(hangup) => hangup.recv().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = hangup => 129,
            _ = self.interrupt.recv() => 130,
            _ = self.terminate.recv() => 143,
        }
    }

    /// Returns a receiver that completes on the first signal after `ready` is set. A signal before `ready`
    /// exits the process at once, because nothing has been acknowledged yet. A further signal, after
    /// [`COALESCE_WINDOW`], ends `wait` if that is in progress, and otherwise exits at once too.
    pub(crate) fn stop(
        mut self,
        ready: Arc<AtomicBool>,
        wait: ShutdownWait,
    ) -> tokio::sync::oneshot::Receiver<()> {
        let (stop, stopped) = tokio::sync::oneshot::channel();
        tokio::spawn(async move {
            let code = self.next().await;
            if !ready.load(Ordering::Acquire) {
                tracing::info!("stopped during startup");
                std::process::exit(code);
            }
            let mut last = Instant::now();
            // The receiver is dropped only when the process is exiting anyway.
            let _ = stop.send(());
            let code = loop {
                let code = self.next().await;
                if last.elapsed() < COALESCE_WINDOW {
                    continue;
                }
                if !wait.interrupt() {
                    break code;
                }
                last = Instant::now();
                tracing::warn!(
                    "no longer waiting for the controller; another signal exits at once"
                );
            };
            tracing::warn!("stopped without a graceful shutdown; the next start recovers the logs");
            std::process::exit(code);
        });
        stopped
    }
}
