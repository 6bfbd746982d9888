//! Validates a record before it is produced. A check that is skipped never causes a rejection, also below `not`, `if` or `oneOf`.

use std::collections::{BTreeMap, BTreeSet};

use super::patterns::{self, PatternEngine, Patterns};
use super::{
    Additional, Array, Bounds, Combination, Id, Node, Number, Object, ROOT, Schema, identity,
    is_multiple, meta,
};
use crate::budget::{Budget, Result, reject};
use crate::json::{Dialect, Json, Members};
use crate::verdict::{Verdict, violate, violation};

/// The number of skipped checks that are described.
const SKIPPED_MAX: usize = 10;

struct Validator<'a> {
    schema: &'a Schema,
    patterns: Patterns,
    /// Replaces `patterns` in the CLI.
    engine: Option<&'a dyn PatternEngine>,
    /// The meta-schemas so far, by `$ref`.
    external: BTreeMap<String, Option<Schema>>,
    /// The reasons for the first skipped checks, without repetitions.
    skipped: Vec<String>,
    skipped_count: usize,
    budget: &'a Budget<'a>,
}

/// How many checks a validator has skipped so far.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Mark {
    reasons: usize,
    count: usize,
}

/// Returns the reasons for the checks that were skipped.
pub(crate) fn validate(
    schema: &Schema,
    record: &str,
    engine: Option<&dyn PatternEngine>,
    budget: &Budget<'_>,
) -> Result<Vec<String>> {
    let value = Json::parse(record, Dialect::Exact, budget)?;
    let mut validator = Validator { engine, ..Validator::new(schema, budget) };
    match violation(validator.value(ROOT, &value))? {
        Some(found) => reject!("#{} {}", found.path, found.description),
        None => Ok(validator.skipped),
    }
}

impl<'a> Validator<'a> {
    fn new(schema: &'a Schema, budget: &'a Budget<'a>) -> Self {
        Self {
            schema,
            patterns: Patterns::default(),
            engine: None,
            external: BTreeMap::new(),
            skipped: Vec::new(),
            skipped_count: 0,
            budget,
        }
    }

    fn value(&mut self, id: Id, value: &Json) -> Verdict {
        let _level = self.budget.nest()?;
        let unsupported = [id, self.schema.target(id)].map(|id| self.schema.unsupported.get(&id));
        for keyword in unsupported.into_iter().flatten().flatten() {
            self.skip(format!("the keyword {keyword} is not supported"));
        }
        let node = self.schema.node(id);
        let is_valid = match (node, value) {
            (Node::Any, _) | (Node::Null, Json::Null) | (Node::Boolean, Json::Bool(_)) => true,
            (Node::Object(object), Json::Object(members)) => {
                return self.object(object, value, members);
            }
            (Node::Array(array), Json::Array(items)) => return self.array(array, items),
            (Node::Number(number), Json::Number(_)) => {
                return value
                    .number()
                    .map_or_else(|| require(false, "number"), |value| check_number(number, value));
            }
            (Node::String { length, pattern }, Json::String(text)) => {
                require(contains(*length, text.chars().count() as f64), "minLength or maxLength")?;
                let Some(pattern) = pattern else { return Ok(()) };
                return require(self.is_match(pattern, text)? != Some(false), "pattern");
            }
            // The parser stores an unresolved `$ref` as an untyped constant.
            (Node::Const(reference), _)
                if self.schema.untyped.contains(&self.schema.target(id)) =>
            {
                return self.external(reference, value);
            }
            // Without `type`, the keywords of one type do not restrict a value of another.
            _ if self.schema.untyped.contains(&self.schema.target(id)) => true,
            (Node::Enum(values), _) => values.contains(&identity(value)),
            (Node::Const(expected), _) => *expected == identity(value),
            (Node::Not(inner), _) => self.accepts(*inner, value)? != Some(true),
            (Node::Conditional { condition, then, otherwise }, _) => {
                let Some(condition) = condition else { return Ok(()) };
                let Some(holds) = self.accepts(*condition, value)? else { return Ok(()) };
                let branch = if holds { then } else { otherwise };
                return branch.map_or(Ok(()), |branch| self.value(branch, value));
            }
            (Node::Combined(Combination::All, ids), _) => {
                return ids.iter().try_for_each(|id| self.value(*id, value));
            }
            (Node::Combined(combination, ids), _) => self.choice(*combination, ids, value)?,
            _ => false,
        };
        require(is_valid, node.label())
    }

    /// Follows a `$ref` that the parser left unresolved. Only the meta-schemas are known.
    fn external(&mut self, reference: &str, value: &Json) -> Verdict {
        if !self.external.contains_key(reference) {
            self.external.insert(reference.to_owned(), meta::find(reference, self.budget)?);
        }
        let Some(Some(schema)) = self.external.get(reference) else {
            self.skip(format!("the $ref {reference:.200} is unresolved"));
            return Ok(());
        };
        Validator::new(schema, self.budget).value(ROOT, value)
    }

    /// Whether `anyOf` or `oneOf` may hold.
    fn choice(&mut self, combination: Combination, ids: &[Id], value: &Json) -> Result<bool> {
        let (before, mut certain, mut possible) = (self.mark(), 0_usize, 0_usize);
        for id in ids {
            let accepts = self.accepts(*id, value)?;
            certain += usize::from(accepts == Some(true));
            possible += usize::from(accepts != Some(false));
            if certain > 0 && combination == Combination::Any {
                self.forget_skipped(before);
                return Ok(true);
            }
        }
        Ok(possible > 0 && certain < 2)
    }

    /// `None` if the result depends on a skipped check.
    fn accepts(&mut self, id: Id, value: &Json) -> Result<Option<bool>> {
        let before = self.mark();
        if violation(self.value(id, value))?.is_some() {
            self.forget_skipped(before);
            return Ok(Some(false));
        }
        Ok((self.mark() == before).then_some(true))
    }

    /// `None` if the match was skipped.
    fn is_match(&mut self, pattern: &str, text: &str) -> Result<Option<bool>> {
        if let Some(engine) = self.engine {
            self.budget.check_time()?;
            return patterns::is_match_with(engine, pattern, text).map(Some);
        }
        let found = self.patterns.is_match(pattern, text, self.budget)?;
        Ok(found.map_err(|reason| self.skip(reason)).ok())
    }

    fn skip(&mut self, reason: String) {
        self.skipped_count += 1;
        if self.skipped.len() < SKIPPED_MAX && !self.skipped.contains(&reason) {
            self.skipped.push(reason);
        }
    }

    const fn mark(&self) -> Mark {
        Mark { reasons: self.skipped.len(), count: self.skipped_count }
    }

    /// Drops the checks that were skipped after `mark`, because the result does not depend on them.
    fn forget_skipped(&mut self, mark: Mark) {
        self.skipped.truncate(mark.reasons);
        self.skipped_count = mark.count;
    }

    fn object(&mut self, object: &Object, whole: &Json, members: &Members) -> Verdict {
        let dependent =
            members.keys().filter_map(|name| object.dependent_names.get(name)).flatten();
        if let Some(name) =
            object.required.iter().chain(dependent).find(|name| !members.contains_key(*name))
        {
            violate!("required", "lacks the required property {name}");
        }
        for (name, value) in members {
            self.property(object, name, value).map_err(|stop| stop.within(name))?;
            object.dependent_schemas.get(name).map_or(Ok(()), |id| self.value(*id, whole))?;
        }
        require(contains(object.size, members.len() as f64), "minProperties or maxProperties")
    }

    fn property(&mut self, object: &Object, name: &str, value: &Json) -> Verdict {
        if let Some(id) = object.names {
            require(self.accepts(id, &name.into())? != Some(false), "propertyNames")?;
        }
        let mut ids = Vec::from_iter(object.properties.get(name));
        let mut is_additional = ids.is_empty();
        for (pattern, id) in &object.patterns {
            let is_match = self.is_match(pattern, name)?;
            is_additional &= is_match == Some(false);
            ids.extend((is_match == Some(true)).then_some(id));
        }
        match object.additional {
            Additional::Closed if is_additional => require(false, "additionalProperties"),
            Additional::Schema(id) if is_additional => self.value(id, value),
            _ => ids.into_iter().try_for_each(|id| self.value(*id, value)),
        }
    }

    fn array(&mut self, array: &Array, items: &[Json]) -> Verdict {
        let additional = if array.tuple.is_empty() { Additional::Open } else { array.additional };
        let mut wanted = array.contains;
        for (index, item) in items.iter().enumerate() {
            match array
                .tuple
                .get(index)
                .copied()
                .or(array.items)
                .map_or(additional, Additional::Schema)
            {
                Additional::Schema(id) => {
                    self.value(id, item).map_err(|stop| stop.within(&index.to_string()))?
                }
                other => require(other == Additional::Open, "additionalItems")?,
            }
            if let Some(id) = wanted
                && self.accepts(id, item)? != Some(false)
            {
                wanted = None;
            }
        }
        require(wanted.is_none(), "contains")?;
        require(
            !array.is_unique
                || items.iter().map(identity).collect::<BTreeSet<_>>().len() == items.len(),
            "uniqueItems",
        )?;
        require(contains(array.size, items.len() as f64), "minItems or maxItems")
    }
}

fn check_number(number: &Number, value: f64) -> Verdict {
    let is_excluded = [number.exclusive.min, number.exclusive.max].contains(&Some(value));
    require(!number.is_integer || value.fract() == 0.0, "integer")?;
    require(
        contains(number.inclusive, value) && contains(number.exclusive, value) && !is_excluded,
        "minimum or maximum",
    )?;
    require(number.multiple_of.is_none_or(|divisor| is_multiple(value, divisor)), "multipleOf")
}

fn contains(bounds: Bounds, value: f64) -> bool {
    bounds.min.is_none_or(|min| min <= value) && bounds.max.is_none_or(|max| value <= max)
}

fn require(holds: bool, keyword: &'static str) -> Verdict {
    if holds { Ok(()) } else { violate!(keyword, "does not match the schema's {keyword}") }
}
