//! Reads text files, and standard input line by line.

use std::io::{BufRead, BufReader, Read};
use std::path::Path;

use ottla_config::text::Encoding;

use crate::client::text_file;
use crate::failure::{Failure, Outcome, file_error};

/// The maximum line length; longer lines are split. No broker accepts a record of this size.
const LINE_BYTES_MAX: u64 = 1 << 30;

pub(crate) fn read_text(path: &Path) -> Outcome<String> {
    text_file::read(path).map_err(|error| file_error(path, &error))
}

#[derive(Debug)]
pub(crate) struct Lines<R> {
    input: BufReader<R>,
    encoding: Option<Encoding>,
    line: Vec<u8>,
    /// Whether `line` is already the next line.
    is_read_ahead: bool,
    number: u64,
}

#[derive(Debug)]
pub(crate) struct Line<'a> {
    /// The line number, starting at 1.
    pub(crate) number: u64,
    /// The line without its terminator.
    pub(crate) text: &'a [u8],
    /// The number of input bytes consumed.
    pub(crate) taken: u64,
}

impl<R: Read> Lines<R> {
    pub(crate) fn new(input: R) -> Self {
        let input = BufReader::with_capacity(1 << 20, input);
        Self { input, encoding: None, line: Vec::new(), is_read_ahead: false, number: 0 }
    }

    /// Waits for the next line on another thread, so that requests progress meanwhile. The thread does not belong to the
    /// runtime, which would wait for it after a failure.
    pub(crate) async fn await_line(mut self) -> Outcome<Self>
    where
        R: Send + 'static,
    {
        let failed =
            |why: &dyn std::fmt::Display| Failure::Failed(format!("standard input: {why}"));
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let read = move || drop(sender.send(self.read_ahead().map(|_| self)));
        std::thread::Builder::new().spawn(read).map_err(|error| failed(&error))?;
        receiver.await.map_err(|error| failed(&error))?
    }

    fn read_ahead(&mut self) -> Outcome<Encoding> {
        let failed = |error: std::io::Error| Failure::Failed(format!("standard input: {error}"));
        let encoding = match self.encoding {
            Some(encoding) => encoding,
            None => {
                let start = self.input.fill_buf().map_err(failed)?;
                let (encoding, rest) = Encoding::detect(start);
                let mark = start.len() - rest.len();
                self.input.consume(mark);
                *self.encoding.insert(encoding)
            }
        };
        if !std::mem::replace(&mut self.is_read_ahead, true) {
            self.line.clear();
            self.read_line(encoding).map_err(failed)?;
        }
        Ok(encoding)
    }

    pub(crate) fn next(&mut self) -> Outcome<Option<Line<'_>>> {
        let encoding = self.read_ahead()?;
        self.is_read_ahead = false;
        if self.line.is_empty() {
            return Ok(None);
        }
        self.number += 1;
        let (number, taken) = (self.number, self.line.len() as u64);
        if encoding != Encoding::Utf8 {
            let text = encoding.decode(&self.line);
            let wrong = |why| Failure::Failed(format!("standard input: line {number}: {why}"));
            self.line = text.map_err(wrong)?.into_bytes();
        }
        let text = self.line.strip_suffix(b"\n").unwrap_or(&self.line);
        let text = text.strip_suffix(b"\r").unwrap_or(text);
        Ok(Some(Line { number, text, taken }))
    }

    fn read_line(&mut self, encoding: Encoding) -> std::io::Result<()> {
        loop {
            let mut input = self.input.by_ref().take(LINE_BYTES_MAX);
            let read = input.read_until(b'\n', &mut self.line)?;
            let ended = match (encoding, self.line.as_slice()) {
                (Encoding::Utf8, _) => true,
                // In UTF-16, the newline byte can also be half of another character.
                (Encoding::Utf16Big, line) => line.len() % 2 == 0 && line.ends_with(&[0, b'\n']),
                (Encoding::Utf16Little, line) if line.len() % 2 == 1 => {
                    self.input.by_ref().take(1).read_to_end(&mut self.line)?;
                    self.line.ends_with(&[b'\n', 0])
                }
                (Encoding::Utf16Little, _) => false,
            };
            if read == 0 || ended {
                return Ok(());
            }
        }
    }

    /// Whether reading the next line may block.
    pub(crate) fn has_to_wait(&self) -> bool {
        !self.input.buffer().contains(&b'\n')
    }
}

/// Parses `KEY=VALUE`.
pub(crate) fn key_value(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    if key.trim().is_empty() {
        return Err("expected KEY=VALUE with a non-empty key".to_owned());
    }
    Ok((key.trim().to_owned(), value.to_owned()))
}

/// The position of the first `part` in `whole`; `None` if `part` is empty.
pub(crate) fn find_bytes(whole: &[u8], part: &[u8]) -> Option<usize> {
    if part.is_empty() {
        return None;
    }
    whole.windows(part.len()).position(|window| window == part)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        let marked = format!("\u{feff}{text}");
        marked.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn lines_are_the_same_in_every_encoding() {
        // In UTF-16, U+0A0A, U+0A00 and U+010A contain the newline byte.
        let text = "a\r\n\nü\u{a0a}\u{a00}\u{10a}😀\nlast";
        let marked = [b"\xef\xbb\xbf", text.as_bytes()].concat();
        for input in [
            text.as_bytes().to_vec(),
            marked,
            utf16(text, u16::to_le_bytes),
            utf16(text, u16::to_be_bytes),
        ] {
            let mut lines = Lines::new(input.as_slice());
            let mut all = Vec::new();
            while let Some(line) = lines.next().unwrap() {
                all.push(String::from_utf8(line.text.to_vec()).unwrap());
                assert_eq!(line.number, all.len() as u64);
            }
            assert_eq!(all, ["a", "", "ü\u{a0a}\u{a00}\u{10a}😀", "last"]);
        }
    }

    #[test]
    fn a_line_may_hold_arbitrary_bytes() {
        let mut lines = Lines::new(&b"\xff\x00a\nb"[..]);
        assert_eq!(lines.next().unwrap().unwrap().text, b"\xff\x00a");
    }
}
