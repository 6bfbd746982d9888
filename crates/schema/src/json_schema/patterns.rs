//! The ECMAScript regular expressions of `pattern` and `patternProperties`.

use std::collections::BTreeMap;

use fancy_regex::{Regex, RegexBuilder};

use crate::budget::{Budget, Error, Result, reject};

const PATTERN_BYTES_MAX: usize = 64 << 10;
/// The limits in a node, where nothing can interrupt a match. Each lookaround adds compiled programs.
const EXECUTED_BYTES_MAX: usize = 4 << 10;
const TEXT_BYTES_MAX: usize = 512;
const COMPILED_BYTES_MAX: usize = 4 << 20;
const BACKTRACKS_MAX: usize = 2000;
const CACHED_MAX: usize = 8;

/// The patterns that a check has compiled.
#[derive(Default)]
pub(super) struct Patterns {
    compiled: BTreeMap<String, Regex>,
    is_unrestricted: bool,
}

/// A pattern in the library's syntax.
#[derive(Default)]
struct Translation {
    text: String,
    is_in_class: bool,
    open_groups: usize,
    /// Whether it has a lookaround, a boundary or a backreference.
    backtracks: bool,
    /// Whether it has flags or recursion, which other dialects define.
    is_foreign: bool,
}

/// Rejects only what all dialects reject, because the clients' engines execute the pattern.
pub(super) fn check_syntax(pattern: &str) -> Result<()> {
    if pattern.len() > PATTERN_BYTES_MAX {
        reject!("the pattern {pattern:.200} is longer than {PATTERN_BYTES_MAX} bytes");
    }
    // Java's quotation may hide any bracket.
    if pattern.contains(r"\Q") { Ok(()) } else { Translation::new(pattern).map(drop) }
}

impl Patterns {
    /// With only the library's limits, for the CLI.
    pub(super) fn unrestricted() -> Self {
        Self { is_unrestricted: true, ..Self::default() }
    }

    pub(super) fn is_match(
        &mut self,
        pattern: &str,
        text: &str,
        budget: &Budget<'_>,
    ) -> Result<bool> {
        budget.check_time()?;
        if !self.is_unrestricted
            && (pattern.len() > EXECUTED_BYTES_MAX || text.len() > TEXT_BYTES_MAX)
        {
            reject!(
                "the pattern {pattern:.200} exceeds {EXECUTED_BYTES_MAX} bytes, or the name {text:.100} exceeds {TEXT_BYTES_MAX}"
            );
        }
        let failed = |error| {
            Error::Invalid(format!(
                "failed to apply the pattern {pattern:.200}: {error}; simplify it"
            ))
        };
        if let Some(regex) = self.compiled.get(pattern) {
            return regex.is_match(text).map_err(failed);
        }
        if self.compiled.len() >= CACHED_MAX {
            self.compiled.pop_last();
        }
        let translation = Translation::new(pattern)?;
        let mut builder = RegexBuilder::new(&translation.text);
        if !self.is_unrestricted {
            if translation.is_foreign
                || (translation.backtracks && (pattern.contains("){") || pattern.contains("}{")))
            {
                reject!(
                    "the pattern {pattern:.200} is not ECMAScript, or combines a counted group with backtracking; simplify it"
                );
            }
            let programs =
                1 + usize::from(translation.backtracks) * pattern.matches(['(', '{']).count();
            builder
                .delegate_size_limit(COMPILED_BYTES_MAX / programs)
                .backtrack_limit(BACKTRACKS_MAX);
        }
        let regex = builder.build().map_err(failed)?;
        self.compiled.entry(pattern.to_owned()).or_insert(regex).is_match(text).map_err(failed)
    }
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
                    this.escape(letter, rest.as_str());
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
                _ => this.copy(letter, rest.as_str()),
            }
        }
        if this.is_in_class || this.open_groups > 0 {
            reject!("the pattern {pattern:.200} has an unclosed bracket");
        }
        Ok(this)
    }

    fn copy(&mut self, letter: char, rest: &str) {
        let precedes = |prefixes: &[&str]| prefixes.iter().any(|prefix| rest.starts_with(prefix));
        match (letter, self.is_in_class) {
            ('[', false) | (']', true) => self.is_in_class ^= true,
            ('(', false) => {
                self.open_groups += 1;
                self.backtracks |= precedes(&["?=", "?!", "?<=", "?<!"]);
                self.is_foreign |=
                    precedes(&["?", "*"]) && !precedes(&["?=", "?!", "?<", "?:", "?P<"]);
            }
            (')', false) => self.open_groups = self.open_groups.saturating_sub(1),
            // A possessive quantifier.
            ('*' | '+' | '?' | '}', false) => self.backtracks |= precedes(&["+"]),
            _ => {}
        }
        self.text.push(letter);
    }

    fn escape(&mut self, letter: char, rest: &str) {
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
            'b' | 'B' | 'A' | 'z' | 'Z' | 'k' | '1'..='9' => {
                self.backtracks = true;
                self.is_foreign |= rest.starts_with('{');
                self.text.extend(['\\', letter]);
            }
            _ => self.literal(letter),
        }
    }

    fn literal(&mut self, letter: char) {
        self.text.push_str(&format!(r"\U{:08X}", u32::from(letter)));
    }
}
