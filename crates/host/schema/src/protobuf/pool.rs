//! Builds the descriptors that decode and encode the records of a schema.
//!
//! A registry serves files that a compiler rejects, so the descriptors have only what gives a record its meaning. The first
//! definition of a name wins. A field with an unknown type or an unusable number is left out, and its data is shown as unknown.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::prost_types::descriptor_proto::ExtensionRange;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, EnumOptions, EnumValueDescriptorProto,
    FieldDescriptorProto, FieldOptions, FileDescriptorProto, FileDescriptorSet, MessageOptions,
    OneofDescriptorProto,
};
use prost_reflect::{DescriptorPool, FieldDescriptor, Kind, MessageDescriptor};

use super::ast::{Enum, FIELD_NUMBER_MAX, Field, File, Message, SCALARS, TypeName, camel_case};
use super::compile::built_in;
use super::{Schema, options};
use crate::budget::{Budget, Error, Result, reject};

/// Begins a suffix that makes a name unique for the library. No name in a schema contains it.
const MARK: char = '#';
/// The estimated memory of a descriptor beyond that of its syntax tree, without its name.
const DESCRIPTOR_BYTES: usize = 128;
/// The number of the library's comparisons that count as one byte of the memory budget. The library does not check the
/// time limit, so that budget bounds its time too.
const COMPARISONS_PER_BYTE: usize = 8;
/// The `google.protobuf` types that the library converts to and from its own, by their name alone.
const TRANSCODED: [&str; 7] =
    ["Any", "Duration", "FieldMask", "ListValue", "Struct", "Timestamp", "Value"];

pub(crate) struct Pool {
    pub(crate) descriptors: DescriptorPool,
    pub(crate) scope: String,
    /// The absolute name of each message of the schema's own file, by its indexes. As in Confluent's Java serializer, they
    /// count only the messages in the text.
    pub(crate) messages: BTreeMap<Vec<usize>, String>,
}

#[derive(Clone, Copy)]
enum Definition<'a> {
    Message(&'a Message),
    Enum(&'a Enum),
    Extension(&'a Field),
}

struct Builder<'a> {
    schema: &'a Schema,
    built_in: &'static DescriptorPool,
    /// The first definition of each absolute name, after the index of its file.
    definitions: BTreeMap<String, (usize, Definition<'a>)>,
    /// The absolute names of each message's extensions, by number.
    extensions: BTreeMap<&'a str, BTreeMap<i64, String>>,
    messages: BTreeMap<Vec<usize>, String>,
    /// The files whose types the current file uses.
    imports: BTreeSet<String>,
    is_proto3: bool,
    budget: &'a Budget<'a>,
}

/// The name of a field or an enum constant as the schema has it; empty if the schema lacks it.
pub(crate) fn written_name(name: &str) -> &str {
    name.split_once(MARK).map_or(name, |(name, _)| name)
}

impl Pool {
    pub(crate) fn new(schema: &Schema, budget: &Budget<'_>) -> Result<Self> {
        let mut builder = Builder {
            schema,
            built_in: built_in()?,
            definitions: BTreeMap::new(),
            extensions: BTreeMap::new(),
            messages: BTreeMap::new(),
            imports: BTreeSet::new(),
            is_proto3: false,
            budget,
        };
        // The schema's own file has the index 0, and its imports follow.
        let schema_files = || {
            [&schema.file]
                .into_iter()
                .chain(schema.imports.iter().map(|(_, file)| file))
                .enumerate()
        };
        schema_files()
            .try_for_each(|(index, file)| builder.declare(index, &file.scope(), &[], &file.body))?;
        builder.remove_misplaced_extensions()?;
        let mut files = schema_files()
            .map(|(index, file)| builder.file(index, file))
            .collect::<Result<Vec<_>>>()?;
        files.extend(builder.built_in_files(&files));
        let descriptors =
            DescriptorPool::from_file_descriptor_set(FileDescriptorSet { file: files })
                .map_err(|error| Error::Invalid(error.to_string()))?;
        check_transcoded(&descriptors, builder.built_in)?;
        Ok(Self { descriptors, scope: schema.file.scope(), messages: builder.messages })
    }
}

/// Rejects another definition of a [`TRANSCODED`] type. The conversion would decode bytes that no budget has measured.
fn check_transcoded(descriptors: &DescriptorPool, built_in: &DescriptorPool) -> Result<()> {
    for name in TRANSCODED.map(|name| format!("google.protobuf.{name}")) {
        let Some(found) = descriptors.get_message_by_name(&name) else { continue };
        if !built_in.get_message_by_name(&name).is_some_and(|it| has_layout(&found, &it)) {
            reject!("the schema defines {name} with other fields than the standard ones");
        }
    }
    Ok(())
}

/// Compares the fields of two messages, and of their map entries. Other message types are compared by name.
fn has_layout(found: &MessageDescriptor, standard: &MessageDescriptor) -> bool {
    let form = |field: &FieldDescriptor| {
        (field.number(), field.is_list(), field.is_map(), field.is_group())
    };
    let is_equal = |(found, standard): (FieldDescriptor, FieldDescriptor)| {
        form(&found) == form(&standard)
            && match (found.kind(), standard.kind()) {
                (Kind::Message(own), Kind::Message(entry)) if standard.is_map() => {
                    has_layout(&own, &entry)
                }
                (Kind::Message(own), Kind::Message(other)) => own.full_name() == other.full_name(),
                (Kind::Enum(_), Kind::Enum(_)) => true,
                (own, other) => own == other,
            }
    };
    found.extensions().len() == 0
        && found.fields().len() == standard.fields().len()
        && found.fields().zip(standard.fields()).all(is_equal)
}

impl<'a> Builder<'a> {
    fn declare(
        &mut self,
        file: usize,
        scope: &str,
        path: &[usize],
        message: &'a Message,
    ) -> Result<()> {
        self.budget.allocate(
            (1 + message.members().count() + message.oneofs.len())
                * (DESCRIPTOR_BYTES + 2 * scope.len()),
        )?;
        for (index, nested) in message.nested().into_iter().enumerate() {
            let name = format!("{scope}.{}", nested.name);
            let path = [path, &[index]].concat();
            if !self.definitions.contains_key(&name) {
                self.definitions.insert(name.clone(), (file, Definition::Message(nested)));
                self.declare(file, &name, &path, nested)?;
                let is_own_file = file == 0;
                if is_own_file {
                    self.messages.insert(path, name);
                }
            }
        }
        for enumeration in &message.enums {
            let name = format!("{scope}.{}", enumeration.name);
            self.budget.allocate(
                (3 + enumeration.constants.len()) * (DESCRIPTOR_BYTES + 2 * name.len()),
            )?;
            self.definitions.entry(name).or_insert((file, Definition::Enum(enumeration)));
        }
        for extend in &message.extends {
            for field in extend.fields.iter().filter(|field| field.key.is_none()) {
                let name = format!("{scope}.{}", field_name(field));
                self.budget.allocate(DESCRIPTOR_BYTES + 4 * name.len())?;
                self.definitions
                    .entry(name.clone())
                    .or_insert((file, Definition::Extension(field)));
                self.extensions
                    .entry(extend.target.resolved())
                    .or_default()
                    .entry(field.number)
                    .or_insert(name);
            }
        }
        Ok(())
    }

    fn remove_misplaced_extensions(&mut self) -> Result<()> {
        for (target, numbers) in &mut self.extensions {
            match (self.definitions.get(*target), self.built_in.get_message_by_name(target)) {
                (Some((_, Definition::Message(message))), _) => {
                    message.members().for_each(|(_, field)| _ = numbers.remove(&field.number));
                    // The library compares each field and extension with each extension range.
                    let comparisons = (message.members().count() + numbers.len()) * numbers.len();
                    self.budget.allocate(comparisons / COMPARISONS_PER_BYTE)?;
                }
                (None, Some(message)) => numbers.retain(|number, _| {
                    message.extension_ranges().any(|range| range.contains(&(*number as u32)))
                }),
                _ => numbers.clear(),
            }
        }
        Ok(())
    }

    fn definition(&self, scope: &str, name: &str) -> Option<Definition<'a>> {
        Some(self.definitions.get(&format!("{scope}.{name}"))?.1)
    }

    /// Whether `candidate` is the node of the syntax tree that defines the name, and not a later duplicate.
    fn is_first_definition(&self, scope: &str, name: &str, candidate: Definition<'_>) -> bool {
        match (self.definition(scope, name), candidate) {
            (Some(Definition::Message(first)), Definition::Message(other)) => {
                std::ptr::eq(first, other)
            }
            (Some(Definition::Enum(first)), Definition::Enum(other)) => std::ptr::eq(first, other),
            (Some(Definition::Extension(first)), Definition::Extension(other)) => {
                std::ptr::eq(first, other)
            }
            _ => false,
        }
    }

    fn file(&mut self, index: usize, file: &File) -> Result<FileDescriptorProto> {
        self.is_proto3 = file.is_proto3();
        let body = self.message(&file.scope(), &file.body)?;
        // An `Any` may hold a type that no field uses.
        let built_in = file.imports.iter().map(|import| import.path.clone()).filter(|path| {
            self.built_in.get_file_by_name(path).is_some()
                && self.schema.imports.iter().all(|(name, _)| name != path)
        });
        self.imports.extend(built_in);
        self.imports.remove(&file_name(index));
        Ok(FileDescriptorProto {
            name: Some(file_name(index)),
            package: Some(file.package.clone()),
            dependency: std::mem::take(&mut self.imports).into_iter().collect(),
            message_type: body.nested_type,
            enum_type: body.enum_type,
            extension: body.extension,
            syntax: file.syntax.clone(),
            ..Default::default()
        })
    }

    /// The built-in files that `schema_files` need, without the types that the schema defines itself.
    fn built_in_files(&self, schema_files: &[FileDescriptorProto]) -> Vec<FileDescriptorProto> {
        let mut pending: Vec<_> =
            schema_files.iter().flat_map(|file| file.dependency.clone()).collect();
        let mut files = BTreeMap::new();
        let mut replacements = BTreeSet::new();
        while let Some(path) = pending.pop() {
            let Some(found) = self.built_in.get_file_by_name(&path) else { continue };
            if files.contains_key(&path) {
                continue;
            }
            let mut file = found.file_descriptor_proto().clone();
            let mut is_needed = |name: &str| {
                let redefinition =
                    self.definitions.get(&format!(".{}.{name}", found.package_name()));
                replacements.extend(redefinition.map(|(index, _)| file_name(*index)));
                redefinition.is_none()
            };
            file.message_type.retain(|message| is_needed(message.name()));
            file.enum_type.retain(|enumeration| is_needed(enumeration.name()));
            file.extension.clear();
            pending.extend(file.dependency.clone());
            files.insert(path, file);
        }
        files.values_mut().for_each(|file| file.dependency.extend(replacements.clone()));
        files.into_values().collect()
    }

    /// `scope` is the message's absolute name.
    fn message(&mut self, scope: &str, message: &Message) -> Result<DescriptorProto> {
        self.budget.check_time()?;
        let mut built = DescriptorProto { name: Some(message.name.clone()), ..Default::default() };
        for nested in message.nested() {
            if self.is_first_definition(scope, &nested.name, Definition::Message(nested)) {
                built.nested_type.push(self.message(&format!("{scope}.{}", nested.name), nested)?);
            }
        }
        for nested in &message.enums {
            if self.is_first_definition(scope, &nested.name, Definition::Enum(nested)) {
                self.add_enum(scope, nested, &mut built);
            }
        }
        for extend in &message.extends {
            built.extension.extend(
                extend
                    .fields
                    .iter()
                    .filter_map(|field| self.extension(scope, extend.target.resolved(), field)),
            );
        }
        for number in self.extensions.get(scope).into_iter().flat_map(BTreeMap::keys) {
            built.extension_range.push(ExtensionRange {
                start: Some(*number as i32),
                end: Some((number + 1) as i32),
                options: None,
            });
        }
        self.add_fields(scope, message, &mut built);
        self.separate_names(scope, &mut built);
        built.options = message.map_entry().and_then(|_| map_options(&built.field));
        Ok(built)
    }

    /// Wraps the enum in a message of its name, because its constants would share a scope with its siblings. An enum
    /// that replaces a built-in one stays unwrapped, because the built-in files refer to it by its name.
    fn add_enum(&self, scope: &str, enumeration: &Enum, parent: &mut DescriptorProto) {
        let constant = |name, number| EnumValueDescriptorProto {
            name: Some(name),
            number: Some(number),
            options: None,
        };
        let mut names = BTreeSet::new();
        let distinct = enumeration.constants.iter().filter(|declared| names.insert(&declared.name));
        let mut value: Vec<_> = distinct
            .map(|declared| constant(declared.name.clone(), declared.number as i32))
            .collect();
        if self.is_proto3 || value.is_empty() {
            let zero =
                value.iter().position(|entry| entry.number() == 0).map(|at| value.remove(at));
            value.insert(0, zero.unwrap_or_else(|| constant(format!("{MARK}0"), 0)));
        }
        let options = Some(EnumOptions { allow_alias: Some(true), ..Default::default() });
        let built =
            EnumDescriptorProto { name: Some(MARK.into()), value, options, ..Default::default() };
        let name = Some(enumeration.name.clone());
        if self.built_in.get_enum_by_name(&format!("{scope}.{}", enumeration.name)).is_some() {
            parent.enum_type.push(EnumDescriptorProto { name, ..built });
        } else {
            parent.nested_type.push(DescriptorProto {
                name,
                enum_type: vec![built],
                ..Default::default()
            });
        }
    }

    fn extension(
        &mut self,
        scope: &str,
        target: &str,
        field: &Field,
    ) -> Option<FieldDescriptorProto> {
        let name = field_name(field);
        if !self.is_first_definition(scope, &name, Definition::Extension(field)) {
            return None;
        }
        let owner_of_number = self.extensions.get(target)?.get(&field.number)?;
        if *owner_of_number != format!("{scope}.{name}") {
            return None;
        }
        let (_, extendee) = self.import(target)?;
        Some(FieldDescriptorProto { extendee: Some(extendee), ..self.field(field)? })
    }

    fn add_fields(&mut self, scope: &str, message: &Message, built: &mut DescriptorProto) {
        let mut numbers = BTreeSet::new();
        let mut names = BTreeSet::new();
        let duplicate_numbers: BTreeSet<_> = message
            .members()
            .map(|(_, field)| field.number)
            .filter(|number| !numbers.insert(*number))
            .collect();
        let in_oneofs = (0..)
            .zip(&message.oneofs)
            .flat_map(|(index, oneof)| oneof.fields.iter().map(move |field| (Some(index), field)));
        for (oneof_index, field) in
            message.fields.iter().map(|field| (None, field)).chain(in_oneofs)
        {
            if duplicate_numbers.contains(&field.number) || !names.insert(field_name(field)) {
                continue;
            }
            let Some(mut found) = self.field(field) else { continue };
            if let Some(key) = &field.key {
                let entry = self.map_entry(scope, key, field);
                found.set_label(Label::Repeated);
                found.set_type(Type::Message);
                found.type_name = Some(format!("{scope}.{}", entry.name()));
                built.nested_type.push(entry);
            }
            built.field.push(FieldDescriptorProto { oneof_index, ..found });
        }
        for (index, oneof) in message.oneofs.iter().enumerate() {
            let is_free =
                self.definition(scope, &oneof.name).is_none() && names.insert(oneof.name.clone());
            let name = if is_free {
                oneof.name.clone()
            } else {
                format!("{}{MARK}oneof{index}", oneof.name)
            };
            built.oneof_decl.push(OneofDescriptorProto { name: Some(name), options: None });
        }
    }

    /// The library rejects similar field names. Each field keeps its written name as either its name or its JSON name.
    fn separate_names(&self, scope: &str, message: &mut DescriptorProto) {
        let mut json_names: BTreeSet<_> =
            message.field.iter().map(|field| field.name().to_owned()).collect();
        let mut folded = BTreeSet::new();
        for field in &mut message.field {
            let name = field.name().to_owned();
            let is_taken = self.definition(scope, &name).is_some()
                || (self.is_proto3 && !folded.insert(name.replace('_', "").to_lowercase()));
            if is_taken {
                field.name = Some(format!("{name}{MARK}{}", field.number()));
            }
            if is_taken || !json_names.insert(field.json_name().to_owned()) {
                field.json_name = Some(name);
            }
        }
    }

    fn map_entry(&mut self, scope: &str, key: &str, map: &Field) -> DescriptorProto {
        let declared = if SCALARS.contains(&key) {
            None
        } else {
            self.schema.symbols.resolve(scope, key, false)
        };
        let parts =
            [("key", 1, declared.as_deref().unwrap_or(key)), ("value", 2, map.kind.resolved())];
        let field: Vec<_> = parts
            .into_iter()
            .filter_map(|(name, number, kind)| {
                self.field(&Field {
                    name: name.to_owned(),
                    number,
                    kind: TypeName::new(kind),
                    ..Field::default()
                })
            })
            .collect();
        DescriptorProto {
            name: Some(format!("{}{MARK}entry", map.name)),
            options: map_options(&field),
            field,
            ..Default::default()
        }
    }

    fn field(&mut self, field: &Field) -> Option<FieldDescriptorProto> {
        // Protobuf reserves the second range for its implementations.
        if !(1..=FIELD_NUMBER_MAX).contains(&field.number)
            || (19_000..20_000).contains(&field.number)
        {
            return None;
        }
        let (kind, type_name) = match field.kind.resolved() {
            name if SCALARS.contains(&name) => {
                (Type::from_str_name(&format!("TYPE_{}", name.to_uppercase()))?, None)
            }
            name => self.import(name).map(|(kind, name)| (kind, Some(name)))?,
        };
        let label = match field.label {
            Some("repeated") => Label::Repeated,
            Some("required") => Label::Required,
            _ => Label::Optional,
        };
        let packed = options::attribute(field, "packed").and_then(|word| word.parse().ok());
        Some(FieldDescriptorProto {
            name: Some(field_name(field)),
            json_name: options::attribute(field, "json_name")
                .or_else(|| Some(camel_case(&field_name(field)))),
            number: Some(field.number as i32),
            label: Some(label.into()),
            r#type: Some(
                if field.group.is_some() && kind == Type::Message { Type::Group } else { kind }
                    .into(),
            ),
            type_name,
            options: packed
                .map(|packed| FieldOptions { packed: Some(packed), ..Default::default() }),
            proto3_optional: Some(self.is_proto3 && field.label == Some("optional")),
            ..Default::default()
        })
    }

    /// Imports the file of a type, and returns the type's kind and its name in the descriptors.
    fn import(&mut self, name: &str) -> Option<(Type, String)> {
        let (file, kind, name) =
            match (self.definitions.get(name), self.built_in.get_enum_by_name(name)) {
                (Some((file, Definition::Message(_))), _) => {
                    (file_name(*file), Type::Message, name.to_owned())
                }
                (Some((file, Definition::Enum(_))), None) => {
                    (file_name(*file), Type::Enum, format!("{name}.{MARK}"))
                }
                (Some((file, Definition::Enum(_))), Some(_)) => {
                    (file_name(*file), Type::Enum, name.to_owned())
                }
                (Some((_, Definition::Extension(_))), _) => return None,
                (None, Some(found)) => {
                    (found.parent_file().name().to_owned(), Type::Enum, name.to_owned())
                }
                (None, None) => (
                    self.built_in.get_message_by_name(name)?.parent_file().name().to_owned(),
                    Type::Message,
                    name.to_owned(),
                ),
            };
        self.imports.insert(file);
        Some((kind, name))
    }
}

fn file_name(index: usize) -> String {
    format!("{MARK}{index}")
}

fn field_name(field: &Field) -> String {
    if field.group.is_some() { field.name.to_lowercase() } else { field.name.clone() }
}

/// Marks a valid entry type. Any other map is a list of entries, which has the same encoding.
fn map_options(fields: &[FieldDescriptorProto]) -> Option<MessageOptions> {
    let [key, value] = [1, 2].map(|number| {
        fields.iter().find(|field| field.number() == number && field.label() != Label::Repeated)
    });
    let is_key = !matches!(
        key?.r#type(),
        Type::Float | Type::Double | Type::Bytes | Type::Enum | Type::Message | Type::Group
    );
    (is_key && value.is_some())
        .then(|| MessageOptions { map_entry: Some(true), ..Default::default() })
}
