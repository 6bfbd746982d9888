//! Measures the time that a client takes to send a frame or read a response, without the broker's own delays.
//!
//! A socket does not tell since when it has been ready. So the driver checks it at a fixed interval, and a longer gap
//! between two checks means that the broker was late. The excess counts only if the client turns out to have been slow too.

use std::time::{Duration, Instant};

/// A client that waited for a late broker has filled or drained a socket buffer, which holds at least this much.
const PROGRESS_BYTES_MIN: usize = 16 << 10;

/// The time that counts against a client in one transfer.
#[derive(Default)]
pub(crate) struct TransferTime {
    counted: Duration,
    /// The excess of the last late check, which found no progress. The runtime may not have seen the socket's
    /// readiness by then, so the excess counts only after another interval without progress.
    unconfirmed: Duration,
    /// The time of the last check; `None` while paused.
    checked: Option<Instant>,
    /// The bytes at the last check that found progress.
    transferred: usize,
}

impl TransferTime {
    /// Returns the client's time, given the bytes `transferred` so far. The next check is due after `interval`.
    pub(crate) fn check(
        &mut self,
        now: Instant,
        transferred: usize,
        interval: Duration,
    ) -> Duration {
        let gap = self.checked.replace(now).map_or(Duration::ZERO, |checked| now - checked);
        self.counted += gap.min(interval);
        if transferred.abs_diff(self.transferred) >= PROGRESS_BYTES_MIN {
            self.transferred = transferred;
            self.unconfirmed = Duration::ZERO;
        } else if let Some(excess) = gap.checked_sub(interval) {
            self.counted += std::mem::replace(&mut self.unconfirmed, excess);
        }
        self.counted
    }

    /// Counts nothing until the next check, because the broker has stopped reading.
    pub(crate) fn pause(&mut self) {
        self.checked = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_millis(100);

    #[test]
    fn a_late_check_counts_in_full_only_against_a_stalled_client() {
        // Each check has its time in milliseconds, and the KiB transferred.
        for (name, checks, expected_ms) in [
            ("trickles", [(50, 1), (150, 1), (200, 2)], 200),
            ("stalls", [(100, 0), (200, 0), (300, 0)], 300),
            ("stalls, late broker", [(3000, 0), (6000, 0), (6100, 0)], 6100),
            ("trickles, late broker", [(3000, 1), (6000, 2), (6100, 2)], 6100),
            ("sends, late broker", [(3000, 16), (6000, 32), (6100, 32)], 300),
            ("sends, stale readiness", [(6000, 0), (6001, 0), (9000, 16)], 201),
        ] {
            let (mut time, start) = (TransferTime::default(), Instant::now());
            time.check(start, 0, INTERVAL);
            let [.., counted] = checks.map(|(ms, kib)| {
                time.check(start + Duration::from_millis(ms), kib << 10, INTERVAL)
            });
            assert_eq!(counted.as_millis(), expected_ms, "{name}");
        }
    }

    #[test]
    fn a_pause_neither_counts_nor_resets_the_time() {
        let (mut time, start) = (TransferTime::default(), Instant::now());
        time.check(start, 0, INTERVAL);
        time.check(start + INTERVAL, 0, INTERVAL);
        time.pause();
        time.check(start + INTERVAL * 90, 0, INTERVAL);
        assert_eq!(time.check(start + INTERVAL * 91, 0, INTERVAL), INTERVAL * 2);
    }
}
