//! Passes fetched records to the sink, also while the consumer waits for metadata or for its coordinator.

use std::pin::pin;
use std::time::{Duration, Instant};

use tokio::time::timeout;

use super::{ReadOptions, Stop};
use crate::client::consume::{Fetcher, Next, Pipeline, Sink};
use crate::client::{Target, TopicPartition};
use crate::failure::Outcome;
use crate::io::offsets_file::Offsets;

/// How long other requests run alone. A slow output blocks the thread, and must not make healthy brokers time out.
const HEAD_START: Duration = Duration::from_millis(50);

pub(super) struct Delivery<'a, S> {
    pub(super) pipeline: Pipeline,
    pub(super) sink: &'a mut S,
    /// The offsets to commit: the positions at the last successful flush.
    pub(super) written: Offsets,
    /// When a position last changed.
    pub(super) active_at: Instant,
    /// Set once the sink has enough records, or the delivery has failed for good.
    pub(super) end: Option<Outcome>,
    /// The total time in the sink, in which no request could progress.
    pub(super) blocked: Duration,
    pub(super) fetch_wait: Duration,
}

impl<'a, S: Sink> Delivery<'a, S> {
    pub(super) fn new(reading: &ReadOptions, target: &Target, sink: &'a mut S) -> Self {
        let mut fetcher = Fetcher::new(Offsets::new(), reading.isolation);
        fetcher.settings = reading.settings.fetch;
        let idle = if let Stop::Idle(limit) = reading.stop { limit } else { Duration::MAX };
        Self {
            pipeline: Pipeline::new(fetcher, target.clone()),
            sink,
            written: Offsets::new(),
            active_at: Instant::now(),
            end: None,
            blocked: Duration::ZERO,
            fetch_wait: reading.settings.fetch_wait.min(idle).min(target.timeout / 2),
        }
    }

    pub(super) fn start(&mut self, positions: Offsets) {
        self.written.extend(positions.clone());
        self.pipeline.fetcher.add(positions);
        self.pipeline.fetcher.remove_ended();
        self.active_at = Instant::now();
    }

    /// Discards the positions of all other partitions.
    pub(super) fn retain(&mut self, keeps: impl Fn(&TopicPartition) -> bool) {
        self.pipeline.fetcher.remove_finished(|partition, _| !keeps(partition));
        self.pipeline.out_of_range.retain(&keeps);
        self.written.retain(|partition, _| keeps(partition));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.pipeline.fetcher.positions.is_empty()
    }

    /// Delivers records until `work` ends. It never cancels `work`: an abandoned commit could overwrite a later one.
    pub(super) async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        if let Ok(done) = timeout(HEAD_START, &mut work).await {
            return done;
        }
        tokio::select! {
            biased;
            done = &mut work => done,
            () = self.run() => work.await,
        }
    }

    /// Delivers records for some time. Returns early at the end of the delivery, or of its last partition.
    pub(super) async fn run_for(&mut self, time: Duration) {
        if self.is_empty() {
            tokio::time::sleep(time).await;
        } else {
            _ = timeout(time, self.run()).await;
        }
    }

    async fn run(&mut self) {
        while self.end.is_none() && !self.is_empty() {
            let next = self.pipeline.deliver_next(self.fetch_wait, self.sink).await;
            match self.flush().and(next) {
                Ok(Next::More) => self.pipeline.fetcher.remove_ended(),
                end => self.end = Some(end.map(drop)),
            }
            self.blocked += self.pipeline.received_at.elapsed();
            // Behind a slow output, the next response is always ready, and would starve the heartbeats.
            tokio::task::yield_now().await;
        }
    }

    /// Writes out the buffered records, and only then lets their offsets be committed.
    fn flush(&mut self) -> Outcome {
        self.sink.flush()?;
        for (partition, position) in &self.pipeline.fetcher.positions {
            if let Some(written) = self.written.get_mut(partition).filter(|at| *at != position) {
                *written = *position;
                self.active_at = Instant::now();
            }
        }
        Ok(())
    }
}
