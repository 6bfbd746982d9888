//! Reads users' text files with the shared decoder.

use std::fs::File;
use std::io;
use std::path::Path;

const BYTES_MAX: u64 = 256 << 20;

/// Reads a file of UTF-8, or of UTF-16 with a byte order mark.
///
/// # Errors
/// The file is unreadable, too large or not such text.
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    ottla_config::text::read(File::open(path)?, BYTES_MAX)
}

/// Reads a JAAS file, whose comments may contain invalid bytes.
///
/// # Errors
/// As for [`read`].
pub fn read_jaas(path: &Path) -> io::Result<String> {
    ottla_config::text::read_with(File::open(path)?, BYTES_MAX, decode_jaas)
}

fn decode_jaas(bytes: &[u8]) -> Result<String, String> {
    let (text, has_invalid_bytes) = ottla_config::text::decode_lossy(bytes)?;
    if has_invalid_bytes {
        ottla_security::jaas::check_encoding(&text)
            .map_err(|error| format!("{error}: save the file as UTF-8"))?;
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_jaas_file_may_have_invalid_bytes_only_in_comments() {
        assert!(decode_jaas(b"// caf\xe9\nA { /* \xfc */ B required a=\"b\"; };").is_ok());
        for value in [&b"\"s\xe9cret\""[..], b"s\xe9cret"] {
            let error = decode_jaas(&[b"A {\nB required a=", value, b"; };"].concat()).unwrap_err();
            assert!(error.contains("line 2") && !error.contains("cret"), "{error}");
        }
    }
}
