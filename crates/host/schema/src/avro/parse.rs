//! Builds an Avro schema from JSON.

use indexmap::{IndexMap, IndexSet};

use super::{
    Body, Definition, Field, PRIMITIVES, Properties, Schema, Type, print, split, validate,
};
use crate::budget::{Budget, Error, Result, exceed, reject};
use crate::json::{Dialect, Json};
use crate::schema::{Origin, Sources};

const NAME_BYTES_MAX: usize = 4096;
const TYPE_KEYS: &[&str] = &[
    "type",
    "name",
    "namespace",
    "doc",
    "aliases",
    "fields",
    "items",
    "values",
    "symbols",
    "size",
];
const FIELD_KEYS: &[&str] = &["name", "type", "doc", "default", "order", "aliases"];

struct Parser<'a> {
    definitions: IndexMap<String, Definition>,
    /// Two references may both define a type, if they agree.
    repeated: Vec<(String, Definition)>,
    /// The origin of the text that is being parsed.
    origin: Origin,
    budget: &'a Budget<'a>,
}

pub(crate) fn parse(sources: Sources<'_>, budget: &Budget<'_>) -> Result<Schema> {
    let mut parser = Parser {
        definitions: IndexMap::new(),
        repeated: Vec::new(),
        origin: Origin::Stored,
        budget,
    };
    for (_, text) in sources.references {
        parser.kind(&Json::parse(text, Dialect::Avro, budget)?, "")?;
    }
    let (referenced, repeated_by_references) = (parser.definitions.len(), parser.repeated.len());
    parser.origin = sources.origin;
    let root = parser.kind(&Json::parse(sources.text, Dialect::Avro, budget)?, "")?;
    let schema = Schema { root, definitions: parser.definitions, referenced };
    for (index, (name, second)) in parser.repeated.iter().enumerate() {
        let print = |definition| -> Result<Json> {
            let mut json = print::shallow(&schema, name, definition, budget)?;
            // As in Java, the copies of a type in two references may differ in their documentation.
            if index < repeated_by_references {
                remove_docs(&mut json);
            }
            Ok(json)
        };
        if schema.definitions.get(name).map(print).transpose()? != Some(print(second)?) {
            reject!("the type {name} has two different definitions");
        }
    }
    validate::check(&schema, sources.origin, budget)?;
    Ok(schema)
}

impl Parser<'_> {
    fn kind(&mut self, json: &Json, namespace: &str) -> Result<Type> {
        if let Some(branches) = json.items() {
            let branches = branches.iter().map(|branch| self.kind(branch, namespace));
            return branches.collect::<Result<_>>().map(Type::Union);
        }
        if let Some(inner @ (Json::Object(_) | Json::Array(_))) = json.get("type")
            && json.get("logicalType").is_none()
        {
            self.report("nested type", || "\"type\" must be a name, except in a field".to_owned())?;
            return self.kind(inner, namespace);
        }
        let name = json.text().map_or_else(|| required(json, "type", Json::text), Ok)?;
        if let Some(primitive) = PRIMITIVES.into_iter().find(|primitive| *primitive == name) {
            return Ok(Type::Primitive(primitive, properties(json, TYPE_KEYS)));
        }
        let mut inner = |key| self.kind(required(json, key, Some)?, namespace).map(Box::new);
        // Only an object can define a type. A bare string, even "array", refers to a named one.
        Ok(match json.members().map(|_| name) {
            Some("array") => Type::Array(inner("items")?, properties(json, TYPE_KEYS)),
            Some("map") => Type::Map(inner("values")?, properties(json, TYPE_KEYS)),
            Some("record" | "error" | "enum" | "fixed") => self.define(json, name, namespace)?,
            _ => {
                let full = self.full_name(name, namespace)?;
                let is_forward =
                    !self.definitions.contains_key(&full) && !self.definitions.contains_key(name);
                Type::Named { name: full, is_relative: !name.contains('.'), is_forward }
            }
        })
    }

    fn define(&mut self, json: &Json, keyword: &str, enclosing: &str) -> Result<Type> {
        let namespace = json.get("namespace").and_then(Json::text).unwrap_or(enclosing);
        let name = self.full_name(required(json, "name", Json::text)?, namespace)?;
        if PRIMITIVES.contains(&&*name) {
            reject!("a {keyword} cannot have the name of the primitive type {name}");
        }
        let namespace = split(&name).0;
        let mut properties = properties(json, TYPE_KEYS);
        let body = match keyword {
            "fixed" => Body::Fixed {
                size: required(json, "size", |size| size.number().filter(|size| *size >= 0))?,
            },
            "enum" => {
                properties.retain(|(key, _)| key != "default");
                enumeration(json, &name)?
            }
            _ => Body::Record { fields: self.fields(json, &name)?, is_error: keyword == "error" },
        };
        let aliases = self
            .aliases(json)?
            .iter()
            .map(|alias| self.full_name(alias, namespace))
            .collect::<Result<_>>()?;
        let definition = Definition { doc: text(json, "doc"), aliases, properties, body };
        if self.definitions.contains_key(&name) {
            self.repeated.push((name.clone(), definition));
        } else {
            self.definitions.insert(name.clone(), definition);
        }
        Ok(Type::Named { name, is_relative: false, is_forward: false })
    }

    fn fields(&mut self, json: &Json, record: &str) -> Result<IndexMap<String, Field>> {
        let all = required(json, "fields", Json::items)?;
        self.budget.allocate(all.len() * size_of::<Field>())?;
        let mut fields = IndexMap::with_capacity(all.len());
        for json in all {
            let name = required(json, "name", Json::text)?;
            let kind = self.kind(required(json, "type", Some)?, split(record).0)?;
            let default = match (&kind, json.get("default")) {
                (Type::Primitive("float" | "double", _), Some(Json::String(text))) => {
                    Some(text.parse().map_or_else(|_| text.as_str().into(), Json::double))
                }
                (_, default) => default.cloned(),
            };
            let order = match text(json, "order").map(|order| order.to_lowercase()).as_deref() {
                None | Some("ascending") => None,
                Some("descending") => Some("descending"),
                Some("ignore") => Some("ignore"),
                Some(order) => {
                    self.report("order", || {
                        format!("the field {name:.200} has the unknown order {order:.200}")
                    })?;
                    None
                }
            };
            let (doc, properties) = (text(json, "doc"), properties(json, FIELD_KEYS));
            let field =
                Field { kind, doc, default, order, aliases: self.aliases(json)?, properties };
            if fields.insert(name.to_owned(), field).is_some() {
                reject!("the record {record} has two fields named {name:.200}");
            }
        }
        Ok(fields)
    }

    fn aliases(&self, json: &Json) -> Result<Vec<String>> {
        let Some(given) = json.get("aliases") else { return Ok(Vec::new()) };
        let names = given.texts();
        if names.is_none() {
            self.report("aliases", || {
                format!("\"aliases\" must be a list of names, not {:.200}", given.to_string())
            })?;
        }
        Ok(IndexSet::<_>::from_iter(names.unwrap_or_default()).into_iter().collect())
    }

    /// Reports a mistake that does not affect the encoding, so that another registry may have stored it.
    fn report(&self, rule: &str, message: impl FnOnce() -> String) -> Result<()> {
        if self.origin == Origin::New { self.budget.report(rule, message()) } else { Ok(()) }
    }

    fn full_name(&self, name: &str, namespace: &str) -> Result<String> {
        let (namespace, name) = name.rsplit_once('.').unwrap_or((namespace, name));
        if namespace.len() + name.len() > NAME_BYTES_MAX {
            exceed!("the full name of {name:.200} is longer than {NAME_BYTES_MAX} bytes");
        }
        self.budget.allocate(2 * namespace.len())?;
        Ok(if namespace.is_empty() { name.to_owned() } else { format!("{namespace}.{name}") })
    }
}

fn enumeration(json: &Json, name: &str) -> Result<Body> {
    let mut symbols = IndexSet::new();
    for symbol in required(json, "symbols", Json::texts)? {
        if let Some(symbol) = symbols.replace(symbol) {
            reject!("the enum {name} repeats the symbol {symbol:.200}");
        }
    }
    Ok(Body::Enum { symbols, default: text(json, "default") })
}

fn remove_docs(json: &mut Json) {
    let Json::Object(members) = json else { return };
    members.shift_remove("doc");
    if let Some(Json::Array(fields)) = members.get_mut("fields") {
        fields.iter_mut().for_each(remove_docs);
    }
}

fn required<'a, T>(json: &'a Json, key: &str, read: fn(&'a Json) -> Option<T>) -> Result<T> {
    let missing =
        || Error::Invalid(format!("\"{key}\" is missing or invalid in {:.200}", json.to_string()));
    json.get(key).and_then(read).ok_or_else(missing)
}

fn text(json: &Json, key: &str) -> Option<String> {
    json.get(key)?.text().map(str::to_owned)
}

fn properties(json: &Json, reserved: &[&str]) -> Properties {
    let others =
        json.members().into_iter().flatten().filter(|(key, _)| !reserved.contains(&key.as_str()));
    others.map(|(key, value)| (key.clone(), value.clone())).collect()
}
