//! Converts a `FileDescriptorProto`, which the Python, JavaScript and .NET clients send, to a syntax tree.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::{DescriptorPool, DynamicMessage, Kind, Value as Dynamic};

use super::ast::{
    Constant, Enum, Extend, FIELD_NUMBER_MAX, Field, File, Import, Message, Method, Oneof, Options,
    Reserved, Service, TypeName, Value, map_entry_option,
};
use super::lexer::unquote;
use crate::budget::{Budget, Error, Result, reject};
use crate::records::protobuf_limits;

const TYPE_GROUP: i64 = 10;
const LABEL_REQUIRED: i64 = 2;
const LABEL_REPEATED: i64 = 3;

/// A message of `descriptor.proto`. The generated types would drop the extensions in its options.
#[derive(Clone, Copy)]
struct Node<'a>(&'a DynamicMessage);

/// Keeps only the options that `pool` defines.
pub(super) fn decode(bytes: &[u8], pool: &DescriptorPool, budget: &Budget<'_>) -> Result<File> {
    budget.allocate(bytes.len())?;
    let Some(kind) = pool.get_message_by_name("google.protobuf.FileDescriptorProto") else {
        reject!("internal error: descriptor.proto is missing")
    };
    let invalid = |error| {
        Error::Invalid(format!(
            "the schema is neither Protobuf text nor a descriptor in Base64: {error}"
        ))
    };
    let decoded = protobuf_limits::Budget::new().decode(kind, bytes, 0).map_err(invalid)?;
    let node = Node(&decoded);
    node.children("message_type").try_for_each(Node::check_groups)?;
    let indexes =
        |field| node.list(field).iter().filter_map(Dynamic::as_i32).collect::<BTreeSet<_>>();
    let modifiers =
        [("public ", indexes("public_dependency")), ("weak ", indexes("weak_dependency"))];
    let imports = node.texts("dependency").into_iter().zip(0..).map(|(path, index)| {
        let modifier = modifiers.iter().find(|(_, indexes)| indexes.contains(&index));
        Import { modifier: modifier.map_or("", |(modifier, _)| modifier), path }
    });
    let syntax = node.text("syntax");
    Ok(File {
        body: node.scope("message_type", syntax == "proto3"),
        syntax: Some(syntax).filter(|syntax| !syntax.is_empty()),
        package: node.text("package"),
        imports: imports.collect(),
        services: node.children("service").map(Node::service).collect(),
    })
}

impl<'a> Node<'a> {
    /// `None` for a field that is not set, whose default the library returns as an owned value.
    fn get(self, field: &str) -> Option<&'a Dynamic> {
        match self.0.get_field_by_name(field)? {
            Cow::Borrowed(value) => Some(value),
            Cow::Owned(_) => None,
        }
    }

    fn text(self, field: &str) -> String {
        self.get(field).and_then(Dynamic::as_str).unwrap_or_default().to_owned()
    }

    fn number(self, field: &str) -> i64 {
        self.get(field)
            .and_then(|value| value.as_i32().or(value.as_enum_number()))
            .unwrap_or_default()
            .into()
    }

    fn is_set(self, field: &str) -> bool {
        self.get(field).and_then(Dynamic::as_bool) == Some(true)
    }

    fn list(self, field: &str) -> &'a [Dynamic] {
        self.get(field).and_then(Dynamic::as_list).unwrap_or_default()
    }

    fn texts(self, field: &str) -> Vec<String> {
        self.list(field).iter().filter_map(Dynamic::as_str).map(str::to_owned).collect()
    }

    fn children(self, field: &str) -> impl Iterator<Item = Node<'a>> + use<'a> {
        self.list(field).iter().filter_map(Dynamic::as_message).map(Node)
    }

    fn options(self) -> Options {
        self.get("options").and_then(Dynamic::as_message).map(members).unwrap_or_default()
    }

    /// Converts a message or a file, whose messages are in the field `nested`.
    fn scope(self, nested: &str, is_proto3: bool) -> Message {
        let oneof = |node: Node<'_>| Oneof {
            name: node.text("name"),
            options: node.options(),
            fields: Vec::new(),
        };
        let extension_range =
            |node: Node<'_>| (vec![node.range(1, FIELD_NUMBER_MAX)], node.options());
        let mut message = Message {
            name: self.text("name"),
            options: self.options(),
            reserved: self.reserved(1, FIELD_NUMBER_MAX),
            extension_ranges: self.children("extension_range").map(extension_range).collect(),
            oneofs: self.children("oneof_decl").map(oneof).collect(),
            messages: self
                .children(nested)
                .map(|node| node.scope("nested_type", is_proto3))
                .collect(),
            enums: self.children("enum_type").map(Node::enumeration).collect(),
            ..Message::default()
        };
        for node in self.children("field") {
            let field = node.field(is_proto3, &mut message.messages);
            // The compiler puts each optional field of proto3 in a oneof that the schema's text does not have.
            let index = if node.is_set("proto3_optional") {
                None
            } else {
                node.get("oneof_index").and_then(Dynamic::as_i32)
            };
            match index.and_then(|index| message.oneofs.get_mut(usize::try_from(index).ok()?)) {
                Some(oneof) => oneof.fields.push(Field { label: None, ..field }),
                None => message.fields.push(field),
            }
        }
        message.oneofs.retain(|oneof| !oneof.fields.is_empty());
        for node in self.children("extension") {
            let (field, target) =
                (node.field(is_proto3, &mut message.messages), node.text("extendee"));
            match message.extends.last_mut().filter(|last| last.target.written == target) {
                Some(last) => last.fields.push(field),
                None => message
                    .extends
                    .push(Extend { target: TypeName::new(target), fields: vec![field] }),
            }
        }
        message
    }

    /// A stored text numbers its groups after its messages, while the client numbers them as the descriptor does.
    fn check_groups(self) -> Result<()> {
        let groups: BTreeSet<_> = self
            .children("field")
            .chain(self.children("extension"))
            .filter(|field| field.number("type") == TYPE_GROUP)
            .filter_map(|field| field.text("type_name").rsplit('.').next().map(str::to_owned))
            .collect();
        let mut follows_group = false;
        for nested in self.children("nested_type") {
            let name = nested.text("name");
            if groups.contains(&name) {
                follows_group = true;
            } else if follows_group && !nested.options().contains(&map_entry_option()) {
                reject!(
                    "the nested message {name:.200} follows a group, so its records would be read as another message; declare it before the groups"
                );
            }
            nested.check_groups()?;
        }
        Ok(())
    }

    /// A group takes its body out of `siblings`.
    fn field(self, is_proto3: bool, siblings: &mut Vec<Message>) -> Field {
        let kind = prost_reflect::prost_types::field_descriptor_proto::Type::try_from(
            self.number("type") as i32,
        );
        let kind =
            kind.map_or("", |kind| kind.as_str_name()).trim_start_matches("TYPE_").to_lowercase();
        let mut options = self.options();
        if self.get("default_value").is_some() {
            let (text, mut bytes) = (self.text("default_value"), Vec::new());
            let value = match &*kind {
                "string" => Value::Text(text.into_bytes()),
                "bytes" if unquote(&format!("\"{text}\""), &mut bytes).is_some() => {
                    Value::Text(bytes)
                }
                _ => Value::Word(text),
            };
            options.push(("default".to_owned(), value));
        }
        options.extend(
            self.get("json_name").map(|_| {
                ("json_name".to_owned(), Value::Text(self.text("json_name").into_bytes()))
            }),
        );
        let type_name = self.text("type_name");
        let group = if kind == "group" { type_name.rsplit('.').next() } else { None };
        let group = group.and_then(|name| siblings.iter().position(|sibling| sibling.name == name));
        let group = group.map(|index| Box::new(siblings.remove(index)));
        Field {
            label: match self.number("label") {
                LABEL_REQUIRED => Some("required"),
                LABEL_REPEATED => Some("repeated"),
                _ => (!is_proto3 || self.is_set("proto3_optional")).then_some("optional"),
            },
            key: None,
            kind: TypeName::new(if type_name.is_empty() { kind } else { type_name }),
            name: group.as_ref().map_or_else(|| self.text("name"), |group| group.name.clone()),
            number: self.number("number"),
            options,
            group,
        }
    }

    fn enumeration(self) -> Enum {
        let constant = |node: Node<'_>| Constant {
            name: node.text("name"),
            number: node.number("number"),
            options: node.options(),
        };
        let constants = self.children("value").map(constant).collect();
        Enum {
            name: self.text("name"),
            options: self.options(),
            reserved: self.reserved(0, i32::MAX.into()),
            constants,
        }
    }

    fn reserved(self, excess: u8, max: i64) -> Vec<Vec<Reserved>> {
        let ranges = self.children("reserved_range").map(|node| node.range(excess, max));
        ranges
            .chain(self.texts("reserved_name").into_iter().map(Reserved::Name))
            .map(|one| vec![one])
            .collect()
    }

    /// The stored end lies `excess` after the last number.
    fn range(self, excess: u8, max: i64) -> Reserved {
        Reserved::Range(
            self.number("start"),
            Some(self.number("end") - i64::from(excess)).filter(|end| *end < max),
        )
    }

    fn service(self) -> Service {
        let method = |node: Node<'_>| {
            let types = [("input_type", "client_streaming"), ("output_type", "server_streaming")];
            let types =
                types.map(|(kind, stream)| (TypeName::new(node.text(kind)), node.is_set(stream)));
            Method { name: node.text("name"), types, options: node.options() }
        };
        Service {
            name: self.text("name"),
            options: self.options(),
            methods: self.children("method").map(method).collect(),
        }
    }
}

fn members(message: &DynamicMessage) -> Options {
    let fields = message
        .fields()
        .map(|(field, found)| (field.name().to_owned(), value(found, &field.kind())));
    let extensions = message
        .extensions()
        .map(|(field, found)| (format!("({})", field.full_name()), value(found, &field.kind())));
    fields.chain(extensions).collect()
}

fn value(found: &Dynamic, kind: &Kind) -> Value {
    match found {
        Dynamic::String(text) => Value::Text(text.clone().into_bytes()),
        Dynamic::Bytes(bytes) => Value::Text(bytes.to_vec()),
        Dynamic::Message(message) => Value::Map(members(message)),
        Dynamic::List(items) => Value::List(items.iter().map(|item| value(item, kind)).collect()),
        Dynamic::Map(entries) => {
            let entries = BTreeMap::from_iter(entries).into_iter().map(|(key, item)| {
                Value::Map(vec![
                    ("key".to_owned(), value(&key.clone().into(), kind)),
                    ("value".to_owned(), value(item, kind)),
                ])
            });
            Value::List(entries.collect())
        }
        Dynamic::EnumNumber(number) => {
            let constant = kind.as_enum().and_then(|kind| kind.get_value(*number));
            Value::Word(
                constant.map_or_else(|| number.to_string(), |constant| constant.name().to_owned()),
            )
        }
        scalar => Value::Word(scalar.to_string()),
    }
}
