//! The options that name a schema for keys or values without the registry's prefix.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use ottla_schema::records::{Client, UnframedDecoder};

use super::file::Format;
use super::records::load_subject;
use crate::client::text_file;
use crate::failure::{Failure, Outcome, failed, file_error};

#[derive(Debug, clap::Args)]
pub(crate) struct UnframedArgs {
    /// Decode values that carry no schema ID with this registered schema; MESSAGE selects a Protobuf message
    #[arg(long, value_name = "SUBJECT[@VERSION][#MESSAGE]")]
    value_schema: Option<String>,
    /// The same for keys
    #[arg(long, value_name = "SUBJECT[@VERSION][#MESSAGE]")]
    key_schema: Option<String>,
    /// Decode values that carry no schema ID with this .proto or .avsc file; needs no registry
    #[arg(long, value_name = "FILE[#MESSAGE]", conflicts_with = "value_schema")]
    value_schema_file: Option<String>,
    /// The same for keys
    #[arg(long, value_name = "FILE[#MESSAGE]", conflicts_with = "key_schema")]
    key_schema_file: Option<String>,
    /// Directory with the imports of a .proto file; may be repeated [default: the file's directory and its parents]
    #[arg(long, value_name = "DIRECTORY")]
    proto_path: Vec<PathBuf>,
}

impl UnframedArgs {
    pub(crate) const fn needs_registry(&self) -> bool {
        self.key_schema.is_some() || self.value_schema.is_some()
    }

    /// The subject or file for the keys, and that for the values.
    pub(crate) fn names(&self) -> [Option<&str>; 2] {
        [
            self.key_schema.as_deref().or(self.key_schema_file.as_deref()),
            self.value_schema.as_deref().or(self.value_schema_file.as_deref()),
        ]
    }

    /// Returns the decoders of the keys and the values.
    pub(crate) fn load(&self, registry: Option<&Client>) -> Outcome<[Option<UnframedDecoder>; 2]> {
        if !self.proto_path.is_empty()
            && self.key_schema_file.is_none()
            && self.value_schema_file.is_none()
        {
            return Err(Failure::Usage(
                "--proto-path requires --value-schema-file or --key-schema-file".to_owned(),
            ));
        }
        let load = |subject: &Option<String>, file: &Option<String>| match (
            subject.as_ref().zip(registry),
            file,
        ) {
            (Some((subject, client)), _) => {
                load_subject(client, subject, |schema, message| schema.unframed_decoder(message))
                    .map(Some)
            }
            (None, Some(file)) => self.load_file(file).map(Some),
            (None, None) => Ok(None),
        };
        Ok([
            load(&self.key_schema, &self.key_schema_file)?,
            load(&self.value_schema, &self.value_schema_file)?,
        ])
    }

    fn load_file(&self, argument: &str) -> Outcome<UnframedDecoder> {
        // The argument is `FILE#MESSAGE`, unless the `#` is part of a file's name.
        let (path, message) = if let Some((path, message)) = argument.rsplit_once('#')
            && !Path::new(argument).is_file()
        {
            (path, Some(message))
        } else {
            (argument, None)
        };
        let path = Path::new(path);
        let unknown = || {
            Failure::Usage(format!(
                "the format of {} is unknown; use the extension .proto or .avsc",
                path.display()
            ))
        };
        let format = Format::of_extension(path).ok_or_else(unknown)?;
        let text = text_file::read(path).map_err(|error| file_error(path, &error))?;
        let format = match format.for_text(&text) {
            Format::Avro => ottla_schema::Format::Avro,
            Format::Protobuf => ottla_schema::Format::Protobuf,
            Format::Json => ottla_schema::Format::Json,
        };
        let absolute = std::path::absolute(path).map_err(|error| file_error(path, &error))?;
        let directories: Vec<&Path> = if self.proto_path.is_empty() {
            absolute.ancestors().skip(1).collect()
        } else {
            self.proto_path.iter().map(PathBuf::as_path).collect()
        };
        let missing = std::cell::RefCell::new(Vec::new());
        let read = |name: &str| {
            let found = read_import(&directories, name)?;
            missing.borrow_mut().extend(found.is_none().then(|| name.to_owned()));
            Ok(found)
        };
        UnframedDecoder::parse(format, &text, message, &read).map_err(|error| {
            let hint = missing.borrow().first().map(|name| {
                format!("; the import {name} was not found, so pass its root with --proto-path")
            });
            failed(format_args!(
                "failed to load the schema {argument}: {error}{}",
                hint.unwrap_or_default()
            ))
        })
    }
}

fn read_import(directories: &[&Path], name: &str) -> Result<Option<String>, String> {
    for directory in directories {
        let path = directory.join(name);
        match text_file::read(&path) {
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {}
            read => return read.map(Some).map_err(|error| format!("{}: {error}", path.display())),
        }
    }
    Ok(None)
}
