//! Avro schemas, with the results of Apache Avro's Java library. The `apache-avro` crate differs from it in aliases,
//! references and decimals, and does not keep the order of properties.

mod compatibility;
mod encode;
pub(crate) mod layout;
pub(crate) mod logical;
mod parse;
mod print;
mod validate;

use std::collections::BTreeSet;

use indexmap::{IndexMap, IndexSet};

pub(crate) use self::compatibility::check;
pub(crate) use self::encode::encode;
pub(crate) use self::parse::parse;
pub(crate) use self::print::print;
use crate::json::Json;

pub(crate) struct Schema {
    root: Type,
    /// The named types by full name. Those of the references come first.
    definitions: IndexMap<String, Definition>,
    /// The number of definitions in the references.
    referenced: usize,
}

enum Type {
    Primitive(&'static str, Properties),
    Array(Box<Type>, Properties),
    Map(Box<Type>, Properties),
    Union(Vec<Type>),
    /// A full name. If it was written without a namespace, it may also name a type that has none.
    Named {
        name: String,
        is_relative: bool,
        /// Whether the name precedes its definition.
        is_forward: bool,
    },
}

/// The attributes that the specification does not define, and logical types.
type Properties = Vec<(String, Json)>;

struct Definition {
    doc: Option<String>,
    /// Full names.
    aliases: IndexSet<String>,
    properties: Properties,
    body: Body,
}

enum Body {
    Record { fields: IndexMap<String, Field>, is_error: bool },
    Enum { symbols: IndexSet<String>, default: Option<String> },
    Fixed { size: i32 },
}

struct Field {
    kind: Type,
    doc: Option<String>,
    default: Option<Json>,
    /// `None` for ascending.
    order: Option<&'static str>,
    aliases: Vec<String>,
    properties: Properties,
}

/// A named type, as a lookup finds it.
#[derive(Clone, Copy)]
struct Named<'a> {
    index: usize,
    name: &'a str,
    definition: &'a Definition,
}

impl Schema {
    pub(crate) fn field_names(&self) -> BTreeSet<&str> {
        let Some(Body::Record { fields, .. }) = self.body(&self.root) else {
            return BTreeSet::new();
        };
        fields.keys().map(String::as_str).collect()
    }

    fn named(&self, kind: &Type) -> Option<Named<'_>> {
        let Type::Named { name, is_relative, .. } = kind else { return None };
        let bare = || if *is_relative { self.definitions.get_full(split(name).1) } else { None };
        let (index, name, definition) = self.definitions.get_full(name).or_else(bare)?;
        Some(Named { index, name, definition })
    }

    fn body(&self, kind: &Type) -> Option<&Body> {
        Some(&self.named(kind)?.definition.body)
    }

    /// The name that distinguishes a type from the other branches of a union.
    fn label<'a>(&'a self, kind: &'a Type) -> &'a str {
        match kind {
            Type::Primitive(name, _) => name,
            Type::Array(..) => "array",
            Type::Map(..) => "map",
            Type::Union(_) => "union",
            Type::Named { name, .. } => self.named(kind).map_or(name, |named| named.name),
        }
    }
}

impl Body {
    const fn keyword(&self) -> &'static str {
        match self {
            Self::Record { is_error: true, .. } => "error",
            Self::Record { .. } => "record",
            Self::Enum { .. } => "enum",
            Self::Fixed { .. } => "fixed",
        }
    }
}

const PRIMITIVES: [&str; 8] =
    ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];

/// Splits a full name into its namespace and its simple name.
fn split(name: &str) -> (&str, &str) {
    name.rsplit_once('.').unwrap_or(("", name))
}
