//! Normalizes JSON text for searching, so that a match does not depend on the producer's escapes and spacing.
//! It builds no tree and also accepts a fragment, which a filter usually is.

/// Whether text starts like a JSON object, array or string.
pub(super) fn is_json_like(text: &str) -> bool {
    text.trim_start_matches('\u{feff}').trim_ascii_start().starts_with(['{', '[', '"'])
}

/// The characters of `text` with the escapes in strings resolved, and without the white space around
/// punctuation outside strings. `in_string` says whether the text starts inside a string.
pub(super) fn normalized(mut text: &str, mut in_string: bool) -> impl Iterator<Item = char> {
    const PUNCTUATION: [char; 6] = ['{', '}', '[', ']', ':', ','];
    let mut after_punctuation = false;
    std::iter::from_fn(move || {
        if !in_string {
            let spaced = text;
            text = text.trim_ascii_start();
            if text.len() < spaced.len() && !after_punctuation && !text.starts_with(PUNCTUATION) {
                return Some(' ');
            }
        }
        let mut letters = text.chars();
        let mut letter = letters.next()?;
        text = letters.as_str();
        after_punctuation = !in_string && PUNCTUATION.contains(&letter);
        match letter {
            '"' => in_string = !in_string,
            '\\' if in_string => (letter, text) = unescape(text).unwrap_or((letter, text)),
            _ => {}
        }
        Some(letter)
    })
}

/// Reads the escape after a backslash, and returns the remaining text too; `None` if it is invalid.
fn unescape(text: &str) -> Option<(char, &str)> {
    let (kind, rest) = text.split_at_checked(1)?;
    let letter = match kind {
        "\"" | "\\" | "/" => kind.chars().next()?,
        "b" => '\u{8}',
        "f" => '\u{c}',
        "n" => '\n',
        "r" => '\r',
        "t" => '\t',
        "u" => {
            let (first, rest) = code_unit(rest)?;
            if let Some(letter) = char::from_u32(first.into()) {
                return Some((letter, rest));
            }
            let (second, rest) = code_unit(rest.strip_prefix("\\u")?)?;
            return Some((char::decode_utf16([first, second]).next()?.ok()?, rest));
        }
        _ => return None,
    };
    Some((letter, rest))
}

fn code_unit(text: &str) -> Option<(u16, &str)> {
    // `from_str_radix` would accept a sign.
    if text.starts_with('+') {
        return None;
    }
    let (digits, rest) = text.split_at_checked(4)?;
    Some((u16::from_str_radix(digits, 16).ok()?, rest))
}

#[cfg(test)]
mod tests {
    use ottla_testkit::Rng;

    use super::*;

    #[test]
    fn strings_are_read_as_a_parser_reads_them_and_other_text_never_grows() {
        let parts: Vec<_> =
            r#"a|ü|😀| |,|"|\|\\|\"|\/|\n|\b|\f|\r|\t|\u|00e4|\u00FC|\u0022|\ud83d|\ude00|\ud83d\ude00"#
                .split('|')
                .collect();
        let mut rng = Rng::new(56);
        for _ in 0..20_000 {
            let content: String = (0..rng.below(6)).map(|_| *rng.pick(&parts)).collect();
            let document = format!("{{ \"k\" :\n [ \"{content}\" , 1 ] }}");
            let found: String = normalized(&document, false).collect();
            match serde_json::from_str::<String>(&format!("\"{content}\"")) {
                Ok(want) => assert_eq!(found, format!("{{\"k\":[\"{want}\",1]}}"), "{content}"),
                Err(_) => assert!(found.len() <= document.len(), "{content}"),
            }
        }
    }
}
