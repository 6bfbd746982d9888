//! The filter of a search. Its time is linear in the size of a record, however many headers that has.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use memchr::memmem::Finder;
use ottla_protocol::records::Record;

use super::decoders::{Decoded, Shown};

/// A large field is converted for comparison in chunks of this size. Base64 needs a multiple of three.
const CHUNK_BYTES: usize = 3 << 16;

/// A substring search in the decoded text, ignoring ASCII case.
pub(super) struct Filter {
    text: Finder<'static>,
    /// `text` without the space that the page adds after a JSON key; `None` if it has no such space.
    compact_json: Option<Finder<'static>>,
    /// The bytes that `text` spells in hexadecimal, if it does.
    bytes: Option<Finder<'static>>,
    pub(super) in_key: bool,
    pub(super) in_value: bool,
    in_headers: bool,
}

impl Filter {
    pub(super) fn new(text: &str, within: &str) -> Self {
        let text = text.to_ascii_lowercase();
        let digits = text.chars().filter(|c| *c != ' ').map(|c| c.to_digit(16));
        let digits = digits.collect::<Option<Vec<_>>>().unwrap_or_default();
        let bytes: Option<Vec<u8>> = match digits.as_chunks() {
            (pairs @ [_, ..], []) => {
                Some(pairs.iter().map(|[high, low]| (high << 4 | low) as u8).collect())
            }
            _ => None,
        };
        let is_everywhere = !["key", "value", "headers"].contains(&within);
        let finder = |needle: &[u8]| Finder::new(needle).into_owned();
        Self {
            compact_json: text
                .contains("\": ")
                .then(|| finder(text.replace("\": ", "\":").as_bytes())),
            text: finder(text.as_bytes()),
            bytes: bytes.as_deref().map(finder),
            in_key: is_everywhere || within == "key",
            in_value: is_everywhere || within == "value",
            in_headers: is_everywhere || within == "headers",
        }
    }

    pub(super) fn matches(&self, field: &Decoded<'_>) -> bool {
        let has = |data, needle| contains(data, needle, Vec::extend_from_slice);
        let has_bytes =
            || self.bytes.as_ref().is_some_and(|bytes| bytes.find(field.data).is_some());
        match &field.shown {
            Shown::Hex => has_bytes(),
            Shown::Binary => has_bytes() || has(field.data, &self.text),
            Shown::Base64 => contains(field.data, &self.text, |text, chunk| {
                text.extend_from_slice(STANDARD.encode(chunk).as_bytes());
            }),
            Shown::Text(_, text) => {
                let compact = self.compact_json.as_ref().filter(|_| text.starts_with(['{', '[']));
                has(text.as_bytes(), &self.text)
                    || compact.is_some_and(|compact| has(text.as_bytes(), compact))
            }
        }
    }

    pub(super) fn matches_headers(&self, record: &Record<'_>) -> bool {
        let mut parts = record.headers.iter().flat_map(|h| h.value.iter().chain([&h.key]));
        self.in_headers && parts.any(|part| self.matches(&Decoded::guess(part)))
    }
}

/// Whether the text that `append` makes of `data` contains the lowercase `needle`, ignoring ASCII case.
fn contains(data: &[u8], needle: &Finder<'_>, append: fn(&mut Vec<u8>, &[u8])) -> bool {
    let mut text = Vec::new();
    data.chunks(CHUNK_BYTES).any(|chunk| {
        if text.len() > needle.needle().len() {
            text.drain(..text.len() - needle.needle().len());
        }
        append(&mut text, chunk);
        text.make_ascii_lowercase();
        needle.find(&text).is_some()
    })
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ids::Monotonic;

    use super::*;
    use crate::handlers::messages::decoders::{Decoder, FieldDecoder};

    #[test]
    fn the_filter_matches_what_is_shown() {
        let long = 49_000_i64.to_be_bytes();
        for (decoder, data, text, want) in [
            (Decoder::Auto, &b"Hello"[..], "ELL", true),
            (Decoder::Auto, b"Hello", "48", false),
            (Decoder::Auto, br#"{"id":7}"#, r#""id": 7"#, true),
            (Decoder::Auto, b"\xffword", "WORD", true),
            (Decoder::Auto, &long, "BF 68", true),
            (Decoder::Auto, &long, "49000", false),
            (Decoder::Long, &long, "49000", true),
            (Decoder::Long, &long, "h", false),
            (Decoder::Long, b"text", "text", true),
            (Decoder::Hex, b"abc", "6263", true),
            (Decoder::Hex, b"abc", "abc", false),
            (Decoder::Base64, b"abc", "YWJj", true),
        ] {
            let field = FieldDecoder::new(decoder, None, &|| Monotonic::NEVER).decode(data, None);
            assert_eq!(Filter::new(text, "").matches(&field), want, "{decoder:?} {text}");
        }
    }

    #[test]
    fn a_match_may_span_two_chunks() {
        let data = [&vec![b'.'; CHUNK_BYTES - 3][..], b"NEEDLE"].concat();
        for (decoder, text) in [(Decoder::Auto, "needle"), (Decoder::Base64, "TkVFRExF")] {
            let field = FieldDecoder::new(decoder, None, &|| Monotonic::NEVER).decode(&data, None);
            assert!(Filter::new(text, "").matches(&field), "{decoder:?}");
        }
    }
}
