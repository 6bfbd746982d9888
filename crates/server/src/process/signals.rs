//! Signals: the first SIGTERM, SIGINT or SIGHUP stops in order, a later one at once.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::Instant;

use crate::error::StartError;

/// Signals that come together are one: `timeout` and some supervisors signal the process and its group.
const COALESCE_WINDOW: Duration = Duration::from_secs(1);

/// Number of SIGXFSZ on Linux, but for MIPS.
const SIGXFSZ: i32 = 25;

/// Signals of this process, received from when this value is made.
pub(crate) struct Signals {
    interrupt: Signal,
    terminate: Signal,
    /// `None` where whoever started the process ignores it, as `nohup` does.
    hangup: Option<Signal>,
}

impl Signals {
    /// Takes over the signals that end a node. Within a tokio runtime.
    pub(crate) fn new() -> Result<Self, StartError> {
        let take = |kind| signal(kind).map_err(StartError::system("handle signals"));
        // Received and never looked at: a write beyond the file size limit then fails with EFBIG, which
        // is a full disk, in place of ending the process without a word.
        drop(take(SignalKind::from_raw(SIGXFSZ))?);
        let hangup = SignalKind::hangup();
        Ok(Self {
            interrupt: take(SignalKind::interrupt())?,
            terminate: take(SignalKind::terminate())?,
            hangup: if is_ignored(hangup) { None } else { Some(take(hangup)?) },
        })
    }

    /// Waits for the next signal and returns the exit code that says so (128 and its number).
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

    /// Resolves with the first signal once `ready` is set; before that the process ends at once, for
    /// nothing was acknowledged yet, and so it does with a signal that follows the first one after a
    /// while: somebody is in a hurry.
    pub(crate) fn stop(mut self, ready: Arc<AtomicBool>) -> tokio::sync::oneshot::Receiver<()> {
        let (stop, stopped) = tokio::sync::oneshot::channel();
        tokio::spawn(async move {
            let code = self.next().await;
            if !ready.load(Ordering::Acquire) {
                tracing::info!("stopped during startup");
                std::process::exit(code);
            }
            let first = Instant::now();
            // The receiver is gone only when the process ends anyway.
            let _ = stop.send(());
            let code = loop {
                let code = self.next().await;
                if first.elapsed() >= COALESCE_WINDOW {
                    break code;
                }
            };
            tracing::warn!("stopped without a graceful shutdown; the next start recovers the logs");
            std::process::exit(code);
        });
        stopped
    }
}

/// Whether the process was started with this signal ignored.
fn is_ignored(kind: SignalKind) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0);
    mask & 1 << (kind.as_raw_value() - 1) != 0
}
