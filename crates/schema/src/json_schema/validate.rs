//! Validates a record before the CLI produces it. `format`, `unevaluated*`, `minContains`, `maxContains` and dynamic
//! references are not checked.

use std::collections::{BTreeMap, BTreeSet};

use super::patterns::Patterns;
use super::{
    Additional, Array, Bounds, Combination, Id, Node, Number, Object, ROOT, Schema, identity,
    is_multiple, meta,
};
use crate::budget::{Budget, Result, reject};
use crate::json::{Dialect, Json, Members};
use crate::verdict::{Verdict, violate, violation};

struct Validator<'a> {
    schema: &'a Schema,
    patterns: Patterns,
    /// The meta-schemas so far, by `$ref`.
    external: BTreeMap<String, Option<Schema>>,
    budget: &'a Budget<'a>,
}

pub(crate) fn validate(schema: &Schema, record: &str, budget: &Budget<'_>) -> Result<()> {
    let value = Json::parse(record, Dialect::Exact, budget)?;
    match violation(Validator::new(schema, budget).value(ROOT, &value))? {
        Some(found) => reject!("#{} {}", found.path, found.description),
        None => Ok(()),
    }
}

impl<'a> Validator<'a> {
    fn new(schema: &'a Schema, budget: &'a Budget<'a>) -> Self {
        Self { schema, patterns: Patterns::unrestricted(), external: BTreeMap::new(), budget }
    }

    fn value(&mut self, id: Id, value: &Json) -> Verdict {
        let _level = self.budget.nest()?;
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
                let matches = pattern
                    .as_ref()
                    .map_or(Ok(true), |pattern| self.patterns.is_match(pattern, text, self.budget));
                return require(matches?, "pattern");
            }
            (Node::Const(reference), _)
                if self.schema.untyped.contains(&self.schema.target(id)) =>
            {
                return self.external(reference, value);
            }
            _ if self.schema.untyped.contains(&self.schema.target(id)) => true,
            (Node::Enum(values), _) => values.contains(&identity(value)),
            (Node::Const(expected), _) => *expected == identity(value),
            (Node::Not(inner), _) => !self.accepts(*inner, value)?,
            (Node::Conditional { condition, then, otherwise }, _) => {
                let Some(condition) = condition else { return Ok(()) };
                let branch = if self.accepts(*condition, value)? { then } else { otherwise };
                return branch.map_or(Ok(()), |branch| self.value(branch, value));
            }
            (Node::Combined(Combination::All, ids), _) => {
                return ids.iter().try_for_each(|id| self.value(*id, value));
            }
            (Node::Combined(combination, ids), _) => {
                let count: usize = ids
                    .iter()
                    .map(|id| self.accepts(*id, value).map(usize::from))
                    .sum::<Result<_>>()?;
                count == 1 || (count > 1 && *combination == Combination::Any)
            }
            _ => false,
        };
        require(is_valid, node.label())
    }

    /// Follows a `$ref` that the parser left unresolved. Only the meta-schemas are known.
    fn external(&mut self, reference: &str, value: &Json) -> Verdict {
        if !self.external.contains_key(reference) {
            self.external.insert(reference.to_owned(), meta::find(reference, self.budget)?);
        }
        let Some(Some(schema)) = self.external.get(reference) else { return Ok(()) };
        Validator::new(schema, self.budget).value(ROOT, value)
    }

    fn accepts(&mut self, id: Id, value: &Json) -> Result<bool> {
        Ok(violation(self.value(id, value))?.is_none())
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
        require(
            object.names.map_or(Ok(true), |id| self.accepts(id, &name.into()))?,
            "propertyNames",
        )?;
        let mut ids = Vec::from_iter(object.properties.get(name));
        for (pattern, id) in &object.patterns {
            ids.extend(self.patterns.is_match(pattern, name, self.budget)?.then_some(id));
        }
        match object.additional {
            Additional::Closed if ids.is_empty() => require(false, "additionalProperties"),
            Additional::Schema(id) if ids.is_empty() => self.value(id, value),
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
                && self.accepts(id, item)?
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
