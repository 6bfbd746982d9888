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
