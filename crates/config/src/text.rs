//! The decoder for users' text files. It accepts what editors, spreadsheets and Windows shells save: UTF-8 with
//! or without a byte order mark, and UTF-16 with one. Errors never quote the content, which may be a secret.

use std::io::{self, Read};

/// The encoding of a text file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encoding {
    /// Also assumed for a file without a byte order mark.
    Utf8,
    /// UTF-16, as Windows writes it.
    Utf16Little,
    /// UTF-16, as Java writes it.
    Utf16Big,
}

impl Encoding {
    /// Detects the encoding from a byte order mark, and returns it with the bytes after the mark.
    #[must_use]
    pub const fn detect(bytes: &[u8]) -> (Self, &[u8]) {
        match bytes {
            [0xef, 0xbb, 0xbf, rest @ ..] => (Self::Utf8, rest),
            [0xff, 0xfe, rest @ ..] => (Self::Utf16Little, rest),
            [0xfe, 0xff, rest @ ..] => (Self::Utf16Big, rest),
            _ => (Self::Utf8, bytes),
        }
    }

    /// Decodes bytes that follow the mark.
    ///
    /// # Errors
    /// The bytes are invalid in this encoding.
    pub fn decode(self, bytes: &[u8]) -> Result<String, String> {
        let unit: fn([u8; 2]) -> u16 = match self {
            Self::Utf8 => {
                return std::str::from_utf8(bytes).map(str::to_owned).map_err(|error| {
                    let before = bytes.get(..error.valid_up_to()).unwrap_or_default();
                    let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
                    format!("line {line} is not UTF-8: save the file as UTF-8")
                });
            }
            Self::Utf16Little => u16::from_le_bytes,
            Self::Utf16Big => u16::from_be_bytes,
        };
        let (pairs, rest) = bytes.as_chunks::<2>();
        let units: Vec<u16> = pairs.iter().map(|pair| unit(*pair)).collect();
        match String::from_utf16(&units) {
            Ok(text) if rest.is_empty() => Ok(text),
            _ => {
                Err("the text has a UTF-16 byte order mark but is truncated or corrupt".to_owned())
            }
        }
    }
}

/// Decodes a whole file.
///
/// # Errors
/// The file has another encoding, or is binary.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let (encoding, rest) = Encoding::detect(bytes);
    let text = encoding.decode(rest)?;
    if text.contains('\0') {
        return Err("the text contains NUL bytes, like UTF-16 without a byte order mark: save \
                    the file as UTF-8"
            .to_owned());
    }
    Ok(text)
}

/// Reads and decodes a whole file.
///
/// # Errors
/// An I/O error, an error of [`decode`], or more than `bytes_max` bytes.
pub fn read(file: impl Read, bytes_max: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    let text = if file.take(bytes_max + 1).read_to_end(&mut bytes)? as u64 > bytes_max {
        Err(format!("the file exceeds the limit of {bytes_max} bytes"))
    } else {
        decode(&bytes)
    };
    text.map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))
}

/// Converts text to plain UTF-8, and leaves anything else unchanged. A key store may be either.
#[must_use]
pub fn normalize(bytes: Vec<u8>) -> Vec<u8> {
    decode(&bytes).map_or(bytes, String::into_bytes)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn other_encodings_and_binary_files_are_rejected_or_left_unchanged() {
        for (bytes, cause) in [
            (&b"a\nb\xfc\n"[..], "line 2 is not UTF-8"),
            (b"\xff\xfea\0b", "truncated"),
            (b"a\0b\0", "NUL"),
            (b"\xff\xfe\0\0a\0\0\0", "NUL"),
            (b"\xfe\xed\xfe\xed\0\0\0\x02", "line 1"),
        ] {
            assert!(decode(bytes).unwrap_err().contains(cause), "{bytes:?}");
            assert_eq!(normalize(bytes.to_vec()), bytes);
        }
    }

    #[test]
    fn a_file_above_the_limit_is_rejected_instead_of_truncated() {
        assert_eq!(read(&b"abc"[..], 3).unwrap(), "abc");
        assert!(read(io::repeat(b'a'), 3).unwrap_err().to_string().contains("limit of 3 bytes"));
    }

    proptest! {
        #[test]
        fn every_encoding_gives_the_same_text(text in "(\\PC|\r|\n)*") {
            let marked = format!("\u{feff}{text}");
            let utf16 = |bytes: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(bytes).collect();
            for file in [marked.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
                prop_assert_eq!(decode(&file), Ok(text.clone()));
            }
        }
    }
}
