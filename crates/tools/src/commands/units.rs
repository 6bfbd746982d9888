//! Converts durations such as `7d`, and sizes such as `10GB`, to the plain numbers that settings and quotas take.

use crate::io::input::key_value;
use crate::time::parse_duration;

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

/// Parses `KEY=VALUE`, and converts the value's unit.
pub(super) fn setting(text: &str) -> Result<(String, String), String> {
    let (key, value) = key_value(text)?;
    let value = plain_value(&key, &value)?;
    Ok((key, value))
}

/// Converts a value that has a unit, if the key names a duration or a size. The broker validates all other values.
pub(super) fn plain_value(key: &str, value: &str) -> Result<String, String> {
    let text = value.trim();
    let has_unit = text.starts_with(|c: char| c.is_ascii_digit() || c == 'P')
        && text.ends_with(|c: char| c.is_ascii_alphabetic());
    let converted = if has_unit && key.ends_with(".ms") {
        parse_duration(text)
    } else if has_unit && SIZE_SUFFIXES.iter().any(|suffix| key.ends_with(suffix)) {
        parse_size(text).ok_or_else(|| {
            format!(
                "invalid size {text}: expected a whole number of bytes, such as 500MB or 1.5GiB"
            )
        })
    } else {
        return Ok(value.to_owned());
    };
    converted.map(|number| number.to_string()).map_err(|why| format!("{key}: {why}"))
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
            assert_eq!(setting(text).ok().map(|(_, value)| value).as_deref(), want, "{text}");
        }
    }

    #[test]
    fn a_value_stays_as_it_is_or_becomes_a_number() {
        let parts = ["0", "9", "99999999999", ".", " ", "-", "d", "ms", "GB", "iB", "P", "T", "é"];
        for seed in 0..2000 {
            let mut rng = Rng::new(seed);
            let value: String = (0..seed % 7).map(|_| *rng.pick(&parts)).collect();
            for key in ["retention.ms", "retention.bytes"] {
                let plain = plain_value(key, &value).unwrap_or_else(|_| value.clone());
                assert!(plain == value || plain.parse::<i64>().is_ok(), "{key}={value}: {plain}");
            }
        }
    }
}
