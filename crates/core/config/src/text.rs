//! The decoder for users' text files. It accepts what editors, spreadsheets and Windows shells save: UTF-8 with
//! or without a byte order mark, and UTF-16 with one. Errors never quote the content, which may be a secret.

use std::char::REPLACEMENT_CHARACTER;
use std::io::{self, Read};

/// Decodes a whole file.
///
/// # Errors
/// The file has another encoding, or is binary.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let (text, has_invalid_bytes) = decode_lossy(bytes)?;
    if has_invalid_bytes {
        let line =
            text.lines().take_while(|line| !line.contains(REPLACEMENT_CHARACTER)).count() + 1;
        return Err(format!("line {line} is not UTF-8, or is truncated: save the file as UTF-8"));
    }
    Ok(text)
}

/// Decodes a file, and returns whether it had invalid bytes. They become [`REPLACEMENT_CHARACTER`].
///
/// # Errors
/// The file is binary.
pub fn decode_lossy(bytes: &[u8]) -> Result<(String, bool), String> {
    let (text, _, has_invalid_bytes) = encoding_rs::UTF_8.decode(bytes);
    if text.contains('\0') {
        return Err("the text contains NUL bytes, like UTF-16 without a byte order mark: save \
                    the file as UTF-8"
            .to_owned());
    }
    Ok((text.into_owned(), has_invalid_bytes))
}

/// Reads and decodes a whole file.
///
/// # Errors
/// An I/O error, an error of [`decode`], or more than `bytes_max` bytes.
pub fn read(file: impl Read, bytes_max: u64) -> io::Result<String> {
    read_with(file, bytes_max, decode)
}

/// Like [`read`], with a decoder that knows the file's comments.
///
/// # Errors
/// As for [`read`].
pub fn read_with(
    file: impl Read,
    bytes_max: u64,
    decode: fn(&[u8]) -> Result<String, String>,
) -> io::Result<String> {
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
            (b"\xfe\xed\xfe\xed\0\0\0\x02", "NUL"),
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
