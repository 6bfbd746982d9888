//! Limits the nesting in the text of a Protobuf schema.
//!
//! The compiler limits nested messages, but recurses without limit into the name and the value of an option. A
//! stack overflow would abort the node.

/// The maximum number of open brackets, and of dots in one name.
const NESTING_MAX: usize = 50;

/// Fails if a file nests too deeply. Ignores comments and strings, as the compiler does.
pub(super) fn check(name: &str, text: &str) -> Result<(), String> {
    let (mut rest, mut brackets, mut dots) = (text.as_bytes(), 0_usize, 0_usize);
    while let Some(byte) = rest.split_off_first() {
        match (*byte, rest) {
            (b'#', _) | (b'/', [b'/', ..]) => rest = after(rest, b"\n"),
            (b'/', [b'*', comment @ ..]) => rest = after(comment, b"*/"),
            (quote @ (b'"' | b'\''), _) => rest = after_string(rest, quote),
            (b'{' | b'<' | b'[', _) => brackets += 1,
            (b'}' | b'>' | b']', _) => brackets = brackets.saturating_sub(1),
            (b'=' | b';' | b':' | b',', _) => dots = 0,
            (b'.', _) => dots += 1,
            _ => {}
        }
        if brackets.max(dots) > NESTING_MAX {
            return Err(format!("{name} nests more than {NESTING_MAX} levels"));
        }
    }
    Ok(())
}

/// The text after the first `end`; empty without one.
fn after<'a>(text: &'a [u8], end: &[u8]) -> &'a [u8] {
    memchr::memmem::find(text, end).and_then(|at| text.get(at + end.len()..)).unwrap_or_default()
}

/// The text after the closing quote of a string.
fn after_string(mut text: &[u8], quote: u8) -> &[u8] {
    while let Some(&byte) = text.split_off_first() {
        if byte == quote {
            break;
        }
        if byte == b'\\' {
            text = text.get(1..).unwrap_or_default();
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_brackets_and_dots_outside_comments_and_strings_count() {
        for deep in ["{a:", "a<", ".a", "{/*}*/", "{//}\n", "{#}\n", "{'}'", r#"{"\"}""#] {
            assert!(check("f", &deep.repeat(NESTING_MAX)).is_ok(), "{deep}");
            assert!(check("f", &deep.repeat(NESTING_MAX + 1)).is_err(), "{deep}");
        }
        for flat in ["// a < b.\n", "/* {. */", "'{.'", "map<a.B, c.D> m = 1 [e = 1.5];"] {
            assert!(check("f", &flat.repeat(1000)).is_ok(), "{flat}");
        }
    }
}
