//! Converts the units of arguments. Each conversion is printed while the arguments are read, and so before the command
//! changes anything.

use super::messages::warn;
use crate::client::units;
pub(crate) use crate::client::units::deletion_delay;
use crate::io::input::key_value;

/// Parses `KEY=VALUE`, and converts the value's unit.
pub(crate) fn setting(text: &str) -> Result<(String, String), String> {
    let (key, value) = key_value(text)?;
    let value = plain_value(&key, &value)?;
    Ok((key, value))
}

pub(crate) fn plain_value(key: &str, value: &str) -> Result<String, String> {
    let plain = units::plain_value(key, value)?;
    plain.notes.iter().for_each(|note| warn(note));
    Ok(plain.value)
}
