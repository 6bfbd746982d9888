//! Measures JSON without building it.

use std::io;

use serde::Serialize;

/// The bytes of JSON text, with each byte of a string replaced by a quote.
pub fn structure(text: &[u8]) -> impl Iterator<Item = u8> {
    let (mut in_string, mut is_escaped) = (false, false);
    text.iter().map(move |&byte| {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => in_string = !in_string,
            _ => {}
        }
        if in_string { b'"' } else { byte }
    })
}

/// Whether a byte of [`structure`] can precede an array element or an object member.
pub fn starts_item(byte: u8) -> bool {
    matches!(byte, b',' | b'[' | b'{')
}

/// The number of array elements and object members in JSON text, or slightly more.
pub fn item_count(text: &[u8]) -> usize {
    structure(text).filter(|byte| starts_item(*byte)).count()
}

/// The size of a value as JSON; `None` as soon as it exceeds `bytes_max`.
pub fn encoded_len(value: &impl Serialize, bytes_max: usize) -> Option<usize> {
    let mut counter = Limited { inner: io::sink(), bytes_left: bytes_max };
    serde_json::to_writer(&mut counter, value).ok()?;
    Some(bytes_max - counter.bytes_left)
}

/// A writer that fails instead of exceeding a size.
pub struct Limited<W> {
    /// The writer that gets the bytes.
    pub inner: W,
    /// The bytes that may still be written.
    pub bytes_left: usize,
}

impl<W: io::Write> io::Write for Limited<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        if bytes.len() > self.bytes_left {
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        self.bytes_left -= bytes.len();
        self.inner.write_all(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}
