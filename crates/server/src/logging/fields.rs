//! Escapes the fields of text log lines, so that a name chosen by a client cannot add a line or a terminal
//! escape sequence.

use std::fmt;

use ottla_client::text::escape;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};

pub(crate) struct EscapedFields;

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(
        &self,
        mut writer: Writer<'writer>,
        fields: R,
    ) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&escape(&text))
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::sync::Arc;

    use super::*;

    #[test]
    fn a_name_cannot_forge_a_line() {
        let (mut reader, writer) = std::io::pipe().unwrap();
        let log = tracing_subscriber::fmt().with_ansi(false).fmt_fields(EscapedFields);
        let name = "a\r\nERROR\u{202e}";
        tracing::subscriber::with_default(log.with_writer(Arc::new(writer)).finish(), || {
            tracing::error!(group = %name, "user {name}");
        });
        let mut line = String::new();
        reader.read_to_string(&mut line).unwrap();
        assert!(
            line.ends_with("user a\\r\\nERROR\\u{202e} group=a\\r\\nERROR\\u{202e}\n"),
            "{line}"
        );
    }
}
