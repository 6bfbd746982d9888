//! Reads text files, and standard input line by line.

use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use encoding_rs::{Encoding, UTF_8};
use encoding_rs_io::DecodeReaderBytesBuilder;

use crate::client::text_file;
use crate::failure::{Failure, Outcome, file_error};

/// The maximum line length; longer lines are split. No broker accepts a record of this size.
const LINE_BYTES_MAX: u64 = 1 << 30;

pub(crate) fn read_text(path: &Path) -> Outcome<String> {
    text_file::read(path).map_err(|error| file_error(path, &error))
}

type Input = BufReader<Box<dyn Read + Send>>;

/// Lines of arbitrary bytes. Only input that begins with a UTF-16 byte order mark is transcoded.
pub(crate) struct Lines {
    input: Input,
    /// The name of the input in errors.
    name: String,
    /// `None` until the first bytes have arrived.
    encoding: Option<&'static Encoding>,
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
    /// The length of the line with its terminator.
    pub(crate) taken: u64,
}

fn buffered(input: impl Read + Send + 'static) -> Input {
    BufReader::with_capacity(1 << 20, Box::new(input))
}

impl Lines {
    pub(crate) fn new(input: impl Read + Send + 'static) -> Self {
        Self::named(input, "standard input".to_owned())
    }

    pub(crate) fn named(input: impl Read + Send + 'static, name: String) -> Self {
        let input = buffered(input);
        Self { input, name, encoding: None, line: Vec::new(), is_read_ahead: false, number: 0 }
    }

    /// Waits for the next line on another thread, so that requests progress meanwhile. The thread does not belong to the
    /// runtime, which would wait for it after a failure.
    pub(crate) async fn await_line(mut self) -> Outcome<Self> {
        let failed =
            |why: &dyn std::fmt::Display| Failure::Failed(format!("standard input: {why}"));
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let read = move || drop(sender.send(self.read_ahead().map(|()| self)));
        std::thread::Builder::new().spawn(read).map_err(|error| failed(&error))?;
        receiver.await.map_err(|error| failed(&error))?
    }

    fn read_ahead(&mut self) -> Outcome {
        self.fill_line().map_err(|error| Failure::Failed(format!("{}: {error}", self.name)))
    }

    fn fill_line(&mut self) -> io::Result<()> {
        if self.encoding.is_none() {
            self.encoding = Some(self.skip_byte_order_mark()?);
        }
        if !std::mem::replace(&mut self.is_read_ahead, true) {
            self.line.clear();
            let mut input = self.input.by_ref().take(LINE_BYTES_MAX);
            input.read_until(b'\n', &mut self.line)?;
        }
        Ok(())
    }

    /// The library's own search for the mark waits for three bytes, which would hold back a short first line.
    fn skip_byte_order_mark(&mut self) -> io::Result<&'static Encoding> {
        let (encoding, mark) = Encoding::for_bom(self.input.fill_buf()?).unwrap_or((UTF_8, 0));
        if encoding == UTF_8 {
            self.input.consume(mark);
        } else {
            let raw = std::mem::replace(&mut self.input, buffered(io::empty()));
            self.input = buffered(DecodeReaderBytesBuilder::new().strip_bom(true).build(raw));
        }
        Ok(encoding)
    }

    pub(crate) fn next(&mut self) -> Outcome<Option<Line<'_>>> {
        self.read_ahead()?;
        self.is_read_ahead = false;
        if self.line.is_empty() {
            return Ok(None);
        }
        self.number += 1;
        let (number, taken) = (self.number, self.line.len() as u64);
        let is_transcoded = self.encoding != Some(UTF_8);
        if is_transcoded && find_bytes(&self.line, "\u{fffd}".as_bytes()).is_some() {
            return Err(Failure::Failed(format!(
                "{}: line {number} is not valid UTF-16 or contains U+FFFD, and the input begins with \
                 that byte order mark: save it as UTF-8",
                self.name
            )));
        }
        let text = self.line.strip_suffix(b"\n").unwrap_or(&self.line);
        let text = text.strip_suffix(b"\r").unwrap_or(text);
        Ok(Some(Line { number, text, taken }))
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
            let mut lines = Lines::new(io::Cursor::new(input));
            let mut all = Vec::new();
            while let Some(line) = lines.next().unwrap() {
                all.push(String::from_utf8(line.text.to_vec()).unwrap());
                assert_eq!(line.number, all.len() as u64);
            }
            assert_eq!(all, ["a", "", "ü\u{a0a}\u{a00}\u{10a}😀", "last"]);
        }
    }

    #[test]
    fn invalid_utf_16_is_an_error_instead_of_another_character() {
        for input in [&b"\xff\xfea\0\n\0\0\xd8\n\0"[..], b"\xff\xfea\0\n\0b"] {
            let mut lines = Lines::new(input);
            assert_eq!(lines.next().unwrap().unwrap().text, b"a");
            assert!(lines.next().unwrap_err().to_string().contains("line 2"), "{input:?}");
        }
    }

    #[test]
    fn a_line_may_hold_arbitrary_bytes() {
        let mut lines = Lines::new(&b"\xff\x00a\nb"[..]);
        assert_eq!(lines.next().unwrap().unwrap().text, b"\xff\x00a");
    }
}
