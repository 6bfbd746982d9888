//! Builds a request from its schema, with many elements in one array and one element in every other.

use bytes::{BufMut, Bytes};
use ottla_protocol::Uuid;

use ottla_codegen::schema::{Field, Message, Type};

/// The kind of elements in the long array.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Elements {
    /// The same existing topic, partition or group.
    Repeated,
    /// Different names and numbers, most of which do not exist.
    Distinct,
    /// Different ones, while the strings outside of the array have this length.
    BesideLongNames(usize),
}

pub(crate) struct Request<'a> {
    pub(crate) message: &'a Message,
    pub(crate) version: i16,
    /// The field names that lead to the long array.
    pub(crate) array: String,
    pub(crate) count: usize,
    pub(crate) elements: Elements,
    pub(crate) topic_id: Uuid,
}

fn fields<'a>(message: &'a Message, name: &str, version: i16) -> impl Iterator<Item = &'a Field> {
    let found = message.structs.iter().find(|one| one.name == name).unwrap();
    let is_sent = move |field: &&Field| {
        field.tag.is_none() && (field.versions.min..=field.versions.max).contains(&version)
    };
    found.fields.iter().filter(is_sent)
}

/// The paths of the arrays in a struct, at any depth.
pub(crate) fn arrays(message: &Message, name: &str, version: i16) -> Vec<String> {
    let mut paths = Vec::new();
    for field in fields(message, name, version) {
        let element = match &field.ty {
            Type::Array(element) => {
                paths.push(format!(".{}", field.name));
                element
            }
            other => other,
        };
        if let Type::Struct(nested) = element {
            let below = arrays(message, nested, version).into_iter();
            paths.extend(below.map(|path| format!(".{}{path}", field.name)));
        }
    }
    paths
}

impl Request<'_> {
    /// The request with its header, without its size.
    pub(crate) fn frame(&self) -> Bytes {
        let mut out = Vec::new();
        out.put_i16(self.message.key.unwrap());
        out.put_i16(self.version);
        out.put_i32(5);
        out.put_slice(b"\0\x04test");
        if self.is_flexible() {
            out.put_u8(0);
        }
        self.put_struct(&mut out, &self.message.structs[0].name, "", None);
        out.into()
    }

    fn is_flexible(&self) -> bool {
        self.message.flexible.is_some_and(|first| self.version >= first)
    }

    /// `index` is the position in the long array, for the fields inside it.
    fn put_struct(&self, out: &mut Vec<u8>, name: &str, path: &str, index: Option<usize>) {
        for field in fields(self.message, name, self.version) {
            let is_nullable =
                field.null.is_some_and(|null| (null.min..=null.max).contains(&self.version));
            if is_nullable && matches!(field.ty, Type::Struct(_)) {
                out.put_i8(1);
            }
            self.put(out, (field, &field.ty), &format!("{path}.{}", field.name), index);
        }
        if self.is_flexible() {
            out.put_u8(0);
        }
    }

    fn put(
        &self,
        out: &mut Vec<u8>,
        (field, ty): (&Field, &Type),
        path: &str,
        index: Option<usize>,
    ) {
        let distinct = index.filter(|_| self.elements != Elements::Repeated);
        let number = number(field, distinct);
        match ty {
            Type::Bool => out.put_u8((!field.name.contains("Only")).into()),
            Type::Int8 => out.put_i8(number as i8),
            Type::Int16 | Type::Uint16 => out.put_i16(number as i16),
            Type::Int32 | Type::Uint32 => out.put_i32(number as i32),
            Type::Int64 | Type::Float64 => out.put_i64(number),
            Type::Uuid => out
                .put_slice(&distinct.map_or(self.topic_id, |n| Uuid::from_u128(n as u128 + 999)).0),
            Type::Bytes | Type::Records => self.put_length(out, 0, 4),
            Type::String => {
                let name = if field.name.contains("Group") || field.name.contains("Transactional") {
                    "g"
                } else {
                    "t"
                };
                let text = match (distinct, self.elements) {
                    _ if field.name.contains("Member") || field.name.contains("Instance") => {
                        String::new()
                    }
                    (Some(index), _) => format!("{name}{index}"),
                    (None, Elements::BesideLongNames(len)) if name == "g" || !self.has_group() => {
                        name.repeat(len)
                    }
                    (None, _) => name.to_owned(),
                };
                self.put_length(out, text.len(), 2);
                out.put_slice(text.as_bytes());
            }
            Type::Struct(name) => self.put_struct(out, name, path, index),
            Type::Array(element) if path == self.array => {
                self.put_length(out, self.count, 4);
                (0..self.count)
                    .for_each(|index| self.put(out, (field, element), path, Some(index)));
            }
            // An empty list of keys asks for all of them.
            Type::Array(_) if field.name == "ConfigurationKeys" => self.put_length(out, 0, 4),
            Type::Array(element) => {
                self.put_length(out, 1, 4);
                self.put(out, (field, element), path, index);
            }
        }
    }

    /// A long group id is accepted, but a long topic name beside it would end the request early.
    fn has_group(&self) -> bool {
        self.message.structs[0].fields.iter().any(|field| field.name == "GroupId")
    }

    fn put_length(&self, out: &mut Vec<u8>, len: usize, width: usize) {
        if !self.is_flexible() {
            return out.put_uint(len as u64, width);
        }
        let mut rest = len + 1;
        while rest >= 0x80 {
            out.put_u8(rest as u8 | 0x80);
            rest >>= 7;
        }
        out.put_u8(rest as u8);
    }
}

/// A value that lets the request get far into its handler.
fn number(field: &Field, distinct: Option<usize>) -> i64 {
    match &*field.name {
        "ResourceType" | "ResourceTypes" => 2,
        "ReplicaId" | "GenerationIdOrMemberEpoch" | "Timestamp" => -1,
        "NumPartitions" | "ReplicationFactor" | "Acks" => 1,
        name if name.contains("Timeout") => 10_000,
        name if name.contains("Partition") && !name.contains("Bytes") => {
            distinct.unwrap_or(0) as i64
        }
        _ => field.default.as_ref().and_then(|text| text.parse().ok()).unwrap_or(0),
    }
}
