//! The table that compares the turns of two brokers.

use std::fmt::Write;
use std::time::Duration;

/// A row of the table: the name of a figure, and how it is taken from those of a turn.
pub(crate) type Row<F> = (&'static str, fn(&F) -> Option<f64>);

/// Minimum, median and maximum of each figure, and the median of the ratios round by round.
pub(crate) fn table<F>(title: &str, sides: &[(&str, Vec<F>)], rows: &[Row<F>]) -> String {
    let mut text = format!("\n{title}: minimum / median / maximum\n");
    for (name, pick) in rows {
        let values: Vec<Vec<f64>> =
            sides.iter().map(|(_, turns)| turns.iter().filter_map(pick).collect()).collect();
        let _ = write!(text, "  {name:26}");
        for ((side, _), values) in sides.iter().zip(&values) {
            let _ = write!(text, "  {side} {}", spread(values));
        }
        if let [ours, theirs] = values.as_slice() {
            let ratios: Vec<f64> = ours.iter().zip(theirs).map(|(a, b)| a / b).collect();
            let _ = write!(text, "  ratio {:.2}", median(&ratios));
        }
        text.push('\n');
    }
    text.push('\n');
    text
}

fn spread(values: &[f64]) -> String {
    let min = values.iter().copied().fold(f64::INFINITY, f64::min);
    let max = values.iter().copied().fold(f64::NEG_INFINITY, f64::max);
    if values.is_empty() {
        return "-".to_owned();
    }
    format!("{min:.2} / {:.2} / {max:.2}", median(values))
}

fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_unstable_by(f64::total_cmp);
    sorted.get(sorted.len() / 2).copied().unwrap_or(f64::NAN)
}

/// The value below which `permille` of a thousand lie, in milliseconds.
pub(crate) fn quantile(sorted: &[Duration], permille: usize) -> f64 {
    let at = (sorted.len() * permille / 1000).min(sorted.len().saturating_sub(1));
    sorted.get(at).map_or(0.0, |duration| duration.as_secs_f64() * 1e3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_of_the_sorted_times() {
        let times: Vec<_> = (1..=1000).map(Duration::from_millis).collect();
        assert_eq!([500, 990, 999].map(|p| quantile(&times, p)), [501.0, 991.0, 1000.0]);
        assert_eq!(quantile(&[], 500), 0.0);
    }

    #[test]
    fn the_ratio_is_taken_round_by_round() {
        let sides = [("broker", vec![100.0, 300.0, 500.0]), ("versus", vec![400.0, 600.0, 500.0])];
        let table = table("commits", &sides, &[("CPU", |cpu| Some(*cpu))]);
        assert!(table.contains("broker 100.00 / 300.00 / 500.00"), "{table}");
        assert!(table.contains("versus 400.00 / 500.00 / 600.00  ratio 0.50"), "{table}");
    }
}
