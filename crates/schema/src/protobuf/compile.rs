//! Builds the descriptors of a schema and of the built-in files. A registry accepts unknown and missing imports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use prost_reflect::DescriptorPool;
use protox::Compiler;
use protox::file::{ChainFileResolver, FileResolver, GoogleFileResolver};

use super::ast::{File, Import};
use super::serialize::serialize;
use super::wire::Wire;
use super::{Schema, imports};
use crate::budget::{Error, Result, reject};

/// The library compares each field with each extension range, and keeps an error for each conflict.
const RANGE_CHECKS_MAX: usize = 20_000;

/// The name under which a schema is compiled, next to the files that it imports. Confluent's registry uses the same.
pub(crate) const ROOT_FILE: &str = "default";
const GOOGLE_FILES: [&str; 11] = [
    "any",
    "api",
    "descriptor",
    "duration",
    "empty",
    "field_mask",
    "source_context",
    "struct",
    "timestamp",
    "type",
    "wrappers",
];

struct BuiltInFiles;

impl FileResolver for BuiltInFiles {
    fn open_file(&self, name: &str) -> Result<protox::file::File, protox::Error> {
        let (_, text) = imports::files()
            .find(|(known, _)| known == name)
            .ok_or_else(|| protox::Error::file_not_found(name))?;
        protox::file::File::from_source(name, &text)
    }
}

/// The `FileDescriptorProto` of `format=serialized`.
pub(super) fn descriptor(schema: &Schema) -> Result<Vec<u8>> {
    let file = File { imports: imports_of(schema, &schema.file)?, ..schema.file.clone() };
    Ok(serialize(ROOT_FILE, &file, &schema.symbols))
}

/// The descriptors that decode and encode the records of a schema.
pub(crate) fn pool(schema: &Schema) -> Result<DescriptorPool> {
    let own: Vec<_> = schema
        .imports
        .iter()
        .map(|(name, file)| (if name == ROOT_FILE { "imported default" } else { name }, file))
        .chain([(ROOT_FILE, &schema.file)])
        .collect();
    let (mut pending, mut files) = (Vec::new(), BTreeMap::new());
    for (_, file) in &own {
        pending.extend(imports_of(schema, file)?.into_iter().map(|import| import.path));
    }
    while let Some(path) = pending.pop() {
        if let Some(file) = built_in()?.get_file_by_name(&path)
            && !files.contains_key(&path)
            && own.iter().all(|(name, _)| *name != path)
        {
            pending.extend(file.dependencies().map(|other| other.name().to_owned()));
            files.insert(path, file.encode_to_vec());
        }
    }
    let mut range_checks = 0;
    for (name, file) in own {
        // Each file imports all earlier ones, because the library takes exponential time to follow public imports.
        let imports =
            files.keys().map(|path| Import { modifier: "", path: path.clone() }).collect();
        let mut file = File { imports, services: Vec::new(), ..file.clone() };
        let mut messages = vec![&mut file.body];
        while let Some(message) = messages.pop() {
            message.reserved.clear();
            message.enums.iter_mut().for_each(|enumeration| enumeration.reserved.clear());
            range_checks += message.members().count()
                * message.extension_ranges.iter().map(|(list, _)| list.len()).sum::<usize>();
            messages.extend(message.nested_mut());
        }
        files.insert(name.to_owned(), serialize(name, &file, &schema.symbols));
    }
    if range_checks > RANGE_CHECKS_MAX {
        reject!("the schema has more than {RANGE_CHECKS_MAX} pairs of fields and extension ranges");
    }
    DescriptorPool::decode(Wire::default().bytes(1, files.into_values()).as_ref())
        .map_err(|error| Error::Invalid(error.to_string()))
}

/// The imports of a file that exist, and the built-in files whose types it uses without importing them.
fn imports_of(schema: &Schema, file: &File) -> Result<Vec<Import>> {
    let (built_in, mut imports, mut messages) =
        (built_in()?, file.imports.clone(), vec![&file.body]);
    while let Some(message) = messages.pop() {
        let used = message
            .members()
            .map(|(_, field)| &field.kind)
            .chain(message.extends.iter().map(|extend| &extend.target));
        for name in used.map(|kind| kind.resolved()).filter(|name| !schema.symbols.declares(name)) {
            let found = built_in
                .get_message_by_name(name)
                .map(|kind| kind.parent_file())
                .or_else(|| Some(built_in.get_enum_by_name(name)?.parent_file()));
            imports
                .extend(found.map(|found| Import { modifier: "", path: found.name().to_owned() }));
        }
        messages.extend(message.nested());
    }
    let built_in = built_in.files().map(|known| known.name().to_owned());
    let mut unused: BTreeSet<_> =
        schema.imports.iter().map(|(name, _)| name.clone()).chain(built_in).collect();
    imports.retain(|import| unused.remove(&import.path));
    Ok(imports)
}

/// The files that a schema may import without a reference.
pub(super) fn built_in() -> Result<&'static DescriptorPool> {
    static POOL: LazyLock<Result<DescriptorPool>> = LazyLock::new(|| {
        let google = GOOGLE_FILES.map(|name| format!("google/protobuf/{name}.proto"));
        let names = imports::files().map(|(name, _)| name).chain(google);
        let mut files = ChainFileResolver::new();
        files.add(BuiltInFiles);
        files.add(GoogleFileResolver::new());
        let mut compiler = Compiler::with_file_resolver(files);
        compiler.open_files(names).map_err(|error| Error::Invalid(error.to_string()))?;
        // Unlike the compiler's own pool, this one has no source locations.
        DescriptorPool::decode(&*compiler.encode_file_descriptor_set())
            .map_err(|error| Error::Invalid(error.to_string()))
    });
    POOL.as_ref().map_err(Error::clone)
}
