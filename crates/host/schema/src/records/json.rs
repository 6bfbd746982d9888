//! A size-limited buffer for the JSON that the record decoders write. The limit is needed because field names
//! and defaults come from the schema, so a few bytes of a record can produce any amount of output.

use std::io;

use serde::Serialize;
use serde::de::IgnoredAny;

/// The maximum nesting depth, which is the limit of Protobuf's own parsers.
pub(super) const DEPTH_MAX: usize = 100;

/// The maximum size of one key or value as JSON.
pub(super) const TEXT_BYTES_MAX: usize = 8 << 20;

/// JSON text that rejects writes beyond [`TEXT_BYTES_MAX`].
#[derive(Default)]
pub(super) struct Text {
    bytes: Vec<u8>,
    is_full: bool,
}

impl Text {
    /// Appends punctuation.
    pub(super) fn raw(&mut self, text: &str) -> Option<()> {
        io::Write::write_all(self, text.as_bytes()).ok()
    }

    pub(super) fn value(&mut self, value: impl Serialize) -> Option<()> {
        serde_json::to_writer(self, &value).ok()
    }

    /// Appends a comma, unless an array or object has just begun.
    pub(super) fn separate(&mut self) -> Option<()> {
        if matches!(self.bytes.last(), Some(b'[' | b'{')) { Some(()) } else { self.raw(",") }
    }

    /// Appends an object key, with the comma before it and the colon after it.
    pub(super) fn key(&mut self, key: &str) -> Option<()> {
        self.separate()?;
        self.value(key)?;
        self.raw(":")
    }

    /// Returns the text. If the size limit was hit, returns that error rather than the decoder's.
    pub(super) fn finish(self, decoded: Result<(), String>) -> Result<String, String> {
        if self.is_full {
            return Err(format!("the record is larger than {} MiB as JSON", TEXT_BYTES_MAX >> 20));
        }
        decoded?;
        String::from_utf8(self.bytes).map_err(|error| error.to_string())
    }
}

impl io::Write for Text {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.is_full |= self.bytes.len() + bytes.len() > TEXT_BYTES_MAX;
        if self.is_full {
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        self.bytes.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(super) fn too_slow() -> String {
    "decoding the record takes too long".to_owned()
}

pub(super) fn too_deep() -> String {
    format!("the record is nested more than {DEPTH_MAX} levels deep")
}

/// Validates a JSON record and removes its white space. It builds no parse tree, which could take 100 times
/// the record's size.
pub(super) fn read(record: &[u8]) -> Result<String, String> {
    serde_json::from_slice::<IgnoredAny>(record).map_err(|error| error.to_string())?;
    let mut text = Text::default();
    let (mut in_string, mut is_escaped, mut depth) = (false, false, 0_usize);
    let copied = record.iter().try_for_each(|&byte| {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => in_string = !in_string,
            _ if in_string => {}
            b'[' | b'{' if depth == DEPTH_MAX => return Err(too_deep()),
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth = depth.saturating_sub(1),
            _ if byte.is_ascii_whitespace() => return Ok(()),
            _ => {}
        }
        io::Write::write_all(&mut text, &[byte]).map_err(|error| error.to_string())
    });
    text.finish(copied)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_records_lose_only_white_space_and_are_bounded() {
        assert_eq!(read(br#" { "a b\" [": [1, "\\" ] } "#).unwrap(), r#"{"a b\" [":[1,"\\"]}"#);
        assert!(read(b"{").is_err());
        let deep = ["[".repeat(100_000), "]".repeat(100_000)].concat();
        assert_eq!(read(deep.as_bytes()), Err(too_deep()));
        let large = format!("\"{}\"", "a".repeat(TEXT_BYTES_MAX));
        assert!(read(large.as_bytes()).unwrap_err().contains("larger than 8 MiB"));
    }
}
