//! The data plane's periodic tasks and delayed jobs.

use ottla_config::keys;
use ottla_protocol::ids::Now;

use crate::Broker;
use crate::broker::jobs::{Job, NodeJob};
use crate::log::{DirectoryWork, FLUSH_CHECK_MS, LogJob};
use crate::observability::health::HEALTH_CHECK_INTERVAL_MS;

/// The action of an expired timer. All but [`Timer::Job`] are periodic and reschedule themselves.
pub(super) enum Timer {
    /// Submits the job.
    Job(Job),
    /// Applies retention.
    Retention,
    /// Expires idle producers.
    ExpireProducers,
    /// Checkpoints the high watermarks.
    HighWatermarks,
    /// Checkpoints the recovery points and log start offsets.
    RecoveryPoints,
    /// Flushes the logs with old unsynced records, and examines the wall clock.
    FlushAged,
    /// Runs the health checks.
    CheckHealth,
    /// Removes lagging followers from the ISR.
    ShrinkIsr,
}

impl Broker {
    /// Sets the first timer of each periodic task.
    pub(super) fn start_timers(&self) {
        let now = self.env().now();
        let config = self.config();
        let initial = config.get(keys::LOG_INITIAL_TASK_DELAY_MS);
        let expiration_check = config.get(keys::PRODUCER_ID_EXPIRATION_CHECK_INTERVAL_MS);
        for (timer, after_ms) in [
            (Timer::Retention, initial),
            (Timer::ExpireProducers, i64::from(expiration_check)),
            (Timer::HighWatermarks, initial),
            (Timer::RecoveryPoints, initial),
            (Timer::FlushAged, FLUSH_CHECK_MS),
            (Timer::CheckHealth, 0),
            (Timer::Job(LogJob::StartCleaners.into()), config.get(keys::LOG_CLEANER_BACKOFF_MS)),
            (Timer::ShrinkIsr, self.replicas.isr_check_interval_ms()),
        ] {
            self.runtime.timers.add(now.monotonic.plus_millis(after_ms), timer);
        }
    }

    /// Handles an expired timer, and reschedules it if it is periodic.
    pub(super) fn on_timer(&self, timer: Timer, now: Now) {
        let config = self.config();
        let set_timer = |ms, timer| self.runtime.timers.add(now.monotonic.plus_millis(ms), timer);
        let (next, interval_ms, work) = match timer {
            Timer::Job(job) => return self.env().submit(job),
            Timer::Retention => {
                let interval = config.get(keys::LOG_RETENTION_CHECK_INTERVAL_MS);
                (Timer::Retention, interval, DirectoryWork::Retention)
            }
            Timer::ExpireProducers => {
                let interval = config.get(keys::PRODUCER_ID_EXPIRATION_CHECK_INTERVAL_MS);
                (Timer::ExpireProducers, i64::from(interval), DirectoryWork::ExpireProducers)
            }
            Timer::HighWatermarks => {
                let interval = config.get(keys::REPLICA_HIGH_WATERMARK_CHECKPOINT_INTERVAL_MS);
                (Timer::HighWatermarks, interval, DirectoryWork::HighWatermarks)
            }
            Timer::RecoveryPoints => {
                let interval = config.get(keys::LOG_FLUSH_OFFSET_CHECKPOINT_INTERVAL_MS);
                (Timer::RecoveryPoints, i64::from(interval), DirectoryWork::RecoveryPoints)
            }
            Timer::FlushAged => {
                self.logs.submit_all(DirectoryWork::ClockHold);
                (Timer::FlushAged, FLUSH_CHECK_MS, DirectoryWork::FlushAged)
            }
            Timer::CheckHealth => {
                self.env().submit(NodeJob::CheckHealth.into());
                return set_timer(HEALTH_CHECK_INTERVAL_MS, Timer::CheckHealth);
            }
            Timer::ShrinkIsr => {
                self.replicas.maybe_shrink_isr(now);
                return set_timer(self.replicas.isr_check_interval_ms(), Timer::ShrinkIsr);
            }
        };
        set_timer(interval_ms.max(1), next);
        self.logs.submit_all(work);
    }
}
