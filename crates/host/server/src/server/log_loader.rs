//! Opens and recovers the partition logs at startup, in parallel, and logs the progress.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use ottla_broker::{Broker, OpenTask};

use crate::fail_stop::FailStop;
use crate::status::LoadProgress;

/// The minimum interval between a thread's progress messages.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// The stack size of a log recovery thread.
const STACK_BYTES: usize = 1 << 20;

/// Opens all logs on up to `threads` threads. The broker handles an error by taking the directory offline.
/// A halt skips the remaining logs.
pub(crate) fn open_logs(
    broker: &Arc<Broker>,
    tasks: &[OpenTask],
    threads: usize,
    progress: &LoadProgress,
    fail_stop: &FailStop,
) {
    progress.total.store(tasks.len(), Ordering::Relaxed);
    let (next, done) = (&AtomicUsize::new(0), &progress.open);
    let started = Instant::now();
    let work = move || {
        let mut last_logged = started;
        while let Some(task) = tasks.get(next.fetch_add(1, Ordering::Relaxed)) {
            if fail_stop.has_ended() {
                return;
            }
            if catch_unwind(AssertUnwindSafe(|| broker.open_log(task))).is_err() {
                fail_stop.internal_error(&format!("internal error while opening {task:?}"));
            }
            let done = done.fetch_add(1, Ordering::Relaxed) + 1;
            if last_logged.elapsed() >= PROGRESS_INTERVAL {
                last_logged = Instant::now();
                tracing::info!("opening logs: {done} of {}", tasks.len());
            }
        }
    };
    // The calling thread also opens logs, so a node without logs starts no thread.
    let others = threads.min(tasks.len()).saturating_sub(1);
    thread::scope(|scope| {
        for _ in 0..others {
            let builder = thread::Builder::new().name("ottla-open".into()).stack_size(STACK_BYTES);
            if let Err(error) = builder.spawn_scoped(scope, work) {
                tracing::warn!(
                    "failed to start a log recovery thread: {error}; continuing with fewer threads"
                );
                break;
            }
        }
        work();
    });
    if !tasks.is_empty() && !fail_stop.has_ended() {
        tracing::info!("opened {} logs in {} ms", tasks.len(), started.elapsed().as_millis());
    }
}
