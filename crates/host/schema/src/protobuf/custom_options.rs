//! Gives the values of custom options one spelling by their types. A descriptor omits proto3's defaults, rounds floats and
//! does not keep the order of a map, so it would otherwise differ from its own source text.

use prost_reflect::{Cardinality, DescriptorPool, Kind, MessageDescriptor};

use super::ast::{Options, Value};
use super::normalize::merge;

/// The declaration of a field or an extension.
struct Declaration {
    kind: Kind,
    cardinality: Cardinality,
    has_presence: bool,
}

/// The options have absolute names and normalized numbers. What `pool` does not declare keeps its spelling.
pub(super) fn unify(options: Options, pool: &DescriptorPool) -> Options {
    members(options.into_iter().map(|(name, value)| nest(name, value, pool)).collect(), &|name| {
        let found = pool.get_extension_by_name(name.strip_prefix('(')?.strip_suffix(')')?)?;
        Some(Declaration {
            kind: found.kind(),
            cardinality: found.cardinality(),
            has_presence: true,
        })
    })
}

/// Spells `(a).b = 1` as `(a) = { b: 1 }`.
fn nest(name: String, value: Value, pool: &DescriptorPool) -> (String, Value) {
    let is_declared =
        |name: &str| pool.get_extension_by_name(name.trim_start_matches('(')).is_some();
    match name.split_once(").").filter(|(first, path)| is_declared(first) && !path.contains('(')) {
        Some((extension, path)) => {
            let wrap = |value, key: &str| Value::Map(vec![(key.to_owned(), value)]);
            (format!("{extension})"), path.rsplit('.').fold(value, wrap))
        }
        None => (name, value),
    }
}

fn members(members: Options, find: &dyn Fn(&str) -> Option<Declaration>) -> Options {
    let unified = merge(members).into_iter().filter_map(|(name, value)| match find(&name) {
        Some(declared) => Some((name, declared.unify(value)?)),
        None => Some((name, value)),
    });
    merge(unified.collect())
}

impl Declaration {
    /// `None` for a value that a compiler omits.
    fn unify(&self, value: Value) -> Option<Value> {
        let is_repeated = self.cardinality == Cardinality::Repeated;
        let mut items = Vec::new();
        for item in if let Value::List(items) = value { items } else { vec![value] } {
            match (items.last_mut(), item) {
                (Some(Value::Map(first)), Value::Map(more)) if !is_repeated => first.extend(more),
                (_, item) => items.push(item),
            }
        }
        let mut items: Vec<_> = items.into_iter().map(|item| self.item(item)).collect();
        if self.kind.as_message().is_some_and(MessageDescriptor::is_map_entry) {
            items.sort_by(|a, b| map_key(a).cmp(&map_key(b)));
        }
        let omits_default = !is_repeated && !self.has_presence;
        let is_omitted = match &items[..] {
            [] => true,
            [Value::Word(word)] => omits_default && word == "0",
            [Value::Text(text)] => omits_default && text.is_empty(),
            _ => false,
        };
        (!is_omitted).then_some(Value::List(items))
    }

    fn item(&self, value: Value) -> Value {
        match (&self.kind, value) {
            (Kind::Message(message), Value::Map(inner)) => Value::Map(members(inner, &|name| {
                message.get_field_by_name(name).map(|field| Self {
                    kind: field.kind(),
                    cardinality: field.cardinality(),
                    has_presence: field.supports_presence(),
                })
            })),
            (kind, Value::Word(word)) => Value::Word(number(kind, &word).unwrap_or(word)),
            (_, value) => value,
        }
    }
}

fn number(kind: &Kind, word: &str) -> Option<String> {
    Some(match (kind, word) {
        (Kind::Bool, "false" | "False" | "f") => "0".to_owned(),
        (Kind::Bool, "true" | "True" | "t") => "1".to_owned(),
        (Kind::Enum(constants), _) => constants.get_value_by_name(word)?.number().to_string(),
        (Kind::Float, _) => word.parse::<f32>().ok()?.to_string(),
        _ => return None,
    })
}

fn map_key(entry: &Value) -> Option<&[u8]> {
    let Value::Map(members) = entry else { return None };
    match &members.iter().find(|(name, _)| name == "key")?.1 {
        Value::Word(word) => Some(word.as_bytes()),
        Value::Text(text) => Some(text),
        _ => None,
    }
}
