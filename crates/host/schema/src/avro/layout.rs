//! The types of a schema with their names and logical types resolved, so that the time to decode a value does not depend
//! on the length of a name or the number of properties.

use super::logical::Logical;
use super::{Body, Definition, Schema, Type};

pub(crate) struct Layout {
    pub(crate) root: Node,
    pub(crate) named: Vec<Node>,
}

pub(crate) enum Node {
    Primitive(&'static str, Option<Logical>),
    Fixed(usize, Option<Logical>),
    Enum(Vec<String>),
    Array(Box<Node>),
    Map(Box<Node>),
    Record(Vec<(String, Node)>),
    /// Each branch has its name in Avro's JSON encoding, unless it is null or the only other branch.
    Union(Vec<(Option<String>, Node)>),
    /// An index into [`Layout::named`].
    Named(usize),
}

impl Layout {
    pub(crate) fn new(schema: &Schema) -> Self {
        let named = schema.definitions.values().map(|definition| define(schema, definition));
        Self { root: node(schema, &schema.root), named: named.collect() }
    }
}

fn define(schema: &Schema, definition: &Definition) -> Node {
    match &definition.body {
        Body::Record { fields, .. } => Node::Record(
            fields.iter().map(|(name, field)| (name.clone(), node(schema, &field.kind))).collect(),
        ),
        Body::Enum { symbols, .. } => Node::Enum(symbols.iter().cloned().collect()),
        Body::Fixed { size } => {
            Node::Fixed(*size as usize, Logical::of_fixed(*size as usize, &definition.properties))
        }
    }
}

fn node(schema: &Schema, kind: &Type) -> Node {
    match kind {
        Type::Primitive(name, properties) => Node::Primitive(name, Logical::of(name, properties)),
        Type::Array(inner, _) => Node::Array(node(schema, inner).into()),
        Type::Map(inner, _) => Node::Map(node(schema, inner).into()),
        Type::Union(branches) => {
            let label = |branch| Some(schema.label(branch)).filter(|label| *label != "null");
            let has_choice = branches.iter().filter_map(label).count() > 1;
            let branch = |branch| {
                let name = if has_choice { label(branch) } else { None };
                (name.map(str::to_owned), node(schema, branch))
            };
            Node::Union(branches.iter().map(branch).collect())
        }
        // The parser rejects an undefined name.
        Type::Named { .. } => {
            Node::Named(schema.named(kind).map_or(usize::MAX, |named| named.index))
        }
    }
}
