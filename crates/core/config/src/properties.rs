//! Java's `.properties` format: `server.properties`, `meta.properties`.
//!
//! As `java.util.Properties` reads it: comments start with `#` or `!`, key and value are separated
//! by `=`, `:` or white space, a trailing backslash continues the line, `\t \n \r \f \uXXXX` are
//! escapes and a backslash before any other character stands for that character. A later line wins.
//! [`decode`] makes text of a file's bytes.

use std::char::REPLACEMENT_CHARACTER;

use crate::error::ConfigError;
use crate::text;

/// Key, value and the line they start on, in file order, repetitions included.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Property {
    /// The key, unescaped.
    pub key: String,
    /// The value, unescaped; empty when there is none.
    pub value: String,
    /// Number of its first line, from 1.
    pub line: usize,
    /// Whether the file spells it in ASCII. Otherwise Java, which reads ISO 8859-1, may read other characters.
    pub is_ascii: bool,
}

/// Decodes a properties file like [`text::decode`], but allows invalid bytes in comments.
///
/// # Errors
/// The file is binary, or a key or a value has an invalid byte.
pub fn decode(bytes: &[u8]) -> Result<String, ConfigError> {
    let (text, has_invalid_bytes) = text::decode_lossy(bytes).map_err(ConfigError::conflict)?;
    if !has_invalid_bytes {
        return Ok(text);
    }
    let is_invalid = |property: &Property| {
        property.key.contains(REPLACEMENT_CHARACTER)
            || property.value.contains(REPLACEMENT_CHARACTER)
    };
    let Some(Property { line, .. }) = parse(&text)?.into_iter().find(is_invalid) else {
        return Ok(text);
    };
    Err(ConfigError::conflict(format!(
        "line {line} is not UTF-8: save the file as UTF-8, for example with `iconv -f ISO-8859-1 -t \
         UTF-8`, or write its special characters as \\uXXXX"
    )))
}

/// Reads a whole file.
///
/// # Errors
/// A `\u` escape is malformed; the error names the line.
pub fn parse(text: &str) -> Result<Vec<Property>, ConfigError> {
    let mut properties = Vec::new();
    let mut lines = split_lines(text).enumerate();
    while let Some((index, first)) = lines.next() {
        let first = trim_start(first);
        if first.is_empty() || first.starts_with(['#', '!']) {
            continue;
        }
        let mut logical = first.to_owned();
        while continues(&logical) {
            logical.pop();
            match lines.next() {
                Some((_, next)) => logical.push_str(trim_start(next)),
                None => break,
            }
        }
        let line = index + 1;
        let (key, value) = separate(&logical);
        let (key, value) = (unescape(key, line)?, unescape(value, line)?);
        properties.push(Property { key, value, line, is_ascii: logical.is_ascii() });
    }
    Ok(properties)
}

/// Renders pairs as a file that [`parse`] and Java read back as the same pairs, one line each, in
/// the order given. Characters outside printable ASCII become `\uXXXX`.
pub fn render<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let mut text = String::new();
    for (key, value) in pairs {
        escape(key, true, &mut text);
        text.push('=');
        escape(value, false, &mut text);
        text.push('\n');
    }
    text
}

/// Natural lines end with `\n`, `\r` or `\r\n`.
fn split_lines(text: &str) -> impl Iterator<Item = &str> {
    text.split('\n').flat_map(|line| line.strip_suffix('\r').unwrap_or(line).split('\r'))
}

fn trim_start(line: &str) -> &str {
    line.trim_start_matches([' ', '\t', '\x0c'])
}

/// An odd number of backslashes at the end continues the line.
fn continues(line: &str) -> bool {
    line.bytes().rev().take_while(|&byte| byte == b'\\').count() % 2 == 1
}

/// Splits at the first unescaped separator.
fn separate(line: &str) -> (&str, &str) {
    let mut escaped = false;
    let end = line
        .char_indices()
        .find(|&(_, c)| {
            let ends = !escaped && matches!(c, '=' | ':' | ' ' | '\t' | '\x0c');
            escaped = !escaped && c == '\\';
            ends
        })
        .map_or(line.len(), |(at, _)| at);
    let (key, rest) = line.split_at(end);
    let rest = trim_start(rest);
    (key, trim_start(rest.strip_prefix(['=', ':']).unwrap_or(rest)))
}

fn unescape(text: &str, line: usize) -> Result<String, ConfigError> {
    if !text.contains('\\') {
        return Ok(text.to_owned());
    }
    let mut units: Vec<u16> = Vec::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        if c != '\\' {
            push(&mut units, c);
            continue;
        }
        match chars.next() {
            // A backslash at the very end of the file stands for nothing.
            None => {}
            Some('t') => push(&mut units, '\t'),
            Some('n') => push(&mut units, '\n'),
            Some('r') => push(&mut units, '\r'),
            Some('f') => push(&mut units, '\x0c'),
            Some('u') => units.push(unicode_escape(&mut chars, line)?),
            Some(other) => push(&mut units, other),
        }
    }
    // Java writes characters beyond 16 bits as two escapes, a surrogate pair.
    String::from_utf16(&units).map_err(|_| ConfigError::Syntax {
        line,
        problem: "a \\u escape is an unpaired surrogate".to_owned(),
    })
}

fn unicode_escape(chars: &mut std::str::Chars<'_>, line: usize) -> Result<u16, ConfigError> {
    let digits: String = chars.take(4).collect();
    let valid = digits.len() == 4 && digits.bytes().all(|b| b.is_ascii_hexdigit());
    let unit = if valid { u16::from_str_radix(&digits, 16).ok() } else { None };
    // The error does not repeat the characters, which may be a part of a password.
    unit.ok_or_else(|| ConfigError::Syntax {
        line,
        problem: "expected four hexadecimal digits after \\u".to_owned(),
    })
}

fn push(units: &mut Vec<u16>, c: char) {
    units.extend_from_slice(c.encode_utf16(&mut [0; 2]));
}

fn escape(text: &str, key: bool, into: &mut String) {
    for (at, c) in text.chars().enumerate() {
        match c {
            '\t' => into.push_str("\\t"),
            '\n' => into.push_str("\\n"),
            '\r' => into.push_str("\\r"),
            '\x0c' => into.push_str("\\f"),
            ' ' if key || at == 0 => into.push_str("\\ "),
            '=' | ':' | '#' | '!' | '\\' => {
                into.push('\\');
                into.push(c);
            }
            ' '..='~' => into.push(c),
            other => {
                for unit in other.encode_utf16(&mut [0; 2]) {
                    into.push_str(&format!("\\u{unit:04X}"));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn pairs(text: &str) -> Vec<(String, String)> {
        parse(text).unwrap().into_iter().map(|p| (p.key, p.value)).collect()
    }

    #[test]
    fn reads_what_java_reads() {
        for (text, key, value) in [
            ("a=b", "a", "b"),
            ("a = b ", "a", "b "),
            ("a:b", "a", "b"),
            ("a b", "a", "b"),
            ("a\t=\tb", "a", "b"),
            ("a", "a", ""),
            ("a=", "a", ""),
            ("  a=b", "a", "b"),
            ("a==b", "a", "=b"),
            ("a\\=b=c", "a=b", "c"),
            ("a\\ b=c", "a b", "c"),
            ("a=b\\\n   c", "a", "bc"),
            ("a=b\\\\", "a", "b\\"),
            ("a=b\\", "a", "b"),
            ("a=\\u00e9\\t\\q", "a", "é\tq"),
            ("a=\\uD83D\\uDE00", "a", "😀"),
            ("a=é", "a", "é"),
            ("a=b\r\n", "a", "b"),
            ("# c\n! c\n\na=#b", "a", "#b"),
        ] {
            assert_eq!(pairs(text), [(key.to_owned(), value.to_owned())], "{text:?}");
        }
    }

    #[test]
    fn an_error_names_the_line() {
        let error = parse("a=b\nc=\\\n\\u12g4").unwrap_err();
        assert_eq!(error.to_string(), "line 2: expected four hexadecimal digits after \\u");
        assert!(parse("a=\\uD83D").unwrap_err().to_string().starts_with("line 1: "));
    }

    #[test]
    fn lines_count_continuations() {
        let lines: Vec<usize> = parse("a=\\\n1\n\nb=2").unwrap().iter().map(|p| p.line).collect();
        assert_eq!(lines, [1, 4]);
    }

    #[test]
    fn an_invalid_byte_is_harmless_in_a_comment_and_an_error_in_a_key_or_a_value() {
        let want = [("a".to_owned(), "\u{f6}".to_owned())];
        for bytes in [
            &b"# Schl\xfcssel \xc3\na=\xc3\xb6\n"[..],
            b"\xef\xbb\xbfa=\xc3\xb6\r\n! \xff",
            b"\xff\xfea\0=\0\xf6\0",
        ] {
            assert_eq!(pairs(&decode(bytes).unwrap()), want, "{bytes:?}");
        }
        for (bytes, cause) in [
            (&b"# \xfc\npassword=secr\xe9t\n"[..], "line 2 is not UTF-8"),
            (b"k\xe9y=1", "line 1 is not UTF-8"),
            (b"a=\\\n# secr\xe9t", "line 1 is not UTF-8"),
            (b"\xfe\xff\0", "line 1 is not UTF-8"),
            (b"a\0=\0b\0", "UTF-16"),
        ] {
            let error = decode(bytes).unwrap_err().to_string();
            assert!(error.contains(cause) && !error.contains("secr"), "{error}");
        }
    }

    proptest! {
        #[test]
        fn what_is_rendered_reads_back(key in "\\PC+", value in any::<String>()) {
            prop_assume!(!key.is_empty());
            let text = render([(key.as_str(), value.as_str())]);
            prop_assert_eq!(pairs(&text), [(key, value)]);
        }

        #[test]
        fn nothing_panics(text in any::<String>()) {
            let _ = parse(&text);
        }
    }
}
