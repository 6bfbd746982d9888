//! Runs a command's async work: the single-threaded runtime, the cluster connection and signal handling.

use std::pin::Pin;

use tokio::signal::unix::{SignalKind, signal};

use crate::client::{Cluster, Target};
use crate::failure::{Failure, Outcome};
use crate::io::output::Out;

const SIGINT: u8 = 2;
const SIGTERM: u8 = 15;

/// Runs `work` until it ends or SIGINT or SIGTERM arrives. Dropping `work` then ends its borrows, so the
/// caller can use the borrowed values to clean up.
pub(crate) async fn until_signal<T>(work: impl Future<Output = Outcome<T>>) -> Outcome<T> {
    let take = |kind| {
        signal(kind)
            .map_err(|error| Failure::Failed(format!("failed to install signal handlers: {error}")))
    };
    let (mut interrupt, mut terminate) =
        (take(SignalKind::interrupt())?, take(SignalKind::terminate())?);
    tokio::select! {
        done = work => done,
        _ = interrupt.recv() => Err(Failure::Signal(SIGINT)),
        _ = terminate.recv() => Err(Failure::Signal(SIGTERM)),
    }
}

/// Runs `work` on a single-threaded runtime. `work` is boxed so that the runtime's loop is compiled once.
pub(crate) fn block_on<T>(work: impl Future<Output = T>) -> Outcome<T> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::Failed(format!("failed to start the async runtime: {error}")))?;
    let work: Pin<Box<dyn Future<Output = T> + '_>> = Box::pin(work);
    Ok(runtime.block_on(work))
}

/// Connects, runs `work`, and flushes its output, also after a failure.
pub(crate) fn with_connection(
    target: Target,
    out: Out,
    work: impl AsyncFnOnce(&mut Cluster, &mut Out) -> Outcome,
) -> Outcome {
    with_connected(Cluster::connect(target), out, work)
}

/// Like [`with_connection`], for a caller that decides how to connect.
pub(crate) fn with_connected(
    connect: impl Future<Output = Outcome<Cluster>>,
    mut out: Out,
    work: impl AsyncFnOnce(&mut Cluster, &mut Out) -> Outcome,
) -> Outcome {
    block_on(async {
        let mut cluster = connect.await?;
        let result = work(&mut cluster, &mut out).await;
        // A closed output exits with 0, so it must not replace a failure.
        result.and(out.flush())
    })?
}
