//! Ends the node with its parent process, so that a killed test runner leaves no node behind.
//!
//! `PR_SET_PDEATHSIG` does not fit: it exists only on Linux, and fires when the parent's spawning thread ends.

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::FileTypeExt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use rustix::process::getppid;
use tokio::sync::oneshot;

use crate::error::StartError;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long the graceful shutdown may take. It exceeds the time for which an orphaned node waits for its
/// controlled shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(8);

/// The exit code of a node that did not start or did not shut down gracefully.
const FAILURE: i32 = 1;

/// Watches the parent process and standard input. If either ends after `is_ready` is set, the receiver
/// completes, and the process exits within [`SHUTDOWN_TIMEOUT`]. Before that, the process exits at once.
pub(super) fn watch(is_ready: Arc<AtomicBool>) -> Result<oneshot::Receiver<()>, StartError> {
    let parent = getppid();
    let (closed, input_closed) = mpsc::channel();
    if let Some(input) = piped_input().map_err(StartError::system("watch standard input"))? {
        let closed = closed.clone();
        spawn("ottla-stdin", move || {
            drain(input);
            // The receiver lives until the process exits.
            let _ = closed.send(());
        })?;
    }
    let (stop, stopped) = oneshot::channel();
    spawn("ottla-parent", move || {
        // Without a sender, `recv_timeout` would return at once.
        let _sender = closed;
        let cause = loop {
            if getppid() != parent {
                break "the parent process has ended";
            }
            if input_closed.recv_timeout(POLL_INTERVAL).is_ok() {
                break "standard input is closed";
            }
        };
        // This thread must not write: a write to a full pipe would block it past the deadline.
        if spawn("ottla-orphan", move || begin_shutdown(cause, &is_ready, stop)).is_ok() {
            thread::sleep(SHUTDOWN_TIMEOUT);
        }
        std::process::exit(FAILURE);
    })?;
    Ok(stopped)
}

fn begin_shutdown(cause: &str, is_ready: &AtomicBool, stop: oneshot::Sender<()>) {
    if !is_ready.load(Ordering::Acquire) {
        // Keep the lock, so that this line is the last one. Its reader may be gone.
        let mut stderr = io::stderr().lock();
        let _ = writeln!(stderr, "ottla: stopped during startup: {cause} (--exit-with-parent)");
        std::process::exit(FAILURE);
    }
    tracing::info!("{cause}");
    // The receiver is dropped only when the node is stopping anyway.
    let _ = stop.send(());
}

/// Standard input, if it is a pipe or a socket. The end of a file or of `/dev/null` says nothing about the
/// parent, and reading a terminal would suspend a background job.
fn piped_input() -> io::Result<Option<File>> {
    let input = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    let kind = input.metadata()?.file_type();
    Ok((kind.is_fifo() || kind.is_socket()).then_some(input))
}

/// Discards `input` until it ends or fails. The parent may have made it non-blocking.
fn drain(mut input: File) {
    while io::copy(&mut input, &mut io::sink()).is_err_and(|e| e.kind() == ErrorKind::WouldBlock) {
        thread::sleep(POLL_INTERVAL);
    }
}

fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> Result<(), StartError> {
    let spawned = thread::Builder::new().name(name.to_owned()).spawn(work);
    spawned.map(drop).map_err(StartError::system("start threads"))
}
