//! Compares decimal numbers exactly. Ids and amounts often have more digits than a float holds.

use std::cmp::Ordering;

/// Longer text is not a number.
const BYTES_MAX: usize = 512;

/// The number `0.DIGITS * 10^exponent`.
#[derive(Debug, Clone)]
pub(super) struct Number {
    /// How the number compares with zero.
    sign: Ordering,
    exponent: i64,
    /// The digits without leading and trailing zeros.
    digits: String,
}

impl Number {
    /// Parses a number in JSON's syntax, in which `007` is not one.
    pub(super) fn parse(data: &[u8]) -> Option<Self> {
        let text = str::from_utf8(Some(data).filter(|data| data.len() <= BYTES_MAX)?).ok()?;
        let (sign, text) =
            text.strip_prefix('-').map_or((Ordering::Greater, text), |rest| (Ordering::Less, rest));
        let (mantissa, power) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, "0"));
        let is_digits =
            |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        if !is_digits(whole) || !is_digits(fraction) || (whole.starts_with('0') && whole != "0") {
            return None;
        }
        let all = [whole, fraction].concat();
        let significant = all.trim_start_matches('0');
        Some(Self {
            sign: if significant.is_empty() { Ordering::Equal } else { sign },
            exponent: i64::from(power.parse::<i32>().ok()?) + significant.len() as i64
                - fraction.len() as i64,
            digits: significant.trim_end_matches('0').to_owned(),
        })
    }

    pub(super) fn compare(&self, other: &Self) -> Ordering {
        let magnitude = (self.exponent, &self.digits).cmp(&(other.exponent, &other.digits));
        self.sign.cmp(&other.sign).then(match self.sign {
            Ordering::Less => magnitude.reverse(),
            Ordering::Equal => Ordering::Equal,
            Ordering::Greater => magnitude,
        })
    }
}
