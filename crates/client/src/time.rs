//! Times and durations as people and Kafka's tools write them.

use std::fmt::Write as _;
use std::time::Duration;

use regex::Regex;

#[allow(deprecated, reason = "a released name")]
pub use crate::compat::patience;
pub use crate::now_millis;

const DAY_MS: i64 = 86_400_000;

/// A time as RFC 3339 in UTC, with milliseconds; `-` for none.
pub fn show_millis(millis: i64) -> String {
    if millis < 0 {
        return "-".to_owned();
    }
    let (year, month, day) = civil(millis.div_euclid(DAY_MS));
    let ms = millis.rem_euclid(DAY_MS);
    let (h, m, s) = (ms / 3_600_000, ms / 60_000 % 60, ms / 1000 % 60);
    format!("{year:04}-{month:02}-{day:02}T{h:02}:{m:02}:{s:02}.{:03}Z", ms % 1000)
}

/// A length of time in its two largest units, such as `1d 3h`.
pub fn show_duration(millis: i64) -> String {
    let units = [("d", DAY_MS), ("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)];
    let mut rest = millis.max(0);
    let mut text = String::new();
    let mut parts = 0;
    for (name, size) in units {
        let count = rest / size;
        rest %= size;
        if count > 0 && parts < 2 && !(name == "ms" && parts > 0) {
            let space = if parts == 0 { "" } else { " " };
            // Writing to a string does not fail.
            let _ = write!(text, "{space}{count}{name}");
            parts += 1;
        } else if parts > 0 {
            break;
        }
    }
    if text.is_empty() { "0s".to_owned() } else { text }
}

/// Reads a time: milliseconds since 1970, or ISO 8601 (`2026-01-31`, `2026-01-31T12:00`, with
/// seconds, fractions, and `Z` or an offset; UTC without).
pub fn parse_time(text: &str) -> Result<i64, String> {
    let wrong = || {
        format!(
            "invalid time {text}: expected a time such as 2026-01-31T12:00:00Z, or milliseconds \
             since 1970"
        )
    };
    if let Some(millis) = number(text) {
        // 20260131 is a date without its hyphens, and 1769860800 are seconds.
        return match text.len() {
            2..=11 => Err(format!(
                "{text} is not a plausible time in milliseconds; use the form \
                 2026-01-31T12:00:00Z"
            )),
            _ => Ok(millis),
        };
    }
    let (date, clock) = text.split_once(['T', ' ']).unwrap_or((text, ""));
    let mut parts = date.split('-').map(|part| number(part).ok_or_else(wrong));
    let mut next = || parts.next().unwrap_or_else(|| Err(wrong()));
    let (year, month, day) = (next()?, next()?, next()?);
    if parts.next().is_some() || !(1..=12).contains(&month) || !(1970..=9999).contains(&year) {
        return Err(wrong());
    }
    let days = days(year, month, day);
    if civil(days) != (year, month, day) {
        return Err(wrong());
    }
    Ok(days * DAY_MS + parse_clock(clock).ok_or_else(wrong)?)
}

/// Milliseconds since midnight UTC of `HH:MM[:SS[.fff]][Z|±HH[:MM]]`, or of nothing.
fn parse_clock(text: &str) -> Option<i64> {
    if text.is_empty() {
        return Some(0);
    }
    let (clock, offset) = match text.find(['Z', '+', '-']) {
        Some(at) => text.split_at(at),
        None => (text, "Z"),
    };
    let (clock, fraction) = clock.split_once('.').unwrap_or((clock, "0"));
    let mut parts = clock.split(':').map(number);
    let (h, m, s) = (parts.next()??, parts.next()??, parts.next().unwrap_or(Some(0))?);
    if parts.next().is_some() || h > 23 || m > 59 || s > 59 || fraction.len() > 9 {
        return None;
    }
    let ms = number(&format!("{fraction:0<3}").chars().take(3).collect::<String>())?;
    number(fraction)?;
    let offset = match offset.split_at_checked(1)? {
        ("Z", "") => 0,
        (sign, rest) => {
            let (hours, minutes) = match rest.split_once(':') {
                Some((hours, minutes)) => (number(hours)?, number(minutes)?),
                None if rest.len() == 4 => (number(rest.get(..2)?)?, number(rest.get(2..)?)?),
                None => (number(rest)?, 0),
            };
            if hours > 18 || minutes > 59 {
                return None;
            }
            let total = hours * 60 + minutes;
            if sign == "-" { -total } else { total }
        }
    };
    Some(((h * 60 + m - offset) * 60 + s) * 1000 + ms)
}

/// A duration as ISO 8601 and `java.time.Duration` write it, `PT1H30M`; also weeks, which Java lacks.
const ISO_DURATION: &str = r"(?ix)^([-+]?)P (?:([-+]?\d+)W)? (?:([-+]?\d+)D)?
    (?:T (?:([-+]?\d+)H)? (?:([-+]?\d+)M)? (?:([-+]?\d+)(?:[.,](\d{0,9}))?S)? )?$";

/// Milliseconds of the parts of [`ISO_DURATION`]: weeks, days, hours, minutes, seconds.
const PARTS_MS: [i64; 5] = [7 * DAY_MS, DAY_MS, 3_600_000, 60_000, 1000];

/// Reads a duration of ISO 8601, as Kafka's tools take it: `P7D`, `PT1H30M`, `PT0.5S`, `-PT5M`.
///
/// # Errors
/// Names the text. Months and years are refused: their length is not fixed.
pub fn parse_iso_duration(text: &str) -> Result<i64, String> {
    iso_duration(text).ok_or_else(|| {
        let months = "; months and years have no fixed length: use days, and PT1M for a minute";
        let letters = text.trim_start_matches(['-', '+', 'P', 'p']);
        let date = letters.split(['T', 't']).next().unwrap_or_default();
        let hint = if date.contains(['M', 'm', 'Y', 'y']) { months } else { "" };
        format!("invalid duration {text}: expected a duration such as P7D, PT1H30M or PT0.5S{hint}")
    })
}

fn iso_duration(text: &str) -> Option<i64> {
    // A T has to be followed by a time, and a P by anything.
    let last = text.bytes().last()?;
    if last.eq_ignore_ascii_case(&b'T') || last.eq_ignore_ascii_case(&b'P') {
        return None;
    }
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
        total += number(&millis)? * if negative { -1 } else { 1 };
    }
    let negative = found.get(1).is_some_and(|sign| sign.as_str() == "-");
    Some(if negative { -total } else { total })
}

/// Reads a duration: ISO 8601 (`P7D`, `PT1H30M`), or `7d`, `1h30m`, `90s`, `500ms`.
///
/// # Errors
/// Names the text.
pub fn parse_duration(text: &str) -> Result<i64, String> {
    if text.starts_with(['P', 'p', '-', '+']) {
        return parse_iso_duration(text);
    }
    let wrong = || {
        format!("invalid duration {text}: expected a duration such as PT1H30M, 1h30m, 7d or 90s")
    };
    let mut rest = text;
    let mut total: i64 = 0;
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit()).ok_or_else(wrong)?;
        let (count, tail) = rest.split_at(digits);
        let letters = tail.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(tail.len());
        let (unit, tail) = tail.split_at(letters);
        let size = match unit {
            "w" | "W" => 7 * DAY_MS,
            "d" | "D" => DAY_MS,
            "h" | "H" => 3_600_000,
            // Not "M", which is a month as well.
            "m" | "min" => 60_000,
            "s" | "S" => 1000,
            "ms" => 1,
            _ => return Err(wrong()),
        };
        let count = number(count).ok_or_else(wrong)?;
        total = count.checked_mul(size).and_then(|ms| total.checked_add(ms)).ok_or_else(wrong)?;
        rest = tail;
    }
    if text.is_empty() { Err(wrong()) } else { Ok(total) }
}

/// Reads how long something may take, for an option.
pub fn parse_timeout(text: &str) -> Result<Duration, String> {
    let millis = parse_duration(text)?;
    u64::try_from(millis).map(Duration::from_millis).map_err(|_| format!("{text} is in the past"))
}

fn number(text: &str) -> Option<i64> {
    let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if digits { text.parse().ok() } else { None }
}

/// Days since 1970-01-01 of a date (Howard Hinnant's algorithm, for years from 1970 on).
const fn days(year: i64, month: i64, day: i64) -> i64 {
    let year = if month <= 2 { year - 1 } else { year };
    let era = year.div_euclid(400);
    let of_era = year - era * 400;
    let of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    era * 146_097 + of_era * 365 + of_era / 4 - of_era / 100 + of_year - 719_468
}

/// The date of a day, the inverse of [`days`].
const fn civil(days: i64) -> (i64, i64, i64) {
    let days = days + 719_468;
    let era = days.div_euclid(146_097);
    let of_era = days - era * 146_097;
    let year = (of_era - of_era / 1460 + of_era / 36_524 - of_era / 146_096) / 365;
    let of_year = of_era - (365 * year + year / 4 - year / 100);
    let shifted = (5 * of_year + 2) / 153;
    let day = of_year - (153 * shifted + 2) / 5 + 1;
    let month = if shifted < 10 { shifted + 3 } else { shifted - 9 };
    let year = year + era * 400 + (month <= 2) as i64;
    (year, month, day)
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
            ("0", Some(0)),
            ("20200101", None),
            ("1577836800", None),
            ("2020-01-01T00:00+20:00", None),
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
    fn what_is_shown_is_read_as_the_same() {
        for millis in [0, 1_577_836_799_999, 1_582_979_640_123, 4_102_444_800_000] {
            assert_eq!(parse_time(&show_millis(millis)), Ok(millis));
        }
        assert_eq!(show_millis(1_582_979_640_123), "2020-02-29T12:34:00.123Z");
        assert_eq!(show_millis(-1), "-");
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
            ("1h 30m", None),
            ("1.5h", None),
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
        assert!(parse_iso_duration("P1M").unwrap_err().contains("months"));
        assert_eq!(show_duration(26 * 3_600_000 + 5), "1d 2h");
        assert_eq!(show_duration(90_000), "1m 30s");
        assert_eq!(show_duration(1_500), "1s");
        assert_eq!(show_duration(7), "7ms");
        assert_eq!(show_duration(0), "0s");
    }
}
