//! Reads the readable forms of Avro's logical types. A value that would lose digits is rejected.

use bigdecimal::BigDecimal;
use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime};

use super::Properties;
use crate::json::Json;

const SCALE_MAX: u64 = 10_000;

fn property<'a>(properties: &'a Properties, name: &str) -> Option<&'a Json> {
    properties.iter().find(|(key, _)| key == name).map(|(_, value)| value)
}

pub(super) fn name(properties: &Properties) -> Option<&str> {
    property(properties, "logicalType")?.text()
}

/// The number for a date, time or timestamp in ISO 8601.
pub(super) fn time(properties: &Properties, text: &str) -> Option<i64> {
    let (name, epoch) = (name(properties)?, NaiveDate::default());
    if name == "date" {
        return Some((text.parse::<NaiveDate>().ok()? - epoch).num_days());
    }
    let (kind, unit) = name.rsplit_once('-')?;
    let time = match kind {
        "time" => epoch.and_time(text.parse::<NaiveTime>().ok()?).and_utc(),
        "timestamp" => DateTime::parse_from_rfc3339(text).ok()?.to_utc(),
        "local-timestamp" => text.parse::<NaiveDateTime>().ok()?.and_utc(),
        _ => return None,
    };
    let (_, unit) = [("millis", 1_000_000), ("micros", 1000), ("nanos", 1)]
        .into_iter()
        .find(|(name, _)| *name == unit)?;
    let nanos =
        i128::from(time.timestamp()) * 1_000_000_000 + i128::from(time.timestamp_subsec_nanos());
    (nanos / unit).try_into().ok().filter(|_| nanos % unit == 0)
}

/// The unscaled value in two's complement, extended to `size` bytes, and the scale.
pub(super) fn decimal(properties: &Properties, text: &str, size: usize) -> Option<(Vec<u8>, i64)> {
    let number: BigDecimal = text.parse().ok()?;
    let (scale, precision) = match name(properties)? {
        "decimal" => (
            property(properties, "scale").map_or(Some(0), Json::number)?,
            property(properties, "precision")?.number()?,
        ),
        _ => (number.fractional_digit_count(), u64::MAX),
    };
    let is_small =
        scale.unsigned_abs().max(number.fractional_digit_count().unsigned_abs()).max(size as u64)
            <= SCALE_MAX;
    let scaled = is_small
        .then(|| number.with_scale(scale))
        .filter(|scaled| *scaled == number && scaled.digits() <= precision)?;
    let bytes = scaled.into_bigint_and_exponent().0.to_signed_bytes_be();
    let sign = if *bytes.first()? < 0x80 { 0 } else { 0xff };
    Some(([vec![sign; size.saturating_sub(bytes.len())], bytes].concat(), scale))
}
