//! Converts durations such as `7d`, and sizes such as `10GB`, to the plain numbers that settings and quotas take.

use std::time::Duration;

use crate::time::{parse_duration, parse_timeout};

/// The settings in which a duration that is too short deletes records.
const RETENTIONS: [&str; 4] =
    ["retention.ms", "local.retention.ms", "log.retention.ms", "log.local.retention.ms"];
/// Parts of the names of all settings after whose time a broker deletes something.
const DELETING_SETTINGS: [&str; 4] = ["retention", "compaction.lag", "expiration", "delete.delay"];
const DAY_MS: i64 = 86_400_000;
const TIME_UNITS: [(&str, i64); 5] = [
    ("day", DAY_MS),
    ("hour", 3_600_000),
    ("minute", 60_000),
    ("second", 1000),
    ("millisecond", 1),
];

const SIZE_SUFFIXES: [&str; 5] =
    [".bytes", ".bytes.per.second", ".buffer.size", ".throttled.rate", "_byte_rate"];
const SIZE_UNITS: [(&str, u64); 9] = [
    ("B", 1),
    ("kB", 1_000),
    ("MB", 1_000_000),
    ("GB", 1_000_000_000),
    ("TB", 1_000_000_000_000),
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
    ("TiB", 1 << 40),
];

/// A setting's value as brokers take it.
#[derive(Debug)]
pub struct PlainValue {
    /// The value without a unit.
    pub value: String,
    /// Sentences that say how the unit was read.
    pub notes: Vec<String>,
}

/// Parses the value of `--deletion-delay`.
///
/// # Errors
/// The text is no duration, or may mean a much longer one.
pub fn deletion_delay(text: &str) -> Result<Duration, String> {
    let delay = parse_timeout(text)?;
    check_unambiguous("--deletion-delay ", text)?;
    Ok(delay)
}

/// Converts a value that has a unit, if the key names a duration or a size. The broker validates all other values.
///
/// # Errors
/// The unit is invalid, or a retention may mean a much longer one.
pub fn plain_value(key: &str, value: &str) -> Result<PlainValue, String> {
    let (text, option) = (value.trim(), format!("{key}="));
    let converted = convert(key, text).map_err(|why| format!("{key}: {why}"))?;
    if RETENTIONS.contains(&key) {
        check_unambiguous(&option, text)?;
    }
    let Some(number) = converted else {
        return Ok(PlainValue { value: value.to_owned(), notes: Vec::new() });
    };
    let mut notes = vec![if key.ends_with(".ms") {
        format!("{key}={text} is {number} ({})", spell_out(number))
    } else {
        format!("{key}={text} is {number}")
    }];
    if DELETING_SETTINGS.iter().any(|part| key.contains(part)) {
        notes.extend(describe_ambiguity(&option, text).map(|it| format!("warning: {it}")));
    }
    Ok(PlainValue { value: number.to_string(), notes })
}

/// Rejects a lone `m`, and a number so small that it probably counts days or hours.
fn check_unambiguous(option: &str, duration: &str) -> Result<(), String> {
    if let Ok(count @ 1..=999) = duration.parse::<i64>() {
        return Err(format!(
            "{option}{duration} has no unit, and would delete data almost at once; write {count}d, {count}h or {count}ms"
        ));
    }
    describe_ambiguity(option, duration).map_or(Ok(()), Err)
}

/// Returns `None` if the value has no unit, or the key takes none.
fn convert(key: &str, text: &str) -> Result<Option<i64>, String> {
    let has_unit = text.starts_with(|c: char| c.is_ascii_digit() || c == 'P')
        && text.ends_with(|c: char| c.is_ascii_alphabetic());
    if !has_unit {
        return Ok(None);
    }
    if key.ends_with(".ms") {
        return parse_duration(text).map(Some);
    }
    if !SIZE_SUFFIXES.iter().any(|suffix| key.ends_with(suffix)) {
        return Ok(None);
    }
    parse_size(text).map(Some).ok_or_else(|| {
        format!("invalid size {text}: expected a whole number of bytes, such as 500MB or 1.5GiB")
    })
}

/// Names both readings of an `m` that no hours or seconds beside it mark as minutes.
fn describe_ambiguity(option: &str, duration: &str) -> Option<String> {
    if duration.contains(['h', 'H', 's', 'S', 'P', 'p']) || duration.contains("min") {
        return None;
    }
    let (before, _) = duration.split_once('m')?;
    let count: i64 = before.rsplit(|c: char| !c.is_ascii_digit()).next()?.parse().ok()?;
    Some(format!(
        "in {option}{duration}, {count}m means {count} minute(s), not {count} month(s), so data is deleted that \
         soon; write {count}min or {}d",
        count.saturating_mul(30)
    ))
}

/// Formats a duration exactly, such as `1 hour 30 minutes`.
fn spell_out(millis: i64) -> String {
    let mut rest = millis;
    let mut parts = Vec::new();
    for (name, size) in TIME_UNITS {
        match rest / size {
            0 => {}
            1 => parts.push(format!("1 {name}")),
            count => parts.push(format!("{count} {name}s")),
        }
        rest %= size;
    }
    if parts.is_empty() { "no time".to_owned() } else { parts.join(" ") }
}

/// Rejects `10M` and `10Mb`, which may mean another unit than the user expects.
fn parse_size(text: &str) -> Option<i64> {
    let (number, unit) = text.split_at(text.find(|c: char| c.is_ascii_alphabetic())?);
    let may_be_bits = unit.ends_with('b') && unit.starts_with(|c: char| c.is_ascii_uppercase());
    let (_, size) =
        SIZE_UNITS.iter().find(|(name, _)| !may_be_bits && name.eq_ignore_ascii_case(unit))?;
    let number = number.trim_end();
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let scaled = format!("{whole}{fraction}").parse::<u128>().ok()?.checked_mul((*size).into())?;
    let divisor = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    scaled.is_multiple_of(divisor).then(|| i64::try_from(scaled / divisor).ok())?
}

#[cfg(test)]
mod tests {
    use ottla_testkit::Rng;

    use super::*;

    #[test]
    fn only_durations_and_sizes_are_converted() {
        for (text, want) in [
            ("retention.ms=7d", Some("604800000")),
            ("retention.ms=PT1H", Some("3600000")),
            ("retention.ms=-1", Some("-1")),
            ("retention.ms=6m", None),
            ("retention.ms=6min", Some("360000")),
            ("log.retention.ms= 72", None),
            ("local.retention.ms=+999", None),
            ("retention.ms=500ms", Some("500")),
            ("retention.ms=0", Some("0")),
            ("retention.ms=1000", Some("1000")),
            ("segment.ms=7", Some("7")),
            ("retention.ms=10GB", None),
            ("retention.ms=1M", None),
            ("retention.bytes=10GB", Some("10000000000")),
            ("segment.bytes=1.5 GiB", Some("1610612736")),
            ("producer_byte_rate=1mb", Some("1000000")),
            ("producer_byte_rate=1e6", Some("1e6")),
            ("producer_byte_rate=1Mb", None),
            ("retention.bytes=10G", None),
            ("retention.bytes=0.5B", None),
            ("retention.bytes=7d", None),
            ("retention.bytes=99999999TB", None),
            ("errors.deadletterqueue.topic.name=7d", Some("7d")),
        ] {
            let (key, value) = text.split_once('=').unwrap();
            assert_eq!(plain_value(key, value).ok().map(|it| it.value).as_deref(), want, "{text}");
        }
    }

    #[test]
    fn only_a_lone_m_is_ambiguous() {
        for text in ["6m", "6m1d", "1w6m"] {
            let warning = describe_ambiguity("", text).unwrap();
            assert!(warning.contains("180d") && warning.contains("6min"), "{warning}");
        }
        for text in ["6min", "1h30m", "6m30s", "6ms", "PT6M", "pt6m", "180d"] {
            assert_eq!(describe_ambiguity("", text), None, "{text}");
        }
        assert_eq!(spell_out(DAY_MS + 120_005), "1 day 2 minutes 5 milliseconds");
    }

    #[test]
    fn only_a_value_with_a_unit_is_converted() {
        let parts =
            ["0", "9", "99999999999", ".", " ", "-", "d", "m", "ms", "GB", "iB", "P", "T", "é"];
        for seed in 0..2000 {
            let mut rng = Rng::new(seed);
            let value: String = (0..seed % 7).map(|_| *rng.pick(&parts)).collect();
            for key in ["retention.ms", "retention.bytes"] {
                if let Ok(Some(_)) = convert(key, value.trim()) {
                    assert!(value.contains(char::is_alphabetic), "{key}={value}");
                    describe_ambiguity("", value.trim());
                }
            }
        }
    }
}
