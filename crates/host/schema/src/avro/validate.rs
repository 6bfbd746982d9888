//! Checks the names, unions and defaults of an Avro schema once all its types are defined.

use std::collections::BTreeSet;

use super::{Body, Schema, Type, split};
use crate::budget::{Budget, Error, Result, reject};
use crate::json::Json;
use crate::schema::Origin;

pub(super) fn check(schema: &Schema, origin: Origin, budget: &Budget<'_>) -> Result<()> {
    check_type(schema, &schema.root)?;
    for (index, (name, definition)) in schema.definitions.iter().enumerate() {
        if let Body::Record { fields, .. } = &definition.body {
            fields.values().try_for_each(|field| check_type(schema, &field.kind))?;
        }
        if origin == Origin::New && index >= schema.referenced {
            check_new(schema, name, &definition.body, budget)?;
        }
    }
    Ok(())
}

/// The rules that older releases of Avro, or other registries, do not enforce.
fn check_new(schema: &Schema, name: &str, body: &Body, budget: &Budget<'_>) -> Result<()> {
    name.rsplit('.').skip(1).try_for_each(|part| check_name("namespace", part, budget))?;
    check_name("name", split(name).1, budget)?;
    match body {
        Body::Fixed { .. } => {}
        Body::Enum { symbols, default } => {
            symbols.iter().try_for_each(|symbol| check_name("name", symbol, budget))?;
            if let Some(default) = default.as_ref().filter(|default| !symbols.contains(*default)) {
                budget.report(
                    "enum default",
                    format!("the default {default:.200} is not a symbol of the enum {name}"),
                )?;
            }
        }
        Body::Record { fields, .. } => {
            for (field_name, field) in fields {
                check_name("name", field_name, budget)?;
                let Some(default) = &field.default else { continue };
                let message = match is_value(schema, &field.kind, default, budget) {
                    Ok(true) => continue,
                    Ok(false) => {
                        let (default, kind) = (default.to_string(), schema.label(&field.kind));
                        format!(
                            "the default {default:.200} of {name}.{field_name:.200} is not a valid {kind}"
                        )
                    }
                    // The default contains itself.
                    Err(Error::Limit(message)) => message,
                    Err(error) => return Err(error),
                };
                budget.report("default", message)?;
            }
        }
    }
    Ok(())
}

fn check_type(schema: &Schema, kind: &Type) -> Result<()> {
    match kind {
        Type::Named { name, .. } if schema.named(kind).is_none() => {
            reject!("the type {name} is undefined; define it, or add a reference")
        }
        Type::Primitive(..) | Type::Named { .. } => Ok(()),
        Type::Array(inner, _) | Type::Map(inner, _) => check_type(schema, inner),
        Type::Union(branches) => {
            let mut labels = BTreeSet::new();
            for branch in branches {
                if matches!(branch, Type::Union(_)) || !labels.insert(schema.label(branch)) {
                    reject!("a union cannot contain another {}", schema.label(branch));
                }
                check_type(schema, branch)?;
            }
            Ok(())
        }
    }
}

fn check_name(rule: &str, name: &str, budget: &Budget<'_>) -> Result<()> {
    let is_word = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    if !is_word || !name.starts_with(|c: char| !c.is_ascii_digit()) {
        budget.report(
            rule,
            format!("the name \"{name:.200}\" does not match [A-Za-z_][A-Za-z0-9_]*"),
        )?;
    }
    Ok(())
}

/// Whether `value` is a valid default for the type.
pub(super) fn is_value(
    schema: &Schema,
    kind: &Type,
    value: &Json,
    budget: &Budget<'_>,
) -> Result<bool> {
    let _level = budget.nest()?;
    let is_value = |kind, value| is_value(schema, kind, value, budget);

    match (kind, schema.body(kind), value) {
        // Avro's Java parser takes a type for a record until it has read its definition.
        (Type::Named { is_forward: true, .. }, _, Json::String(_)) => Ok(false),
        (Type::Primitive("null", _), _, Json::Null)
        | (Type::Primitive("boolean", _), _, Json::Bool(_))
        | (Type::Primitive("float" | "double", _), _, Json::Number(_))
        | (Type::Primitive("string" | "bytes", _), _, Json::String(_))
        | (_, Some(Body::Enum { .. } | Body::Fixed { .. }), Json::String(_)) => Ok(true),
        (Type::Primitive("float" | "double", _), _, Json::String(text)) => {
            Ok(["NaN", "Infinity", "-Infinity"].contains(&text.as_str()))
        }
        (Type::Primitive("int", _), ..) => Ok(value.number::<i32>().is_some()),
        (Type::Primitive("long", _), ..) => Ok(value.number::<i64>().is_some()),
        (Type::Array(inner, _), _, Json::Array(items)) => {
            all(items.iter().map(|item| is_value(inner, item)))
        }
        (Type::Map(inner, _), _, Json::Object(members)) => {
            all(members.values().map(|item| is_value(inner, item)))
        }
        (Type::Union(branches), ..) => {
            let fits_no_branch = all(branches.iter().map(|branch| Ok(!is_value(branch, value)?)))?;
            Ok(!fits_no_branch)
        }
        (_, Some(Body::Record { fields, .. }), Json::Object(members)) => {
            all(fields.iter().map(|(name, field)| {
                let value = members.get(name).or(field.default.as_ref());
                value.map_or(Ok(false), |value| is_value(&field.kind, value))
            }))
        }
        _ => Ok(false),
    }
}

fn all(mut results: impl Iterator<Item = Result<bool>>) -> Result<bool> {
    results.find(|result| *result != Ok(true)).unwrap_or(Ok(true))
}
