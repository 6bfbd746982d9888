//! Compares two Protobuf schemas: messages by name, and fields by number. Imported messages count only where a field
//! uses them.

use std::collections::{BTreeMap, BTreeSet};

use super::Schema;
use super::ast::{Field, File, Message};
use super::link::Symbol;
use crate::budget::Budget;
use crate::verdict::{Stop, Verdict, violate};

struct Side<'a> {
    schema: &'a Schema,
    /// The messages of all files, by absolute name.
    messages: BTreeMap<String, &'a Message>,
}

struct Checker<'a> {
    reader: Side<'a>,
    writer: Side<'a>,
    /// The reader's and the writer's names of the messages that are still to compare.
    pending: Vec<[&'a str; 2]>,
    seen: BTreeSet<[&'a str; 2]>,
    budget: &'a Budget<'a>,
}

#[derive(PartialEq, Eq)]
enum Encoding<'a> {
    /// One of the scalars that can read each other.
    Scalar(&'a str),
    /// The name without its package.
    Message(&'a str),
}

pub(crate) fn check(reader: &Schema, writer: &Schema, budget: &Budget<'_>) -> Verdict {
    let (package, written) = (&reader.file.package, &writer.file.package);
    if package != written {
        violate!(
            "PACKAGE_CHANGED",
            "the package is \"{package}\" for the reader and \"{written}\" for the writer"
        );
    }
    let (kept, mut written) = (messages(&reader.file), messages(&writer.file));
    written.retain(|_, message| message.map_entry().is_none());
    if let Some(name) = written.keys().find(|name| !kept.contains_key(*name)) {
        let name = name.trim_start_matches('.');
        return Err(Stop::new("MESSAGE_REMOVED", format!("the reader lacks the message {name}"))
            .within(name));
    }
    let pending: Vec<_> = written.keys().rev().map(|name| [name.as_str(); 2]).collect();
    let seen = pending.iter().copied().collect();
    let mut checker =
        Checker { reader: Side::new(reader), writer: Side::new(writer), pending, seen, budget };
    while let Some([name, written]) = checker.pending.pop() {
        if let Some((reader, writer)) =
            checker.reader.messages.get(name).zip(checker.writer.messages.get(written))
        {
            checker
                .message(reader, writer)
                .map_err(|stop| stop.within(name.trim_start_matches('.')))?;
        }
    }
    Ok(())
}

impl<'a> Side<'a> {
    fn new(schema: &'a Schema) -> Self {
        // Of two imports that define a message, the first wins.
        let files = schema.imports.iter().rev().map(|(_, file)| file).chain([&schema.file]);
        Self { schema, messages: files.flat_map(messages).collect() }
    }

    /// The key type if the field is a map, and the type of its values.
    fn types(&self, field: &'a Field) -> (Option<&'a str>, &'a str) {
        match self.messages.get(field.kind.resolved()).and_then(|message| message.map_entry()) {
            Some([key, value]) => (Some(key.kind.resolved()), value.kind.resolved()),
            None => (field.key.as_deref(), field.kind.resolved()),
        }
    }

    fn encoding(&self, kind: &'a str) -> Encoding<'a> {
        Encoding::Scalar(match (self.schema.symbols.get(kind), kind) {
            (Some(Symbol::Message { package_bytes }), _) => {
                return Encoding::Message(kind.get(package_bytes..).unwrap_or(kind));
            }
            (Some(_), _) | (_, "int64" | "uint32" | "uint64" | "bool") => "int32",
            (_, "sint64") => "sint32",
            (_, "sfixed32") => "fixed32",
            (_, "sfixed64") => "fixed64",
            (_, "string") => "bytes",
            _ => kind,
        })
    }
}

impl<'a> Checker<'a> {
    fn message(&mut self, reader: &'a Message, writer: &'a Message) -> Verdict {
        let by_number = |message: &'a Message| {
            message.members().map(|member| (member.1.number, member)).collect::<BTreeMap<_, _>>()
        };
        let (fields, written) = (by_number(reader), by_number(writer));
        let oneofs: BTreeSet<&str> = reader.oneofs.iter().map(|oneof| &*oneof.name).collect();
        for (number, (oneof, field)) in &written {
            self.budget.check_time()?;
            let (name, kept) = (&field.name, fields.get(number));
            if let Some(oneof) = oneof
                && oneofs.contains(oneof)
                && kept.is_none_or(|(now, _)| *now != Some(oneof))
            {
                violate!(
                    "ONEOF_FIELD_REMOVED",
                    "the reader's oneof {oneof} lacks {name} = {number}"
                );
            }
            if kept.is_none() && field.label == Some("required") {
                violate!(
                    "REQUIRED_FIELD_REMOVED",
                    "the reader lacks the required field {name} = {number}"
                );
            }
        }
        for (number, (_, field)) in &fields {
            self.budget.check_time()?;
            if let Some((_, written)) = written.get(number) {
                self.field(field, written).map_err(|stop| stop.within(&field.name))?;
            } else if field.label == Some("required") {
                violate!(
                    "REQUIRED_FIELD_ADDED",
                    "the writer lacks the required field {} = {number}",
                    field.name
                );
            }
        }
        for oneof in &reader.oneofs {
            let known: Vec<_> =
                oneof.fields.iter().filter_map(|field| written.get(&field.number)).collect();
            let mut moved = known.iter().filter(|(oneof, _)| oneof.is_none());
            if known.len() > 1
                && let Some((_, field)) = moved.next()
            {
                let rule = if moved.next().is_some() {
                    "MULTIPLE_FIELDS_MOVED_TO_ONEOF"
                } else {
                    "FIELD_MOVED_TO_EXISTING_ONEOF"
                };
                violate!(
                    rule,
                    "the writer may set {} beside another field of the reader's oneof {}",
                    field.name,
                    oneof.name
                );
            }
        }
        Ok(())
    }

    fn field(&mut self, reader: &'a Field, writer: &'a Field) -> Verdict {
        let (key, kind) = self.reader.types(reader);
        let (written_key, written) = self.writer.types(writer);
        match (key, written_key) {
            (Some(key), Some(written)) => self.kind(key, written)?,
            (None, None) if reader.group.is_some() == writer.group.is_some() => {}
            _ => violate!(
                "FIELD_KIND_CHANGED",
                "field {} is a map or a group on only one side",
                reader.number
            ),
        }
        self.kind(kind, written)?;
        let is_numeric =
            matches!(self.reader.encoding(kind), Encoding::Scalar(scalar) if scalar != "bytes");
        match reader.label.zip(writer.label) {
            Some((label, written)) if is_numeric && label != written => {
                violate!(
                    "FIELD_NUMERIC_LABEL_CHANGED",
                    "the field is {label} for the reader and {written} for the writer"
                )
            }
            _ => Ok(()),
        }
    }

    fn kind(&mut self, reader: &'a str, writer: &'a str) -> Verdict {
        let rule = match (self.reader.encoding(reader), self.writer.encoding(writer)) {
            (encoding, written) if encoding == written => {
                if self.seen.insert([reader, writer]) {
                    self.budget.allocate(128)?;
                    self.pending.push([reader, writer]);
                }
                return Ok(());
            }
            (Encoding::Scalar(_), Encoding::Scalar(_)) => "FIELD_SCALAR_KIND_CHANGED",
            (Encoding::Message(_), Encoding::Message(_)) => "FIELD_NAMED_TYPE_CHANGED",
            _ => "FIELD_KIND_CHANGED",
        };
        violate!(rule, "the reader's {reader} cannot read the writer's {writer}")
    }
}

fn messages(file: &File) -> BTreeMap<String, &Message> {
    let (mut all, mut pending) = (BTreeMap::new(), vec![(file.scope(), &file.body)]);
    while let Some((name, message)) = pending.pop() {
        pending.extend(
            message.nested().into_iter().map(|nested| (format!("{name}.{}", nested.name), nested)),
        );
        all.insert(name, message);
    }
    all.remove(&file.scope());
    all
}
