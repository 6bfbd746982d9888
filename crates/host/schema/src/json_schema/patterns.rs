//! The ECMAScript regular expressions of `pattern` and `patternProperties`.

use std::collections::BTreeMap;

use fancy_regex::Expr;

use super::matcher::{self, Classes, Unfinished};
use crate::budget::{Budget, Result, reject};

const PATTERN_BYTES_MAX: usize = 64 << 10;
/// The longest pattern that is matched within a budget. Nothing can interrupt the parsers of a pattern and of its classes.
const MATCHED_BYTES_MAX: usize = 4 << 10;
/// The estimated memory of a parsed pattern, for each byte of its text.
const TREE_BYTES: usize = 2 * size_of::<Expr>();

/// Matches patterns without limits. Only the CLI implements this, and the crates of a node cannot depend on it.
pub trait PatternEngine {
    /// Whether a pattern in the syntax of `fancy_regex` matches anywhere in the text.
    fn is_match(&self, pattern: &str, text: &str) -> Result<bool, String>;
}

/// The patterns that a check has parsed.
#[derive(Default)]
pub(super) struct Patterns {
    parsed: BTreeMap<String, Result<Expr, String>>,
    classes: Classes,
}

/// A pattern in the library's syntax.
#[derive(Default)]
struct Translation {
    text: String,
    is_in_class: bool,
    open_groups: usize,
}

/// Rejects only what all dialects reject, because the clients' engines execute the pattern.
pub(super) fn check_syntax(pattern: &str) -> Result<()> {
    if pattern.len() > PATTERN_BYTES_MAX {
        reject!("the pattern {pattern:.200} is longer than {PATTERN_BYTES_MAX} bytes");
    }
    // Java's quotation may hide any bracket.
    if pattern.contains(r"\Q") { Ok(()) } else { Translation::new(pattern).map(drop) }
}

/// Matches a pattern with the CLI's engine.
pub(super) fn is_match_with(engine: &dyn PatternEngine, pattern: &str, text: &str) -> Result<bool> {
    match engine.is_match(&Translation::new(pattern)?.text, text) {
        Ok(is_match) => Ok(is_match),
        Err(cause) => reject!("failed to apply the pattern {pattern:.200}: {cause}; simplify it"),
    }
}

impl Patterns {
    /// The inner error says why this match has no result.
    pub(super) fn is_match(
        &mut self,
        pattern: &str,
        text: &str,
        budget: &Budget<'_>,
    ) -> Result<Result<bool, String>> {
        budget.check_time()?;
        let skipped = |reason: &str| Ok(Err(format!("the pattern {pattern:.200} {reason}")));
        if pattern.len() > MATCHED_BYTES_MAX {
            return skipped(&format!("is longer than {MATCHED_BYTES_MAX} bytes"));
        }
        if !self.parsed.contains_key(pattern) {
            budget.allocate((1 + pattern.len()) * TREE_BYTES)?;
        }
        let parsed = self.parsed.entry(pattern.to_owned()).or_insert_with(|| parse(pattern));
        let expr = match parsed {
            Ok(expr) => expr,
            Err(cause) => return skipped(&format!("is not supported: {cause:.300}")),
        };
        match matcher::is_match(expr, text, &mut self.classes, budget) {
            Ok(is_match) => Ok(Ok(is_match)),
            Err(Unfinished::Skipped(reason)) => skipped(&reason),
            Err(Unfinished::Failed(error)) => Err(error),
        }
    }
}

fn parse(pattern: &str) -> Result<Expr, String> {
    let translation = Translation::new(pattern).map_err(|error| error.to_string())?;
    Expr::parse_tree(&translation.text).map(|tree| tree.expr).map_err(|error| error.to_string())
}

impl Translation {
    fn new(pattern: &str) -> Result<Self> {
        let (mut this, mut rest) = (Self::default(), pattern.chars());
        while let Some(letter) = rest.next() {
            match (letter, this.is_in_class) {
                ('\\', _) => {
                    let Some(letter) = rest.next() else {
                        reject!("the pattern {pattern:.200} ends with a backslash")
                    };
                    this.escape(letter);
                }
                ('[', false) if rest.as_str().starts_with("^]") => {
                    this.text.push_str("(?s:.)");
                    rest.nth(1);
                }
                ('[', false) if rest.as_str().starts_with(']') => {
                    this.text.push_str(r"[^\s\S]");
                    rest.next();
                }
                ('[' | '&' | '~', true) => this.literal(letter),
                // Two hyphens, or one beside a class, do not form a range.
                ('-', true)
                    if this.text.ends_with(['-', ']'])
                        || this.text.ends_with(r"\s")
                        || [r"\w", r"\d", r"\s"]
                            .iter()
                            .any(|class| rest.as_str().starts_with(class)) =>
                {
                    this.literal(letter)
                }
                _ => this.copy(letter),
            }
        }
        if this.is_in_class || this.open_groups > 0 {
            reject!("the pattern {pattern:.200} has an unclosed bracket");
        }
        Ok(this)
    }

    fn copy(&mut self, letter: char) {
        match (letter, self.is_in_class) {
            ('[', false) | (']', true) => self.is_in_class ^= true,
            ('(', false) => self.open_groups += 1,
            (')', false) => self.open_groups = self.open_groups.saturating_sub(1),
            _ => {}
        }
        self.text.push(letter);
    }

    fn escape(&mut self, letter: char) {
        match letter {
            // These classes are ASCII in ECMAScript. Their Unicode forms are a thousand times larger.
            'w' => self.text.push_str("[0-9A-Za-z_]"),
            'W' => self.text.push_str("[^0-9A-Za-z_]"),
            'd' => self.text.push_str("[0-9]"),
            'D' => self.text.push_str("[^0-9]"),
            '0' => self.literal('\0'),
            'b' if self.is_in_class => self.literal('\x08'),
            's' | 'S' | 'f' | 'n' | 'r' | 't' | 'v' | 'c' | 'x' | 'u' | 'p' | 'P' | 'Q' => {
                self.text.extend(['\\', letter])
            }
            'b' | 'B' | 'A' | 'z' | 'Z' | 'k' | '1'..='9' => self.text.extend(['\\', letter]),
            _ => self.literal(letter),
        }
    }

    fn literal(&mut self, letter: char) {
        self.text.push_str(&format!(r"\U{:08X}", u32::from(letter)));
    }
}
