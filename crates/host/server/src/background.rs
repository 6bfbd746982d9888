//! A thread that lives as long as its handle.

use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::{self, Builder, JoinHandle};
use std::time::Duration;

/// The handle of a thread that works at intervals. Dropping it stops the thread and waits for its end.
pub(crate) struct BackgroundThread(Option<(Sender<()>, JoinHandle<()>)>);

/// Tells a [`BackgroundThread`] when to stop.
pub(crate) struct StopSignal(Receiver<()>);

impl BackgroundThread {
    /// Starts the thread. `run` must return once [`StopSignal::sleep`] returns false.
    pub(crate) fn spawn(
        builder: Builder,
        run: impl FnOnce(StopSignal) + Send + 'static,
    ) -> std::io::Result<Self> {
        let (stop, stopped) = mpsc::channel();
        let thread = builder.spawn(move || run(StopSignal(stopped)))?;
        Ok(Self(Some((stop, thread))))
    }
}

impl Drop for BackgroundThread {
    fn drop(&mut self) {
        let Some((stop, handle)) = self.0.take() else { return };
        drop(stop);
        // The thread drops its own handle if it holds the last reference to the handle's owner.
        if handle.thread().id() != thread::current().id() {
            // The panic hook has already reported a panic.
            let _ = handle.join();
        }
    }
}

impl StopSignal {
    /// Sleeps for `duration` and returns true. Returns false as soon as the handle is dropped.
    pub(crate) fn sleep(&self, duration: Duration) -> bool {
        self.0.recv_timeout(duration) == Err(RecvTimeoutError::Timeout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropping_the_handle_interrupts_the_sleep_and_joins_the_thread() {
        let (report, reports) = mpsc::channel();
        let run = move |signal: StopSignal| {
            report.send(signal.sleep(Duration::from_millis(1))).unwrap();
            report.send(signal.sleep(Duration::from_secs(60))).unwrap();
        };
        let handle = BackgroundThread::spawn(Builder::new(), run).unwrap();
        assert_eq!(reports.recv(), Ok(true));
        drop(handle);
        assert_eq!(reports.try_recv(), Ok(false));
    }

    #[test]
    fn a_thread_may_drop_its_own_handle() {
        let (give, take) = mpsc::channel::<BackgroundThread>();
        let (report, reports) = mpsc::channel();
        let run = move |signal: StopSignal| {
            drop(take.recv());
            report.send(signal.sleep(Duration::from_secs(60))).unwrap();
        };
        assert!(give.send(BackgroundThread::spawn(Builder::new(), run).unwrap()).is_ok());
        assert_eq!(reports.recv(), Ok(false));
    }
}
