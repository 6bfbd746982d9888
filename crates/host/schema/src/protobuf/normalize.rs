//! Rewrites a linked `.proto` file so that its source text and its descriptor give the same result. Messages keep
//! their indexes, because records name them by index.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::DescriptorPool;

use super::ast::{Extend, Field, File, Message, Options, Reserved, TypeName, Value, camel_case};
use super::custom_options;
use super::lexer::integer;
use super::link::Symbols;
use super::serialize::entry_name;
use crate::schema::Form;

/// The longest option name that is repeated for each member of its value.
const FLATTENED_BYTES_MAX: usize = 128;

pub(super) struct Normalizer<'a> {
    pub(super) symbols: &'a Symbols,
    pub(super) form: Form,
    /// The types of the custom options, for [`Form::Comparable`].
    pub(super) pool: Option<&'a DescriptorPool>,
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
        // Groups are numbered after the messages, in the order of their fields.
        let groups = message.nested().len() - message.messages.len();
        let may_reorder_fields = groups < 2;
        if groups == 0 {
            // Only the trailing entry types become maps: removing any other would renumber the messages after it.
            let entries = map_entries(scope, message);
            let trailing = (0..message.messages.len())
                .rev()
                .map_while(|at| Some((at, *entries.get(&at)?)))
                .collect();
            collapse_maps(message, &trailing);
        }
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
            if may_reorder_fields {
                fields.sort_by_key(|field| field.number);
            }
            for field in fields {
                make_absolute(&mut field.kind);
                if self.form == Form::Comparable {
                    let default = Value::Text(camel_case(&field.name).into_bytes());
                    field.options.retain(|(name, value)| name != "json_name" || *value != default);
                }
            }
        }
        if may_reorder_fields {
            message.oneofs.sort_by_key(|oneof| oneof.fields.first().map(|field| field.number));
        }
        split_and_sort(&mut message.reserved);
        let plain = message.extension_ranges.extract_if(.., |(_, options)| options.is_empty());
        let mut plain = plain.map(|(ranges, _)| ranges).collect();
        split_and_sort(&mut plain);
        message.extension_ranges.extend(plain.into_iter().map(|ranges| (ranges, Options::new())));
        for enumeration in &mut message.enums {
            split_and_sort(&mut enumeration.reserved);
            // The first constant is the default, so it stays in place.
            let sorted = enumeration.constants.get_mut(1..).unwrap_or_default();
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
        if let Some(pool) = self.pool {
            *options = custom_options::unify(std::mem::take(options), pool);
        }
        if self.form == Form::Comparable {
            for (name, value) in merge(std::mem::take(options)) {
                flatten(name, value, options);
            }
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

/// Also collapses the entry types that precede other messages.
pub(super) fn drop_map_entries(scope: &str, message: &mut Message) {
    collapse_maps(message, &map_entries(scope, message));
    for nested in message.nested_mut() {
        drop_map_entries(&format!("{scope}.{}", nested.name), nested);
    }
}

/// The indexes of the nested messages that a compiler would generate for a map, each with the index of its field.
fn map_entries(scope: &str, message: &Message) -> BTreeMap<usize, usize> {
    let fields = message.fields.iter().enumerate();
    let repeated: BTreeMap<_, _> = fields
        .filter(|(_, field)| field.label == Some("repeated") && field.group.is_none())
        .map(|(at, field)| (field.kind.resolved(), (at, field)))
        .collect();
    let is_plain = |field: &Field, name: &str, number| {
        let json_name = ("json_name".to_owned(), Value::Text(name.into()));
        (&*field.name, field.number) == (name, number)
            && matches!(field.label, None | Some("optional"))
            && field.key.is_none()
            && field.options.iter().all(|option| *option == json_name)
    };
    let entries = message.messages.iter().enumerate().filter_map(|(index, nested)| {
        let [key, value] = nested.map_entry()?;
        let (at, field) = repeated.get(&*format!("{scope}.{}", nested.name))?;
        let is_generated = nested.name == entry_name(field)
            && is_plain(key, "key", 1)
            && is_plain(value, "value", 2)
            && nested.options.len() == 1
            && nested.oneofs.is_empty()
            && nested.enums.is_empty()
            && nested.nested().is_empty();
        is_generated.then_some((index, *at))
    });
    entries.collect()
}

/// Replaces some of the [`map_entries`] with `map<K, V>`.
fn collapse_maps(message: &mut Message, entries: &BTreeMap<usize, usize>) {
    for (index, nested) in std::mem::take(&mut message.messages).into_iter().enumerate() {
        match entries.get(&index).and_then(|at| message.fields.get_mut(*at)).zip(nested.map_entry())
        {
            Some((field, [key, value])) => {
                (field.label, field.key, field.kind) =
                    (None, Some(key.kind.written.clone()), value.kind.clone());
            }
            None => message.messages.push(nested),
        }
    }
}

/// Spells `(a) = { b: 1 }` as `(a).b = 1`.
fn flatten(name: String, value: Value, options: &mut Options) {
    match value {
        Value::Map(members) if !members.is_empty() && name.len() <= FLATTENED_BYTES_MAX => {
            for (key, value) in members {
                flatten(format!("{name}.{key}"), value, options);
            }
        }
        value => options.push((name, value)),
    }
}

/// Sorts members, and joins those of one name in a list.
pub(super) fn merge(members: Options) -> Options {
    let mut merged = BTreeMap::<String, Vec<Value>>::new();
    for (key, value) in members {
        merged.entry(key).or_default().extend(if let Value::List(items) = value {
            items
        } else {
            vec![value]
        });
    }
    let unwrap =
        |values: Vec<Value>| <[Value; 1]>::try_from(values).map_or_else(Value::List, |[only]| only);
    merged.into_iter().map(|(key, values)| (key, unwrap(values))).collect()
}

fn normalize_value(value: &mut Value) {
    match value {
        Value::Word(word) => match (integer(word), word.parse::<f64>()) {
            (_, Ok(number)) if number == 0.0 => *word = number.to_string(), // keeps the sign
            (Some(number), _) => *word = number.to_string(),
            (_, Ok(number)) if number.fract() == 0.0 && number.abs() < 1e15 => {
                *word = number.to_string()
            }
            (_, Ok(number)) if number.is_finite() => *word = format!("{number:?}"),
            _ => {}
        },
        Value::Text(_) => {}
        Value::List(items) => items.iter_mut().for_each(normalize_value),
        Value::Map(members) => {
            members.iter_mut().for_each(|(_, value)| normalize_value(value));
            *members = merge(std::mem::take(members));
        }
    }
}
