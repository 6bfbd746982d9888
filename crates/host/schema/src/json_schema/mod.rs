//! JSON Schema, from draft 4 to 2020-12, as a graph in which each node has the keywords of one type.

mod compatibility;
mod containers;
mod matcher;
mod meta;
mod parse;
mod patterns;
mod references;
mod validate;

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use self::compatibility::check;
pub(crate) use self::parse::parse;
pub use self::patterns::PatternEngine;
pub(crate) use self::validate::validate;
use crate::json::Json;
use crate::schema::Form;

/// An index into [`Schema::nodes`].
type Id = usize;
const ROOT: Id = 0;

pub(crate) struct Schema {
    document: Json,
    nodes: Vec<Node>,
    with_default: BTreeSet<Id>,
    /// The nodes whose type only their keywords imply. They accept the values of all other types.
    /// A [`Node::Const`] in this set stands for an unresolved `$ref`, and holds its text.
    untyped: BTreeSet<Id>,
    /// The keywords of each node that the graph does not represent.
    unsupported: BTreeMap<Id, Vec<&'static str>>,
    /// Whether a `$ref` names several subschemas. Their order then decides.
    pub(crate) is_ambiguous: bool,
}

enum Node {
    Any,
    Never,
    Null,
    Boolean,
    String {
        length: Bounds,
        pattern: Option<String>,
    },
    Number(Box<Number>),
    Object(Box<Object>),
    Array(Box<Array>),
    /// The [`identity`] of each value.
    Enum(BTreeSet<String>),
    Const(String),
    Not(Id),
    Conditional {
        condition: Option<Id>,
        then: Option<Id>,
        otherwise: Option<Id>,
    },
    Combined(Combination, Vec<Id>),
    /// Never leads to another reference once the schema is parsed.
    Reference(Id),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Combination {
    All,
    Any,
    One,
}

#[derive(Clone, Copy)]
struct Bounds {
    min: Option<f64>,
    max: Option<f64>,
}

struct Number {
    is_integer: bool,
    inclusive: Bounds,
    exclusive: Bounds,
    multiple_of: Option<f64>,
}

struct Object {
    properties: BTreeMap<String, Id>,
    patterns: BTreeMap<String, Id>,
    additional: Additional,
    required: BTreeSet<String>,
    size: Bounds,
    names: Option<Id>,
    dependent_names: BTreeMap<String, BTreeSet<String>>,
    dependent_schemas: BTreeMap<String, Id>,
}

struct Array {
    items: Option<Id>,
    tuple: Vec<Id>,
    additional: Additional,
    size: Bounds,
    is_unique: bool,
    contains: Option<Id>,
}

/// The value of `additionalProperties` or `additionalItems`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Additional {
    Open,
    Closed,
    Schema(Id),
}

impl Schema {
    pub(crate) fn print(&self, form: Form) -> String {
        if !form.is_normalized() || self.is_ambiguous {
            return self.document.to_string();
        }
        let mut document = self.document.clone();
        document.sort();
        document.to_string()
    }

    pub(crate) fn field_names(&self) -> BTreeSet<&str> {
        let Node::Object(object) = self.node(ROOT) else { return BTreeSet::new() };
        object.properties.keys().map(String::as_str).collect()
    }

    fn target(&self, id: Id) -> Id {
        if let Some(Node::Reference(target)) = self.nodes.get(id) { *target } else { id }
    }

    fn node(&self, id: Id) -> &Node {
        self.nodes.get(self.target(id)).unwrap_or(&Node::Any)
    }

    fn has_default(&self, id: Id) -> bool {
        self.with_default.contains(&id) || self.with_default.contains(&self.target(id))
    }
}

impl Node {
    const fn label(&self) -> &'static str {
        match self {
            Self::Any => "schema without constraints",
            Self::Never => "false",
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::String { .. } => "string",
            Self::Number(number) if number.is_integer => "integer",
            Self::Number(_) => "number",
            Self::Object(_) => "object",
            Self::Array(_) => "array",
            Self::Enum(_) => "enum",
            Self::Const(_) => "const",
            Self::Not(_) => "not",
            Self::Conditional { .. } => "if",
            Self::Combined(combination, _) => combination.keyword(),
            Self::Reference(_) => "$ref",
        }
    }
}

impl Combination {
    const fn keyword(self) -> &'static str {
        match self {
            Self::All => "allOf",
            Self::Any => "anyOf",
            Self::One => "oneOf",
        }
    }
}

/// A text that equal values share.
fn identity(value: &Json) -> String {
    let mut value = value.clone();
    value.sort();
    unify_numbers(&mut value);
    value.to_string()
}

/// Gives equal numbers, such as 1 and 1.0, the same digits at every depth.
fn unify_numbers(value: &mut Json) {
    if let (None, Some(number)) = (value.number::<i128>(), value.number::<f64>())
        && number.abs() < 1e18
    {
        *value = Json::Number(if number.fract() == 0.0 {
            number.to_string()
        } else {
            format!("{number:?}")
        });
    }
    match value {
        Json::Array(items) => items.iter_mut().for_each(unify_numbers),
        Json::Object(members) => members.values_mut().for_each(unify_numbers),
        _ => {}
    }
}

/// Allows for the rounding of decimal fractions.
fn is_multiple(value: f64, divisor: f64) -> bool {
    let quotient = value / divisor;
    value == divisor || (quotient - quotient.round()).abs() <= 4.0 * f64::EPSILON * quotient.abs()
}
