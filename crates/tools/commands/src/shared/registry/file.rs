//! A schema file on the command line, as the body of a request.

use std::path::{Path, PathBuf};

use clap::ValueEnum;
use serde_json::{Value, json};

use crate::client::text_file;
use crate::failure::{Failure, Outcome, file_error};

#[derive(Debug, clap::Args)]
pub(crate) struct SchemaFile {
    /// Subject name, such as orders-value
    pub(crate) subject: String,
    /// Schema file, or - for standard input
    file: PathBuf,
    /// Schema format [default: from the extension .avsc, .proto or .json]
    #[arg(short = 't', long = "type", value_enum, ignore_case = true, value_name = "FORMAT")]
    format: Option<Format>,
    /// Referenced schema, by default its latest version; may be repeated
    #[arg(short, long = "reference", value_name = "NAME=SUBJECT[@VERSION]", value_parser = reference)]
    references: Vec<Value>,
    /// Normalize the schema first
    #[arg(long)]
    pub(crate) normalize: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum Format {
    Avro,
    Protobuf,
    Json,
}

impl SchemaFile {
    pub(crate) fn body(&self) -> Outcome<Value> {
        let unknown = || {
            Failure::Usage(format!("the format of {} is unknown; pass --type", self.file.display()))
        };
        let format =
            self.format.or_else(|| Format::of_extension(&self.file)).ok_or_else(unknown)?;
        let path = if self.file == Path::new("-") { Path::new("/dev/stdin") } else { &self.file };
        let text = text_file::read(path).map_err(|error| file_error(path, &error))?;
        let format = match if self.format.is_none() { format.for_text(&text) } else { format } {
            Format::Avro => "AVRO",
            Format::Protobuf => "PROTOBUF",
            Format::Json => "JSON",
        };
        Ok(json!({"schemaType": format, "schema": text, "references": self.references}))
    }
}

impl Format {
    pub(crate) fn of_extension(path: &Path) -> Option<Self> {
        match &*path.extension()?.to_string_lossy().to_lowercase() {
            "avsc" | "avro" => Some(Self::Avro),
            "proto" => Some(Self::Protobuf),
            "json" => Some(Self::Json),
            _ => None,
        }
    }

    /// Recognizes an Avro record in a file with another extension.
    pub(crate) fn for_text(self, text: &str) -> Self {
        let json = serde_json::from_str::<Value>(text);
        if json.is_ok_and(|json| json.get("type") == Some(&json!("record"))) {
            Self::Avro
        } else {
            self
        }
    }
}

/// Splits `SUBJECT[@VERSION]`.
pub(crate) fn split_version(text: &str) -> (&str, Option<i32>) {
    match text.rsplit_once('@') {
        Some((subject, "latest")) => (subject, None),
        Some((subject, version)) => {
            version.parse().map_or((text, None), |version| (subject, Some(version)))
        }
        None => (text, None),
    }
}

fn reference(text: &str) -> Result<Value, &'static str> {
    let (name, target) =
        text.split_once('=').ok_or("expected NAME=SUBJECT or NAME=SUBJECT@VERSION")?;
    let (subject, version) = split_version(target);
    Ok(json!({"name": name, "subject": subject, "version": version.unwrap_or(-1)}))
}
