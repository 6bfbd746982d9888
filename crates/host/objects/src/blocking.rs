//! Runs disk I/O on the blocking pool, with a deadline.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;

use crate::failure::Failure;

/// A share of the blocking pool. Calls that hang keep their threads after the deadline, but never more than
/// the share, so threads remain for the callbacks that report the failure.
pub(crate) struct Blocking {
    threads: Arc<Semaphore>,
    timeout: Duration,
}

impl Blocking {
    pub(crate) fn new(threads: usize, timeout: Duration) -> Self {
        Self { threads: Arc::new(Semaphore::new(threads)), timeout }
    }

    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        let threads = Arc::clone(&self.threads);
        let running = async move {
            let permit = threads.acquire_owned().await;
            let holding = move || {
                let _permit = permit;
                work()
            };
            tokio::task::spawn_blocking(holding).await
        };
        match tokio::time::timeout(self.timeout, running).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(Failure::unavailable("internal error")),
            Err(_) => Err(Failure::timed_out(self.timeout)),
        }
    }
}
