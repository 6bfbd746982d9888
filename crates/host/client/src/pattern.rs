//! Regular expressions in Java's syntax, as Kafka's tools and clients accept them.

use std::borrow::Cow;
use std::fmt;

use fancy_regex::{Regex, RegexBuilder};

use crate::failure::{Failure, Outcome, failed};

/// The backtracking limit per name, for patterns with look-around or back-references.
const STEPS_MAX: usize = 1_000_000;

/// A regular expression that must match a whole name.
#[derive(Debug)]
pub struct Pattern {
    text: String,
    regex: Regex,
}

impl Pattern {
    /// Compiles the expression.
    ///
    /// # Errors
    /// [`Failure::Usage`] with the position of the syntax error.
    pub fn new(text: &str) -> Outcome<Self> {
        // Validate the pattern before wrapping it in a group: `a)|(b` is invalid, but `(?:a)|(b)` is valid.
        compile(text).map_err(|error| wrong(text, &error))?;
        let regex = compile(&format!(r"\A(?:{text})\z")).map_err(|error| wrong(text, &error))?;
        Ok(Self { text: text.to_owned(), regex })
    }

    /// Compiles the `--topic` or `--include` value of Kafka's tools. Commas separate alternatives, except
    /// inside a repetition such as `{1,2}`. Spaces and surrounding quotes are ignored.
    pub fn topics(list: &str) -> Outcome<Self> {
        let mut repetition = false;
        let letters = list.chars().filter(|letter| *letter != ' ').map(|letter| {
            repetition = letter == '{' || (repetition && letter != '}');
            if letter == ',' && !repetition { '|' } else { letter }
        });
        let pattern = Self::new(letters.collect::<String>().trim_matches(['"', '\'']))?;
        Ok(Self { text: list.to_owned(), ..pattern })
    }

    /// Whether the expression matches the whole name.
    ///
    /// # Errors
    /// [`Failure::Failed`] if matching exceeds the backtracking limit.
    pub fn is_match(&self, name: &str) -> Outcome<bool> {
        self.regex.is_match(name).map_err(|error| {
            Failure::Failed(format!("the pattern {} is too slow for {name}: {error}", self.text))
        })
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// A regular expression that splits text as Java's `String.split` does.
#[derive(Debug)]
pub struct Separator(Regex);

impl Separator {
    /// Compiles the expression.
    ///
    /// # Errors
    /// [`Failure::Usage`] with the position of the syntax error.
    pub fn new(text: &str) -> Outcome<Self> {
        compile(text).map(Self).map_err(|error| wrong(text, &error))
    }

    /// Splits text at the separators, and drops trailing empty parts.
    pub fn split<'a>(&self, text: &'a str) -> Outcome<Vec<&'a str>> {
        let mut parts = Vec::new();
        let mut from = 0;
        for found in self.0.find_iter(text) {
            let found = found.map_err(failed)?;
            // An empty match at either end separates nothing.
            if found.end() > 0 && found.start() < text.len() {
                parts.extend(text.get(from..found.start()));
                from = found.end();
            }
        }
        parts.extend(text.get(from..));
        if parts.len() > 1 {
            while parts.last().is_some_and(|part| part.is_empty()) {
                parts.pop();
            }
        }
        Ok(parts)
    }
}

fn wrong(text: &str, error: &fancy_regex::Error) -> Failure {
    Failure::Usage(format!("{text} is an invalid regex: {error}"))
}

fn compile(text: &str) -> Result<Regex, fancy_regex::Error> {
    RegexBuilder::new(&translated(text)).backtrack_limit(STEPS_MAX).build()
}

/// Rewrites the Java syntax that `fancy_regex` reads differently: `\Q...\E` (literal text) and `\h`
/// (horizontal whitespace).
fn translated(text: &str) -> Cow<'_, str> {
    if !text.contains(r"\Q") && !text.contains(r"\h") && !text.contains(r"\H") {
        return Cow::Borrowed(text);
    }
    let mut out = String::new();
    let mut rest = text;
    while let Some(at) = rest.find('\\') {
        let (before, escape) = rest.split_at(at);
        out.push_str(before);
        let end = escape.char_indices().nth(2).map_or(escape.len(), |(end, _)| end);
        let (escape, tail) = escape.split_at(end);
        rest = tail;
        match escape {
            r"\Q" => {
                let (quoted, tail) = rest.split_once(r"\E").unwrap_or((rest, ""));
                out.push_str(&fancy_regex::escape(quoted));
                rest = tail;
            }
            r"\h" => out.push_str(r"[ \t]"),
            r"\H" => out.push_str(r"[^ \t]"),
            other => out.push_str(other),
        }
    }
    Cow::Owned(out + rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_whole_names_as_in_java() {
        for (pattern, name, want) in [
            ("orders", "orders", true),
            ("order", "orders", false),
            ("a|ab", "ab", true),
            ("^(?!__).*", "orders", true),
            ("^(?!__).*", "__consumer_offsets", false),
            (".*(?<!-dlq)", "orders-dlq", false),
            (r"(\w+)-\1", "a-a", true),
            (r"(\w+)-\1", "a-b", false),
            ("a++b", "aab", true),
            (r"\Qa.b\E.*", "a.b.c", true),
            (r"\Qa.b\E", "axb", false),
            (r"\h+", "abc", false),
            (r"\\h", r"\h", true),
            ("(?i)ORDERS", "orders", true),
            (r"\p{Alpha}+\p{Punct}", "abc.", true),
        ] {
            let found = Pattern::new(pattern).unwrap().is_match(name).unwrap();
            assert_eq!(found, want, "{pattern} and {name}");
        }
        assert!(Pattern::new("a)|(b").is_err());
        assert!(Pattern::new("a(").unwrap_err().to_string().starts_with("a( is an invalid regex"));
    }

    #[test]
    fn a_list_of_topics_is_one_pattern() {
        for list in ["a,b", "a, b", " a , b ", "'a,b'", "\"a,b\"", "b|a", "a{1,2},b"] {
            let pattern = Pattern::topics(list).unwrap();
            let found: Vec<_> = ["a", "b", "a,b"]
                .into_iter()
                .filter(|name| pattern.is_match(name).unwrap())
                .collect();
            assert_eq!(found, ["a", "b"], "{list}");
        }
    }

    #[test]
    fn catastrophic_backtracking_is_stopped() {
        let pattern = Pattern::new(r"(\w+)+\1!").unwrap();
        let error = pattern.is_match(&format!("{}!x", "a".repeat(200))).unwrap_err().to_string();
        assert!(error.contains("too slow"), "{error}");
    }

    #[test]
    fn splitting_matches_java() {
        for (separator, text, want) in [
            (",", "a:1,b:2", &["a:1", "b:2"][..]),
            (",", "a:1,", &["a:1"]),
            (",", ",a:1", &["", "a:1"]),
            (",", "", &[""]),
            (".", "a.b", &["a.b"; 0]),
            ("[;.]", "a;b.c", &["a", "b", "c"]),
            ("", "ab", &["a", "b"]),
            ("|", "a|b", &["a", "|", "b"]),
        ] {
            let parts = Separator::new(separator).unwrap().split(text).unwrap();
            assert_eq!(parts, want, "{separator:?} in {text:?}");
        }
    }
}
