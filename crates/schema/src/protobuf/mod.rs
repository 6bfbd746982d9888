//! Protobuf schemas. A compiler cannot replace the parser here: a registry prints names,
//! numbers and options as they were written, and stores files that do not compile.

mod ast;
mod compatibility;
pub(crate) mod compile;
mod descriptor;
pub(crate) mod imports;
mod lexer;
mod link;
mod normalize;
mod options;
mod parse;
mod print;
mod serialize;
mod wire;

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use self::ast::File;
pub(crate) use self::compatibility::check;
use self::link::{Linker, Symbols};
use self::normalize::Normalizer;
use crate::budget::{Budget, Result};
use crate::schema::{Form, Origin, Sources};

pub(crate) struct Schema {
    file: File,
    /// The references by import path. A later one hides an earlier one.
    imports: Vec<(String, File)>,
    symbols: Symbols,
}

impl Schema {
    pub(crate) fn parse(sources: Sources<'_>, budget: &Budget<'_>) -> Result<Self> {
        let mut symbols = Symbols::default();
        let mut load = |text: &str, origin| -> Result<File> {
            let mut file = match STANDARD.decode(text.trim_ascii()) {
                // Parsing the printed descriptor validates its names.
                Ok(bytes) => {
                    parse::parse(&print::print(&descriptor::decode(&bytes, budget)?), budget)?
                }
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
        Ok(Self { file: load(sources.text, sources.origin)?, imports, symbols })
    }

    pub(crate) fn print(&self, form: Form) -> Result<String> {
        match form {
            Form::Canonical | Form::Resolved => Ok(print::print(&self.file)),
            Form::Normalized | Form::Comparable => Ok(print::print(
                &Normalizer { symbols: &self.symbols, form }.file(self.file.clone()),
            )),
            Form::Serialized => Ok(STANDARD.encode(compile::descriptor(self)?)),
        }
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
