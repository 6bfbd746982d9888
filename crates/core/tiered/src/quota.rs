//! The broker-wide quotas on copying to and fetching from remote storage (KIP-956).

use std::time::Duration;

use ottla_locks::Mutex;
use ottla_protocol::ids::Monotonic;
use ottla_runtime::{TokenBucket, TokenRate};

/// The current settings of a [`ByteQuota`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct QuotaLimit {
    /// `i64::MAX` disables the quota.
    pub(crate) bytes_per_second: i64,
    pub(crate) window_count: i32,
    pub(crate) window_seconds: i32,
}

impl QuotaLimit {
    /// Kafka measures the rate over all windows but the current one, which allows a burst of that length.
    fn rate(self) -> Option<TokenRate> {
        let per_second = self.bytes_per_second as f64;
        let seconds = f64::from((self.window_count - 1).max(1)) * f64::from(self.window_seconds);
        (self.bytes_per_second < i64::MAX)
            .then_some(TokenRate { per_second, burst: per_second * seconds })
    }
}

/// A rate limit that admits work of any size while it is not exceeded.
#[derive(Debug, Default)]
pub(crate) struct ByteQuota {
    bucket: Mutex<TokenBucket>,
}

impl ByteQuota {
    /// Returns how long the quota stays exceeded; `None` if work may start now.
    pub(crate) fn delay(&self, limit: QuotaLimit, now: Monotonic) -> Option<Duration> {
        let seconds = self.bucket.lock().debt_seconds(limit.rate()?, now);
        (seconds > 0.0).then(|| Duration::from_secs_f64(seconds.clamp(0.001, 1e6)))
    }

    /// Counts `bytes` against the quota.
    pub(crate) fn record(&self, bytes: u64, limit: QuotaLimit, now: Monotonic) {
        if let Some(rate) = limit.rate() {
            self.bucket.lock().take(bytes as f64, rate, now);
        }
    }
}
