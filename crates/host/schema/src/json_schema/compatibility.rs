//! Compares two JSON Schemas keyword by keyword, with the verdicts of Confluent's registry. That is not a test of
//! inclusion: it rejects some harmless changes, and ignores `format`, `contains`, `propertyNames` and conditions.

use std::collections::{BTreeMap, BTreeSet};

use super::patterns::Patterns;
use super::{Bounds, Combination, Id, Node, Number, ROOT, Schema, is_multiple};
use crate::budget::{Budget, Result};
use crate::schema::Policy;
use crate::verdict::{Incompatibility, Memo, Stop, Verdict, violate, violation};

pub(super) struct Checker<'a> {
    pub(super) reader: &'a Schema,
    pub(super) writer: &'a Schema,
    pub(super) policy: Policy,
    pub(super) patterns: Patterns,
    pub(super) budget: &'a Budget<'a>,
    memo: Memo,
    /// The verdicts with the schemas swapped, which `not` needs.
    reverse_memo: Memo,
}

/// A bound's keyword, and the rules against adding and tightening it.
pub(super) struct Limit(pub(super) &'static str, pub(super) [&'static str; 2]);

const LENGTH: [Limit; 2] = [
    Limit("minLength", ["MIN_LENGTH_ADDED", "MIN_LENGTH_INCREASED"]),
    Limit("maxLength", ["MAX_LENGTH_ADDED", "MAX_LENGTH_DECREASED"]),
];
const INCLUSIVE: [Limit; 2] = [
    Limit("minimum", ["MINIMUM_ADDED", "MINIMUM_INCREASED"]),
    Limit("maximum", ["MAXIMUM_ADDED", "MAXIMUM_DECREASED"]),
];
const EXCLUSIVE: [Limit; 2] = [
    Limit("exclusiveMinimum", ["EXCLUSIVE_MINIMUM_ADDED", "EXCLUSIVE_MINIMUM_INCREASED"]),
    Limit("exclusiveMaximum", ["EXCLUSIVE_MAXIMUM_ADDED", "EXCLUSIVE_MAXIMUM_DECREASED"]),
];

/// Pairs the writer's branches with branches of the reader that read them, by augmenting paths.
struct Matching<'a> {
    readers: &'a [Id],
    /// The writer's branch for each taken position among `readers`.
    taken: BTreeMap<usize, Id>,
    visited: BTreeSet<usize>,
    /// The most specific reason why a pair failed.
    closest: Option<Box<Incompatibility>>,
}

pub(crate) fn check(
    reader: &Schema,
    writer: &Schema,
    policy: Policy,
    budget: &Budget<'_>,
) -> Verdict {
    let (patterns, memo, reverse_memo) = Default::default();
    Checker { reader, writer, policy, patterns, budget, memo, reverse_memo }.compare(ROOT, ROOT)
}

impl Checker<'_> {
    pub(super) fn compare(&mut self, reader: Id, writer: Id) -> Verdict {
        let _level = self.budget.nest()?;
        let has_children = |node: &Node| {
            matches!(node, Node::Object(_) | Node::Array(_) | Node::Not(_) | Node::Combined(..))
        };
        if !has_children(self.reader.node(reader)) && !has_children(self.writer.node(writer)) {
            return self.nodes(reader, writer);
        }
        let pair = [self.reader.target(reader), self.writer.target(writer)];
        self.memo.begin(pair).unwrap_or_else(|| {
            let verdict = self.nodes(reader, writer);
            self.memo.finish(pair, verdict, self.budget)
        })
    }

    fn nodes(&mut self, reader_id: Id, writer_id: Id) -> Verdict {
        let (reader, writer) = (self.reader.node(reader_id), self.writer.node(writer_id));
        let alternatives: Vec<[Id; 2]> = match (reader, writer) {
            (Node::Any, _) | (_, Node::Never) => return Ok(()),
            (Node::Combined(kind, readers), Node::Combined(written, writers)) => {
                if *kind != Combination::All
                    && *written == Combination::All
                    && self.has_branch_for(readers, writer_id)?
                {
                    return Ok(());
                }
                check_combination((*kind, readers.len()), (*written, writers.len()))?;
                return self.branches(readers, writers);
            }
            (Node::Combined(kind, ids), _) if *kind != Combination::All || ids.len() == 1 => {
                ids.iter().map(|id| [*id, writer_id]).collect()
            }
            (_, Node::Combined(kind, ids)) if *kind == Combination::All || ids.len() == 1 => {
                ids.iter().map(|id| [reader_id, *id]).collect()
            }
            (Node::Object(reader), Node::Object(writer)) => return self.object(reader, writer),
            (Node::Array(reader), Node::Array(writer)) => return self.array(reader, writer),
            (Node::Not(reader), Node::Not(writer)) => return self.negation(*reader, *writer),
            _ => return check_scalar(reader, writer),
        };
        self.budget.allocate(size_of_val(&*alternatives))?;
        let mut closest = None;
        for [reader, writer] in alternatives {
            let Some(found) = violation(self.compare(reader, writer))? else { return Ok(()) };
            keep_closest(&mut closest, found);
        }
        closest.map_or_else(|| check_scalar(reader, writer), |found| Err(Stop::Incompatible(found)))
    }

    /// Whether an `allOf` among the reader's alternatives reads the writer's, as when a typed enum becomes nullable.
    fn has_branch_for(&mut self, readers: &[Id], writer: Id) -> Result<bool> {
        for reader in readers {
            if matches!(self.reader.node(*reader), Node::Combined(Combination::All, _))
                && violation(self.compare(*reader, writer))?.is_none()
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn negation(&mut self, reader: Id, writer: Id) -> Verdict {
        let swap = |this: &mut Self| {
            std::mem::swap(&mut this.reader, &mut this.writer);
            std::mem::swap(&mut this.memo, &mut this.reverse_memo);
        };
        swap(self);
        let verdict = self.compare(writer, reader);
        swap(self);
        if violation(verdict)?.is_some() {
            violate!("NOT_TYPE_EXTENDED", "the reader's \"not\" excludes more than the writer's");
        }
        Ok(())
    }

    fn branches(&mut self, readers: &[Id], writers: &[Id]) -> Verdict {
        let mut matching =
            Matching { readers, taken: BTreeMap::new(), visited: BTreeSet::new(), closest: None };
        let mut spare = writers.len().saturating_sub(readers.len());
        for writer in writers {
            matching.visited.clear();
            matching.closest = None;
            if self.augment(&mut matching, *writer)? {
                continue;
            }
            if spare == 0 {
                let (rule, label) =
                    ("COMBINED_TYPE_SUBSCHEMAS_CHANGED", self.writer.node(*writer).label());
                let Some(found) = matching.closest else {
                    violate!(rule, "the reader has no branch of its own for the writer's {label}")
                };
                return Err(Stop::Incompatible(Incompatibility { rule, ..*found }.into()));
            }
            spare -= 1;
        }
        Ok(())
    }

    fn augment(&mut self, matching: &mut Matching<'_>, writer: Id) -> Result<bool> {
        let _level = self.budget.nest()?;
        let readers = matching.readers.iter().enumerate();
        // Branches usually keep their order, so the search begins after those that are taken.
        for (position, reader) in
            readers.clone().skip(matching.taken.len()).chain(readers.take(matching.taken.len()))
        {
            if matching.visited.contains(&position) {
                continue;
            }
            if let Some(found) = violation(self.compare(*reader, writer))? {
                keep_closest(&mut matching.closest, found);
                continue;
            }
            matching.visited.insert(position);
            if matching
                .taken
                .get(&position)
                .copied()
                .map_or(Ok(true), |other| self.augment(matching, other))?
            {
                matching.taken.insert(position, writer);
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Keeps the first violation that says more than that two branches have different types.
fn keep_closest(closest: &mut Option<Box<Incompatibility>>, found: Box<Incompatibility>) {
    if found.rule != "TYPE_CHANGED" || !found.path.is_empty() {
        closest.get_or_insert(found);
    }
}

fn check_combination(
    (reader, readers): (Combination, usize),
    (writer, writers): (Combination, usize),
) -> Verdict {
    let (keyword, written) = (reader.keyword(), writer.keyword());
    let is_wider = reader == Combination::Any
        || (writers == 1 && (readers == 1 || reader == Combination::One))
        || (readers == 1 && writer == Combination::All);
    if reader != writer && !is_wider {
        violate!(
            "COMBINED_TYPE_CHANGED",
            "the reader has {keyword} where the writer has {written}"
        );
    }
    let rule = match readers.cmp(&writers) {
        std::cmp::Ordering::Greater if reader == Combination::All => "PRODUCT_TYPE_EXTENDED",
        std::cmp::Ordering::Less if writer != Combination::All => "SUM_TYPE_NARROWED",
        _ => return Ok(()),
    };
    violate!(
        rule,
        "the reader's {keyword} has {readers} branches, and the writer's {written} has {writers}"
    )
}

fn check_scalar(reader: &Node, writer: &Node) -> Verdict {
    match (reader, writer) {
        (Node::Null, Node::Null)
        | (Node::Boolean, Node::Boolean)
        | (Node::Conditional { .. }, Node::Conditional { .. }) => Ok(()),
        (Node::Number(reader), Node::Number(writer)) => check_number(reader, writer),
        (
            Node::String { length, pattern },
            Node::String { length: written_length, pattern: written },
        ) => {
            if let Some(new) = pattern
                && pattern != written
            {
                let rule = if written.is_some() { "PATTERN_CHANGED" } else { "PATTERN_ADDED" };
                violate!(rule, "only the reader has the pattern {new:.200}");
            }
            check_bounds(*length, *written_length, LENGTH)
        }
        (Node::Const(reader), Node::Const(writer)) if reader == writer => Ok(()),
        (Node::Const(reader), Node::Const(writer)) => {
            violate!(
                "ENUM_ARRAY_CHANGED",
                "the reader has {reader:.200} where the writer has {writer:.200}"
            )
        }
        (Node::Enum(reader), Node::Enum(writer)) => {
            let Some(value) = writer.difference(reader).next() else { return Ok(()) };
            let rule =
                if reader.is_subset(writer) { "ENUM_ARRAY_NARROWED" } else { "ENUM_ARRAY_CHANGED" };
            violate!(rule, "the reader's enum lacks {value:.200}")
        }
        _ => violate!(
            "TYPE_CHANGED",
            "the reader's {} cannot read the writer's {}",
            reader.label(),
            writer.label()
        ),
    }
}

fn check_number(reader: &Number, writer: &Number) -> Verdict {
    if reader.is_integer && !writer.is_integer {
        violate!("TYPE_NARROWED", "the reader's integer cannot read the writer's number");
    }
    check_bounds(reader.inclusive, writer.inclusive, INCLUSIVE)?;
    check_bounds(reader.exclusive, writer.exclusive, EXCLUSIVE)?;
    match (reader.multiple_of, writer.multiple_of) {
        (Some(divisor), None) => {
            violate!("MULTIPLE_OF_ADDED", "only the reader has multipleOf {divisor}")
        }
        (Some(divisor), Some(written)) if !is_multiple(written, divisor) => {
            violate!(
                "MULTIPLE_OF_CHANGED",
                "the reader's multipleOf {divisor} does not divide the writer's {written}"
            )
        }
        _ => Ok(()),
    }
}

pub(super) fn check_bounds(reader: Bounds, writer: Bounds, [min, max]: [Limit; 2]) -> Verdict {
    let check = |bounds: [Option<f64>; 2],
                 Limit(keyword, [added, tightened]),
                 is_tighter: fn(&f64, &f64) -> bool| match bounds {
        [Some(bound), None] => violate!(added, "only the reader has {keyword} {bound}"),
        [Some(bound), Some(written)] if is_tighter(&bound, &written) => {
            violate!(tightened, "{keyword} is {bound} for the reader and {written} for the writer")
        }
        _ => Ok(()),
    };
    check([reader.min, writer.min], min, f64::gt)?;
    check([reader.max, writer.max], max, f64::lt)
}
