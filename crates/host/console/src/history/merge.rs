//! Adds the brokers' histories up to the cluster's.

use super::{HistoryReport, INTERVAL_MS, SAMPLES_MAX, Sample};
use crate::admin_api::{HistoryPoint, Rates};

/// How long after the end of an interval its samples are expected to exist.
const SETTLE_MS: i64 = 1500;

/// The samples of one interval, added up.
#[derive(Clone, Default)]
struct Sum {
    /// `None` without a sample.
    rates: Option<Rates>,
    /// The number of brokers that must contribute, and the number that did.
    expected: u32,
    counted: u32,
    is_loading: bool,
    lag: Option<i64>,
}

/// Returns one point for each interval of the hour before `now`.
pub(crate) fn merge<'a>(
    reports: impl Iterator<Item = &'a HistoryReport>,
    now: i64,
) -> Vec<HistoryPoint> {
    let first = (now - SETTLE_MS).div_euclid(INTERVAL_MS) - SAMPLES_MAX as i64 + 1;
    let mut sums = vec![Sum::default(); SAMPLES_MAX];
    for report in reports {
        // `shift` turns the broker's slots into indexes of `sums`. It corrects the broker's clock skew, rounded to
        // whole intervals.
        let skew = now.saturating_sub(report.now).saturating_add(INTERVAL_MS / 2);
        let shift = skew.div_euclid(INTERVAL_MS) - first;
        for sample in &report.samples {
            let index = usize::try_from(sample.slot.saturating_add(shift)).ok();
            if let Some(sum) = index.and_then(|index| sums.get_mut(index)) {
                sum.add(sample);
            }
        }
    }
    sums.iter().zip(first..).map(|(sum, slot)| sum.point(slot * INTERVAL_MS)).collect()
}

impl Sum {
    fn add(&mut self, sample: &Sample) {
        let rates = self.rates.get_or_insert_default();
        rates.records_in += sample.rates.records_in;
        rates.bytes_in += sample.rates.bytes_in;
        rates.bytes_out += sample.rates.bytes_out;
        self.expected = self.expected.max(sample.brokers);
        self.counted += u32::from(sample.is_counted);
        self.is_loading |= sample.is_loading;
        self.lag = self.lag.max(sample.lag);
    }

    fn point(&self, time: i64) -> HistoryPoint {
        let is_complete = self.expected > 0 && self.counted >= self.expected;
        let rates = if is_complete { self.rates } else { None };
        HistoryPoint {
            time,
            records_in: rates.map(|rates| rates.records_in),
            bytes_in: rates.map(|rates| rates.bytes_in),
            bytes_out: rates.map(|rates| rates.bytes_out),
            lag: if self.is_loading { None } else { self.lag },
            at_least: if is_complete { None } else { self.rates },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1000 * INTERVAL_MS + 2000;

    /// A report with 10 bytes per second in each of these slots, given with their number of brokers.
    fn report(now: i64, slots: &[(i64, u32)]) -> HistoryReport {
        let rates = Rates { bytes_in: 10.0, ..Rates::default() };
        let sample = |&(slot, brokers)| Sample {
            slot,
            rates,
            brokers,
            is_counted: true,
            ..Sample::default()
        };
        HistoryReport { now, samples: slots.iter().map(sample).collect() }
    }

    fn last<T>(reports: &[HistoryReport], count: usize, of: fn(&HistoryPoint) -> T) -> Vec<T> {
        let points = merge(reports.iter(), NOW);
        assert_eq!((points.len(), points[SAMPLES_MAX - 1].time), (SAMPLES_MAX, NOW - 2000));
        points[SAMPLES_MAX - count..].iter().map(of).collect()
    }

    #[test]
    fn an_interval_without_every_unfenced_broker_is_a_gap() {
        // Broker 2 lost its sample of slot 997 in a restart, and was fenced throughout slot 998.
        let reports = [
            report(NOW, &[(997, 2), (998, 1), (999, 2), (1000, 2)]),
            report(NOW, &[(999, 2), (1000, 2)]),
        ];
        assert_eq!(
            last(&reports, 5, |p| p.bytes_in),
            [None, None, Some(10.0), Some(20.0), Some(20.0)]
        );
        let at_least = last(&reports, 5, |p| p.at_least.map(|rates| rates.bytes_in));
        assert_eq!(at_least, [None, Some(10.0), None, None, None]);
    }

    #[test]
    fn a_fenced_broker_does_not_stand_in_for_a_missing_one() {
        let mut reports = [report(NOW, &[(1000, 2)]), report(NOW, &[(1000, 2)])];
        reports[1].samples[0].is_counted = false;
        assert_eq!(last(&reports, 1, |p| p.bytes_in), [None]);
    }

    #[test]
    fn clock_skew_is_corrected_and_absurd_times_are_ignored() {
        let reports = [
            report(NOW, &[(1000, 2)]),
            report(NOW + 6 * INTERVAL_MS - 300, &[(1006, 2)]),
            report(i64::MIN, &[(i64::MAX, 9), (i64::MIN, 9)]),
        ];
        assert_eq!(last(&reports, 2, |p| p.bytes_in), [None, Some(20.0)]);
    }

    #[test]
    fn lag_is_unknown_while_a_coordinator_loads() {
        let mut reports = [0, 1].map(|_| report(NOW, &[(998, 2), (999, 2), (1000, 2)]));
        reports[0].samples[1..].iter_mut().for_each(|sample| sample.lag = Some(7));
        reports[1].samples[1].is_loading = true;
        assert_eq!(last(&reports, 3, |p| p.lag), [None, None, Some(7)]);
    }
}
