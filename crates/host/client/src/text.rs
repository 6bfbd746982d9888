//! Escapes client-chosen names for terminals, log lines and shells.

use std::borrow::Cow;
use std::fmt::Write;

/// Escapes control characters, and characters that reorder or hide text, in the style of `\n` and `\u{1b}`.
/// The result is one line.
#[must_use]
pub fn escape(text: &str) -> Cow<'_, str> {
    replace(text, is_unsafe, |letter, out| out.extend(letter.escape_default()))
}

/// Like [`escape`], but keeps line feeds and tabs, for text that is already laid out.
#[must_use]
pub fn escape_lines(text: &str) -> Cow<'_, str> {
    let is_replaced = |letter| is_unsafe(letter) && !matches!(letter, '\n' | '\t');
    replace(text, is_replaced, |letter, out| out.extend(letter.escape_default()))
}

/// Escapes the unsafe characters that JSON and YAML serializers leave alone. The document keeps its meaning.
#[must_use]
pub fn escape_json(document: &str) -> Cow<'_, str> {
    let is_replaced = |letter| is_unsafe(letter) && letter != '\n';
    replace(document, is_replaced, |letter, out| _ = write!(out, "\\u{:04x}", u32::from(letter)))
}

/// Quotes one word of a suggested shell command. A word with control characters becomes `$'...'`, which bash,
/// zsh and POSIX.1-2024 shells read. So does one with a backquote, because backquotes delimit a command in a message.
#[must_use]
pub fn shell_word(word: &str) -> Cow<'_, str> {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_.:/@=,".contains(letter);
    // A word that starts with `=` needs quotes, because zsh expands `=name`.
    if !word.is_empty() && !word.starts_with('=') && word.chars().all(is_plain) {
        return word.into();
    }
    if !word.contains(is_unsafe) && !word.contains('`') {
        return format!("'{}'", word.replace('\'', r"'\''")).into();
    }
    // Use octal, whose escapes end after three digits in every shell.
    let octal = |letter: char, out: &mut String| {
        letter.encode_utf8(&mut [0; 4]).bytes().for_each(|byte| _ = write!(out, "\\{byte:03o}"));
    };
    let is_replaced = |letter| is_unsafe(letter) || matches!(letter, '\'' | '\\' | '!' | '`');
    format!("$'{}'", replace(word, is_replaced, octal)).into()
}

/// Whether a character can control a terminal, or reorder or hide text. The joiners U+200C and U+200D are
/// allowed, because scripts and emoji need them.
fn is_unsafe(letter: char) -> bool {
    letter.is_control()
        || matches!(
            letter,
            '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}'
        )
}

fn replace(
    text: &str,
    is_replaced: impl Fn(char) -> bool,
    with: impl Fn(char, &mut String),
) -> Cow<'_, str> {
    if !text.contains(&is_replaced) {
        return text.into();
    }
    let mut out = String::with_capacity(text.len() + 16);
    for letter in text.chars() {
        if is_replaced(letter) { with(letter, &mut out) } else { out.push(letter) }
    }
    out.into()
}

/// Joins items with commas, and only counts those beyond the first 50.
pub fn list(items: impl IntoIterator<Item = impl std::fmt::Display>) -> String {
    const LISTED_MAX: usize = 50;
    let mut items = items.into_iter();
    let named: Vec<_> = items.by_ref().take(LISTED_MAX).map(|item| item.to_string()).collect();
    match items.count() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use ottla_testkit::Rng;

    use super::*;

    #[test]
    fn control_characters_become_text() {
        let name = "ä\\,\u{1b}[2J\r\n\t\u{9b}\u{202e}";
        assert_eq!(escape(name), r"ä\,\u{1b}[2J\r\n\t\u{9b}\u{202e}");
        assert_eq!(escape_lines(name), "ä\\,\\u{1b}[2J\\r\n\t\\u{9b}\\u{202e}");
        let json = serde_json::Value::from(name).to_string();
        let json = escape_json(&json);
        assert!(!json.contains(is_unsafe));
        assert_eq!(serde_json::from_str::<String>(&json).unwrap(), name);
    }

    #[test]
    fn a_shell_reads_a_quoted_word_back() {
        let letters: Vec<char> =
            "a1 '\"\\$`!*?~#&;|<>(){}=,\n\r\t\u{1b}\u{9b}\u{202e}ä".chars().collect();
        let mut rng = Rng::new(34);
        let words: Vec<String> =
            (0..500).map(|_| (0..rng.below(6)).map(|_| *rng.pick(&letters)).collect()).collect();
        let quoted: Vec<_> = words.iter().map(|word| shell_word(word)).collect();
        let script = format!("printf '%s\\0' {}", quoted.join(" "));
        assert!(!script.contains(is_unsafe) && !script.contains('`'));
        let printed = std::process::Command::new("bash").args(["-c", &script]).output().unwrap();
        let printed = String::from_utf8(printed.stdout).unwrap();
        assert_eq!(printed.split_terminator('\0').collect::<Vec<_>>(), words);
    }
}
