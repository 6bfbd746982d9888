//! The one timer of a connection to another node.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Poll, ready};
use std::time::Instant;

use tokio::time::{Sleep, sleep_until};

/// A timer for deadlines that rarely pass. It stays set to an earlier request's deadline until that passes, so
/// a busy connection resets it once per timeout, not once per request.
pub(super) struct ConnectionTimer(Pin<Box<Sleep>>);

impl ConnectionTimer {
    pub(super) fn new() -> Self {
        Self(Box::pin(sleep_until(Instant::now().into())))
    }

    /// Waits for `deadline`, without a wakeup at an earlier one.
    pub(super) async fn sleep_until(&mut self, deadline: Instant) {
        self.0.as_mut().reset(deadline.into());
        self.0.as_mut().await;
    }

    /// Returns the output of `work`, or `None` if `deadline` passes first.
    pub(super) async fn timeout_at<F: Future>(
        &mut self,
        deadline: Instant,
        mut work: Pin<&mut F>,
    ) -> Option<F::Output> {
        let (sleep, deadline) = (&mut self.0, tokio::time::Instant::from_std(deadline));
        if deadline < sleep.deadline() {
            sleep.as_mut().reset(deadline);
        }
        poll_fn(|cx| {
            if let Poll::Ready(output) = work.as_mut().poll(cx) {
                return Poll::Ready(Some(output));
            }
            loop {
                ready!(sleep.as_mut().poll(cx));
                if sleep.deadline() >= deadline {
                    return Poll::Ready(None);
                }
                sleep.as_mut().reset(deadline);
            }
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::pin::pin;
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn a_request_times_out_at_its_own_deadline_and_a_later_one_resets_no_timer() {
        let (short, long) = (Duration::from_millis(2), Duration::from_secs(3600));
        let (mut timer, start) = (ConnectionTimer::new(), Instant::now());
        timer.sleep_until(start).await;
        for deadline in [start + long, start + 2 * long] {
            let work = pin!(tokio::task::yield_now());
            assert_eq!(timer.timeout_at(deadline, work).await, Some(()));
            assert_eq!(timer.0.deadline().into_std(), start + long);
        }
        // The first deadline is before the timer's, and the second after it.
        for _ in 0..2 {
            let deadline = Instant::now() + short;
            assert_eq!(timer.timeout_at(deadline, pin!(pending::<()>())).await, None);
            assert!(Instant::now() >= deadline);
        }
    }
}
