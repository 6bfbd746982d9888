//! Builds the descriptors of a schema and of the built-in files. A registry accepts unknown and missing imports.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use prost_reflect::DescriptorPool;
use protox::Compiler;
use protox::file::{ChainFileResolver, FileResolver, GoogleFileResolver};

use super::ast::{File, Import};
use super::serialize::serialize;
use super::{Schema, imports};
use crate::budget::{Error, Result};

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

/// The compiler's own copy lacks the `edition` fields.
const API_FILE: &str = r#"syntax = "proto3"; package google.protobuf;
    import "google/protobuf/source_context.proto"; import "google/protobuf/type.proto";
    message Api { string name=1; repeated Method methods=2; repeated Option options=3; string version=4;
        SourceContext source_context=5; repeated Mixin mixins=6; Syntax syntax=7; optional string edition=8; }
    message Method { string name=1; string request_type_url=2; bool request_streaming=3; string response_type_url=4;
        bool response_streaming=5; repeated Option options=6; Syntax syntax=7; optional string edition=8; }
    message Mixin { string name=1; string root=2; }"#;

struct BuiltInFiles;

impl FileResolver for BuiltInFiles {
    fn open_file(&self, name: &str) -> Result<protox::file::File, protox::Error> {
        let (_, text) = imports::files()
            .chain([("google/protobuf/api.proto".to_owned(), API_FILE.to_owned())])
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
