//! Compiles the regular expressions that clients send. As in Kafka, a pattern uses RE2/J's syntax
//! and must match a whole topic name or transactional id.

mod re2j;

use ottla_protocol::ErrorCode;
use regex::{Regex, RegexBuilder};

/// The maximum length of a regex in bytes. A subscription's regex is stored in a record key, so it
/// must fit in a string with an int16 length.
pub(crate) const PATTERN_BYTES_MAX: usize = i16::MAX as usize;
/// The maximum memory that a compiled regex may use.
pub(crate) const COMPILED_BYTES_MAX: usize = 1 << 20;

/// The character set of the names that a pattern is matched against.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Alphabet {
    /// The names contain only ASCII, as topic names do. Character classes such as `\pL` are then
    /// restricted to ASCII, which makes the compiled pattern much smaller.
    Ascii,
    Unicode,
}

/// Compiles a pattern that matches whole names.
///
/// # Errors
/// INVALID_REGULAR_EXPRESSION: the pattern is malformed or too large.
pub(crate) fn whole_match(text: &str, alphabet: Alphabet) -> Result<Regex, ErrorCode> {
    Some(text)
        .filter(|text| text.len() <= PATTERN_BYTES_MAX)
        .and_then(|text| compile(&re2j::translate(text, alphabet)?))
        .ok_or(ErrorCode::InvalidRegularExpression)
}

/// Compiles a subscription regex that is stored in the log. Earlier releases accepted the `regex`
/// crate's syntax plus `\Q…\E`, so that syntax is the fallback if the regex is not valid in RE2/J.
pub(crate) fn stored_subscription(text: &str) -> Option<Regex> {
    whole_match(text, Alphabet::Ascii).ok().or_else(|| {
        let mut parts = text.split(r"\Q");
        let mut unquoted = parts.next()?.to_owned();
        for part in parts {
            let (quoted, rest) = part.split_once(r"\E").unwrap_or((part, ""));
            unquoted.push_str(&regex::escape(quoted));
            unquoted.push_str(rest);
        }
        compile(&unquoted)
    })
}

fn compile(text: &str) -> Option<Regex> {
    RegexBuilder::new(&format!(r"\A(?:{text})\z")).size_limit(COMPILED_BYTES_MAX).build().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_must_match_the_whole_name() {
        for (pattern, name, matches) in [
            ("t", "t", true),
            ("t", "t1", false),
            ("a|b", "ab", false),
            (r"\Qa.b\E\d+", "a.b7", true),
            (r"\Qa.b\E\d+", "axb7", false),
            (r"x\Q(", "x(", true),
            ("(?i)T.*", "topic", true),
            (r"\w", "é", false),
            (r"\pL.", "éé", true),
        ] {
            let found =
                whole_match(pattern, Alphabet::Unicode).map(|pattern| pattern.is_match(name));
            assert_eq!(found, Ok(matches), "{pattern} {name}");
        }
        for pattern in ["a)(b", "[", "(?=x)", "((a{999}){999}){999}", &"(?i)".repeat(8_192)] {
            let error = whole_match(pattern, Alphabet::Unicode).err();
            assert_eq!(error, Some(ErrorCode::InvalidRegularExpression), "{pattern}");
        }
    }
}
