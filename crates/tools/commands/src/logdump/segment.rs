//! Iterates over the entries of a segment file without parsing them.

use std::fs::File;
use std::io::{BufReader, Read};
use std::path::Path;

use bytes::Bytes;
use ottla_protocol::records::{MAGIC_END, entry_bounds};

use crate::failure::{Outcome, file_error};

/// Iterates over a segment's entries: record batches or legacy messages.
pub(crate) struct Entries {
    input: BufReader<File>,
    /// The file position of the next entry.
    pub(crate) position: u64,
    /// The size of the file when it was opened.
    pub(crate) len: u64,
}

impl Entries {
    pub(crate) fn open(path: &Path) -> Outcome<Self> {
        let file = File::open(path).map_err(|error| file_error(path, &error))?;
        let len = file.metadata().map_err(|error| file_error(path, &error))?.len();
        Ok(Self { input: BufReader::with_capacity(1 << 20, file), position: 0, len })
    }
}

impl Iterator for Entries {
    /// An entry's position and bytes. An error means an invalid or truncated entry, preallocated zeros or a failed
    /// read. The caller must stop at it: the iterator would continue in the middle of the entry.
    type Item = Result<(u64, Bytes), String>;

    fn next(&mut self) -> Option<Self::Item> {
        let position = self.position;
        if position >= self.len {
            return None;
        }
        Some(read_entry(&mut self.input, self.len - position).map(|entry| {
            self.position += entry.len() as u64;
            (position, entry)
        }))
    }
}

/// Reads the next record batch or legacy message.
fn read_entry(input: &mut impl Read, left: u64) -> Result<Bytes, String> {
    let mut bytes = Vec::new();
    let mut take = |bytes: &mut Vec<u8>, count: u64| {
        input.take(count).read_to_end(bytes).map_err(|error| error.to_string())
    };
    take(&mut bytes, MAGIC_END as u64)?;
    if bytes.iter().all(|byte| *byte == 0) {
        return Err(format!("found zeros, as in a preallocated file; {left} bytes remain"));
    }
    let bounds = entry_bounds(&bytes).map_err(|error| error.to_string())?;
    let bounds = bounds
        .ok_or_else(|| format!("truncated entry: the file ends after {left} of its bytes"))?;
    if bounds.size as u64 > left {
        return Err(format!(
            "truncated entry: its size is {} bytes, but only {left} remain",
            bounds.size
        ));
    }
    take(&mut bytes, (bounds.size - MAGIC_END) as u64)?;
    Ok(bytes.into())
}
