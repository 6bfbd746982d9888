//! Finds a field in JSON text in one pass, without recursion. It does not validate what it skips.

use std::borrow::Cow;

/// The text of the first field at a path of member names and array indexes.
pub(super) fn find<'a>(data: &'a [u8], path: &[String]) -> Option<&'a [u8]> {
    let mut rest = data.strip_prefix("\u{feff}".as_bytes()).unwrap_or(data);
    for step in path {
        rest = match rest.trim_ascii_start().split_first()? {
            (b'{', members) => member(members, step)?,
            (b'[', items) => {
                (0..step.parse::<usize>().ok()?).try_fold(items, |items, _| skip(items))?
            }
            _ => return None,
        };
    }
    Some(split_value(rest)?.0)
}

/// The content of a JSON string. Other data stays as it is.
pub(super) fn unquote(data: &[u8]) -> Cow<'_, [u8]> {
    match data {
        [b'"', inner @ .., b'"'] if !inner.contains(&b'\\') && !inner.contains(&b'"') => {
            inner.into()
        }
        [b'"', .., b'"'] => serde_json::from_slice::<String>(data)
            .map_or(data.into(), |text| text.into_bytes().into()),
        _ => data.into(),
    }
}

/// The text from the value of a member on.
fn member<'a>(mut members: &'a [u8], name: &str) -> Option<&'a [u8]> {
    loop {
        let (key, rest) = split_value(members)?;
        let value = rest.trim_ascii_start().strip_prefix(b":")?;
        if *unquote(key) == *name.as_bytes() {
            return Some(value);
        }
        members = skip(value)?;
    }
}

/// The text after a value and its comma.
fn skip(data: &[u8]) -> Option<&[u8]> {
    split_value(data)?.1.trim_ascii_start().strip_prefix(b",")
}

/// Splits off the first value inside an object or array.
fn split_value(data: &[u8]) -> Option<(&[u8], &[u8])> {
    let data = data.trim_ascii_start();
    let (mut depth, mut in_string) = (0_usize, false);
    let mut bytes = data.iter().enumerate();
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'"' => in_string = !in_string,
            b'\\' if in_string => _ = bytes.next(),
            _ if in_string => {}
            b'{' | b'[' => depth += 1,
            b'}' | b']' if depth > 0 => depth -= 1,
            b'}' | b']' | b',' | b':' | b' ' | b'\t' | b'\r' | b'\n' if depth == 0 => {
                return (at > 0).then(|| data.split_at(at));
            }
            _ => {}
        }
    }
    None
}
