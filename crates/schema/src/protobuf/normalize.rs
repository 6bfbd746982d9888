//! Rewrites a linked `.proto` file so that its source text and its descriptor give the same result. Messages keep
//! their order, because records name them by index.

use std::collections::{BTreeMap, BTreeSet};

use super::ast::{Extend, Field, File, Message, Options, Reserved, TypeName, Value, camel_case};
use super::lexer::integer;
use super::link::Symbols;
use crate::schema::Form;

pub(super) struct Normalizer<'a> {
    pub(super) symbols: &'a Symbols,
    pub(super) form: Form,
}

impl Normalizer<'_> {
    pub(super) fn file(&self, mut file: File) -> File {
        let scope = file.scope();
        file.syntax.take_if(|syntax| syntax == "proto2");
        file.imports = BTreeSet::from_iter(file.imports).into_iter().collect();
        for service in &mut file.services {
            service.edit_options(&mut |options| self.options(&scope, options));
            service
                .methods
                .iter_mut()
                .flat_map(|method| &mut method.types)
                .for_each(|(kind, _)| make_absolute(kind));
        }
        self.message(&scope, &mut file.body);
        file
    }

    fn message(&self, scope: &str, message: &mut Message) {
        collapse_maps(scope, message);
        let mut extends = BTreeMap::<String, Vec<Field>>::new();
        for Extend { target, fields } in message.extends.drain(..) {
            extends.entry(target.resolved().to_owned()).or_default().extend(fields);
        }
        message.extends.extend(
            extends
                .into_iter()
                .map(|(target, fields)| Extend { target: TypeName::new(target), fields }),
        );
        for fields in message.field_lists() {
            fields.sort_by_key(|field| field.number);
            for field in fields {
                make_absolute(&mut field.kind);
                if self.form == Form::Comparable {
                    let default = Value::Text(camel_case(&field.name).into_bytes());
                    field.options.retain(|(name, value)| name != "json_name" || *value != default);
                }
            }
        }
        message.oneofs.sort_by_key(|oneof| oneof.fields.first().map(|field| field.number));
        split_and_sort(&mut message.reserved);
        let plain = message.extension_ranges.extract_if(.., |(_, options)| options.is_empty());
        let mut plain = plain.map(|(ranges, _)| ranges).collect();
        split_and_sort(&mut plain);
        message.extension_ranges.extend(plain.into_iter().map(|ranges| (ranges, Options::new())));
        for enumeration in &mut message.enums {
            split_and_sort(&mut enumeration.reserved);
            // Negative constants come last, because proto3 requires the first one to be 0.
            // The first one is the default in proto2, so a lookup leaves it in place.
            let sorted = enumeration
                .constants
                .get_mut(usize::from(self.form == Form::Comparable)..)
                .unwrap_or_default();
            sorted.sort_by_key(|constant| (constant.number < 0, constant.number));
        }
        message.edit_options(&mut |options| self.options(scope, options));
        message
            .nested_mut()
            .into_iter()
            .for_each(|nested| self.message(&format!("{scope}.{}", nested.name), nested));
    }

    fn options(&self, scope: &str, options: &mut Options) {
        for (name, value) in options.iter_mut() {
            if let Some((extension, path)) =
                name.strip_prefix('(').and_then(|name| name.split_once(')'))
                && let Some(absolute) = self.symbols.resolve(scope, extension, true)
            {
                *name = format!("({}){path}", absolute.trim_start_matches('.'));
            }
            normalize_value(value);
        }
        if self.form == Form::Comparable {
            // A descriptor loses its custom options when it is registered.
            options.retain(|(name, _)| !name.starts_with('(') || name.starts_with("(confluent."));
        }
        options.sort_by(|(a, _), (b, _)| a.trim_start_matches('(').cmp(b.trim_start_matches('(')));
    }
}

fn make_absolute(kind: &mut TypeName) {
    kind.written = kind.resolved().to_owned();
}

fn split_and_sort(statements: &mut Vec<Vec<Reserved>>) {
    let all: BTreeSet<_> = statements.drain(..).flatten().collect();
    statements.extend(all.into_iter().map(|one| vec![one]));
}

/// Replaces the explicit entry types of maps with `map<K, V>`.
fn collapse_maps(scope: &str, message: &mut Message) {
    let entries = message.messages.iter().filter_map(|nested| {
        Some((format!("{scope}.{}", nested.name), (&nested.name, nested.map_entry()?)))
    });
    let entries: BTreeMap<_, _> = entries.collect();
    let mut collapsed = BTreeSet::new();
    for field in message
        .fields
        .iter_mut()
        .filter(|field| field.label == Some("repeated") && field.group.is_none())
    {
        if let Some((name, [key, value])) = entries.get(field.kind.resolved())
            && collapsed.insert((*name).clone())
        {
            (field.label, field.key, field.kind) =
                (None, Some(key.kind.written.clone()), value.kind.clone());
        }
    }
    message.messages.retain(|nested| !collapsed.contains(&nested.name));
}

fn normalize_value(value: &mut Value) {
    match value {
        Value::Word(word) => match (integer(word), word.parse::<f64>()) {
            (Some(number), _) => *word = number.to_string(),
            (_, Ok(number)) if number.fract() == 0.0 && number.abs() < 1e15 => {
                *word = (number + 0.0).to_string()
            }
            (_, Ok(number)) if number.is_finite() => *word = format!("{number:?}"),
            _ => {}
        },
        Value::Text(_) => {}
        Value::List(items) => items.iter_mut().for_each(normalize_value),
        Value::Map(members) => {
            let mut merged = BTreeMap::<String, Vec<Value>>::new();
            for (key, mut value) in members.drain(..) {
                normalize_value(&mut value);
                merged.entry(key).or_default().extend(if let Value::List(items) = value {
                    items
                } else {
                    vec![value]
                });
            }
            let unwrap = |values: Vec<Value>| {
                <[Value; 1]>::try_from(values).map_or_else(Value::List, |[only]| only)
            };
            members.extend(merged.into_iter().map(|(key, values)| (key, unwrap(values))));
        }
    }
}
