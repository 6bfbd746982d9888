//! Protobuf schemas. A compiler cannot replace the parser here: a registry prints names,
//! numbers and options as they were written, and stores files that do not compile.

mod ast;
mod compatibility;
pub(crate) mod compile;
mod custom_options;
mod descriptor;
pub(crate) mod imports;
mod lexer;
mod link;
mod normalize;
mod options;
mod parse;
pub(crate) mod pool;
mod print;
mod serialize;
mod wire;

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::DescriptorPool;

use self::ast::File;
pub(crate) use self::compatibility::check;
use self::link::{Linker, Symbols};
use self::normalize::Normalizer;
use crate::budget::{Budget, Error, Result};
use crate::schema::{Form, Origin, Sources};

pub(crate) struct Schema {
    file: File,
    /// The references by import path.
    imports: Vec<(String, File)>,
    symbols: Symbols,
    /// The `FileDescriptorProto`, if the schema was sent as one.
    descriptor: Option<Vec<u8>>,
}

impl Schema {
    pub(crate) fn parse(sources: Sources<'_>, budget: &Budget<'_>) -> Result<Self> {
        let mut symbols = Symbols::default();
        let mut load = |text: &str, origin| -> Result<File> {
            let mut file = match STANDARD.decode(text.trim_ascii()) {
                // Like Confluent's registry, keeps only the standard options and those of `confluent/meta.proto`.
                Ok(bytes) => from_descriptor(&bytes, compile::built_in()?, budget)?,
                Err(_) => parse::parse(text, budget)?,
            };
            symbols.add(&file, budget)?;
            Linker { symbols: &symbols, origin, budget }.file(&mut file)?;
            Ok(file)
        };
        let imports = sources
            .references
            .iter()
            .map(|(name, text)| Ok(((*name).to_owned(), load(text, Origin::Stored)?)));
        let imports = imports.collect::<Result<_>>()?;
        let descriptor = STANDARD.decode(sources.text.trim_ascii()).ok();
        Ok(Self { file: load(sources.text, sources.origin)?, imports, symbols, descriptor })
    }

    pub(crate) fn print(&self, form: Form) -> Result<String> {
        match form {
            Form::Canonical | Form::Resolved => Ok(print::print(&self.file)),
            Form::Normalized | Form::Comparable => Ok(print::print(
                &Normalizer { symbols: &self.symbols, form, pool: None }.file(self.file.clone()),
            )),
            Form::Serialized => Ok(STANDARD.encode(compile::descriptor(self)?)),
        }
    }

    /// Prints [`Form::Comparable`]. With `keeps_custom_options`, a schema that was sent as a descriptor is decoded
    /// again, because the first decoding dropped its custom options.
    pub(crate) fn print_comparable(
        &self,
        keeps_custom_options: bool,
        budget: &Budget<'_>,
    ) -> Result<String> {
        let symbols = &self.symbols;
        // If the extensions do not compile, there is no pool, and custom options keep their spelling.
        let pool = match symbols.has_extensions().then(|| self.options_pool(budget)).transpose() {
            Err(Error::Invalid(_) | Error::Limit(_)) => None,
            pool => pool?,
        };
        let descriptor =
            if keeps_custom_options { self.descriptor.as_ref().zip(pool.as_ref()) } else { None };
        let file = match descriptor.map(|(bytes, pool)| from_descriptor(bytes, pool, budget)) {
            None | Some(Err(Error::Invalid(_))) => self.file.clone(),
            Some(file) => {
                let mut file = file?;
                Linker { symbols, origin: Origin::Stored, budget }.file(&mut file)?;
                file
            }
        };
        Ok(print::print(
            &Normalizer { symbols, form: Form::Comparable, pool: pool.as_ref() }.file(file),
        ))
    }

    /// The descriptors of the options that the schema can use.
    fn options_pool(&self, budget: &Budget<'_>) -> Result<DescriptorPool> {
        let mut pool = pool::Pool::new(self, budget)?.descriptors;
        // The pool for records omits the built-in extensions.
        if let Some(meta) = compile::built_in()?.get_file_by_name("confluent/meta.proto")
            && pool.get_file_by_name(meta.name()).is_some()
        {
            let mut file = meta.file_descriptor_proto().clone();
            file.name = Some("#options".to_owned());
            file.dependency = pool.files().map(|other| other.name().to_owned()).collect();
            file.message_type.clear();
            pool.add_file_descriptor_proto(file)
                .map_err(|error| Error::Invalid(error.to_string()))?;
        }
        Ok(pool)
    }

    pub(crate) fn drop_map_entries(&mut self) {
        if self.descriptor.is_none() {
            normalize::drop_map_entries(&self.file.scope(), &mut self.file.body);
        }
    }

    pub(crate) fn is_ambiguous(&self) -> bool {
        self.symbols.is_ambiguous
    }

    pub(crate) fn field_names(&self) -> BTreeSet<&str> {
        self.file
            .body
            .messages
            .iter()
            .flat_map(ast::Message::members)
            .map(|(_, field)| &*field.name)
            .collect()
    }
}

/// The paths that a file imports.
pub(crate) fn import_paths(text: &str, budget: &Budget<'_>) -> Result<Vec<String>> {
    Ok(parse::parse(text, budget)?.imports.into_iter().map(|import| import.path).collect())
}

/// Whether a schema can import this path without a reference.
pub(crate) fn is_built_in(path: &str) -> bool {
    compile::built_in().is_ok_and(|pool| pool.get_file_by_name(path).is_some())
}

/// Parsing the printed descriptor validates its names.
fn from_descriptor(bytes: &[u8], pool: &DescriptorPool, budget: &Budget<'_>) -> Result<File> {
    parse::parse(&print::print(&descriptor::decode(bytes, pool, budget)?), budget)
}
