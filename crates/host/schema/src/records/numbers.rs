//! Formats the numbers that JSON cannot hold exactly: decimals and non-finite floats.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

/// The largest scale of a decimal that is formatted with a decimal point.
const SCALE_MAX: usize = 1000;
/// The size of the largest decimal that is converted, about 600 digits. The work is quadratic in the size.
const DECIMAL_BYTES_MAX: usize = 256;

/// A JSON number, or the string `NaN`, `Infinity` or `-Infinity`.
pub(super) fn double(number: f64) -> Value {
    match number {
        f64::INFINITY => "Infinity".into(),
        f64::NEG_INFINITY => "-Infinity".into(),
        _ if number.is_nan() => "NaN".into(),
        _ => number.into(),
    }
}

/// Like [`double`], by way of the shortest decimal form. A plain cast to `f64` would show 0.1 as
/// 0.10000000149011612.
pub(super) fn float(number: f32) -> Value {
    double(number.to_string().parse().unwrap_or(f64::from(number)))
}

/// Formats a big-endian two's-complement integer, divided by ten to the power of `scale`, as a string.
/// Beyond [`DECIMAL_BYTES_MAX`], returns an object with both parts instead.
pub(super) fn decimal(unscaled: &[u8], scale: i64) -> Value {
    if unscaled.len() > DECIMAL_BYTES_MAX {
        return serde_json::json!({"unscaled_base64": STANDARD.encode(unscaled), "scale": scale});
    }
    let is_negative = unscaled.first().is_some_and(|byte| byte & 0x80 != 0);
    let mut magnitude = unscaled.to_vec();
    if is_negative {
        let mut carry = true;
        for byte in magnitude.iter_mut().rev() {
            (*byte, carry) = (!*byte).overflowing_add(u8::from(carry));
        }
    }
    let (sign, digits) = (if is_negative { "-" } else { "" }, digits(magnitude));
    Value::String(match usize::try_from(scale) {
        Ok(0) => format!("{sign}{digits}"),
        Ok(scale @ ..=SCALE_MAX) => {
            let padded = format!("{digits:0>width$}", width = scale + 1);
            let (whole, fraction) = padded.split_at(padded.len() - scale);
            format!("{sign}{whole}.{fraction}")
        }
        _ => format!("{sign}{digits}E{:+}", -i128::from(scale)),
    })
}

/// The decimal digits of an unsigned big-endian integer, by long division.
fn digits(mut magnitude: Vec<u8>) -> String {
    const GROUP: u64 = 10_u64.pow(16);
    let mut groups = Vec::new();
    while magnitude.iter().any(|byte| *byte != 0) {
        let mut remainder = 0;
        for byte in &mut magnitude {
            let dividend = remainder << 8 | u64::from(*byte);
            *byte = (dividend / GROUP) as u8;
            remainder = dividend % GROUP;
        }
        groups.push(remainder);
    }
    let first = groups.pop().unwrap_or(0).to_string();
    groups.iter().rev().fold(first, |text, group| text + &format!("{group:016}"))
}

#[cfg(test)]
mod tests {
    use ottla_testkit::Rng;

    use super::*;

    #[test]
    fn decimals_are_exact() {
        let two_to_the_128 = [&[1][..], &[0; 16]].concat();
        for (unscaled, scale, want) in [
            (&[0x05][..], 0, "5"),
            (&[0x05], 2, "0.05"),
            (&[0xff], 1, "-0.1"),
            (&[0x80], 0, "-128"),
            (&[0x04, 0xd2], 2, "12.34"),
            (&[], 2, "0.00"),
            (&[7], -3, "7E+3"),
            (&[1], i64::MAX, "1E-9223372036854775807"),
            (&two_to_the_128, 4, "34028236692093846346337460743176821.1456"),
        ] {
            assert_eq!(decimal(unscaled, scale), want);
        }
        let mut rng = Rng::new(1);
        for _ in 0..1000 {
            let bytes: [u8; 16] = rng.bytes(16).try_into().unwrap();
            let number = i128::from_be_bytes(bytes) >> rng.below(128);
            assert_eq!(decimal(&number.to_be_bytes(), 0), number.to_string());
        }
        assert_eq!(decimal(&[1; DECIMAL_BYTES_MAX + 1], 2)["scale"], 2);
    }

    #[test]
    fn floats_are_short_and_never_null() {
        let shown = [0.1, f32::NAN, f32::NEG_INFINITY].map(|number| float(number).to_string());
        assert_eq!(shown, ["0.1", "\"NaN\"", "\"-Infinity\""]);
    }
}
