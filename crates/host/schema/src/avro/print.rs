//! Prints an Avro schema. A named type is defined where it first occurs.

use std::collections::BTreeSet;

use super::{Body, Definition, Field, PRIMITIVES, Properties, Schema, Type, split, validate};
use crate::budget::{Budget, Error, Result};
use crate::json::{Json, Members};
use crate::schema::Form;

struct Printer<'a> {
    schema: &'a Schema,
    form: Form,
    /// The definitions before this index are only named.
    first_inlined: usize,
    printed: BTreeSet<usize>,
    budget: &'a Budget<'a>,
}

pub(crate) fn print(schema: &Schema, form: Form, budget: &Budget<'_>) -> Result<String> {
    let first_inlined =
        if matches!(form, Form::Resolved | Form::Comparable) { 0 } else { schema.referenced };
    let mut printer = Printer { schema, form, first_inlined, printed: BTreeSet::new(), budget };
    Ok(printer.kind(&schema.root, "")?.to_string())
}

/// One definition, in which all other types are only named.
pub(super) fn shallow(
    schema: &Schema,
    name: &str,
    definition: &Definition,
    budget: &Budget<'_>,
) -> Result<Json> {
    let (form, first_inlined) = (Form::Comparable, usize::MAX);
    Printer { schema, form, first_inlined, printed: BTreeSet::new(), budget }
        .definition(name, definition, "")
}

impl Printer<'_> {
    fn kind(&mut self, kind: &Type, namespace: &str) -> Result<Json> {
        let _level = self.budget.nest()?;
        let label = self.schema.label(kind);
        let (inner, properties) = match kind {
            Type::Primitive(_, properties) => (None, properties),
            Type::Array(inner, properties) => (Some(("items", inner)), properties),
            Type::Map(inner, properties) => (Some(("values", inner)), properties),
            Type::Union(branches) => {
                let branches = branches.iter().map(|branch| self.kind(branch, namespace));
                return branches.collect::<Result<_>>().map(Json::Array);
            }
            Type::Named { .. } => return self.named(kind, namespace),
        };
        let mut members = Members::from([("type".to_owned(), label.into())]);
        if let Some((key, inner)) = inner {
            set(&mut members, key, Some(self.kind(inner, namespace)?));
        }
        self.add_properties(&mut members, properties);
        Ok(if members.len() == 1 { label.into() } else { Json::Object(members.into()) })
    }

    fn named(&mut self, kind: &Type, namespace: &str) -> Result<Json> {
        if let Some(named) = self.schema.named(kind)
            && named.index >= self.first_inlined
            && self.printed.insert(named.index)
        {
            return self.definition(named.name, named.definition, namespace);
        }
        let name = self.schema.label(kind);
        let is_shadowed = || self.schema.definitions.contains_key(&format!("{namespace}.{name}"));
        Ok(if name.contains('.') || is_shadowed() {
            relative(name, namespace)
        } else {
            name.into()
        })
    }

    fn definition(&mut self, name: &str, definition: &Definition, enclosing: &str) -> Result<Json> {
        let (namespace, simple) = split(name);
        let mut members = Members::new();
        set(&mut members, "type", Some(definition.body.keyword()));
        set(&mut members, "name", Some(simple));
        set(&mut members, "namespace", Some(namespace).filter(|own| *own != enclosing));
        set(&mut members, "doc", definition.doc.as_deref());
        match &definition.body {
            Body::Record { fields, .. } => {
                let fields = fields.iter().map(|(name, field)| self.field(name, field, namespace));
                set(&mut members, "fields", Some(Json::Array(fields.collect::<Result<_>>()?)));
            }
            Body::Enum { symbols, default } => {
                set(
                    &mut members,
                    "symbols",
                    Some(Json::Array(symbols.iter().cloned().map(Json::String).collect())),
                );
                set(&mut members, "default", default.as_deref());
            }
            Body::Fixed { size } => set(&mut members, "size", Some(Json::Number(size.to_string()))),
        }
        self.add_properties(&mut members, &definition.properties);
        set(
            &mut members,
            "aliases",
            self.aliases(definition.aliases.iter().collect(), &|alias| relative(alias, namespace)),
        );
        Ok(Json::Object(members.into()))
    }

    fn field(&mut self, name: &str, field: &Field, namespace: &str) -> Result<Json> {
        let mut members = Members::new();
        set(&mut members, "name", Some(name));
        set(&mut members, "type", Some(self.kind(&field.kind, namespace)?));
        set(&mut members, "doc", field.doc.as_deref());
        let mut default = field.default.clone();
        if self.form.is_normalized()
            && let Some(default) = &mut default
        {
            self.normalize_default(&field.kind, default)?;
            default.sort();
        }
        set(&mut members, "default", default);
        set(&mut members, "order", field.order);
        set(
            &mut members,
            "aliases",
            self.aliases(field.aliases.iter().collect(), &|alias| alias.into()),
        );
        self.add_properties(&mut members, &field.properties);
        Ok(Json::Object(members.into()))
    }

    /// Gives each floating-point number a fraction.
    fn normalize_default(&self, kind: &Type, value: &mut Json) -> Result<()> {
        match (kind, self.schema.body(kind), value) {
            (Type::Primitive("float" | "double", _), _, value) => {
                if let Some(number) = value.number() {
                    *value = Json::double(number);
                }
            }
            (Type::Union(branches), _, value) => {
                // Two branches, such as two records, may give one member different types.
                if let Some(first) = branches.first()
                    && (value.members().is_none()
                        || self.accepts(first, value)?
                        || !self.accepts(kind, value)?)
                {
                    self.normalize_default(first, value)?;
                }
            }
            (Type::Array(inner, _), _, Json::Array(items)) => {
                items.iter_mut().try_for_each(|item| self.normalize_default(inner, item))?;
            }
            (Type::Map(inner, _), _, Json::Object(members)) => {
                members.values_mut().try_for_each(|item| self.normalize_default(inner, item))?;
            }
            (_, Some(Body::Record { fields, .. }), Json::Object(members)) => {
                for (name, value) in members.iter_mut() {
                    if let Some(field) = fields.get(name) {
                        self.normalize_default(&field.kind, value)?;
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn accepts(&self, kind: &Type, default: &Json) -> Result<bool> {
        match validate::is_value(self.schema, kind, default, self.budget) {
            // An inherited default may contain itself.
            Err(Error::Limit(_)) => Ok(false),
            result => result,
        }
    }

    fn aliases(&self, mut aliases: Vec<&String>, print: &dyn Fn(&str) -> Json) -> Option<Json> {
        if self.form.is_normalized() {
            aliases.sort_unstable();
        }
        (!aliases.is_empty())
            .then(|| Json::Array(aliases.into_iter().map(|alias| print(alias)).collect()))
    }

    fn add_properties(&self, members: &mut Members, properties: &Properties) {
        let mut properties = properties.clone();
        if self.form == Form::Comparable {
            // Avro's compiler adds this to the schema of a generated class.
            properties
                .retain(|(key, value)| key != "avro.java.string" || value.text() != Some("String"));
        }
        if self.form.is_normalized() {
            let rank = |key: &str| {
                ["logicalType", "precision", "scale"]
                    .iter()
                    .take_while(|first| **first != key)
                    .count()
            };
            properties.sort_unstable_by(|(a, _), (b, _)| (rank(a), a).cmp(&(rank(b), b)));
            properties.iter_mut().for_each(|(_, value)| value.sort());
        }
        members.extend(properties);
    }
}

fn set(members: &mut Members, key: &str, value: Option<impl Into<Json>>) {
    members.extend(value.map(|value| (key.to_owned(), value.into())));
}

/// The shortest spelling of a full name inside a namespace.
fn relative(name: &str, namespace: &str) -> Json {
    match split(name) {
        (own, simple) if own == namespace && (own.is_empty() || !PRIMITIVES.contains(&simple)) => {
            simple.into()
        }
        (own, simple) => Json::String(format!("{own}.{simple}")),
    }
}
