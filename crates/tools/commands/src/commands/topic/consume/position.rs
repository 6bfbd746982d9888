//! Parses `--from` and `--until`, which also accept the spellings of `group reset --to`.

use crate::io::consume::{End, Start};
use crate::time::{is_mistyped_time, parse_time};

pub(super) fn start(text: &str) -> Result<Start, String> {
    let number = |text: &str| text.parse::<i64>().ok().filter(|number| *number >= 0);
    let invalid = || {
        format!(
            "invalid position {text}; expected earliest, latest, an offset, -COUNT or a \
             time such as 2026-01-31T12:00 or -1h"
        )
    };
    if let Some(count) = text.strip_prefix('-').and_then(number) {
        return Ok(Start::Last(count));
    }
    if let Some(offset) = number(text) {
        let may_be_time = offset > 0 && parse_time(text).is_ok();
        return Ok(if may_be_time { Start::OffsetOrTime(offset) } else { Start::Offset(offset) });
    }
    match text.split_once([':', '=']).unwrap_or((text, "")) {
        ("earliest" | "beginning" | "start", "") => Ok(Start::Earliest),
        ("latest" | "end", "") => Ok(Start::Latest),
        ("offset", offset) => number(offset).map(Start::Offset).ok_or_else(invalid),
        ("datetime", time) => parse_time(time).map(Start::Time),
        ("duration", age) => parse_time(&format!("-{age}")).map(Start::Time).map_err(|_| invalid()),
        _ if text.contains('%') => {
            Err("-f is short for --from; pass a format string with --format".to_owned())
        }
        _ => parse_time(text).map(Start::Time).map_err(|_| invalid()),
    }
}

pub(super) fn end(text: &str) -> Result<End, String> {
    match start(text) {
        // As an offset, a mistyped time would silently select all records.
        Ok(Start::Offset(number)) if !text.starts_with("offset") && is_mistyped_time(number) => {
            Err(format!(
                "{text} may be an offset or a time; write offset:{text}, or a time such as 2026-01-31T12:00"
            ))
        }
        Ok(Start::Offset(offset)) => Ok(End::Offset(offset)),
        Ok(Start::Time(millis) | Start::OffsetOrTime(millis)) => Ok(End::Time(millis)),
        Ok(Start::Latest) => Ok(End::Offset(i64::MAX)),
        Ok(Start::Earliest | Start::Last(_)) | Err(_) => {
            Err("expected latest, an offset or a time such as 2026-01-31T12:00 or -1h".to_owned())
        }
    }
}

pub(super) const fn is_reversed(start: Start, end: End) -> bool {
    match (start, end) {
        (Start::Offset(start), End::Offset(end))
        | (Start::Time(start) | Start::OffsetOrTime(start), End::Time(end)) => end < start,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_position_is_a_keyword_an_offset_a_count_or_a_time() {
        for (text, want) in [
            ("earliest", Some(Start::Earliest)),
            ("latest", Some(Start::Latest)),
            ("-10", Some(Start::Last(10))),
            ("10", Some(Start::Offset(10))),
            ("1700000000000", Some(Start::OffsetOrTime(1_700_000_000_000))),
            ("2020-01-01", Some(Start::Time(1_577_836_800_000))),
            ("last", None),
        ] {
            assert_eq!(start(text).ok(), want, "{text}");
        }
    }
}
