//! Matches a parsed pattern within a budget. The library's engines cannot be interrupted, and a lookaround makes their time
//! and memory unpredictable.
//!
//! Each part of the pattern maps the set of positions at which it may start to the set at which it may end. That needs neither
//! backtracking nor a compiled program, but cannot express a backreference.

use std::collections::{BTreeMap, BTreeSet};

use fancy_regex::{Assertion, Expr, LookAround};
use regex_syntax::hir::{Class, HirKind};

use crate::budget::{Budget, Error};

/// The number of positions that one match may visit. It also bounds the memory of the sets.
const STEPS_MAX: usize = 500_000;

/// Byte offsets in the text, in ascending order.
type Positions = Vec<usize>;
/// The first and last character of each range, in ascending order.
type Ranges = Vec<(char, char)>;

/// Why a match has no result.
pub(super) enum Unfinished {
    /// Only this match is affected, for the given reason.
    Skipped(String),
    /// The caller's budget is used up.
    Failed(Error),
}

/// The character classes of earlier matches, by their text.
#[derive(Default)]
pub(super) struct Classes(BTreeMap<String, Ranges>);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Forward,
    /// In a lookbehind.
    Backward,
}

struct Matcher<'a> {
    text: &'a str,
    classes: &'a mut Classes,
    steps_left: usize,
    budget: &'a Budget<'a>,
}

/// Whether the pattern matches anywhere in the text.
pub(super) fn is_match(
    pattern: &Expr,
    text: &str,
    classes: &mut Classes,
    budget: &Budget<'_>,
) -> Result<bool, Unfinished> {
    let starts = text.char_indices().map(|(at, _)| at).chain([text.len()]);
    let starts = starts.take(STEPS_MAX).collect();
    let mut matcher = Matcher { text, classes, steps_left: STEPS_MAX, budget };
    Ok(!matcher.advance(pattern, starts, Direction::Forward)?.is_empty())
}

impl From<Error> for Unfinished {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

impl Matcher<'_> {
    /// The parser limits the depth of `expr`.
    fn advance(
        &mut self,
        expr: &Expr,
        from: Positions,
        direction: Direction,
    ) -> Result<Positions, Unfinished> {
        if from.is_empty() {
            return Ok(from);
        }
        self.spend(from.len())?;
        let text = self.text;
        Ok(match expr {
            Expr::Empty => from,
            Expr::Any { newline, crlf: false } => {
                direction.consume(text, from, |letter| *newline || letter != '\n')
            }
            Expr::Literal { val, casei: false } if val.chars().count() == 1 => {
                direction.consume(text, from, |letter| val.starts_with(letter))
            }
            Expr::Delegate { inner, casei: false } => {
                let ranges = self.classes.ranges(inner, self.budget)?;
                direction.consume(text, from, |letter| {
                    let next = ranges.partition_point(|(_, last)| *last < letter);
                    ranges.get(next).is_some_and(|(first, _)| *first <= letter)
                })
            }
            Expr::Group(inner) => self.advance(inner, from, direction)?,
            Expr::Concat(parts) => {
                let (mut parts, mut reached) = (parts.iter(), from);
                while !reached.is_empty()
                    && let Some(part) = direction.next(&mut parts)
                {
                    reached = self.advance(part, reached, direction)?;
                }
                reached
            }
            Expr::Alt(branches) => {
                let mut reached = BTreeSet::new();
                for branch in branches {
                    reached.extend(self.advance(branch, from.clone(), direction)?);
                }
                reached.into_iter().collect()
            }
            Expr::Repeat { child, lo, hi, .. } if lo <= hi => {
                let mandatory = self.repeat_exactly(child, *lo, from, direction)?;
                self.repeat_at_most(child, hi - lo, mandatory, direction)?
            }
            Expr::Assertion(assertion) => {
                retain(from, |at| holds(*assertion, text, at).ok_or_else(unsupported))?
            }
            Expr::LookAround(inner, kind) => retain(from, |at| self.look(inner, *kind, at))?,
            _ => return Err(unsupported()),
        })
    }

    fn repeat_exactly(
        &mut self,
        expr: &Expr,
        count: usize,
        mut reached: Positions,
        direction: Direction,
    ) -> Result<Positions, Unfinished> {
        for _ in 0..count {
            let next = self.advance(expr, reached.clone(), direction)?;
            if next == reached {
                break;
            }
            reached = next;
        }
        Ok(reached)
    }

    fn repeat_at_most(
        &mut self,
        expr: &Expr,
        count: usize,
        mut newest: Positions,
        direction: Direction,
    ) -> Result<Positions, Unfinished> {
        let mut reached: BTreeSet<_> = newest.iter().copied().collect();
        for _ in 0..count {
            newest = self.advance(expr, newest, direction)?;
            self.spend(newest.len())?;
            newest.retain(|at| reached.insert(*at));
            if newest.is_empty() {
                break;
            }
        }
        Ok(reached.into_iter().collect())
    }

    fn look(&mut self, expr: &Expr, kind: LookAround, at: usize) -> Result<bool, Unfinished> {
        let (direction, is_negated) = match kind {
            LookAround::LookAhead => (Direction::Forward, false),
            LookAround::LookAheadNeg => (Direction::Forward, true),
            LookAround::LookBehind => (Direction::Backward, false),
            LookAround::LookBehindNeg => (Direction::Backward, true),
        };
        Ok(self.advance(expr, vec![at], direction)?.is_empty() == is_negated)
    }

    fn spend(&mut self, steps: usize) -> Result<(), Unfinished> {
        self.budget.check_time()?;
        self.steps_left = self.steps_left.saturating_sub(steps);
        if self.steps_left == 0 {
            let bytes = self.text.len();
            return Err(Unfinished::Skipped(format!(
                "needs more than {STEPS_MAX} steps for a text of {bytes} bytes"
            )));
        }
        Ok(())
    }
}

impl Direction {
    fn next<T>(self, items: &mut impl DoubleEndedIterator<Item = T>) -> Option<T> {
        if self == Self::Forward { items.next() } else { items.next_back() }
    }

    /// Moves each position over one character that `accepts` allows.
    fn consume(self, text: &str, mut from: Positions, accepts: impl Fn(char) -> bool) -> Positions {
        from.retain_mut(|at| {
            let Some(letter) = self.neighbor(text, *at).filter(|letter| accepts(*letter)) else {
                return false;
            };
            let bytes = letter.len_utf8();
            *at = if self == Self::Forward { *at + bytes } else { *at - bytes };
            true
        });
        from
    }

    fn neighbor(self, text: &str, at: usize) -> Option<char> {
        let (before, after) = text.split_at_checked(at)?;
        self.next(&mut if self == Self::Forward { after } else { before }.chars())
    }
}

impl Classes {
    fn ranges(&mut self, class: &str, budget: &Budget<'_>) -> Result<&Ranges, Unfinished> {
        if !self.0.contains_key(class) {
            let ranges = parse_class(class).ok_or_else(unsupported)?;
            budget.allocate(class.len() + size_of_val(&*ranges))?;
            self.0.insert(class.to_owned(), ranges);
        }
        self.0.get(class).ok_or_else(unsupported)
    }
}

fn parse_class(class: &str) -> Option<Ranges> {
    let class = match regex_syntax::parse(class).ok()?.into_kind() {
        HirKind::Class(Class::Unicode(class)) => class,
        HirKind::Class(Class::Bytes(class)) => class.to_unicode_class()?,
        HirKind::Literal(literal) => {
            let letter: char = str::from_utf8(&literal.0).ok()?.parse().ok()?;
            return Some(vec![(letter, letter)]);
        }
        _ => return None,
    };
    Some(class.iter().map(|range| (range.start(), range.end())).collect())
}

fn holds(assertion: Assertion, text: &str, at: usize) -> Option<bool> {
    let is_word = |side: Direction| {
        side.neighbor(text, at)
            .is_some_and(|letter| regex_syntax::try_is_word_character(letter).unwrap_or_default())
    };
    Some(match assertion {
        Assertion::StartText => at == 0,
        Assertion::EndText => at == text.len(),
        Assertion::WordBoundary => is_word(Direction::Backward) != is_word(Direction::Forward),
        Assertion::NotWordBoundary => is_word(Direction::Backward) == is_word(Direction::Forward),
        _ => return None,
    })
}

fn retain(
    from: Positions,
    mut keeps: impl FnMut(usize) -> Result<bool, Unfinished>,
) -> Result<Positions, Unfinished> {
    from.into_iter().filter_map(|at| keeps(at).map(|it| it.then_some(at)).transpose()).collect()
}

fn unsupported() -> Unfinished {
    Unfinished::Skipped("has a backreference, a flag or other syntax that is not supported".into())
}

#[cfg(test)]
mod tests {
    use ottla_testkit::Rng;

    use super::*;

    fn matches(pattern: &str, text: &str) -> Option<bool> {
        let tree = Expr::parse_tree(pattern).unwrap();
        is_match(&tree.expr, text, &mut Classes::default(), &Budget::new(&|| false)).ok()
    }

    fn draw(rng: &mut Rng, depth: u32) -> String {
        let leaves = ["a", "b", "é", " ", ".", "[ab]", "[^a]", "[b]", r"\s", r"[^\s\S]"];
        let kind = rng.below(if depth == 0 { 3 } else { 10 });
        let mut inner = || draw(rng, depth - 1);
        match kind {
            0 | 1 => (*rng.pick(&leaves)).to_owned(),
            2 => (*rng.pick(&["^", "$", r"\b", r"\B"])).to_owned(),
            3..=5 => inner() + &inner(),
            6 => format!("({}|{})", inner(), inner()),
            7 => {
                let (inner, count) = (inner(), ["*", "+", "?", "{2}", "{1,2}", "{2,}", "*?"]);
                format!("(?:{}{inner}){}", rng.pick(&leaves), rng.pick(&count))
            }
            8 => {
                let inner = inner();
                format!("(?{}{inner})", rng.pick(&["=", "!"]))
            }
            _ => format!("(?<{}{}{})", rng.pick(&["=", "!"]), rng.pick(&leaves), rng.pick(&leaves)),
        }
    }

    #[test]
    fn the_results_equal_those_of_the_librarys_engine() {
        let (mut rng, mut counts) = (Rng::new(92), [0; 2]);
        for _ in 0..400 {
            let pattern = draw(&mut rng, 3);
            let regex = fancy_regex::Regex::new(&pattern).unwrap();
            for _ in 0..12 {
                let text: String = (0..rng.below(7))
                    .map(|_| *rng.pick(&['a', 'a', 'b', 'é', ' ', '\n']))
                    .collect();
                let want = regex.is_match(&text).unwrap();
                assert_eq!(matches(&pattern, &text), Some(want), "{pattern} in {text:?}");
                counts[usize::from(want)] += 1;
            }
        }
        assert!(counts.iter().all(|count| *count > 1000), "{counts:?}");
    }

    #[test]
    fn a_match_ends_with_a_result_or_at_its_limit() {
        let (short, long) = ("a".repeat(40), "a".repeat(STEPS_MAX));
        for (pattern, text, want) in [
            ("^(a+)+b", &*short, Some(false)),
            ("^(?:a?){9999}$", &short, Some(true)),
            ("(?<=^a*)b", "aab", Some(true)),
            ("(?:(?:(?:(?=a)b?){9999}){9999}){9999}", "a", Some(true)),
            ("(?=a*b)c", &long[..5000], None),
            ("b$", &format!("{long}b"), None),
            (r"(a)\1", "aa", None),
            ("(?i)a", "A", None),
        ] {
            assert_eq!(matches(pattern, text), want, "{pattern}");
        }
    }
}
