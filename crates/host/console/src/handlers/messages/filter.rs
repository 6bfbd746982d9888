//! The filter of a search. Its time is linear in the size of a record, however many headers that has.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use memchr::memmem::Finder;
use ottla_protocol::records::Record;

use super::decoders::{Decoded, Shown};
use super::json_text::{is_json_like, normalized};

/// A large field is converted for comparison in chunks of this size. Base64 needs a multiple of three.
const CHUNK_BYTES: usize = 3 << 16;

/// A substring search in the decoded text, ignoring case. JSON also matches in its normalized form.
pub(super) struct Filter {
    /// The filter with its ASCII letters in lowercase.
    text: Finder<'static>,
    /// The filter with all letters in lowercase; `None` if only its ASCII letters have a case.
    folded: Option<Finder<'static>>,
    /// The forms that the filter can have in normalized JSON.
    json: Vec<Finder<'static>>,
    /// Whether the filter has JSON syntax, so that normalizing matters even for JSON without escapes.
    has_syntax: bool,
    /// The bytes that `text` spells in hexadecimal, if it does.
    bytes: Option<Finder<'static>>,
    pub(super) in_key: bool,
    pub(super) in_value: bool,
    in_headers: bool,
}

impl Filter {
    pub(super) fn new(text: &str, within: &str) -> Self {
        let lowercase: String = text.chars().flat_map(fold).collect();
        let has_case = |c: char| !c.is_ascii() && (c.is_lowercase() || c.is_uppercase());
        let has_syntax = text.contains(['"', '[', ']', '{', '}', '\\']);
        let mut json = BTreeSet::from([lowercase.clone()]);
        if has_syntax {
            // The filter may start inside or outside a string.
            json.extend([true, false].map(|at| normalized(text, at).flat_map(fold).collect()));
        }
        let text = text.to_ascii_lowercase();
        // A filter that consists of pairs of hexadecimal digits and spaces also stands for those bytes.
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
            folded: text.contains(has_case).then(|| finder(lowercase.as_bytes())),
            json: json.iter().map(|form| finder(form.as_bytes())).collect(),
            has_syntax,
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
                has(text.as_bytes(), &self.text)
                    || (self.folded.is_some()
                        && !text.is_ascii()
                        && contains_folded(text.chars(), self.folded.as_slice()))
                    || (is_json_like(text)
                        && (self.has_syntax || text.contains('\\'))
                        && contains_folded(normalized(text, false), &self.json))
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
            // Keep the end of the previous chunk, so that a match can span two chunks.
            text.drain(..text.len() - needle.needle().len());
        }
        append(&mut text, chunk);
        text.make_ascii_lowercase();
        needle.find(&text).is_some()
    })
}

/// Whether `letters` contain one of the lowercase `needles`, ignoring case.
fn contains_folded(letters: impl Iterator<Item = char>, needles: &[Finder<'_>]) -> bool {
    let overlap = needles.iter().map(|needle| needle.needle().len()).max().unwrap_or(0);
    let is_found = |text: &str| needles.iter().any(|one| one.find(text.as_bytes()).is_some());
    let mut text = String::new();
    for letter in letters {
        if letter.is_ascii() {
            text.push(letter.to_ascii_lowercase());
        } else {
            text.extend(fold(letter));
        }
        if text.len() >= CHUNK_BYTES + overlap {
            if is_found(&text) {
                return true;
            }
            text.drain(..text.floor_char_boundary(CHUNK_BYTES));
        }
    }
    is_found(&text)
}

/// Converts a letter to lowercase, with one form for the two of sigma.
fn fold(letter: char) -> std::char::ToLowercase {
    if letter == 'ς' { 'σ' } else { letter }.to_lowercase()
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
    fn json_matches_whatever_its_escapes_and_spacing() {
        for (data, text, want) in [
            (r#"{"city": "Z\u00fcrich"}"#, "Zürich", true),
            (r#"{"city": "Z\u00fcrich"}"#, r#""city":"ZÜRICH""#, true),
            (r#"{"city": "Z\u00fcrich"}"#, "u00fc", true),
            (r#"{"city":"Zürich"}"#, r"Z\u00fcrich", true),
            (r#"{"city":"Z\\u00fcrich"}"#, "Zürich", false),
            (r#" ["\ud83d\ude00"]"#, "😀", true),
            (r#""a\/b \u0026 \"c\" C:\\new""#, r#"a/b & "c" C:\new"#, true),
            ("{\n  \"a\" : 1,\n  \"b\" : \"x, y\"\n}", r#"a": 1, "b": "x, y"#, true),
            (r#""\u00fc\nb""#, r"ü\nb", true),
            (r#"{"a":"newyork"}"#, r#""new york""#, false),
            (r#"{"a":"x, y\n"}"#, "x,y", false),
            (r"Z\u00fcrich", "Zürich", false),
            ("Österreich", "österreich", true),
        ] {
            let field = Decoded::guess(data.as_bytes());
            assert_eq!(Filter::new(text, "").matches(&field), want, "{text} in {data}");
        }
        for padding in CHUNK_BYTES - 8..CHUNK_BYTES + 8 {
            let data = format!(r#""{}K\u00f6ln....""#, ".".repeat(padding));
            assert!(Filter::new("Köln", "").matches(&Decoded::guess(data.as_bytes())), "{padding}");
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
