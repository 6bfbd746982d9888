//! Regular expression replacement with Java's semantics, for the principal mapping rules.

use fancy_regex::{Captures, Regex};

/// A regular expression and the template that replaces its matches.
#[derive(Debug, Clone)]
pub(crate) struct Replacement {
    regex: Regex,
    pieces: Vec<Piece>,
}

#[derive(Debug, Clone, PartialEq)]
enum Piece {
    Text(String),
    Group(usize),
    NamedGroup(String),
}

/// The case conversion that a mapping rule applies last.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Case {
    Kept,
    Lower,
    Upper,
}

impl Case {
    pub(crate) fn of(self, name: String) -> String {
        match self {
            Self::Kept => name,
            Self::Lower => name.to_lowercase(),
            Self::Upper => name.to_uppercase(),
        }
    }
}

impl Replacement {
    /// Parses the template `text`, which may refer to capture groups, as in `$1` or `${name}`.
    pub(crate) fn new(regex: Regex, text: &str) -> Self {
        let pieces = pieces(text, regex.captures_len());
        Self { regex, pieces }
    }

    /// Replaces every match. Returns `None` if matching exceeds the backtracking limit, or the
    /// template names a group that does not exist.
    pub(crate) fn all(&self, name: &str) -> Option<String> {
        self.up_to(usize::MAX, name)
    }

    /// Replaces the first match.
    pub(crate) fn first(&self, name: &str) -> Option<String> {
        self.up_to(1, name)
    }

    /// Replaces up to `matches` matches. As in Java, an empty match may directly follow another
    /// match.
    fn up_to(&self, matches: usize, name: &str) -> Option<String> {
        let mut replaced = String::new();
        let (mut copied, mut from, mut count) = (0, 0, 0);
        while count < matches
            && from <= name.len()
            && let Some(found) = self.regex.captures_from_pos(name, from).ok()?
        {
            let whole = found.get(0)?;
            replaced.push_str(name.get(copied..whole.start())?);
            for piece in &self.pieces {
                replaced.push_str(piece.expand(&self.regex, &found)?);
            }
            copied = whole.end();
            let next = name.get(copied..)?.chars().next().map_or(1, char::len_utf8);
            from = if whole.start() == copied { copied + next } else { copied };
            count += 1;
        }
        replaced.push_str(name.get(copied..)?);
        Some(replaced)
    }
}

impl Piece {
    fn expand<'a>(&'a self, regex: &Regex, found: &'a Captures<'_, str>) -> Option<&'a str> {
        let number = match self {
            Self::Text(text) => return Some(text),
            Self::Group(number) => *number,
            Self::NamedGroup(name) => {
                regex.capture_names().position(|known| known == Some(name.as_str()))?
            }
        };
        Some(found.get(number).map_or("", |group| group.as_str()))
    }
}

/// Parses a replacement template. `$1` refers to a capture group if that group exists, and a
/// backslash escapes the next character.
fn pieces(text: &str, groups: usize) -> Vec<Piece> {
    let mut pieces = Vec::new();
    let mut literal = String::new();
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        if c == '\\' {
            literal.extend(chars.next());
            continue;
        }
        if c == '$' && chars.next_if_eq(&'{').is_some() {
            pieces.push(Piece::Text(std::mem::take(&mut literal)));
            pieces.push(Piece::NamedGroup(chars.by_ref().take_while(|c| *c != '}').collect()));
            continue;
        }
        let digit = chars.peek().and_then(|digit| digit.to_digit(10)).map(|digit| digit as usize);
        let Some(mut number) = digit.filter(|digit| c == '$' && *digit < groups) else {
            literal.push(c);
            continue;
        };
        chars.next();
        // As in Java, further digits extend the group number as long as that group exists.
        while let Some(digit) = chars.peek().and_then(|digit| digit.to_digit(10))
            && number * 10 + (digit as usize) < groups
        {
            number = number * 10 + digit as usize;
            chars.next();
        }
        if !literal.is_empty() {
            pieces.push(Piece::Text(std::mem::take(&mut literal)));
        }
        pieces.push(Piece::Group(number));
    }
    if !literal.is_empty() {
        pieces.push(Piece::Text(literal));
    }
    pieces
}
