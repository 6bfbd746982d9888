//! The compatibility of objects and arrays. A member that only one side declares is compared with what the other
//! side allows in its place.

use super::compatibility::{Checker, Limit, check_bounds};
use super::{Additional, Array, Id, Node, Object};
use crate::budget::{Error, Result};
use crate::schema::Policy;
use crate::verdict::{Verdict, violate};

const PROPERTIES: [Limit; 2] = [
    Limit("minProperties", ["MIN_PROPERTIES_ADDED", "MIN_PROPERTIES_INCREASED"]),
    Limit("maxProperties", ["MAX_PROPERTIES_ADDED", "MAX_PROPERTIES_DECREASED"]),
];
const ITEMS: [Limit; 2] = [
    Limit("minItems", ["MIN_ITEMS_ADDED", "MIN_ITEMS_INCREASED"]),
    Limit("maxItems", ["MAX_ITEMS_ADDED", "MAX_ITEMS_DECREASED"]),
];

impl Checker<'_> {
    pub(super) fn object(&mut self, reader: &Object, writer: &Object) -> Verdict {
        for (name, id) in &reader.properties {
            self.budget.check_time()?;
            self.property(name, *id, reader.required.contains(name), writer)
                .map_err(|stop| stop.within(name))?;
        }
        for (name, id) in &writer.properties {
            self.budget.check_time()?;
            if !reader.properties.contains_key(name) {
                self.removed_property(name, reader, *id).map_err(|stop| stop.within(name))?;
            }
        }
        let both = [reader.additional, writer.additional];
        if self.policy == Policy::Strict
            || matches!(both, [Additional::Schema(_), Additional::Schema(_)])
        {
            let rules = ["ADDITIONAL_PROPERTIES_REMOVED", "ADDITIONAL_PROPERTIES_NARROWED"];
            self.additional(both, rules).map_err(|stop| stop.within("additionalProperties"))?;
        }
        self.dependencies(reader, writer)?;
        check_bounds(reader.size, writer.size, PROPERTIES)
    }

    fn property(&mut self, name: &str, id: Id, is_required: bool, writer: &Object) -> Verdict {
        let is_needed = is_required && !self.reader.has_default(id);
        if let Some(written) = writer.properties.get(name) {
            if is_needed && !writer.required.contains(name) {
                violate!(
                    "REQUIRED_ATTRIBUTE_ADDED",
                    "only the reader requires {name:.200}, and it has no default"
                );
            }
            return self.compare(id, *written);
        }
        let is_open = writer.additional == Additional::Open && writer.patterns.is_empty();
        if is_open && self.policy == Policy::Strict {
            if matches!(self.reader.node(id), Node::Any) {
                return Ok(());
            }
            let rule = if is_needed {
                "REQUIRED_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL"
            } else if is_required {
                "REQUIRED_PROPERTY_WITH_DEFAULT_ADDED_TO_OPEN_CONTENT_MODEL"
            } else {
                "OPTIONAL_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL"
            };
            violate!(
                rule,
                "only the reader declares {name:.200}, and the writer's open object allows any value \
                 there; if writers send only declared properties, set compatibilityPolicy to LENIENT"
            );
        }
        if is_needed {
            violate!(
                "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL",
                "the writer lacks {name:.200}, which the reader requires without a default"
            );
        }
        self.covering(writer, name)?.map_or(Ok(()), |written| self.compare(id, written))
    }

    fn removed_property(&mut self, name: &str, reader: &Object, written: Id) -> Verdict {
        if let Some(id) = self.covering(reader, name)? {
            return self.compare(id, written);
        }
        let is_open = reader.additional == Additional::Open && reader.patterns.is_empty();
        if !is_open
            && self.policy == Policy::Strict
            && !matches!(self.writer.node(written), Node::Never)
        {
            violate!(
                "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL",
                "the reader's closed object lacks the writer's {name:.200}"
            );
        }
        Ok(())
    }

    /// The schema that an object applies to an undeclared property.
    fn covering(&mut self, object: &Object, name: &str) -> Result<Option<Id>> {
        for (pattern, id) in &object.patterns {
            if self.patterns.is_match(pattern, name, self.budget)?.map_err(Error::Limit)? {
                return Ok(Some(*id));
            }
        }
        Ok(if let Additional::Schema(id) = object.additional { Some(id) } else { None })
    }

    fn dependencies(&mut self, reader: &Object, writer: &Object) -> Verdict {
        for (name, needed) in &reader.dependent_names {
            let written = writer.dependent_names.get(name);
            if let Some(other) =
                needed.iter().find(|other| written.is_none_or(|written| !written.contains(*other)))
            {
                let rule = if written.is_some() {
                    "DEPENDENCY_ARRAY_EXTENDED"
                } else {
                    "DEPENDENCY_ARRAY_ADDED"
                };
                violate!(rule, "only the reader requires {other:.200} beside {name:.200}");
            }
        }
        for (name, id) in &reader.dependent_schemas {
            let Some(written) = writer.dependent_schemas.get(name) else {
                violate!(
                    "DEPENDENCY_SCHEMA_ADDED",
                    "only the reader has a dependent schema for {name:.200}"
                )
            };
            self.compare(*id, *written)?;
        }
        Ok(())
    }

    /// Compares what the reader and the writer, in that order, allow for undeclared members.
    fn additional(
        &mut self,
        both: [Additional; 2],
        [removed, narrowed]: [&'static str; 2],
    ) -> Verdict {
        match both {
            [Additional::Open, _] | [_, Additional::Closed] => Ok(()),
            [Additional::Schema(reader), Additional::Schema(writer)] => {
                self.compare(reader, writer)
            }
            [Additional::Closed, _] => {
                violate!(removed, "only the writer allows undeclared members")
            }
            [Additional::Schema(_), _] => {
                violate!(narrowed, "only the reader restricts undeclared members")
            }
        }
    }

    pub(super) fn array(&mut self, reader: &Array, writer: &Array) -> Verdict {
        match (reader.items, writer.items) {
            (Some(reader), Some(writer)) => {
                self.compare(reader, writer).map_err(|stop| stop.within("items"))?
            }
            (Some(_), None) => {
                violate!("SCHEMA_ADDED", "only the reader has a schema for all items")
            }
            (None, _) => {}
        }
        for index in 0..reader.tuple.len().max(writer.tuple.len()) {
            let at = |array: &Array| {
                array.tuple.get(index).map_or(array.additional, |id| Additional::Schema(*id))
            };
            match [at(reader), at(writer)] {
                [Additional::Schema(id), _] if matches!(self.reader.node(id), Node::Any) => {}
                [_, Additional::Schema(id)] if matches!(self.writer.node(id), Node::Never) => {}
                both => {
                    let rules = [
                        "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL",
                        "ITEM_ADDED_TO_OPEN_CONTENT_MODEL",
                    ];
                    self.additional(both, rules).map_err(|stop| stop.within(&index.to_string()))?;
                }
            }
        }
        self.additional(
            [reader.additional, writer.additional],
            ["ADDITIONAL_ITEMS_REMOVED", "ADDITIONAL_ITEMS_NARROWED"],
        )?;
        if reader.is_unique && !writer.is_unique {
            violate!("UNIQUE_ITEMS_ADDED", "only the reader requires unique items");
        }
        check_bounds(reader.size, writer.size, ITEMS)
    }
}
