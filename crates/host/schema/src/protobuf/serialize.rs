//! Converts a linked syntax tree to a `FileDescriptorProto`, in linear time. The numbers are those of `descriptor.proto`.

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};

use super::ast::{
    Enum, FIELD_NUMBER_MAX, Field, File, Message, Reserved, SCALARS, Service, TypeName, camel_case,
    map_entry_option,
};
use super::link::{Symbol, Symbols};
use super::options;
use super::wire::Wire;

struct Serializer<'a> {
    symbols: &'a Symbols,
    is_proto3: bool,
}

/// Where a field is declared.
#[derive(Clone, Copy)]
enum Place<'a> {
    Message,
    Oneof(i64),
    /// In the oneof that stands for proto3's `optional`.
    Optional(i64),
    Extension(&'a TypeName),
}

pub(super) fn serialize(name: &str, file: &File, symbols: &Symbols) -> Vec<u8> {
    let this = Serializer { symbols, is_proto3: file.is_proto3() };
    let scope = file.scope();
    let body = &file.body;
    let imports = |modifier| {
        (0..)
            .zip(&file.imports)
            .filter(move |(_, import)| import.modifier == modifier)
            .map(|(index, _)| index)
    };
    Wire::named(name)
        .bytes(2, Some(&file.package).filter(|package| !package.is_empty()))
        .bytes(3, file.imports.iter().map(|import| &import.path))
        .bytes(4, body.nested().into_iter().map(|message| this.message(&scope, message)))
        .bytes(5, body.enums.iter().map(enumeration))
        .bytes(6, file.services.iter().map(service))
        .bytes(7, this.extensions(&scope, body))
        .bytes(8, options::encode("File", &body.options))
        .numbers(10, imports("public "))
        .numbers(11, imports("weak "))
        .bytes(12, this.is_proto3.then_some("proto3"))
        .0
}

impl Serializer<'_> {
    fn message(&self, outer: &str, message: &Message) -> Wire {
        let scope = &format!("{outer}.{}", message.name);
        let mut oneofs: Vec<_> = message
            .oneofs
            .iter()
            .map(|oneof| {
                Wire::named(&oneof.name).bytes(2, options::encode("Oneof", &oneof.options))
            })
            .collect();
        let prefix = synthetic_oneof_prefix(message);
        let mut fields = Vec::new();
        for field in &message.fields {
            let is_optional = self.is_proto3 && field.label == Some("optional");
            if is_optional {
                fields.push((field, Place::Optional(oneofs.len() as i64)));
                oneofs.push(Wire::named(&format!("{prefix}_{}", field.name)));
            } else {
                fields.push((field, Place::Message));
            }
        }
        for (index, oneof) in (0..).zip(&message.oneofs) {
            fields.extend(oneof.fields.iter().map(|field| (field, Place::Oneof(index))));
        }
        Wire::named(&message.name)
            .bytes(2, fields.into_iter().map(|(field, place)| self.field(scope, field, place)))
            .bytes(3, message.nested().into_iter().map(|nested| self.message(scope, nested)))
            // The entry types of maps follow the other messages, whose indexes in records must stay the same.
            .bytes(
                3,
                message
                    .fields
                    .iter()
                    .filter_map(map_entry)
                    .map(|entry| self.message(scope, &entry)),
            )
            .bytes(4, message.enums.iter().map(enumeration))
            .bytes(
                5,
                message
                    .extension_ranges
                    .iter()
                    .flat_map(|(list, _)| ranges(list, 1, FIELD_NUMBER_MAX)),
            )
            .bytes(6, self.extensions(scope, message))
            .bytes(7, options::encode("Message", &message.options))
            .bytes(8, oneofs)
            .bytes(9, message.reserved.iter().flat_map(|list| ranges(list, 1, FIELD_NUMBER_MAX)))
            .bytes(10, names(&message.reserved))
    }

    fn extensions(&self, scope: &str, message: &Message) -> impl Iterator<Item = Wire> {
        message.extends.iter().flat_map(move |extend| {
            extend
                .fields
                .iter()
                .map(move |field| self.field(scope, field, Place::Extension(&extend.target)))
        })
    }

    /// A field's type, unless it is unknown, and the name of a type that is not a scalar.
    fn field_type(&self, scope: &str, field: &Field) -> (Option<Type>, Option<String>) {
        let is_map = field.key.is_some();
        if is_map {
            return (Some(Type::Message), Some(format!("{scope}.{}", entry_name(field))));
        }
        let name = field.kind.resolved();
        if SCALARS.contains(&name) {
            return (Type::from_str_name(&format!("TYPE_{}", name.to_uppercase())), None);
        }
        if field.group.is_some() {
            return (Some(Type::Group), Some(name.to_owned()));
        }
        let kind = self
            .symbols
            .get(name)
            .map(|symbol| if symbol == Symbol::Enum { Type::Enum } else { Type::Message });
        (kind, Some(name.to_owned()))
    }

    fn field(&self, scope: &str, field: &Field, place: Place<'_>) -> Wire {
        let (kind, type_name) = self.field_type(scope, field);
        let label = match (field.label, &field.key) {
            (Some("repeated"), _) | (_, Some(_)) => Label::Repeated,
            (Some("required"), _) => Label::Required,
            _ => Label::Optional,
        };
        let (extended, oneof) = match place {
            Place::Message => (None, None),
            Place::Oneof(index) | Place::Optional(index) => (None, Some(index)),
            Place::Extension(target) => (Some(target.resolved()), None),
        };
        let name =
            if field.group.is_some() { field.name.to_lowercase() } else { field.name.clone() };
        Wire::named(&name)
            .bytes(2, extended)
            .numbers(3, [field.number])
            .numbers(4, [label as i64])
            .numbers(5, kind.map(|kind| kind as i64))
            .bytes(6, type_name)
            .bytes(7, options::attribute(field, "default"))
            .bytes(8, options::encode("Field", &field.options))
            .numbers(9, oneof)
            .bytes(10, options::attribute(field, "json_name"))
            .numbers(17, matches!(place, Place::Optional(_)).then_some(1))
    }
}

/// Like protoc, prepends an X to the names of synthetic oneofs as often as a name of the message might collide with them.
fn synthetic_oneof_prefix(message: &Message) -> String {
    let names_in_use =
        message.members().flat_map(|(oneof, field)| oneof.into_iter().chain([&*field.name]));
    let prefix_lengths = names_in_use.filter_map(|name| {
        let rest = name.trim_start_matches('X');
        rest.starts_with('_').then_some(name.len() - rest.len())
    });
    "X".repeat(prefix_lengths.max().map_or(0, |length| length.min(8) + 1))
}

pub(super) fn entry_name(map: &Field) -> String {
    camel_case(&format!("_{}_entry", map.name))
}

fn map_entry(field: &Field) -> Option<Message> {
    let part = |name: &str, number, kind| Field {
        kind,
        name: name.to_owned(),
        number,
        ..Field::default()
    };
    let fields = vec![
        part("key", 1, TypeName::new(field.key.as_ref()?)),
        part("value", 2, field.kind.clone()),
    ];
    Some(Message {
        name: entry_name(field),
        options: vec![map_entry_option()],
        fields,
        ..Message::default()
    })
}

fn enumeration(enumeration: &Enum) -> Wire {
    let constants = enumeration.constants.iter().map(|constant| {
        Wire::named(&constant.name)
            .numbers(2, [constant.number])
            .bytes(3, options::encode("EnumValue", &constant.options))
    });
    Wire::named(&enumeration.name)
        .bytes(2, constants)
        .bytes(3, options::encode("Enum", &enumeration.options))
        .bytes(4, enumeration.reserved.iter().flat_map(|list| ranges(list, 0, i32::MAX.into())))
        .bytes(5, names(&enumeration.reserved))
}

fn service(service: &Service) -> Wire {
    let methods = service.methods.iter().map(|method| {
        let [(request, streams_requests), (response, streams_responses)] = &method.types;
        Wire::named(&method.name)
            .bytes(2, [request.resolved()])
            .bytes(3, [response.resolved()])
            .bytes(4, options::encode("Method", &method.options))
            .numbers(5, streams_requests.then_some(1))
            .numbers(6, streams_responses.then_some(1))
    });
    Wire::named(&service.name)
        .bytes(2, methods)
        .bytes(3, options::encode("Service", &service.options))
}

/// The stored end lies `excess` after the last number.
fn ranges(list: &[Reserved], excess: u8, max: i64) -> impl Iterator<Item = Wire> {
    list.iter().filter_map(move |reserved| {
        let Reserved::Range(start, end) = reserved else { return None };
        Some(
            Wire::default()
                .numbers(1, [*start])
                .numbers(2, [end.unwrap_or(max).min(max) + i64::from(excess)]),
        )
    })
}

fn names(statements: &[Vec<Reserved>]) -> impl Iterator<Item = &String> {
    statements.iter().flatten().filter_map(|reserved| match reserved {
        Reserved::Name(name) => Some(name),
        Reserved::Range(..) => None,
    })
}
