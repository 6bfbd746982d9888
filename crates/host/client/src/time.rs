//! Parses and formats times and durations, in the forms that users and Kafka's tools write.

use std::time::Duration;

use jiff::civil::Date;
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;
use jiff::{Span, SpanRelativeTo, Timestamp};
use regex::Regex;

pub use crate::now_millis;

const DAY_MS: i64 = 86_400_000;
/// The length of 400 years, after which the Gregorian calendar repeats.
const CYCLE_MS: i64 = 146_097 * DAY_MS;
/// The years 1980 to 2286. Unix seconds, microseconds and dates without separators are outside this range.
const PLAUSIBLE_MS: std::ops::Range<i64> = 315_532_800_000..10_000_000_000_000;
/// September 2001 in Unix seconds.
const UNIX_SECONDS_MIN: i64 = 1_000_000_000;

/// Formats epoch milliseconds as RFC 3339 in UTC; `-` for a negative value.
pub fn show_millis(millis: i64) -> String {
    if millis < 0 {
        return "-".to_owned();
    }
    // A timestamp may exceed jiff's range of years, so count whole 400-year cycles separately.
    let time =
        Offset::UTC.to_datetime(Timestamp::from_millisecond(millis % CYCLE_MS).unwrap_or_default());
    let year = i64::from(time.year()) + millis / CYCLE_MS * 400;
    format!("{year:04}-{}", time.strftime("%m-%dT%H:%M:%S%.3fZ"))
}

/// Formats a duration in its two largest units, such as `1d 3h`.
pub fn show_duration(millis: i64) -> String {
    let units = [("d", DAY_MS), ("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)];
    let mut rest = millis.max(0);
    let mut parts = Vec::new();
    for (name, size) in units {
        let count = rest / size;
        rest %= size;
        if count > 0 && parts.len() < 2 && (name != "ms" || parts.is_empty()) {
            parts.push(format!("{count}{name}"));
        } else if !parts.is_empty() {
            break;
        }
    }
    if parts.is_empty() { "0s".to_owned() } else { parts.join(" ") }
}

/// Parses epoch milliseconds or an ISO 8601 time: `2026-01-31` or `2026-01-31T12:00`, optionally with
/// seconds, a fraction, and `Z` or an offset. The default zone is UTC. `now` and `-1h30m` are relative to the clock.
pub fn parse_time(text: &str) -> Result<i64, String> {
    let wrong = || {
        format!(
            "invalid time {text}: expected a time such as 2026-01-31T12:00:00Z or -1h, or \
             milliseconds since 1970"
        )
    };
    if let Some(age) = parse_age(text) {
        // ListOffsets gives negative timestamps other meanings.
        return Ok((now_millis() - age).max(0));
    }
    if let Some(millis) = number(text) {
        return if millis == 0 || PLAUSIBLE_MS.contains(&millis) {
            Ok(millis)
        } else {
            Err(format!(
                "{text} is not a plausible time in milliseconds; use the form \
                 2026-01-31T12:00:00Z"
            ))
        };
    }
    parse_iso_time(text).ok_or_else(wrong)
}

/// Whether a number resembles a time that is not in milliseconds, such as Unix seconds or `20260131`.
pub fn is_mistyped_time(number: i64) -> bool {
    match number {
        19_700_101..21_000_000 => number.to_string().parse::<Date>().is_ok(),
        _ => number >= UNIX_SECONDS_MIN && !PLAUSIBLE_MS.contains(&number),
    }
}

/// Parses `now`, `-DURATION` or `now-DURATION` into milliseconds before now.
fn parse_age(text: &str) -> Option<i64> {
    if text == "now" {
        return Some(0);
    }
    let duration = text.strip_prefix("now").unwrap_or(text).strip_prefix('-')?;
    parse_duration(duration).ok().filter(|age| *age >= 0)
}

/// Parses a time from 1970 on. A zone's name is rejected, because Ottla has no database of zones.
fn parse_iso_time(text: &str) -> Option<i64> {
    let pieces = Pieces::parse(text).ok()?;
    if pieces.time_zone_annotation().is_some() || pieces.date().year() < 1970 {
        return None;
    }
    let time = pieces.date().to_datetime(pieces.time().unwrap_or_default());
    let offset = pieces.to_numeric_offset().unwrap_or(Offset::UTC);
    // A `Timestamp` would end before 9999-12-31, which people write for "no end".
    let epoch = offset.to_datetime(Timestamp::UNIX_EPOCH);
    time.duration_since(epoch).as_millis().try_into().ok()
}

/// The syntax of ISO 8601 durations in `java.time.Duration`, such as `PT1H30M`, plus weeks, which Java lacks.
/// Unlike the standard and `jiff`, it allows a sign on each component.
const ISO_DURATION: &str = r"(?ix)^([-+]?)P (?:([-+]?\d+)W)? (?:([-+]?\d+)D)?
    (?:T (?:([-+]?\d+)H)? (?:([-+]?\d+)M)? (?:([-+]?\d+)(?:[.,](\d{0,9}))?S)? )?$";

/// The milliseconds in each unit of [`ISO_DURATION`]: weeks, days, hours, minutes, seconds.
const PARTS_MS: [i64; 5] = [7 * DAY_MS, DAY_MS, 3_600_000, 60_000, 1000];

/// Parses an ISO 8601 duration into milliseconds, as Kafka's tools do: `P7D`, `PT1H30M`, `PT0.5S`, `-PT5M`.
///
/// # Errors
/// The text is not such a duration. Months and years are rejected because their length varies.
pub fn parse_iso_duration(text: &str) -> Result<i64, String> {
    iso_duration(text).ok_or_else(|| {
        let letters = text.trim_start_matches(['-', '+', 'P', 'p']);
        let date = letters.split(['T', 't']).next().unwrap_or_default();
        if date.contains(['M', 'm', 'Y', 'y']) {
            return format!(
                "invalid duration {text}: months and years have no fixed length; write days, such as P180D"
            );
        }
        format!("invalid duration {text}: expected a duration such as P7D, PT1H30M or PT0.5S")
    })
}

fn iso_duration(text: &str) -> Option<i64> {
    // Reject a trailing `P` or `T`: each must be followed by at least one component.
    if text.ends_with(['T', 't', 'P', 'p']) {
        return None;
    }
    // Group 1 is the sign, groups 2 to 6 are the units of `PARTS_MS`, and group 7 is the fraction of the seconds.
    let found = Regex::new(ISO_DURATION).ok()?.captures(text)?;
    let mut total: i64 = 0;
    for (part, size) in (2..).zip(PARTS_MS) {
        if let Some(count) = found.get(part) {
            let count: i64 = count.as_str().parse().ok()?;
            total = count.checked_mul(size)?.checked_add(total)?;
        }
    }
    if let Some(fraction) = found.get(7) {
        let millis: String = format!("{:0<3}", fraction.as_str()).chars().take(3).collect();
        let negative = found.get(6).is_some_and(|seconds| seconds.as_str().starts_with('-'));
        total = total.checked_add(number(&millis)? * if negative { -1 } else { 1 })?;
    }
    let negative = found.get(1).is_some_and(|sign| sign.as_str() == "-");
    if negative { total.checked_neg() } else { Some(total) }
}

/// Parses a duration into milliseconds: ISO 8601 (`P7D`, `PT1H30M`), or `7d`, `1h30m`, `90s`, `500ms`.
///
/// # Errors
/// The text is in neither form.
pub fn parse_duration(text: &str) -> Result<i64, String> {
    if text.starts_with(['P', 'p', '-', '+']) {
        return parse_iso_duration(text);
    }
    let wrong = || {
        format!(
            "invalid duration {text}: expected a duration such as 90s, 30min, 12h or 7d. Months and years have no \
             fixed length; write days, such as 180d"
        )
    };
    short_duration(text).ok_or_else(wrong)
}

fn short_duration(text: &str) -> Option<i64> {
    // `M` could mean months, and a comma or a point could separate thousands.
    if text.chars().any(|c| c == 'M' || !c.is_ascii_alphanumeric()) {
        return None;
    }
    let span: Span = text.to_ascii_lowercase().parse().ok()?;
    let duration = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    let is_valid = !duration.is_negative() && duration.subsec_nanos() % 1_000_000 == 0;
    duration.as_millis().try_into().ok().filter(|_| is_valid)
}

/// Parses the value of a timeout option; like [`parse_duration`], but rejects negative values.
pub fn parse_timeout(text: &str) -> Result<Duration, String> {
    let millis = parse_duration(text)?;
    u64::try_from(millis).map(Duration::from_millis).map_err(|_| format!("{text} is in the past"))
}

fn number(text: &str) -> Option<i64> {
    let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if digits { text.parse().ok() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_in_the_forms_of_iso_8601() {
        for (text, want) in [
            ("1970-01-01", Some(0)),
            ("2020-01-01T00:00:00.000", Some(1_577_836_800_000)),
            ("2020-01-01T00:00:00.5Z", Some(1_577_836_800_500)),
            ("2020-01-01T02:00:00+02:00", Some(1_577_836_800_000)),
            ("2019-12-31T22:30-0130", Some(1_577_836_800_000)),
            ("2020-02-29 12:34", Some(1_582_979_640_000)),
            ("1577836800000", Some(1_577_836_800_000)),
            ("9999-12-31T23:59:59Z", Some(253_402_300_799_000)),
            ("0", Some(0)),
            ("20200101", None),
            ("1577836800", None),
            ("946684800000", Some(946_684_800_000)),
            ("5", None),
            ("202612311847", None),
            ("311220261847", None),
            ("20261231184709", None),
            ("1577836800000000", None),
            ("1577836800000000000", None),
            ("2020-01-01T00:00[Asia/Tokyo]", None),
            ("2021-02-29", None),
            ("2020-13-01", None),
            ("2020-01-01T24:00", None),
            ("yesterday", None),
            ("", None),
        ] {
            assert_eq!(parse_time(text).ok(), want, "{text}");
        }
    }

    #[test]
    fn relative_times_count_back_from_now() {
        for (text, age) in
            [("now", 0), ("-90s", 90_000), ("now-1h30m", 5_400_000), ("-P1D", DAY_MS)]
        {
            let before = now_millis();
            let parsed = parse_time(text).unwrap();
            assert!((before..=now_millis()).contains(&(parsed + age)), "{text}");
        }
        assert_eq!(parse_time("-99999d"), Ok(0));
        for text in ["-", "-10", "1h", "--PT1H", "now+1h", "-1M"] {
            assert!(parse_time(text).is_err(), "{text}");
        }
    }

    #[test]
    fn formatting_and_parsing_round_trip() {
        for millis in [0, 1_577_836_799_999, 1_582_979_640_123, 4_102_444_800_000] {
            assert_eq!(parse_time(&show_millis(millis)), Ok(millis));
        }
        assert_eq!(show_millis(1_582_979_640_123), "2020-02-29T12:34:00.123Z");
        assert_eq!(show_millis(-1), "-");
        assert_eq!(show_millis(i64::MAX), "292278994-08-17T07:12:55.807Z");
    }

    #[test]
    fn durations_are_of_iso_8601_or_short() {
        for (text, want) in [
            ("P7D", Some(7 * DAY_MS)),
            ("PT1H30M", Some(5_400_000)),
            ("P1DT2H", Some(26 * 3_600_000)),
            ("1h30m", Some(5_400_000)),
            ("90s", Some(90_000)),
            ("500ms", Some(500)),
            ("2w", Some(14 * DAY_MS)),
            ("90", None),
            ("", None),
            ("P", None),
            ("1y", None),
            ("1M", None),
            ("1mo", None),
            ("1h ago", None),
            ("1.5h", None),
            ("604,800s", None),
            ("60.000ms", None),
            ("6 m", None),
            ("P1M", None),
            ("P1Y", None),
            ("P2W", Some(14 * DAY_MS)),
            ("PT0.5S", Some(500)),
            ("pt0,25s", Some(250)),
            ("PT-1.5S", Some(-1500)),
            ("-PT1H", Some(-3_600_000)),
            ("-PT-1H", Some(3_600_000)),
            ("P1DT", None),
            ("P1H", None),
            ("PT1D", None),
            ("PT1M1H", None),
            ("PT9223372036854775807S", None),
        ] {
            assert_eq!(parse_duration(text).ok(), want, "{text}");
        }
        assert_eq!(parse_timeout("2m"), Ok(Duration::from_secs(120)));
        assert!(parse_timeout("-PT2M").is_err());
        assert!(parse_iso_duration("1h").is_err());
        assert!(parse_iso_duration("PT9223372036854775.999S").is_err());
        assert!(parse_iso_duration("-PT-9223372036854775.808S").is_err());
        assert!(parse_iso_duration("P1M").unwrap_err().contains("months"));
        let lone_m = Regex::new(r"\dm\b").unwrap();
        for text in ["6M", "6mo", "P6M", "1y"] {
            let error = parse_duration(text).unwrap_err().to_lowercase();
            let advice = error.split_once(": ").unwrap().1;
            assert!(advice.contains("180d") && !lone_m.is_match(advice), "{error}");
        }
        assert_eq!(show_duration(26 * 3_600_000 + 5), "1d 2h");
        assert_eq!(show_duration(90_000), "1m 30s");
        assert_eq!(show_duration(1_500), "1s");
        assert_eq!(show_duration(7), "7ms");
        assert_eq!(show_duration(0), "0s");
    }
}
