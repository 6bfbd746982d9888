//! Builds the graph of a JSON Schema. A schema with the keywords of several nodes becomes their `allOf`.

use std::collections::{BTreeMap, BTreeSet};

use super::references::{Index, Place};
use super::{
    Additional, Array, Bounds, Combination, Id, Node, Number, Object, Schema, identity, patterns,
};
use crate::budget::{Budget, Result, reject};
use crate::json::{Dialect, Json};
use crate::schema::{Origin, Sources};

/// The keywords that imply each type.
const KEYWORDS: [(&str, &[&str]); 4] = [
    (
        "array",
        &[
            "items",
            "prefixItems",
            "additionalItems",
            "minItems",
            "maxItems",
            "uniqueItems",
            "contains",
        ],
    ),
    ("number", &["minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum", "multipleOf"]),
    ("string", &["minLength", "maxLength", "pattern"]),
    (
        "object",
        &[
            "properties",
            "required",
            "minProperties",
            "maxProperties",
            "patternProperties",
            "additionalProperties",
            "propertyNames",
            "dependencies",
            "dependentRequired",
            "dependentSchemas",
        ],
    ),
];

/// The keywords that can reject a record, but are not checked.
const UNSUPPORTED: [&str; 7] = [
    "format",
    "unevaluatedItems",
    "unevaluatedProperties",
    "minContains",
    "maxContains",
    "$dynamicRef",
    "$recursiveRef",
];

struct Builder<'a> {
    schema: Schema,
    index: Index<'a>,
    /// The node of each subschema, by its address.
    ids: BTreeMap<*const Json, Id>,
    /// The subschemas whose nodes are still placeholders.
    pending: Vec<(Id, Place<'a>)>,
    /// The document to which the rules for new schemas apply.
    new_document: Option<&'a Json>,
    budget: &'a Budget<'a>,
}

pub(crate) fn parse(sources: Sources<'_>, budget: &Budget<'_>) -> Result<Schema> {
    let parse = |text| Json::parse(text, Dialect::Exact, budget);
    let document = parse(sources.text)?;
    let others = sources
        .references
        .iter()
        .map(|(name, text)| Ok((*name, parse(text)?)))
        .collect::<Result<Vec<_>>>()?;
    let mut index = Index::default();
    let root = index.add("", &document, budget)?;
    for (name, other) in &others {
        index.add(name, other, budget)?;
    }
    let schema = Schema {
        document: Json::Null,
        nodes: Vec::new(),
        with_default: BTreeSet::new(),
        untyped: BTreeSet::new(),
        unsupported: BTreeMap::new(),
        is_ambiguous: false,
    };
    let mut builder = Builder {
        schema,
        index,
        ids: BTreeMap::new(),
        pending: Vec::new(),
        new_document: (sources.origin == Origin::New).then_some(&document),
        budget,
    };
    builder.enqueue(root)?;
    while let Some((id, place)) = builder.pending.pop() {
        let node = builder.node(&place)?;
        builder.replace(id, node);
        builder.schema.with_default.extend(place.json.get("default").map(|_| id));
        let keywords: Vec<_> =
            UNSUPPORTED.into_iter().filter(|keyword| place.json.get(keyword).is_some()).collect();
        builder.schema.unsupported.extend((!keywords.is_empty()).then_some((id, keywords)));
    }
    builder.shorten_references()?;
    builder.schema.is_ambiguous = builder.index.is_ambiguous.get();
    let schema = builder.schema;
    Ok(Schema { document, ..schema })
}

impl<'a> Builder<'a> {
    fn add(&mut self, node: Node) -> Result<Id> {
        self.budget.allocate(size_of::<Node>())?;
        self.schema.nodes.push(node);
        Ok(self.schema.nodes.len() - 1)
    }

    fn replace(&mut self, id: Id, node: Node) {
        if let Some(slot) = self.schema.nodes.get_mut(id) {
            *slot = node;
        }
    }

    fn enqueue(&mut self, place: Place<'a>) -> Result<Id> {
        if let Some(id) = self.ids.get(&std::ptr::from_ref(place.json)) {
            return Ok(*id);
        }
        let id = self.add(Node::Any)?;
        self.ids.insert(place.json, id);
        self.pending.push((id, place));
        Ok(id)
    }

    fn shorten_references(&mut self) -> Result<()> {
        for id in 0..self.schema.nodes.len() {
            let (mut chain, mut end) = (Vec::new(), id);
            while let Some(Node::Reference(next)) = self.schema.nodes.get(end) {
                chain.push(std::mem::replace(&mut end, *next));
                if chain.len() > self.schema.nodes.len() {
                    reject!("a $ref leads only back to itself");
                }
            }
            // A link inherits the unsupported keywords of those that it now skips.
            let mut keywords = BTreeSet::new();
            for link in chain.into_iter().rev() {
                self.replace(link, Node::Reference(end));
                keywords.extend(self.schema.unsupported.remove(&link).unwrap_or_default());
                if !keywords.is_empty() {
                    self.schema.unsupported.insert(link, keywords.iter().copied().collect());
                }
            }
        }
        Ok(())
    }

    fn node(&mut self, place: &Place<'a>) -> Result<Node> {
        let json = match place.json {
            Json::Bool(true) => return Ok(Node::Any),
            Json::Bool(false) => return Ok(Node::Never),
            json @ Json::Object(_) => json,
            other => {
                reject!("a schema must be an object or a boolean, not {:.200}", other.to_string())
            }
        };
        let mut nodes = Vec::new();
        if let Some(reference) = read(json, "$ref", Json::text)? {
            let node = self.reference(place, reference)?;
            if !place.is_modern {
                return Ok(node);
            }
            nodes.push(node);
        }
        let identify = |value| {
            let text = identity(value);
            self.budget.allocate(text.len()).map(|()| text)
        };
        if let Some(values) = read(json, "enum", Json::items)? {
            nodes.push(Node::Enum(values.iter().map(identify).collect::<Result<_>>()?));
        }
        nodes.extend(json.get("const").map(identify).transpose()?.map(Node::Const));
        nodes.extend(self.child(place, "not")?.map(Node::Not));
        for combination in [Combination::All, Combination::Any, Combination::One] {
            nodes.extend(self.combined(place, combination)?);
        }
        let (condition, then, otherwise) =
            (self.child(place, "if")?, self.child(place, "then")?, self.child(place, "else")?);
        nodes.extend(condition.or(then).or(otherwise).map(|_| Node::Conditional {
            condition,
            then,
            otherwise,
        }));
        self.add_types(place, &mut nodes)?;
        if nodes.len() < 2 {
            return Ok(nodes.pop().unwrap_or(Node::Any));
        }
        Ok(Node::Combined(
            Combination::All,
            nodes.into_iter().map(|node| self.add(node)).collect::<Result<_>>()?,
        ))
    }

    fn combined(&mut self, place: &Place<'a>, combination: Combination) -> Result<Option<Node>> {
        let Some(mut ids) = self.list(place, combination.keyword())? else { return Ok(None) };
        // A repeated branch changes the meaning of `oneOf` only.
        if combination != Combination::One && ids.len() > 1 {
            let mut branches =
                read(place.json, combination.keyword(), Json::items)?.into_iter().flatten();
            let mut seen = BTreeSet::new();
            ids.retain(|_| seen.insert(branches.next().map(identity)));
            self.budget.check_time()?;
        }
        Ok(Some(Node::Combined(combination, ids)))
    }

    fn reference(&mut self, place: &Place<'a>, reference: &str) -> Result<Node> {
        match self.index.resolve(place, reference, self.budget)? {
            Some(target) => self.enqueue(target).map(Node::Reference),
            // Such a schema is unknown here, so it is compatible only with itself.
            None => {
                self.report_unresolved(place, reference)?;
                let id = self.add(Node::Const(reference.to_owned()))?;
                self.schema.untyped.insert(id);
                Ok(Node::Reference(id))
            }
        }
    }

    fn add_types(&mut self, place: &Place<'a>, nodes: &mut Vec<Node>) -> Result<()> {
        if let Some(name) = place.json.get("type").and_then(Json::text) {
            nodes.push(self.typed(place, name)?);
        } else if let Some(names) = read(place.json, "type", Json::texts)? {
            let branches = BTreeSet::from_iter(names)
                .into_iter()
                .map(|name| self.typed(place, &name).and_then(|node| self.add(node)));
            nodes.push(Node::Combined(Combination::Any, branches.collect::<Result<_>>()?));
        } else {
            for (name, keywords) in KEYWORDS {
                if keywords.iter().any(|keyword| place.json.get(keyword).is_some()) {
                    let id = self.typed(place, name).and_then(|node| self.add(node))?;
                    self.schema.untyped.insert(id);
                    nodes.push(Node::Reference(id));
                }
            }
        }
        Ok(())
    }

    fn typed(&mut self, place: &Place<'a>, name: &str) -> Result<Node> {
        let json = place.json;
        Ok(match name {
            "null" => Node::Null,
            "boolean" => Node::Boolean,
            "string" => {
                let pattern = read(json, "pattern", Json::text)?;
                pattern.map_or(Ok(()), |pattern| self.check_pattern(place, pattern))?;
                Node::String {
                    length: bounds(json, "minLength", "maxLength")?,
                    pattern: pattern.map(str::to_owned),
                }
            }
            "number" | "integer" => Node::Number(number(json, name == "integer")?.into()),
            "object" => Node::Object(self.object(place)?.into()),
            "array" => Node::Array(self.array(place)?.into()),
            _ => reject!("the type {name:.200} is unknown"),
        })
    }

    fn object(&mut self, place: &Place<'a>) -> Result<Object> {
        let json = place.json;
        self.budget.allocate(2 * size_of::<Object>())?;
        let mut object = Object {
            properties: self.map(place, "properties")?,
            patterns: self.map(place, "patternProperties")?,
            additional: self.additional(place, "additionalProperties")?,
            required: read(json, "required", Json::texts)?.into_iter().flatten().collect(),
            size: bounds(json, "minProperties", "maxProperties")?,
            names: self.child(place, "propertyNames")?,
            dependent_names: BTreeMap::new(),
            dependent_schemas: BTreeMap::new(),
        };
        object.patterns.keys().try_for_each(|pattern| self.check_pattern(place, pattern))?;
        let keywords: &[&str] = if place.is_modern {
            &["dependentRequired", "dependentSchemas"]
        } else {
            &["dependencies"]
        };
        for keyword in keywords {
            for (name, dependency) in read(json, keyword, Json::members)?.into_iter().flatten() {
                if let Some(names) = dependency.texts() {
                    object.dependent_names.insert(name.clone(), names.into_iter().collect());
                } else {
                    object
                        .dependent_schemas
                        .insert(name.clone(), self.enqueue(place.child(dependency, self.budget)?)?);
                }
            }
        }
        Ok(object)
    }

    fn array(&mut self, place: &Place<'a>) -> Result<Array> {
        let json = place.json;
        let (items, tuple, additional) = if place.is_modern && json.get("prefixItems").is_some() {
            (None, self.list(place, "prefixItems")?, "items")
        } else if json.get("items").and_then(Json::items).is_some() {
            (None, self.list(place, "items")?, "additionalItems")
        } else {
            (self.child(place, "items")?, None, "additionalItems")
        };
        let needs_item = json.get("minContains").and_then(Json::number::<f64>) != Some(0.0);
        Ok(Array {
            items,
            tuple: tuple.unwrap_or_default(),
            additional: self.additional(place, additional)?,
            size: bounds(json, "minItems", "maxItems")?,
            is_unique: read(json, "uniqueItems", Json::boolean)? == Some(true),
            contains: self.child(place, "contains")?.filter(|_| needs_item),
        })
    }

    fn additional(&mut self, place: &Place<'a>, keyword: &str) -> Result<Additional> {
        Ok(match place.json.get(keyword) {
            Some(Json::Bool(true)) => Additional::Open,
            Some(Json::Bool(false)) => Additional::Closed,
            _ => self.child(place, keyword)?.map_or(Additional::Open, Additional::Schema),
        })
    }

    fn child(&mut self, place: &Place<'a>, keyword: &str) -> Result<Option<Id>> {
        place
            .json
            .get(keyword)
            .map(|json| self.enqueue(place.child(json, self.budget)?))
            .transpose()
    }

    fn list(&mut self, place: &Place<'a>, keyword: &str) -> Result<Option<Vec<Id>>> {
        let Some(items) = read(place.json, keyword, Json::items)? else { return Ok(None) };
        items.iter().map(|json| self.enqueue(place.child(json, self.budget)?).map(Some)).collect()
    }

    fn map(&mut self, place: &Place<'a>, keyword: &str) -> Result<BTreeMap<String, Id>> {
        let members = read(place.json, keyword, Json::members)?.into_iter().flatten();
        members
            .map(|(name, json)| Ok((name.clone(), self.enqueue(place.child(json, self.budget)?)?)))
            .collect()
    }

    fn is_new(&self, place: &Place<'a>) -> bool {
        self.new_document.is_some_and(|document| std::ptr::eq(document, place.document))
    }

    /// Each missing document or subschema is a rule of its own, so that an inherited one excuses no other.
    fn report_unresolved(&self, place: &Place<'a>, reference: &str) -> Result<()> {
        if !self.is_new(place) || reference.contains("://json-schema.org/") {
            return Ok(());
        }
        let target = reference.split('#').next().filter(|uri| !uri.is_empty()).unwrap_or(reference);
        let message = format!(
            "the $ref {reference:.200} is in neither the schema nor its references, and is never fetched"
        );
        self.budget.report(&format!("$ref {target}"), message)
    }

    fn check_pattern(&self, place: &Place<'a>, pattern: &str) -> Result<()> {
        if self.is_new(place)
            && let Err(error) = patterns::check_syntax(pattern)
        {
            self.budget.report("pattern", error.to_string())?;
        }
        Ok(())
    }
}

fn read<'a, T>(
    json: &'a Json,
    keyword: &str,
    convert: fn(&'a Json) -> Option<T>,
) -> Result<Option<T>> {
    let Some(value) = json.get(keyword) else { return Ok(None) };
    let Some(value) = convert(value) else {
        reject!("\"{keyword}\" cannot be {:.200}", value.to_string())
    };
    Ok(Some(value))
}

fn bounds(json: &Json, min: &str, max: &str) -> Result<Bounds> {
    Ok(Bounds { min: read(json, min, Json::number)?, max: read(json, max, Json::number)? })
}

fn number(json: &Json, is_integer: bool) -> Result<Number> {
    let inclusive = bounds(json, "minimum", "maximum")?;
    // In draft 4, these keywords are flags of the inclusive bounds.
    let exclusive = |keyword, bound: Option<f64>| match json.get(keyword) {
        Some(Json::Bool(true)) => Ok(bound),
        Some(Json::Bool(false)) => Ok(None),
        _ => read(json, keyword, Json::number),
    };
    let exclusive = Bounds {
        min: exclusive("exclusiveMinimum", inclusive.min)?,
        max: exclusive("exclusiveMaximum", inclusive.max)?,
    };
    Ok(Number {
        is_integer,
        inclusive,
        exclusive,
        multiple_of: read(json, "multipleOf", Json::number)?,
    })
}
