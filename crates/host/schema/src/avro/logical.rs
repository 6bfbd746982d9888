//! Recognizes Avro's logical types, and parses their readable forms. A value that would lose digits is rejected.

use bigdecimal::BigDecimal;
use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime, Utc};

use super::Properties;
use crate::json::Json;

const SCALE_MAX: u64 = 10_000;
/// The time to parse a decimal is quadratic in its length.
const DECIMAL_BYTES_MAX: usize = 25_000;

/// A valid logical type. The specification treats an invalid one as its underlying type.
#[derive(Clone, Copy)]
pub(crate) enum Logical {
    Decimal { scale: i64 },
    BigDecimal,
    Uuid,
    Date,
    Time { per_second: i64 },
    Timestamp { per_second: i64, is_local: bool },
}

impl Logical {
    pub(super) fn of(primitive: &str, properties: &Properties) -> Option<Self> {
        Some(match (primitive, name(properties)?) {
            ("bytes", "decimal") => {
                let precision: i64 = property(properties, "precision")?.number()?;
                let scale = property(properties, "scale").map_or(Some(0), Json::number)?;
                (precision > 0 && (0..=precision).contains(&scale))
                    .then_some(Self::Decimal { scale })?
            }
            ("bytes", "big-decimal") => Self::BigDecimal,
            ("bytes", "uuid") => Self::Uuid,
            ("int", "date") => Self::Date,
            ("int", "time-millis") => Self::Time { per_second: 1000 },
            ("long", "time-micros") => Self::Time { per_second: 1_000_000 },
            ("long", name) => {
                let local = name.strip_prefix("local-");
                let per_second = match local.unwrap_or(name) {
                    "timestamp-millis" => 1000,
                    "timestamp-micros" => 1_000_000,
                    "timestamp-nanos" => 1_000_000_000,
                    _ => return None,
                };
                Self::Timestamp { per_second, is_local: local.is_some() }
            }
            _ => return None,
        })
    }

    pub(super) fn of_fixed(size: usize, properties: &Properties) -> Option<Self> {
        Self::of("bytes", properties).filter(|logical| {
            matches!((logical, size), (Self::Decimal { .. }, _) | (Self::Uuid, 16))
        })
    }
}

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
        "timestamp" => text.parse::<DateTime<Utc>>().ok()?,
        "local-timestamp" => text.parse::<NaiveDateTime>().ok()?.and_utc(),
        _ => return None,
    };
    let (_, unit) = [("millis", 1_000_000), ("micros", 1000), ("nanos", 1)]
        .into_iter()
        .find(|(name, _)| *name == unit)?;
    let nanos =
        i128::from(time.timestamp()) * 1_000_000_000 + i128::from(time.timestamp_subsec_nanos());
    if nanos % unit != 0 {
        return None;
    }
    (nanos / unit).try_into().ok()
}

/// The unscaled value in two's complement, extended to `size` bytes, and the scale.
pub(super) fn decimal(properties: &Properties, text: &str, size: usize) -> Option<(Vec<u8>, i64)> {
    let number: BigDecimal = (text.len() <= DECIMAL_BYTES_MAX).then(|| text.parse().ok())??;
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
